/* See key_gaps.h. The gaps are sorted, and neither overlap nor touch.
 *
 * A walk reads a snapshot while puts continue. It therefore collects the keys that are put in its
 * range, and applies them again to each gap that it records. */
#include "shardkv/machine/read/key_gaps.h"

#include "base/codec.h"
#include "base/containers/array.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "shardkv/store/space/store_skips.h"

#include <pthread.h>
#include <stdatomic.h>
#include <string.h>

METRIC(scan_skipped_count, COUNTER,
       "deleted, overwritten and expired entries that scans and key expiry stepped over")

enum {
    /* It is unknown on which side of a put the tombstones are, so both sides stay. But each gap
     * ends a page, so after this many splits a fragment only shrinks toward its outer end. */
    SPLITS_MAX = 2,
    WALK_PUTS_BYTES_MAX = 1024 * 1024,
};

struct gap {
    struct buf from, to;
    uint64_t used_at;
    uint32_t splits;
    bool is_upper; /* half of the last split */
};

struct key_gaps {
    atomic_bool in_use;    /* there is a gap or a walk */
    pthread_mutex_t mutex; /* guards the rest */
    ARRAY(struct gap) list;
    struct gap_walk *walks;
    uint64_t use_count;
};

struct key_gaps *key_gaps_create(void)
{
    struct key_gaps *gaps = mem_calloc(1, sizeof(*gaps));
    pthread_mutex_init(&gaps->mutex, NULL);
    return gaps;
}

void key_gaps_destroy(struct key_gaps *gaps)
{
    key_gaps_clear(gaps);
    ARRAY_DEINIT(&gaps->list);
    pthread_mutex_destroy(&gaps->mutex);
    free(gaps);
}

/* ---- the list; with the mutex held ---- */

static bool is_before(struct bytes a, struct bytes b)
{
    return bytes_compare(a, b) < 0;
}

static void set_bound(struct buf *bound, struct bytes key)
{
    buf_clear(bound);
    buf_append_bytes(bound, key);
}

/* The first gap that ends after `key`, or also at it. */
static size_t find(const struct key_gaps *gaps, struct bytes key, bool or_at)
{
    size_t low = 0;
    size_t high = gaps->list.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        int order = bytes_compare(buf_view(&gaps->list.items[middle].to), key);
        if (order > 0 || (order == 0 && or_at)) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    return low;
}

static void gap_deinit(struct gap *gap)
{
    buf_deinit(&gap->from);
    buf_deinit(&gap->to);
}

static void remove_at(struct key_gaps *gaps, size_t at)
{
    struct gap *gap = &gaps->list.items[at];
    gap_deinit(gap);
    gaps->list.count--;
    memmove(gap, gap + 1, (gaps->list.count - at) * sizeof(*gap));
}

/* takes `gap` */
static void insert(struct key_gaps *gaps, struct gap *gap)
{
    if (!is_before(buf_view(&gap->from), buf_view(&gap->to))) {
        gap_deinit(gap);
        return;
    }
    if (gaps->list.count == KEY_GAPS_MAX) {
        size_t oldest = 0;
        for (size_t i = 1; i < gaps->list.count; i++) {
            oldest = gaps->list.items[i].used_at < gaps->list.items[oldest].used_at ? i : oldest;
        }
        remove_at(gaps, oldest);
    }
    size_t at = find(gaps, buf_view(&gap->from), false);
    ARRAY_RESERVE(&gaps->list, 1);
    struct gap *place = &gaps->list.items[at];
    memmove(place + 1, place, (gaps->list.count - at) * sizeof(*place));
    *place = *gap;
    gaps->list.count++;
}

