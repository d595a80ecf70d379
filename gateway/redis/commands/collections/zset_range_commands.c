/* The sorted-set commands on ranges. Each converts its bounds into ranks first, so counting and
 * LIMIT's offset cost O(log n). */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

enum range_by { RANGE_BY_RANK, RANGE_BY_SCORE, RANGE_BY_NAME };

struct range_bound {
    int64_t rank;
    double score;
    struct bytes name;
    bool is_name;
    bool exclusive;
};

struct range_query {
    enum range_by by;
    bool reverse;
    bool has_modifiers; /* accepts BYSCORE, BYLEX and REV */
    bool stores;
    bool with_scores;
    int64_t offset;
    int64_t limit; /* negative: none */
};

/* Unlike a score in ZADD, a bound may be empty, start with spaces, or overflow. */
static bool parse_score_bound(struct call *call, struct bytes argument, struct range_bound *bound)
{
    char *text = tx_scratch(call->tx, argument.size + 1, 1);
    if (argument.size > 0) {
        memcpy(text, argument.data, argument.size);
    }
    text[argument.size] = '\0';
    char *end = NULL;
    bound->exclusive = text[0] == '(';
    bound->score = strtod(text + bound->exclusive, &end);
    if (*end != '\0' || isnan(bound->score)) {
        reply_error(call->reply, "ERR min or max is not a float");
        return false;
    }
    return true;
}

static bool parse_name_bound(struct call *call, struct bytes argument, bool is_max,
                             struct range_bound *bound)
{
    bool is_plus = argument_is(argument, "+");
    if (is_plus || argument_is(argument, "-")) { /* after or before every score */
        bound->score = is_plus ? INFINITY : -INFINITY;
        bound->exclusive = is_plus != is_max;
        return true;
    }
    if (argument.size == 0 || (argument.data[0] != '(' && argument.data[0] != '[')) {
        reply_error(call->reply, "ERR min or max not valid string range item");
        return false;
    }
    bound->is_name = true;
    bound->exclusive = argument.data[0] == '(';
    bound->name = bytes_of(argument.data + 1, argument.size - 1);
    return true;
}

static bool parse_bound(struct call *call, size_t index, enum range_by by, bool is_max,
                        struct range_bound *bound)
{
    if (by == RANGE_BY_RANK) {
        return call_integer(call, index, &bound->rank);
    }
    return by == RANGE_BY_SCORE ? parse_score_bound(call, call->argv[index], bound)
                                : parse_name_bound(call, call->argv[index], is_max, bound);
}

static uint64_t count_below(struct tx *tx, struct object *zset, const struct range_bound *bound,
                            bool or_equal)
{
    return bound->is_name ? zset_count_below_name(tx, zset, bound->name, or_equal)
                          : zset_count_below_score(tx, zset, bound->score, or_equal);
}

/* Parses the key and the two bounds. Returns NULL after an error reply. */
static struct object *open_range(struct call *call, const struct range_query *query,
                                 struct rank_range *range)
{
    size_t key = query->stores ? 2 : 1;
    bool max_first = query->reverse && query->by != RANGE_BY_RANK;
    struct range_bound min = {0};
    struct range_bound max = {0};
    if (!parse_bound(call, key + (max_first ? 2 : 1), query->by, false, &min) ||
        !parse_bound(call, key + (max_first ? 1 : 2), query->by, true, &max)) {
        return NULL;
    }
    struct object *zset = call_object(call, key, OBJECT_ZSET);
    if (zset == NULL) {
        return NULL;
    }
    if (query->by == RANGE_BY_RANK) {
        *range = rank_range_of(min.rank, max.rank, members_count(zset));
        if (query->reverse) {
            range->first = members_count(zset) - range->first - range->count;
        }
    } else {
        uint64_t first = count_below(call->tx, zset, &min, min.exclusive);
        uint64_t end = count_below(call->tx, zset, &max, !max.exclusive);
        *range = (struct rank_range){first, end > first ? end - first : 0};
    }
    return zset;
}

static bool parse_flag(struct bytes word, struct range_query *query)
{
    bool accepts_by = query->has_modifiers && query->by == RANGE_BY_RANK;
    if (!query->stores && argument_is(word, "withscores")) {
        query->with_scores = true;
    } else if (query->has_modifiers && !query->reverse && argument_is(word, "rev")) {
        query->reverse = true;
    } else if (accepts_by && argument_is(word, "byscore")) {
        query->by = RANGE_BY_SCORE;
    } else if (accepts_by && argument_is(word, "bylex")) {
        query->by = RANGE_BY_NAME;
    } else {
        return false;
    }
    return true;
}

