/* See turns.h. */
#include "backup/write/turns.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/threads/thread.h"
#include <stdlib.h>

static int by_place(const void *a, const void *b)
{
    const struct turn *one = a;
    const struct turn *other = b;
    return one->place != other->place   ? (one->place < other->place ? -1 : 1)
           : one->shard != other->shard ? (one->shard < other->shard ? -1 : 1)
                                        : 0;
}

/* NULL: it is none of them. */
static struct turn_group *find_group(const struct turns *turns, uint64_t id)
{
    for (uint32_t i = 0; i < turns->group_count; i++) {
        if (turns->groups[i].id == id) {
            return &turns->groups[i];
        }
    }
    return NULL;
}

void turns_init(struct turns *turns, const struct config *config)
{
    *turns = (struct turns){.count = config->shard_count,
                            .group_count = config->group_count,
                            .map_version = config->map->version};
    turns->items = mem_calloc(config->shard_count, sizeof(*turns->items));
    turns->groups = mem_calloc(config->group_count + 1, sizeof(*turns->groups));
    uint32_t *counts = mem_calloc(config->group_count + 1, sizeof(*counts));
    uint32_t *firsts = mem_calloc(config->group_count + 1, sizeof(*firsts));
    for (uint32_t i = 0; i < config->group_count; i++) {
        turns->groups[i] = (struct turn_group){.id = config->groups[i].id, .place = UINT32_MAX};
    }
    for (uint32_t i = 0; i < config->shard_count; i++) {
        const struct turn_group *group = find_group(turns, config->owners[i]);
        size_t at = group != NULL ? (size_t)(group - turns->groups) : config->group_count;
        uint32_t place = counts[at]++;
        turns->items[i] = (struct turn){.shard = i, .place = place, .group = config->owners[i]};
        firsts[at] = place % TURN_SHARDS == 0 ? i : firsts[at];
        if (!shard_map_is_range(config->map, i)) { /* ranges are read from cluster snapshots */
            turns->items[firsts[at]].until_shard = i + 1;
        }
    }
    free(counts);
    free(firsts);
    qsort(turns->items, turns->count, sizeof(*turns->items), by_place);
}

void turns_deinit(struct turns *turns)
{
    free(turns->items);
    free(turns->groups);
    *turns = (struct turns){0};
}

/* When a moment of the group may be held, which then counts as held; now_ns: at once. */
static uint64_t take_ns(struct turns *turns, uint64_t group, uint64_t now_ns)
{
    struct turn_group *found = find_group(turns, group);
    if (found == NULL) {
        return now_ns;
    }
    uint64_t free_ns = found->free_ns > now_ns ? found->free_ns : now_ns;
    found->free_ns = free_ns + TURN_PAUSE_NS;
    return free_ns;
}

/* A moment of the first of several, with turn->until_shard, was held; the others find it. */
static void note_held(struct turns *turns, const struct turn *turn, uint64_t moment)
{
    struct turn_group *group = find_group(turns, turn->group);
    if (group != NULL && turn->until_shard != 0) {
        group->moment = moment;
        group->place = turn->place;
    }
}

/* 0: there is none, so the shard wants one of its own. */
static uint64_t shared_moment(const struct turns *turns, const struct turn *turn)
{
    const struct turn_group *group = find_group(turns, turn->group);
    bool held = group != NULL && group->place != UINT32_MAX && turn->place > group->place &&
                turn->place / TURN_SHARDS == group->place / TURN_SHARDS;
    return held ? group->moment : 0;
}

static void wait_for_turn(struct turns *turns, uint64_t group, const struct clock *clock)
{
    uint64_t now_ns = clock_now_ns(clock);
    thread_sleep_ns(take_ns(turns, group, now_ns) - now_ns);
}

int turns_open_moment(struct turns *turns, const struct turn *turn, struct skv_client *client,
                      uint64_t timeout_ns, struct moment *moment)
{
    const struct moment_wanted wanted = {.shard = turn->shard,
                                         .until_shard = turn->until_shard,
                                         .shard_count = turns->count,
                                         .map_version = turns->map_version,
                                         .group = turn->group,
                                         .index = shared_moment(turns, turn)};
    if (wanted.index == 0) {
        wait_for_turn(turns, turn->group, client_clock(client));
    }
    int error = moment_open(moment, client, &wanted, timeout_ns);
    if (error == 0 && client_group_id(moment->group) == turn->group) {
        note_held(turns, turn, moment->index);
    }
    return error;
}

struct turn *turns_find(struct turns *turns, uint32_t shard)
{
    ASSERT_CMP(shard, <, turns->count);
    struct turn *turn = turns->items;
    while (turn->shard != shard) {
        turn++;
    }
    return turn;
}

void turns_renew(struct turns *turns, struct turn *turn)
{
    uint32_t first_place = turn->place - turn->place % TURN_SHARDS;
    for (uint32_t i = 0; i < turns->count; i++) {
        if (turns->items[i].group == turn->group && turns->items[i].place == first_place) {
            turn->until_shard = turns->items[i].until_shard;
        }
    }
    note_held(turns, turn, 0);
}
