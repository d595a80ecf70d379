/* Builds and takes apart the keys of the store. Pure. */
#include "shardkv/machine/keys.h"

#include "base/codec.h"

#include <string.h>

void store_key_set(struct store_key *out, struct bytes key)
{
    ASSERT_CMP(key.size, <=, sizeof(out->data));
    memcpy(out->data, key.data, key.size);
    out->size = key.size;
}

struct bytes key_applied(void)
{
    return bytes_of("ma", 2);
}

struct bytes key_serves_from(void)
{
    return bytes_of("mf", 2);
}

struct bytes key_deletes_numbered(void)
{
    return bytes_of("mn", 2);
}

struct bytes key_rows_end(void)
{
    return bytes_of("me", 2);
}

struct bytes key_keeps_changes(void)
{
    return bytes_of("mw", 2);
}

struct bytes key_recovered(void)
{
    return bytes_of("mr", 2);
}

struct bytes key_recovering(void)
{
    return bytes_of("mq", 2);
}

struct bytes key_config(void)
{
    return bytes_of("mc", 2);
}

struct bytes key_scrub(void)
{
    return bytes_of("ms", 2);
}

void key_of_agreed(uint32_t shard, struct store_key *out)
{
    ASSERT(shard < SHARD_COUNT_MAX);
    out->data[0] = KEY_SPACE_META;
    out->data[1] = 'v';
    store_u16_be(out->data + 2, (uint16_t)shard);
    out->size = 4;
}

static void put_prefix(uint8_t space, uint32_t shard, struct store_key *out)
{
    ASSERT(shard < SHARD_COUNT_MAX || (shard == KEY_SHARD_RANGES && space == KEY_SPACE_DATA));
    out->data[0] = space;
    store_u16_be(out->data + 1, (uint16_t)shard);
    out->size = KEY_PREFIX_BYTES;
}

void key_of_pending(uint32_t shard, uint64_t number, struct store_key *out)
{
    ASSERT(shard < SHARD_COUNT_MAX);
    out->data[0] = KEY_SPACE_META;
    out->data[1] = 'p';
    store_u16_be(out->data + 2, (uint16_t)shard);
    store_u64_be(out->data + 4, number);
    out->size = PENDING_KEY_BYTES;
}

void key_of_shard(uint32_t shard, struct store_key *out)
{
    put_prefix(KEY_SPACE_SHARD, shard, out);
}

void key_of_session(uint32_t shard, uint64_t client_id, struct store_key *out)
{
    put_prefix(KEY_SPACE_SESSION, shard, out);
    store_u64_be(out->data + KEY_PREFIX_BYTES, client_id);
    out->size = SESSION_KEY_BYTES;
}

void key_of_change(uint32_t shard, uint64_t number, struct store_key *out)
{
    put_prefix(KEY_SPACE_CHANGE, shard, out);
    store_u64_be(out->data + KEY_PREFIX_BYTES, number);
    out->size = CHANGE_KEY_BYTES;
}

void key_of_txn(uint32_t shard, uint8_t role, const uint64_t id[2], struct store_key *out)
{
    put_prefix(KEY_SPACE_TXN, shard, out);
    out->data[KEY_PREFIX_BYTES] = role;
    store_u64_be(out->data + KEY_PREFIX_BYTES + 1, id[0]);
    store_u64_be(out->data + KEY_PREFIX_BYTES + 9, id[1]);
    out->size = TXN_KEY_BYTES;
}

void key_of_request(uint32_t shard, uint64_t number, struct store_key *out)
{
    put_prefix(KEY_SPACE_REQUEST, shard, out);
    store_u64_be(out->data + KEY_PREFIX_BYTES, number);
    out->size = KEY_PREFIX_BYTES + 8;
}

void key_of_request_id(uint32_t shard, const uint64_t id[2], struct store_key *out)
{
    put_prefix(KEY_SPACE_REQUEST_ID, shard, out);
    store_u64_be(out->data + KEY_PREFIX_BYTES, id[0]);
    store_u64_be(out->data + KEY_PREFIX_BYTES + 8, id[1]);
    out->size = KEY_PREFIX_BYTES + 16;
}

