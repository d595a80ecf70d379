/* Kv.Scan's and Kv.Hold's messages: see messages.h.
 *
 * Thread: any; no state. Rows of a decoded response are views into its bytes, in one array that the
 * decoder gives. */
#include "proto/messages/messages_parts.h"

#include "base/assert.h"
#include "base/codec.h"
#include <stdlib.h>
#include <string.h>

void msg_scan_request_encode(const struct msg_scan_request *message, struct buf *out)
{
    shardkv_v1_ScanRequest pb = shardkv_v1_ScanRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.shard = message->shard;
    pb.rows_max = message->rows_max;
    pb.bytes_max = message->bytes_max;
    pb.keys_only = message->keys_only;
    wire_put_bytes(&pb.after_key, &message->after_key);
    wire_put_bytes(&pb.start_key, &message->start_key);
    wire_put_bytes(&pb.before_key, &message->before_key);
    wire_put_bytes(&pb.prefix, &message->prefix);
    pb.backward = message->backward;
    pb.moment = message->moment;
    pb.known_version = message->known_version;
    wire_put_bytes(&pb.shards, &message->shards);
    wire_encode(shardkv_v1_ScanRequest_fields, &pb, out);
}

int msg_scan_request_decode(struct bytes bytes, struct msg_scan_request *out)
{
    shardkv_v1_ScanRequest pb = shardkv_v1_ScanRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes after_key;
    struct wire_bytes start_key;
    struct wire_bytes before_key;
    struct wire_bytes prefix;
    struct wire_bytes shards;
    wire_bind_bytes(&pb.shards, &shards, &decoder, SHARD_COUNT_MAX / 8);
    wire_bind_bytes(&pb.after_key, &after_key, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.start_key, &start_key, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.before_key, &before_key, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.prefix, &prefix, &decoder, KEY_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_ScanRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->shard = pb.shard;
    out->after_key = after_key.view;
    out->start_key = start_key.view;
    out->rows_max = pb.rows_max;
    out->bytes_max = pb.bytes_max;
    out->keys_only = pb.keys_only;
    out->before_key = before_key.view;
    out->prefix = prefix.view;
    out->backward = pb.backward;
    out->moment = pb.moment;
    out->known_version = pb.known_version;
    out->shards = shards.view;
    return 0;
}

/* Rows are many and small: nanopb, which looks up each of their fields, would take longer than all else that a scan
 * does. So the usual form of one is written and read here: its fields by their numbers, and empty ones left out. */
enum {
    RESPONSE_HEADER = shardkv_v1_ScanResponse_header_tag << 3 | PB_WT_STRING,
    ROW_IN_RESPONSE = shardkv_v1_ScanResponse_rows_tag << 3 | PB_WT_STRING,
    ROW_KEY = shardkv_v1_ScanRow_key_tag << 3 | PB_WT_STRING,
    ROW_VERSION = shardkv_v1_ScanRow_version_tag << 3 | PB_WT_VARINT,
    ROW_VALUE = shardkv_v1_ScanRow_value_tag << 3 | PB_WT_STRING,
    ROW_TTL = shardkv_v1_ScanRow_ttl_ms_tag << 3 | PB_WT_VARINT,
    /* tags, sizes, numbers; and the row's own tag before its size */
    ROW_HEAD_BYTES_MAX = 4 + 3 * 5 + 2 * 10,
};
static_assert((int)ROW_TTL < 128 && (int)ROW_IN_RESPONSE < 128, "a tag is one byte");

static uint8_t *write_varint(uint8_t *at, uint64_t value)
{
    while (value >= 0x80) {
        *at++ = (uint8_t)value | 0x80;
        value >>= 7;
    }
    *at++ = (uint8_t)value;
    return at;
}

static size_t varint_bytes(uint64_t value)
{
    return (size_t)(63 - __builtin_clzll(value | 1)) / 7 + 1;
}

static uint8_t *write_field(uint8_t *at, uint8_t tag, struct bytes bytes)
{
    if (bytes.size > 0) {
        *at++ = tag;
        at = write_varint(at, bytes.size);
        memcpy(at, bytes.data, bytes.size);
        at += bytes.size;
    }
    return at;
}

static uint8_t *write_number(uint8_t *at, uint8_t tag, uint64_t value)
{
    if (value != 0) {
        *at++ = tag;
        at = write_varint(at, value);
    }
    return at;
}

static size_t field_bytes(struct bytes bytes)
{
    return bytes.size > 0 ? 1 + varint_bytes(bytes.size) + bytes.size : 0;
}

static size_t number_bytes(uint64_t value)
{
    return value != 0 ? 1 + varint_bytes(value) : 0;
}

/* Appends it as a part of the response. */
static void put_row(const struct msg_scan_row *row, struct buf *out)
{
    size_t size = field_bytes(row->key) + number_bytes(row->version) + field_bytes(row->value) +
                  number_bytes(row->ttl_ms);
    uint8_t *start = buf_reserve(out, ROW_HEAD_BYTES_MAX + row->key.size + row->value.size);
    uint8_t *at = start;
    *at++ = ROW_IN_RESPONSE;
    at = write_varint(at, size);
    at = write_field(at, ROW_KEY, row->key);
    at = write_number(at, ROW_VERSION, row->version);
    at = write_field(at, ROW_VALUE, row->value);
    at = write_number(at, ROW_TTL, row->ttl_ms);
    out->size += (size_t)(at - start);
}

static bool give_rows(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                      uint32_t index)
{
    const struct buf *rows = context;
    (void)field;
    (void)index;
    return pb_write(stream, rows->data, rows->size);
}

static void put_agreed(bool *has, shardkv_v1_AgreedRows *pb, const struct msg_agreed_rows *message)
{
    *has = message->version != 0;
    pb->version = message->version;
    pb->rows = message->rows;
    pb->bytes = message->bytes;
    pb->checksum = message->checksum;
}

static struct msg_agreed_rows load_agreed(const shardkv_v1_AgreedRows *pb)
{
    return (struct msg_agreed_rows){
        .version = pb->version, .rows = pb->rows, .bytes = pb->bytes, .checksum = pb->checksum};
}

void msg_scan_response_encode(const struct msg_scan_response *message, struct buf *out)
{
    ASSERT_CMP(message->row_count, <=, SCAN_ROWS_MAX);
    shardkv_v1_ScanResponse pb = shardkv_v1_ScanResponse_init_zero;
    struct msg__response_out header;
    struct wire_parts parts;
    struct buf rows = {0};
    size_t bytes = 0;
    for (uint32_t i = 0; i < message->row_count; i++) {
        bytes += ROW_HEAD_BYTES_MAX + message->rows[i].key.size + message->rows[i].value.size;
    }
    (void)buf_reserve(&rows, bytes); /* at once: to grow would copy them again */
    for (uint32_t i = 0; i < message->row_count; i++) {
        put_row(&message->rows[i], &rows);
    }
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    wire_put_parts(&pb.rows, &parts, rows.size > 0 ? 1 : 0, give_rows, &rows);
    pb.end = message->end;
    pb.shard_version = message->shard_version;
    pb.ranged = message->ranged;
    pb.strained = message->strained;
    wire_put_bytes(&pb.shard_versions, &message->shard_versions);
    put_agreed(&pb.has_agreed, &pb.agreed, &message->agreed);
    wire_encode(shardkv_v1_ScanResponse_fields, &pb, out);
    buf_deinit(&rows);
}

struct rows_in {
    uint32_t count;
    uint32_t capacity;
    void *items; /* struct msg_scan_row */
};

static bool next_is(const struct reader *reader, uint8_t tag)
{
    return reader->at < reader->end && *reader->at == tag;
}

static uint64_t read_number(struct reader *reader, uint8_t tag)
{
    if (!next_is(reader, tag)) {
        return 0;
    }
    reader->at++;
    return get_varint(reader);
}

static struct bytes read_field(struct reader *reader, uint8_t tag, size_t size_max)
{
    if (!next_is(reader, tag)) {
        return BYTES_EMPTY;
    }
    reader->at++;
    return get_sized(reader, size_max);
}

/* False: it is in another form, or wrong: nanopb says what it is. */
static bool read_row(struct bytes element, struct msg_scan_row *out)
{
    struct reader reader = reader_of(element);
    out->key = read_field(&reader, ROW_KEY, KEY_BYTES_MAX);
    out->version = read_number(&reader, ROW_VERSION);
    out->value = read_field(&reader, ROW_VALUE, VALUE_BYTES_MAX);
    out->ttl_ms = read_number(&reader, ROW_TTL);
    return reader_done(&reader) && out->key.size > 0;
}

static int scan_take_row(void *context, struct bytes element)
{
    struct rows_in *in = context;
    int error = wire_array_grow(&in->items, &in->capacity, in->count, SCAN_ROWS_MAX,
                                sizeof(struct msg_scan_row));
    if (error != 0) {
        return error;
    }
    struct msg_scan_row *rows = in->items;
    if (read_row(element, &rows[in->count])) {
        in->count++;
        return 0;
    }
    shardkv_v1_ScanRow pb = shardkv_v1_ScanRow_init_zero;
    struct wire_decoder decoder = {.input = element};
    struct wire_bytes key;
    struct wire_bytes value;
    wire_bind_bytes(&pb.key, &key, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.value, &value, &decoder, VALUE_BYTES_MAX);
    error = wire_decode(&decoder, shardkv_v1_ScanRow_fields, &pb);
    if (error == 0 && key.view.size == 0) {
        error = ERR_INVALID;
    }
    if (error != 0) {
        return error;
    }
    rows[in->count++] = (struct msg_scan_row){
        .key = key.view, .version = pb.version, .value = value.view, .ttl_ms = pb.ttl_ms};
    return 0;
}

/* The rows that follow each other, which are usually all there are; they are the part of `bytes` that *done has. */
static int take_rows(struct bytes bytes, struct rows_in *in, struct bytes *done)
{
    struct reader reader = reader_of(bytes);
    int error = 0;
    *done = BYTES_EMPTY;
    if (next_is(&reader, RESPONSE_HEADER)) {
        reader.at++;
        (void)get_sized(&reader, bytes.size);
    }
    const uint8_t *start = reader.at, *end = start;
    while (error == 0 && next_is(&reader, ROW_IN_RESPONSE)) {
        reader.at++;
        struct bytes row = get_sized(&reader, bytes.size);
        if (reader.failed) { /* nanopb says what is wrong */
            break;
        }
        error = scan_take_row(in, row);
        end = reader.at;
    }
    *done = bytes_of(start, (size_t)(end - start));
    return error;
}

int msg_scan_response_decode(struct bytes bytes, struct msg_scan_response *out)
{
    shardkv_v1_ScanResponse pb = shardkv_v1_ScanResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct rows_in rows_in = {0};
    struct wire_list rows;
    struct wire_bytes versions;
    wire_bind_bytes(&pb.shard_versions, &versions, &decoder, (size_t)SHARD_COUNT_MAX * 10);
    out->rows = NULL;
    out->row_count = 0;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_list(&pb.rows, &rows, &decoder, scan_take_row, &rows_in);
    struct bytes done;
    int error = take_rows(bytes, &rows_in, &done);
    error = error != 0 ? error
                       : wire_decode_around(&decoder, shardkv_v1_ScanResponse_fields, &pb, done);
    if (error != 0) {
        free(rows_in.items);
        return error;
    }
    msg__load_response_header(&pb.header, &out->header);
    out->row_count = rows_in.count;
    out->rows = rows_in.items;
    out->end = pb.end;
    out->shard_version = pb.shard_version;
    out->ranged = pb.ranged;
    out->strained = pb.strained;
    out->shard_versions = versions.view;
    out->agreed = load_agreed(&pb.agreed);
    return 0;
}

void msg_scan_response_deinit(struct msg_scan_response *message)
{
    free(message->rows);
    message->rows = NULL;
    message->row_count = 0;
}

void msg_hold_request_encode(const struct msg_hold_request *message, struct buf *out)
{
    shardkv_v1_HoldRequest pb = shardkv_v1_HoldRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.shard = message->shard;
    pb.moment = message->moment;
    pb.release = message->release;
    pb.until_shard = message->until_shard;
    pb.hurry = message->hurry;
    wire_encode(shardkv_v1_HoldRequest_fields, &pb, out);
}

int msg_hold_request_decode(struct bytes bytes, struct msg_hold_request *out)
{
    shardkv_v1_HoldRequest pb = shardkv_v1_HoldRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_HoldRequest_fields, &pb);
    if (error == 0) {
        msg__load_request_header(&pb.header, &out->header);
        out->shard = pb.shard;
        out->moment = pb.moment;
        out->release = pb.release;
        out->until_shard = pb.until_shard;
        out->hurry = pb.hurry;
    }
    return error;
}

void msg_hold_response_encode(const struct msg_hold_response *message, struct buf *out)
{
    shardkv_v1_HoldResponse pb = shardkv_v1_HoldResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    pb.moment = message->moment;
    put_agreed(&pb.has_rows, &pb.rows, &message->rows);
    wire_encode(shardkv_v1_HoldResponse_fields, &pb, out);
}

int msg_hold_response_decode(struct bytes bytes, struct msg_hold_response *out)
{
    shardkv_v1_HoldResponse pb = shardkv_v1_HoldResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    int error = wire_decode(&decoder, shardkv_v1_HoldResponse_fields, &pb);
    if (error == 0) {
        msg__load_response_header(&pb.header, &out->header);
        out->moment = pb.moment;
        out->rows = load_agreed(&pb.rows);
    }
    return error;
}
