/* What the steps of replication share (docs/internals/redis-gateway.md).
 *
 * An *attempt* connects to all sources, and lasts until one of them fails. Only the writer and its
 * checkpoint outlive it. */
#ifndef REDIS_IMPORT_REPLICA_FOLLOWER_H
#define REDIS_IMPORT_REPLICA_FOLLOWER_H

#include "gateway/redis/import/replica/load.h"
#include "gateway/redis/protocol/parser.h"

struct offset_sample {
    uint64_t offset;
    int64_t at_ms;
};

/* From a source's INFO. */
struct source_status {
    uint64_t offset;
    uint64_t change_count; /* by clients, so without expiry */
    uint64_t persistent_counts[LAYOUT_DATABASES];
    bool has_field_ttls[LAYOUT_DATABASES];
    int64_t started_ms;
    char previous_id[REPLICATION_ID_BYTES + 1];
};

/* One source during an attempt. */
struct upstream {
    struct follower *follower;
    struct source *source;
    struct stream_progress *progress; /* in the checkpoint */
    struct sync_link *link;
    struct sync_start start;
    bool predates_redis_7;

    struct buf input;
    size_t input_start; /* may exceed the size, to skip bytes that have not arrived */
    struct request_parser parser;
    struct request *request;
    uint64_t parsed_offset;
    uint32_t parsed_db;
    bool in_transaction;
    struct buf unit;    /* the commands of the unfinished unit */
    struct buf retimed; /* a batch of PTTLs for the keys whose deadline must be read */
    size_t retimed_end; /* of those that belong to finished units */

    struct buf last_key; /* that a client has written since `stopped`; empty: unknown */
    uint32_t last_key_db;
    uint64_t last_write_offset;
    uint64_t last_deletion_offset;

    struct source_status status;
    struct source_status stopped;        /* when the writes should have stopped */
    ARRAY(struct offset_sample) samples; /* that the target has not reached */
};

/* Since the target was last verified. */
struct changed_keys {
    bool is_complete;                         /* otherwise any key may have changed */
    struct hash_table keys[LAYOUT_DATABASES]; /* of struct bytes */
    size_t size;
};

struct follower {
    struct import *import;
    struct import_writer writer;
    struct snapshot_load load;
    struct changed_keys changed;
    ARRAY(struct upstream) upstreams;
    uint64_t origin; /* a hash of --from */
    int arrival_fd;
    bool may_load; /* a snapshot may overwrite the target */
    bool has_replace_flag;
    bool has_started;
    bool libraries_changed;
    bool is_complete;
    int64_t sampled_ms;
    int64_t printed_ms;
    uint64_t printed_offsets;
};

/* replay.c. Commits the next batch. False: there was nothing to do. */
bool upstream_replay(struct upstream *upstream);

/* translate.c. Appends what the gateway must run for `request` to `unit`. */
void upstream_translate(struct upstream *upstream);
/* Appends the true deadlines of the keys in `retimed` to `out`. */
void upstream_read_deadlines(struct upstream *upstream, struct buf *out);

/* Whether the argument is one of the words, each of which is between spaces. Ignores case. */
bool request_has(const struct request *request, size_t index, const char *words);

/* lag.c */
/* Runs a step that uses the source's ordinary connection, and once more after reconnecting. */
void upstream_query(struct upstream *upstream, void (*step)(void *upstream));
void upstream_refresh(struct upstream *upstream); /* its status */
/* Whether the target still holds every key that the source had at that time. */
bool follower_is_recent(const struct follower *follower, int64_t unix_ms);
/* Replays or waits for a moment, and prints the lag when that is due. */
void follower_step(struct follower *follower);
void follower_copy_libraries(struct follower *follower);

/* verify.c */
void upstream_note_keys(struct upstream *upstream);                 /* of `request` */
void follower_verify(struct follower *follower);                    /* throws at a difference */
void follower_verify_names(struct follower *follower, uint32_t db); /* likewise */
void changed_keys_deinit(struct changed_keys *changed);

/* cut_over.c. Sets `is_complete`. */
void follower_cut_over(struct follower *follower);

#endif
