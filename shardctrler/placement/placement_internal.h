/* What the files of this directory share. Everything runs on the placement thread. */
#ifndef SHARDCTRLER_PLACEMENT_PLACEMENT_INTERNAL_H
#define SHARDCTRLER_PLACEMENT_PLACEMENT_INTERNAL_H

#include "base/limits/budget.h"
#include "base/limits/fair_queue.h"
#include "cluster/control/issuer.h"
#include "cluster/control/json_call.h"
#include "cluster/control/settings.h"
#include "cluster/placement/plan.h"
#include "proto/methods.h"
#include "proto/node_level.h"
#include "shardctrler/placement/backups.h"
#include "shardctrler/placement/observer.h"
#include "shardctrler/placement/placement.h"

#include <pthread.h>

/* A replica directory on a node's disk. */
struct stored_replica {
    struct topology_replica replica;
    uint64_t disk_bytes;
};

enum { CLOCK_SAMPLES = 3 };

/* What a node's last heartbeat said. */
struct heartbeat {
    uint64_t node_id;
    uint64_t run_id;
    uint64_t heard_ns;
    uint64_t up_since_ns;
    uint64_t certified_until_ms; /* by the built-in CA; 0: not known */
    char version[VERSION_BYTES_MAX];
    uint64_t disk_free_bytes;
    bool disk_full;
    struct node_vitals vitals;
    uint32_t logged_signals;
    uint64_t cpu_percent;
    uint64_t memory_used_bytes;
    /* Its wall clock minus this leader's monotonic clock, at the last heartbeats; a ring. */
    int64_t clock_bases_ms[CLOCK_SAMPLES];
    uint64_t clock_sample_count;
    ARRAY(struct stored_replica) stored;
    json_t *faults; /* NULL: it has none, or runs a version before 0.5.0 */
};

/* The process that sent a heartbeat, and its connection. */
struct heartbeat_sender {
    uint64_t run_id;     /* 0: none */
    char connection[96]; /* rpc_call_peer */
};

/* Which process counts as a node: node_claims.c. */
struct node_claim {
    uint64_t node_id;
    struct heartbeat_sender confirmed;
    bool has_just_joined;             /* the connection of its first heartbeat is not checked */
    struct heartbeat_sender claimant; /* of the last heartbeat that was not accepted */
    uint64_t first_ns;
    uint64_t last_ns;
    char source[64];          /* its IP address */
    struct node_probe *probe; /* the last one; NULL: none */
};

struct request;
/* Returns 0, with request->reply if there is one, or an error from placement__refuse. */
typedef int (*placement_handler_fn)(struct placement *placement, struct request *request);

struct request {
    struct rpc_call *call;
    const char *method;
    placement_handler_fn handler;
    struct fair_item item; /* of a report, as the next */
    struct charge slot;
    struct blob *bytes;
    struct msg_json_request message;
    json_t *body;
    json_t *reply;
    bool is_signed; /* the reply is, with `key` */
    struct join_key key;
    char text[TEXT_BYTES_MAX];
};

struct placement {
    struct placement_options options;
    pthread_t thread;
    struct routine *moved_peers;
    struct budget report_slots;
    pthread_mutex_t mutex; /* guards the next four */
    pthread_cond_t wake;
    ARRAY(struct request *) requests;
    struct fair_queue reports; /* any user may request one, so they yield to all other work */
    bool stopping;

    /* The rest belongs to one term of leadership. */
    uint64_t term; /* 0: nothing is loaded */
    uint64_t leading_since_ns;
    struct topology topology;
    uint64_t version; /* of the replicated topology */
    bool is_stale;    /* `topology` may differ from the replicated one */
    struct plan plan;
    ARRAY(struct heartbeat) heartbeats; /* by ascending node_id */
    ARRAY(struct node_claim) claims;
    json_t *records;               /* of recoveries; may be NULL, as the next */
    json_t *unfenced;              /* by address: when a lost machine was last reported to run */
    struct backups_state *backups; /* NULL until a schedule needs it */
    struct observer *observer;
    struct authority *authority;
    struct config *config; /* of the last round, as the next two */
    ARRAY(struct node_view) node_views;
    struct cluster_view view;
    uint64_t view_ns;
    uint64_t next_round_ns;
    uint64_t next_group_change_ns;
    uint64_t next_assist_ns;
    uint64_t token_warned_ns;
};

