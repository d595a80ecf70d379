/* Calls whose request and response are JSON objects (JsonRequest of shardkv.proto), on both sides.
 *
 * Every object that arrives is checked against its message in proto/control.proto. If the variable
 * JSON_CHECK_VARIABLE is set, as in all tests, so is every object that is sent, and a violation aborts
 * the process. */
#ifndef CONTROL_JSON_CALL_H
#define CONTROL_JSON_CALL_H

#include "base/rpc/rpc.h"
#include "client/controller/controller_client.h"
#include "cluster/control/join_token.h"
#include "proto/messages/messages.h"

#include <jansson.h>

#define JSON_CHECK_VARIABLE "SKV_CHECK_SENT_JSON"

/* ---- calling ---- */

struct json_call {
    const char *method;
    json_t *body;               /* taken; NULL: an empty object */
    const struct join_key *key; /* signs the request, and must have signed the response; or NULL */
    uint64_t cluster_id;
    uint64_t deadline_ns;
    bool is_relayed; /* any version may have written the body, so only the receiver checks it */
    /* Results: */
    json_t *reply; /* an object if the call returned 0, else NULL; the caller frees it */
    char text[RPC_ERROR_TEXT_BYTES_MAX];
};

/* Blocks. The errors are those of controller_client.h. ERR_DENIED also stands for a response that
 * `key` has not signed. */
int json_call(struct controller_client *client, struct json_call *call) MUST_USE;

/* For calls without a controller client. `body` may be NULL, for an empty object. */
void json_request_encode(const char *method, const json_t *body, struct buf *out);
/* gives *body, which is an object, or NULL after an error. The error is the server's, or
 * ERR_PROTOCOL for a malformed response; out->header.message explains both. */
int json_response_parse(const char *method, struct bytes response, struct msg_json_response *out,
                        json_t **body) MUST_USE;

/* ---- serving ---- */

struct json_request {
    const char *method;
    size_t bytes_max; /* of the JSON text; 0: JSON_REQUEST_BYTES_MAX */
    /* Results: */
    struct msg_json_request message; /* points into the input */
    json_t *body;                    /* an object, or NULL after an error; the caller frees it */
    char text[TEXT_BYTES_MAX];       /* explains an error; otherwise empty */
};

/* ERR_INVALID: a field has the wrong type. Any other error: the input has no JSON object. */
int json_request_parse(struct bytes input, struct json_request *request) MUST_USE;

struct json_reply {
    const char *method; /* required with a body */
    int error;
    const char *text;              /* NULL or empty: the error's own */
    json_t *body;                  /* taken; may be NULL */
    const struct msg_route *route; /* to the controllers; may be NULL */
    const struct join_key *key; /* signs the response to the request with `request_mac`; or NULL */
    struct bytes request_mac;
};
/* takes `call`. Any thread. */
void json_reply(struct rpc_call *call, const struct json_reply *reply);

/* ---- fields ---- */

/* Fields of an object, which may be NULL. A missing field, or one of another type, is "", 0 or
 * false, and so is a negative number. */
const char *json_text(const json_t *object, const char *name);
uint64_t json_uint(const json_t *object, const char *name);
bool json_flag(const json_t *object, const char *name);

/* gives a JSON string. */
json_t *json_of_buf(const struct buf *text);
/* Appends compact JSON. */
void json_append(const json_t *json, struct buf *out);

#endif
