/* The commands that pop the lowest or highest members of a sorted set. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/multi_pop.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/popped.h"

#include <stdio.h>

static void undo_with_zadd(struct call *call, const struct object *zset, struct members members)
{
    if (!call_undo_with(call, "zadd", zset)) {
        return;
    }
    call_undo_argument(call, bytes_of_string("nx")); /* a later ZADD of the member wins */
    for (size_t i = 0; i < members.count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        char score[32];
        (void)snprintf(score, sizeof(score), "%.17g", members.items[i].score);
        call_undo_argument(call, bytes_of_string(score));
        call_undo_argument(call, members.items[i].name);
    }
}

static struct members pop_members(struct call *call, struct object *zset, uint64_t count,
                                  bool highest)
{
    uint64_t size = members_count(zset);
    count = count < size ? count : size;
    struct rank_range range = {highest ? size - count : 0, count};
    struct members members = zset_range(call->tx, zset, range, highest);
    undo_with_zadd(call, zset, members);
    zset_remove_range(call->tx, zset, range);
    if (count > 0) {
        notify_removal(zset, NOTIFY_ZSET, highest ? "zpopmax" : "zpopmin");
    }
    return members;
}

static void pop_from_key(struct call *call, bool highest)
{
    uint64_t count = 0;
    struct object *zset = collection_parse_pop(call, OBJECT_ZSET, &count);
    if (zset == NULL) {
        return;
    }
    struct members popped = pop_members(call, zset, count, highest);
    if (call->argc == 3) {
        members_reply_array(call->reply, popped, MEMBER_SCORE);
    } else {
        reply_array(call->reply, 2 * popped.count);
        members_reply(call->reply, popped, MEMBER_NAME | MEMBER_SCORE);
    }
}

static void pop_blocking(struct call *call, bool highest)
{
    struct object *zset = call_blocking_pop(call, OBJECT_ZSET);
    if (zset == NULL) {
        return;
    }
    struct members popped = pop_members(call, zset, 1, highest);
    reply_array(call->reply, 1 + 2 * popped.count);
    reply_bulk(call->reply, zset->key);
    members_reply(call->reply, popped, MEMBER_NAME | MEMBER_SCORE);
}

static void run_zpopmin(struct call *call)
{
    pop_from_key(call, false);
}

static void run_zpopmax(struct call *call)
{
    pop_from_key(call, true);
}

static void run_bzpopmin(struct call *call)
{
    pop_blocking(call, false);
}

static void run_bzpopmax(struct call *call)
{
    pop_blocking(call, true);
}

static void run_zmpop(struct call *call)
{
    struct multi_pop pop = call_multi_pop(call, OBJECT_ZSET, "min", "max");
    if (pop.object == NULL) {
        return;
    }
    struct members popped = pop_members(call, pop.object, pop.count, pop.from_back);
    reply_array(call->reply, 2);
    reply_bulk(call->reply, pop.object->key);
    reply_array(call->reply, popped.count);
    members_reply(call->reply, popped, MEMBER_NESTED | MEMBER_NAME | MEMBER_SCORE);
}

const struct command zset_pop_commands[] = {
    {"bzmpop", run_zmpop, -5, COMMAND_WRITE | COMMAND_BLOCKING, .keys = {.count_at = 2}},
    {"bzpopmax", run_bzpopmax, -3, COMMAND_WRITE | COMMAND_BLOCKING | COMMAND_NO_SCRIPT,
     .keys = {1, -2, 1, 0}},
    {"bzpopmin", run_bzpopmin, -3, COMMAND_WRITE | COMMAND_BLOCKING | COMMAND_NO_SCRIPT,
     .keys = {1, -2, 1, 0}},
    {"zmpop", run_zmpop, -4, COMMAND_WRITE, .keys = {.count_at = 1}},
    {"zpopmax", run_zpopmax, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"zpopmin", run_zpopmin, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {0},
};
