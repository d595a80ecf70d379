skv_room(NAME shardkv/store
    USES base interpose proto
    LIBRARIES RocksDB::rocksdb-shared PkgConfig::XXHASH)
