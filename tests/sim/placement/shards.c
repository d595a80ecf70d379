/* Shards of equal size, which are spread as shardctrler/rebalance.h says: the counts of two groups
 * differ by at most one, and as few shards as possible move. */
#include "world.h"

static int compare_fullest_first(const void *left, const void *right)
{
    const struct group *a = *(struct group *const *)left;
    const struct group *b = *(struct group *const *)right;
    if (a->shards_wanted != b->shards_wanted) {
        return a->shards_wanted > b->shards_wanted ? -1 : 1;
    }
    return (a->id > b->id) - (a->id < b->id);
}

void shards_rebalance(struct world *world)
{
    ARRAY(struct group *) owners = {0};
    uint32_t held = 0;
    for (size_t i = 1; i < world->groups.count; i++) {
        struct group *group = world->groups.items[i];
        held += group->shards;
        if (group->is_joined && !group->is_leaving) {
            ARRAY_PUSH(&owners, group);
        } else {
            group->shards_wanted = 0;
        }
    }
    REQUIRE(world, owners.count > 0 || held == 0, "the last group has left");
    uint32_t count = (uint32_t)owners.count;
    if (count > 0) {
        qsort(owners.items, count, sizeof(struct group *), compare_fullest_first);
    }
    for (uint32_t i = 0; i < count; i++) {
        struct group *group = owners.items[i];
        group->shards_wanted = world->shard_count / count + (i < world->shard_count % count);
        group->shards = held == 0 ? group->shards_wanted : group->shards;
    }
    ARRAY_DEINIT(&owners);
}

static bool can_send(const struct group *group)
{
    return group->leader_id != 0 && group->shards > group->shards_wanted;
}

static void migrate(struct world *world, struct group *from, struct group *to)
{
    from->shards--;
    to->shards++;
    to->migration_ms =
        world->now_ms + world->shard_bytes * SECOND / world->topology.settings.repair_bytes_per_s;
    for (uint32_t i = 0; i < to->copy_count; i++) {
        const struct copy *copy = &to->copies[i];
        world->copied_bytes += copy->role != ROLE_NONE && copy->has_data ? world->shard_bytes : 0;
    }
}

void shards_step(struct world *world)
{
    size_t source = 1;
    for (size_t i = 1; i < world->groups.count; i++) {
        struct group *group = world->groups.items[i];
        if (group->is_leaving && group->shards == 0) {
            group->is_leaving = group->is_joined = false;
            for (uint32_t k = 0; k < group->copy_count; k++) {
                group->copies[k].is_listed = false;
            }
        }
        if (group->shards >= group->shards_wanted || group->leader_id == 0 ||
            world->now_ms < group->migration_ms) {
            continue;
        }
        while (source < world->groups.count && !can_send(world->groups.items[source])) {
            source++;
        }
        if (source < world->groups.count) {
            migrate(world, world->groups.items[source], group);
        }
    }
}
