/* Remembers where scans found only deleted or expired rows, so that later scans seek past them.
 *
 * A gap is a range of store keys that has no live row now. A walk is one scan of the current rows.
 * It uses the known gaps, and records a new one wherever it had to skip many entries. A put into a
 * gap splits it. Gaps are a cache: they are neither stored nor replicated, and they do not apply to
 * snapshots. They need no compaction, so they also help while a snapshot pins the tombstones.
 *
 * Threads: any. A walk stays on one thread. */
#ifndef SHARDKV_MACHINE_READ_KEY_GAPS_H
#define SHARDKV_MACHINE_READ_KEY_GAPS_H

#include "shardkv/machine/keys.h"

enum {
    KEY_GAP_SKIPS_MIN = 256, /* fewer entries are skipped as fast as an iterator is created */
    KEY_GAPS_MAX = 4096,     /* beyond that, the least recently used gap is forgotten */
};

struct key_gaps;

struct key_span { /* [from, to) */
    struct store_key from, to;
};

/* An assignment would also copy the kilobytes that the keys do not use. */
static inline void key_span_copy(struct key_span *out, const struct key_span *span)
{
    store_key_set(&out->from, store_key_view(&span->from));
    store_key_set(&out->to, store_key_view(&span->to));
}

struct key_gaps *key_gaps_create(void); /* gives */
void key_gaps_destroy(struct key_gaps *gaps);

/* The writer calls one of these with the apply lock held: the first for each key that it puts, the
 * second if it cannot name the keys. */
void key_gaps_put(struct key_gaps *gaps, struct bytes key);
void key_gaps_clear(struct key_gaps *gaps);

struct gap_walk { /* the fields are private */
    struct key_gaps *gaps;
    bool backward;
    struct key_span range;
    struct store_key edge; /* no live row was seen between this bound and the current position */
    uint64_t skipped;      /* entries since `edge` */
    uint32_t jumped;       /* gaps since `edge` */
    uint64_t skipped_total;
    /* Guarded by the mutex of `gaps`: */
    struct gap_walk *next;
    struct buf puts; /* the keys in `range` that were put during the walk */
    bool spoiled;    /* `puts` is incomplete, so the walk records nothing */
};

/* Needs the apply lock, and every put so far must be in the store. */
void gap_walk_begin(struct gap_walk *walk, struct key_gaps *gaps, const struct key_span *range,
                    bool backward);
/* Moves the near end of `span` past a gap. With `may_cut`, also moves the far end back to the next
 * gap. The result may be empty. It holds for as long as the caller has the apply lock. */
void gap_walk_narrow(struct gap_walk *walk, struct key_span *span, bool may_cut);
/* The same with `may_cut`, for planning: the walk does not move. */
void gap_walk_preview(const struct gap_walk *walk, struct key_span *span);
/* Report every live row, in order. */
void gap_walk_row(struct gap_walk *walk, struct bytes key);
/* The walk found no further live row up to the far end of `span`. */
void gap_walk_exhausted(struct gap_walk *walk, const struct key_span *span);
void gap_walk_end(struct gap_walk *walk);

#endif
