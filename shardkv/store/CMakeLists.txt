skv_room(NAME shardkv/store
    USES base proto
    LIBRARIES RocksDB::rocksdb-shared PkgConfig::XXHASH)