void key_of_data(uint32_t shard, struct bytes key, struct store_key *out)
{
    ASSERT_CMP(key.size, <=, KEY_BYTES_MAX);
    ASSERT_CMP(key.size, >, 0);
    put_prefix(KEY_SPACE_DATA, shard, out);
    memcpy(out->data + KEY_PREFIX_BYTES, key.data, key.size);
    out->size = KEY_PREFIX_BYTES + key.size;
}

void key_of_end(uint32_t shard, uint64_t end_ms, struct bytes key, struct store_key *out)
{
    ASSERT_CMP(key.size, <=, KEY_BYTES_MAX);
    put_prefix(KEY_SPACE_END, shard, out);
    store_u64_be(out->data + KEY_PREFIX_BYTES, end_ms);
    out->size = KEY_PREFIX_BYTES + END_BYTES;
    if (key.size > 0) {
        memcpy(out->data + out->size, key.data, key.size);
        out->size += key.size;
    }
}

void key_range(enum key_space space, uint32_t shard, struct store_key *from, struct store_key *to)
{
    put_prefix((uint8_t)space, shard, from);
    if (shard < 0xffff) {
        to->data[0] = (uint8_t)space;
        store_u16_be(to->data + 1, (uint16_t)(shard + 1));
        to->size = KEY_PREFIX_BYTES;
    } else {
        to->data[0] = (uint8_t)space + 1;
        to->size = 1;
    }
}

void key_range_clip(struct key_interval keys, struct store_key *from, struct store_key *to)
{
    if (bytes_compare(store_key_view(from), store_key_view(to)) >= 0) {
        return;
    }
    struct store_key bound;
    memcpy(bound.data, from->data, KEY_PREFIX_BYTES);
    if (keys.start.size > 0) {
        memcpy(bound.data + KEY_PREFIX_BYTES, keys.start.data, keys.start.size);
        bound.size = KEY_PREFIX_BYTES + keys.start.size;
        if (bytes_compare(store_key_view(&bound), store_key_view(from)) > 0) {
            store_key_set(from, store_key_view(&bound));
        }
    }
    if (keys.end.size > 0) {
        memcpy(bound.data + KEY_PREFIX_BYTES, keys.end.data, keys.end.size);
        bound.size = KEY_PREFIX_BYTES + keys.end.size;
        if (bytes_compare(store_key_view(&bound), store_key_view(to)) < 0) {
            store_key_set(to, store_key_view(&bound));
        }
    }
    if (bytes_compare(store_key_view(from), store_key_view(to)) > 0) {
        store_key_set(from, store_key_view(to));
    }
}

static void prefix_range(const char *prefix, struct store_key *from, struct store_key *to)
{
    size_t size = strlen(prefix);
    memcpy(from->data, prefix, size);
    from->size = size;
    memcpy(to->data, prefix, size);
    to->data[size - 1]++;
    to->size = size;
}

void key_range_pending(struct store_key *from, struct store_key *to)
{
    prefix_range("mp", from, to);
}

void key_range_all_shards(struct store_key *from, struct store_key *to)
{
    prefix_range("h", from, to);
}

void key_range_all_txns(struct store_key *from, struct store_key *to)
{
    prefix_range("t", from, to);
}

bool key_parse_shard(struct bytes key, uint32_t *shard)
{
    if (key.size != KEY_PREFIX_BYTES || key.data[0] != KEY_SPACE_SHARD) {
        return false;
    }
    *shard = load_u16_be(key.data + 1);
    return *shard < SHARD_COUNT_MAX;
}

bool key_parse_session(struct bytes key, uint32_t *shard, uint64_t *client_id)
{
    if (key.size != SESSION_KEY_BYTES || key.data[0] != KEY_SPACE_SESSION) {
        return false;
    }
    *shard = load_u16_be(key.data + 1);
    *client_id = load_u64_be(key.data + KEY_PREFIX_BYTES);
    return *shard < SHARD_COUNT_MAX;
}

