/* shardkv's unary methods, without exactly-once sessions (client id 0), as the simplest client
 * calls them. */
#include "bench/load/protocol.h"

#include "base/assert.h"
#include "proto/methods.h"
#include "proto/transaction.h"

static const char *shardkv_encode(uint64_t cluster_id, const struct target_command *command,
                                  struct buf *out)
{
    struct msg_request_header header = {.cluster_id = cluster_id};
    switch (command->kind) {
    case BENCH_GET:
        msg_get_request_encode(&(struct msg_get_request){header, command->key}, out);
        return METHOD_KV_GET;
    case BENCH_PUT:
        msg_put_request_encode(&(struct msg_put_request){header, command->key, command->value},
                               out);
        return METHOD_KV_PUT;
    case BENCH_APPEND:
        msg_append_request_encode(
            &(struct msg_append_request){header, command->key, command->value}, out);
        return METHOD_KV_APPEND;
    case BENCH_CAS:
        msg_compare_and_set_request_encode(
            &(struct msg_compare_and_set_request){header, command->key, command->expected,
                                                  command->value},
            out);
        return METHOD_KV_CAS;
    case BENCH_TXN: {
        const struct txn_step steps[] = {
            {.kind = TXN_IF_PRESENT, .key = command->key},
            {.kind = TXN_PUT, .key = command->key, .value = command->value},
        };
        struct buf packed = {0};
        txn_put(&packed, steps, 2);
        msg_put_request_encode(&(struct msg_put_request){header, command->key, buf_view(&packed)},
                               out);
        buf_deinit(&packed);
        return METHOD_KV_TXN;
    }
    case BENCH_PUT_TTL:
        msg_compare_and_set_request_encode(
            &(struct msg_compare_and_set_request){header, command->key, 1000 * BENCH_TTL_S,
                                                  command->value},
            out);
        return METHOD_KV_PUT_TTL;
    case BENCH_RANGE:
        msg_scan_request_encode(&(struct msg_scan_request){.header = header,
                                                           .shard = command->shard,
                                                           .after_key = command->key,
                                                           .rows_max = command->rows},
                                out);
        return METHOD_KV_SCAN;
    case BENCH_INCREMENT:
    case BENCH_KINDS:
        break;
    }
    UNREACHABLE();
}

static int shardkv_decode(const struct target_command *command, struct bytes reply,
                          struct protocol_answer *out)
{
    enum bench_kind kind = command->kind;
    struct msg_response_header header;
    int error;
    if (kind == BENCH_RANGE) {
        struct msg_scan_response response;
        error = msg_scan_response_decode(reply, &response);
        if (error != 0) {
            return error;
        }
        header = response.header;
        out->version = response.row_count;
        msg_scan_response_deinit(&response);
    } else if (kind == BENCH_GET) {
        struct msg_get_response response;
        error = msg_get_response_decode(reply, &response);
        if (error != 0) {
            return error;
        }
        header = response.header;
        out->version = response.version;
    } else {
        struct msg_write_response response;
        error = msg_write_response_decode(reply, &response);
        if (error != 0) {
            return error;
        }
        header = response.header;
        out->version = response.version;
    }
    out->error = header.error;
    out->has_route = header.has_route;
    if (header.has_route) {
        out->route = header.route;
    }
    return 0;
}

const struct protocol protocol_shardkv = {shardkv_encode, shardkv_decode};
