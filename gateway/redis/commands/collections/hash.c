#include "gateway/redis/commands/collections/hash.h"

#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/merge_sort.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/storage/hold.h"

#include <string.h>

enum {
    VARINT_BYTES_MAX = 10,
    DEADLINE_BYTES = 8,
    KIB = 1024,
    PURGED_FIELDS_MAX = 512,
    PURGED_KIB_MAX = 2048,
    PURGED_BY_WRITE_MIN = 8,
    LOOKUP_COST = 16, /* of a field, relative to reading it in a scan */
};

/* No varint starts with these bytes. */
static const uint8_t deadline_tag[] = {0x80, 0};

void hash_decode_field(struct reader *stored, struct member *field)
{
    field->expire_at_ms = 0;
    if (reader_left(stored) > sizeof(deadline_tag) &&
        memcmp(stored->at, deadline_tag, sizeof(deadline_tag)) == 0) {
        get_bytes(stored, sizeof(deadline_tag));
        field->expire_at_ms = (int64_t)get_varint(stored);
    }
    field->order = (int64_t)get_varint(stored);
    field->value = get_bytes(stored, reader_left(stored));
    stored->failed |= field->expire_at_ms < 0;
}

enum { FIELD_HEADER_BYTES_MAX = sizeof(deadline_tag) + 2 * (size_t)VARINT_BYTES_MAX };

static size_t encode_header(uint8_t *stored, const struct member *field)
{
    size_t size = 0;
    if (field->expire_at_ms != 0) {
        memcpy(stored, deadline_tag, sizeof(deadline_tag));
        size = sizeof(deadline_tag);
        size += put_varint_at(stored + size, (uint64_t)field->expire_at_ms);
    }
    return size + put_varint_at(stored + size, (uint64_t)field->order);
}

static struct bytes encode_field(struct tx *tx, const struct member *field)
{
    uint8_t *stored = tx_scratch(tx, FIELD_HEADER_BYTES_MAX + field->value.size, 1);
    size_t size = encode_header(stored, field);
    if (field->value.size > 0) {
        memcpy(stored + size, field->value.data, field->value.size);
    }
    return bytes_of(stored, size + field->value.size);
}

/* ---- the index ---- */

struct index_entry {
    int64_t deadline_ms;
    struct bytes key;
    uint64_t size_kib;
};

static struct bytes index_key(struct tx *tx, int64_t deadline_ms, struct bytes key)
{
    uint8_t *indexed = tx_scratch(tx, DEADLINE_BYTES + key.size, 1);
    store_u64_be(indexed, (uint64_t)deadline_ms);
    memcpy(indexed + DEADLINE_BYTES, key.data, key.size);
    return bytes_of(indexed, DEADLINE_BYTES + key.size);
}

static struct bytes index_value(uint8_t out[VARINT_BYTES_MAX], size_t field_bytes)
{
    return bytes_of(out, put_varint_at(out, field_bytes / KIB));
}

static struct index_entry index_at(struct tx *tx, struct object *hash, uint64_t rank)
{
    struct tree_entry entry = tree_at(object_index(hash), rank);
    struct reader value = reader_of(entry.value);
    if (entry.key.size <= DEADLINE_BYTES || (int64_t)load_u64_be(entry.key.data) <= 0) {
        members_corrupt(tx);
    }
    return (struct index_entry){
        (int64_t)load_u64_be(entry.key.data),
        bytes_of(entry.key.data + DEADLINE_BYTES, entry.key.size - DEADLINE_BYTES),
        get_varint(&value)};
}

static uint64_t count_expired(struct tx *tx, struct object *hash)
{
    if (hash->fields.first_ms == 0 || hash->fields.first_ms > hash->fields.cutoff_ms) {
        return 0;
    }
    uint8_t bound[DEADLINE_BYTES];
    store_u64_be(bound, (uint64_t)hash->fields.cutoff_ms + 1);
    uint64_t count = tree_lower_bound(object_index(hash), bytes_of(bound, sizeof(bound)));
    if (count == 0 || count > members_count(hash)) {
        members_corrupt(tx);
    }
    return count;
}

/* ---- reading ---- */

uint64_t hash_count(struct tx *tx, struct object *hash)
{
    uint64_t expired_count = count_expired(tx, hash);
    /* The result reveals that the latest of them has expired. */
    if (expired_count > 0 &&
        !object_field_has_expired(hash, index_at(tx, hash, expired_count - 1).deadline_ms)) {
        members_corrupt(tx);
    }
    return members_count(hash) - expired_count;
}

