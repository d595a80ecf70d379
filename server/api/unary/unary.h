/* The handlers of the single-key calls, Batch and Transaction. */
#ifndef API_UNARY_UNARY_H
#define API_UNARY_UNARY_H

#include "proto/messages/api_request.h"
#include "server/api/clients.h"
#include "server/api/compression.h"

#include <stdatomic.h>

/* What all calls share. */
struct api_unary {
    struct api_clients *clients;
    struct api_compression *compression;
    struct budget calls; /* in flight */
    atomic_bool stopping;
};

struct api_single_method {
    struct api_unary *unary;
    enum msg_api_kind kind;
};

/* Each is an rpc_unary_fn. The context is an api_single_method for the first, else an api_unary. */
void api_unary_single(void *context, struct rpc_call *rpc, struct bytes request,
                      struct blob *owner);
void api_unary_batch(void *context, struct rpc_call *rpc, struct bytes request, struct blob *owner);
void api_unary_transaction(void *context, struct rpc_call *rpc, struct bytes request,
                           struct blob *owner);

#endif
