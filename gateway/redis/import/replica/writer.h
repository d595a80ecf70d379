/* Commits batches to the target exactly once (target/protocol.h).
 *
 * A batch consists of *units*, each of which commits atomically. The writer splits a batch that the
 * target refuses, and skips a command that fails by itself. With --follow, it reconnects and
 * retries; otherwise it passes a failure on with remote_throw. */
#ifndef REDIS_IMPORT_REPLICA_WRITER_H
#define REDIS_IMPORT_REPLICA_WRITER_H

#include "gateway/redis/import/internal.h"
#include "gateway/redis/import/replica/checkpoint.h"
#include "gateway/redis/import/stale_keys.h"
#include "gateway/redis/import/target/protocol.h"

struct writer_lane {
    struct import_writer *writer;
    struct remote *remote;
    struct buf request;
    bool is_sent;
    const redisReply *reply;
    uint64_t stamp; /* the numbers in the committed stamp, and in the request's */
    uint64_t next_stamp;
    struct import_batch batch;
    struct stream_progress *stream; /* that the batch advances, or NULL */
    struct stale_keys *stale;
};

struct import_writer {
    struct import *import;
    struct import_checkpoint checkpoint;
    struct import_batch batch; /* the next one */
    struct buf oversized;      /* RESTOREs of writer_submit that the caller must send in pieces */
    bool is_claimed;

    /* Private. Lane 0 is synchronous, and has the checkpoint. */
    uint64_t owner;
    int64_t clock_offset_ms;
    struct writer_lane lanes[IMPORT_LANES];
    unsigned turn;
};

/* Reads the checkpoint. */
void writer_open(struct import_writer *writer, struct import *import);
void writer_close(struct import_writer *writer);
/* Fences all other importers, and reads the checkpoint again. */
void writer_claim(struct import_writer *writer);
int64_t writer_now_ms(const struct import_writer *writer); /* by the target's clock */
/* Runs a command that is safe to repeat. The reply is valid until the writer's next call. */
const redisReply *writer_call(struct import_writer *writer, int reply_type, const char *format,
                              ...);

/* Ends a unit of `batch`. True: the batch is full. */
bool writer_end_unit(struct import_writer *writer);
/* Commits `batch`, which may be empty, with the checkpoint. */
void writer_commit(struct import_writer *writer);
/* The same for units that advance `stream`, which is in the checkpoint. Unless `stale` is NULL, it gets
 * the keys of the commands that fail. */
void writer_replay(struct import_writer *writer, struct stream_progress *stream,
                   struct stale_keys *stale);
/* Sends `batch` without waiting. Each unit is a RESTORE of another key. */
void writer_submit(struct import_writer *writer);
void writer_drain(struct import_writer *writer);
void writer_discard(struct import_writer *writer); /* what a failed step has left unsent */
/* Before the first batch. With --follow, the target then refuses the writes of other clients. */
void writer_begin(struct import_writer *writer);
void writer_release(struct import_writer *writer, const char *mode); /* as in target/protocol.h */

/* ---- target_state.c ---- */

typedef bool (*key_filter_fn)(void *context, uint32_t db, struct bytes key);
void writer_delete_keys(struct import_writer *writer, uint32_t db, key_filter_fn filter,
                        void *context);
bool writer_is_empty(struct import_writer *writer);
uint64_t writer_positions(struct import_writer *writer); /* as in the checkpoint; 0: unknown */
/* Makes the target's libraries equal to import->libraries. */
void writer_copy_libraries(struct import_writer *writer);

#endif
