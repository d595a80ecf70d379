/* See etcd.h. */
#include "bench/load/etcd.h"

#include "base/assert.h"
#include "base/codec.h"
#include "bench/load/protocol.h"

enum wire_type { WIRE_VARINT = 0, WIRE_FIXED64 = 1, WIRE_SIZED = 2, WIRE_FIXED32 = 5 };

struct field {
    uint64_t number;
    uint64_t varint;    /* WIRE_VARINT */
    struct bytes sized; /* WIRE_SIZED */
};

static void put_bytes_field(struct buf *out, uint32_t number, struct bytes bytes)
{
    put_varint(out, (uint64_t)number << 3 | WIRE_SIZED);
    put_sized(out, bytes);
}

/* False at the end and when the bytes are no message (then reader->failed). */
static bool next_field(struct reader *reader, struct field *out)
{
    if (reader_left(reader) == 0) {
        return false;
    }
    uint64_t tag = get_varint(reader);
    *out = (struct field){.number = tag >> 3};
    switch (tag & 7) {
    case WIRE_VARINT:
        out->varint = get_varint(reader);
        break;
    case WIRE_FIXED64:
        (void)get_u64(reader);
        break;
    case WIRE_SIZED:
        out->sized = get_sized(reader, reader_left(reader));
        break;
    case WIRE_FIXED32:
        (void)get_u32(reader);
        break;
    default:
        reader->failed = true;
        break;
    }
    if (out->number == 0) {
        reader->failed = true;
    }
    return !reader->failed;
}

static int end_of(const struct reader *reader)
{
    return reader->failed ? ERR_PROTOCOL : 0;
}

static int decode_header(struct bytes bytes, struct etcd_header *out)
{
    *out = (struct etcd_header){0};
    struct reader reader = reader_of(bytes);
    struct field field;
    while (next_field(&reader, &field)) {
        if (field.number == 2) {
            out->member_id = field.varint;
        } else if (field.number == 3) {
            out->revision = field.varint;
        }
    }
    return end_of(&reader);
}

static int decode_key_value(struct bytes bytes, struct etcd_range_response *out)
{
    struct reader reader = reader_of(bytes);
    struct field field;
    while (next_field(&reader, &field)) {
        if (field.number == 3) {
            out->mod_revision = field.varint;
        } else if (field.number == 5) {
            out->value = field.sized;
        }
    }
    return end_of(&reader);
}

static void put_varint_field(struct buf *out, uint32_t number, uint64_t value)
{
    put_varint(out, (uint64_t)number << 3 | WIRE_VARINT);
    put_varint(out, value);
}

/* The key `rows` numbers higher; or a zero byte, which is etcd's word for the end of all keys, when it has no room. */
static void key_behind(struct bytes key, uint64_t rows, struct buf *out)
{
    buf_append_bytes(out, key);
    for (size_t i = key.size; i > 0 && rows > 0; i--) {
        uint64_t digit = (uint64_t)(out->data[i - 1] - '0') + rows;
        out->data[i - 1] = (uint8_t)('0' + digit % 10);
        rows = digit / 10;
    }
    if (rows > 0) {
        buf_clear(out);
        put_u8(out, 0);
    }
}

void etcd_range_request_encode(struct bytes key, uint64_t rows, struct buf *out)
{
    put_bytes_field(out, 1, key);
    if (rows > 1) {
        struct buf end = {0};
        key_behind(key, rows, &end);
        put_bytes_field(out, 2, buf_view(&end));
        put_varint_field(out, 3, rows);
        buf_deinit(&end);
    }
}

void etcd_put_request_encode(struct bytes key, struct bytes value, uint64_t lease, struct buf *out)
{
    put_bytes_field(out, 1, key);
    put_bytes_field(out, 2, value);
    if (lease != 0) {
        put_varint_field(out, 3, lease);
    }
}

void etcd_lease_request_encode(uint64_t ttl_s, struct buf *out)
{
    put_varint_field(out, 1, ttl_s);
}

int etcd_lease_response_decode(struct bytes reply, uint64_t *lease)
{
    struct reader reader = reader_of(reply);
    struct field field;
    *lease = 0;
    while (next_field(&reader, &field)) {
        if (field.number == 2) {
            *lease = field.varint;
        }
    }
    return *lease == 0 ? ERR_PROTOCOL : end_of(&reader);
}

void etcd_txn_request_encode(struct bytes key, struct bytes value, struct buf *out)
{
    struct buf compare = {0}, put = {0}, operation = {0};
    put_varint_field(&compare, 1, 1); /* its revision of creation is greater than 0 */
    put_varint_field(&compare, 2, 1);
    put_bytes_field(&compare, 3, key);
    put_varint_field(&compare, 5, 0);
    etcd_put_request_encode(key, value, 0, &put);
    put_bytes_field(&operation, 2, buf_view(&put));
    put_bytes_field(out, 1, buf_view(&compare));
    put_bytes_field(out, 2, buf_view(&operation));
    buf_deinit(&compare);
    buf_deinit(&put);
    buf_deinit(&operation);
}

int etcd_txn_response_decode(struct bytes reply, bool *succeeded, struct etcd_header *out)
{
    struct reader reader = reader_of(reply);
    struct field field;
    int error = 0;
    *succeeded = false;
    *out = (struct etcd_header){0};
    while (error == 0 && next_field(&reader, &field)) {
        if (field.number == 1) {
            error = decode_header(field.sized, out);
        } else if (field.number == 2) {
            *succeeded = field.varint != 0;
        }
    }
    return error == 0 ? end_of(&reader) : error;
}

