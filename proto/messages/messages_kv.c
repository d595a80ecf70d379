/* The messages of the Kv service: see messages.h.
 *
 * Thread: any; no state. Keys and values of a decoded message are views into its bytes. */
#include "proto/messages/messages_parts.h"

#include "base/assert.h"
#include "base/codec.h"
#include "proto/limits.h"
#include <stdlib.h>

/* ---- requests: put, append, get, delete, compare and set ---- */

void msg_get_request_encode(const struct msg_get_request *message, struct buf *out)
{
    shardkv_v1_GetRequest pb = shardkv_v1_GetRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_put_bytes(&pb.key, &message->key);
    wire_encode(shardkv_v1_GetRequest_fields, &pb, out);
}

/* The outcome of a request's decoding, once its wire format was read: a key is never empty. */
static int check_key(int error, const struct wire_bytes *key)
{
    if (error == 0 && key->view.size == 0) {
        return ERR_INVALID;
    }
    return error;
}

int msg_get_request_decode(struct bytes bytes, struct msg_get_request *out)
{
    shardkv_v1_GetRequest pb = shardkv_v1_GetRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes key;
    wire_bind_bytes(&pb.key, &key, &decoder, KEY_BYTES_MAX);
    int error = check_key(wire_decode(&decoder, shardkv_v1_GetRequest_fields, &pb), &key);
    if (error != 0) {
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->key = key.view;
    return 0;
}

void msg_put_request_encode(const struct msg_put_request *message, struct buf *out)
{
    shardkv_v1_PutRequest pb = shardkv_v1_PutRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_put_bytes(&pb.key, &message->key);
    wire_put_bytes(&pb.value, &message->value);
    wire_encode(shardkv_v1_PutRequest_fields, &pb, out);
}

int msg_put_request_decode(struct bytes bytes, struct msg_put_request *out)
{
    shardkv_v1_PutRequest pb = shardkv_v1_PutRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes key;
    struct wire_bytes value;
    wire_bind_bytes(&pb.key, &key, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.value, &value, &decoder, VALUE_BYTES_MAX);
    int error = check_key(wire_decode(&decoder, shardkv_v1_PutRequest_fields, &pb), &key);
    if (error != 0) {
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->key = key.view;
    out->value = value.view;
    return 0;
}

void msg_append_request_encode(const struct msg_append_request *message, struct buf *out)
{
    shardkv_v1_AppendRequest pb = shardkv_v1_AppendRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_put_bytes(&pb.key, &message->key);
    wire_put_bytes(&pb.value, &message->value);
    wire_encode(shardkv_v1_AppendRequest_fields, &pb, out);
}

int msg_append_request_decode(struct bytes bytes, struct msg_append_request *out)
{
    shardkv_v1_AppendRequest pb = shardkv_v1_AppendRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes key;
    struct wire_bytes value;
    wire_bind_bytes(&pb.key, &key, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.value, &value, &decoder, VALUE_BYTES_MAX);
    int error = check_key(wire_decode(&decoder, shardkv_v1_AppendRequest_fields, &pb), &key);
    if (error != 0) {
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->key = key.view;
    out->value = value.view;
    return 0;
}

void msg_delete_request_encode(const struct msg_delete_request *message, struct buf *out)
{
    shardkv_v1_DeleteRequest pb = shardkv_v1_DeleteRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_put_bytes(&pb.key, &message->key);
    wire_encode(shardkv_v1_DeleteRequest_fields, &pb, out);
}

int msg_delete_request_decode(struct bytes bytes, struct msg_delete_request *out)
{
    shardkv_v1_DeleteRequest pb = shardkv_v1_DeleteRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes key;
    wire_bind_bytes(&pb.key, &key, &decoder, KEY_BYTES_MAX);
    int error = check_key(wire_decode(&decoder, shardkv_v1_DeleteRequest_fields, &pb), &key);
    if (error != 0) {
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->key = key.view;
    return 0;
}

void msg_compare_and_set_request_encode(const struct msg_compare_and_set_request *message,
                                        struct buf *out)
{
    shardkv_v1_CompareAndSetRequest pb = shardkv_v1_CompareAndSetRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.expected_version = message->expected_version;
    wire_put_bytes(&pb.key, &message->key);
    wire_put_bytes(&pb.value, &message->value);
    wire_encode(shardkv_v1_CompareAndSetRequest_fields, &pb, out);
}

int msg_compare_and_set_request_decode(struct bytes bytes, struct msg_compare_and_set_request *out)
{
    shardkv_v1_CompareAndSetRequest pb = shardkv_v1_CompareAndSetRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes key;
    struct wire_bytes value;
    wire_bind_bytes(&pb.key, &key, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.value, &value, &decoder, VALUE_BYTES_MAX);
    int error = check_key(wire_decode(&decoder, shardkv_v1_CompareAndSetRequest_fields, &pb), &key);
    if (error != 0) {
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->key = key.view;
    out->expected_version = pb.expected_version;
    out->value = value.view;
    return 0;
}

/* ---- responses ---- */

void msg_get_response_encode(const struct msg_get_response *message, struct buf *out)
{
    shardkv_v1_GetResponse pb = shardkv_v1_GetResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    wire_put_bytes(&pb.value, &message->value);
    pb.version = message->version;
    wire_encode(shardkv_v1_GetResponse_fields, &pb, out);
}

int msg_get_response_decode(struct bytes bytes, struct msg_get_response *out)
{
    shardkv_v1_GetResponse pb = shardkv_v1_GetResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_bytes value;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_bytes(&pb.value, &value, &decoder, VALUE_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_GetResponse_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_response_header(&pb.header, &out->header);
    out->value = value.view;
    out->version = pb.version;
    return 0;
}

void msg_write_response_encode(const struct msg_write_response *message, struct buf *out)
{
    shardkv_v1_WriteResponse pb = shardkv_v1_WriteResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    pb.version = message->version;
    wire_encode(shardkv_v1_WriteResponse_fields, &pb, out);
}

int msg_write_response_decode(struct bytes bytes, struct msg_write_response *out)
{
    shardkv_v1_WriteResponse pb = shardkv_v1_WriteResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    int error = wire_decode(&decoder, shardkv_v1_WriteResponse_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_response_header(&pb.header, &out->header);
    out->version = pb.version;
    return 0;
}

/* ---- batches ---- */

void msg_batch_request_encode(const struct msg_batch_request *message, struct buf *out)
{
    shardkv_v1_BatchRequest pb = shardkv_v1_BatchRequest_init_zero;
    pb.batch_id = message->batch_id;
    pb.cluster_id = message->cluster_id;
    pb.instance_id = message->instance_id;
    pb.config_number = message->config_number;
    pb.map_version = message->map_version;
    pb.map_view = message->map_view;
    pb.reads = message->reads;
    pb.alone = message->alone;
    pb.wants_notices = message->wants_notices;
    pb.follower_read = message->follower_read;
    pb.max_staleness_ms = message->max_staleness_ms;
    pb.writer = message->writer;
    wire_put_bytes(&pb.operations, &message->operations);
    wire_encode(shardkv_v1_BatchRequest_fields, &pb, out);
}

int msg_batch_request_decode(struct bytes bytes, struct msg_batch_request *out)
{
    shardkv_v1_BatchRequest pb = shardkv_v1_BatchRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes operations;
    wire_bind_bytes(&pb.operations, &operations, &decoder, BLOCK_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_BatchRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    out->batch_id = pb.batch_id;
    out->cluster_id = pb.cluster_id;
    out->instance_id = pb.instance_id;
    out->config_number = pb.config_number;
    out->map_version = pb.map_version;
    out->map_view = pb.map_view;
    out->reads = pb.reads;
    out->alone = pb.alone;
    out->wants_notices = pb.wants_notices;
    out->follower_read = pb.follower_read;
    out->max_staleness_ms = pb.max_staleness_ms;
    out->writer = writer_from_wire(pb.writer);
    out->operations = operations.view;
    return 0;
}

static bool batch_put_route(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                            uint32_t index)
{
    const struct msg_batch_response *message = context;
    shardkv_v1_Route pb = shardkv_v1_Route_init_zero;
    struct msg__route_out parts;
    msg__put_route(&pb, &parts, &message->routes[index]);
    return wire_put_message(stream, field, shardkv_v1_Route_fields, &pb);
}

void msg_batch_response_encode(const struct msg_batch_response *message, struct buf *out)
{
    ASSERT_CMP(message->route_count, <=, BATCH_ROUTES_MAX);
    ASSERT_CMP(message->results.size, <=, RESULTS_BYTES_MAX);
    shardkv_v1_BatchResponse pb = shardkv_v1_BatchResponse_init_zero;
    struct msg__response_out header;
    struct wire_parts routes;
    pb.batch_id = message->batch_id;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    pb.next_bytes = message->next_bytes;
    wire_put_bytes(&pb.results, &message->results);
    pb.applied_index = message->applied_index;
    wire_put_bytes(&pb.change_ages, &message->change_ages);
    wire_put_bytes(&pb.update, &message->update);
    wire_put_parts(&pb.routes, &routes, message->route_count, batch_put_route, message);
    wire_encode(shardkv_v1_BatchResponse_fields, &pb, out);
}

/* The length of the results is not known before them, so it always takes four bytes, the last of
 * them in the place of the byte that precedes the results. Every reader of protobuf takes that. */
enum { RESULTS_LENGTH_BYTES = 4, VARINT_BITS = 7, VARINT_GOES_ON = 0x80 };
_Static_assert(RESULTS_BYTES_MAX < 1u << RESULTS_LENGTH_BYTES * VARINT_BITS,
               "the length of results fits");

void msg_batch_response_begin(uint64_t batch_id, struct buf *out)
{
    put_varint(out, shardkv_v1_BatchResponse_batch_id_tag << 3 | PB_WT_VARINT);
    put_varint(out, batch_id);
    put_varint(out, shardkv_v1_BatchResponse_results_tag << 3 | PB_WT_STRING);
    const uint8_t length[RESULTS_LENGTH_BYTES - 1] = {0};
    buf_append(out, length, sizeof(length));
}

void msg_batch_response_end(struct buf *out, size_t begun_size)
{
    size_t size = out->size - begun_size - 1;
    ASSERT_CMP(size, <=, RESULTS_BYTES_MAX);
    uint8_t *length = out->data + begun_size + 1 - RESULTS_LENGTH_BYTES;
    for (unsigned i = 0; i < RESULTS_LENGTH_BYTES; i++) {
        bool last = i == RESULTS_LENGTH_BYTES - 1;
        length[i] = (uint8_t)((size & (VARINT_GOES_ON - 1)) | (last ? 0 : VARINT_GOES_ON));
        size >>= VARINT_BITS;
    }
}

void msg_batch_response_add_ages(struct buf *out, uint64_t applied_index, struct bytes change_ages)
{
    put_varint(out, shardkv_v1_BatchResponse_applied_index_tag << 3 | PB_WT_VARINT);
    put_varint(out, applied_index);
    put_varint(out, shardkv_v1_BatchResponse_change_ages_tag << 3 | PB_WT_STRING);
    put_sized(out, change_ages);
}

struct routes_in {
    uint32_t count;
    uint32_t capacity;
    void *items; /* struct msg_route */
};

static int batch_take_route(void *context, struct bytes element)
{
    struct routes_in *in = context;
    int error = wire_array_grow(&in->items, &in->capacity, in->count, BATCH_ROUTES_MAX,
                                sizeof(struct msg_route));
    if (error != 0) {
        return error;
    }
    struct msg_route *routes = in->items;
    error = msg_route_decode(element, &routes[in->count]);
    if (error == 0) {
        in->count++;
    }
    return error;
}

int msg_batch_response_decode(struct bytes bytes, struct msg_batch_response *out)
{
    shardkv_v1_BatchResponse pb = shardkv_v1_BatchResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_bytes results;
    struct wire_bytes change_ages;
    struct routes_in routes_in = {0};
    struct wire_list routes;
    out->routes = NULL;
    out->route_count = 0;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_bytes(&pb.results, &results, &decoder, RESULTS_BYTES_MAX);
    wire_bind_bytes(&pb.change_ages, &change_ages, &decoder, RESULTS_BYTES_MAX);
    wire_bind_list(&pb.routes, &routes, &decoder, batch_take_route, &routes_in);
    struct wire_bytes update;
    wire_bind_bytes(&pb.update, &update, &decoder, MESSAGE_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_BatchResponse_fields, &pb);
    if (error != 0) {
        free(routes_in.items);
        return error;
    }
    out->batch_id = pb.batch_id;
    msg__load_response_header(&pb.header, &out->header);
    out->next_bytes = pb.next_bytes;
    out->results = results.view;
    out->applied_index = pb.applied_index;
    out->change_ages = change_ages.view;
    out->update = update.view;
    out->route_count = routes_in.count;
    out->routes = routes_in.items;
    return 0;
}

void msg_batch_response_deinit(struct msg_batch_response *message)
{
    free(message->routes);
    message->routes = NULL;
    message->route_count = 0;
}
