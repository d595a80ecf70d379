/* See json_call.h. */
#include "cluster/control/json_call.h"

#include "base/assert.h"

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

static int parse_object(struct bytes text, json_t **out)
{
    *out = text.size == 0
               ? json_object()
               : json_loadb((const char *)text.data, text.size, JSON_REJECT_DUPLICATES, NULL);
    if (!json_is_object(*out)) {
        json_decref(*out);
        *out = NULL;
        return ERR_PROTOCOL;
    }
    return 0;
}

static int read_reply(struct json_call *call, struct bytes request_mac, struct bytes reply)
{
    struct msg_json_response response = {0};
    int error = msg_json_response_decode(reply, &response);
    if (error == 0 && call->key != NULL &&
        !join_mac_matches(call->key, request_mac, response.json, response.mac)) {
        (void)snprintf(call->text, sizeof(call->text),
                       "the server did not prove that it knows the join token");
        return ERR_DENIED;
    }
    error = error != 0 ? error : parse_object(response.json, &call->reply);
    if (error != 0) {
        (void)snprintf(call->text, sizeof(call->text), "the response is malformed");
        return ERR_IO; /* the request may have been executed */
    }
    return 0;
}

int json_call(struct controller_client *client, struct json_call *call)
{
    struct buf json = {0};
    struct buf request = {0};
    struct buf reply = {0};
    uint8_t mac[JOIN_MAC_BYTES];
    if (call->body != NULL) {
        json_append(call->body, &json);
        json_decref(call->body);
        call->body = NULL;
    }
    struct msg_json_request message = {.header = {.cluster_id = call->cluster_id},
                                       .json = buf_view(&json)};
    if (call->key != NULL) {
        join_mac(call->key, BYTES_EMPTY, message.json, mac);
        message.mac = bytes_of(mac, sizeof(mac));
    }
    msg_json_request_encode(&message, &request);
    call->reply = NULL;
    call->text[0] = '\0';
    int error = controller_client_call_wait(client, call->method, &request, call->deadline_ns,
                                            &reply, call->text, sizeof(call->text));
    error = error != 0 ? error : read_reply(call, message.mac, buf_view(&reply));
    buf_deinit(&json);
    buf_deinit(&request);
    buf_deinit(&reply);
    return error;
}

int json_request_parse(struct bytes request, struct msg_json_request *out, json_t **body)
{
    return json_request_parse_up_to(request, JSON_REQUEST_BYTES_MAX, out, body);
}

int json_request_parse_up_to(struct bytes request, size_t json_bytes_max,
                             struct msg_json_request *out, json_t **body)
{
    *body = NULL;
    int error = msg_json_request_decode_up_to(request, json_bytes_max, out);
    return error != 0 ? error : parse_object(out->json, body);
}

void json_reply(struct rpc_call *call, const struct json_reply *reply)
{
    struct msg_json_response response = {0};
    struct buf json = {0};
    struct buf bytes = {0};
    uint8_t mac[JOIN_MAC_BYTES];
    if (reply->error != 0) {
        msg_response_header_set(&response.header, reply->error, reply->text);
    } else if (reply->body != NULL) {
        json_append(reply->body, &json);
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
