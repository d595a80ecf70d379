/* What service.c shares with the handlers of its unary calls. */
#ifndef SHARDCTRLER_HANDLERS_H
#define SHARDCTRLER_HANDLERS_H

#include "base/rpc/rpc.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "server/auth/auth.h"
#include "server/auth/certificate.h"
#include "shardctrler/service.h"

#include <pthread.h>
#include <stdatomic.h>

struct service {
    struct service_options options;
    struct config_machine *machine;
    struct watch_hub *hub;
    struct grants *grants;
    struct truncator *truncator;
    struct quota_sums *quotas;
    struct node *node;
    const struct rpc_server *server;
    struct worker *reader; /* NULL: reads run on the calling thread */
    struct worker *pusher; /* of the hub */
    uint64_t hash;         /* of the state at `hashed`; only read jobs use these two */
    struct raft_position hashed;
    atomic_bool replaying; /* with TLS, until this replica has led and applied its whole log */
    pthread_mutex_t certificate_mutex;
    struct certificate_id certificate;
    struct buf certificate_pem; /* that it was read from; only for service_access_tick */
};

/* Each is an rpc_unary_fn whose context is the service. */
#define DECLARE(NAME, word, path, by, needs, whom)                                                 \
    void handlers__handle_##word(void *context, struct rpc_call *call, struct bytes request,       \
                                 struct blob *owner);
METHODS_CONTROLLER(DECLARE)
METHODS_STATUS(DECLARE)
#undef DECLARE

void handlers__fill_header(struct service *service, struct msg_response_header *header, int error,
                           const char *why);
int handlers__check_cluster(const struct service *service, uint64_t cluster_id) MUST_USE;
/* The controllers' instance ID. `context` is the service. */
uint64_t handlers__foundation(void *context);

#endif
