/* Shard records and pending drops: encoding and small questions. Pure. */
#include "shardkv/machine/shard_record.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/mutant.h"
#include "shardkv/machine/keys.h"
#include "shardkv/machine/ranges/range_config.h"
#include "shardkv/machine/ranges/tombstones.h"

#include <string.h>

enum { RECORD_VERSION = 1 };

/* After its fixed fields a record has extensions: pairs of a u8 tag and a varint, for each value
 * that is not 0. To add a field, add a tag here and a line to each of the next two functions. */
enum extension_tag {
    TAG_SAMPLE_STATE,
    TAG_SAMPLE_ROWS,
    TAG_SAMPLE_CHECKSUM,
    TAG_REQUESTS_EXPIRED,
    TAG_REQUESTS_LAST,
    TAG_REQUESTS_REPLACED,
    TAG_REQUESTS_DUE_MS,
    TAG_SUSPECT,
    TAG_OTHER_BOUNDS,
    TAG_INHERIT_PARTNER,
    TAG_INHERIT_PHASE,
    TAG_INHERIT_LAST_REQUEST,
    TAG_COUNT,
    /* These are followed by sized bytes. */
    TAG_BOUNDS = 0x80,
    TAG_INHERIT_CURSOR,
    TAG_TOMBSTONES,
    TAG_DELETE_INTENTS,
};

static void extensions_from_record(const struct shard_record *record, uint64_t values[TAG_COUNT])
{
    values[TAG_SAMPLE_STATE] = record->sample.state;
    values[TAG_SAMPLE_ROWS] = record->sample.sums.rows;
    values[TAG_SAMPLE_CHECKSUM] = record->sample.sums.checksum;
    values[TAG_REQUESTS_EXPIRED] = record->requests.expired;
    values[TAG_REQUESTS_LAST] = record->requests.last;
    values[TAG_REQUESTS_REPLACED] = record->requests.replaced;
    values[TAG_REQUESTS_DUE_MS] = record->requests.due_ms;
    values[TAG_SUSPECT] = record->is_suspect;
    values[TAG_OTHER_BOUNDS] = record->has_other_bounds;
    values[TAG_INHERIT_PARTNER] = record->inheritance.partner;
    values[TAG_INHERIT_PHASE] = record->inheritance.phase;
    values[TAG_INHERIT_LAST_REQUEST] = record->inheritance.last_request;
}

/* False if a value is out of range. */
static bool extensions_to_record(const uint64_t values[TAG_COUNT], struct shard_record *record)
{
    record->sample.state = (enum key_sample_state)values[TAG_SAMPLE_STATE];
    record->sample.sums.rows = values[TAG_SAMPLE_ROWS];
    record->sample.sums.checksum = values[TAG_SAMPLE_CHECKSUM];
    record->requests.expired = values[TAG_REQUESTS_EXPIRED];
    record->requests.last = values[TAG_REQUESTS_LAST];
    record->requests.replaced = values[TAG_REQUESTS_REPLACED];
    record->requests.due_ms = values[TAG_REQUESTS_DUE_MS];
    record->is_suspect = values[TAG_SUSPECT] != 0;
    record->has_other_bounds = values[TAG_OTHER_BOUNDS] != 0;
    record->inheritance.partner = (uint32_t)values[TAG_INHERIT_PARTNER];
    record->inheritance.phase = (enum inherit_phase)values[TAG_INHERIT_PHASE];
    record->inheritance.last_request = values[TAG_INHERIT_LAST_REQUEST];
    return values[TAG_SAMPLE_STATE] <= KEY_SAMPLE_MISMATCH &&
           values[TAG_INHERIT_PARTNER] < SHARD_COUNT_MAX &&
           values[TAG_INHERIT_PHASE] <= INHERIT_REQUESTS;
}

static bool has_extensions(const uint64_t values[TAG_COUNT])
{
    uint64_t any = 0;
    for (size_t tag = 0; tag < TAG_COUNT; tag++) {
        any |= values[tag];
    }
    return any != 0;
}

