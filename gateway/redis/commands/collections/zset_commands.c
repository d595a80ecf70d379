/* The sorted-set commands on individual members. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"

#include <math.h>

enum zadd_outcome { ZADD_ADDED, ZADD_UPDATED, ZADD_UNCHANGED, ZADD_SKIPPED, ZADD_NAN };

static bool parse_option(struct bytes argument, struct zadd_options *options)
{
    const struct {
        const char *name;
        bool *flag;
    } flags[] = {
        {"nx", &options->nx}, {"xx", &options->xx}, {"gt", &options->gt},
        {"lt", &options->lt}, {"ch", &options->ch}, {"incr", &options->incr},
    };
    for (size_t i = 0; i < sizeof(flags) / sizeof(flags[0]); i++) {
        if (argument_is(argument, flags[i].name)) {
            *flags[i].flag = true;
            return true;
        }
    }
    return false;
}

static const char *check_options(const struct zadd_options *options, size_t arguments_left)
{
    if (arguments_left == 0 || arguments_left % 2 != 0) {
        return ERROR_SYNTAX;
    }
    if (options->nx && options->xx) {
        return "ERR XX and NX options at the same time are not compatible";
    }
    if (options->nx + options->gt + options->lt > 1) {
        return "ERR GT, LT, and/or NX options at the same time are not compatible";
    }
    if (options->incr && arguments_left > 2) {
        return "ERR INCR option supports a single increment-element pair";
    }
    return NULL;
}

static bool parse_zadd(struct call *call, struct zadd_options *options, struct members *updates)
{
    size_t at = 2;
    while (at < call->argc && parse_option(call->argv[at], options)) {
        fiber_work(FIBER_ITEM_WORK);
        at++;
    }
    const char *error = check_options(options, call->argc - at);
    if (error != NULL) {
        reply_error(call->reply, "%s", error);
        return false;
    }
    *updates = members_alloc(call->tx, (call->argc - at) / 2);
    for (size_t i = 0; i < updates->count; i++, at += 2) {
        fiber_work(FIBER_ITEM_WORK);
        updates->items[i] = (struct member){.name = call->argv[at + 1]};
        if (!call_double(call, at, &updates->items[i].score)) {
            return false;
        }
    }
    return true;
}

/* `current` is NULL for a new member. With INCR, `score` becomes the sum. */
static enum zadd_outcome decide(const struct zadd_options *options, const struct member *current,
                                double *score)
{
    if (current == NULL) {
        return options->xx ? ZADD_SKIPPED : ZADD_ADDED;
    }
    if (options->incr) {
        *score += current->score;
    }
    if (options->nx || (options->gt && *score <= current->score) ||
        (options->lt && *score >= current->score)) {
        return ZADD_SKIPPED;
    }
    if (isnan(*score)) {
        return ZADD_NAN;
    }
    return *score == current->score ? ZADD_UNCHANGED : ZADD_UPDATED;
}

void zset_run_add(struct call *call, struct zadd_options options, struct members updates)
{
    struct object *zset = call_object(call, 1, OBJECT_ZSET);
    if (zset == NULL) {
        return;
    }
    const struct bytes *keys = members_keys(call->tx, zset, updates);
    zset_prefetch_index(call->tx, zset, keys, options.incr ? NULL : updates.items, updates.count);
    enum zadd_outcome outcome = ZADD_SKIPPED;
    int64_t counted = 0;
    bool changed = false;
    for (size_t i = 0; i < updates.count; i++) {
        struct member current;
        bool exists = member_find(call->tx, zset, keys[i], &current);
        outcome = decide(&options, exists ? &current : NULL, &updates.items[i].score);
        if (outcome == ZADD_ADDED || outcome == ZADD_UPDATED) {
            zset_put(call->tx, zset, keys[i], &updates.items[i]);
            object_changed(zset);
            changed = true;
            counted += outcome == ZADD_ADDED || options.ch;
        }
    }
    if (changed) {
        notify(zset, NOTIFY_ZSET, options.incr ? "zincr" : "zadd");
    }
    if (!options.incr) {
        reply_integer(call->reply, counted);
    } else if (outcome == ZADD_NAN) {
        reply_error(call->reply, "ERR resulting score is not a number (NaN)");
    } else if (outcome == ZADD_SKIPPED) {
        reply_null(call->reply);
    } else {
        reply_double(call->reply, updates.items[0].score);
    }
}

static void add_members(struct call *call, struct zadd_options options)
{
    struct members updates;
    if (parse_zadd(call, &options, &updates)) {
        zset_run_add(call, options, updates);
    }
}

static void find_rank(struct call *call, bool reverse)
{
    bool with_score = call->argc == 4;
    if (call->argc > 4) {
        reply_error(call->reply, "ERR wrong number of arguments for '%s' command",
                    call->command->name);
        return;
    }
    if (with_score && !argument_is(call->argv[3], "withscore")) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    struct object *zset = call_object(call, 1, OBJECT_ZSET);
    if (zset == NULL) {
        return;
    }
    struct member member;
    if (!member_find(call->tx, zset, member_key(call->tx, call->argv[2]), &member)) {
        (with_score ? reply_null_array : reply_null)(call->reply);
        return;
    }
    uint64_t rank = zset_rank(call->tx, zset, &member);
    if (with_score) {
        reply_array(call->reply, 2);
    }
    reply_integer(call->reply, (int64_t)(reverse ? members_count(zset) - 1 - rank : rank));
    if (with_score) {
        reply_double(call->reply, member.score);
    }
}

static void run_zadd(struct call *call)
{
    add_members(call, (struct zadd_options){0});
}

static void run_zincrby(struct call *call)
{
    add_members(call, (struct zadd_options){.incr = true});
}

static void run_zrank(struct call *call)
{
    find_rank(call, false);
}

static void run_zrevrank(struct call *call)
{
    find_rank(call, true);
}

static void run_zscore(struct call *call)
{
    collection_run_lookup(call, OBJECT_ZSET, MEMBER_SCORE);
}

static void run_zrem(struct call *call)
{
    collection_run_remove(call, OBJECT_ZSET);
}

static void run_zcard(struct call *call)
{
    collection_run_count(call, OBJECT_ZSET);
}

static void run_zrandmember(struct call *call)
{
    collection_run_random(call, OBJECT_ZSET);
}

static void run_zscan(struct call *call)
{
    collection_run_scan(call, OBJECT_ZSET);
}

#define ADD_DIFFERENCE                                                                             \
    "A member must be smaller than 8 MB. A score of -0 is stored as 0, which Redis does only in "  \
    "small sorted sets."

const struct command zset_commands[] = {
    {"zadd", run_zadd, -4, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .difference = ADD_DIFFERENCE},
    {"zcard", run_zcard, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"zincrby", run_zincrby, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .difference = ADD_DIFFERENCE},
    {"zmscore", run_zscore, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"zrandmember", run_zrandmember, -2, COMMAND_READONLY, .keys = {1, 1, 1, 0},
     .difference = SAMPLE_DIFFERENCE},
    {"zrank", run_zrank, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0},
     .difference = "It accepts `WITHSCORE`, as in Redis 7.2."},
    {"zrem", run_zrem, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"zrevrank", run_zrevrank, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0},
     .difference = "As ZRANK."},
    {"zscan", run_zscan, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0},
     .difference = "Scores always have the format of `ZSCORE`, such as `1e+18`."},
    {"zscore", run_zscore, 3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {0},
};
