/* See messages_api.h.
 *
 * A field has the same number in every request, and in every response, so one codec serves them
 * all. It uses nanopb's field-level functions, because nanopb's callbacks do not work in a oneof. */
#include "proto/messages/messages_api.h"

#include "base/assert.h"
#include "proto/messages/wire.h"
#include "proto/shardkv_api.pb.h"
#include "proto/transaction.h"

#define TAG(message, field) shardkv_api_v1_##message##_##field##_tag

#define CHECK_KIND(NAME, word, path, server, needs, whom)                                          \
    static_assert(MSG_##NAME == TAG(Operation, word), "order the methods as in Operation");
METHODS_API_SINGLE_KEY(CHECK_KIND)

enum { FIELD_OVERHEAD_BYTES = 11, RESULT_FIELD_COUNT = 8 };

/* Iterates over the fields of one message. */
struct fields {
    struct bytes input;
    pb_istream_t stream;
    int error;
    uint32_t tag;
    pb_wire_type_t type;
    uint64_t number;
    struct bytes bytes;
};

static struct fields fields_of(struct bytes input)
{
    return (struct fields){.input = input,
                           .stream = pb_istream_from_buffer(input.data, input.size)};
}

static bool read_content(struct fields *fields)
{
    pb_istream_t *stream = &fields->stream;
    if (fields->type == PB_WT_VARINT) {
        return pb_decode_varint(stream, &fields->number);
    }
    if (fields->type != PB_WT_STRING) {
        return pb_skip_field(stream, fields->type);
    }
    uint64_t size = 0;
    if (!pb_decode_varint(stream, &size) || size > stream->bytes_left) {
        return false;
    }
    fields->bytes = bytes_of(fields->input.data + (fields->input.size - stream->bytes_left), size);
    return pb_read(stream, NULL, size);
}

static bool next_field(struct fields *fields)
{
    if (fields->error != 0 || fields->stream.bytes_left == 0) {
        return false;
    }
    bool at_end = false;
    if (!pb_decode_tag(&fields->stream, &fields->type, &fields->tag, &at_end) || fields->tag == 0 ||
        !read_content(fields)) {
        fields->error = ERR_PROTOCOL;
    }
    return fields->error == 0;
}

static void keep_error(struct fields *fields, int error)
{
    fields->error = fields->error != 0 ? fields->error : error;
}

static uint64_t as_number(struct fields *fields)
{
    keep_error(fields, fields->type == PB_WT_VARINT ? 0 : ERR_PROTOCOL);
    return fields->number;
}

static struct bytes as_bytes(struct fields *fields)
{
    keep_error(fields, fields->type == PB_WT_STRING ? 0 : ERR_PROTOCOL);
    return fields->bytes;
}

/* As protobuf requires, a request of the same kind is merged into `out`, and another replaces it. */
static int merge_request(struct bytes input, enum msg_api_kind kind, struct msg_api_operation *out)
{
    if (out->kind != kind) {
        *out = (struct msg_api_operation){.kind = kind, .delta = 1};
    }
    struct fields fields = fields_of(input);
    while (next_field(&fields)) {
        switch (fields.tag) {
        case TAG(PutRequest, key):
            out->key = as_bytes(&fields);
            break;
        case TAG(PutRequest, value):
            out->value = as_bytes(&fields);
            break;
        case TAG(PutRequest, ttl_ms):
            out->ttl_ms = as_number(&fields);
            break;
        case TAG(PutRequest, keep_ttl):
            out->keep_ttl = as_number(&fields) != 0;
            break;
        case TAG(CompareAndSetRequest, expected_version):
            out->version = as_number(&fields);
            break;
        case TAG(IncrementRequest, delta):
            out->delta = (int64_t)as_number(&fields);
            break;
        case TAG(GetRequest, max_staleness_ms):
            out->max_staleness_ms = kind == MSG_API_GET ? as_number(&fields) : 0;
            break;
        case TAG(GetRequest, omit_value):
            out->omit_value = kind == MSG_API_GET && as_number(&fields) != 0;
            break;
        case TAG(PutRequest, request_id):
            out->request_id = as_bytes(&fields);
            break;
        default:
            break;
        }
    }
    return fields.error;
}

int msg_api_operation_decode(struct bytes input, enum msg_api_kind kind,
                             struct msg_api_operation *out)
{
    ASSERT(kind != MSG_API_NONE);
    out->kind = MSG_API_NONE;
    return merge_request(input, kind, out);
}

/* An Operation or a Mutation. */
static int decode_oneof(struct bytes input, struct msg_api_operation *out)
{
    struct fields fields = fields_of(input);
    while (next_field(&fields)) {
        if (fields.tag < MSG_API_IF_VERSION) {
            keep_error(&fields,
                       merge_request(as_bytes(&fields), (enum msg_api_kind)fields.tag, out));
        }
    }
    return fields.error;
}

static int decode_condition(struct bytes input, struct msg_api_operation *out)
{
    struct fields fields = fields_of(input);
    while (next_field(&fields)) {
        switch (fields.tag) {
        case TAG(Condition, key):
            out->key = as_bytes(&fields);
            break;
        case TAG(Condition, version):
            out->kind = MSG_API_IF_VERSION;
            out->version = as_number(&fields);
            break;
        case TAG(Condition, value):
            out->kind = MSG_API_IF_VALUE;
            out->value = as_bytes(&fields);
            break;
        case TAG(Condition, exists):
            out->kind = as_number(&fields) != 0 ? MSG_API_IF_EXISTS : MSG_API_IF_VERSION;
            out->version = 0;
            break;
        default:
            break;
        }
    }
    return fields.error;
}

typedef int (*decode_fn)(struct bytes input, struct msg_api_operation *out);

/* Appends the elements of the repeated field `tag`. */
static int decode_list(struct bytes input, uint32_t tag, decode_fn decode, uint32_t count_max,
                       struct msg_api_operations *out)
{
    struct fields fields = fields_of(input);
    while (next_field(&fields)) {
        if (fields.tag == TAG(TransactionRequest, request_id)) {
            out->request_id = as_bytes(&fields);
        } else if (fields.tag == tag) {
            void *items = out->items;
            int error =
                wire_array_grow(&items, &out->capacity, out->count, count_max, sizeof(*out->items));
            if (error != 0) {
                return error;
            }
            out->items = items;
            struct msg_api_operation *item = &out->items[out->count++];
            *item = (struct msg_api_operation){0};
            keep_error(&fields, decode(as_bytes(&fields), item));
        }
    }
    return fields.error;
}

int msg_api_batch_decode(struct bytes input, struct msg_api_operations *out)
{
    *out = (struct msg_api_operations){0};
    return decode_list(input, TAG(BatchRequest, operations), decode_oneof, MSG_API_BATCH_MAX, out);
}

int msg_api_transaction_decode(struct bytes input, struct msg_api_operations *out)
{
    *out = (struct msg_api_operations){0};
    int error = decode_list(input, TAG(TransactionRequest, conditions), decode_condition,
                            MSG_API_STEPS_MAX, out);
    if (error != 0) {
        return error;
    }
    return decode_list(input, TAG(TransactionRequest, mutations), decode_oneof, MSG_API_STEPS_MAX,
                       out);
}

static int visit_list(struct bytes input, uint32_t tag, decode_fn decode, msg_api_step_fn visit,
                      void *context)
{
    struct fields fields = fields_of(input);
    while (next_field(&fields)) {
        if (fields.tag == tag) {
            struct msg_api_operation step = {0};
            keep_error(&fields, decode(as_bytes(&fields), &step));
            keep_error(&fields, fields.error == 0 ? visit(context, &step) : 0);
        }
    }
    return fields.error;
}

int msg_api_interact_steps(struct bytes input, msg_api_step_fn visit, void *context)
{
    int error =
        visit_list(input, TAG(InteractRequest, conditions), decode_condition, visit, context);
    return error != 0
               ? error
               : visit_list(input, TAG(InteractRequest, mutations), decode_oneof, visit, context);
}

static int count_step(void *count, const struct msg_api_operation *step)
{
    (void)step;
    return ++*(uint32_t *)count > MSG_API_STEPS_MAX ? ERR_TOO_LARGE : 0;
}

int msg_api_interact_decode(struct bytes input, struct msg_api_interact *out)
{
    *out = (struct msg_api_interact){0};
    struct fields fields = fields_of(input);
    while (next_field(&fields)) {
        switch (fields.tag) {
        case TAG(InteractRequest, timeout_ms):
            out->timeout_ms = (uint32_t)as_number(&fields);
            break;
        case TAG(InteractRequest, get):
        case TAG(InteractRequest, scan):
        case TAG(InteractRequest, resolve):
            out->action = (enum msg_api_tx_action)fields.tag;
            out->argument = as_bytes(&fields);
            break;
        case TAG(InteractRequest, finish):
        case TAG(InteractRequest, commit):
            out->action = (enum msg_api_tx_action)fields.tag;
            keep_error(&fields, as_number(&fields) != 0 ? 0 : ERR_PROTOCOL);
            break;
        default:
            break;
        }
    }
    keep_error(&fields, msg_api_interact_steps(input, count_step, &out->step_count));
    return fields.error;
}

void msg_api_result_encode(const struct msg_api_result *result, struct buf *out)
{
    size_t size = result->value.size + result->message.size +
                  (size_t)RESULT_FIELD_COUNT * FIELD_OVERHEAD_BYTES;
    pb_ostream_t stream = pb_ostream_from_buffer(buf_reserve(out, size), size);
    bool fits =
        wire_write_bytes(&stream, TAG(OperationResult, value), result->value) &&
        wire_write_number(&stream, TAG(OperationResult, version), result->version) &&
        wire_write_number(&stream, TAG(OperationResult, ttl_ms), result->ttl_ms) &&
        wire_write_number(&stream, TAG(OperationResult, counter), (uint64_t)result->counter) &&
        wire_write_number(&stream, TAG(OperationResult, status), result->status) &&
        wire_write_bytes(&stream, TAG(OperationResult, message), result->message) &&
        wire_write_number(&stream, TAG(OperationResult, outcome), result->outcome) &&
        wire_write_number(&stream, TAG(OperationResult, code), result->code);
    ASSERT(fits);
    out->size += stream.bytes_written;
}

void msg_api_batch_add_result(struct bytes result, struct buf *out)
{
    ASSERT(result.size > 0); /* it has an outcome */
    size_t size = result.size + FIELD_OVERHEAD_BYTES;
    pb_ostream_t stream = pb_ostream_from_buffer(buf_reserve(out, size), size);
    bool fits = wire_write_bytes(&stream, TAG(BatchResponse, results), result);
    ASSERT(fits);
    out->size += stream.bytes_written;
}

void msg_api_clean_text(char *text)
{
    if (wire_text_is_clean(bytes_of_string(text))) {
        return;
    }
    for (char *at = text; *at != '\0'; at++) {
        if ((unsigned char)*at > '~') {
            *at = '?';
        }
    }
}