static void exclude(struct key_gaps *gaps, struct bytes key)
{
    size_t at = find(gaps, key, false);
    if (at == gaps->list.count || is_before(key, buf_view(&gaps->list.items[at].from))) {
        return;
    }
    struct gap *gap = &gaps->list.items[at];
    struct gap lower = {0};
    if (gap->splits < SPLITS_MAX) {
        gap->splits++;
        gap->is_upper = true;
        lower = (struct gap){.used_at = gap->used_at, .splits = gap->splits};
        set_bound(&lower.from, buf_view(&gap->from));
        set_bound(&lower.to, key);
    }
    if (gap->is_upper) {
        set_bound(&gap->from, key);
        put_u8(&gap->from, 0);
    } else {
        set_bound(&gap->to, key);
    }
    if (!is_before(buf_view(&gap->from), buf_view(&gap->to))) {
        remove_at(gaps, at);
    }
    insert(gaps, &lower);
}

/* Merges the new gap with those that it overlaps or touches. */
static void add(struct key_gaps *gaps, struct bytes from, struct bytes to)
{
    struct gap gap = {.used_at = ++gaps->use_count};
    set_bound(&gap.from, from);
    set_bound(&gap.to, to);
    size_t at = find(gaps, from, true);
    while (at < gaps->list.count && !is_before(to, buf_view(&gaps->list.items[at].from))) {
        const struct gap *other = &gaps->list.items[at];
        if (is_before(buf_view(&other->from), from)) {
            set_bound(&gap.from, buf_view(&other->from));
        }
        if (is_before(to, buf_view(&other->to))) {
            set_bound(&gap.to, buf_view(&other->to));
        }
        remove_at(gaps, at);
    }
    insert(gaps, &gap);
}

/* ---- writes ---- */

void key_gaps_put(struct key_gaps *gaps, struct bytes key)
{
    if (!atomic_load(&gaps->in_use) || MUTANT(gap_hides_new_row)) {
        return;
    }
    pthread_mutex_lock(&gaps->mutex);
    exclude(gaps, key);
    for (struct gap_walk *walk = gaps->walks; walk != NULL; walk = walk->next) {
        if (!walk->spoiled && !is_before(key, store_key_view(&walk->range.from)) &&
            is_before(key, store_key_view(&walk->range.to))) {
            put_sized(&walk->puts, key);
            walk->spoiled = walk->puts.size > WALK_PUTS_BYTES_MAX;
        }
    }
    pthread_mutex_unlock(&gaps->mutex);
}

void key_gaps_clear(struct key_gaps *gaps)
{
    pthread_mutex_lock(&gaps->mutex);
    while (gaps->list.count > 0) {
        remove_at(gaps, gaps->list.count - 1);
    }
    for (struct gap_walk *walk = gaps->walks; walk != NULL; walk = walk->next) {
        walk->spoiled = true;
    }
    pthread_mutex_unlock(&gaps->mutex);
}

/* ---- walks ---- */

void gap_walk_begin(struct gap_walk *walk, struct key_gaps *gaps, const struct key_span *range,
                    bool backward)
{
    walk->gaps = gaps; /* field by field, to leave the unused bytes of the keys alone */
    walk->backward = backward;
    walk->skipped = 0;
    walk->jumped = 0;
    walk->skipped_total = 0;
    walk->spoiled = false;
    buf_init(&walk->puts);
    key_span_copy(&walk->range, range);
    store_key_set(&walk->edge, store_key_view(backward ? &range->to : &range->from));
    store_skips_begin();
    pthread_mutex_lock(&gaps->mutex);
    walk->next = gaps->walks;
    gaps->walks = walk;
    atomic_store(&gaps->in_use, true);
    pthread_mutex_unlock(&gaps->mutex);
}

/* Whether a walk comes to the bound `a` before `b`. */
static bool comes_first(const struct gap_walk *walk, struct bytes a, struct bytes b)
{
    return walk->backward ? is_before(b, a) : is_before(a, b);
}

