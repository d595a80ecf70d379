/* Builds the data directory of a new, single controller after the controllers have lost their majority.
 * It starts from a surviving controller's disk, if there is one, and adds what the nodes and groups
 * know better. This happens offline, so the controller never runs with stale configs or without the
 * access rules. Blocks on the disk. */
#ifndef SHARDCTRLER_REBUILD_REBUILD_H
#define SHARDCTRLER_REBUILD_REBUILD_H

#include "cluster/control/json_call.h"
#include "cluster/placement/topology.h"
#include "cluster/policy/roles.h"
#include "proto/messages/messages.h"

struct rebuild {
    const char *from; /* a stopped controller's directory, which stays usable; NULL: none */
    const char *to;   /* must not exist */
    uint64_t cluster_id;
    uint64_t cluster_uid;
    uint64_t former_instance_id;
    uint64_t instance_id;
    struct topology_replica controller;        /* its node is among `nodes`; `id` is a result */
    const json_t *nodes;                       /* of the survivors, what a heartbeat says */
    const json_t *lost;                        /* the addresses of the other nodes */
    ARRAY(struct msg_status_response) leaders; /* of the data groups, by ascending group ID */
    const struct roles *rules;                 /* the newest that a survivor has */
    const char *trusted;                       /* the nodes' ca.pem; NULL without a built-in CA */
    bool abandons_shards;                      /* that no group has; otherwise they are an error */
    /* Results: */
    bool has_new_ca;
    char why[TEXT_BYTES_MAX];
};

/* After an error, `to` may be incomplete. */
int rebuild_controller(struct rebuild *rebuild) MUST_USE;

/* The parts of the state, in configs.c and nodes.c. */
struct history;
/* Replaces *history, which may be NULL, unless it has every config that a group has applied. */
int rebuild__configs(struct rebuild *rebuild, struct history **history) MUST_USE;
int rebuild__topology(struct rebuild *rebuild, const struct config *config,
                      struct topology *topology) MUST_USE;

#endif