static void put_extensions(const uint64_t values[TAG_COUNT], struct buf *out)
{
    for (size_t tag = 0; tag < TAG_COUNT; tag++) {
        if (values[tag] != 0) {
            put_u8(out, (uint8_t)tag);
            put_varint(out, values[tag]);
        }
    }
}

static void put_blob_extension(enum extension_tag tag, const struct blob *value, struct buf *out)
{
    if (value != NULL) {
        put_u8(out, (uint8_t)tag);
        put_sized(out, blob_view(value));
    }
}

static struct blob *get_bounds(struct reader *reader)
{
    struct reader packed = reader_of(get_sized(reader, reader_left(reader)));
    struct key_interval keys = key_interval_get(&packed);
    reader->failed = reader->failed || !reader_done(&packed);
    return shard_bounds_create(keys);
}

static struct blob *get_tombstones(struct reader *reader)
{
    struct bytes packed = get_sized(reader, reader_left(reader));
    struct reader list = reader_of(packed);
    for (struct tombstone item; tombstones_next(&list, &item);) {
    }
    reader->failed = reader->failed || list.failed || packed.size == 0;
    return blob_copy(packed);
}

static bool get_extensions(struct reader *reader, struct shard_record *out)
{
    uint64_t values[TAG_COUNT] = {0};
    while (!reader->failed && reader_left(reader) > 0) {
        uint8_t tag = get_u8(reader);
        if (tag < TAG_COUNT) {
            values[tag] = get_varint(reader);
        } else if (tag == TAG_BOUNDS && out->bounds == NULL) {
            out->bounds = get_bounds(reader);
        } else if (tag == TAG_INHERIT_CURSOR && out->inheritance.cursor == NULL) {
            out->inheritance.cursor = blob_copy(get_sized(reader, STORE_KEY_BYTES_MAX));
        } else if (tag == TAG_TOMBSTONES && out->tombstones == NULL) {
            out->tombstones = get_tombstones(reader);
        } else if (tag == TAG_DELETE_INTENTS && out->delete_intents == NULL) {
            out->delete_intents = get_tombstones(reader);
        } else {
            return false;
        }
    }
    return extensions_to_record(values, out);
}

void shard_record_encode(const struct shard_record *record, struct buf *out)
{
    put_u8(out, RECORD_VERSION);
    put_u8(out, (uint8_t)record->state);
    put_varint(out, record->number);
    put_varint(out, record->peer_group);
    put_varint(out, record->version);
    put_varint(out, record->session_count);
    put_u64(out, record->expire_from);
    put_varint(out, record->frozen_ms);
    put_varint(out, record->generation);
    put_u8(out, record->clearing ? 1 : 0);
    put_u8(out, record->complete ? 1 : 0);
    put_varint(out, record->rows);
    put_varint(out, record->bytes);
    put_u64(out, record->checksum);
    put_sized(out, shard_record_last_row(record));
    uint64_t extensions[TAG_COUNT];
    extensions_from_record(record, extensions);
    bool ahead = record->ahead_number != 0 || has_extensions(extensions) || record->bounds != NULL;
    bool expires = ahead || record->clock_ahead_ms != 0 || record->first_end_ms != 0;
    if (record->noted_from != 0 || record->live || record->noted_to != 0 ||
        expires) { /* else as the first release has it */
        put_varint(out, record->noted_from);
        put_u8(out, record->live ? 1 : 0);
        put_varint(out, record->noted_to);
    }
    if (expires) {
        put_varint(out, record->clock_ahead_ms);
        put_varint(out, record->first_end_ms);
    }
    if (ahead) {
        put_varint(out, record->ahead_number);
        put_varint(out, record->ahead_group);
    }
    put_extensions(extensions, out);
    put_blob_extension(TAG_BOUNDS, record->bounds, out);
    put_blob_extension(TAG_INHERIT_CURSOR, record->inheritance.cursor, out);
    put_blob_extension(TAG_TOMBSTONES, record->tombstones, out);
    put_blob_extension(TAG_DELETE_INTENTS, record->delete_intents, out);
}