/* Returns whether the near end has moved. */
static bool narrow(const struct gap_walk *walk, struct key_span *span, bool may_cut)
{
    struct key_gaps *gaps = walk->gaps;
    bool backward = walk->backward;
    struct store_key *near = backward ? &span->to : &span->from;
    struct store_key *far = backward ? &span->from : &span->to;
    bool jumped = false;
    pthread_mutex_lock(&gaps->mutex);
    size_t at = find(gaps, store_key_view(near), backward);
    if (backward && at < gaps->list.count &&
        is_before(buf_view(&gaps->list.items[at].from), store_key_view(near))) {
        at++;
    }
    for (size_t left = backward ? at : gaps->list.count - at; left > 0; left--) {
        struct gap *gap = &gaps->list.items[backward ? left - 1 : gaps->list.count - left];
        struct bytes start = buf_view(backward ? &gap->to : &gap->from);
        struct bytes end = buf_view(backward ? &gap->from : &gap->to);
        if (!comes_first(walk, start, store_key_view(far))) {
            break;
        }
        gap->used_at = ++gaps->use_count;
        if (comes_first(walk, store_key_view(near), start)) {
            if (may_cut) {
                store_key_set(far, start);
            }
            break;
        }
        store_key_set(near,
                      comes_first(walk, end, store_key_view(far)) ? end : store_key_view(far));
        jumped = true;
    }
    pthread_mutex_unlock(&gaps->mutex);
    return jumped;
}

void gap_walk_narrow(struct gap_walk *walk, struct key_span *span, bool may_cut)
{
    walk->jumped += narrow(walk, span, may_cut);
}

void gap_walk_preview(const struct gap_walk *walk, struct key_span *span)
{
    (void)narrow(walk, span, true);
}

/* Whether the range since the edge was expensive, or joins gaps. */
static bool is_worth_recording(struct gap_walk *walk)
{
    uint64_t skipped = store_skips_take();
    walk->skipped += skipped;
    walk->skipped_total += skipped > 1 ? skipped : 0;
    return walk->skipped >= KEY_GAP_SKIPS_MIN || walk->jumped > 1;
}

/* Records the range between the edge and `bound`. */
static void record(struct gap_walk *walk, struct bytes bound)
{
    struct key_gaps *gaps = walk->gaps;
    struct bytes edge = store_key_view(&walk->edge);
    pthread_mutex_lock(&gaps->mutex);
    if (!walk->spoiled && comes_first(walk, edge, bound)) {
        add(gaps, walk->backward ? bound : edge, walk->backward ? edge : bound);
        struct reader puts = reader_of(buf_view(&walk->puts));
        while (reader_left(&puts) > 0 && !MUTANT(gap_hides_concurrent_put)) {
            exclude(gaps, get_sized(&puts, STORE_KEY_BYTES_MAX));
        }
    }
    pthread_mutex_unlock(&gaps->mutex);
}

/* The bound just before `key`, or just after it. */
static void bound_at(struct store_key *out, struct bytes key, bool after)
{
    ASSERT_CMP(key.size, <=, STORE_KEY_BYTES_MAX);
    store_key_set(out, key);
    if (after) {
        out->data[out->size++] = 0;
    }
}

void gap_walk_row(struct gap_walk *walk, struct bytes key)
{
    if (is_worth_recording(walk)) {
        struct store_key bound;
        bound_at(&bound, key, walk->backward);
        record(walk, store_key_view(&bound));
    }
    bound_at(&walk->edge, key, !walk->backward);
    walk->skipped = 0;
    walk->jumped = 0;
}

void gap_walk_exhausted(struct gap_walk *walk, const struct key_span *span)
{
    if (is_worth_recording(walk)) {
        record(walk, store_key_view(walk->backward ? &span->from : &span->to));
    }
}

void gap_walk_end(struct gap_walk *walk)
{
    struct key_gaps *gaps = walk->gaps;
    metric_add(&scan_skipped_count, walk->skipped_total + store_skips_take());
    store_skips_end();
    pthread_mutex_lock(&gaps->mutex);
    struct gap_walk **link = &gaps->walks;
    while (*link != walk) {
        link = &(*link)->next;
    }
    *link = walk->next;
    atomic_store(&gaps->in_use, gaps->walks != NULL || gaps->list.count > 0);
    pthread_mutex_unlock(&gaps->mutex);
    buf_deinit(&walk->puts);
}
