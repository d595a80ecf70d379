#include "gateway/etcd/kv/selection.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/wire/key_value.h"

enum { BLOB_BYTES = 64 };

static bool charge_rows(struct selection *selection, uint64_t bytes)
{
    selection->bytes += bytes;
    return evaluation_charge(selection->evaluation, bytes);
}

void selection_keep(struct selection *selection, size_t count)
{
    struct message_arena keys = {0};
    uint64_t bytes = 0;
    for (size_t i = 0; i < selection->rows.count; i++) {
        struct selected *row = &selection->rows.items[i];
        fiber_work(FIBER_ITEM_WORK + row->kv.key.size);
        if (i < count) {
            row->kv.key = message_arena_copy(&keys, row->kv.key);
            bytes += sizeof(*row) + row->kv.key.size + row->kv.value.size;
        } else {
            blob_unref(row->value.blob);
        }
    }
    message_arena_deinit(&selection->keys);
    selection->keys = keys;
    selection->rows.count = count;
    selection->evaluation->bytes -= selection->bytes - bytes;
    selection->bytes = bytes;
}

void selection_deinit(struct selection *selection)
{
    selection_keep(selection, 0);
    ARRAY_DEINIT(&selection->rows);
    buf_deinit(&selection->next_key);
}

static bool is_within(int64_t revision, int64_t low, int64_t high)
{
    return revision >= low && (high == 0 || revision <= high);
}

static bool passes(const struct etcd_range_request *filter, const struct etcd_record *record)
{
    return filter == NULL ||
           (is_within(record->revision, filter->min_mod_revision, filter->max_mod_revision) &&
            is_within(record->create_revision, filter->min_create_revision,
                      filter->max_create_revision));
}

static bool is_full(const struct selection *selection)
{
    return selection->rows_max > 0 && selection->rows.count >= selection->rows_max;
}

struct page {
    struct selection *selection;
    struct bytes next_key;
    size_t row_count, key_bytes, value_bytes;
};

static bool add_record(void *context, const struct etcd_record *record)
{
    struct page *page = context;
    struct selection *selection = page->selection;
    if (is_full(selection) || page->row_count == SELECTION_PAGE_ROWS ||
        page->key_bytes + page->value_bytes >= SELECTION_PAGE_BYTES) {
        page->next_key = record->key;
        return false;
    }
    selection->seen_count++;
    if (passes(selection->filter, record)) {
        struct selected row = {
            .kv = etcd_key_value_of(record, BYTES_EMPTY),
            .value = {.position = record->position, .size = record->value_size},
        };
        row.kv.key = selection->rest.end.size == 0
                         ? selection->rest.key
                         : message_arena_copy(&selection->keys, record->key);
        ARRAY_PUSH(&selection->rows, row);
        page->row_count++;
        page->key_bytes += record->key.size;
        page->value_bytes += record->value_size;
    }
    return true;
}

static void continue_at(struct selection *selection, struct bytes key)
{
    buf_clear(&selection->next_key);
    if (key.size > 0) {
        buf_append_bytes(&selection->next_key, key);
    }
    selection->rest.key = buf_view(&selection->next_key);
    if (selection->rest.end.size > 0) {
        fiber_yield_if_due();
    }
}

static const struct etcd_index *index_of_rest(struct selection *selection)
{
    return selection->rest.key.size == 0
               ? NULL
               : evaluation_index(selection->evaluation, selection->revision);
}

bool selection_next(struct selection *selection)
{
    const struct etcd_index *index = is_full(selection) ? NULL : index_of_rest(selection);
    if (index == NULL) {
        return false;
    }
    struct page page = {.selection = selection};
    struct bytes next_key = BYTES_EMPTY;
    struct etcd_record record;
    if (selection->rest.end.size > 0) {
        next_key =
            etcd_index_range_step(index, selection->rest, selection->revision, add_record, &page);
    } else if (etcd_index_get(index, selection->rest.key, selection->revision, &record)) {
        add_record(&page, &record);
    }
    bool fits = charge_rows(selection, page.row_count * sizeof(struct selected) + page.key_bytes);
    continue_at(selection, next_key.size > 0 ? next_key : page.next_key);
    return fits;
}

