/* Where a watch stands, as bytes:
 *
 *     u8 format, u32 checksum of the rest and of what is watched, varint shards of the cluster,
 *     for each part: varint the change it is behind, varint the group that told it,
 *     in format 2: u64 instance ID of the controllers
 *
 * Version 0.2 reads only format 1, and allows no extra bytes. It does ignore a group that the config
 * does not list, and asks the shard's owner instead. So format 1 carries a fingerprint of the
 * instance ID in the first part's group:
 *
 *     16 bits MARK_TAG, 28 bits fingerprint, 20 bits group ID
 *
 * Format 2 is written only if that group ID needs more bits.
 *
 * Positions are only comparable within one history. A token that names other controllers, or another
 * number of shards, resumes with `lost`. Within one cluster, and for a token of 0.2, the version floor has
 * the same effect (proto/version_floor.h).
 *
 * Thread: room->mutex. */
#include "client/watch/watch_internal.h"

#include "base/codec.h"
#include "base/crc32c.h"
#include "base/mutant.h"

enum { TOKEN_FORMAT_PLAIN = 1, TOKEN_FORMAT_INSTANCE = 2, TOKEN_HEAD_BYTES = 5 };

enum { MARK_TAG = 0xfe1d, MARK_TAG_SHIFT = 48, MARK_GROUP_BITS = 20 };
#define MARK_GROUP_MAX ((UINT64_C(1) << MARK_GROUP_BITS) - 1)

/* Instance IDs are random, so any of their bits are a fingerprint. */
static uint64_t mark_group(uint64_t group_id, uint64_t instance_id)
{
    uint64_t fingerprint = instance_id & ((UINT64_C(1) << (MARK_TAG_SHIFT - MARK_GROUP_BITS)) - 1);
    return (uint64_t)MARK_TAG << MARK_TAG_SHIFT | fingerprint << MARK_GROUP_BITS | group_id;
}

/* Removes the mark from *group_id, if it has one. True: the mark names other controllers. */
static bool unmark_group(uint64_t *group_id, uint64_t instance_id)
{
    uint64_t marked = *group_id;
    if (marked >> MARK_TAG_SHIFT != MARK_TAG) {
        return false;
    }
    *group_id = marked & MARK_GROUP_MAX;
    return instance_id != 0 && marked != mark_group(*group_id, instance_id);
}

static uint32_t token_sum(const struct skv_watch *watch, struct bytes rest)
{
    uint32_t sum = crc32c_extend((uint32_t)watch->what + 1, watch->name.data, watch->name.size);
    return crc32c_extend(sum, rest.data, rest.size);
}

void watch__token_encode(const struct skv_watch *watch, struct router_identity cluster,
                         struct buf *out)
{
    bool marks = cluster.instance_id != 0 && watch->parts[0].home <= MARK_GROUP_MAX;
    bool appends = cluster.instance_id != 0 && !marks;
    buf_clear(out);
    put_u8(out, appends ? TOKEN_FORMAT_INSTANCE : TOKEN_FORMAT_PLAIN);
    put_u32(out, 0);
    put_varint(out, watch->shard_count);
    for (uint32_t i = 0; i < watch->part_count; i++) {
        bool replaced = watch->parts[i].replacements != cluster.replacements;
        put_varint(out, replaced ? WATCH_POSITION_LOST : watch->parts[i].given);
        uint64_t home = watch->parts[i].home;
        put_varint(out, i == 0 && marks ? mark_group(home, cluster.instance_id) : home);
    }
    if (appends) {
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
    bool lost = get_varint(&reader) != watch->shard_count ||
                (instance_id != 0 && cluster.instance_id != 0 &&
                 instance_id != cluster.instance_id && !MUTANT(foreign_watch_token_resumed));
    for (uint32_t i = 0; i < watch->part_count; i++) {
        struct watch_part *part = &watch->parts[i];
        uint64_t after = get_varint(&reader);
        uint64_t home = get_varint(&reader);
        if (i == 0 && format == TOKEN_FORMAT_PLAIN && !lost) {
            lost = unmark_group(&home, cluster.instance_id);
        }
        part->after = lost ? WATCH_POSITION_LOST : after;
        part->given = part->after;
        part->home = lost ? 0 : home;
        part->replacements = cluster.replacements;
        part->placed = true;
    }
    return lost || reader_done(&reader) ? 0 : ERR_INVALID;
}