int etcd_range_response_decode(struct bytes reply, struct etcd_range_response *out)
{
    *out = (struct etcd_range_response){0};
    struct reader reader = reader_of(reply);
    struct field field;
    bool seen = false;
    int error = 0;
    while (error == 0 && next_field(&reader, &field)) {
        if (field.number == 1) {
            error = decode_header(field.sized, &out->header);
        } else if (field.number == 2 && !seen) {
            seen = true;
            error = decode_key_value(field.sized, out);
        } else if (field.number == 4) {
            out->count = field.varint;
        }
    }
    if (error == 0) {
        error = end_of(&reader);
    }
    return error == 0 && (out->count > 0) != seen ? ERR_PROTOCOL : error;
}

int etcd_put_response_decode(struct bytes reply, struct etcd_header *out)
{
    *out = (struct etcd_header){0};
    struct reader reader = reader_of(reply);
    struct field field;
    int error = 0;
    while (error == 0 && next_field(&reader, &field)) {
        if (field.number == 1) {
            error = decode_header(field.sized, out);
        }
    }
    return error == 0 ? end_of(&reader) : error;
}

void etcd_watch_request_encode(struct buf *out)
{
    static const uint8_t all = 0; /* as the first key, and as the end of the range */
    struct buf create = {0};
    put_bytes_field(&create, 1, bytes_of(&all, 1));
    put_bytes_field(&create, 2, bytes_of(&all, 1));
    put_bytes_field(out, 1, buf_view(&create));
    buf_deinit(&create);
}

/* One event: field 1 is its type, 0 for a put; field 2 the row. */
static int tell_event(struct bytes event, etcd_put_fn put, void *context)
{
    struct reader reader = reader_of(event);
    struct field field;
    bool is_put = true;
    struct bytes row = BYTES_EMPTY;
    struct bytes key = BYTES_EMPTY;
    uint64_t revision = 0;
    while (next_field(&reader, &field)) {
        is_put = field.number == 1 ? field.varint == 0 : is_put;
        row = field.number == 2 ? field.sized : row;
    }
    struct reader fields = reader_of(row);
    while (next_field(&fields, &field)) {
        key = field.number == 1 ? field.sized : key;
        revision = field.number == 3 ? field.varint : revision;
    }
    if (reader.failed || fields.failed || key.size == 0) {
        return ERR_PROTOCOL;
    }
    if (is_put) {
        put(context, key, revision);
    }
    return 0;
}

int etcd_watch_response_decode(struct bytes message, bool *created, etcd_put_fn put, void *context)
{
    struct reader reader = reader_of(message);
    struct field field;
    int error = 0;
    *created = false;
    while (error == 0 && next_field(&reader, &field)) {
        if (field.number == 3) {
            *created = field.varint != 0;
        } else if (field.number == 4 && field.varint != 0) {
            error = ERR_CANCELED;
        } else if (field.number == 11) {
            error = tell_event(field.sized, put, context);
        }
    }
    return error == 0 ? end_of(&reader) : error;
}

int etcd_status_response_decode(struct bytes reply, struct etcd_status_response *out)
{
    *out = (struct etcd_status_response){0};
    struct reader reader = reader_of(reply);
    struct field field;
    int error = 0;
    while (error == 0 && next_field(&reader, &field)) {
        if (field.number == 1) {
            error = decode_header(field.sized, &out->header);
        } else if (field.number == 4) {
            out->leader = field.varint;
        }
    }
    return error == 0 ? end_of(&reader) : error;
}

/* ---- as a protocol of the benchmark ---- */

static const char *etcd_encode(uint64_t cluster_id, const struct target_command *command,
                               struct buf *out)
{
    (void)cluster_id;
    switch (command->kind) {
    case BENCH_GET:
        etcd_range_request_encode(command->key, 1, out);
        return ETCD_METHOD_RANGE;
    case BENCH_RANGE:
        etcd_range_request_encode(command->key, command->rows, out);
        return ETCD_METHOD_RANGE;
    case BENCH_PUT:
        etcd_put_request_encode(command->key, command->value, 0, out);
        return ETCD_METHOD_PUT;
    case BENCH_PUT_TTL:
        if (command->expected == 0) {
            etcd_lease_request_encode(BENCH_TTL_S, out);
            return ETCD_METHOD_LEASE;
        }
        etcd_put_request_encode(command->key, command->value, command->expected, out);
        return ETCD_METHOD_PUT;
    case BENCH_TXN:
        etcd_txn_request_encode(command->key, command->value, out);
        return ETCD_METHOD_TXN;
    case BENCH_APPEND: /* refused with the options, as is the next */
    case BENCH_CAS:
    case BENCH_INCREMENT:
    case BENCH_KINDS:
        break;
    }
    UNREACHABLE();
}

static int etcd_decode(const struct target_command *command, struct bytes reply,
                       struct protocol_answer *out)
{
    struct etcd_header header = {0};
    int error;
    out->error = 0;
    out->has_route = false;
    if (bench_kind_reads(command->kind)) {
        struct etcd_range_response response;
        error = etcd_range_response_decode(reply, &response);
        out->error = response.count > 0 ? 0 : ERR_NOT_FOUND;
        out->version = response.mod_revision;
        return error;
    }
    if (command->kind == BENCH_PUT_TTL && command->expected == 0) {
        out->goes_on = true;
        return etcd_lease_response_decode(reply, &out->version);
    }
    if (command->kind == BENCH_TXN) {
        bool succeeded;
        error = etcd_txn_response_decode(reply, &succeeded, &header);
        out->error = succeeded ? 0 : ERR_VERSION_MISMATCH;
    } else {
        error = etcd_put_response_decode(reply, &header);
    }
    out->version = header.revision;
    return error;
}

const struct protocol protocol_etcd = {etcd_encode, etcd_decode};
