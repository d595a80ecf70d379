/* See issued.h. */
#include "shardctrler/certificates/issued.h"

#include "cluster/control/json_call.h"

#include <openssl/crypto.h>
#include <stdlib.h>
#include <string.h>

struct issued issued_of_json(json_t *json)
{
    struct issued record = {.json = json,
                            .user = json_text(json, "user"),
                            .ca = json_text(json, "ca"),
                            .host = json_text(json, "host"),
                            .expires_ms = json_uint(json, "expires_at_ms"),
                            .count = json_uint(json, "count"),
                            .is_renewed = json_flag(json, "renewed")};
    struct certificate_id *id = &record.certificate;
    record.last_ms = record.count != 0 ? json_uint(json, "last_ms") : record.expires_ms;
    if (!certificate_id_of_serial(json_text(json, "serial"), id)) {
        *id = (struct certificate_id){0};
    }
    id->has_key = OPENSSL_hexstr2buf_ex(id->key_hash, sizeof(id->key_hash), NULL,
                                        json_text(json, "key"), '\0') == 1;
    return record;
}

bool issued_has_same_key(const struct issued *a, const struct issued *b)
{
    return memcmp(a->certificate.key_hash, b->certificate.key_hash, CERTIFICATE_KEY_HASH_BYTES) ==
           0;
}

static void destroy(struct issued *record)
{
    json_decref(record->json);
    free(record);
}

void issued_list_clear(struct issued_list *list)
{
    for (size_t i = 0; i < list->records.count; i++) {
        destroy(list->records.items[i]);
    }
    ARRAY_DEINIT(&list->records);
    buf_deinit(&list->removals);
    *list = (struct issued_list){0};
}

/* takes `json` */
static struct issued *insert(struct issued_list *list, json_t *json)
{
    struct issued *record = mem_calloc(1, sizeof(*record));
    *record = issued_of_json(json);
    size_t slot = 0;
    for (size_t high = list->records.count; slot < high;) {
        size_t middle = slot + (high - slot) / 2;
        if (list->records.items[middle]->expires_ms <= record->expires_ms) {
            slot = middle + 1;
        } else {
            high = middle;
        }
    }
    ARRAY_INSERT(&list->records, slot, record);
    return record;
}

void issued_list_load(struct issued_list *list, struct bytes table)
{
    struct reader reader = reader_of(table);
    for (struct record_edit edit; record_edit_next(&reader, &edit);) {
        json_t *json = json_loadb((const char *)edit.record.data, edit.record.size, 0, NULL);
        insert(list, json != NULL ? json : json_object())->id = edit.id;
        list->last_id = edit.id;
    }
}

void issued_list_add(struct issued_list *list, json_t *json)
{
    (void)insert(list, json);
}

static void unstore(struct issued_list *list, struct issued *record)
{
    if (record->id != 0) {
        record_edit_encode((struct record_edit){record->id, BYTES_EMPTY}, &list->removals);
        record->id = 0;
    }
}

void issued_list_remove(struct issued_list *list, size_t index)
{
    unstore(list, list->records.items[index]);
    destroy(list->records.items[index]);
    ARRAY_REMOVE(&list->records, index);
}

void issued_list_mark_renewed(struct issued_list *list, size_t index)
{
    struct issued *record = list->records.items[index];
    unstore(list, record);
    record->is_renewed = true;
    (void)json_object_set_new(record->json, "renewed", json_true());
}

void issued_list_take_edits(struct issued_list *list, struct buf *out)
{
    struct buf text = {0};
    buf_append_bytes(out, buf_view(&list->removals));
    buf_clear(&list->removals);
    for (size_t i = 0; i < list->records.count; i++) {
        struct issued *record = list->records.items[i];
        if (record->id == 0) {
            record->id = ++list->last_id;
            buf_clear(&text);
            json_append(record->json, &text);
            record_edit_encode((struct record_edit){record->id, buf_view(&text)}, out);
        }
    }
    buf_deinit(&text);
}

json_t *issued_list_json(const struct issued_list *list)
{
    json_t *array = json_array();
    for (size_t i = 0; i < list->records.count; i++) {
        (void)json_array_append(array, list->records.items[i]->json);
    }
    return array;
}
