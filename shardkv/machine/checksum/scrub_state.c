/* See scrub_state.h. */
#include "shardkv/machine/checksum/scrub_state.h"

#include "base/codec.h"

enum { STATE_VERSION = 1, AGREED_VERSION = 1 };

void scrub_state_encode(const struct scrub_state *state, struct buf *out)
{
    put_u8(out, STATE_VERSION);
    put_varint(out, state->round_ms);
    put_varint(out, state->finished_ms);
    put_u8(out, state->running ? 1 : 0);
    put_varint(out, state->next_shard);
    put_varint(out, state->mark_index);
    put_varint(out, state->mark_shard);
    put_varint(out, state->mark_number);
    put_varint(out, state->mark_version);
    put_varint(out, state->difference_count);
    for (uint32_t i = 0; i < state->difference_count; i++) {
        put_varint(out, state->differences[i].shard);
        put_varint(out, state->differences[i].replica_id);
    }
    if (state->samples_enabled) { /* older versions cannot read this */
        put_u8(out, 1);
    }
}

static uint32_t get_shard(struct reader *reader)
{
    uint64_t shard = get_varint(reader);
    reader->failed = reader->failed || shard > SHARD_COUNT_MAX;
    return reader->failed ? 0 : (uint32_t)shard;
}

int scrub_state_decode(struct bytes bytes, struct scrub_state *out)
{
    struct reader reader = reader_of(bytes);
    uint8_t version = get_u8(&reader);
    *out = (struct scrub_state){0};
    out->round_ms = get_varint(&reader);
    out->finished_ms = get_varint(&reader);
    out->running = get_u8(&reader) != 0;
    out->next_shard = get_shard(&reader);
    out->mark_index = get_varint(&reader);
    out->mark_shard = get_shard(&reader);
    out->mark_number = get_varint(&reader);
    out->mark_version = get_varint(&reader);
    uint64_t count = get_varint(&reader);
    for (uint64_t i = 0; i < count && count <= SCRUB_DIFFERENCES_MAX && !reader.failed; i++) {
        out->differences[i].shard = get_shard(&reader);
        out->differences[i].replica_id = get_varint(&reader);
    }
    out->samples_enabled = !reader.failed && reader_left(&reader) > 0 && get_u8(&reader) != 0;
    if (!reader_done(&reader) || version != STATE_VERSION || count > SCRUB_DIFFERENCES_MAX) {
        *out = (struct scrub_state){0};
        return ERR_CORRUPT;
    }
    out->difference_count = (uint32_t)count;
    return 0;
}

bool scrub_state_differs(const struct scrub_state *state, uint32_t shard, uint64_t replica_id)
{
    for (uint32_t i = 0; i < state->difference_count; i++) {
        if (state->differences[i].shard == shard &&
            state->differences[i].replica_id == replica_id) {
            return true;
        }
    }
    return false;
}

void scrub_state_set_differences(struct scrub_state *state, uint32_t shard,
                                 const uint64_t *replica_ids, uint32_t count)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < state->difference_count; i++) {
        if (state->differences[i].shard != shard) {
            state->differences[kept++] = state->differences[i];
        }
    }
    for (uint32_t i = 0; i < count && kept < SCRUB_DIFFERENCES_MAX; i++) {
        state->differences[kept++] = (struct scrub_difference){shard, replica_ids[i]};
    }
    state->difference_count = kept;
}

void agreed_rows_encode(const struct agreed_rows *agreed, struct buf *out)
{
    put_u8(out, AGREED_VERSION);
    put_varint(out, agreed->number);
    put_varint(out, agreed->version);
    put_varint(out, agreed->keys.rows);
    put_varint(out, agreed->keys.bytes);
    put_u64(out, agreed->keys.checksum);
}

int agreed_rows_decode(struct bytes bytes, struct agreed_rows *out)
{
    struct reader reader = reader_of(bytes);
    uint8_t version = get_u8(&reader);
    out->number = get_varint(&reader);
    out->version = get_varint(&reader);
    out->keys.rows = get_varint(&reader);
    out->keys.bytes = get_varint(&reader);
    out->keys.checksum = get_u64(&reader);
    return reader_done(&reader) && version == AGREED_VERSION ? 0 : ERR_CORRUPT;
}
