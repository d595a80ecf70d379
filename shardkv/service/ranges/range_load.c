/* See range_load.h. */
#include "shardkv/service/ranges/range_load.h"

#include "shardkv/service/ranges/key_forecast.h"

#include <stdlib.h>

#define BURST_NS NS_PER_S
#define LEAD_NS  (4 * NS_PER_S) /* for a split, and the migration of the empty range */
enum {
    ORDER_SAMPLES_MIN = 16,
    ORDERED_PERCENT = 90, /* of the compared pairs; concurrent writers overtake each other */
    MEDIAN_SAMPLES_MIN = 32,
    /* The smaller side of a split: */
    EVEN_PERCENT = 40, /* from here on, a shorter key is better than a more even split */
    USEFUL_PERCENT = 15,
};

static struct bytes key_at(struct load_samples samples, size_t index)
{
    return blob_view(samples.items[index].key);
}

static struct load_samples slice(struct load_samples samples, size_t from, size_t to)
{
    return (struct load_samples){samples.items + from, to - from};
}

static uint64_t weight_of(struct load_samples samples)
{
    uint64_t weight = 0;
    for (size_t i = 0; i < samples.count; i++) {
        weight += samples.items[i].weight;
    }
    return weight;
}

static size_t common_size(struct bytes a, struct bytes b)
{
    size_t size = 0;
    while (size < a.size && size < b.size && a.data[size] == b.data[size]) {
        size++;
    }
    return size;
}

/* ---- sequential access ---- */

static int by_kind_and_time(const void *a, const void *b)
{
    const struct load_sample *left = a;
    const struct load_sample *right = b;
    if (left->is_write != right->is_write) {
        return left->is_write ? 1 : -1;
    }
    return (left->number > right->number) - (left->number < right->number);
}

/* Each half must be ordered too, or a hot spot that has jumped once would qualify. */
static enum write_order order_of(struct load_samples samples)
{
    if (samples.count < ORDER_SAMPLES_MIN) {
        return WRITES_UNORDERED;
    }
    const struct load_samples parts[] = {samples, slice(samples, 0, samples.count / 2),
                                         slice(samples, samples.count / 2, samples.count)};
    size_t pairs = 0, ascending = 0, descending = 0;
    for (size_t k = 0; k < sizeof(parts) / sizeof(parts[0]); k++) {
        for (size_t i = 0; i < parts[k].count / 2; i++, pairs++) {
            int sign = bytes_compare(key_at(parts[k], i), key_at(parts[k], parts[k].count - 1 - i));
            ascending += sign < 0;
            descending += sign > 0;
        }
    }
    return ascending * 100 >= pairs * ORDERED_PERCENT    ? WRITES_ASCENDING
           : descending * 100 >= pairs * ORDERED_PERCENT ? WRITES_DESCENDING
                                                         : WRITES_UNORDERED;
}

/* A fast writer may cross a range with too few samples to show their order. */
static bool is_steady(struct load_samples samples)
{
    return samples.count > 0 &&
           samples.items[samples.count - 1].at_ns >= samples.items[0].at_ns + BURST_NS &&
           order_of(samples) == WRITES_UNORDERED;
}

/* ---- the median ---- */

static int by_key(const void *a, const void *b)
{
    return bytes_compare(blob_view(((const struct load_sample *)a)->key),
                         blob_view(((const struct load_sample *)b)->key));
}

/* Empty if one key has nearly all the load. */
static struct bytes median_key(struct load_samples samples)
{
    struct bytes best = BYTES_EMPTY;
    uint64_t total = weight_of(samples);
    if (samples.count < MEDIAN_SAMPLES_MIN || total == 0) {
        return best;
    }
    qsort(samples.items, samples.count, sizeof(*samples.items), by_key);
    uint64_t below = 0;
    uint64_t best_percent = USEFUL_PERCENT - 1;
    for (size_t i = 1; i < samples.count; i++) {
        below += samples.items[i - 1].weight;
        struct bytes key = key_at(samples, i);
        size_t size = common_size(key_at(samples, i - 1), key) + 1;
        uint64_t percent = 100 * (below < total - below ? below : total - below) / total;
        bool are_even = percent >= EVEN_PERCENT && best_percent >= EVEN_PERCENT;
        if (size <= key.size &&
            (are_even && size != best.size ? size < best.size : percent > best_percent)) {
            best = bytes_of(key.data, size);
            best_percent = percent;
        }
    }
    return best;
}

void range_load_evaluate(struct load_samples samples, struct buf *storage, struct range_stats *out)
{
    qsort(samples.items, samples.count, sizeof(*samples.items), by_kind_and_time);
    size_t reads = 0;
    while (reads < samples.count && !samples.items[reads].is_write) {
        reads++;
    }
    struct load_samples writes = slice(samples, reads, samples.count);
    out->order = order_of(writes);
    if (out->order != WRITES_UNORDERED) {
        out->split_keys[SPLIT_AHEAD] = key_forecast(writes, LEAD_NS, storage);
    }
    struct load_samples steady = slice(samples, is_steady(slice(samples, 0, reads)) ? 0 : reads,
                                       is_steady(writes) ? samples.count : reads);
    out->load = weight_of(samples) / LOAD_WINDOW_S;
    out->sequential_load = out->load - weight_of(steady) / LOAD_WINDOW_S;
    out->split_keys[SPLIT_BY_LOAD] = median_key(steady);
}
