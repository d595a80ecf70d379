/* Where a watch stands, as bytes:
 *
 *     u8 format, u32 checksum of the rest and of what is watched, varint hash shards,
 *     for each part: varint the change it is behind, varint the group that told it,
 *     in format 2: u64 instance ID of the controllers
 *
 * Format 1 is written only if that ID is unknown. legacy/token_mark.h reads the ID from the format 1
 * of earlier releases.
 *
 * A watch with spans writes format 3. It is format 2 with the spans before the hash shards' parts:
 *
 *     varint count, for each: start, end, varint shard (0: lost), varint position
 *
 * A bound is the length that it shares with the previous bound, and the sized rest.
 *
 * Positions are only comparable within one history. A token that names other controllers, or another
 * number of shards, resumes with `lost`. Within one cluster, and for a token without an instance ID, the
 * version floor has the same effect (proto/version_floor.h).
 *
 * Thread: room->mutex. */
#include "client/watch/watch_internal.h"

#include "base/codec.h"
#include "base/crc32c.h"
#include "base/mutant.h"
#include "client/legacy/token_mark.h"

enum { TOKEN_FORMAT_PLAIN = 1, TOKEN_FORMAT_INSTANCE = 2, TOKEN_FORMAT_SPANS = 3 };
enum {
    TOKEN_HEAD_BYTES = 5,
    /* Once decoded. A watch that lags may have the bounds of several maps. */
    TOKEN_SPAN_BYTES_MAX = 4 * SHARD_MAP_KEY_BYTES_MAX,
};

static uint32_t token_sum(const struct skv_watch *watch, struct bytes rest)
{
    uint32_t sum = crc32c_extend((uint32_t)watch->what + 1, watch->name.data, watch->name.size);
    return crc32c_extend(sum, rest.data, rest.size);
}

static void put_bound(struct buf *out, struct bytes bound, struct bytes previous)
{
    size_t shared = 0;
    while (shared < bound.size && shared < previous.size &&
           bound.data[shared] == previous.data[shared]) {
        shared++;
    }
    put_varint(out, shared);
    put_sized(out, bytes_of(bound.data + shared, bound.size - shared));
}

static void put_spans(const struct skv_watch *watch, struct buf *out)
{
    struct bytes previous = buf_view(&watch->name);
    put_varint(out, watch->delivered.list.count);
    for (size_t i = 0; i < watch->delivered.list.count; i++) {
        const struct watch_span *span = &watch->delivered.list.items[i];
        put_bound(out, span->keys.start, previous);
        put_bound(out, span->keys.end, span->keys.start);
        put_varint(out, watch_span_is_gap(span) ? 0 : span->shard);
        put_varint(out, watch__delivered_position(watch, span));
        previous = span->keys.end;
    }
}

void watch__token_encode(const struct skv_watch *watch, struct router_identity cluster,
                         struct buf *out)
{
    bool has_spans = watch->delivered.list.count > 0;
    bool appends = has_spans || cluster.instance_id != 0;
    buf_clear(out);
    put_u8(out, has_spans ? TOKEN_FORMAT_SPANS
                : appends ? TOKEN_FORMAT_INSTANCE
                          : TOKEN_FORMAT_PLAIN);
    put_u32(out, 0);
    /* No cluster has 0 shards, so the spans of a replaced cluster resume with `lost`. */
    put_varint(out,
               has_spans && watch->replacements != cluster.replacements ? 0 : watch->hash_count);
    if (has_spans) {
        put_spans(watch, out);
    }
    size_t count =
        watch__has_hashed_keys(watch, &watch->delivered) ? watch__hash_part_count(watch) : 0;
    for (size_t i = 0; i < count; i++) {
        bool replaced = watch->parts.items[i]->replacements != cluster.replacements;
        put_varint(out, replaced ? WATCH_POSITION_LOST : watch->parts.items[i]->given);
        put_varint(out, watch->parts.items[i]->home);
    }
    if (appends) {
        put_u64(out, cluster.instance_id);
    }
    struct bytes rest = bytes_of(out->data + TOKEN_HEAD_BYTES, out->size - TOKEN_HEAD_BYTES);
    store_u32(out->data + 1, token_sum(watch, rest));
}

static struct bytes get_bound(struct reader *reader, struct bytes previous, struct buf *storage)
{
    uint64_t shared = get_varint(reader);
    buf_clear(storage);
    if (shared > previous.size) {
        reader->failed = true;
        return BYTES_EMPTY;
    }
    buf_append(storage, previous.data, shared);
    buf_append_bytes(storage, get_sized(reader, KEY_BYTES_MAX + 1 - shared));
    return buf_view(storage);
}

