/* See revocations.h. */
#include "cluster/policy/revocations.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

static const char *skip_prefix(const char *text, const char *prefix)
{
    return strncasecmp(text, prefix, strlen(prefix)) == 0 ? text + strlen(prefix) : text;
}

bool certificate_id_of_serial(const char *text, struct certificate_id *out)
{
    size_t size = 0;
    *out = (struct certificate_id){0};
    for (const char *at = skip_prefix(skip_prefix(text, "serial="), "0x"); *at != '\0'; at++) {
        if (*at == ':') {
            continue;
        }
        if (!isxdigit((unsigned char)*at) || size == CERTIFICATE_SERIAL_DIGITS_MAX) {
            return false;
        }
        size = out->serial[0] == '0' ? 0 : size;
        out->serial[size++] = (char)toupper((unsigned char)*at);
    }
    return size > 0;
}

/* Orders entries by what they revoke: serial numbers first, then keys. */
static int compare(const struct certificate_id *a, const struct certificate_id *b)
{
    if (a->has_key != b->has_key) {
        return a->has_key ? 1 : -1;
    }
    return a->has_key ? memcmp(a->key_hash, b->key_hash, sizeof(a->key_hash))
                      : strcmp(a->serial, b->serial);
}

bool certificate_id_matches(const struct certificate_id *pattern, const struct certificate_id *id)
{
    return pattern->has_key ? compare(pattern, id) == 0 : strcmp(pattern->serial, id->serial) == 0;
}

void certificate_id_encode(const struct certificate_id *id, struct buf *out)
{
    put_sized(out, bytes_of_string(id->serial));
    put_sized(out, bytes_of(id->key_hash, id->has_key ? sizeof(id->key_hash) : 0));
}

bool certificate_id_decode(struct reader *reader, struct certificate_id *out)
{
    char text[sizeof(out->serial)] = "";
    struct bytes serial = get_sized(reader, CERTIFICATE_SERIAL_DIGITS_MAX);
    struct bytes key = get_sized(reader, sizeof(out->key_hash));
    if (reader->failed || serial.size == 0) {
        return false;
    }
    memcpy(text, serial.data, serial.size);
    if (!certificate_id_of_serial(text, out) ||
        !bytes_equal(serial, bytes_of_string(out->serial))) {
        return false;
    }
    out->has_key = key.size == sizeof(out->key_hash);
    if (out->has_key) {
        memcpy(out->key_hash, key.data, key.size);
    }
    return out->has_key || key.size == 0;
}

void revocations_deinit(struct revocations *list)
{
    free(list->items);
    *list = (struct revocations){0};
}

static uint32_t lower_bound(const struct revocations *list, const struct certificate_id *id)
{
    uint32_t low = 0;
    uint32_t high = list->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (compare(&list->items[middle], id) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static bool has_entry(const struct revocations *list, const struct certificate_id *id)
{
    uint32_t slot = lower_bound(list, id);
    return slot < list->count && compare(&list->items[slot], id) == 0;
}

bool revocations_contain(const struct revocations *list, const struct certificate_id *id)
{
    struct certificate_id serial = *id;
    serial.has_key = false;
    return has_entry(list, id) || has_entry(list, &serial);
}

int revocations_add(struct revocations *list, const struct certificate_id *id)
{
    if (has_entry(list, id)) {
        return 0;
    }
    if (list->count == REVOCATIONS_MAX) {
        return ERR_TABLE_FULL;
    }
    uint32_t slot = lower_bound(list, id);
    list->items = mem_realloc(list->items, (list->count + 1) * sizeof(*id));
    memmove(&list->items[slot + 1], &list->items[slot], (list->count - slot) * sizeof(*id));
    list->items[slot] = *id;
    list->count++;
    return 0;
}

bool revocations_remove(struct revocations *list, const struct certificate_id *id)
{
    uint32_t before = list->count;
    list->count = 0;
    for (uint32_t i = 0; i < before; i++) {
        const struct certificate_id item = list->items[i];
        if (!certificate_id_matches(id, &item) && !certificate_id_matches(&item, id)) {
            list->items[list->count++] = item;
        }
    }
    return list->count < before;
}

void revocations_encode(const struct revocations *list, struct buf *out)
{
    put_varint(out, list->count);
    for (uint32_t i = 0; i < list->count; i++) {
        certificate_id_encode(&list->items[i], out);
    }
}

bool revocations_decode(struct reader *reader, struct revocations *out)
{
    uint64_t count = get_varint(reader);
    if (count > REVOCATIONS_MAX) {
        return false;
    }
    out->items = mem_calloc(count + 1, sizeof(*out->items));
    for (uint32_t i = 0; i < count; i++) {
        if (!certificate_id_decode(reader, &out->items[i]) ||
            (i > 0 && compare(&out->items[i - 1], &out->items[i]) > 0)) {
            return false;
        }
        out->count++;
    }
    return !reader->failed;
}
