/* What the files of the merge share.
 *
 *   scan_merge.c  life, and the rows it gives
 *   scan_lanes.c  which lane is next, which wants a fetch
 *   scan_fetch.c  questions and answers
 *
 * Each shard has a lane, with the rows that were fetched of it and not given yet. The next row of all
 * is known when the next row of every lane is. So a lane is one of these:
 *
 *   BLOCKING  its next row is not known: nothing is given before it is
 *   placed    in the heap, by its next row, which it holds, or of which it has only `seen` the key
 *   over      nothing is left of it
 *
 *   BLOCKING --answer--> placed --last row given--> BLOCKING, or over
 *      '--nothing left--> over
 *
 * Memory. While less than half of bytes_max is held, lanes fetch ahead: two pieces each, sized so that
 * all of them fit. With larger rows than that, a lane asks for the key of its next row alone, and for
 * the row itself when that is the next of all. So however large rows are, one more than fit is held.
 *
 * A fetch begins behind what the lane has fetched, or behind the last row given if that is further:
 * what others wrote before that place meanwhile would come too late. */
#ifndef CLIENT_SCAN_MERGE_INTERNAL_H
#define CLIENT_SCAN_MERGE_INTERNAL_H

#include "client/scan/scan_merge.h"

struct piece {
    struct piece *next;
    struct buf bytes;
    struct msg_scan_row *rows;
    uint32_t count, at;
    size_t held;
};

struct lane {
    uint32_t shard;
    uint32_t place; /* 1 + index in the heap; 0: not there */
    bool blocking;
    bool over; /* nothing is left behind what is held */
    bool flying;
    bool probing; /* for the key alone */
    bool waiting; /* in the queue */
    bool crowded; /* what it fetched ahead did not fit: not again before its rows are given */
    bool answered, changed;
    uint64_t version; /* of the shard, with its first answer */
    uint32_t failures;
    uint64_t retry_ns;
    struct lane *next, *prev; /* in the queue */
    struct piece *first, *last;
    struct buf edge; /* the last key fetched; empty: none yet */
    struct buf boundary; /* scan_merge_boundary */
    struct buf seen; /* of the next row, which was not kept */
};

struct scan_merge {
    struct scan_merge_options options;
    struct lane *lanes;
    struct lane **heap;
    uint32_t heap_count;
    uint32_t blocking_count;
    uint32_t flying_count;
    uint32_t changed_count;
    struct lane *queue_first, *queue_last; /* want a fetch; those that block come first */
    struct lane *given;                    /* its first row is with the user */
    struct buf last;
    uint64_t given_count;
    uint64_t held;
    size_t fetch_bytes;
    uint32_t fetch_rows;
    bool is_on_demand; /* no lane fetches ahead */
};

/* ---- scan_lanes.c ---- */
/* Below 0: `a` comes first. */
int scan__order(const struct scan_merge *merge, struct bytes a, struct bytes b);
struct bytes scan__next_key(const struct lane *lane); /* of a lane that is placed */
/* After any change of a lane: where it stands, and whether it should fetch. */
void scan__place(struct scan_merge *merge, struct lane *lane);
/* The lane whose row is the next of all, but was not kept; NULL: none, or it is asked for. */
struct lane *scan__find_due(const struct scan_merge *merge);
void scan__queue_remove(struct scan_merge *merge, struct lane *lane);
uint64_t scan__rows_left(const struct scan_merge *merge); /* of the limit */

/* ---- scan_fetch.c ---- */
void scan__piece_free(struct piece *piece);
void scan__set_key(struct buf *buf, struct bytes key);

#endif
