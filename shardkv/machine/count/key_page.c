/* kv_machine_scan does not fit here. It hides expired rows, whose removal the index will subtract, and
 * the page's journal must start exactly at the iterator's point in time. */
#include "shardkv/machine/count/key_page.h"

#include "base/metrics.h"
#include "shardkv/machine/kv_machine_internal.h"

enum {
    PAGE_ROWS = 2048,
    PAGE_VALUE_BYTES = 1024 * 1024,
    SKIPPED_ROWS_MAX = 128, /* after so many auxiliary rows of one key, a seek is cheaper */
};

METRIC(key_index_scanned_count, COUNTER,
       "rows read to build the index that counts a gateway's keys")

static struct bytes row_key_in(struct bytes store_key)
{
    return bytes_of(store_key.data + KEY_PREFIX_BYTES, store_key.size - KEY_PREFIX_BYTES);
}

static void set_cursor(const struct key_counting *counting, struct key_index_page *page,
                       struct bytes store_key)
{
    buf_clear(&page->cursor);
    buf_append_bytes(&page->cursor, row_key_in(store_key));
    counting->skip_auxiliary_rows(&page->cursor);
}

/* Also moves the cursor to the span's end. */
static void plan_span(struct kv_machine *machine, const struct key_counting *counting,
                      struct bytes prefix, struct key_index_page *page, struct key_span *span)
{
    struct buf bound = {0};
    buf_append_bytes(&bound, prefix);
    counting->append_database(&bound, page->db);
    key_of_data(kv__data_shard(machine, page->shard), buf_view(&bound), &span->from);
    bound.data[bound.size - 1]++;
    key_of_data(kv__data_shard(machine, page->shard), buf_view(&bound), &span->to);
    if (page->cursor.size > 0) { /* it may be longer than a valid key */
        memcpy(span->from.data + KEY_PREFIX_BYTES, page->cursor.data, page->cursor.size);
        span->from.size = KEY_PREFIX_BYTES + page->cursor.size;
    }
    kv__apply_lock(machine); /* a transfer after this discards the page */
    key_range_clip(kv__copy(machine, page->shard).keys, &span->from, &span->to);
    kv__apply_unlock(machine);
    buf_clear(&bound);
    buf_append_bytes(&bound, row_key_in(store_key_view(&span->to)));
    kv__shorten(machine, NULL, span, PAGE_ROWS, false);
    set_cursor(counting, page, store_key_view(&span->to));
    page->is_last = bytes_compare(buf_view(&page->cursor), buf_view(&bound)) >= 0;
    buf_deinit(&bound);
}

static int read_heads(struct kv_machine *machine, const struct key_counting *counting,
                      struct bytes prefix, struct key_index_page *page,
                      struct store_iterator *iterator)
{
    const struct store_ops *ops = machine->store.ops;
    size_t rows = 0;
    size_t skipped_rows = 0;
    for (size_t bytes = 0; ops->iterator_valid(iterator); ops->iterator_next(iterator), rows++) {
        if (rows == PAGE_ROWS || skipped_rows++ == SKIPPED_ROWS_MAX || bytes >= PAGE_VALUE_BYTES) {
            set_cursor(counting, page, ops->iterator_key(iterator));
            page->is_last = false;
            break;
        }
        struct data_row row;
        int error = data_row_decode(ops->iterator_value(iterator), &row);
        if (error != 0) {
            return error;
        }
        bytes += row.value.size;
        struct bytes key = row_key_in(ops->iterator_key(iterator));
        uint32_t db = 0;
        if (key_counting_find(counting, prefix, key, &db)) {
            uint64_t hash = key_index_hash(&machine->key_index, key);
            uint64_t deadline_ms = counting->deadline_of(row.value);
            if (deadline_ms != KEY_ABSENT) {
                ARRAY_PUSH(&page->keys, (struct key_slot){hash, deadline_ms});
            }
            skipped_rows = 0;
        }
    }
    metric_add(&key_index_scanned_count, rows);
    return ops->iterator_error(iterator);
}

int key_page_build(struct kv_machine *machine, const struct key_counting *counting,
                   struct bytes prefix, struct key_index_page *page)
{
    const struct store_ops *ops = machine->store.ops;
    struct key_span span;
    plan_span(machine, counting, prefix, page, &span);
    struct bytes from = store_key_view(&span.from);
    struct bytes to = store_key_view(&span.to);
    kv__apply_lock(machine);
    key_index_open_page(&machine->key_index, page);
    struct store_iterator *iterator =
        ops->iterator_prepare != NULL ? ops->iterator_prepare(machine->store.store, from, to, false)
                                      : ops->iterator_create(machine->store.store, NULL, from, to);
    kv__apply_unlock(machine);
    if (ops->iterator_prepare != NULL) {
        ops->iterator_start(iterator);
    }
    int error = read_heads(machine, counting, prefix, page, iterator);
    ops->iterator_destroy(iterator);
    kv__apply_lock(machine);
    if (error != 0) {
        page->build_step = 0;
    }
    key_index_close_page(&machine->key_index, page);
    kv__apply_unlock(machine);
    return error;
}
