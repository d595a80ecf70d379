skv_room(NAME shardkv/machine
    SOURCES change_log.c data_row.c imported_changes.c keys.c kv_ahead.c kv_barrier.c kv_block.c kv_command.c kv_count_read.c kv_expiry.c kv_fill.c kv_flush.c
            kv_hold.c kv_install.c kv_lifecycle.c kv_live.c kv_load.c kv_machine.c kv_marks.c kv_move.c kv_notes.c kv_pieces.c
            kv_reads.c kv_return.c kv_rows.c kv_sample.c kv_scan.c kv_scrub.c kv_snapshot.c kv_table.c kv_txn.c kv_txn_part.c
            kv_watch.c move_rows.c overlay.c row_readers.c scrub_state.c session_cache.c shard_record.c txn_table.c
            kv_floor.c kv_move_clock.c
    USES base raft/core proto raft/node shardkv/store
    LIBRARIES PkgConfig::XXHASH)
