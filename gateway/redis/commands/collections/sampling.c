/* Random members, for HRANDFIELD, SRANDMEMBER, ZRANDMEMBER and SPOP. */
#include "base/rng.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/commands/collections/hash.h"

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

/* Draws until it has `count` different ranks below `size`. That takes fewer than 2 * count draws
 * on average, because count <= size / 2. The table of drawn ranks is not a hash_table, which an abort would leak. */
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

/* The first `count` members that have not expired, among `draw_count` random ones. */
static struct members draw_members(struct tx *tx, struct object *object, size_t count,
                                   size_t draw_count)
{
    const uint64_t *ranks = distinct_ranks(tx, draw_count, members_count(object));
    struct members members = {members_alloc(tx, count).items, 0};
    tree_prefetch_ranks(object_tree(object), ranks, draw_count);
    for (size_t i = 0; i < draw_count && members.count < count; i++) {
        members.items[members.count] = member_at(tx, object, ranks[i]);
        members.count += !member_has_expired(object, &members.items[members.count]);
    }
    return members;
}

struct members members_sample(struct tx *tx, struct object *object, uint64_t count)
{
    uint64_t size = members_live_count(tx, object);
    bool uses_index = object->type == OBJECT_HASH && hash_prefers_index(tx, object);
    uint64_t draws_max = (uses_index ? size : members_count(object)) / 2;
    for (uint64_t draws = count; count < size && draws <= draws_max; draws *= 4) {
        size_t mark = tx_scratch_mark(tx);
        struct members drawn = draw_members(tx, object, count, draws);
        if (drawn.count == count) {
            return drawn;
        }
        tx_scratch_release(tx, mark);
    }
    struct members all = members_all(tx, object);
    if (all.count != size) {
        members_corrupt(tx);
    }
    for (size_t i = 0; count < size && i < count; i++) {
        struct member *other = &all.items[i + random_below(size - i)];
        struct member chosen = *other;
        *other = all.items[i];
        all.items[i] = chosen;
    }
    return (struct members){all.items, count < size ? count : size};
}

/* A draw that repeats no earlier one takes the next of a sample of distinct members. */
static void reply_with_repeats(struct call *call, struct object *object, size_t count,
                               unsigned with)
{
    uint64_t size = members_live_count(call->tx, object);
    unsigned format = members_reply_header(call->reply, count, with);
    struct members sample = members_sample(call->tx, object, count);
    size_t used = count < size ? 0 : size;
    for (size_t i = 0; i < count; i++) {
        uint64_t draw = random_below(size);
        members_reply(call->reply, (struct members){&sample.items[draw < used ? draw : used++], 1},
                      format);
    }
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
    bool is_empty = members_live_count(call->tx, object) == 0;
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
