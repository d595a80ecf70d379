/* Get and Put of the KeyValue service, which any server forwards. */
#include "bench/load/protocol.h"

#include "base/codec.h"

/* Protobuf tags: the field number, then three bits for the wire type. */
enum { REQUEST_KEY = 1 << 3 | 2, REQUEST_VALUE = 2 << 3 | 2 };
enum { RESPONSE_VALUE = 1 << 3 | 2, RESPONSE_VERSION = 2 << 3 };

static const char *encode(uint64_t cluster_id, const struct target_command *command,
                          struct buf *out)
{
    (void)cluster_id;
    put_u8(out, REQUEST_KEY);
    put_sized(out, command->key);
    if (command->kind == BENCH_GET) {
        return "/shardkv.api.v1.KeyValue/Get";
    }
    put_u8(out, REQUEST_VALUE);
    put_sized(out, command->value);
    return "/shardkv.api.v1.KeyValue/Put";
}

static int decode(const struct target_command *command, struct bytes reply,
                  struct protocol_answer *out)
{
    (void)command;
    struct reader reader = reader_of(reply);
    uint64_t tag = get_varint(&reader);
    if (tag == RESPONSE_VALUE) {
        (void)get_sized(&reader, reader_left(&reader));
        tag = get_varint(&reader);
    }
    out->version = get_varint(&reader);
    return tag == RESPONSE_VERSION && !reader.failed ? 0 : ERR_PROTOCOL;
}

const struct protocol protocol_key_value = {encode, decode};
