/* Follows ordered keys from shard to shard. See watch_internal.h. Thread: any, with room->mutex.
 *
 * 1. Each watched ordered key is in one span. Its position is the higher of the span's and its part's.
 * 2. A span moves only when its shard's part reads a MARKER_OUT, so each key's changes stay in order.
 *    If the receiver's part has already passed the transfer, it goes back, and its other spans skip
 *    what they have. No part waits for another.
 * 3. `received` changes at once. `delivered`, from which tokens are made, repeats each of those updates
 *    when the application has taken all changes that were queued before it.
 *
 * A span is an interval of ordered keys, and tokens list the spans. The giver's marker takes its
 * next number. The receiver's takes the first number above both, and names its predecessor, so
 * the jump is no loss. A span gets its position when:
 *
 * - The watch opens: the client asks the shards that its map names. Each reports its bounds and
 *   newest change. The client fetches a newer map for any remaining keys.
 * - Changes are lost: the same, because markers may be missing. It reports lost once it has the
 *   new position.
 * - A prefix is added: each hash shard announces it after its earlier changes. The client then
 *   reads the prefix's first shard from position 0. That group turns its change log on if any
 *   hash shard's was on under the fence. New watches wait for the fence. */
#include "client/watch/watch_internal.h"

#include "base/assert.h"

/* Makes the part read from the lowest position of its spans, after `span` was set. */
static void update(struct watch_part *part, struct watch_span span, struct skv_watch **ready)
{
    struct skv_watch *watch = part->watch;
    uint64_t reached = part->after;
    (void)watch_spans_raise(&watch->received, part->shard, reached);
    watch_spans_set(&watch->received, span);
    uint64_t lowest = watch_spans_raise(&watch->received, part->shard, 0);
    bool is_reading = part->active && (part->placed || part->begun) && lowest == reached;
    part->placed = lowest != UINT64_MAX;

    const struct msg_key_change entry = {
        .number = part->placed ? lowest : reached, .key = span.keys.start, .value = span.keys.end};
    struct taken_change *queued = watch__enqueue(part, &entry);
    queued->is_update = true;
    queued->update =
        (struct span_update){.shard = span.shard, .after = span.after, .reached = reached};

    if (!part->placed) {
        watch__part_stop(part, ready);
        watch__plan_soon(watch);
    } else if (!is_reading) {
        watch__part_start(part);
    }
}

void watch__apply_updates(struct skv_watch *watch)
{
    while (watch->first != NULL && watch->first->is_update) {
        struct taken_change *entry = watch__dequeue(watch);
        const struct watch_span span = {
            .keys = {bytes_of(entry->bytes, entry->key_size),
                     bytes_of(entry->bytes + entry->key_size, entry->value_size)},
            .shard = entry->update.shard,
            .after = entry->update.after};
        if (!entry->update.is_cancelled) {
            (void)watch_spans_raise(&watch->delivered, entry->part->shard, entry->update.reached);
            watch_spans_set(&watch->delivered, span);
        }
        free(entry);
    }
}

void watch__assign(struct skv_watch *watch, struct watch_span span, uint64_t group_id,
                   struct skv_watch **ready)
{
    struct watch_part *part = watch__part_of(watch, span.shard);
    part->home = part->active ? part->home : group_id;
    update(part, span, ready);
}

bool watch__has_change(const struct watch_part *part, const struct msg_key_change *change)
{
    const struct watch_span *span = watch_spans_find(&part->watch->received, change->key);
    return span != NULL && span->shard == part->shard && span->after < change->number;
}

void watch__follow_marker(struct watch_part *part, uint64_t number,
                          const struct change_marker *marker, struct skv_watch **ready)
{
    struct skv_watch *watch = part->watch;
    struct watch_spans leaving = {0};
    if (marker->type == MARKER_OUT && marker->other_shard >= watch->hash_count) {
        watch_spans_select(&watch->received, part->shard, marker->keys, number, &leaving);
    }
    for (size_t i = 0; i < leaving.list.count; i++) {
        struct watch_span span = leaving.list.items[i];
        span.shard = marker->other_shard;
        span.after = marker->other_number;
        watch__assign(watch, span, part->home, ready);
    }
    watch_spans_clear(&leaving);
    part->after = number;
    update(part, (struct watch_span){.keys = KEY_INTERVAL_NONE}, ready);
    watch__apply_updates(watch);
}

/* The missing changes may include markers, so only the map can tell where the keys are now. */
static void lose_spans(struct watch_part *part, struct skv_watch **ready)
{
    struct skv_watch *watch = part->watch;
    struct watch_spans lost = {0};
    watch_spans_select(&watch->received, part->shard, KEY_INTERVAL_ALL, UINT64_MAX, &lost);
    for (size_t i = 0; i < lost.list.count; i++) {
        struct watch_span span = lost.list.items[i];
        span.shard = SPAN_LOST;
        span.after = watch->room->next_use;
        update(part, span, ready);
    }
    watch_spans_clear(&lost);
}

/* A loss is reported only here, so that the application's new scan follows the new position. */
static void fill_gaps(struct watch_part *part, const struct msg_watch_keys_response *message,
                      struct skv_watch **ready)
{
    struct skv_watch *watch = part->watch;
    uint64_t request = part->id >> WATCH_SLOT_BITS;
    struct watch_spans gaps = {0};
    watch_spans_select(&watch->received, SPAN_LOST, message->range, request, &gaps);
    if (gaps.list.count > 0) {
        watch__report_loss(part, part->after, ready);
    }
    watch_spans_select(&watch->received, SPAN_OPENING, message->range, request, &gaps);
    for (size_t i = 0; i < gaps.list.count; i++) {
        struct watch_span span = gaps.list.items[i];
        span.shard = part->shard;
        span.after = message->newest;
        update(part, span, ready);
    }
    watch_spans_clear(&gaps);
}

/* Keys that were hidden may be in another shard than their span says. */
static void change_view(struct skv_watch *watch, uint64_t view, struct skv_watch **ready)
{
    watch->map_view = view;
    for (size_t i = watch__hash_part_count(watch); i < watch->parts.count; i++) {
        lose_spans(watch->parts.items[i], ready);
    }
}

void watch__range_begun(struct watch_part *part, const struct msg_watch_keys_response *message,
                        struct skv_watch **ready)
{
    ASSERT(watch__reads_spans(part));
    part->after = part->placed ? part->after : message->after;
    if (message->map_view != part->watch->map_view) {
        change_view(part->watch, message->map_view, ready);
    }
    if (message->lost) {
        lose_spans(part, ready);
    } else if (message->range.start.size > 0) {
        fill_gaps(part, message, ready);
    }
    if (!part->placed) {
        watch__part_stop(part, ready);
    }
    watch__apply_updates(part->watch);
}

uint64_t watch__delivered_position(const struct skv_watch *watch, const struct watch_span *span)
{
    const struct watch_part *part = watch__find_part(watch, span->shard);
    if (part == NULL) {
        return 0; /* a gap */
    }
    return part->given > span->after ? part->given : span->after;
}
