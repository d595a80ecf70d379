/* The driver of moves at run time: a routine that feeds the pure driver (mover.h) with what
 * happens and carries out what it says, over the node, gRPC and the controllers. */
#ifndef SHARDKV_MOVE_MOVER_RUNTIME_H
#define SHARDKV_MOVE_MOVER_RUNTIME_H

#include "raft/runtime/node.h"
#include "base/rpc/rpc.h"
#include "shardkv/machine/kv_machine.h"
#include "shardkv/service/service.h"

struct mover_runtime;

struct mover_runtime_options {
    uint64_t cluster_id;
    uint64_t controllers_instance_id; /* 0: not known */
    uint64_t group_id;
    const struct clock *clock;
    struct rpc *rpc;
    const char *controllers;           /* "host:port,host:port" */
    struct watch_checks *watch_checks; /* see controller_client_share_checks; may be NULL */
    uint64_t seed;
    uint32_t sst_chunk_bytes; /* 0: the default of mover_options */
    /* Each newest config, which must not be waited with; and users and roles, on the runtime's
     * own thread. Both may be NULL. */
    void (*config_heard)(void *context, const struct config *config);
    void (*roles_heard)(void *context, struct bytes roles);
    /* Repeatedly, on that thread: the controllers with this instance ID have sent their roles, if
     * they have any. May be NULL, like the next. */
    void (*roles_complete)(void *context, uint64_t instance_id);
    void (*stamp_request)(void *context, struct buf *request); /* to the source of a shard */
    void *context;
};

enum { MOVER_CHANNELS_MAX = 64 };

/* ERR_INVALID: `why` names the bad controller address. gives *out. Nothing runs yet, but the
 * notifications below are welcome. */
int mover_runtime_create(const struct mover_runtime_options *options, struct mover_runtime **out,
                         char *why, size_t why_size) MUST_USE;
/* Starts the routine and the watch on the controllers; it reports newer configs to `service` too. */
int mover_runtime_start(struct mover_runtime *runtime, struct node *node,
                        struct kv_machine *machine, struct kv_service *service) MUST_USE;
/* Waits until nothing of it runs. After node_stop, so that what was proposed has been answered.
 * NULL is fine. */
void mover_runtime_destroy(struct mover_runtime *runtime);

/* For kv_machine_options.changed and node_observer; any thread, never block. `context` is the
 * runtime. */
void mover_runtime_table_changed(void *context);
void mover_runtime_members_committed(void *context, const struct raft_membership *membership);
void mover_runtime_role_changed(void *context, enum node_role role, uint64_t term,
                                uint64_t leader_id, const char *leader_address);

#endif
