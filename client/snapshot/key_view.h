/* A key snapshot of any size, read one row at a time from pinned views
 * (docs/internals/snapshots.md). It buffers one page for each group.
 *
 * Functions block. Call them on one application thread at a time, never on a thread of the
 * library. */
#ifndef CLIENT_KEY_VIEW_H
#define CLIENT_KEY_VIEW_H

#include "client/embedded.h"

struct cluster_snapshot;
struct key_view;

struct key_view_options {
    const struct skv_key *keys; /* valid ones, at least one; they must outlive the view */
    uint32_t key_count;
    /* NULL, or an earlier result for each key. A row that still has that version comes without
     * its value. The caller may replace the result of a key that it has read. */
    const struct skv_result *known;
    /* NULL, or a pinned snapshot of all shards to read instead of a new one. It outlives the view. */
    const struct cluster_snapshot *pinned;
    uint64_t deadline_ns;
};

/* Takes a linearizable snapshot of the keys. gives *out. Errors are as for cluster_snapshot_take. */
int key_view_open(struct skv_client *client, const struct key_view_options *options,
                  struct key_view **out) MUST_USE;

struct key_view_row {
    uint64_t version;   /* 0: the key is absent */
    struct bytes value; /* valid until the next call */
};

/* The row of the next key; the caller stops after the last one. ERR_NOT_FOUND: the snapshot is
 * lost, and the rows so far do not fit those of a new one. After any other error, the call may be
 * repeated. */
int key_view_next(struct key_view *view, uint64_t deadline_ns, struct key_view_row *out) MUST_USE;

/* The memory that the buffered pages take. */
size_t key_view_page_bytes(const struct key_view *view);

/* Releases the views. NULL is fine. */
void key_view_close(struct key_view *view);

#endif
