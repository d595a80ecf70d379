/* See watch_spans.h. */
#include "client/watch/watch_spans.h"

static uint64_t bytes_of_span(const struct watch_span *span)
{
    return sizeof(*span) + span->keys.start.size + span->keys.end.size;
}

static void insert(struct watch_spans *spans, size_t index, struct watch_span span)
{
    struct key_interval keys = span.keys;
    span.bounds = mem_alloc(keys.start.size + keys.end.size + 1);
    span.keys.start.data = span.bounds;
    span.keys.end.data = span.bounds + keys.start.size;
    if (keys.start.size > 0) {
        memcpy(span.bounds, keys.start.data, keys.start.size);
    }
    if (keys.end.size > 0) {
        memcpy(span.bounds + keys.start.size, keys.end.data, keys.end.size);
    }
    spans->gap_count += watch_span_is_gap(&span);
    spans->bytes += bytes_of_span(&span);
    ARRAY_INSERT(&spans->list, index, span);
}

static void remove_at(struct watch_spans *spans, size_t index)
{
    struct watch_span span = spans->list.items[index];
    ARRAY_REMOVE(&spans->list, index);
    spans->gap_count -= watch_span_is_gap(&span);
    spans->bytes -= bytes_of_span(&span);
    free(span.bounds);
}

void watch_spans_clear(struct watch_spans *spans)
{
    for (size_t i = 0; i < spans->list.count; i++) {
        free(spans->list.items[i].bounds);
    }
    ARRAY_DEINIT(&spans->list);
    *spans = (struct watch_spans){0};
}

/* The index of the first span that ends after `key`. */
static size_t seek(const struct watch_spans *spans, struct bytes key)
{
    size_t low = 0;
    size_t high = spans->list.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        struct bytes end = spans->list.items[middle].keys.end;
        if (end.size > 0 && bytes_compare(end, key) <= 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static bool overlaps_at(const struct watch_spans *spans, size_t index, struct key_interval keys)
{
    return index < spans->list.count && key_interval_overlaps(spans->list.items[index].keys, keys);
}

const struct watch_span *watch_spans_find(const struct watch_spans *spans, struct bytes key)
{
    size_t at = seek(spans, key);
    bool found = at < spans->list.count && key_interval_has(spans->list.items[at].keys, key);
    return found ? &spans->list.items[at] : NULL;
}

void watch_spans_set(struct watch_spans *spans, struct watch_span span)
{
    if (key_interval_is_empty(span.keys)) {
        return;
    }
    size_t at = seek(spans, span.keys.start);
    insert(spans, at, span);
    struct key_interval keys =
        spans->list.items[at].keys; /* `span` may borrow from a replaced one */
    while (overlaps_at(spans, at + 1, keys)) {
        struct watch_span lower = spans->list.items[at + 1];
        struct watch_span upper = lower;
        if (bytes_compare(lower.keys.start, keys.start) < 0) {
            lower.keys.end = keys.start;
            insert(spans, at++, lower);
        }
        if (keys.end.size > 0 && key_interval_has(upper.keys, keys.end)) {
            upper.keys.start = keys.end;
            insert(spans, at + 2, upper);
        }
        remove_at(spans, at + 1);
    }
}

void watch_spans_select(const struct watch_spans *spans, uint32_t shard, struct key_interval keys,
                        uint64_t below, struct watch_spans *out)
{
    for (size_t i = seek(spans, keys.start); overlaps_at(spans, i, keys); i++) {
        struct watch_span span = spans->list.items[i];
        if (span.shard == shard && span.after < below) {
            span.keys = key_interval_intersect(span.keys, keys);
            watch_spans_set(out, span);
        }
    }
}

uint64_t watch_spans_raise(struct watch_spans *spans, uint32_t shard, uint64_t after)
{
    uint64_t lowest = UINT64_MAX;
    for (size_t i = spans->list.count; i-- > 0;) {
        struct watch_span *span = &spans->list.items[i];
        if (span->shard != shard) {
            continue;
        }
        span->after = span->after > after ? span->after : after;
        lowest = span->after < lowest ? span->after : lowest;
        const struct watch_span *next = span + 1;
        if (i + 1 < spans->list.count && next->shard == shard && next->after == span->after &&
            bytes_equal(span->keys.end, next->keys.start)) {
            struct watch_span joined = *span;
            joined.keys.end = next->keys.end;
            watch_spans_set(spans, joined);
        }
    }
    return lowest;
}