static void add_span(struct skv_watch *watch, struct watch_span span)
{
    watch_spans_set(&watch->received, span);
    watch_spans_set(&watch->delivered, span);
    if (!watch_span_is_gap(&span)) {
        struct watch_part *part = watch__part_of(watch, span.shard);
        part->after = part->placed && part->after < span.after ? part->after : span.after;
        part->given = part->after;
        part->placed = true;
    }
}

static void get_spans(struct skv_watch *watch, struct reader *reader)
{
    struct buf storage = {0};
    struct buf start = {0};
    struct buf end = {0};
    struct key_interval watched = watch_scope_keys(watch__scope(watch), &storage);
    struct bytes previous = buf_view(&watch->name);
    uint64_t count = get_varint(reader);
    reader->failed |= count == 0 || count > 2 * (uint64_t)SHARD_COUNT_MAX || watch->is_journal;
    for (uint64_t i = 0; i < count && !reader->failed; i++) {
        struct watch_span span = {.keys.start = get_bound(reader, previous, &start)};
        bool ascends =
            i == 0 || (previous.size > 0 && bytes_compare(previous, span.keys.start) <= 0);
        span.keys.end = get_bound(reader, span.keys.start, &end);
        previous = span.keys.end;
        uint64_t shard = get_varint(reader);
        span.shard = shard == 0 ? SPAN_LOST : (uint32_t)shard;
        span.after = get_varint(reader);
        bool has_position = shard >= watch->hash_count && shard < SHARD_COUNT_MAX &&
                            span.after < WATCH_POSITION_LOST;
        reader->failed |= !ascends || span.keys.start.size == 0 ||
                          key_interval_is_empty(span.keys) ||
                          !key_interval_covers(watched, span.keys) ||
                          !(has_position || (shard == 0 && span.after == 0)) ||
                          watch->received.bytes > TOKEN_SPAN_BYTES_MAX;
        if (!reader->failed) {
            add_span(watch, span);
        }
    }
    buf_deinit(&end);
    buf_deinit(&start);
    buf_deinit(&storage);
}

static int get_positions(struct skv_watch *watch, uint64_t instance_id, uint8_t format,
                         struct reader *reader)
{
    uint64_t shard_count = get_varint(reader);
    if (shard_count < watch->hash_count ||
        shard_count > (watch->is_journal ? SHARD_COUNT_MAX : watch->hash_count)) {
        return ERR_WRONG_CLUSTER;
    }
    if (format == TOKEN_FORMAT_SPANS) {
        get_spans(watch, reader);
    }
    watch__add_hash_parts(watch);
    for (uint32_t shard = watch->hash_count; shard < shard_count; shard++) {
        (void)watch__part_of(watch, shard);
    }
    for (size_t i = 0; i < watch->parts.count && !watch__reads_spans(watch->parts.items[i]); i++) {
        struct watch_part *part = watch->parts.items[i];
        part->after = get_varint(reader);
        part->given = part->after;
        part->home = get_varint(reader);
        part->placed = true;
        if (i == 0 && format == TOKEN_FORMAT_PLAIN && token_mark_remove(&part->home, instance_id)) {
            return ERR_WRONG_CLUSTER;
        }
    }
    return reader_done(reader) ? 0 : ERR_INVALID;
}

int watch__token_decode(struct skv_watch *watch, struct router_identity cluster, struct bytes token)
{
    struct reader reader = reader_of(token);
    uint8_t format = get_u8(&reader);
    uint32_t sum = get_u32(&reader);
    size_t tail_bytes = format != TOKEN_FORMAT_PLAIN ? sizeof(uint64_t) : 0;
    if (reader.failed || format < TOKEN_FORMAT_PLAIN || format > TOKEN_FORMAT_SPANS ||
        reader_left(&reader) <= tail_bytes ||
        sum != token_sum(watch, bytes_of(reader.at, reader_left(&reader)))) {
        return ERR_INVALID;
    }
    struct bytes positions = get_bytes(&reader, reader_left(&reader) - tail_bytes);
    uint64_t instance_id = tail_bytes > 0 ? get_u64(&reader) : 0;
    reader = reader_of(positions);
    if (instance_id != 0 && cluster.instance_id != 0 && instance_id != cluster.instance_id &&
        !MUTANT(foreign_watch_token_resumed)) {
        return ERR_WRONG_CLUSTER;
    }
    int error = get_positions(watch, cluster.instance_id, format, &reader);
    if (error != 0) {
        watch__free_parts(watch);
    }
    return error;
}
