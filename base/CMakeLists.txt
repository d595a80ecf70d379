skv_room(NAME base
    SOURCES assert.c bytes.c clock.c codec.c crc32c.c error.c flags.c flags_file.c log.c log_format.c metrics.c
            mutant.c outcomes.c queue.c rng.c thread.c vfs.c vfs_system.c worker.c yield.c)
