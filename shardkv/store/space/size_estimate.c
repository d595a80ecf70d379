/* See size_estimate.h. */
#include "shardkv/store/space/size_estimate.h"

#include "base/containers/array.h"

enum {
    VALUE_HEAD_BYTES = 512,
    TRIAL_ROWS = 256,          /* that are compressed to learn the ratio */
    TRIAL_BYTES_MIN = 1 << 16, /* with less in memory, the ratio does not matter */
    SST_FIXED_BYTES = 1000,    /* properties and footer */
    MEDIAN_BYTES_MAX = 4096,
    /* The smaller side of a split: */
    EVEN_PERCENT = 40,
    USEFUL_PERCENT = 10,
};

struct sampled_row {
    struct store_row row; /* one allocation, which starts at the key */
    uint64_t bytes;       /* after sorting: including all rows before it */
};

struct size_estimate {
    struct store store;
    ARRAY(struct sampled_row) rows;
    double compression; /* bytes on disk per byte in memory */
};

/* store_sampled_fn */
static void take_row(void *context, const struct store_row *row, uint64_t bytes)
{
    struct size_estimate *estimate = context;
    size_t head = row->value.size < VALUE_HEAD_BYTES ? row->value.size : VALUE_HEAD_BYTES;
    struct buf copy = {0};
    (void)buf_reserve(&copy, row->key.size + head + 1);
    buf_append_bytes(&copy, row->key);
    buf_append(&copy, row->value.data, head);
    const struct store_row kept = {.key = bytes_of(copy.data, row->key.size),
                                   .value = bytes_of(copy.data + row->key.size, head)};
    ARRAY_PUSH(&estimate->rows, (struct sampled_row){kept, bytes});
}

static int by_key(const void *a, const void *b)
{
    return bytes_compare(((const struct sampled_row *)a)->row.key,
                         ((const struct sampled_row *)b)->row.key);
}

struct trial {
    const struct size_estimate *estimate;
    size_t next;
    struct bytes last_key;
    uint64_t bytes;
};

/* store_next_row_fn */
static bool next_trial_row(void *context, struct store_row *row)
{
    struct trial *trial = context;
    while (trial->next < trial->estimate->rows.count) {
        *row = trial->estimate->rows.items[trial->next].row;
        trial->next += trial->estimate->rows.count / TRIAL_ROWS + 1;
        if (!bytes_equal(row->key, trial->last_key)) {
            trial->last_key = row->key;
            trial->bytes += row->key.size + row->value.size;
            return true;
        }
    }
    return false;
}

/* Without this, each flush would seem to shrink a group, and cause migrations. */
static double measure_compression(const struct size_estimate *estimate)
{
    struct trial trial = {.estimate = estimate};
    struct buf table = {0};
    int error =
        estimate->store.ops->table_make(estimate->store.store, next_trial_row, &trial, &table);
    double ratio = error == 0 && table.size > SST_FIXED_BYTES
                       ? (double)(table.size - SST_FIXED_BYTES) / (double)trial.bytes
                       : 1;
    buf_deinit(&table);
    return ratio < 1 ? ratio : 1;
}

struct size_estimate *size_estimate_create(const struct store *store)
{
    struct size_estimate *estimate = mem_calloc(1, sizeof(*estimate));
    estimate->store = *store;
    ARRAY_RESERVE(&estimate->rows, 1);
    if (store->ops->sample_unflushed != NULL) {
        store->ops->sample_unflushed(store->store, take_row, estimate);
    }
    qsort(estimate->rows.items, estimate->rows.count, sizeof(struct sampled_row), by_key);
    uint64_t total = 0;
    for (size_t i = 0; i < estimate->rows.count; i++) {
        total += estimate->rows.items[i].bytes;
        estimate->rows.items[i].bytes = total;
    }
    estimate->compression = total >= TRIAL_BYTES_MIN ? measure_compression(estimate) : 1;
    return estimate;
}

void size_estimate_destroy(struct size_estimate *estimate)
{
    for (size_t i = 0; i < estimate->rows.count; i++) {
        free((void *)estimate->rows.items[i].row.key.data);
    }
    ARRAY_DEINIT(&estimate->rows);
    free(estimate);
}

static uint64_t unflushed_before(const struct size_estimate *estimate, struct bytes key)
{
    size_t low = 0;
    for (size_t high = estimate->rows.count; low < high;) {
        size_t middle = low + (high - low) / 2;
        if (bytes_compare(estimate->rows.items[middle].row.key, key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low > 0 ? estimate->rows.items[low - 1].bytes : 0;
}

uint64_t size_estimate_unflushed(const struct size_estimate *estimate, struct bytes from,
                                 struct bytes to)
{
    return bytes_compare(from, to) < 0
               ? unflushed_before(estimate, to) - unflushed_before(estimate, from)
               : 0;
}

uint64_t size_estimate_bytes(const struct size_estimate *estimate, struct bytes from,
                             struct bytes to)
{
    if (bytes_compare(from, to) >= 0) {
        return 0;
    }
    return estimate->store.ops->approximate_bytes(estimate->store.store, from, to) +
           (uint64_t)((double)size_estimate_unflushed(estimate, from, to) * estimate->compression);
}

/* ---- the median ---- */

struct search {
    const struct size_estimate *estimate;
    struct bytes from, to;
    uint64_t total;
    struct buf key;
    uint64_t best_percent;
    struct buf *best;
};

/* The share of the interval before the key, with `byte` as its last byte. */
static uint64_t percent_before(struct search *search, int byte)
{
    search->key.data[search->key.size - 1] = (uint8_t)byte;
    struct bytes key = buf_view(&search->key);
    uint64_t bytes = bytes_compare(key, search->to) < 0
                         ? size_estimate_bytes(search->estimate, search->from, key)
                         : search->total;
    return bytes < search->total ? bytes * 100 / search->total : 100;
}

static void consider(struct search *search, int byte)
{
    uint64_t percent = percent_before(search, byte);
    percent = percent <= 50 ? percent : 100 - percent;
    if (percent > search->best_percent) {
        search->best_percent = percent;
        buf_clear(search->best);
        buf_append_bytes(search->best, buf_view(&search->key));
    }
}

/* Appends the next byte of the median. False: it has no more. */
static bool extend(struct search *search)
{
    int low = -1;
    int high = UINT8_MAX + 1;
    buf_append(&search->key, "", 1);
    while (high - low > 1) {
        int middle = (low + high) / 2;
        if (percent_before(search, middle) < 50) {
            low = middle;
        } else {
            high = middle;
        }
    }
    if (high <= UINT8_MAX) {
        consider(search, high);
    }
    if (low >= 0) {
        consider(search, low);
    }
    return low >= 0;
}

void size_estimate_median(const struct size_estimate *estimate, struct bytes from, struct bytes to,
                          struct buf *out)
{
    struct search search = {.estimate = estimate,
                            .from = from,
                            .to = to,
                            .total = size_estimate_bytes(estimate, from, to),
                            .best_percent = USEFUL_PERCENT - 1,
                            .best = out};
    buf_clear(out);
    while (search.total > 0 && search.best_percent < EVEN_PERCENT &&
           search.key.size < MEDIAN_BYTES_MAX && extend(&search)) {
    }
    buf_deinit(&search.key);
}
