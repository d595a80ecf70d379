/* Runs the handlers of JSON RPCs without a network, and with a clock and a random seed that repeat.
 * The linker substitutes these for the real functions (--wrap). Every outgoing call fails. One thread. */
#ifndef TESTS_FUZZ_NODE_JSON_HOST_H
#define TESTS_FUZZ_NODE_JSON_HOST_H

#include "cluster/control/issuer.h"
#include "cluster/control/json_call.h"

#define JSON_HOST_PUBLIC_KEY                                                                       \
    "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEuxibvdYBDcHd0CUn3bTR1/j9oaR4"                             \
    "dx46yEkZ6bTFsyCs+thGsF15NYgW2lkgMS1LJkF+l6KxXdcOYMzCOgRhGw=="

enum { JSON_HOST_METHODS_MAX = 8 };

struct rpc_server {
    struct {
        const char *name;
        rpc_unary_fn handler;
        void *context;
    } methods[JSON_HOST_METHODS_MAX];
    uint32_t method_count;
};

struct rpc_call {
    struct rpc_caller caller;
    /* The host checks that there is one response at most. It must decode, and have either an error
     * with a message, or a JSON object or nothing as its body. */
    bool is_answered;
    int error;
    bool is_signed; /* the response has a MAC */
};

extern const struct join_key json_host_key;

void json_host_reset_clock(void);
void json_host_advance_clock(uint64_t ns);
/* A caller without TLS if `name` is NULL. */
struct rpc_call json_host_call_of(const char *name);
/* Passes `json` to the method's handler, with the MAC of json_host_key if `is_signed`. */
void json_host_send(struct rpc_server *server, const char *method, struct rpc_call *call,
                    struct bytes json, bool is_signed);
/* A CA that lives as long as the process. */
const struct issuer *json_host_issuer(void);
/* Appends `text` with double quotes in place of its single quotes, which keeps seeds readable. */
void json_host_quote(const char *text, struct buf *out);

#endif
