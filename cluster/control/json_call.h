/* Calls whose request and response are JSON objects (JsonRequest of shardkv.proto), on both sides. */
#ifndef CONTROL_JSON_CALL_H
#define CONTROL_JSON_CALL_H

#include "base/rpc/rpc.h"
#include "client/controller/controller_client.h"
#include "cluster/control/join_token.h"
#include "proto/messages/messages.h"

#include <jansson.h>

struct json_call {
    const char *method;
    json_t *body;               /* taken; NULL: an empty object */
    const struct join_key *key; /* signs the request, and must have signed the response; or NULL */
    uint64_t cluster_id;
    uint64_t deadline_ns;
    /* Results: */
    json_t *reply; /* an object if the call returned 0, else NULL; the caller frees it */
    char text[RPC_ERROR_TEXT_BYTES_MAX];
};

/* Blocks. The errors are those of controller_client.h. ERR_DENIED also stands for a response that
 * `key` has not signed. */
int json_call(struct controller_client *client, struct json_call *call) MUST_USE;

/* gives *body, which is an object. *out points into `request`. */
int json_request_parse(struct bytes request, struct msg_json_request *out, json_t **body) MUST_USE;
int json_request_parse_up_to(struct bytes request, size_t json_bytes_max,
                             struct msg_json_request *out, json_t **body) MUST_USE;

struct json_reply {
    int error;
    const char *text;              /* NULL: the error's own */
    json_t *body;                  /* taken; may be NULL */
    const struct msg_route *route; /* to the controllers; may be NULL */
    const struct join_key *key; /* signs the response to the request with `request_mac`; or NULL */
    struct bytes request_mac;
};
/* takes `call`. Any thread. */
void json_reply(struct rpc_call *call, const struct json_reply *reply);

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
