/* Loads RDB snapshots into the target, and then deletes the keys that they lack. */
#ifndef REDIS_IMPORT_REPLICA_LOAD_H
#define REDIS_IMPORT_REPLICA_LOAD_H

#include "gateway/redis/import/replica/pieces.h"

struct snapshot_load {
    const struct source *owner; /* set it to load only the keys of this source's slots */
    struct rdb_reader *reader;  /* of the latest snapshot, */
    uint32_t stream_db;         /* and the database that its replication stream has selected */

    /* Private. */
    struct import_writer *writer;
    struct value_pieces pieces;
    bool target_was_empty;
    ARRAY(uint64_t) loaded; /* the keys' hashes, unless the target was empty */
    key_filter_fn covers;
    void *context;
    uint64_t key_count;
    uint64_t started_ns;
    uint64_t printed_ns;
};

void load_begin(struct snapshot_load *load, struct import_writer *writer);
void load_snapshot(struct snapshot_load *load, struct rdb_source source, const char *name);
/* `covers` says whether a key belongs to one of the snapshots' sources. NULL: all keys do. */
void load_end(struct snapshot_load *load, key_filter_fn covers, void *context);
void load_deinit(struct snapshot_load *load); /* also after a failure, or if it is zeroed */

#endif
