/* The set commands. members.h describes the stored format. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/algebra.h"
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"

static bool add_member(struct object *set, struct bytes key)
{
    if (tree_get(object_tree(set), key, NULL)) {
        return false;
    }
    members_create(set, OBJECT_SET);
    tree_put(object_tree(set), key, BYTES_EMPTY);
    object_changed(set);
    return true;
}

static void run_sadd(struct call *call)
{
    struct object *set = call_object(call, 1, OBJECT_SET);
    if (set == NULL) {
        return;
    }
    const struct bytes *keys = call_member_keys(call, set, 2, 1);
    int64_t added = 0;
    for (size_t i = 0; i < call->argc - 2; i++) {
        added += add_member(set, keys[i]);
    }
    if (added > 0) {
        notify(set, NOTIFY_SET, "sadd");
    }
    reply_integer(call->reply, added);
}

static void run_smove(struct call *call)
{
    struct object *from = call_object(call, 1, OBJECT_SET);
    if (from == NULL) {
        return;
    }
    if (from->type == OBJECT_NONE) {
        reply_integer(call->reply, 0);
        return;
    }
    struct object *to = call_object(call, 2, OBJECT_SET);
    if (to == NULL) {
        return;
    }
    struct bytes key = member_key(call->tx, call->argv[3]);
    bool found = tree_get(object_tree(from), key, NULL);
    if (found && from != to) {
        tree_remove(object_tree(from), key);
        object_changed(from);
        notify_removal(from, NOTIFY_SET, "srem");
        if (add_member(to, key)) {
            notify(to, NOTIFY_SET, "sadd");
        }
    }
    reply_integer(call->reply, found);
}

static void run_smembers(struct call *call)
{
    struct object *set = call_object(call, 1, OBJECT_SET);
    if (set != NULL) {
        members_reply_set(call->reply, members_all(call->tx, set));
    }
}

static void run_spop(struct call *call)
{
    uint64_t count = 0;
    struct object *set = collection_parse_pop(call, OBJECT_SET, &count);
    if (set == NULL) {
        return;
    }
    struct members popped = members_sample(call->tx, set, count);
    if (members_remove(call->tx, set, popped) > 0) {
        notify_removal(set, NOTIFY_SET, "spop");
    }
    if (call->argc == 3) {
        members_reply_set(call->reply, popped);
    } else if (popped.count > 0) {
        members_reply(call->reply, popped, MEMBER_NAME);
    } else {
        reply_null(call->reply);
    }
}

/* The STORE variants are the ones that write. */
static void combine(struct call *call, enum algebra_operation operation)
{
    bool stores = (call->command->flags & COMMAND_WRITE) != 0;
    size_t first = stores ? 2 : 1;
    struct algebra algebra = {.operation = operation, .source_count = call->argc - first};
    if (!algebra_open(&algebra, call, first, OBJECT_SET)) {
        return;
    }
    struct members result = algebra_evaluate(&algebra, call->tx);
    if (stores) {
        collection_store(call, OBJECT_SET, result);
    } else {
        members_sort_integers(result);
        members_reply_set(call->reply, result);
    }
}

static void run_sintercard(struct call *call)
{
    int64_t count = 0;
    if (!call_integer_between(call, 1, 1, INT64_MAX, ERROR_NO_KEYS, &count)) {
        return;
    }
    struct algebra algebra = {.operation = ALGEBRA_INTERSECTION, .source_count = (size_t)count};
    if (algebra.source_count > call->argc - 2) {
        reply_error(call->reply, "ERR Number of keys can't be greater than number of args");
        return;
    }
    for (size_t i = 2 + algebra.source_count; i < call->argc; i += 2) {
        fiber_work(FIBER_ITEM_WORK);
        if (i + 1 == call->argc || !argument_is(call->argv[i], "limit")) {
            reply_error(call->reply, ERROR_SYNTAX);
            return;
        }
        if (!call_integer_between(call, i + 1, 0, INT64_MAX, ERROR_LIMIT_NEGATIVE,
                                  &algebra.limit)) {
            return;
        }
    }
    if (algebra_open(&algebra, call, 2, OBJECT_SET)) {
        reply_integer(call->reply, (int64_t)algebra_evaluate(&algebra, call->tx).count);
    }
}

static void run_sunion(struct call *call)
{
    combine(call, ALGEBRA_UNION);
}

static void run_sinter(struct call *call)
{
    combine(call, ALGEBRA_INTERSECTION);
}

static void run_sdiff(struct call *call)
{
    combine(call, ALGEBRA_DIFFERENCE);
}

static void run_sismember(struct call *call)
{
    collection_run_lookup(call, OBJECT_SET, 0);
}

static void run_srem(struct call *call)
{
    collection_run_remove(call, OBJECT_SET);
}

static void run_scard(struct call *call)
{
    collection_run_count(call, OBJECT_SET);
}

static void run_srandmember(struct call *call)
{
    collection_run_random(call, OBJECT_SET);
}

static void run_sscan(struct call *call)
{
    collection_run_scan(call, OBJECT_SET);
}

const struct command set_commands[] = {
    {"sadd", run_sadd, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = "A member must be smaller than 8 MB."},
    {"scard", run_scard, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"sdiff", run_sdiff, -2, COMMAND_READONLY, .keys = {1, -1, 1, 0}},
    {"sdiffstore", run_sdiff, -3, COMMAND_WRITE, .keys = {1, -1, 1, 0}},
    {"sinter", run_sinter, -2, COMMAND_READONLY, .keys = {1, -1, 1, 0}},
    {"sintercard", run_sintercard, -3, COMMAND_READONLY, .keys = {.count_at = 1}},
    {"sinterstore", run_sinter, -3, COMMAND_WRITE, .keys = {1, -1, 1, 0}},
    {"sismember", run_sismember, 3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"smembers", run_smembers, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"smismember", run_sismember, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"smove", run_smove, 4, COMMAND_WRITE, .keys = {1, 2, 1, 0}},
    {"spop", run_spop, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"srandmember", run_srandmember, -2, COMMAND_READONLY, .keys = {1, 1, 1, 0},
     .difference = SAMPLE_DIFFERENCE},
    {"srem", run_srem, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"sscan", run_sscan, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"sunion", run_sunion, -2, COMMAND_READONLY, .keys = {1, -1, 1, 0}},
    {"sunionstore", run_sunion, -3, COMMAND_WRITE, .keys = {1, -1, 1, 0}},
    {0},
};