bool key_parse_change(struct bytes key, uint64_t *number)
{
    if (key.size != CHANGE_KEY_BYTES || key.data[0] != KEY_SPACE_CHANGE) {
        return false;
    }
    *number = load_u64_be(key.data + KEY_PREFIX_BYTES);
    return true;
}

bool key_parse_request(struct bytes key, uint64_t *number)
{
    if (key.size != KEY_PREFIX_BYTES + 8 || key.data[0] != KEY_SPACE_REQUEST) {
        return false;
    }
    *number = load_u64_be(key.data + KEY_PREFIX_BYTES);
    return true;
}

bool key_parse_txn(struct bytes key, uint32_t *shard, uint8_t *role, uint64_t id[2])
{
    if ((key.size != TXN_KEY_BYTES && key.size != TXN_CHUNK_KEY_BYTES) ||
        key.data[0] != KEY_SPACE_TXN) {
        return false;
    }
    *shard = load_u16_be(key.data + 1);
    *role = key.data[KEY_PREFIX_BYTES];
    id[0] = load_u64_be(key.data + KEY_PREFIX_BYTES + 1);
    id[1] = load_u64_be(key.data + KEY_PREFIX_BYTES + 9);
    return *shard < SHARD_COUNT_MAX;
}

bool key_parse_end(struct bytes store_key, uint64_t *end_ms, struct bytes *key)
{
    size_t head = KEY_PREFIX_BYTES + END_BYTES;
    if (store_key.size <= head || store_key.size > head + KEY_BYTES_MAX ||
        store_key.data[0] != KEY_SPACE_END) {
        return false;
    }
    *end_ms = load_u64_be(store_key.data + KEY_PREFIX_BYTES);
    *key = bytes_of(store_key.data + head, store_key.size - head);
    return true;
}

bool key_parse_pending(struct bytes key, uint32_t *shard, uint64_t *number)
{
    if (key.size != PENDING_KEY_BYTES || key.data[0] != KEY_SPACE_META || key.data[1] != 'p') {
        return false;
    }
    *shard = load_u16_be(key.data + 2);
    *number = load_u64_be(key.data + 4);
    return *shard < SHARD_COUNT_MAX;
}

bool key_of_row(uint32_t shard, struct bytes row_key, struct store_key *out)
{
    if (row_key.size < 2) {
        return false;
    }
    size_t rest = row_key.size - 1;
    bool data = row_key.data[0] == KEY_SPACE_DATA && rest <= KEY_BYTES_MAX;
    bool numbered =
        (row_key.data[0] == KEY_SPACE_SESSION || row_key.data[0] == KEY_SPACE_CHANGE) && rest == 8;
    bool end =
        row_key.data[0] == KEY_SPACE_END && rest > END_BYTES && rest <= END_BYTES + KEY_BYTES_MAX;
    bool txn = row_key.data[0] == KEY_SPACE_TXN && (rest == TXN_KEY_BYTES - KEY_PREFIX_BYTES ||
                                                    rest == TXN_CHUNK_KEY_BYTES - KEY_PREFIX_BYTES);
    bool request = (row_key.data[0] == KEY_SPACE_REQUEST && rest == 8) ||
                   (row_key.data[0] == KEY_SPACE_REQUEST_ID && rest == 16);
    if (!data && !numbered && !end && !txn && !request) {
        return false;
    }
    put_prefix(row_key.data[0], shard, out);
    memcpy(out->data + KEY_PREFIX_BYTES, row_key.data + 1, rest);
    out->size = KEY_PREFIX_BYTES + rest;
    return true;
}

void row_key_of(struct bytes store_key, struct store_key *out)
{
    ASSERT_CMP(store_key.size, >, KEY_PREFIX_BYTES);
    out->data[0] = store_key.data[0];
    memcpy(out->data + 1, store_key.data + KEY_PREFIX_BYTES, store_key.size - KEY_PREFIX_BYTES);
    out->size = store_key.size - KEY_PREFIX_BYTES + 1;
}
