/* Bulk ingestion for restores and loads. Sorted rows go to their shards in batches with Kv.Fill, and
 * the leader makes an SST file of each. Rows with a TTL, and rows that a shard does not accept for
 * any reason, go to the caller's `put`. So nothing fails here: only those puts report errors.
 *
 * A delayed Fill must not take effect after a retry, or puts, have replaced it. It needs an empty
 * key range, and it is bound to the shard's version.
 *
 * Rows come in *streams*. The first streams are the hash shards. Each further one has ordered keys,
 * and each of its batches goes to the range shard that has those keys by then.
 *
 * A stream has at most one batch in progress, while its next one is gathered. Not thread-safe. Any
 * call may wait for the cluster and run the callbacks, which must not call the writer. */
#ifndef BACKUP_RESTORE_FILL_WRITER_H
#define BACKUP_RESTORE_FILL_WRITER_H

#include "client/shardkv.h"
#include "proto/fill_rows.h"

struct input_row {
    struct bytes key;
    struct bytes value;
    uint64_t ttl_ms;  /* 0: none */
    uint64_t line;    /* of a load's input; never decreases, and several rows can share one */
    uint64_t version; /* in a backup; reaches `put` only if the row was never in a batch */
};

enum fill_mode {
    FILL_ADD,       /* a batch that the shard has already is done */
    FILL_OVERWRITE, /* such a batch is put */
    FILL_LOAD,      /* likewise; keys may repeat, and the last row of a key wins */
};

struct fill_writer_options { /* all borrowed */
    struct skv_client *client;
    uint32_t hash_count;
    uint32_t ordered_stream_count;
    const uint64_t *owners; /* the group of each hash shard */
    enum fill_mode mode;
    struct bytes prefix;    /* of all keys; FILL_LOAD finds that of each batch instead */
    size_t batch_bytes;     /* at most FILL_BYTES_MAX */
    size_t batch_bytes_min; /* a smaller batch is not worth an SST file */
    uint64_t timeout_ns;    /* of one batch */
    /* Starts a put. `maybe_written`: an unanswered Fill may have written the row already. */
    void (*put)(void *context, const struct input_row *row, bool maybe_written);
    void (*wait_for_puts)(void *context);
    void *context;
};

struct fill_counts {  /* of the rows that did not go to `put` */
    uint64_t written; /* including those that a later row of the same key replaced */
    uint64_t found;   /* the shard had them, perhaps from an attempt whose reply was lost */
};

struct fill_writer;

struct fill_writer *fill_writer_create(const struct fill_writer_options *options); /* gives */
/* Drops rows that are still being gathered. No batch may be in progress. Accepts NULL. */
void fill_writer_destroy(struct fill_writer *writer);

/* Copies the row. A stream's rows must come in key order. Sends the batch first, if it is full. */
void fill_writer_add(struct fill_writer *writer, uint32_t stream, const struct input_row *row);
/* Whether that would happen. Does not read the bytes of the value. */
bool fill_writer_is_full(const struct fill_writer *writer, uint32_t stream,
                         const struct input_row *next);
/* Starts the stream's batch, if it has rows. First waits until the limits in spread.h allow that. */
void fill_writer_send(struct fill_writer *writer, uint32_t stream);
/* Waits for the stream's puts, if its next batch would have to. */
void fill_writer_flush_puts(struct fill_writer *writer, uint32_t stream);

bool fill_writer_is_busy(const struct fill_writer *writer, uint32_t stream); /* with a batch */
/* Advances the batches in progress; returns false if there were none. With `wait`, it blocks until
 * one can advance. A batch is finished once all its puts have started. */
bool fill_writer_step(struct fill_writer *writer, bool wait);

struct fill_counts fill_writer_counts(const struct fill_writer *writer);
/* Asks the shards, after the last batch. True: the leaders have read back all counted rows, and
 * their shards have not changed in any other way since their first batch. */
bool fill_writer_is_confirmed(struct fill_writer *writer);

/* The longest common prefix. Servers authorize a Fill by the prefix of its keys. */
struct bytes fill_common_prefix(struct bytes a, struct bytes b);

#endif