int64_t hash_first_deadline(struct tx *tx, struct object *hash)
{
    uint64_t rank = count_expired(tx, hash);
    if (rank == 0) {
        return hash->fields.first_ms;
    }
    return rank < tree_count(object_index(hash)) ? index_at(tx, hash, rank).deadline_ms : 0;
}

bool hash_prefers_index(struct tx *tx, struct object *hash)
{
    return hash->fields.last_ms != 0 && hash_count(tx, hash) < members_count(hash) / LOOKUP_COST;
}

static int compare_keys(const void *left, const void *right)
{
    return bytes_compare(*(const struct bytes *)left, *(const struct bytes *)right);
}

struct members hash_indexed_fields(struct tx *tx, struct object *hash)
{
    struct members fields = members_alloc(tx, hash_count(tx, hash));
    uint64_t first = members_count(hash) - fields.count;
    if (tree_count(object_index(hash)) != members_count(hash)) {
        members_corrupt(tx);
    }
    struct bytes *keys = tx_scratch(tx, fields.count, sizeof(*keys));
    tree_prefetch_range(object_index(hash), first, fields.count);
    for (size_t i = 0; i < fields.count; i++) {
        keys[i] = index_at(tx, hash, first + i).key;
        fiber_work(keys[i].size);
    }
    merge_sort(tx, keys, fields.count, sizeof(*keys), compare_keys);
    tree_prefetch_keys(object_tree(hash), keys, fields.count);
    for (size_t i = 0; i < fields.count; i++) {
        if (!member_find(tx, hash, keys[i], &fields.items[i])) {
            members_corrupt(tx);
        }
    }
    return fields;
}

bool hash_field_get(struct tx *tx, struct object *hash, struct bytes field, struct bytes *value)
{
    size_t mark = tx_scratch_mark(tx);
    struct member member;
    bool found = member_find(tx, hash, member_key(tx, field), &member);
    tx_scratch_release(tx, mark);
    *value = found ? member.value : BYTES_EMPTY;
    return found;
}

void hash_prefetch_deadlines(struct tx *tx, struct object *hash, const struct bytes *keys,
                             size_t count)
{
    if (count < 2 || hash->fields.first_ms == 0 || !tree_has_pages(object_index(hash))) {
        return;
    }
    size_t mark = tx_scratch_mark(tx);
    struct bytes *wanted = tx_scratch(tx, count, sizeof(*wanted));
    size_t wanted_count = 0;
    for (size_t i = 0; i < count; i++) {
        struct member field;
        if (member_find_stored(tx, hash, keys[i], &field) && field.expire_at_ms != 0) {
            wanted[wanted_count++] = index_key(tx, field.expire_at_ms, keys[i]);
        }
    }
    tree_prefetch_keys(object_index(hash), wanted, wanted_count);
    tx_scratch_release(tx, mark);
}

/* ---- writing ---- */

static void finish_change(struct tx *tx, struct object *hash, bool changed_index)
{
    struct field_ttls *fields = &hash->fields;
    if (changed_index || fields->first_ms != 0) {
        uint64_t count = tree_count(object_index(hash));
        if (changed_index) {
            fields->first_ms = count > 0 ? index_at(tx, hash, 0).deadline_ms : 0;
        }
        bool all_expire = count > 0 && count == members_count(hash);
        fields->last_ms = all_expire ? index_at(tx, hash, count - 1).deadline_ms : 0;
    }
    if (fields->last_ms != 0 && fields->last_ms <= fields->cutoff_ms) {
        object_reset(hash, OBJECT_NONE);
    } else {
        object_changed(hash);
    }
}

static void remove_deadline(struct tx *tx, struct object *hash, struct bytes key, int64_t unix_ms)
{
    if (unix_ms == 0) {
        return;
    }
    size_t mark = tx_scratch_mark(tx);
    if (!tree_remove(object_index(hash), index_key(tx, unix_ms, key))) {
        members_corrupt(tx);
    }
    tx_scratch_release(tx, mark);
}

bool hash_remove(struct tx *tx, struct object *hash, struct bytes key)
{
    struct member field;
    if (!member_find(tx, hash, key, &field)) {
        return false;
    }
    remove_deadline(tx, hash, key, field.expire_at_ms);
    tree_remove(object_tree(hash), key);
    finish_change(tx, hash, field.expire_at_ms != 0);
    return true;
}

static int64_t take_sequence_number(struct tx *tx, struct object *hash)
{
    struct reader reader = reader_of(hash->data);
    uint64_t number = hash->data.size > 0 ? get_varint(&reader) : 0;
    if (!reader_done(&reader)) {
        members_corrupt(tx);
    }
    uint8_t *next = tx_alloc(tx, VARINT_BYTES_MAX);
    hash->data = bytes_of(next, put_varint_at(next, number + 1));
    return (int64_t)number;
}

