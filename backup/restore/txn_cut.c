/* See txn_cut.h. */
#include "backup/restore/txn_cut.h"

#include "base/assert.h"
#include "base/mutant.h"
#include <stdlib.h>

struct included_change {
    uint64_t txn;
    uint64_t number;
    uint32_t shard;
};

struct deferred_change {
    uint64_t txn;
    struct past_change *change;
    struct deferred_change *previous; /* of the same key; set by txn_cut_complete */
    enum txn_cut_lock lock;
    bool selected;
};

void txn_cut_init(struct txn_cut *cut, uint32_t shard_count)
{
    *cut = (struct txn_cut){.shard_count = shard_count,
                            .unknown = mem_calloc(shard_count, sizeof(*cut->unknown))};
}

void txn_cut_grow(struct txn_cut *cut, uint32_t shard_count)
{
    ASSERT_CMP(shard_count, >=, cut->shard_count);
    journal_numbers_grow(&cut->unknown, cut->shard_count, shard_count);
    cut->shard_count = shard_count;
}

void txn_cut_deinit(struct txn_cut *cut)
{
    for (size_t i = 0; i < cut->deferred.count; i++) {
        free(cut->deferred.items[i].change);
    }
    ARRAY_DEINIT(&cut->deferred);
    ARRAY_DEINIT(&cut->included);
    free(cut->unknown);
    *cut = (struct txn_cut){0};
}

void txn_cut_include(struct txn_cut *cut, const struct journal_item *change)
{
    ASSERT_CMP(change->shard, <, cut->shard_count);
    if (change->txn == CHANGE_TXN_UNKNOWN) {
        cut->unknown[change->shard] = change->number;
    } else if (change->txn != CHANGE_TXN_NONE) {
        ARRAY_PUSH(&cut->included, (struct included_change){.txn = change->txn,
                                                            .number = change->number,
                                                            .shard = change->shard});
    }
}

void txn_cut_include_unknown(struct txn_cut *cut, const struct watch_place *places)
{
    for (uint32_t i = 0; i < cut->shard_count; i++) {
        cut->unknown[i] = places[i].after;
    }
    cut->included.count = 0;
}

void txn_cut_defer(struct txn_cut *cut, struct past_change *change, uint64_t txn,
                   enum txn_cut_lock lock)
{
    ASSERT(txn != CHANGE_TXN_NONE);
    if (txn == CHANGE_TXN_UNKNOWN) {
        cut->deferred_unknown = true;
        free(change);
        return;
    }
    ARRAY_PUSH(&cut->deferred,
               (struct deferred_change){.txn = txn, .change = change, .lock = lock});
}

static bool is_in_point(const struct deferred_change *deferred, const uint64_t *versions)
{
    return deferred->change->number <= versions[deferred->change->shard];
}

void txn_cut_pass_point(struct txn_cut *cut, const uint64_t *versions)
{
    bool deferred = cut->deferred_unknown;
    for (size_t i = 0; i < cut->deferred.count && !deferred; i++) {
        deferred = is_in_point(&cut->deferred.items[i], versions);
    }
    if (deferred) {
        return; /* that change may belong to any of them */
    }
    size_t kept = 0;
    for (size_t i = 0; i < cut->included.count; i++) {
        if (cut->included.items[i].number > versions[cut->included.items[i].shard]) {
            cut->included.items[kept++] = cut->included.items[i];
        }
    }
    cut->included.count = kept;
    for (uint32_t i = 0; i < cut->shard_count; i++) {
        cut->unknown[i] = cut->unknown[i] > versions[i] ? cut->unknown[i] : 0;
    }
}

/* ---- the closure ---- */

static int compare_numbers(uint64_t a, uint64_t b)
{
    return (a > b) - (a < b);
}

static int compare_keys(const struct past_change *a, const struct past_change *b)
{
    return bytes_compare(bytes_of(a->key, a->key_size), bytes_of(b->key, b->key_size));
}

static int by_txn(const void *a, const void *b)
{
    return compare_numbers(((const struct deferred_change *)a)->txn,
                           ((const struct deferred_change *)b)->txn);
}

/* A key's change numbers also increase when it passes to another shard. */
static int by_key_and_number(const void *a, const void *b)
{
    const struct past_change *one = (*(struct deferred_change *const *)a)->change;
    const struct past_change *other = (*(struct deferred_change *const *)b)->change;
    int order = compare_keys(one, other);
    return order != 0 ? order : compare_numbers(one->number, other->number);
}

