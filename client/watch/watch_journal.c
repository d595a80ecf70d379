/* How a journal's watch grows, and waits at markers. See watch_journal.h. Part i reads shard i.
 * Thread: any, with room->mutex. */
#include "client/watch/watch_internal.h"

void watch__grow_journal(struct skv_watch *watch, uint32_t shard_count)
{
    for (uint32_t shard = (uint32_t)watch->parts.count; shard < shard_count; shard++) {
        struct watch_part *part = watch__part_of(watch, shard);
        part->placed = !watch->is_opening;
        watch->unplaced += !part->placed;
        watch__part_start(part);
    }
}

static bool may_pass(const struct watch_part *part)
{
    const struct skv_watch *watch = part->watch;
    if (part->awaited_shard < watch->hash_count) {
        return watch__cleared_prefixes(watch) >= part->awaited_number;
    }
    const struct watch_part *giver = watch->parts.items[part->awaited_shard];
    return giver->placed && giver->after >= part->awaited_number;
}

bool watch__journal_passes(struct watch_part *part, const struct change_marker *marker,
                           struct skv_watch **ready)
{
    watch__grow_journal(part->watch, marker->other_shard + 1);
    part->awaited_shard = marker->other_shard;
    part->awaited_number = marker->other_number;
    if (marker->type == MARKER_OUT || marker->type == MARKER_DELETE || may_pass(part)) {
        return true;
    }
    watch__part_stop(part, ready);
    watch__plan_soon(part->watch);
    return false;
}

bool watch__resume_journal(struct skv_watch *watch)
{
    bool waits = false;
    for (size_t i = 0; i < watch->parts.count; i++) {
        struct watch_part *part = watch->parts.items[i];
        if (!part->active && may_pass(part)) {
            watch__part_start(part);
            watch->plan_attempts = 0;
        }
        waits = waits || !part->active;
    }
    return waits;
}
