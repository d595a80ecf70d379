/* See expiry_index.h. */
#include "shardkv/machine/expiry_index.h"

#include "base/codec.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "shardkv/machine/kv_machine_internal.h"

METRIC(expiry_stale_dropped_count, COUNTER,
       "expiry index entries removed because their key was overwritten")

enum {
    PAGE_ROWS = KV_ENDED_ROWS_MAX + 1,
    COMMAND_BYTES_MAX = 128 * 1024,
};

struct visit {
    expiry_entry_fn call;
    void *context;
    bool stopped;
};

static int visit_page(struct kv_machine *machine, struct gap_walk *walk,
                      const struct key_span *page, struct visit *visit)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_iterator *iterator = ops->iterator_create(
        machine->store.store, NULL, store_key_view(&page->from), store_key_view(&page->to));
    int error = 0;
    for (; ops->iterator_valid(iterator); ops->iterator_next(iterator)) {
        uint64_t end_ms = 0;
        struct bytes key;
        if (!key_parse_end(ops->iterator_key(iterator), &end_ms, &key)) {
            error = ERR_CORRUPT;
            break;
        }
        gap_walk_row(walk, ops->iterator_key(iterator));
        if (!visit->call(visit->context, end_ms, key)) {
            visit->stopped = true;
            break;
        }
    }
    error = error != 0 ? error : ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    return error;
}

/* In pages, because an iterator collects all buffered rows of its range. Ends the walk. */
static int visit_range(struct kv_machine *machine, struct gap_walk *walk,
                       const struct key_span *range, struct visit *visit)
{
    struct key_span page = *range;
    int error = 0;
    while (error == 0 && !visit->stopped &&
           !bytes_equal(store_key_view(&page.from), store_key_view(&range->to))) {
        gap_walk_narrow(walk, &page, true);
        kv__shorten(machine, NULL, &page, PAGE_ROWS, false);
        error = visit_page(machine, walk, &page, visit);
        page.from = page.to;
        page.to = range->to;
    }
    if (error == 0 && !visit->stopped) {
        gap_walk_exhausted(walk, range);
    }
    gap_walk_end(walk);
    return error;
}

/* Starts at first_end_ms, which is after the tombstones of the keys that have expired. */
static void find_range(const struct kv_machine *machine, uint32_t shard, struct key_span *range)
{
    key_range(KEY_SPACE_END, shard, &range->from, &range->to);
    key_of_end(shard, machine->shards[shard].first_end_ms, BYTES_EMPTY, &range->from);
}

int kv__visit_ends(struct kv_machine *machine, uint32_t shard, expiry_entry_fn visit, void *context)
{
    struct key_span range;
    struct gap_walk walk;
    find_range(machine, shard, &range);
    gap_walk_begin(&walk, machine->gaps, &range, false);
    return visit_range(machine, &walk, &range, &(struct visit){.call = visit, .context = context});
}

/* ---- stale entries ---- */

/* After a transfer, the index has keys of another shard until that one has inherited them. */
static bool has_index(const struct shard_record *record)
{
    return record != NULL && record->state == SHARD_SERVING && record->first_end_ms != 0 &&
           record->inheritance.partner == 0;
}

struct search_step {
    const struct store *store;
    uint32_t shard;
    uint32_t data_shard;
    struct expiry_search *search;
    uint32_t entry_count;
    uint64_t read_bytes;
    int error;
};

/* expiry_entry_fn */
static bool check_entry(void *context, uint64_t end_ms, struct bytes key)
{
    struct search_step *step = context;
    struct expiry_search *search = step->search;
    struct store_key store_key;
    if (step->entry_count++ == KV_ENDED_ROWS_MAX || step->read_bytes > KV_ENDED_BYTES_MAX ||
        search->stale.size > COMMAND_BYTES_MAX) {
        key_of_end(step->shard, end_ms, key, &store_key);
        buf_append_bytes(&search->next, store_key_view(&store_key));
        return false;
    }
    const struct store *store = step->store;
    struct store_value value;
    struct data_row row = {0};
    key_of_data(step->data_shard, key, &store_key);
    int error = store->ops->get(store->store, NULL, store_key_view(&store_key), &value);
    if (error == 0) {
        step->read_bytes += value.bytes.size;
        error = data_row_decode(value.bytes, &row);
        store->ops->value_release(store->store, &value);
    }
    step->error = error == ERR_NOT_FOUND ? 0 : error;
    if (step->error == 0 && row.end_ms != end_ms) {
        put_u64(&search->stale, end_ms);
        put_sized(&search->stale, key);
        search->stale_count++;
    }
    return step->error == 0;
}

int expiry_index_find_stale(struct kv_machine *machine, uint32_t shard,
                            struct expiry_search *search)
{
    buf_clear(&search->stale);
    search->stale_count = 0;
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    struct key_span range;
    struct gap_walk walk;
    kv__apply_lock(machine);
    bool searches = has_index(kv__shard(machine, shard));
    if (searches) {
        find_range(machine, shard, &range);
        if (bytes_compare(buf_view(&search->next), store_key_view(&range.from)) > 0) {
            store_key_set(&range.from, buf_view(&search->next));
        }
        gap_walk_begin(&walk, machine->gaps, &range, false);
    }
    kv__apply_unlock(machine);
    buf_clear(&search->next);
    struct search_step step = {.store = &machine->store,
                               .shard = shard,
                               .data_shard = kv__data_shard(machine, shard),
                               .search = search};
    if (searches) {
        error = visit_range(machine, &walk, &range,
                            &(struct visit){.call = check_entry, .context = &step});
    }
    kv__gate_leave(machine);
    return error != 0 ? error : step.error;
}

int kv__apply_drop_stale_ends(struct kv_machine *machine, const struct kv_command *command,
                              int *answer)
{
    const struct shard_record *record = kv__shard(machine, command->shard);
    *answer = record == NULL ? ERR_SHARD_RANGE : 0;
    struct reader reader = reader_of(command->rows);
    while (has_index(record) && reader_left(&reader) > 0) {
        uint64_t end_ms = get_u64(&reader);
        struct bytes key = get_sized(&reader, KEY_BYTES_MAX);
        if (reader.failed || key.size == 0) {
            *answer = ERR_PROTOCOL;
            break;
        }
        uint64_t filed_ms = 0;
        int error = kv__filed_end(machine, command->shard, key, &filed_ms);
        if (error != 0) {
            return error;
        }
        if (filed_ms != end_ms || MUTANT(valid_expiry_entry_dropped)) {
            kv__file_end(machine, command->shard, key, end_ms, 0);
            metric_add(&expiry_stale_dropped_count, 1);
        }
    }
    return 0;
}
