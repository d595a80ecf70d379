# The interface of a command, and the commands on keys and data types.
skv_room(NAME gateway/redis/commands
    USES gateway/redis/protocol gateway/redis/storage
    LIBRARIES PkgConfig::CRYPTO PkgConfig::XXHASH m)
