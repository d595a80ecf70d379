# Redis's snapshot format, with DUMP and RESTORE.
skv_room(NAME gateway/redis/rdb
    USES gateway/redis/commands
    LIBRARIES PkgConfig::LZF PkgConfig::XXHASH m)
