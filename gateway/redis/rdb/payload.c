#include "gateway/redis/rdb/payload.h"

#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/rdb/input.h"

enum { CHECKSUM_BYTES = 8, CHECKED_PART_BYTES = 64 * 1024 };

void rdb_payload_seal(struct buf *body, uint16_t version)
{
    put_u16(body, version);
    put_u64(body, rdb_checksum(0, buf_view(body)));
}

bool rdb_payload_open(struct tx *tx, struct bytes bytes, struct rdb_payload *out)
{
    if (bytes.size < RDB_FOOTER_BYTES) {
        return false;
    }
    uint64_t checksum = 0;
    size_t checked_size = bytes.size - CHECKSUM_BYTES;
    for (size_t at = 0; at < checked_size; at += CHECKED_PART_BYTES) {
        size_t size = min_of(checked_size - at, CHECKED_PART_BYTES);
        checksum = rdb_checksum(checksum, bytes_of(bytes.data + at, size));
        if (tx != NULL) {
            fiber_work(size);
        }
    }
    struct reader reader = reader_of(bytes);
    *out = (struct rdb_payload){.body = get_bytes(&reader, bytes.size - RDB_FOOTER_BYTES)};
    out->version = get_u16(&reader);
    return rdb__knows_version(out->version) && get_u64(&reader) == checksum;
}

enum object_type rdb_payload_type(struct rdb_payload payload)
{
    return payload.body.size > 0 ? rdb__type(payload.body.data[0], payload.version) : OBJECT_NONE;
}

static struct rdb_input input_of(struct tx *tx, struct rdb_payload payload)
{
    return (struct rdb_input){.at = payload.body.data,
                              .end = payload.body.data + payload.body.size,
                              .tx = tx,
                              .version = payload.version,
                              .skips_duplicate_check = payload.skips_duplicate_check};
}

static void read_value(struct rdb_input *input)
{
    rdb__decode_value(input, rdb__byte(input));
}

bool rdb_payload_elements(struct tx *tx, struct rdb_payload payload, rdb_visit_fn visit,
                          void *context)
{
    struct rdb_input input = input_of(tx, payload);
    input.visit = visit;
    input.context = context;
    bool valid = rdb__try(&input, read_value) && input.at == input.end;
    rdb__deinit(&input);
    return valid;
}

static void read_code(struct rdb_input *input)
{
    *(struct bytes *)input->context = rdb__string(input, RDB_BUFFER_VALUE);
}

const char *rdb_payload_next_function(struct tx *tx, struct rdb_payload *payload,
                                      struct bytes *code)
{
    struct rdb_input input = input_of(tx, *payload);
    input.context = code;
    if (*input.at++ != RDB_OP_FUNCTION) {
        return "ERR given type is not a function";
    }
    if (!rdb__try(&input, read_code)) {
        return "ERR Failed loading library payload";
    }
    payload->body = bytes_of(input.at, (size_t)(input.end - input.at));
    return NULL;
}