int shard_record_decode(struct bytes bytes, struct shard_record *out)
{
    struct reader reader = reader_of(bytes);
    uint8_t version = get_u8(&reader);
    uint8_t state = get_u8(&reader);
    *out = (struct shard_record){.state = (enum shard_state)state};
    out->number = get_varint(&reader);
    out->peer_group = get_varint(&reader);
    out->version = get_varint(&reader);
    out->session_count = get_varint(&reader);
    out->expire_from = get_u64(&reader);
    out->frozen_ms = get_varint(&reader);
    out->generation = get_varint(&reader);
    uint8_t clearing = get_u8(&reader);
    uint8_t complete = get_u8(&reader);
    out->rows = get_varint(&reader);
    out->bytes = get_varint(&reader);
    out->checksum = get_u64(&reader);
    struct bytes last_row = get_sized(&reader, MOVE_ROW_KEY_BYTES_MAX);
    uint8_t live = 0;
    if (!reader.failed && reader_left(&reader) > 0) {
        out->noted_from = get_varint(&reader);
        live = get_u8(&reader);
        out->noted_to = get_varint(&reader);
    }
    if (!reader.failed && reader_left(&reader) > 0) {
        out->clock_ahead_ms = get_varint(&reader);
        out->first_end_ms = get_varint(&reader);
    }
    if (!reader.failed && reader_left(&reader) > 0) {
        out->ahead_number = get_varint(&reader);
        out->ahead_group = get_varint(&reader);
    }
    reader.failed = !get_extensions(&reader, out) || reader.failed;
    if (!reader_done(&reader) || version != RECORD_VERSION || state > SHARD_DROPPING ||
        clearing > 1 || complete > 1 || live > 1) {
        shard_record_clear(out);
        return ERR_CORRUPT;
    }
    out->clearing = clearing == 1;
    out->complete = complete == 1;
    out->live = live == 1;
    out->last_row = last_row.size == 0 ? NULL : blob_copy(last_row);
    return 0;
}

void shard_record_copy(struct shard_record *to, const struct shard_record *from)
{
    *to = *from;
    to->last_row = blob_ref(from->last_row);
    to->bounds = blob_ref(from->bounds);
    to->inheritance.cursor = blob_ref(from->inheritance.cursor);
    to->tombstones = blob_ref(from->tombstones);
    to->delete_intents = blob_ref(from->delete_intents);
}

void shard_record_clear(struct shard_record *record)
{
    blob_unref(record->last_row);
    blob_unref(record->bounds);
    blob_unref(record->inheritance.cursor);
    blob_unref(record->tombstones);
    blob_unref(record->delete_intents);
    *record = (struct shard_record){0};
}

void shard_record_freeze(struct shard_record *record)
{
    if (record->state == SHARD_SERVING && record->clearing) {
        record->noted_to = 1;
    }
    record->state = SHARD_FROZEN;
}

void shard_record_restart(struct shard_record *record)
{
    record->generation++;
    record->complete = false;
    record->rows = 0;
    record->bytes = 0;
    record->checksum = 0;
    record->version = 0;
    record->session_count = 0;
    record->requests = (struct request_queue){0};
    record->live = false;
    record->noted_to = 0;
    record->clock_ahead_ms = 0;
    record->first_end_ms = 0;
    tombstones_clear(&record->tombstones);
    tombstones_clear(&record->delete_intents);
    blob_unref(record->last_row);
    record->last_row = NULL;
}

void shard_record_set_last_row(struct shard_record *record, struct bytes row)
{
    blob_unref(record->last_row);
    record->last_row = row.size == 0 ? NULL : blob_copy(row);
}

