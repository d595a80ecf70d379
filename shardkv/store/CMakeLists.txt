skv_room(NAME shardkv/store
    SOURCES empty_span.c recent_rows.c row_cache.c row_keys.c row_pieces.c store_assert.c store_failure.c store_rocksdb.c store_rocksdb_metrics.c
            store_rocksdb_ingest.c store_rocksdb_merges.c store_rocksdb_recovery.c store_rocksdb_rows.c store_rocksdb_tables.c
            store_rocksdb_views.c write_buffer.c write_buffer_batch.c write_buffer_iterator.c
    USES base proto
    LIBRARIES RocksDB::rocksdb-shared PkgConfig::XXHASH)
