skv_room(NAME base
    SOURCES array.c assert.c bytes.c clock.c codec.c crc32c.c error.c flags.c flags_file.c hash_table.c heap.c log.c log_format.c metrics.c
            outcomes.c mutant.c queue.c rng.c thread.c vfs.c vfs_system.c worker.c yield.c)
