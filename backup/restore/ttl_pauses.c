/* See ttl_pauses.h.
 *
 * A restored TTL is reduced by the time up to the point, by the follower's clock. The manifest
 * has a clock sample, which relates the backup's time to that clock. A group's changes bound the
 * position of a pause. If a shard migrated around an outage, or samples are missing, the time
 * between the two points counts as paused. */
#include "backup/restore/ttl_pauses.h"

#include "base/min_max.h"
#include "proto/shard_hash.h"

#include <stdlib.h>

enum { US_PER_MS = 1000 };

struct ttl_pause {
    struct ttl_period within;
    uint64_t length_ms;
    struct clock_sample before, after; /* zeroed if the pause is only assumed */
    /* Set at the next point: */
    ARRAY(bool) shards;          /* those that it affects */
    const struct shard_map *map; /* or NULL */
};

struct sampled_group {
    uint64_t first_ms;
    struct clock_sample newest;
};

/* The log times of the first and the last change of one leader. */
struct term_changes {
    uint64_t group, term;
    uint64_t first_us, last_us;
};

static uint64_t length_of(struct ttl_period period)
{
    return period.to_ms > period.from_ms ? period.to_ms - period.from_ms : 0;
}

static uint64_t overlap_of(struct ttl_period a, struct ttl_period b)
{
    return length_of((struct ttl_period){max_of(a.from_ms, b.from_ms), min_of(a.to_ms, b.to_ms)});
}

void ttl_pauses_init(struct ttl_pauses *pauses, const struct journal_head *head)
{
    *pauses = (struct ttl_pauses){0};
    journal_head_copy(head, &pauses->point);
}

void ttl_pauses_deinit(struct ttl_pauses *pauses)
{
    for (size_t i = 0; i < pauses->pauses.count; i++) {
        ARRAY_DEINIT(&pauses->pauses.items[i].shards);
        shard_map_unref(pauses->pauses.items[i].map);
    }
    ARRAY_DEINIT(&pauses->pauses);
    ARRAY_DEINIT(&pauses->groups);
    ARRAY_DEINIT(&pauses->terms);
    journal_head_deinit(&pauses->point);
    *pauses = (struct ttl_pauses){0};
}

static struct sampled_group *find_group(const struct ttl_pauses *pauses, uint64_t group)
{
    for (size_t i = 0; i < pauses->groups.count; i++) {
        if (pauses->groups.items[i].newest.group == group) {
            return &pauses->groups.items[i];
        }
    }
    return NULL;
}

static struct term_changes *find_term(const struct ttl_pauses *pauses, uint64_t group,
                                      struct entry_stamp stamp)
{
    for (size_t i = pauses->terms.count; i-- > 0;) {
        if (pauses->terms.items[i].group == group && pauses->terms.items[i].term == stamp.term) {
            return &pauses->terms.items[i];
        }
    }
    return NULL;
}

static void take_change(struct ttl_pauses *pauses, const struct journal_item *change)
{
    uint64_t time_us = change->stamp.time_us;
    struct term_changes *term = find_term(pauses, change->group, change->stamp);
    if (term == NULL) {
        ARRAY_PUSH(&pauses->terms,
                   (struct term_changes){change->group, change->stamp.term, time_us, time_us});
    } else {
        term->first_us = min_of(term->first_us, time_us);
        term->last_us = max_of(term->last_us, time_us);
    }
}

static bool affects(const struct ttl_pause *pause, uint32_t shard)
{
    return shard < pause->shards.count && pause->shards.items[shard];
}

static void take_sample(struct ttl_pauses *pauses, const struct clock_sample *sample)
{
    struct sampled_group *group = find_group(pauses, sample->group);
    if (group == NULL) {
        ARRAY_PUSH(&pauses->groups,
                   (struct sampled_group){sample->earliest_us / US_PER_MS, *sample});
        return;
    }
    uint64_t length_ms = clock_sample_pause_ms(&group->newest, sample);
    if (length_ms > 0) {
        ARRAY_PUSH(&pauses->pauses,
                   (struct ttl_pause){.within = {group->newest.earliest_us / US_PER_MS,
                                                 sample->latest_us / US_PER_MS + 1},
                                      .length_ms = length_ms,
                                      .before = group->newest,
                                      .after = *sample});
    }
    group->newest = *sample;
}

/* Whether the group has samples from both ends of the period, which would show a pause. */
static bool is_measured(const struct ttl_pauses *pauses, uint64_t id, struct ttl_period period)
{
    const struct sampled_group *group = find_group(pauses, id);
    return group != NULL && group->first_ms <= period.from_ms + CLOCK_SAMPLE_LATE_POINT_MS &&
           group->newest.latest_us / US_PER_MS >= period.to_ms;
}

/* Whether the shard may have keys that another group had at the previous point. */
static bool has_new_bounds(const struct ttl_pauses *pauses, const struct shard_map *map,
                           uint32_t shard)
{
    return map != NULL && shard_map_is_range(map, shard) && shard < map->shard_count &&
           map->ranges[shard - map->hash_count].version > pauses->map_version;
}

/* Gives each shard the pauses of its group since the previous point. The whole period counts as a
 * pause for a shard that migrated while a group paused, or whose groups were not measured. */
