/* Commands of the log, packed. Pure. */
#include "shardkv/machine/kv_command.h"

#include "base/assert.h"
#include "base/codec.h"
#include "proto/command.h"
#include "proto/limits.h"

static bool is_config(enum kv_command_kind kind)
{
    return kind == KV_COMMAND_CONFIG || kind == KV_COMMAND_CONFIG_ON ||
           kind == KV_COMMAND_CONFIG_SKIP;
}

static bool has_fence(enum kv_command_kind kind)
{
    return !is_config(kind) && kind != KV_COMMAND_EXPIRE && kind != KV_COMMAND_NUMBER_DELETES &&
           kind != KV_COMMAND_TIME && kind != KV_COMMAND_REMOVE_ENDED &&
           kind != KV_COMMAND_PRUNE_ENDS;
}

static bool is_install(enum kv_command_kind kind)
{
    return kind == KV_COMMAND_INSTALL || kind == KV_COMMAND_INSTALL_CLOCK;
}

static bool is_chunk(enum kv_command_kind kind)
{
    return kind == KV_COMMAND_CHUNK || kind == KV_COMMAND_CHUNK_SST;
}

static bool is_of_pin(uint8_t kind)
{
    return kind >= KV_COMMAND_PIN && kind <= KV_COMMAND_UNPIN;
}

static bool has_generation(enum kv_command_kind kind)
{
    return is_chunk(kind) || is_install(kind) || kind == KV_COMMAND_PULL_LIVE ||
           kind == KV_COMMAND_CHANGES || kind == KV_COMMAND_PULL_BEHIND ||
           kind == KV_COMMAND_PULL_ANEW || is_of_pin((uint8_t)kind) || kind == KV_COMMAND_HISTORY;
}

/* The group that the shard goes to. */
static bool has_group(enum kv_command_kind kind)
{
    return kind == KV_COMMAND_DROP || kind == KV_COMMAND_RELEASE || kind == KV_COMMAND_NOTE ||
           kind == KV_COMMAND_HAND_OVER || kind == KV_COMMAND_HAND_OVER_ENDS ||
           kind == KV_COMMAND_HAND_OVER_PARTS || kind == KV_COMMAND_HAND_OVER_REQUESTS ||
           kind == KV_COMMAND_HAND_OVER_LARGE || kind == KV_COMMAND_FORGET;
}

static bool has_until(enum kv_command_kind kind)
{
    return kind == KV_COMMAND_TAKE_BACK || kind == KV_COMMAND_FORGET ||
           kind == KV_COMMAND_PULL_BEHIND || kv_command_is_fill(kind);
}

static bool has_only_rows(enum kv_command_kind kind)
{
    return kind == KV_COMMAND_JUDGE || kind == KV_COMMAND_HISTORY ||
           kind == KV_COMMAND_DROP_STALE_ENDS || kind == KV_COMMAND_RECOVERY_VERDICTS;
}

static void put_sums(struct buf *out, const struct kv_sums *sums)
{
    put_varint(out, sums->rows);
    put_varint(out, sums->bytes);
    put_u64(out, sums->checksum);
}

static struct kv_sums get_sums(struct reader *reader)
{
    struct kv_sums sums;
    sums.rows = get_varint(reader);
    sums.bytes = get_varint(reader);
    sums.checksum = get_u64(reader);
    return sums;
}

static void put_sample(struct buf *out, const struct key_sample *sample)
{
    put_u8(out, (uint8_t)sample->state);
    put_varint(out, sample->sums.rows);
    put_u64(out, sample->sums.checksum);
}

static struct key_sample get_sample(struct reader *reader)
{
    uint8_t state = get_u8(reader);
    struct key_sample sample = {.state = (enum key_sample_state)state};
    sample.sums.rows = get_varint(reader);
    sample.sums.checksum = get_u64(reader);
    reader->failed = reader->failed || state > KEY_SAMPLE_MISMATCH;
    return sample;
}

/* A sample that is OFF is left out, which gives the encoding of older versions. */
static void put_last_sample(struct buf *out, const struct key_sample *sample)
{
    if (sample->state != KEY_SAMPLE_OFF) {
        put_sample(out, sample);
    }
}

static struct key_sample get_last_sample(struct reader *reader)
{
    return !reader->failed && reader_left(reader) > 0 ? get_sample(reader) : (struct key_sample){0};
}

void kv_judgement_encode(const struct kv_judgement *judgement, struct buf *out)
{
    put_varint(out, judgement->mark_index);
    put_varint(out, judgement->time_ms);
    put_varint(out, judgement->replica_id);
    put_sums(out, &judgement->all);
    put_u8(out, judgement->has_keys ? 1 : 0);
    put_sums(out, &judgement->keys);
    put_varint(out, judgement->differing_count);
    for (uint32_t i = 0; i < judgement->differing_count; i++) {
        put_varint(out, judgement->differing[i]);
    }
    put_last_sample(out, &judgement->sample);
}

