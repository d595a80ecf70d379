/* Rows of many shards in one order, as a pure machine: no thread, no I/O, no clock, no callback. What
 * it wants to know it says as fetches; whoever drives it asks the shards' groups and hands in what they
 * answer.
 *
 *   in:   scan_merge_take, scan_merge_failed
 *   out:  scan_merge_next_fetch, scan_merge_next_row, scan_merge_wake_ns
 *
 * One owner at a time. */
#ifndef CLIENT_SCAN_MERGE_H
#define CLIENT_SCAN_MERGE_H

#include "client/scan/scan_range.h"
#include "proto/messages/messages.h"

struct scan_merge;

enum { SCAN_FETCHES_MAX = 8 }; /* under way at a time */

struct scan_merge_options {
    const struct scan_range *range; /* borrowed until destroy */
    struct bytes last;              /* begins behind this key; empty: at the range's beginning */
    uint32_t first_shard, shard_count;
    uint64_t limit;     /* 0: none */
    uint64_t bytes_max; /* of rows that wait to be given */
    bool keys_only;
};
struct scan_merge *scan_merge_create(const struct scan_merge_options *options); /* gives */
/* takes `merge`, which has no fetch in flight. gives one over `lane_count` other lanes that
 * resumes after the last row given. A lane's number is its `shard`. */
struct scan_merge *scan_merge_restart(struct scan_merge *merge, uint32_t lane_count);
/* Until the next restart, a lane fetches only when it has no row left. */
void scan_merge_stop_prefetching(struct scan_merge *merge);
bool scan_merge_is_fetching(const struct scan_merge *merge);
void scan_merge_destroy(struct scan_merge *merge);                              /* NULL is fine */

/* A question to Kv.Scan that should be asked now. Its keys are good until the next call. Every fetch
 * ends in scan_merge_take or scan_merge_failed. */
struct scan_fetch {
    uint32_t shard;
    struct bytes after, before;
    uint32_t rows_max, bytes_max;
    bool keys_only;
};
bool scan_merge_next_fetch(struct scan_merge *merge, uint64_t now_ns, struct scan_fetch *out);

/* For a lane that reads several range shards in turn: the fetch in flight stops at this bound between two of
 * them, where the lane then continues. Empty: it reaches the end of the range. Lives as long as the merge. */
struct buf *scan_merge_boundary(struct scan_merge *merge, uint32_t shard);

/* An answer without an error, and the bytes that its rows lie in. takes both. Otherwise it counts as
 * failed: ERR_UNSUPPORTED the server ignores bounds; ERR_PROTOCOL the rows are not those that
 * were asked for; ERR_BUSY there was nothing in it. */
int scan_merge_take(struct scan_merge *merge, uint32_t shard, struct msg_scan_response *response,
                    struct buf *bytes, uint64_t now_ns) MUST_USE;
/* The fetch will be wanted again, after a pause that grows. */
void scan_merge_failed(struct scan_merge *merge, uint32_t shard, uint64_t now_ns);

enum scan_step {
    SCAN_ROW,
    SCAN_WAIT, /* for a fetch */
    SCAN_END,
};
/* `row` is good until the next call of this function. */
enum scan_step scan_merge_next_row(struct scan_merge *merge, const struct msg_scan_row **row);

/* When a fetch that failed may be asked again; UINT64_MAX: none waits. */
uint64_t scan_merge_wake_ns(const struct scan_merge *merge);
/* Key of the last row given, or where it began. Until the next call. */
struct bytes scan_merge_last(const struct scan_merge *merge);
/* Shards whose answers are of more than one moment, or may be. */
uint32_t scan_merge_changed(const struct scan_merge *merge);
uint64_t scan_merge_held_bytes(const struct scan_merge *merge); /* for tests */

#endif
