/* Writes the plain encodings, which need no look-ahead. Redis packs small values as it loads them. */
#include "gateway/redis/rdb/output.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/commands/strings/value.h"

#include <string.h>

void rdb__put_length(struct buf *out, uint64_t length)
{
    uint8_t bytes[sizeof(length)];
    store_u64_be(bytes, length);
    size_t size = 1;
    if (length >= 1 << 14) {
        size = length > UINT32_MAX ? 8 : 4;
        put_u8(out, size == 8 ? RDB_LENGTH_64 : RDB_LENGTH_32);
    } else if (length >= RDB_LENGTH_14) {
        put_u8(out, (uint8_t)(RDB_LENGTH_14 + (length >> 8)));
    }
    buf_append(out, bytes + sizeof(bytes) - size, size);
}

void rdb__put_string(struct buf *out, struct bytes string)
{
    rdb__put_length(out, string.size);
    buf_append_bytes(out, string);
}

/* ---- records ---- */

static uint16_t version_of(enum rdb_dialect dialect)
{
    static const uint16_t versions[] = {[RDB_PORTABLE] = RDB_VERSION_REDIS_7_0,
                                        [RDB_REDIS_7_4] = RDB_VERSION_REDIS_7_4,
                                        [RDB_VALKEY_9] = RDB_VERSION_VALKEY_9};
    return versions[dialect];
}

void rdb_put_header(struct buf *out, enum rdb_dialect dialect)
{
    buf_printf(out, "%s%03u", dialect == RDB_VALKEY_9 ? "VALKEY" : "REDIS0", version_of(dialect));
}

void rdb_put_aux(struct buf *out, const char *name, const char *value)
{
    put_u8(out, RDB_OP_AUX);
    rdb__put_string(out, bytes_of_string(name));
    rdb__put_string(out, bytes_of_string(value));
}

void rdb_put_function(struct buf *out, struct bytes code)
{
    put_u8(out, RDB_OP_FUNCTION);
    rdb__put_string(out, code);
}

void rdb_put_database(struct buf *out, uint32_t db)
{
    put_u8(out, RDB_OP_DATABASE);
    rdb__put_length(out, db);
}

void rdb_put_end(struct buf *out, uint64_t checksum)
{
    put_u8(out, RDB_OP_END);
    put_u64(out, rdb_checksum(checksum, buf_view(out)));
}

/* ---- values ---- */

static void choose_encoding(struct tx *tx, struct object *object, struct rdb_cursor *cursor)
{
    static const uint8_t plain[] = {[OBJECT_STRING] = RDB_STRING,
                                    [OBJECT_LIST] = RDB_LIST,
                                    [OBJECT_SET] = RDB_SET,
                                    [OBJECT_ZSET] = RDB_ZSET,
                                    [OBJECT_HASH] = RDB_HASH};
    cursor->first_deadline_ms = object->type == OBJECT_HASH ? hash_first_deadline(tx, object) : 0;
    cursor->has_field_ttls = cursor->first_deadline_ms != 0;
    if (cursor->has_field_ttls && cursor->dialect != RDB_PORTABLE) {
        cursor->encoding = cursor->dialect == RDB_VALKEY_9 ? RDB_HASH_VALKEY_TTLS : RDB_HASH_TTLS;
        cursor->version = version_of(cursor->dialect);
        return;
    }
    cursor->encoding =
        object->type == OBJECT_STREAM ? rdb__stream_encoding(tx, object) : plain[object->type];
    cursor->version =
        cursor->encoding == RDB_STREAM_7_0 ? RDB_VERSION_REDIS_7_0 : RDB_VERSION_REDIS_5;
}

static void put_start(struct buf *out, struct tx *tx, struct object *object,
                      struct rdb_cursor *cursor)
{
    choose_encoding(tx, object, cursor);
    if (cursor->with_key && object->expire_at_ms != 0) {
        put_u8(out, RDB_OP_DEADLINE_MS);
        put_u64(out, (uint64_t)object->expire_at_ms);
    }
    put_u8(out, cursor->encoding);
    if (cursor->with_key) {
        rdb__put_string(out, object->key);
    }
    if (cursor->encoding == RDB_HASH_TTLS) {
        put_u64(out, (uint64_t)cursor->first_deadline_ms);
    }
    if (object->type != OBJECT_STREAM) {
        cursor->left_count = object->type == OBJECT_STRING ? string_length(tx, object)
                                                           : members_live_count(tx, object);
        rdb__put_length(out, cursor->left_count);
    }
}