bool selection_take(struct selection *selection, const struct selected *rows, size_t count)
{
    size_t bytes = 0;
    for (size_t i = 0; i < count && i < SELECTION_PAGE_ROWS && bytes < SELECTION_PAGE_BYTES; i++) {
        ARRAY_PUSH(&selection->rows, rows[i]);
        bytes += rows[i].kv.key.size + rows[i].value.size;
    }
    return count > 0;
}

int64_t selection_count(struct selection *selection)
{
    for (const struct etcd_index *index; (index = index_of_rest(selection)) != NULL;) {
        continue_at(selection, etcd_index_count_step(index, selection->rest, selection->revision,
                                                     &selection->seen_count));
    }
    return selection->seen_count;
}

bool selection_load(struct selection *selection)
{
    struct etcd_value values[SELECTION_PAGE_ROWS];
    struct selected *rows = selection->rows.items;
    size_t first = selection->rows.count;
    uint64_t bytes = 0;
    size_t count = 0;
    while (count < SELECTION_PAGE_ROWS && first > 0 && rows[first - 1].value.blob == NULL) {
        bytes += rows[--first].value.size;
        count++;
    }
    for (size_t i = 0; i < count; i++) {
        values[i] = rows[first + i].value;
    }
    bool is_loaded =
        charge_rows(selection, bytes) && evaluation_load(selection->evaluation, values, count);
    for (size_t i = 0; i < count; i++) {
        rows[first + i].value = values[i];
        rows[first + i].kv.value = is_loaded ? blob_view(values[i].blob) : BYTES_EMPTY;
    }
    return is_loaded;
}

static void *alloc_list(struct evaluation *evaluation, size_t count, size_t size)
{
    if (count <= SELECTION_PAGE_ROWS) {
        return message_arena_alloc(&evaluation->arena, count * size);
    }
    void *list = mem_alloc(count * size);
    ARRAY_PUSH(&evaluation->long_lists, list);
    return list;
}

const struct selected *selection_save(struct selection *selection)
{
    struct evaluation *evaluation = selection->evaluation;
    size_t count = selection->rows.count;
    if (count == 0 || !evaluation_charge(evaluation, count * sizeof(struct selected))) {
        return NULL;
    }
    struct selected *rows = alloc_list(evaluation, count, sizeof(*rows));
    for (size_t i = 0; i < count; i++) {
        rows[i] = selection->rows.items[i];
        fiber_work(FIBER_ITEM_WORK + rows[i].kv.key.size);
        if (!evaluation_charge(evaluation, rows[i].kv.key.size)) {
            return NULL;
        }
        rows[i].kv.key = message_arena_copy(&evaluation->arena, rows[i].kv.key);
        rows[i].kv.value = BYTES_EMPTY;
        rows[i].value.blob = NULL;
    }
    return rows;
}

struct etcd_key_value *selection_reply(struct selection *selection, bool with_values)
{
    struct evaluation *evaluation = selection->evaluation;
    size_t count = selection->rows.count;
    uint64_t bytes = count * (sizeof(struct etcd_key_value) + (with_values ? BLOB_BYTES : 0));
    for (size_t i = 0; i < count; i++) {
        fiber_work(sizeof(struct selected));
        const struct selected *row = &selection->rows.items[i];
        bytes += row->kv.key.size + (with_values ? row->value.size : 0);
    }
    if (count == 0 || !evaluation_charge(evaluation, 2 * bytes)) { /* with its encoding */
        return NULL;
    }
    struct etcd_key_value *kvs = alloc_list(evaluation, count, sizeof(*kvs));
    for (size_t i = 0; i < count; i++) {
        struct selected *row = &selection->rows.items[i];
        fiber_work(FIBER_ITEM_WORK + row->kv.key.size);
        kvs[i] = row->kv;
        kvs[i].key = message_arena_copy(&evaluation->arena, row->kv.key);
        kvs[i].value = BYTES_EMPTY;
        if (with_values && row->value.size > 0) {
            ARRAY_PUSH(&evaluation->values, (struct etcd_value){.position = row->value.position,
                                                                .size = row->value.size});
            ARRAY_PUSH(&evaluation->targets, &kvs[i].value);
        }
    }
    return kvs;
}