void hash_stage(struct staging *members, struct staging *index, struct member field)
{
    if (hash_deadline_has_passed(members->tx, field.expire_at_ms)) {
        return;
    }
    uint8_t buffer[FIELD_HEADER_BYTES_MAX];
    field.order = (int64_t)members->count;
    struct bytes header = bytes_of(buffer, encode_header(buffer, &field));
    uint8_t *stored = member_stage(members, field.name, header.size + field.value.size);
    staging_copy(staging_copy(stored, header), field.value);
    if (field.expire_at_ms != 0) {
        struct bytes key = tree_record_key(&members->records[members->count - 1]);
        struct bytes size = index_value(buffer, key.size + field.value.size);
        uint8_t *indexed = staging_add(index, DEADLINE_BYTES + key.size, size.size);
        store_u64_be(indexed, (uint64_t)field.expire_at_ms);
        staging_copy(staging_copy(indexed + DEADLINE_BYTES, key), size);
    }
}

void hash_finish_load(struct tx *tx, struct object *hash)
{
    uint8_t *next = tx_alloc(tx, VARINT_BYTES_MAX);
    hash->data = bytes_of(next, put_varint_at(next, members_count(hash)));
    finish_change(tx, hash, true);
}

bool hash_write(struct tx *tx, struct object *hash, struct bytes key, struct bytes value,
                int64_t deadline_ms)
{
    members_create(hash, OBJECT_HASH);
    struct member old = {.expire_at_ms = 0};
    bool is_new = !member_find_stored(tx, hash, key, &old) ||
                  object_field_has_expired(hash, old.expire_at_ms);
    struct member field = {.value = value,
                           .expire_at_ms = deadline_ms,
                           .order = is_new ? take_sequence_number(tx, hash) : old.order};
    if (deadline_ms == HASH_KEEP_TTL) {
        field.expire_at_ms = is_new ? 0 : old.expire_at_ms;
    }
    size_t mark = tx_scratch_mark(tx);
    if (field.expire_at_ms != old.expire_at_ms) {
        remove_deadline(tx, hash, key, old.expire_at_ms);
    }
    if (field.expire_at_ms != 0) {
        uint8_t size[VARINT_BYTES_MAX];
        tree_put(object_index(hash), index_key(tx, field.expire_at_ms, key),
                 index_value(size, key.size + value.size));
    }
    tree_put(object_tree(hash), key, encode_field(tx, &field));
    tx_scratch_release(tx, mark);
    finish_change(tx, hash, field.expire_at_ms != old.expire_at_ms);
    return is_new;
}

bool hash_deadline_has_passed(struct tx *tx, int64_t deadline_ms)
{
    return deadline_ms > 0 && tx_deadline_has_passed(tx, deadline_ms);
}

static void purge(struct tx *tx, struct object *hash, uint64_t count_max)
{
    count_max = min_of(count_max, count_expired(tx, hash));
    if (count_max == 0) {
        return;
    }
    tx_require_cluster_time(tx); /* the gateway's own clock must not destroy a field */
    size_t mark = tx_scratch_mark(tx);
    struct bytes *keys = tx_scratch(tx, count_max, sizeof(*keys));
    size_t count = 0;
    for (uint64_t size_kib = 0; count < count_max && size_kib < PURGED_KIB_MAX; count++) {
        struct index_entry entry = index_at(tx, hash, count);
        keys[count] = entry.key;
        size_kib += entry.size_kib;
    }
    tree_prefetch_keys(object_tree(hash), keys, count);
    for (size_t i = 0; i < count; i++) {
        if (!tree_remove(object_tree(hash), keys[i])) {
            members_corrupt(tx);
        }
    }
    tx_scratch_release(tx, mark);
    tree_remove_range(object_index(hash), 0, count);
    finish_change(tx, hash, true);
    notify_removal(hash, NOTIFY_HASH, "hexpired");
}

void hash_purge(struct tx *tx, struct object *hash)
{
    purge(tx, hash, PURGED_FIELDS_MAX);
}

struct object *call_hash(struct call *call)
{
    struct object *hash = call_object(call, 1, OBJECT_HASH);
    if (hash != NULL && (call->command->flags & COMMAND_WRITE) != 0) {
        purge(call->tx, hash, max_of(PURGED_BY_WRITE_MIN, call->argc));
    }
    return hash;
}
