/* The *spans* of a reservation: the keys and ranges that an interactive transaction locks in one
 * shard before its commit (docs/internals/transactions.md). Pure.
 *
 * Packed: 1 to RESERVATION_SPANS_MAX of { u8 mode, u8 includes_end, sized start, sized end }.
 * The end of a single key is omitted. */
#ifndef PROTO_REQUEST_RESERVATION_H
#define PROTO_REQUEST_RESERVATION_H

#include "base/bytes.h"
#include "proto/ranges/key_interval.h"

enum { RESERVATION_SPANS_MAX = 256 };

/* Only two READ or two SCAN spans may overlap. READ and SCAN differ because a scan waits for the
 * read locks of a prepared transaction. */
enum span_mode { SPAN_NONE = 0, SPAN_READ = 1, SPAN_SCAN = 2, SPAN_EXCLUSIVE = 3 };

struct lock_span {
    enum span_mode mode;
    bool includes_end;
    struct bytes start; /* inclusive */
    struct bytes end;   /* empty: unbounded */
};

static inline struct lock_span span_of_key(struct bytes key, enum span_mode mode)
{
    return (struct lock_span){.mode = mode, .includes_end = true, .start = key, .end = key};
}

bool span_contains(const struct lock_span *span, struct bytes key);
bool spans_conflict(const struct lock_span *a, const struct lock_span *b);

void span_put(struct buf *packed, const struct lock_span *span);
/* Takes the first span off *packed, as a view. False: there is none, or it is invalid or empty. */
bool span_next(struct bytes *packed, struct lock_span *out);
/* 0: they are invalid. */
uint32_t spans_count(struct bytes packed);
bool spans_overlap(struct bytes packed, struct key_interval keys);
bool spans_are_within(struct bytes packed, struct key_interval keys);

/* For more than RESERVATION_SPANS_MAX spans. Sorts them, merges several into one, and returns the new
 * count. It picks those with the longest common prefix, which are the likeliest to share a permission. */
size_t spans_coarsen(struct lock_span *spans, size_t count);

#endif
