/* Every invariant of router_internal.h, checked from scratch; for tests and the simulator. */
#include "client/router/router_internal.h"

#include "base/assert.h"

struct totals {
    uint32_t commands;
    uint32_t writes;
    uint64_t bytes;
};

static void count(struct totals *totals, const struct command *command)
{
    totals->commands++;
    totals->writes += command->sequence != 0;
    totals->bytes += (uint64_t)command->key_size + command->value_size;
    ASSERT(command->timer.place != 0);
    ASSERT_CMP(command->timer.at_ns, <=, command->deadline_ns);
    ASSERT((command->sequence == 0) == op_reads(command->kind));
}

static void check_list(const struct command_list *list, enum command_state state,
                       const struct group *group, struct totals *totals)
{
    uint32_t number = 0;
    uint64_t bytes = 0;
    const struct command *before = NULL;
    for (const struct command *at = list->first; at != NULL; at = at->next) {
        ASSERT(at->prev == before);
        ASSERT(at->state == state);
        ASSERT(group == NULL || at->group == group);
        number++;
        bytes += router__command_bytes(at);
        before = at;
        if (totals != NULL) {
            count(totals, at);
        }
    }
    ASSERT(list->last == before);
    ASSERT_CMP(list->count, ==, number);
    ASSERT_CMP(list->bytes, ==, bytes);
}

/* Compares addresses alone: the group may have been freed. */
static void check_is_kept(const struct router *router, const struct group *group)
{
    bool kept = group == NULL;
    for (uint32_t i = 0; i < router->groups.count; i++) {
        kept = kept || router->groups.items[i] == group;
    }
    ASSERT(kept);
}

static uint32_t check_window(const struct router *router, const struct write_window *window,
                             uint32_t shard)
{
    uint32_t writes = 0;
    const struct command *before = NULL;
    for (const struct command *at = window->first; at != NULL; at = at->window_next) {
        struct op op = router__command_op(at);
        ASSERT(at->window_prev == before);
        ASSERT_CMP(op.shard, ==, shard);
        ASSERT(!at->is_ordered || at->shard == shard_map_find(router->map, op.key));
        ASSERT(before == NULL || before->sequence < at->sequence);
        ASSERT_CMP(at->sequence, <, router->next_sequence);
        before = at;
        writes++;
    }
    ASSERT(window->last == before);
    return writes;
}

static uint32_t check_shards(const struct router *router)
{
    uint32_t writes = check_window(router, &router->ordered_writes, OP_SHARD_ORDERED);
    for (uint32_t i = 0; i < router->shard_count; i++) {
        check_is_kept(router, router->shards[i].owner);
        check_is_kept(router, router->shards[i].source);
        check_is_kept(router, router->shards[i].next_source);
        writes += check_window(router, &router->shards[i].writes, i);
    }
    return writes;
}

static void check_group(const struct router *router, const struct group *group)
{
    uint32_t flying[ROUTER_KINDS] = {0, 0};
    uint32_t all = 0;
    for (const struct endpoint *at = router->endpoints; at != NULL; at = at->next) {
        for (const struct batch *batch = at->batches; batch != NULL; batch = batch->next) {
            if (batch->group == group) {
                all++;
                flying[batch->kind] += batch->leader_epoch == group->leader_epoch;
            }
        }
    }
    ASSERT_CMP(group->batch_count, ==, all);
    ASSERT_CMP(group->flying[ROUTER_WRITES], ==, flying[ROUTER_WRITES]);
    ASSERT_CMP(group->flying[ROUTER_READS], ==, flying[ROUTER_READS]);
    ASSERT_CMP(flying[ROUTER_WRITES], <=, router->options.batches_in_flight_max);
    ASSERT_CMP(flying[ROUTER_READS], <=, router->options.batches_in_flight_max);
    ASSERT(group->resting == (group->timer.place != 0));
    ASSERT(group->leader != NULL || group->address_count == 0);
}

static void check_destinations(const struct router *router)
{
    uint64_t count = 0;
    for (const struct endpoint *at = router->endpoints; at != NULL; at = at->next) {
        const struct endpoint *first = router->endpoints;
        while (first->carrier != at->carrier) {
            first = first->next;
        }
        count += at->carrier == NULL || first == at;
    }
    ASSERT_CMP(router->destination_count, ==, count);
}

void router_check(const struct router *router)
{
    struct totals totals = {0};
    check_list(&router->held, COMMAND_HELD, NULL, &totals);
    check_list(&router->ended, COMMAND_ENDED, NULL, NULL);
    for (uint32_t i = 0; i < router->groups.count; i++) {
        const struct group *group = router->groups.items[i];
        ASSERT(i == 0 || router->groups.items[i - 1]->id < group->id);
        check_list(&group->queues[ROUTER_WRITES], COMMAND_QUEUED, group, &totals);
        check_list(&group->queues[ROUTER_READS], COMMAND_QUEUED, group, &totals);
        check_list(&group->queues[ROUTER_STALE_READS], COMMAND_QUEUED, group, &totals);
        check_group(router, group);
    }
    for (const struct endpoint *at = router->endpoints; at != NULL; at = at->next) {
        ASSERT_CMP(at->references, >, 0);
        for (const struct batch *batch = at->batches; batch != NULL; batch = batch->next) {
            ASSERT(batch->endpoint == at);
            ASSERT(batch->timer.place != 0);
            for (uint32_t i = 0; i < batch->count; i++) {
                const struct command *command = batch->commands[i];
                if (command != NULL) {
                    ASSERT(command->state == COMMAND_FLYING);
                    ASSERT(command->batch == batch);
                    ASSERT_CMP(command->batch_index, ==, i);
                    count(&totals, command);
                }
            }
        }
    }
    check_destinations(router);
    ASSERT_CMP(check_shards(router), ==, totals.writes);
    ASSERT_CMP(router->outstanding, ==, totals.commands);
    ASSERT_CMP(router->outstanding_bytes, ==, totals.bytes);
}
