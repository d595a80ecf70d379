/* See json_host.h. */
#include "fuzz/node/json_host.h"

#include "base/assert.h"
#include "base/codec.h"

#include <string.h>

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

#define START_NS (1800000000 * NS_PER_S)

const struct join_key json_host_key = {{0}};

/* ---- time and chance ---- */

static uint64_t now_ns = START_NS;

static uint64_t read_clock(void *context)
{
    (void)context;
    return now_ns += NS_PER_US;
}

void json_host_reset_clock(void)
{
    now_ns = START_NS;
}

void json_host_advance_clock(uint64_t ns)
{
    now_ns += ns;
}

const struct clock *__wrap_clock_system(void);
const struct clock *__wrap_clock_system(void)
{
    static const struct clock clock = {.monotonic_ns = read_clock, .wall_ns = read_clock};
    return &clock;
}

uint64_t __wrap_rng_seed_from_system(void);
uint64_t __wrap_rng_seed_from_system(void)
{
    return 2;
}

/* ---- incoming calls ---- */

int __wrap_rpc_server_add_unary(struct rpc_server *server, const char *name, rpc_unary_fn handler,
                                void *context);
int __wrap_rpc_server_add_unary(struct rpc_server *server, const char *name, rpc_unary_fn handler,
                                void *context)
{
    ASSERT_CMP(server->method_count, <, JSON_HOST_METHODS_MAX);
    server->methods[server->method_count].name = name;
    server->methods[server->method_count].handler = handler;
    server->methods[server->method_count++].context = context;
    return 0;
}

const struct rpc_caller *__wrap_rpc_call_caller(struct rpc_call *call);
const struct rpc_caller *__wrap_rpc_call_caller(struct rpc_call *call)
{
    return &call->caller;
}

const char *__wrap_rpc_call_peer(const struct rpc_call *call);
const char *__wrap_rpc_call_peer(const struct rpc_call *call)
{
    return call->caller.peer;
}

void __wrap_rpc_call_outcome(struct rpc_call *call, int error);
void __wrap_rpc_call_outcome(struct rpc_call *call, int error)
{
    call->error = error;
}

void __wrap_rpc_call_reply(struct rpc_call *call, struct buf *reply);
void __wrap_rpc_call_reply(struct rpc_call *call, struct buf *reply)
{
    struct msg_json_response response = {0};
    int error = msg_json_response_decode(buf_view(reply), &response);
    ASSERT(error == 0);
    ASSERT(!call->is_answered);
    ASSERT(response.header.error == call->error);
    ASSERT(call->error == 0 || response.header.message[0] != '\0');
    if (response.json.size > 0) {
        json_t *body = json_loadb((const char *)response.json.data, response.json.size,
                                  JSON_REJECT_DUPLICATES, NULL);
        ASSERT(call->error == 0);
        ASSERT(json_is_object(body));
        json_decref(body);
    }
    call->is_answered = true;
    call->is_signed = response.mac.size > 0;
    buf_deinit(reply);
}

struct rpc_call json_host_call_of(const char *name)
{
    return (struct rpc_call){.caller = {.peer = "ipv4:127.0.0.1:4242",
                                        .is_certified = name != NULL,
                                        .common_name = name != NULL ? name : "",
                                        .token = "",
                                        .certificate = ""}};
}

void json_host_send(struct rpc_server *server, const char *method, struct rpc_call *call,
                    struct bytes json, bool is_signed)
{
    uint32_t index = 0;
    for (; strcmp(server->methods[index].name, method) != 0; index++) {
        ASSERT_CMP(index + 1, <, server->method_count);
    }
    uint8_t mac[JOIN_MAC_BYTES] = {0};
    if (is_signed) {
        join_mac(&json_host_key, BYTES_EMPTY, json, mac);
    }
    struct buf request = {0};
    msg_json_request_encode(
        &(struct msg_json_request){.json = json, .mac = bytes_of(mac, sizeof(mac))}, &request);
    struct blob *owner = blob_take_buf(&request);
    server->methods[index].handler(server->methods[index].context, call, blob_view(owner), owner);
    blob_unref(owner);
}

/* ---- outgoing calls ---- */

int __wrap_rpc_channel_create(struct rpc *rpc, const char *address, struct rpc_channel **out);
int __wrap_rpc_channel_create(struct rpc *rpc, const char *address, struct rpc_channel **out)
{
    (void)rpc;
    (void)address;
    (void)out;
    return ERR_UNAVAILABLE;
}

/* ---- helpers ---- */

const struct issuer *json_host_issuer(void)
{
    static struct buf certificate;
    static struct buf key;
    static struct issuer issuer;
    if (key.size == 0) {
        issuer_create_ca(START_NS / NS_PER_MS, &certificate, &key);
    }
    issuer = (struct issuer){buf_view(&certificate), buf_view(&key)};
    return &issuer;
}

void json_host_quote(const char *text, struct buf *out)
{
    for (; *text != '\0'; text++) {
        put_u8(out, (uint8_t)(*text == '\'' ? '"' : *text));
    }
}

/* NOLINTEND(bugprone-reserved-identifier) */
