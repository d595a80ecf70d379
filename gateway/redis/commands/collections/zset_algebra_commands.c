/* ZUNION, ZINTER, ZDIFF and their variants. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/algebra.h"
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/merge_sort.h"

#include <stdlib.h>

enum zset_output { OUTPUT_MEMBERS, OUTPUT_STORE, OUTPUT_COUNT };

struct zset_combination {
    struct algebra algebra;
    enum zset_output output;
    bool with_scores;
};

static bool parse_sources(struct call *call, size_t count_at, struct algebra *algebra)
{
    int64_t count = 0;
    if (!call_integer(call, count_at, &count)) {
        return false;
    }
    if (count < 1) {
        reply_error(call->reply, "ERR at least 1 input key is needed for '%s' command",
                    call->command->name);
        return false;
    }
    algebra->source_count = (size_t)count;
    if (algebra->source_count >= call->argc - count_at) {
        reply_error(call->reply, ERROR_SYNTAX);
        return false;
    }
    return algebra_open(algebra, call, count_at + 1, OBJECT_ZSET);
}

static bool parse_weights(struct call *call, size_t *at, struct algebra *algebra)
{
    for (size_t i = 0; i < algebra->source_count; i++) {
        if (!text_to_double(call->argv[(*at)++], &algebra->sources[i].weight)) {
            reply_error(call->reply, "ERR weight value is not a float");
            return false;
        }
    }
    return true;
}

static bool parse_aggregate(struct call *call, size_t index, struct algebra *algebra)
{
    static const char *const names[] = {
        [ALGEBRA_SUM] = "sum", [ALGEBRA_MIN] = "min", [ALGEBRA_MAX] = "max"};
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        if (argument_is(call->argv[index], names[i])) {
            algebra->aggregate = (enum algebra_aggregate)i;
            return true;
        }
    }
    reply_error(call->reply, ERROR_SYNTAX);
    return false;
}

/* Advances `at` past the option and its values. */
static bool parse_option(struct call *call, size_t *at, struct zset_combination *query)
{
    struct algebra *algebra = &query->algebra;
    struct bytes word = call->argv[(*at)++];
    size_t left = call->argc - *at;
    bool aggregates = algebra->operation != ALGEBRA_DIFFERENCE && query->output != OUTPUT_COUNT;
    if (aggregates && left >= algebra->source_count && argument_is(word, "weights")) {
        return parse_weights(call, at, algebra);
    }
    if (aggregates && left > 0 && argument_is(word, "aggregate")) {
        return parse_aggregate(call, (*at)++, algebra);
    }
    if (query->output == OUTPUT_COUNT && left > 0 && argument_is(word, "limit")) {
        return call_integer_between(call, (*at)++, 0, INT64_MAX, ERROR_LIMIT_NEGATIVE,
                                    &algebra->limit);
    }
    if (query->output == OUTPUT_MEMBERS && argument_is(word, "withscores")) {
        query->with_scores = true;
        return true;
    }
    reply_error(call->reply, ERROR_SYNTAX);
    return false;
}

static int compare_scores(const void *left, const void *right)
{
    const struct member *a = left;
    const struct member *b = right;
    if (a->score != b->score) {
        return a->score < b->score ? -1 : 1;
    }
    fiber_work(a->name.size);
    return bytes_compare(a->name, b->name);
}

static void combine(struct call *call, enum algebra_operation operation, enum zset_output output)
{
    struct zset_combination query = {.algebra.operation = operation, .output = output};
    size_t count_at = output == OUTPUT_STORE ? 2 : 1;
    if (!parse_sources(call, count_at, &query.algebra)) {
        return;
    }
    for (size_t at = count_at + 1 + query.algebra.source_count; at < call->argc;) {
        if (!parse_option(call, &at, &query)) {
            return;
        }
    }
    struct members result = algebra_evaluate(&query.algebra, call->tx);
    switch (output) {
    case OUTPUT_MEMBERS:
        merge_sort(call->tx, result.items, result.count, sizeof(struct member), compare_scores);
        members_reply_array(call->reply, result, query.with_scores ? MEMBER_SCORE : 0);
        break;
    case OUTPUT_STORE:
        collection_store(call, OBJECT_ZSET, result);
        break;
    case OUTPUT_COUNT:
        reply_integer(call->reply, (int64_t)result.count);
        break;
    }
}

static void run_zunion(struct call *call)
{
    combine(call, ALGEBRA_UNION, OUTPUT_MEMBERS);
}

static void run_zunionstore(struct call *call)
{
    combine(call, ALGEBRA_UNION, OUTPUT_STORE);
}

static void run_zinter(struct call *call)
{
    combine(call, ALGEBRA_INTERSECTION, OUTPUT_MEMBERS);
}

static void run_zinterstore(struct call *call)
{
    combine(call, ALGEBRA_INTERSECTION, OUTPUT_STORE);
}

static void run_zdiff(struct call *call)
{
    combine(call, ALGEBRA_DIFFERENCE, OUTPUT_MEMBERS);
}

static void run_zdiffstore(struct call *call)
{
    combine(call, ALGEBRA_DIFFERENCE, OUTPUT_STORE);
}

static void run_zintercard(struct call *call)
{
    combine(call, ALGEBRA_INTERSECTION, OUTPUT_COUNT);
}

const struct command zset_algebra_commands[] = {
    {"zdiff", run_zdiff, -3, COMMAND_READONLY, .keys = {.count_at = 1}},
    {"zdiffstore", run_zdiffstore, -4, COMMAND_WRITE, .keys = {1, 1, 1, 2}},
    {"zinter", run_zinter, -3, COMMAND_READONLY, .keys = {.count_at = 1}},
    {"zintercard", run_zintercard, -3, COMMAND_READONLY, .keys = {.count_at = 1}},
    {"zinterstore", run_zinterstore, -4, COMMAND_WRITE, .keys = {1, 1, 1, 2}},
    {"zunion", run_zunion, -3, COMMAND_READONLY, .keys = {.count_at = 1}},
    {"zunionstore", run_zunionstore, -4, COMMAND_WRITE, .keys = {1, 1, 1, 2}},
    {0},
};