static bool parse_options(struct call *call, struct range_query *query)
{
    query->limit = -1;
    for (size_t i = query->stores ? 5 : 4; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (i + 2 < call->argc && argument_is(call->argv[i], "limit")) {
            if (!call_integer(call, i + 1, &query->offset) ||
                !call_integer(call, i + 2, &query->limit)) {
                return false;
            }
            i += 2;
        } else if (!parse_flag(call->argv[i], query)) {
            reply_error(call->reply, ERROR_SYNTAX);
            return false;
        }
    }
    if (query->by == RANGE_BY_RANK && query->limit != -1) {
        reply_error(call->reply, ERROR_SYNTAX
                    ", LIMIT is only supported in combination with either BYSCORE or BYLEX");
        return false;
    }
    if (query->by == RANGE_BY_NAME && query->with_scores) {
        reply_error(call->reply,
                    ERROR_SYNTAX ", WITHSCORES not supported in combination with BYLEX");
        return false;
    }
    return true;
}

static struct rank_range apply_limit(const struct range_query *query, struct rank_range range)
{
    uint64_t offset = (uint64_t)query->offset;
    if (query->offset < 0 || offset >= range.count) {
        return (struct rank_range){0, 0};
    }
    uint64_t left = range.count - offset;
    uint64_t count =
        query->limit >= 0 && (uint64_t)query->limit < left ? (uint64_t)query->limit : left;
    return (struct rank_range){range.first + (query->reverse ? left - count : offset), count};
}

static void list_range(struct call *call, struct range_query query)
{
    struct rank_range range;
    struct object *zset = parse_options(call, &query) ? open_range(call, &query, &range) : NULL;
    if (zset == NULL) {
        return;
    }
    if (query.by != RANGE_BY_RANK) {
        range = apply_limit(&query, range);
    }
    struct members members = zset_range(call->tx, zset, range, query.reverse);
    if (query.stores) {
        notify_if_missing(zset);
        collection_store(call, OBJECT_ZSET, members);
    } else {
        members_reply_array(call->reply, members, query.with_scores ? MEMBER_SCORE : 0);
    }
}

static void count_range(struct call *call, enum range_by by)
{
    struct rank_range range;
    if (open_range(call, &(struct range_query){.by = by}, &range) != NULL) {
        reply_integer(call->reply, (int64_t)range.count);
    }
}

static void remove_range(struct call *call, enum range_by by)
{
    struct rank_range range;
    struct object *zset = open_range(call, &(struct range_query){.by = by}, &range);
    if (zset != NULL) {
        zset_remove_range(call->tx, zset, range);
        if (range.count > 0) {
            notify_removal(zset, NOTIFY_ZSET, call->command->name);
        }
        reply_integer(call->reply, (int64_t)range.count);
    }
}

static void run_zrange(struct call *call)
{
    list_range(call, (struct range_query){.has_modifiers = true});
}

static void run_zrangestore(struct call *call)
{
    list_range(call, (struct range_query){.has_modifiers = true, .stores = true});
}

static void run_zrangebylex(struct call *call)
{
    list_range(call, (struct range_query){.by = RANGE_BY_NAME});
}

static void run_zrangebyscore(struct call *call)
{
    list_range(call, (struct range_query){.by = RANGE_BY_SCORE});
}

static void run_zrevrange(struct call *call)
{
    list_range(call, (struct range_query){.by = RANGE_BY_RANK, .reverse = true});
}

static void run_zrevrangebylex(struct call *call)
{
    list_range(call, (struct range_query){.by = RANGE_BY_NAME, .reverse = true});
}

static void run_zrevrangebyscore(struct call *call)
{
    list_range(call, (struct range_query){.by = RANGE_BY_SCORE, .reverse = true});
}

static void run_zcount(struct call *call)
{
    count_range(call, RANGE_BY_SCORE);
}

static void run_zlexcount(struct call *call)
{
    count_range(call, RANGE_BY_NAME);
}

static void run_zremrangebylex(struct call *call)
{
    remove_range(call, RANGE_BY_NAME);
}

static void run_zremrangebyrank(struct call *call)
{
    remove_range(call, RANGE_BY_RANK);
}

static void run_zremrangebyscore(struct call *call)
{
    remove_range(call, RANGE_BY_SCORE);
}

const struct command zset_range_commands[] = {
    {"zcount", run_zcount, 4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"zlexcount", run_zlexcount, 4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"zrange", run_zrange, -4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"zrangebylex", run_zrangebylex, -4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"zrangebyscore", run_zrangebyscore, -4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"zrangestore", run_zrangestore, -5, COMMAND_WRITE, .keys = {1, 2, 1, 0}},
    {"zremrangebylex", run_zremrangebylex, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"zremrangebyrank", run_zremrangebyrank, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"zremrangebyscore", run_zremrangebyscore, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"zrevrange", run_zrevrange, -4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"zrevrangebylex", run_zrevrangebylex, -4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"zrevrangebyscore", run_zrevrangebyscore, -4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {0},
};