/* placement.c */
int placement__refuse(struct request *request, int error, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Replicates placement->topology. After an error, the topology is loaded again before it is used. */
int placement__commit(struct placement *placement) MUST_USE;
/* The same, together with edits of the records of certificates. Any edit needs NODE_LEVEL_V0_5. */
int placement__commit_with(struct placement *placement, struct bytes edits) MUST_USE;
/* gives a copy; an empty object if the section was never set. */
json_t *placement__section(const struct placement *placement, enum topology_section section);
/* The caller commits. May return ERR_TOO_LARGE. */
int placement__set_section(struct placement *placement, enum topology_section section,
                           const json_t *object) MUST_USE;
/* Proposes a command and waits for its result. takes the memory of `request`. */
int placement__propose(struct placement *placement, enum config_command kind,
                       struct buf *request) MUST_USE;

/* vitals.c */
/* The cluster's time: this machine's wall clock, unless most nodes disagree with it. */
uint64_t placement__wall_ms(void);
void placement__take_vitals(struct heartbeat *last, const json_t *vitals);
/* Updates the cluster's time and each node's offset from it. */
void placement__compare_clocks(struct placement *placement);
/* gives the fields of a node in the report that describe its fitness. */
json_t *placement__fitness_json(const struct placement *placement, size_t node_index);
/* Whether the node's replicas must give up leadership themselves, because no action reaches them. */
bool placement__must_yield(const struct placement *placement, const struct topology_node *node);

/* faults.c */
void placement__take_faults(struct heartbeat *last, const json_t *faults);
/* gives the report's `faults`, and appends to its `notes`. */
json_t *placement__faults_json(const struct placement *placement, bool lacks_nodes,
                               const json_t *backups, json_t *notes);

/* rounds.c */
void placement__run_round(struct placement *placement);
/* Updates placement->view, whose nodes are parallel to the topology's until that changes. */
void placement__observe(struct placement *placement);

/* heartbeats.c */
struct heartbeat *placement__find_heartbeat(const struct placement *placement, uint64_t node_id);
/* Adds or updates the node that the request describes, and replicates that. */
int placement__register(struct placement *placement, struct request *request) MUST_USE;
/* gives the addresses of the controllers. */
json_t *placement__controllers_json(const struct placement *placement);

/* lost_nodes.c */
/* Refuses the heartbeat of a lost node that has recovered the cluster too. `node` may be NULL. */
int placement__check_records(const struct placement *placement, struct request *request,
                             const struct topology_node *node) MUST_USE;
void placement__relay_records(struct placement *placement, struct request *request);
/* After each round. A recovered group registers its new instance ID itself only if the config lists
 * the one that it was recovered from, which may not be so after a second recovery. */
void placement__register_recovered(struct placement *placement);
void placement__forget_records(struct placement *placement);

/* moves.c */
/* Handles a heartbeat with `moved_from`. May block for a second. */
int placement__move(struct placement *placement, struct request *request) MUST_USE;
/* After each round. Helps groups whose quorum has moved, or whose members swap addresses. */
void placement__assist_moves(struct placement *placement);

/* dates.c */
/* Adds the cluster time to a heartbeat's reply, and whether all nodes have valid certificates. */
void placement__add_time(const struct placement *placement, json_t *reply);
/* If the heartbeat requests a renewal, corrects a CA that 0.3.0 has created with a wrong clock. */
int placement__redate_ca(struct placement *placement, const struct request *request) MUST_USE;
/* Also true if it was created in the future, because it would outlive its TTL. */
bool placement__token_has_expired(const struct topology_token *token);

/* node_claims.c */
/* Accepts a heartbeat of a registered node only from the process that answers at the node's address.
 * ERR_BUSY while that is being checked. Never blocks. */
int placement__check_claim(struct placement *placement, struct request *request,
                           const struct topology_node *node) MUST_USE;
/* For the process that registers a new node, of which there can be no copy yet. */
void placement__confirm_claim(struct placement *placement, uint64_t node_id, uint64_t run_id);
/* The IP address of a process whose heartbeats for the node are being refused, or NULL. */
const char *placement__refused_claim(const struct placement *placement, uint64_t node_id);
void placement__forget_claims(struct placement *placement);

/* credentials.c */
/* Applies the `bootstrap` object of the first node's heartbeat to the topology and the roles. */
int placement__bootstrap(struct placement *placement, struct request *request,
                         const struct topology_node *node) MUST_USE;
/* Publishes the list of hosts now, so that a new node is not refused in the meantime. */
int placement__update_hosts(struct placement *placement) MUST_USE;
void placement__read_roles(const struct placement *placement, struct roles *out); /* gives */
int placement__change_roles(struct placement *placement,
                            const struct roles_change *change) MUST_USE;
bool placement__authorizes(const struct placement *placement);
/* Adds a certificate for the request's `public_key` to its reply. */
int placement__certify_node(struct placement *placement, struct request *request,
                            const char *address) MUST_USE;
/* The same, for the hosts of both addresses. `former` may be NULL. */
int placement__certify_move(struct placement *placement, struct request *request,
                            const char *address, const char *former) MUST_USE;
/* Whether the caller's certificate names the host of `address`. True without TLS. */
bool placement__caller_is(struct request *request, const char *address);

/* authority*.c: see authority.h */
struct authority *placement__create_authority(void);
/* Discards its uncommitted changes, and what it has derived from the replicated state. */
void placement__unload_authority(struct authority *authority);
void placement__destroy_authority(struct authority *authority);
/* Last in a heartbeat. Adds TLS files to the reply if the node's are outdated, and may commit. */
void placement__tend_authority(struct placement *placement, struct request *request,
                               const struct topology_node *node);
/* gives the report's `certificates`. */
json_t *placement__certificates_json(const struct placement *placement);

#define PLACEMENT_HANDLER(NAME, word, path, by, needs, whom)                                       \
    int placement__##word(struct placement *placement, struct request *request);
METHODS_PLACEMENT(PLACEMENT_HANDLER)
#undef PLACEMENT_HANDLER

#endif