static bool put_string_part(struct buf *out, struct tx *tx, struct object *string,
                            struct rdb_cursor *cursor)
{
    size_t size = min_of(cursor->left_count, RDB_PART_BYTES);
    string_read(tx, string, cursor->rank, size, buf_reserve(out, size));
    out->size += size;
    cursor->rank += size;
    cursor->left_count -= size;
    return cursor->left_count == 0;
}

static void put_member(struct buf *out, const struct member *member,
                       const struct rdb_cursor *cursor)
{
    fiber_work(FIBER_ITEM_WORK + member->name.size + member->value.size);
    if (cursor->encoding == RDB_HASH_TTLS) {
        uint64_t distance = (uint64_t)(member->expire_at_ms - cursor->first_deadline_ms);
        rdb__put_length(out, member->expire_at_ms != 0 ? distance + 1 : 0);
    }
    rdb__put_string(out, member->name);
    if (cursor->encoding == RDB_ZSET) {
        uint64_t bits = 0;
        memcpy(&bits, &member->score, sizeof(bits));
        put_u64(out, bits);
    } else if (cursor->encoding != RDB_SET && cursor->encoding != RDB_LIST) {
        rdb__put_string(out, member->value);
    }
    if (cursor->encoding == RDB_HASH_VALKEY_TTLS) {
        put_u64(out, member->expire_at_ms != 0 ? (uint64_t)member->expire_at_ms : UINT64_MAX);
    }
}

static struct members load_range(struct tx *tx, struct object *object, struct rank_range range)
{
    if (object->type == OBJECT_ZSET) {
        return zset_range(tx, object, range, false);
    }
    if (object->type != OBJECT_LIST) {
        return range.count == members_count(object) ? members_all(tx, object)
                                                    : members_in_range(tx, object, range);
    }
    struct tree *list = object_tree(object);
    struct members elements = members_alloc(tx, range.count);
    tree_prefetch_range(list, range.first, range.count);
    for (size_t i = 0; i < elements.count; i++) {
        elements.items[i] = (struct member){.name = tree_at(list, range.first + i).value};
    }
    return elements;
}

static bool put_collection_part(struct buf *out, struct tx *tx, struct object *object,
                                struct rdb_cursor *cursor)
{
    struct tree *tree = object->type == OBJECT_ZSET ? object_index(object) : object_tree(object);
    struct rank_range range = {cursor->rank, tree_span(tree, cursor->rank, RDB_PART_LEAVES)};
    struct members members = load_range(tx, object, range);
    size_t size = 0;
    for (size_t i = 0; i < members.count; i++) {
        size += members.items[i].name.size + members.items[i].value.size;
    }
    tx_charge(tx, size);
    for (size_t i = 0; i < members.count; i++) {
        put_member(out, &members.items[i], cursor);
    }
    tx_refund(tx, size);
    cursor->rank += range.count;
    cursor->left_count -= members.count;
    bool is_done = cursor->rank >= tree_count(tree);
    if (is_done && cursor->left_count != 0) {
        members_corrupt(tx);
    }
    return is_done;
}

bool rdb_put_object(struct buf *out, struct tx *tx, struct object *object,
                    struct rdb_cursor *cursor)
{
    ASSERT(object->type != OBJECT_NONE);
    if (cursor->version == 0) {
        put_start(out, tx, object, cursor);
    }
    if (object->type == OBJECT_STRING) {
        return put_string_part(out, tx, object, cursor);
    }
    size_t mark = tx_scratch_mark(tx);
    bool is_done = object->type == OBJECT_STREAM ? rdb__put_stream(out, tx, object, cursor)
                                                 : put_collection_part(out, tx, object, cursor);
    tx_scratch_release(tx, mark);
    return is_done;
}
