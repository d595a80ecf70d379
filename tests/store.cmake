# Tests of the real store against the RocksDB bugs that docs/STORAGE.md lists.
skv_test(NAME test_store_sequence SOURCES unit/test_store_sequence.c USES shardkv LIBRARIES RocksDB::rocksdb-shared
    LABELS unit shardkv TIMEOUT 120)
