/* A watch's position in its ordered keys. A span is an interval of keys whose next changes are in one
 * shard. Spans are sorted and disjoint. Pure. */
#ifndef CLIENT_WATCH_SPANS_H
#define CLIENT_WATCH_SPANS_H

#include "base/containers/array.h"
#include "proto/limits.h"
#include "proto/ranges/key_interval.h"

/* In place of a shard, for a gap: a span that has no position. */
enum { SPAN_OPENING = SHARD_COUNT_MAX, SPAN_LOST };

struct watch_span {
    struct key_interval keys;
    uint32_t shard;
    /* The shard's changes up to this number do not belong to the span, or were delivered.
     * Of a gap: the last request whose answer is too old to fill it (watch_room.next_use). */
    uint64_t after;
    uint8_t *bounds; /* the storage of `keys`; NULL: they are borrowed */
};

struct watch_spans { /* zeroed: empty */
    ARRAY(struct watch_span) list;
    size_t gap_count;
    uint64_t bytes;
};

static inline bool watch_span_is_gap(const struct watch_span *span)
{
    return span->shard >= SHARD_COUNT_MAX;
}

void watch_spans_clear(struct watch_spans *spans); /* frees all memory */
/* Valid until the next change; NULL: none has the key. */
const struct watch_span *watch_spans_find(const struct watch_spans *spans, struct bytes key);
/* Copies `span`, which replaces the others where it overlaps them. */
void watch_spans_set(struct watch_spans *spans, struct watch_span span);
/* Copies the spans of `shard` whose `after` is less than `below`, limited to `keys`, into *out. */
void watch_spans_select(const struct watch_spans *spans, uint32_t shard, struct key_interval keys,
                        uint64_t below, struct watch_spans *out);
/* Raises the shard's spans to `after`, and joins neighbors that have become equal. Returns the lowest
 * position among them; UINT64_MAX: the shard has none. */
uint64_t watch_spans_raise(struct watch_spans *spans, uint32_t shard, uint64_t after);

#endif