struct bytes shard_record_last_row(const struct shard_record *record)
{
    return record->last_row == NULL ? BYTES_EMPTY : blob_view(record->last_row);
}

struct bytes shard_record_keys_end(void)
{
    /* The session of client 0, which no client is. */
    static const uint8_t end[9] = {KEY_SPACE_SESSION};
    return bytes_of(end, sizeof(end));
}

struct bytes request_row_key(uint64_t number, uint8_t out[REQUEST_ROW_KEY_BYTES])
{
    struct bytes prefix = shard_record_keys_end();
    memcpy(out, prefix.data, prefix.size);
    store_u64_be(out + prefix.size, number);
    return bytes_of(out, REQUEST_ROW_KEY_BYTES);
}

uint64_t request_row_number(struct bytes row_key)
{
    struct bytes prefix = shard_record_keys_end();
    bool matches = row_key.size == REQUEST_ROW_KEY_BYTES &&
                   memcmp(row_key.data, prefix.data, prefix.size) == 0;
    return matches ? load_u64_be(row_key.data + prefix.size) : 0;
}

int shard_record_serves(const struct shard_record *record)
{
    switch (record->state) {
    case SHARD_SERVING:
        return record->is_suspect || record->has_other_bounds ? ERR_SHARD_MOVING : 0;
    case SHARD_PULLING:
        if (MUTANT(serves_before_install)) {
            return 0;
        }
        return shard_record_is_ahead(record) ? ERR_WRONG_GROUP : ERR_SHARD_MOVING;
    case SHARD_ABSENT:
    case SHARD_FROZEN:
    case SHARD_DROPPING:
        return MUTANT(serves_after_freeze) && record->state == SHARD_FROZEN ? 0 : ERR_WRONG_GROUP;
    }
    UNREACHABLE();
}

bool shard_record_is_settled(const struct shard_record *record)
{
    switch (record->state) {
    case SHARD_ABSENT:
        return true;
    case SHARD_SERVING:
    case SHARD_FROZEN:
        return record->peer_group == 0;
    case SHARD_PULLING:
        return shard_record_is_ahead(record) ||
               (shard_record_is_given_up(record) && !record->clearing);
    case SHARD_DROPPING:
        return false;
    }
    UNREACHABLE();
}

bool shard_record_lets_take(const struct shard_record *record, const struct config *config,
                            uint32_t shard, uint64_t group)
{
    const struct config_job *job = config_find_job(config, shard);
    bool comes = config->owners[shard] == group || (job != NULL && job->to == group);
    bool goes_on = !comes && config_find_group(config, group) != NULL;
    return shard_record_is_settled(record) || (shard_record_is_given_away(record) && goes_on) ||
           config_repairs_copy(config, group, shard, record);
}

void pending_source_encode(const struct config_group *group, struct buf *out)
{
    put_varint(out, group->id);
    put_varint(out, group->replica_count);
    for (uint32_t i = 0; i < group->replica_count; i++) {
        put_varint(out, group->replicas[i].id);
        put_sized(out, bytes_of_string(group->replicas[i].address));
    }
}

int pending_source_decode(struct bytes bytes, struct config_group *out)
{
    struct reader reader = reader_of(bytes);
    memset(out, 0, sizeof(*out));
    out->id = get_varint(&reader);
    uint64_t count = get_varint(&reader);
    if (count > GROUP_REPLICAS_MAX) {
        return ERR_CORRUPT;
    }
    out->replica_count = (uint32_t)count;
    for (uint32_t i = 0; i < out->replica_count; i++) {
        out->replicas[i].id = get_varint(&reader);
        struct bytes address = get_sized(&reader, ADDRESS_BYTES_MAX - 1);
        memcpy(out->replicas[i].address, address.size == 0 ? "" : (const char *)address.data,
               address.size);
    }
    return reader_done(&reader) ? 0 : ERR_CORRUPT;
}