/* Sorts the deferred changes by transaction, and links each to the previous change of its key. */
static void index_deferred(struct txn_cut *cut)
{
    size_t count = cut->deferred.count;
    struct deferred_change **sorted = mem_calloc(count, sizeof(struct deferred_change *));
    qsort(cut->deferred.items, count, sizeof(*cut->deferred.items), by_txn);
    for (size_t i = 0; i < count; i++) {
        sorted[i] = &cut->deferred.items[i];
    }
    qsort(sorted, count, sizeof(struct deferred_change *), by_key_and_number);
    for (size_t i = 1; i < count; i++) {
        if (compare_keys(sorted[i - 1]->change, sorted[i]->change) == 0) {
            sorted[i]->previous = sorted[i - 1];
        }
    }
    free(sorted);
}

/* Indexes into cut->deferred, each at most once. */
struct selection {
    size_t *items;
    size_t count;
};

static void select_txn(struct txn_cut *cut, uint64_t txn, struct selection *selection)
{
    size_t low = 0;
    size_t high = cut->deferred.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (cut->deferred.items[middle].txn < txn) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    for (size_t i = low; i < cut->deferred.count && cut->deferred.items[i].txn == txn &&
                         !cut->deferred.items[i].selected;
         i++) {
        cut->deferred.items[i].selected = true;
        selection->items[selection->count++] = i;
    }
}

/* Rule 3. */
static void select_locked(struct txn_cut *cut, struct selection *selection)
{
    for (size_t i = 0; i < cut->deferred.count;) {
        uint64_t txn = cut->deferred.items[i].txn;
        bool wanted = !cut->deferred.items[i].selected;
        bool undated = false;
        for (; i < cut->deferred.count && cut->deferred.items[i].txn == txn; i++) {
            wanted = wanted && cut->deferred.items[i].lock != TXN_CUT_UNLOCKED;
            undated = undated || cut->deferred.items[i].lock == TXN_CUT_LOCK_UNKNOWN;
        }
        if (wanted) {
            cut->undated_count += undated;
            select_txn(cut, txn, selection);
        }
    }
}

/* A change after the point belongs to a later transaction, whatever its ID, which may have been read only in part. */
static void drop_after(struct txn_cut *cut, const uint64_t *point)
{
    size_t kept = 0;
    for (size_t i = 0; i < cut->deferred.count; i++) {
        if (is_in_point(&cut->deferred.items[i], point)) {
            cut->deferred.items[kept++] = cut->deferred.items[i];
        } else {
            free(cut->deferred.items[i].change);
        }
    }
    cut->deferred.count = kept;
}

bool txn_cut_complete(struct txn_cut *cut, const uint64_t *point, txn_cut_restore_fn *restore,
                      void *context)
{
    if (point != NULL) {
        drop_after(cut, point);
    }
    struct selection selection = {.items = mem_calloc(cut->deferred.count + 1, sizeof(size_t))};
    if (cut->deferred.count > 0) {
        index_deferred(cut);
    }
    for (size_t i = 0; i < cut->included.count; i++) {
        if (!MUTANT(restore_splits_txn)) {
            select_txn(cut, cut->included.items[i].txn, &selection);
        }
    }
    if (point != NULL) {
        if (!MUTANT(restore_omits_unfinished_txn)) {
            select_locked(cut, &selection);
        }
    }
    for (size_t i = 0; i < selection.count; i++) { /* the selection grows meanwhile */
        struct deferred_change *selected = &cut->deferred.items[selection.items[i]];
        if (selected->previous != NULL) {
            if (!MUTANT(restore_omits_earlier_txn)) {
                select_txn(cut, selected->previous->txn, &selection);
            }
        }
        restore(context, selected->change);
        selected->change = NULL;
    }
    free(selection.items);

    bool included_unknown = false;
    for (uint32_t i = 0; i < cut->shard_count; i++) {
        included_unknown = included_unknown || cut->unknown[i] != 0;
    }
    if (cut->deferred_unknown) {
        return !included_unknown && cut->included.count == 0 && selection.count == 0;
    }
    return !included_unknown || selection.count == cut->deferred.count;
}
