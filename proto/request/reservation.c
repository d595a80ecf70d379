#include "proto/request/reservation.h"

#include "base/codec.h"
#include "proto/limits.h"

#include <stdlib.h>
#include <string.h>

enum { MERGED_COUNT = 32 };

static bool reaches(const struct lock_span *span, struct bytes key)
{
    return span->end.size == 0 || bytes_compare(key, span->end) < (span->includes_end ? 1 : 0);
}

bool span_contains(const struct lock_span *span, struct bytes key)
{
    return bytes_compare(span->start, key) <= 0 && reaches(span, key);
}

bool spans_conflict(const struct lock_span *a, const struct lock_span *b)
{
    return (a->mode != b->mode || a->mode == SPAN_EXCLUSIVE) && reaches(a, b->start) &&
           reaches(b, a->start);
}

void span_put(struct buf *packed, const struct lock_span *span)
{
    put_u8(packed, (uint8_t)span->mode);
    put_u8(packed, span->includes_end);
    put_sized(packed, span->start);
    put_sized(packed, bytes_equal(span->start, span->end) ? BYTES_EMPTY : span->end);
}

bool span_next(struct bytes *packed, struct lock_span *out)
{
    struct reader reader = reader_of(*packed);
    uint8_t mode = get_u8(&reader);
    out->mode = (enum span_mode)mode;
    out->includes_end = get_u8(&reader) != 0;
    out->start = get_sized(&reader, KEY_BYTES_MAX);
    out->end = get_sized(&reader, KEY_BYTES_MAX);
    if (out->includes_end && out->end.size == 0) {
        out->end = out->start;
    }
    if (reader.failed || mode < SPAN_READ || mode > SPAN_EXCLUSIVE ||
        (out->includes_end && out->end.size == 0) || !reaches(out, out->start)) {
        return false;
    }
    *packed = get_bytes(&reader, reader_left(&reader));
    return true;
}

bool spans_overlap(struct bytes packed, struct key_interval keys)
{
    for (struct lock_span span; span_next(&packed, &span);) {
        if (key_interval_overlaps(keys, (struct key_interval){span.start, span.end}) ||
            (span.includes_end && key_interval_has(keys, span.end))) {
            return true;
        }
    }
    return false;
}

bool spans_are_within(struct bytes packed, struct key_interval keys)
{
    for (struct lock_span span; span_next(&packed, &span);) {
        if (!key_interval_covers(keys, (struct key_interval){span.start, span.end}) ||
            (span.includes_end && !key_interval_has(keys, span.end))) {
            return false;
        }
    }
    return true;
}

uint32_t spans_count(struct bytes packed)
{
    uint32_t count = 0;
    struct lock_span span;
    while (count < RESERVATION_SPANS_MAX && span_next(&packed, &span)) {
        count++;
    }
    return packed.size == 0 ? count : 0;
}

static int compare_starts(const void *a, const void *b)
{
    return bytes_compare(((const struct lock_span *)a)->start,
                         ((const struct lock_span *)b)->start);
}

static size_t common_prefix_size(struct bytes a, struct bytes b)
{
    size_t size = 0;
    while (size < a.size && size < b.size && a.data[size] == b.data[size]) {
        size++;
    }
    return size;
}

static void absorb(struct lock_span *span, const struct lock_span *next)
{
    span->mode = span->mode == next->mode ? span->mode : SPAN_EXCLUSIVE;
    if (next->end.size == 0 || !reaches(span, next->end)) {
        span->end = next->end;
        span->includes_end = next->includes_end;
    }
}

size_t spans_coarsen(struct lock_span *spans, size_t count)
{
    qsort(spans, count, sizeof(*spans), compare_starts);
    size_t first = 0;
    size_t longest = 0;
    for (size_t i = 0; i + MERGED_COUNT <= count; i++) {
        size_t size = common_prefix_size(spans[i].start, spans[i + MERGED_COUNT - 1].start);
        if (size > longest) {
            longest = size;
            first = i;
        }
    }
    for (size_t i = 1; i < MERGED_COUNT; i++) {
        absorb(&spans[first], &spans[first + i]);
    }
    memmove(&spans[first + 1], &spans[first + MERGED_COUNT],
            (count - first - MERGED_COUNT) * sizeof(*spans));
    return count - MERGED_COUNT + 1;
}
