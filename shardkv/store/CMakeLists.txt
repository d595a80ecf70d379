skv_room(NAME shardkv/store
    USES base base/interpose proto
    LIBRARIES RocksDB::rocksdb-shared PkgConfig::XXHASH)
