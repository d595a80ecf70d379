/* See record_table.h. */
#include "shardctrler/certificates/record_table.h"

void record_edit_encode(struct record_edit edit, struct buf *out)
{
    put_varint(out, edit.id);
    put_sized(out, edit.record);
}

bool record_edit_next(struct reader *list, struct record_edit *out)
{
    if (list->failed || reader_left(list) == 0) {
        return false;
    }
    out->id = get_varint(list);
    out->record = get_sized(list, reader_left(list));
    return !list->failed;
}

void record_table_clear(struct record_table *table)
{
    for (size_t i = 0; i < table->items.count; i++) {
        buf_deinit(&table->items.items[i].record);
    }
    ARRAY_DEINIT(&table->items);
}

static void apply_edit(struct record_table *table, struct record_edit edit)
{
    size_t slot = 0;
    for (size_t high = table->items.count; slot < high;) {
        size_t middle = slot + (high - slot) / 2;
        if (table->items.items[middle].id < edit.id) {
            slot = middle + 1;
        } else {
            high = middle;
        }
    }
    if (slot < table->items.count && table->items.items[slot].id == edit.id) {
        buf_deinit(&table->items.items[slot].record);
        ARRAY_REMOVE(&table->items, slot);
    }
    if (edit.record.size > 0) {
        struct record_table_item item = {.id = edit.id};
        buf_append_bytes(&item.record, edit.record);
        ARRAY_INSERT(&table->items, slot, item);
    }
}

bool record_table_apply(struct record_table *table, struct bytes edits)
{
    struct reader list = reader_of(edits);
    struct record_edit edit;
    while (record_edit_next(&list, &edit)) {
    }
    if (list.failed) {
        return false;
    }
    for (list = reader_of(edits); record_edit_next(&list, &edit);) {
        apply_edit(table, edit);
    }
    return true;
}

void record_table_encode(const struct record_table *table, struct buf *out)
{
    for (size_t i = 0; i < table->items.count; i++) {
        const struct record_table_item *item = &table->items.items[i];
        record_edit_encode((struct record_edit){item->id, buf_view(&item->record)}, out);
    }
}