static void take_point(struct ttl_pauses *pauses, const struct journal_head *now,
                       const struct journal_item *point)
{
    const struct ttl_period period = {pauses->point.whole_ms, point->time_ms};
    const size_t first = pauses->assigned_count;
    const size_t end = pauses->pauses.count;
    const bool is_late = point->exact && length_of(period) > CLOCK_SAMPLE_LATE_POINT_MS;
    struct ttl_period whole = period;
    for (size_t i = first; i < end; i++) {
        whole.to_ms = max_of(whole.to_ms, pauses->pauses.items[i].within.to_ms);
    }
    journal_head_grow(&pauses->point, now->shard_count);
    for (uint32_t shard = 0; shard < now->shard_count; shard++) {
        uint64_t previous = pauses->point.places[shard].group;
        uint64_t owner = now->places[shard].group;
        pauses->point.places[shard].group = owner;
        bool moved = previous != owner || has_new_bounds(pauses, point->map, shard);
        bool is_unknown =
            (moved && first < end) || (is_late && (!is_measured(pauses, previous, period) ||
                                                   !is_measured(pauses, owner, period)));
        if (is_unknown && pauses->pauses.count == end) {
            ARRAY_PUSH(&pauses->pauses,
                       (struct ttl_pause){.within = whole, .length_ms = length_of(whole)});
        }
        for (size_t i = first; i < pauses->pauses.count; i++) {
            struct ttl_pause *pause = &pauses->pauses.items[i];
            ARRAY_RESIZE(&pause->shards, now->shard_count);
            pause->shards.items[shard] =
                i == end ? is_unknown : !is_unknown && pause->after.group == owner;
        }
    }
    for (size_t i = first; i < pauses->pauses.count; i++) {
        pauses->pauses.items[i].map = shard_map_ref(point->map);
    }
    pauses->map_version = point->map != NULL ? point->map->version : 0;
    pauses->assigned_count = pauses->pauses.count;
    pauses->point.whole_ms = point->time_ms;
}

void ttl_pauses_take(struct ttl_pauses *pauses, const struct journal_head *now,
                     const struct journal_item *item)
{
    if (journal_is_change(item->kind)) {
        take_change(pauses, item);
    } else if (item->kind == JOURNAL_CLOCK) {
        take_sample(pauses, &item->clock);
    } else if (item->kind == JOURNAL_POINT || item->kind == JOURNAL_WHOLE) {
        take_point(pauses, now, item);
    }
}

/* An outage lies between the last change of one leader and the first change of the other. */
static void narrow(const struct ttl_pauses *pauses, struct ttl_pause *pause)
{
    const struct entry_stamp before = pause->before.stamp;
    const struct entry_stamp after = pause->after.stamp;
    const struct term_changes *earlier = find_term(pauses, pause->after.group, before);
    const struct term_changes *later = find_term(pauses, pause->after.group, after);
    if (earlier != NULL && earlier->last_us > before.time_us) {
        pause->within.from_ms += (earlier->last_us - before.time_us) / US_PER_MS;
    }
    if (later != NULL && later->first_us < after.time_us) {
        pause->within.to_ms -= (after.time_us - later->first_us) / US_PER_MS;
    }
}

void ttl_pauses_finish(struct ttl_pauses *pauses)
{
    for (size_t i = 0; i < pauses->pauses.count; i++) {
        struct ttl_pause *pause = &pauses->pauses.items[i];
        if (pause->before.stamp.term != pause->after.stamp.term) {
            narrow(pauses, pause);
        }
    }
}

static uint32_t shard_at(const struct ttl_pauses *pauses, const struct ttl_pause *pause,
                         struct bytes key)
{
    return pause->map != NULL ? shard_map_find(pause->map, key)
                              : shard_of_key(key, journal_hash_count(&pauses->point));
}

uint64_t ttl_pauses_elapsed_ms(const struct ttl_pauses *pauses, struct bytes key,
                               struct ttl_period period)
{
    uint64_t elapsed_ms = length_of(period);
    for (size_t i = 0; i < pauses->pauses.count; i++) {
        const struct ttl_pause *pause = &pauses->pauses.items[i];
        uint64_t overlap_ms = overlap_of(period, pause->within);
        /* A restart sets log time back to the last entry, so a pause can exceed its period. */
        uint64_t set_back_ms =
            pause->length_ms - min_of(pause->length_ms, length_of(pause->within));
        if (overlap_ms > 0 && affects(pause, shard_at(pauses, pause, key))) {
            uint64_t paused_ms =
                overlap_ms + (period.from_ms <= pause->within.from_ms ? set_back_ms : 0);
            elapsed_ms -= min_of(elapsed_ms, min_of(paused_ms, pause->length_ms));
        }
    }
    return elapsed_ms;
}

/* An assumed pause may not have occurred. One that is not over at the end of the period may not have
 * begun. Any other is uncertain only in its position. */
static uint64_t excess_of(const struct ttl_pause *pause, struct ttl_period period)
{
    uint64_t overlap_ms = overlap_of(period, pause->within);
    if (pause->after.group == 0 || overlap_ms == 0) {
        return overlap_ms;
    }
    uint64_t paused_ms = min_of(pause->length_ms, length_of(pause->within));
    if (period.to_ms < pause->within.to_ms) {
        return min_of(overlap_ms, paused_ms) + pause->length_ms - paused_ms;
    }
    return min_of(overlap_ms, min_of(paused_ms, length_of(pause->within) - paused_ms));
}

uint64_t ttl_pauses_excess_ms(const struct ttl_pauses *pauses, struct ttl_period period)
{
    uint64_t greatest_ms = 0;
    for (uint32_t shard = 0; shard < pauses->point.shard_count; shard++) {
        uint64_t excess_ms = 0;
        for (size_t i = 0; i < pauses->pauses.count; i++) {
            const struct ttl_pause *pause = &pauses->pauses.items[i];
            excess_ms += affects(pause, shard) ? excess_of(pause, period) : 0;
        }
        greatest_ms = max_of(greatest_ms, excess_ms);
    }
    return greatest_ms;
}
