/* See api_request.h. */
#include "proto/messages/api_request.h"

#include "proto/messages/wire.h"

#define KEY_AND_ID(from) .key = (from).key, .request_id = (from).request_id
#define TTL(from)        .ttl_ms = (from).ttl_ms, .keep_ttl = (from).keep_ttl

static struct api_request fields_of(const struct msg_api_operation *from)
{
    switch (from->request_case) {
    case MSG_API_OPERATION_GET_FIELD:
        return (struct api_request){.kind = MSG_API_GET,
                                    .key = from->get.key,
                                    .max_staleness_ms = from->get.max_staleness_ms,
                                    .omit_value = from->get.omit_value};
    case MSG_API_OPERATION_PUT_FIELD:
        return (struct api_request){
            .kind = MSG_API_PUT, KEY_AND_ID(from->put), TTL(from->put), .value = from->put.value};
    case MSG_API_OPERATION_APPEND_FIELD:
        return (struct api_request){
            .kind = MSG_API_APPEND, KEY_AND_ID(from->append), .value = from->append.value};
    case MSG_API_OPERATION_DELETE_FIELD:
        return (struct api_request){.kind = MSG_API_DELETE, KEY_AND_ID(from->delete)};
    case MSG_API_OPERATION_COMPARE_AND_SET_FIELD:
        return (struct api_request){.kind = MSG_API_COMPARE_AND_SET,
                                    KEY_AND_ID(from->compare_and_set),
                                    TTL(from->compare_and_set),
                                    .value = from->compare_and_set.value,
                                    .version = from->compare_and_set.expected_version};
    case MSG_API_OPERATION_INCREMENT_FIELD:
        return (struct api_request){.kind = MSG_API_INCREMENT,
                                    KEY_AND_ID(from->increment),
                                    TTL(from->increment),
                                    .delta = from->increment.has_delta ? from->increment.delta : 1};
    case MSG_API_OPERATION_TOUCH_FIELD:
        return (struct api_request){
            .kind = MSG_API_TOUCH, KEY_AND_ID(from->touch), .ttl_ms = from->touch.ttl_ms};
    case MSG_API_OPERATION_PERSIST_FIELD:
        return (struct api_request){.kind = MSG_API_PERSIST, KEY_AND_ID(from->persist)};
    default:
        return (struct api_request){};
    }
}

int api_request_decode(struct bytes input, enum msg_api_kind kind, struct api_request *out)
{
    struct msg_api_operation operation = {.request_case = kind};
    int error = 0;
#define DECODE(NAME, word, path, server, needs, whom)                                              \
    error = kind == MSG_##NAME ? msg_api_##word##_request_decode(input, &operation.word) : error;
    METHODS_API_SINGLE_KEY(DECODE)
    *out = fields_of(&operation);
    ASSERT(out->kind == kind);
    return error;
}

struct visitor {
    api_request_fn visit;
    void *context;
};

static int visit_operation(void *context, const struct msg_api_operation *operation)
{
    const struct visitor *visitor = context;
    const struct api_request request = fields_of(operation);
    return visitor->visit(visitor->context, &request);
}

/* Its choices are some of Operation's, with the same numbers and types. */
static int visit_mutation(void *context, const struct msg_api_mutation *mutation)
{
    struct msg_api_operation operation = {};
    static_assert(sizeof(*mutation) <= sizeof(operation));
    static_assert(offsetof(struct msg_api_mutation, put) ==
                  offsetof(struct msg_api_operation, put));
    memcpy(&operation, mutation, sizeof(*mutation));
    return visit_operation(context, &operation);
}

static int visit_condition(void *context, const struct msg_api_condition *condition)
{
    const struct visitor *visitor = context;
    struct api_request request = {.key = condition->key};
    if (condition->test_case == MSG_API_CONDITION_VERSION_FIELD) {
        request.kind = MSG_API_IF_VERSION;
        request.version = condition->version;
    } else if (condition->test_case == MSG_API_CONDITION_VALUE_FIELD) {
        request.kind = MSG_API_IF_VALUE;
        request.value = condition->value;
    } else if (condition->test_case == MSG_API_CONDITION_EXISTS_FIELD) {
        request.kind = condition->exists ? MSG_API_IF_EXISTS : MSG_API_IF_VERSION;
    }
    return visitor->visit(visitor->context, &request);
}

struct collector {
    struct api_requests *list;
    uint32_t count_max;
};

static int collect(void *context, const struct api_request *request)
{
    const struct collector *collector = context;
    struct api_requests *list = collector->list;
    if (list->count == collector->count_max) {
        return ERR_TOO_LARGE;
    }
    list->items = wire_array_add(list->items, list->count, sizeof(*list->items));
    list->items[list->count++] = *request;
    return 0;
}

int api_requests_of_batch(struct bytes input, struct api_requests *out)
{
    struct visitor visitor = {collect, &(struct collector){out, MSG_API_BATCH_MAX}};
    *out = (struct api_requests){};
    return msg_api_batch_request_each_operations(input, visit_operation, &visitor);
}

int api_requests_of_transaction(struct bytes input, struct api_requests *out)
{
    struct visitor visitor = {collect, &(struct collector){out, MSG_API_STEPS_MAX}};
    struct msg_api_transaction_request request;
    int error = msg_api_transaction_request_decode(input, &request);
    *out = (struct api_requests){.request_id = request.request_id};
    error = error != 0
                ? error
                : msg_api_transaction_request_each_conditions(input, visit_condition, &visitor);
    return error != 0 ? error
                      : msg_api_transaction_request_each_mutations(input, visit_mutation, &visitor);
}

int api_requests_of_interact(struct bytes input, api_request_fn visit, void *context)
{
    struct visitor visitor = {visit, context};
    int error = msg_api_interact_request_each_conditions(input, visit_condition, &visitor);
    return error != 0 ? error
                      : msg_api_interact_request_each_mutations(input, visit_mutation, &visitor);
}
