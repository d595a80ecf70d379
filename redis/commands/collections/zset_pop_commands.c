/* The commands that pop the lowest or highest members of a sorted set. */
#include "redis/commands/collections/generic.h"
#include "redis/commands/collections/zset.h"
#include "redis/commands/groups.h"

/* A pop from the first of several keys that exists. */
struct zset_pop {
    size_t first_key;
    size_t key_count;
    size_t timeout_at; /* the argument; 0: the command does not block */
    bool highest;
    int64_t count;
    bool nested; /* the reply of ZMPOP */
};

static struct members pop_members(struct tx *tx, struct object *zset, uint64_t count, bool highest)
{
    uint64_t size = members_count(zset);
    count = count < size ? count : size;
    struct rank_range range = {highest ? size - count : 0, count};
    struct members members = zset_range(tx, zset, range, highest);
    zset_remove_range(tx, zset, range);
    return members;
}

static void pop_from_key(struct call *call, bool highest)
{
    uint64_t count = 0;
    struct object *zset = collection_parse_pop(call, OBJECT_ZSET, &count);
    if (zset == NULL) {
        return;
    }
    struct members popped = pop_members(call->tx, zset, count, highest);
    if (call->argc == 3) {
        members_reply_array(call->reply, popped, MEMBER_SCORE);
    } else {
        reply_array(call->reply, 2 * popped.count);
        members_reply(call->reply, popped, MEMBER_NAME | MEMBER_SCORE);
    }
}

static void pop_with_key(struct call *call, const struct zset_pop *pop, struct object *zset)
{
    struct members popped = pop_members(call->tx, zset, (uint64_t)pop->count, pop->highest);
    unsigned format = MEMBER_NAME | MEMBER_SCORE;
    reply_array(call->reply, pop->nested ? 2 : 1 + 2 * popped.count);
    reply_bulk(call->reply, zset->key);
    if (pop->nested) {
        reply_array(call->reply, popped.count);
        format |= MEMBER_NESTED;
    }
    members_reply(call->reply, popped, format);
}

static void pop_from_first(struct call *call, const struct zset_pop *pop)
{
    uint64_t timeout_ms = 0;
    if (pop->timeout_at != 0 && !call_timeout_ms(call, pop->timeout_at, &timeout_ms)) {
        return;
    }
    const struct bytes *keys = call->argv + pop->first_key;
    for (size_t i = 0; i < pop->key_count; i++) {
        struct object *object = tx_get(call->tx, call->db, keys[i]);
        if (object->type == OBJECT_ZSET) {
            pop_with_key(call, pop, object);
            return;
        }
        if (object->type != OBJECT_NONE && !call_was_blocked(call)) {
            reply_error(call->reply, ERROR_WRONG_TYPE);
            return;
        }
    }
    if (pop->timeout_at == 0 || !call_block(call, keys, pop->key_count, timeout_ms)) {
        reply_null_array(call->reply);
    }
}

static void pop_blocking(struct call *call, bool highest)
{
    struct zset_pop pop = {.first_key = 1,
                           .key_count = call->argc - 2,
                           .timeout_at = call->argc - 1,
                           .highest = highest,
                           .count = 1};
    pop_from_first(call, &pop);
}

/* Parses "[timeout] numkeys key... MIN|MAX [COUNT count]". */
static void pop_many(struct call *call, size_t timeout_at)
{
    struct zset_pop pop = {
        .first_key = timeout_at + 2, .timeout_at = timeout_at, .count = 1, .nested = true};
    int64_t key_count = 0;
    if (!call_integer_between(call, timeout_at + 1, 1, INT64_MAX, ERROR_NO_KEYS, &key_count)) {
        return;
    }
    pop.key_count = (size_t)key_count;
    size_t at = pop.first_key + pop.key_count;
    if (at >= call->argc ||
        !(argument_is(call->argv[at], "min") || argument_is(call->argv[at], "max"))) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    pop.highest = argument_is(call->argv[at++], "max");
    if (at + 1 < call->argc && argument_is(call->argv[at], "count")) {
        if (!call_integer_between(call, at + 1, 1, INT64_MAX, "ERR count should be greater than 0",
                                  &pop.count)) {
            return;
        }
        at += 2;
    }
    if (at < call->argc) {
        reply_error(call->reply, ERROR_SYNTAX);
    } else {
        pop_from_first(call, &pop);
    }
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
    pop_many(call, 0);
}

static void run_bzmpop(struct call *call)
{
    pop_many(call, 1);
}

const struct command zset_pop_commands[] = {
    {"bzmpop", run_bzmpop, -5, COMMAND_WRITE | COMMAND_BLOCKING, .keys = {.count_at = 2}},
    {"bzpopmax", run_bzpopmax, -3, COMMAND_WRITE | COMMAND_BLOCKING | COMMAND_NO_SCRIPT,
     .keys = {1, -2, 1, 0}},
    {"bzpopmin", run_bzpopmin, -3, COMMAND_WRITE | COMMAND_BLOCKING | COMMAND_NO_SCRIPT,
     .keys = {1, -2, 1, 0}},
    {"zmpop", run_zmpop, -4, COMMAND_WRITE, .keys = {.count_at = 1}},
    {"zpopmax", run_zpopmax, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"zpopmin", run_zpopmin, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {0},
};
