/* Where a watch stands, as bytes:
 *
 *     u8 format, u32 checksum of the rest and of what is watched, varint shards of the cluster,
 *     for each part: varint the change it is behind, varint the group that told it,
 *     in format 2: u64 instance ID of the controllers
 *
 * Positions are only comparable within one history. A token that names other controllers, or another
 * number of shards, resumes with `lost`. Within one cluster, and for format 1, the version floor has
 * the same effect (proto/version_floor.h).
 *
 * Thread: room->mutex. */
#include "client/watch_internal.h"

#include "base/codec.h"
#include "base/crc32c.h"

enum { TOKEN_FORMAT_PLAIN = 1, TOKEN_FORMAT_INSTANCE = 2, TOKEN_HEAD_BYTES = 5 };

static uint32_t token_sum(const struct skv_watch *watch, struct bytes rest)
{
    uint32_t sum = crc32c_extend((uint32_t)watch->what + 1, watch->name.data, watch->name.size);
    return crc32c_extend(sum, rest.data, rest.size);
}

void watch__token_encode(const struct skv_watch *watch, struct router_identity cluster,
                         struct buf *out)
{
    buf_clear(out);
    put_u8(out, cluster.instance_id != 0 ? TOKEN_FORMAT_INSTANCE : TOKEN_FORMAT_PLAIN);
    put_u32(out, 0);
    put_varint(out, watch->shard_count);
    for (uint32_t i = 0; i < watch->part_count; i++) {
        bool replaced = watch->parts[i].replacements != cluster.replacements;
        put_varint(out, replaced ? WATCH_POSITION_LOST : watch->parts[i].given);
        put_varint(out, watch->parts[i].home);
    }
    if (cluster.instance_id != 0) {
        put_u64(out, cluster.instance_id);
    }
    struct bytes rest = bytes_of(out->data + TOKEN_HEAD_BYTES, out->size - TOKEN_HEAD_BYTES);
    store_u32(out->data + 1, token_sum(watch, rest));
}

int watch__token_decode(struct skv_watch *watch, struct router_identity cluster, struct bytes token)
{
    struct reader reader = reader_of(token);
    uint8_t format = get_u8(&reader);
    uint32_t sum = get_u32(&reader);
    size_t tail_bytes = format == TOKEN_FORMAT_INSTANCE ? sizeof(uint64_t) : 0;
    if (reader.failed || (format != TOKEN_FORMAT_PLAIN && format != TOKEN_FORMAT_INSTANCE) ||
        reader_left(&reader) <= tail_bytes ||
        sum != token_sum(watch, bytes_of(reader.at, reader_left(&reader)))) {
        return ERR_INVALID;
    }
    struct bytes positions = get_bytes(&reader, reader_left(&reader) - tail_bytes);
    uint64_t instance_id = tail_bytes > 0 ? get_u64(&reader) : 0;
    reader = reader_of(positions);
    bool lost =
        get_varint(&reader) != watch->shard_count ||
        (instance_id != 0 && cluster.instance_id != 0 && instance_id != cluster.instance_id);
    for (uint32_t i = 0; i < watch->part_count; i++) {
        struct watch_part *part = &watch->parts[i];
        part->after = lost ? WATCH_POSITION_LOST : get_varint(&reader);
        part->given = part->after;
        part->home = lost ? 0 : get_varint(&reader);
        part->replacements = cluster.replacements;
        part->placed = true;
    }
    return lost || reader_done(&reader) ? 0 : ERR_INVALID;
}
