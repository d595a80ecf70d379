/* What the steps of replication share (docs/internals/redis-gateway.md).
 *
 * An *attempt* connects to all sources, and lasts until one of them fails. Only the writer and its
 * checkpoint outlive it. */
#ifndef REDIS_IMPORT_REPLICA_FOLLOWER_H
#define REDIS_IMPORT_REPLICA_FOLLOWER_H

#include "gateway/redis/import/replica/load.h"
#include "gateway/redis/import/replica/write_history.h"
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
    uint64_t run_hash;
    bool is_primary;
    struct stream_position previous; /* where the current history has branched off; no ID: none */
};

struct fetched_value {
    uint32_t db;
    struct key_entry *entry;
    uint64_t size; /* as the source estimates it */
    struct value_reader header;
    redisReply *dump;
};

struct refetch {
    struct stale_keys stale;
    ARRAY(struct fetched_value) values;
    struct value_pieces pieces;
    unsigned round_count; /* since no key was stale */
    uint64_t next_ns;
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

    struct refetch refetch;

    struct buf last_key; /* that a client has written during the cut-over; empty: unknown */
    uint32_t last_key_db;
    bool has_written; /* since `status` */

    struct source_status status;
    ARRAY(struct offset_sample) samples; /* that the target has not reached */
};

/* See verify.c. */
struct audit {
    struct scan_position position;
    bool has_scanned;
    uint64_t scanned_count;
    uint32_t started_db_count; /* in the current round through the list, */
    size_t listed_left;        /* and the keys that remain in the last of those */
    uint64_t unlisted_count;   /* of the writes that have found the list full */
    uint64_t next_ns;
    uint64_t warned_ns;
};

struct follower {
    struct import *import;
    struct import_writer writer;
    struct snapshot_load load;
    struct key_set changed; /* since they were last compared */
    bool lists_all_changes; /* without --follow: no other key needs a comparison */
    struct audit audit;
    struct write_history writes;
    ARRAY(struct upstream) upstreams;
    uint64_t origin; /* a hash of --from */
    int arrival_fd;
    bool may_load; /* a snapshot may overwrite the target */
    bool has_replace_flag;
    bool has_started;
    bool was_writable; /* the target, before this run */
    bool libraries_changed;
    bool has_cut_over;
    bool is_complete;
    int64_t sampled_ms;
    int64_t printed_ms;
    uint64_t printed_offsets;
};

/* history.c */
/* What the checkpoint has for the source's slots, or zeros. */
struct stream_progress follower_find_stream(const struct follower *follower,
                                            const struct source *source);
/* After all links have started: throws if a snapshot could delete what a source has lost. */
void follower_check_histories(const struct follower *follower);

/* replay.c. Commits the next batch. False: there was nothing to do. */
bool upstream_replay(struct upstream *upstream);
_Noreturn void upstream_need_snapshot(struct upstream *upstream, const char *reason);

/* refetch.c. After each batch: copies the stale keys when that is due. */
void upstream_refetch(struct upstream *upstream);
void refetch_deinit(struct refetch *refetch);

/* translate.c. Appends what the gateway must run for `request` to `unit`. */
void upstream_translate(struct upstream *upstream);
/* Appends the true deadlines of the keys in `retimed` to `out`. */
void upstream_read_deadlines(struct upstream *upstream, struct buf *out);

/* word_is_in for an argument. */
bool request_has(const struct request *request, size_t index, const char *words);

/* lag.c */
/* Runs a step that uses the source's ordinary connection, and once more after reconnecting. */
void upstream_query(struct upstream *upstream, void (*step)(void *upstream));
void upstream_refresh(struct upstream *upstream); /* its status */
/* Fails unless this INFO belongs to the stream that the link receives. */
void upstream_check_history(const struct upstream *upstream, const char *info);
/* Whether the target still holds every key that the source had at that time. */
bool follower_is_recent(const struct follower *follower, int64_t unix_ms);
/* Replays, audits or waits for a moment, and prints the lag when that is due. */
void follower_step(struct follower *follower);
void follower_catch_up(struct follower *follower); /* with what the sources have now */
void follower_copy_libraries(struct follower *follower);

/* verify.c */
void upstream_note_keys(struct upstream *upstream); /* of `request` */
void follower_forget_comparisons(struct follower *follower);
void follower_verify(struct follower *follower); /* without --follow; throws at a difference */
bool follower_audit(struct follower *follower, bool is_replaying); /* false: it did nothing */
bool follower_finish_audit(struct follower *follower); /* false: it has named differences */

/* quiet.c */
/* Returns when the target has caught up with a silent source, or false at a write after that time. */
bool follower_await_quiet(struct follower *follower, uint64_t last_write_ns);
void follower_name_writers(struct follower *follower);

/* cut_over.c. Sets `is_complete`. */
void follower_cut_over(struct follower *follower);

#endif
