/* Codecs for the operations of proto/shardkv_api.proto. Decoded bytes are views into the input.
 * Decoders check only the encoding: ERR_PROTOCOL, or ERR_TOO_LARGE for too many elements. */
#ifndef PROTO_MESSAGES_API_H
#define PROTO_MESSAGES_API_H

#include "base/bytes.h"
#include "base/error.h"
#include "proto/methods.h"

enum { MSG_API_BATCH_MAX = 4096 };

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

/* A request on one key, a mutation or a condition. */
struct msg_api_operation {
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
int msg_api_operation_decode(struct bytes input, enum msg_api_kind kind,
                             struct msg_api_operation *out) MUST_USE;

/* A BatchRequest, or a TransactionRequest with its conditions first. The caller frees `items`, also
 * after an error. */
struct msg_api_operations {
    struct msg_api_operation *items;
    uint32_t count;
    uint32_t capacity;
    struct bytes request_id;
};
int msg_api_batch_decode(struct bytes input, struct msg_api_operations *out) MUST_USE;
enum { MSG_API_STEPS_MAX = 128 * 1024 }; /* conditions and mutations together */
int msg_api_transaction_decode(struct bytes input, struct msg_api_operations *out) MUST_USE;

/* The values are the field numbers of InteractRequest. */
enum msg_api_tx_action {
    MSG_API_TX_NONE = 0,
    MSG_API_TX_GET = 4,
    MSG_API_TX_SCAN = 5,
    MSG_API_TX_FINISH = 6,
    MSG_API_TX_COMMIT = 7,
    MSG_API_TX_RESOLVE = 8,
};
struct msg_api_interact {
    uint32_t timeout_ms;
    uint32_t step_count; /* conditions and mutations */
    enum msg_api_tx_action action;
    struct bytes argument; /* an encoded SnapshotReadRequest or ScanRequest, or a ticket */
};
/* A `finish` or `commit` that is set to false is ERR_PROTOCOL. */
int msg_api_interact_decode(struct bytes input, struct msg_api_interact *out) MUST_USE;
/* Visits the conditions of a valid InteractRequest, then its mutations. Stops at the first result
 * other than 0, and returns it. An array of these steps could be far larger than the request. */
typedef int (*msg_api_step_fn)(void *context, const struct msg_api_operation *step);
int msg_api_interact_steps(struct bytes input, msg_api_step_fn visit, void *context) MUST_USE;

enum msg_api_outcome { MSG_API_EXECUTED = 1, MSG_API_NOT_EXECUTED = 2, MSG_API_UNKNOWN = 3 };

/* An OperationResult. Its first four fields are also those of GetResponse, WriteResponse,
 * IncrementResponse and TransactionResponse. Fields that are zero are not encoded. */
struct msg_api_result {
    struct bytes value;
    uint64_t version;
    uint64_t ttl_ms;
    int64_t counter;
    uint32_t status;
    struct bytes message;
    enum msg_api_outcome outcome;
    uint32_t code;
};
void msg_api_result_encode(const struct msg_api_result *result, struct buf *out);
/* Appends an encoded result to a BatchResponse. */
void msg_api_batch_add_result(struct bytes result, struct buf *out);

/* Makes a text valid for a `string` field: unless it is UTF-8, replaces non-ASCII bytes with '?'. */
void msg_api_clean_text(char *text);

#endif
