/* See json_call.h. */
#include "cluster/control/json_call.h"

#include "base/assert.h"
#include "base/log.h"
#include "cluster/control/json_schema.h"

#include <stdio.h>
#include <stdlib.h>

static int append_chunk(const char *data, size_t size, void *out)
{
    buf_append(out, data, size);
    return 0;
}

void json_append(const json_t *json, struct buf *out)
{
    int failed = json_dump_callback(json, append_chunk, out, JSON_COMPACT | JSON_REAL_PRECISION(6));
    ASSERT(failed == 0);
}

json_t *json_of_buf(const struct buf *text)
{
    return json_stringn(text->size > 0 ? (const char *)text->data : "", text->size);
}

static void append_sent(const char *method, const struct json_shape *shape, const json_t *body,
                        struct buf *out)
{
    char why[TEXT_BYTES_MAX];
    if (getenv(JSON_CHECK_VARIABLE) != NULL && !json_conforms(body, shape, JSON_SENT, why)) {
        log_event(LOG_ERROR, "json.schema_violated", "method=%s text=\"%s\"", method, why);
        abort();
    }
    json_append(body, out);
}

/* ERR_PROTOCOL: `text` is not an object. ERR_INVALID: it violates the schema. */
static int parse_received(struct bytes text, const struct json_shape *shape, json_t **out,
                          char why[TEXT_BYTES_MAX])
{
    json_t *body = text.size == 0 ? json_object()
                                  : json_loadb((const char *)text.data, text.size,
                                               JSON_REJECT_DUPLICATES, NULL);
    int error = !json_is_object(body)                             ? ERR_PROTOCOL
                : !json_conforms(body, shape, JSON_RECEIVED, why) ? ERR_INVALID
                                                                  : 0;
    *out = error == 0 ? json_incref(body) : NULL;
    json_decref(body);
    return error;
}

/* ---- calling ---- */

/* `mac` receives the request's MAC, if the call has a key. */
static void encode_request(const struct json_call *call, const json_t *body,
                           uint8_t mac[JOIN_MAC_BYTES], struct buf *out)
{
    struct buf json = {0};
    if (body != NULL && call->is_relayed) {
        json_append(body, &json);
    } else if (body != NULL) {
        append_sent(call->method, json_method_find(call->method)->request, body, &json);
    }
    struct msg_json_request message = {.header = {.cluster_id = call->cluster_id},
                                       .json = buf_view(&json)};
    if (call->key != NULL) {
        join_mac(call->key, BYTES_EMPTY, message.json, mac);
        message.mac = bytes_of(mac, JOIN_MAC_BYTES);
    }
    msg_json_request_encode(&message, out);
    buf_deinit(&json);
}

void json_request_encode(const char *method, const json_t *body, struct buf *out)
{
    encode_request(&(struct json_call){.method = method}, body, (uint8_t[JOIN_MAC_BYTES]){}, out);
}

int json_response_parse(const char *method, struct bytes response, struct msg_json_response *out,
                        json_t **body)
{
    char why[TEXT_BYTES_MAX] = "";
    *body = NULL;
    if (msg_json_response_decode(response, out) != 0 ||
        (out->header.error == 0 &&
         parse_received(out->json, json_method_find(method)->response, body, why) != 0)) {
        *out = (struct msg_json_response){.header.error = ERR_PROTOCOL};
        (void)snprintf(out->header.message, sizeof(out->header.message),
                       "the response is malformed%s%s", why[0] != '\0' ? ": " : "", why);
    }
    return out->header.error;
}

/* The controller client has handled the errors that a header reports. */
static int read_reply(struct json_call *call, struct bytes request_mac, struct bytes reply)
{
    struct msg_json_response response;
    if (call->key != NULL && msg_json_response_decode(reply, &response) == 0 &&
        !join_mac_matches(call->key, request_mac, response.json, response.mac)) {
        (void)snprintf(call->text, sizeof(call->text),
                       "the server did not prove that it knows the join token");
        return ERR_DENIED;
    }
    if (json_response_parse(call->method, reply, &response, &call->reply) != 0) {
        (void)snprintf(call->text, sizeof(call->text), "%s", response.header.message);
        return ERR_IO; /* the request may have been executed */
    }
    return 0;
}

int json_call(struct controller_client *client, struct json_call *call)
{
    struct buf request = {0};
    struct buf reply = {0};
    uint8_t mac[JOIN_MAC_BYTES] = {};
    encode_request(call, call->body, mac, &request);
    json_decref(call->body);
    call->body = NULL;
    call->reply = NULL;
    call->text[0] = '\0';
    int error = controller_client_call_wait(client, call->method, &request, call->deadline_ns,
                                            &reply, call->text, sizeof(call->text));
    error = error != 0 ? error : read_reply(call, bytes_of(mac, sizeof(mac)), buf_view(&reply));
    buf_deinit(&request);
    buf_deinit(&reply);
    return error;
}

/* ---- serving ---- */

int json_request_parse(struct bytes input, struct json_request *request)
{
    size_t bytes_max = request->bytes_max != 0 ? request->bytes_max : JSON_REQUEST_BYTES_MAX;
    request->body = NULL;
    request->text[0] = '\0';
    int error = msg_json_request_decode_up_to(input, bytes_max, &request->message);
    if (error == 0) {
        error = parse_received(request->message.json, json_method_find(request->method)->request,
                               &request->body, request->text);
    }
    if (error != 0 && request->text[0] == '\0') {
        (void)snprintf(request->text, sizeof(request->text), "%s", err_text(error));
    }
    return error;
}

void json_reply(struct rpc_call *call, const struct json_reply *reply)
{
    struct msg_json_response response = {0};
    struct buf json = {0};
    struct buf bytes = {0};
    uint8_t mac[JOIN_MAC_BYTES];
    if (reply->error != 0) {
        bool has_text = reply->text != NULL && reply->text[0] != '\0';
        msg_response_header_set(&response.header, reply->error, has_text ? reply->text : NULL);
    } else if (reply->body != NULL) {
        append_sent(reply->method, json_method_find(reply->method)->response, reply->body, &json);
    }
    json_decref(reply->body);
    response.json = buf_view(&json);
    if (reply->route != NULL) {
        response.header.has_route = true;
        response.header.route = *reply->route;
    }
    if (reply->error == 0 && reply->key != NULL) {
        join_mac(reply->key, reply->request_mac, response.json, mac);
        response.mac = bytes_of(mac, sizeof(mac));
    }
    msg_json_response_encode(&response, &bytes);
    rpc_call_outcome(call, reply->error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&json);
    buf_deinit(&bytes);
}

/* ---- fields ---- */

const char *json_text(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));
    return text != NULL ? text : "";
}

uint64_t json_uint(const json_t *object, const char *name)
{
    json_int_t number = json_integer_value(json_object_get(object, name));
    return number > 0 ? (uint64_t)number : 0;
}

bool json_flag(const json_t *object, const char *name)
{
    return json_is_true(json_object_get(object, name));
}
