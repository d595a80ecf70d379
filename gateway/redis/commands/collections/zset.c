/* See zset.h. */
#include "gateway/redis/commands/collections/zset.h"

#include <math.h>
#include <string.h>

enum { SCORE_BYTES = 8 };
static const uint64_t sign_bit = UINT64_C(1) << 63;

static uint64_t encode_score(double score)
{
    uint64_t bits = 0;
    memcpy(&bits, &score, sizeof(bits));
    return score < 0 ? ~bits : bits | sign_bit;
}

double zset_get_score(struct tx *tx, struct reader *reader)
{
    struct bytes stored = get_bytes(reader, SCORE_BYTES);
    double score = NAN;
    if (!reader->failed) {
        uint64_t bits = load_u64_be(stored.data);
        bits = (bits & sign_bit) != 0 ? bits & ~sign_bit : ~bits;
        memcpy(&score, &bits, sizeof(score));
    }
    if (isnan(score)) {
        members_corrupt(tx);
    }
    return score;
}

/* Callers apply a rank in one tree to the other, so their sizes must agree. */
static struct tree *index_of(struct tx *tx, struct object *zset)
{
    if (tree_count(object_index(zset)) != members_count(zset)) {
        members_corrupt(tx);
    }
    return object_index(zset);
}

static struct bytes index_key(struct tx *tx, const struct member *member)
{
    uint8_t *key = tx_scratch(tx, SCORE_BYTES + member->name.size, 1);
    store_u64_be(key, encode_score(member->score));
    if (member->name.size > 0) {
        memcpy(key + SCORE_BYTES, member->name.data, member->name.size);
    }
    return bytes_of(key, SCORE_BYTES + member->name.size);
}

static struct member index_at(struct tx *tx, struct tree *index, uint64_t rank)
{
    struct reader key = reader_of(tree_at(index, rank).key);
    struct member member = {.score = zset_get_score(tx, &key)};
    member.name = get_bytes(&key, reader_left(&key));
    return member;
}

uint64_t zset_rank(struct tx *tx, struct object *zset, const struct member *member)
{
    return tree_lower_bound(index_of(tx, zset), index_key(tx, member));
}

uint64_t zset_count_below_score(struct tx *tx, struct object *zset, double score, bool or_equal)
{
    if (score == (or_equal ? INFINITY : -INFINITY)) { /* common bounds that need no pages */
        return or_equal ? members_count(zset) : 0;
    }
    uint8_t key[SCORE_BYTES];
    store_u64_be(key, encode_score(score) + or_equal);
    return tree_lower_bound(index_of(tx, zset), bytes_of(key, sizeof(key)));
}

uint64_t zset_count_below_name(struct tx *tx, struct object *zset, struct bytes name, bool or_equal)
{
    struct tree *index = index_of(tx, zset);
    uint64_t low = 0;
    uint64_t high = tree_count(index);
    if (high == 0) {
        return 0;
    }
    tree_prefetch_ranks(index, (uint64_t[]){0, high - 1}, 2);
    struct member bound = {.name = name, .score = index_at(tx, index, 0).score};
    if (bound.score == index_at(tx, index, high - 1).score) {
        struct bytes key = index_key(tx, &bound);
        return tree_lower_bound(index, key) + (or_equal && tree_get(index, key, NULL));
    }
    /* With different scores the bound has no key. Bisection works, but loads more pages. */
    while (low < high) {
        uint64_t middle = low + (high - low) / 2;
        int order = bytes_compare(index_at(tx, index, middle).name, name);
        if (order < 0 || (order == 0 && or_equal)) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

struct members zset_range(struct tx *tx, struct object *zset, struct rank_range range, bool reverse)
{
    struct tree *index = index_of(tx, zset);
    struct members members = members_alloc(tx, range.count);
    tree_prefetch_range(index, range.first, range.count);
    for (size_t i = 0; i < members.count; i++) {
        members.items[reverse ? members.count - 1 - i : i] = index_at(tx, index, range.first + i);
    }
    return members;
}

void zset_prefetch_scores(struct tx *tx, struct object *zset, const double *scores, size_t count)
{
    struct bytes *keys = tx_scratch(tx, count, sizeof(*keys));
    for (size_t i = 0; i < count; i++) {
        keys[i] = index_key(tx, &(struct member){.score = scores[i]});
    }
    tree_prefetch_keys(object_index(zset), keys, count);
}

void zset_prefetch_index(struct tx *tx, struct object *zset, const struct bytes *keys,
                         const struct member *updates, size_t count)
{
    if (!tree_has_pages(object_index(zset))) {
        return;
    }
    size_t mark = tx_scratch_mark(tx);
    struct bytes *wanted = tx_scratch(tx, 2 * count, sizeof(*wanted));
    size_t wanted_count = 0;
    for (size_t i = 0; i < count; i++) {
        struct member current;
        if (member_find(tx, zset, keys[i], &current)) {
            wanted[wanted_count++] = index_key(tx, &current);
        }
        if (updates != NULL) {
            wanted[wanted_count++] = index_key(tx, &updates[i]);
        }
    }
    tree_prefetch_keys(object_index(zset), wanted, wanted_count);
    tx_scratch_release(tx, mark);
}

static bool remove_from_index(struct tx *tx, struct object *zset, struct bytes key)
{
    struct member current;
    if (!member_find(tx, zset, key, &current)) {
        return false;
    }
    size_t mark = tx_scratch_mark(tx);
    if (!tree_remove(object_index(zset), index_key(tx, &current))) {
        members_corrupt(tx);
    }
    tx_scratch_release(tx, mark);
    return true;
}

void zset_stage(struct staging *members, struct staging *index, struct bytes name, double score)
{
    uint8_t *indexed = staging_add(index, SCORE_BYTES + name.size, 0);
    store_u64_be(indexed, encode_score(score));
    staging_copy(indexed + SCORE_BYTES, name);
    memcpy(member_stage(members, name, SCORE_BYTES), indexed, SCORE_BYTES);
}

void zset_put(struct tx *tx, struct object *zset, struct bytes key, const struct member *member)
{
    members_create(zset, OBJECT_ZSET);
    remove_from_index(tx, zset, key);
    size_t mark = tx_scratch_mark(tx);
    struct bytes indexed = index_key(tx, member);
    tree_put(object_tree(zset), key, bytes_of(indexed.data, SCORE_BYTES));
    tree_put(object_index(zset), indexed, BYTES_EMPTY);
    tx_scratch_release(tx, mark);
}

bool zset_remove(struct tx *tx, struct object *zset, struct bytes key)
{
    return remove_from_index(tx, zset, key) && tree_remove(object_tree(zset), key);
}

void zset_remove_range(struct tx *tx, struct object *zset, struct rank_range range)
{
    if (range.count == 0) {
        return;
    }
    if (range.count == members_count(zset)) {
        object_reset(zset, OBJECT_NONE);
        return;
    }
    const struct bytes *keys = members_keys(tx, zset, zset_range(tx, zset, range, false));
    for (size_t i = 0; i < range.count; i++) {
        if (!tree_remove(object_tree(zset), keys[i])) {
            members_corrupt(tx);
        }
    }
    tree_remove_range(object_index(zset), range.first, range.count);
    object_changed(zset);
}
