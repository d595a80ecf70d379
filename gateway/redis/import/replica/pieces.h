/* Writes a value that is too large for one RESTORE, in many transactions and with bounded memory. */
#ifndef REDIS_IMPORT_REPLICA_PIECES_H
#define REDIS_IMPORT_REPLICA_PIECES_H

#include "gateway/redis/import/replica/writer.h"
#include "gateway/redis/rdb/reader.h"

struct buffered_item {
    uint64_t position; /* in the target's tree */
    size_t offset;     /* in `run` */
};

/* Zeroed, it is idle. */
struct value_pieces {
    bool has_elements;

    /* Private. */
    struct import_writer *writer;
    struct rdb_record record;
    struct buf
        run; /* items that are sorted together: { sized name, sized value, varint deadline } */
    ARRAY(struct buffered_item) items;
    uint64_t written_bytes;
    size_t unit_start;
    bool has_entries;
};

/* The writer's batch must be empty. The record's key must be valid until pieces_end. */
void pieces_begin(struct value_pieces *pieces, struct import_writer *writer,
                  struct rdb_record record);
/* An rdb_visit_fn. A string may consist of several items. */
void pieces_add(void *context, const struct rdb_element *element);
void pieces_end(struct value_pieces *pieces);
/* All three steps for the result of DUMP. It reports a value that it cannot decode as a loss. */
void pieces_write_payload(struct value_pieces *pieces, struct import_writer *writer,
                          struct rdb_record record, struct bytes dump);
void pieces_deinit(struct value_pieces *pieces);

#endif
