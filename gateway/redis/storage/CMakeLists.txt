# Redis keys as rows: transactions, trees, watches and the sweeper.
skv_room(NAME gateway/redis/storage
    USES base proto client gateway/common
    LIBRARIES PkgConfig::EVENT PkgConfig::XXHASH)
