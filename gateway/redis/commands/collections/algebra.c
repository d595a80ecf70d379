/* See algebra.h. */
#include "gateway/redis/commands/collections/algebra.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/merge_sort.h"
#include "gateway/redis/commands/notify.h"

#include <math.h>
#include <stdlib.h>

enum { CANDIDATES_PER_STEP = 4096 };

bool algebra_open(struct algebra *algebra, struct call *call, size_t first, enum object_type type)
{
    algebra->sources = tx_scratch(call->tx, algebra->source_count, sizeof(*algebra->sources));
    for (size_t i = 0; i < algebra->source_count; i++) {
        struct object *object = tx_get(call->tx, call->db, call->argv[first + i]);
        if (object->type != OBJECT_SET && call_object(call, first + i, type) == NULL) {
            return false;
        }
        if ((call->command->flags & COMMAND_WRITE) != 0) {
            notify_if_missing(object);
        }
        algebra->sources[i] = (struct algebra_source){
            .object = object, .size = members_count(object), .argument = first + i, .weight = 1};
    }
    return true;
}

static double zero_if_nan(double score)
{
    return isnan(score) ? 0 : score;
}

static double aggregate(const struct algebra *algebra, double total, double score)
{
    if (algebra->aggregate == ALGEBRA_SUM) {
        return zero_if_nan(total + score);
    }
    return (algebra->aggregate == ALGEBRA_MIN ? score < total : score > total) ? score : total;
}

static struct members read_weighted(struct tx *tx, const struct algebra_source *source,
                                    struct rank_range range, struct member *out)
{
    tree_prefetch_range(object_tree(source->object), range.first, range.count);
    for (size_t i = 0; i < range.count; i++) {
        out[i] = member_at(tx, source->object, range.first + i);
        out[i].score = zero_if_nan(out[i].score * source->weight);
    }
    return (struct members){out, range.count};
}

static int compare_names(const void *left, const void *right)
{
    const struct member *a = left;
    const struct member *b = right;
    fiber_work(a->name.size);
    int order = bytes_compare(a->name, b->name);
    return order != 0 ? order : (a->order > b->order) - (a->order < b->order);
}

static struct members unite(const struct algebra *algebra, struct tx *tx)
{
    size_t total = 0;
    for (size_t i = 0; i < algebra->source_count; i++) {
        if (__builtin_add_overflow(total, algebra->sources[i].size, &total)) {
            members_corrupt(tx);
        }
    }
    struct members all = members_alloc(tx, total);
    struct member *next = all.items;
    for (size_t i = 0; i < algebra->source_count; i++) {
        const struct algebra_source *source = &algebra->sources[i];
        next += read_weighted(tx, source, (struct rank_range){0, source->size}, next).count;
    }
    for (size_t i = 0; i < total; i++) {
        fiber_work(FIBER_ITEM_WORK);
        all.items[i].order = (int64_t)i;
    }
    merge_sort(tx, all.items, total, sizeof(struct member), compare_names);
    struct members result = {all.items, 0};
    for (size_t i = 0; i < total;) {
        struct member member = all.items[i++];
        for (; i < total && bytes_equal(all.items[i].name, member.name); i++) {
            fiber_work(FIBER_ITEM_WORK + member.name.size);
            member.score = aggregate(algebra, member.score, all.items[i].score);
        }
        fiber_work(FIBER_ITEM_WORK + member.name.size);
        result.items[result.count++] = member;
    }
    return result;
}

static void keep_common(const struct algebra *algebra, struct tx *tx,
                        const struct algebra_source *source, struct members *candidates)
{
    size_t mark = tx_scratch_mark(tx);
    const struct bytes *keys = members_keys(tx, source->object, *candidates);
    size_t kept = 0;
    for (size_t i = 0; i < candidates->count; i++) {
        struct member member = candidates->items[i];
        struct member other;
        if (member_find(tx, source->object, keys[i], &other)) {
            member.score = aggregate(algebra, member.score, other.score * source->weight);
            candidates->items[kept++] = member;
        }
    }
    candidates->count = kept;
    tx_scratch_release(tx, mark);
}

/* Works in steps, so that it loads few pages beyond the limit. */
static struct members intersect(const struct algebra *algebra, struct tx *tx)
{
    const struct algebra_source *smallest = &algebra->sources[0];
    uint64_t limit = (uint64_t)algebra->limit;
    limit = limit == 0 || limit > smallest->size ? smallest->size : limit;
    uint64_t step = smallest->size < CANDIDATES_PER_STEP ? smallest->size : CANDIDATES_PER_STEP;
    struct members result = {members_alloc(tx, limit + step).items, 0};
    for (uint64_t rank = 0; rank < smallest->size && result.count < limit; rank += step) {
        uint64_t left = smallest->size - rank;
        struct rank_range range = {rank, left < step ? left : step};
        struct members candidates = read_weighted(tx, smallest, range, result.items + result.count);
        for (size_t i = 1; i < algebra->source_count && candidates.count > 0; i++) {
            keep_common(algebra, tx, &algebra->sources[i], &candidates);
        }
        result.count += candidates.count;
    }
    result.count = result.count < limit ? result.count : limit;
    return result;
}

/* Sets the score of each member of `from` that is also in `other` to NaN. `members` holds all of
 * `from` by rank. It walks the smaller collection, and searches the larger one. */
static void mark_common(struct tx *tx, struct object *from, struct members members,
                        const struct algebra_source *other)
{
    struct tree *tree = object_tree(other->object);
    if (other->size < members.count) {
        tree_prefetch_range(tree, 0, other->size);
        for (uint64_t rank = 0; rank < other->size; rank++) {
            struct bytes key = tree_at(tree, rank).key;
            if (tree_get(object_tree(from), key, NULL)) {
                members.items[tree_lower_bound(object_tree(from), key)].score = NAN;
            }
        }
        return;
    }
    size_t mark = tx_scratch_mark(tx);
    const struct bytes *keys = members_keys(tx, other->object, members);
    for (size_t i = 0; i < members.count; i++) {
        if (tree_get(tree, keys[i], NULL)) {
            members.items[i].score = NAN;
        }
    }
    tx_scratch_release(tx, mark);
}

static struct members subtract(const struct algebra *algebra, struct tx *tx)
{
    const struct algebra_source *from = &algebra->sources[0];
    struct members all = members_in_range(tx, from->object, (struct rank_range){0, from->size});
    for (size_t i = 1; i < algebra->source_count; i++) {
        mark_common(tx, from->object, all, &algebra->sources[i]);
    }
    struct members result = {all.items, 0};
    for (size_t i = 0; i < all.count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (!isnan(all.items[i].score)) {
            result.items[result.count++] = all.items[i];
        }
    }
    return result;
}

static int compare_sizes(const void *left, const void *right)
{
    const struct algebra_source *a = left;
    const struct algebra_source *b = right;
    if (a->size != b->size) {
        return a->size < b->size ? -1 : 1;
    }
    return (a->argument > b->argument) - (a->argument < b->argument);
}

struct members algebra_evaluate(struct algebra *algebra, struct tx *tx)
{
    if (algebra->operation == ALGEBRA_DIFFERENCE) {
        return subtract(algebra, tx);
    }
    /* A union needs this order too: Redis adds the scores in it, which decides the rounding. */
    merge_sort(tx, algebra->sources, algebra->source_count, sizeof(*algebra->sources),
               compare_sizes);
    return algebra->operation == ALGEBRA_UNION ? unite(algebra, tx) : intersect(algebra, tx);
}
