/* One form for the KeyValue service's requests on a key, mutations and conditions, so that the server
 * handles them with the same code. Bytes are views into the input. The decoders check only the
 * encoding: ERR_PROTOCOL, or ERR_TOO_LARGE for too many elements. */
#ifndef PROTO_MESSAGES_API_REQUEST_H
#define PROTO_MESSAGES_API_REQUEST_H

#include "proto/generated/shardkv_api.h"
#include "proto/methods.h"

enum {
    MSG_API_BATCH_MAX = 4096,
    MSG_API_STEPS_MAX = 128 * 1024, /* conditions and mutations together */
};

#define MSG_API_KIND(NAME, word, path, server, needs, whom) MSG_##NAME,
enum msg_api_kind {
    MSG_API_NONE = 0, /* the oneof is not set, or is set to a field of a later version */
    /* MSG_API_GET and so on. Their values are the field numbers of the message Operation. */
    METHODS_API_SINGLE_KEY(MSG_API_KIND)
    /* The tests of a Condition. `exists: false` is version 0. */
    MSG_API_IF_VERSION,
    MSG_API_IF_VALUE,
    MSG_API_IF_EXISTS,
};

struct api_request {
    enum msg_api_kind kind;
    bool keep_ttl;
    bool omit_value;
    struct bytes key;
    struct bytes value;
    struct bytes request_id;
    uint64_t ttl_ms;
    uint64_t version;
    int64_t delta;
    uint64_t max_staleness_ms;
};
/* `input` is the request of the method that `kind` stands for. */
int api_request_decode(struct bytes input, enum msg_api_kind kind,
                       struct api_request *out) MUST_USE;

/* A BatchRequest, or a TransactionRequest with its conditions first. The caller frees `items`, also
 * after an error. */
struct api_requests {
    struct api_request *items;
    uint32_t count;
    struct bytes request_id;
};
int api_requests_of_batch(struct bytes input, struct api_requests *out) MUST_USE;
int api_requests_of_transaction(struct bytes input, struct api_requests *out) MUST_USE;

/* Visits the conditions of an InteractRequest, then its mutations. Stops at the first result other
 * than 0, and returns it. An array of these steps could be far larger than the request. */
typedef int (*api_request_fn)(void *context, const struct api_request *step);
int api_requests_of_interact(struct bytes input, api_request_fn visit, void *context) MUST_USE;

#endif
