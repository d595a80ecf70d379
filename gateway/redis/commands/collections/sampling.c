/* Random members, for HRANDFIELD, SRANDMEMBER, ZRANDMEMBER and SPOP. */
#include "base/rng.h"
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/runtime/fiber.h"

#include <string.h>

#define ERROR_RANGE "ERR value is out of range"

static uint64_t random_below(uint64_t bound)
{
    static struct rng rng;
    static bool seeded;
    if (!seeded) {
        rng_init(&rng, rng_seed_from_system());
        seeded = true;
    }
    fiber_work(FIBER_ITEM_WORK);
    return rng_below(&rng, bound);
}

/* Draws until it has `count` different ranks below `size`. That takes at most size * ln(size) draws
 * on average. The table of drawn ranks is not a hash_table, which an abort would leak. */
static uint64_t *distinct_ranks(struct tx *tx, size_t count, uint64_t size)
{
    uint64_t *ranks = tx_scratch(tx, count, sizeof(*ranks));
    size_t slots = 2 * count;
    uint64_t *drawn = tx_scratch(tx, slots, sizeof(*drawn));
    fiber_fill(drawn, 0xff, slots * sizeof(*drawn));
    for (size_t found = 0; found < count;) {
        uint64_t rank = random_below(size);
        size_t slot = rank % slots;
        while (drawn[slot] != UINT64_MAX && drawn[slot] != rank) {
            slot = (slot + 1) % slots;
        }
        if (drawn[slot] != rank) {
            drawn[slot] = rank;
            ranks[found++] = rank;
        }
    }
    return ranks;
}

static struct members members_at(struct tx *tx, struct object *object, const uint64_t *ranks,
                                 size_t count)
{
    struct members members = members_alloc(tx, count);
    tree_prefetch_ranks(object_tree(object), ranks, count);
    for (size_t i = 0; i < count; i++) {
        members.items[i] = member_at(tx, object, ranks[i]);
    }
    return members;
}

struct members members_sample(struct tx *tx, struct object *object, uint64_t count)
{
    uint64_t size = members_count(object);
    return count >= size ? members_all(tx, object)
                         : members_at(tx, object, distinct_ranks(tx, count, size), count);
}

static void reply_with_repeats(struct call *call, struct object *object, size_t count,
                               unsigned with)
{
    uint64_t size = members_count(object);
    unsigned format = members_reply_header(call->reply, count, with);
    if (count >= size) {
        struct members all = members_in_range(call->tx, object, (struct rank_range){0, size});
        for (size_t i = 0; i < count; i++) {
            members_reply(call->reply, (struct members){&all.items[random_below(size)], 1}, format);
        }
        return;
    }
    uint64_t *ranks = tx_scratch(call->tx, count, sizeof(*ranks));
    for (size_t i = 0; i < count; i++) {
        ranks[i] = random_below(size);
    }
    members_reply(call->reply, members_at(call->tx, object, ranks, count), format);
}

/* Parses "count [WITHVALUES | WITHSCORES]". */
static bool parse_options(struct call *call, enum object_type type, int64_t *count, unsigned *with)
{
    if (type == OBJECT_SET && call->argc > 3) {
        reply_error(call->reply, ERROR_SYNTAX);
        return false;
    }
    if (!call_integer_between(call, 2, -INT64_MAX, INT64_MAX, NULL, count)) {
        return false;
    }
    if (call->argc == 3) {
        return true;
    }
    *with = type == OBJECT_HASH ? MEMBER_VALUE : MEMBER_SCORE;
    if (call->argc > 4 ||
        !argument_is(call->argv[3], type == OBJECT_HASH ? "withvalues" : "withscores")) {
        reply_error(call->reply, ERROR_SYNTAX);
        return false;
    }
    return call_integer_between(call, 2, -INT64_MAX / 2, INT64_MAX / 2, ERROR_RANGE, count);
}

void collection_run_random(struct call *call, enum object_type type)
{
    int64_t count = 0;
    unsigned with = 0;
    bool has_count = call->argc > 2;
    if (has_count && !parse_options(call, type, &count, &with)) {
        return;
    }
    struct object *object = call_object(call, 1, type);
    if (object == NULL) {
        return;
    }
    bool is_empty = members_count(object) == 0;
    if (!has_count && is_empty) {
        reply_null(call->reply);
    } else if (!has_count) {
        members_reply(call->reply, members_sample(call->tx, object, 1), MEMBER_NAME);
    } else if (is_empty) {
        reply_array(call->reply, 0);
    } else if (count >= 0) {
        members_reply_array(call->reply, members_sample(call->tx, object, (uint64_t)count), with);
    } else if (count < -SAMPLE_REPEATS_MAX) {
        reply_error(call->reply, ERROR_RANGE);
    } else {
        reply_with_repeats(call, object, (size_t)-count, with);
    }
}