int kv_judgement_decode(struct bytes bytes, struct kv_judgement *out)
{
    struct reader reader = reader_of(bytes);
    out->mark_index = get_varint(&reader);
    out->time_ms = get_varint(&reader);
    out->replica_id = get_varint(&reader);
    out->all = get_sums(&reader);
    out->has_keys = get_u8(&reader) != 0;
    out->keys = get_sums(&reader);
    uint64_t count = get_varint(&reader);
    if (reader.failed || count > KV_DIFFERING_MAX) {
        return ERR_PROTOCOL;
    }
    out->differing_count = (uint32_t)count;
    for (uint32_t i = 0; i < out->differing_count; i++) {
        out->differing[i] = get_varint(&reader);
    }
    out->sample = get_last_sample(&reader);
    return reader_done(&reader) ? 0 : ERR_PROTOCOL;
}

void kv_verdict_encode(const struct kv_verdict *verdict, struct buf *out)
{
    put_u8(out, (uint8_t)verdict->kind);
    put_u32(out, verdict->shard);
    put_varint(out, verdict->number);
    put_varint(out, verdict->peer_group);
    put_varint(out, verdict->until);
}

bool kv_verdict_next(struct reader *reader, struct kv_verdict *out)
{
    uint8_t kind = get_u8(reader);
    out->kind = (enum kv_verdict_kind)kind;
    out->shard = get_u32(reader);
    out->number = get_varint(reader);
    out->peer_group = get_varint(reader);
    out->until = get_varint(reader);
    return !reader->failed && kind >= KV_VERDICT_CURRENT && kind <= KV_VERDICT_RETURN;
}

static void put_chunk(struct buf *out, const struct kv_command *command)
{
    put_sized(out, command->after_row);
    put_sized(out, command->last_row);
    put_u8(out, command->end ? 1 : 0);
    if (command->kind == KV_COMMAND_CHUNK) {
        put_sized(out, command->rows);
        return;
    }
    put_varint(out, command->row_count);
    put_varint(out, command->row_bytes);
    put_u64(out, command->checksum);
    put_sized(out, command->expiries);
    buf_append_bytes(out, command->rows);
}

static void get_chunk(struct reader *reader, struct kv_command *out)
{
    out->after_row = get_sized(reader, MOVE_ROW_KEY_BYTES_MAX);
    out->last_row = get_sized(reader, MOVE_ROW_KEY_BYTES_MAX);
    out->end = get_u8(reader) != 0;
    if (out->kind == KV_COMMAND_CHUNK) {
        out->rows = get_sized(reader, MOVE_ROWS_BYTES_MAX);
        return;
    }
    out->row_count = get_varint(reader);
    out->row_bytes = get_varint(reader);
    out->checksum = get_u64(reader);
    out->expiries = get_sized(reader, MESSAGE_BYTES_MAX);
    out->rows = get_bytes(reader, reader_left(reader));
}

void kv_command_encode(const struct kv_command *command, struct buf *out)
{
    ASSERT(command->kind != KV_COMMAND_BLOCK);
    if (is_config(command->kind) && command->clock_us != 0) {
        put_u8(out, KV_COMMAND_CLOCK_PREFIX);
        put_varint(out, command->clock_us);
    }
    put_u8(out, (uint8_t)command->kind);
    if (is_config(command->kind)) {
        put_varint(out, command->number);
        buf_append_bytes(out, command->config);
        return;
    }
    put_varint(out, command->shard);
    if (has_fence(command->kind)) {
        put_varint(out, command->number);
    }
    if (has_generation(command->kind)) {
        put_varint(out, command->generation);
    }
    if (is_chunk(command->kind)) {
        put_chunk(out, command);
    } else if (is_install(command->kind)) {
        put_varint(out, command->row_count);
        put_varint(out, command->row_bytes);
        put_u64(out, command->checksum);
    } else if (has_group(command->kind)) {
        put_varint(out, command->group);
    } else if (command->kind == KV_COMMAND_PIN) {
        put_u64(out, command->user);
    } else if (command->kind == KV_COMMAND_CHANGES) {
        put_varint(out, command->noted_to);
        put_varint(out, command->until);
        put_sized(out, command->rows);
    } else if (has_only_rows(command->kind)) {
        put_sized(out, command->rows);
    }
    if (command->kind == KV_COMMAND_INSTALL_CLOCK) {
        put_u8(out, command->has_clock ? 1 : 0);
        put_u64(out, command->clock_offset_ms);
    }
    if (is_install(command->kind)) {
        put_last_sample(out, &command->sample);
    }
    if (has_until(command->kind)) {
        put_varint(out, command->until);
    }
    if (command->kind == KV_COMMAND_FILL_SAMPLED) {
        put_sample(out, &command->sample);
    }
    if (kv_command_is_fill(command->kind)) {
        put_varint(out, command->row_count);
        buf_append_bytes(out, command->rows);
    }
}

