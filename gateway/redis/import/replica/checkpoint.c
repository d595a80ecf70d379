/* The stream's batches run one at a time. Each stores the *checkpoint*: every source's
 * replication ID, offset and database. A run without --follow also stores the target's
 * positions, which reveal any later write. If that run has verified the target, the next one
 * compares only the keys of the commands that it replays. It compares all keys after a flush or
 * SWAPDB, or if the list of keys exceeds 64 MiB.
 *
 * A stream's checkpoint belongs to its set of slots, so it survives a failover but not a
 * migration. */
#include "gateway/redis/import/replica/checkpoint.h"

#include "base/codec.h"

enum { FORMAT_WITHOUT_RUNS = 2, FORMAT = 3 };

void import_checkpoint_encode(const struct import_checkpoint *checkpoint, struct buf *out)
{
    put_u8(out, FORMAT);
    put_u64(out, checkpoint->follower_of);
    put_u64(out, checkpoint->positions);
    put_varint(out, (uint64_t)checkpoint->saved_at_ms);
    put_u8(out, checkpoint->has_losses);
    put_u8(out, checkpoint->is_verified);
    put_varint(out, checkpoint->empty_count);
    for (size_t i = 0; i < checkpoint->streams.count; i++) {
        const struct stream_progress *stream = &checkpoint->streams.items[i];
        put_u64(out, stream->slots_hash);
        put_sized(out, bytes_of_string(stream->position.id));
        put_varint(out, stream->has_stale_keys ? STREAM_OFFSET_NONE : stream->position.offset);
        put_varint(out, stream->db);
        put_varint(out, (uint64_t)stream->current_at_ms);
        put_u64(out, stream->run_hash);
    }
}

void import_checkpoint_decode(struct import_checkpoint *checkpoint, struct bytes bytes)
{
    struct reader reader = reader_of(bytes);
    uint8_t format = get_u8(&reader);
    bool is_known = format == FORMAT || format == FORMAT_WITHOUT_RUNS;
    checkpoint->follower_of = get_u64(&reader);
    checkpoint->positions = get_u64(&reader);
    checkpoint->saved_at_ms = (int64_t)get_varint(&reader);
    checkpoint->has_losses = get_u8(&reader) != 0;
    checkpoint->is_verified = get_u8(&reader) != 0;
    checkpoint->empty_count = get_varint(&reader);
    checkpoint->streams.count = 0;
    while (reader_left(&reader) > 0) {
        struct stream_progress stream = {.slots_hash = get_u64(&reader)};
        struct bytes id = get_sized(&reader, REPLICATION_ID_BYTES);
        if (id.size > 0) {
            memcpy(stream.position.id, id.data, id.size);
        }
        stream.position.offset = get_varint(&reader);
        stream.db = (uint32_t)get_varint(&reader);
        stream.current_at_ms = (int64_t)get_varint(&reader);
        stream.run_hash = format == FORMAT ? get_u64(&reader) : 0;
        ARRAY_PUSH(&checkpoint->streams, stream);
    }
    if (!is_known || reader.failed) {
        ARRAY_DEINIT(&checkpoint->streams);
        *checkpoint = (struct import_checkpoint){0};
    }
}
