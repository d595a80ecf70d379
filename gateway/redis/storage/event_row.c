#include "gateway/redis/storage/event_row.h"

#include "client/batching.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/transaction/head.h"
#include "proto/redis/row_keys.h"
#include "proto/shard_hash.h"

enum { NAME_BYTES_MAX = 64, ATTEMPTS_PER_SHARD = 32 };

size_t event_row_key(struct buf *out, const struct store *store, struct bytes head)
{
    buf_clear(out);
    layout_auxiliary_prefix(out, head);
    size_t prefix_size = out->size;
    buf_append(out, REDIS_EVENT_SUFFIX, sizeof(REDIS_EVENT_SUFFIX) - 1);
    if (shard_hash_tag(buf_view(out)).size < out->size) {
        return out->size;
    }
    const struct shard_map *map = client_shard_map(store_client(store));
    uint32_t shard_count = map->hash_count;
    uint32_t shard = shard_map_find(map, head);
    shard_map_unref(map);
    if (shard >= shard_count) { /* in a range shard, the row is next to its head */
        return out->size;
    }
    uint32_t attempt = 1;
    for (; shard_of_key(buf_view(out), shard_count) != shard &&
           attempt < ATTEMPTS_PER_SHARD * shard_count;
         attempt++) {
        out->size = prefix_size;
        for (uint32_t rest = attempt; rest > 0; rest /= 10) {
            put_u8(out, (uint8_t)('0' + rest % 10));
        }
        buf_append(out, REDIS_EVENT_SUFFIX, sizeof(REDIS_EVENT_SUFFIX) - 1);
    }
    return attempt * out->size;
}

void event_record_encode(struct buf *out, const struct event_record *record)
{
    put_u32(out, record->index);
    put_u32(out, record->count);
    put_u8(out, record->channels);
    buf_append_bytes(out, record->events);
}

void event_encode(struct buf *out, int class, const char *name)
{
    put_u8(out, (uint8_t) class);
    put_sized(out, bytes_of_string(name));
}

void event_encode_expiry(struct buf *out, struct bytes head_value)
{
    struct head head;
    (void)head_decode(head_value, &head); /* the deadlines come first */
    if (head_deadline_ms(&head) == head.expire_at_ms) {
        event_encode(out, 'x', "expired");
    } else {
        event_encode(out, 'h', "hexpired");
        event_encode(out, 'g', "del");
    }
}

bool event_record_decode(struct bytes value, struct event_record *out)
{
    struct reader reader = reader_of(value);
    out->index = get_u32(&reader);
    out->count = get_u32(&reader);
    out->channels = get_u8(&reader);
    out->events = get_bytes(&reader, reader_left(&reader));
    return !reader.failed && out->index < out->count;
}

bool event_decode(struct reader *events, int *class, struct bytes *name)
{
    *class = get_u8(events);
    *name = get_sized(events, NAME_BYTES_MAX);
    return !events->failed;
}