static bool is_known(uint8_t kind)
{
    return (kind >= KV_COMMAND_CONFIG && kind <= KV_COMMAND_HOLD) || is_of_pin(kind) ||
           (kind >= KV_COMMAND_RELEASE && kind <= KV_COMMAND_CHANGES) ||
           (kind >= KV_COMMAND_NUMBER_DELETES && kind <= KV_COMMAND_HAND_OVER_ENDS) ||
           (kind >= KV_COMMAND_INSTALL_CLOCK && kind <= KV_COMMAND_DROP_STALE_ENDS) ||
           kind == KV_COMMAND_RAISE_VERSIONS || kind == KV_COMMAND_RECOVERED ||
           kind == KV_COMMAND_RECOVERY_BEGIN || kind == KV_COMMAND_RECOVERY_VERDICTS ||
           kind == KV_COMMAND_EXPIRE_REQUESTS || kind == KV_COMMAND_HAND_OVER_REQUESTS ||
           kind == KV_COMMAND_HAND_OVER_LARGE || kind == KV_COMMAND_KEEP ||
           kind == KV_COMMAND_HAND_OVER_PARTS || is_config((enum kv_command_kind)kind) ||
           kind == KV_COMMAND_SHORT_STEP || kind == KV_COMMAND_FILL ||
           kind == KV_COMMAND_CHUNK_SST || kind == KV_COMMAND_INHERIT || kind == KV_COMMAND_SWEEP ||
           (kind >= KV_COMMAND_SAMPLE_ENABLE && kind <= KV_COMMAND_FILL_SAMPLED) ||
           (kind >= KV_COMMAND_FORGET && kind <= KV_COMMAND_PULL_ANEW);
}

int kv_command_decode(struct bytes payload, struct kv_command *out)
{
    struct reader reader = reader_of(payload);
    uint8_t kind = get_u8(&reader);
    *out = (struct kv_command){0};
    if (kind == KV_COMMAND_CLOCK_PREFIX) {
        out->clock_us = get_varint(&reader);
        kind = get_u8(&reader);
        if (out->clock_us == 0 || !is_config((enum kv_command_kind)kind)) {
            return ERR_PROTOCOL;
        }
    }
    if (reader.failed) {
        return ERR_PROTOCOL;
    }
    out->kind = (enum kv_command_kind)kind;
    if (kind == KV_COMMAND_BLOCK) {
        return 0;
    }
    if (!is_known(kind)) {
        return ERR_UNSUPPORTED;
    }
    if (is_config(out->kind)) {
        out->number = get_varint(&reader);
        out->config = get_bytes(&reader, reader_left(&reader));
        return reader.failed ? ERR_PROTOCOL : 0;
    }
    uint64_t shard = get_varint(&reader);
    out->shard = shard < SHARD_COUNT_MAX ? (uint32_t)shard : SHARD_COUNT_MAX;
    out->number = has_fence(out->kind) ? get_varint(&reader) : 0;
    out->generation = has_generation(out->kind) ? get_varint(&reader) : 0;
    if (is_chunk(out->kind)) {
        get_chunk(&reader, out);
    } else if (is_install(out->kind)) {
        out->row_count = get_varint(&reader);
        out->row_bytes = get_varint(&reader);
        out->checksum = get_u64(&reader);
    } else if (has_group(out->kind)) {
        out->group = get_varint(&reader);
    } else if (kind == KV_COMMAND_PIN) {
        out->user = get_u64(&reader);
    } else if (kind == KV_COMMAND_CHANGES) {
        out->noted_to = get_varint(&reader);
        out->until = get_varint(&reader);
        out->rows = get_sized(&reader, MOVE_ROWS_BYTES_MAX);
    } else if (has_only_rows(out->kind)) {
        out->rows = get_sized(&reader, MOVE_ROWS_BYTES_MAX);
    }
    if (kind == KV_COMMAND_INSTALL_CLOCK) {
        out->has_clock = get_u8(&reader) != 0;
        out->clock_offset_ms = get_u64(&reader);
    }
    if (is_install(out->kind)) {
        out->sample = get_last_sample(&reader);
    }
    out->until = has_until(out->kind) ? get_varint(&reader) : out->until;
    if (kind == KV_COMMAND_FILL_SAMPLED) {
        out->sample = get_sample(&reader);
    }
    if (kv_command_is_fill(kind)) {
        out->row_count = get_varint(&reader);
        out->rows = get_bytes(&reader, reader_left(&reader));
    }
    return reader_done(&reader) ? 0 : ERR_PROTOCOL;
}

int kv_command_result(struct bytes result)
{
    struct reader reader = reader_of(result);
    uint64_t code = get_varint(&reader);
    if (!reader_done(&reader) || code > UINT32_MAX) {
        return ERR_PROTOCOL;
    }
    return err_from_wire((unsigned)code);
}
