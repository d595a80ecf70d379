/* What the agent's files share. The main thread owns everything, except where a field says otherwise.
 *
 * The data directory:
 *
 *     node.json           this node's ID and address, its cluster, and the replicas that it stores
 *     tls/                ca.pem, node.pem and node.key, if the cluster has a built-in CA
 *     replicas/G-R/       the --data of replica R of group G; group 0 is the controllers
 *     replicas/KIND.conf  the --config of the data replicas, and of the controller; generated
 *     shared-log/         the data replicas' latest log writes (raft/wal/shared_log.h)
 *     host.lock           held by the process that uses it
 *     gateway.conf        the --config of the Redis gateway, generated
 *     etcd-gateway.conf   the same for the etcd gateway
 *     sync-probe          rewritten to measure the disk
 *     copy                empty; the directory is a clone, and may not change its address
 *     recoveries.json     the records of recoveries (recovery/fence.h)
 *     superseded/         replicas that those have replaced
 *     trash/              replicas that are being deleted
 *     roles*              the access rules (server/auth/rules_file.h) */
#ifndef AGENT_AGENT_INTERNAL_H
#define AGENT_AGENT_INTERNAL_H

#include "cluster/control/issuer.h"
#include "cluster/control/json_call.h"
#include "cluster/control/probe.h"
#include "node/backups.h"
#include "node/rotation.h"
#include "node/settings.h"
#include "node/supervisor.h"

#include <pthread.h>

enum agent_security {
    AGENT_PLAINTEXT,
    AGENT_OWN_CA, /* the operator supplies the files */
    AGENT_BUILTIN_CA
};

struct frontend;
struct observability;

struct agent {
    struct agent_settings settings;
    char dir[VFS_PATH_BYTES_MAX]; /* absolute */
    char address[ADDRESS_BYTES_MAX];
    enum agent_security security;
    struct rpc_tls_files tls; /* all NULL in plaintext */
    char tls_paths[3][VFS_PATH_BYTES_MAX];
    uint64_t id;
    uint64_t run_id;      /* of this process */
    uint32_t fingerprint; /* base/node/fingerprint.h */
    uint32_t cores;
    bool has_terminal;
    /* node.json: id, address, tls, cluster, cluster_uid, controllers, neighbors, replicas,
     * repair_bytes_per_s, certificate_ttl_ms, moved_from and fingerprint (move.c), and
     * `bootstrap` until the controller has applied it. */
    json_t *state;
    json_t *saved_state;
    struct supervisor *supervisor;
    struct node_backups *backups;
    struct rpc *plaintext_rpc; /* for enrollment */
    struct rpc_server *enrollment_server;
    struct rpc *rpc;
    struct frontend *frontend;
    struct observability *observability;
    struct recovery_service *recovery;
    struct fence *fence;
    struct reachability *reachability;
    struct vitals *vitals;
    bool is_stopping;
    bool has_searched;           /* since the last contact */
    _Atomic bool was_in_contact; /* the metrics endpoint reads it */
    enum server_exit exit_code;
    uint64_t certificate_ttl_ms; /* as the controllers last said; 0: not known */
    uint64_t certificate_due_ns; /* for the next request of a renewal */
    uint32_t renewal_count;      /* since the certificate was last found in order */
    uint64_t uncertified_ns;     /* when some node last lacked a valid certificate */
    uint64_t search_due_ns;
    const char *warned_event;
    uint64_t warned_ns;
    struct rotation rotation;
    const char *hidden_listener; /* see ports_find_hidden */

    pthread_mutex_t mutex;                 /* guards the rest, which RPC handlers use */
    struct controller_client *controllers; /* set once, and read without the mutex by main */
    json_t *contact;                       /* the last heartbeat's reply; NULL before the first */
    char problem[TEXT_BYTES_MAX];          /* why this node is not fully working; "": it is */
    bool is_member;                        /* has a cluster, or is bootstrapping one */
    bool is_refused;                       /* by the controllers, at the last heartbeat */
    json_t *init_request;                  /* accepted, and not executed yet */
    uint64_t init_request_ns;
    uint32_t forwarded_count;      /* enrollments in flight */
    uint64_t nonces[PROBE_NONCES]; /* of the last heartbeats; a ring */
    uint64_t heartbeat_count;
    char searchers[PROBE_SEARCHERS][ADDRESS_BYTES_MAX]; /* discovery.c; a ring */
    uint64_t searcher_count;
};

/* agent.c */
/* Handles signals and exits of replicas for up to `ns`. False: the node is to stop. */
bool agent__wait(struct agent *agent, uint64_t ns);
void agent__wake(void); /* ends agent__wait early; any thread */
void agent__fail(struct agent *agent, enum server_exit code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Calls agent__fail and returns false if opening a port has failed with `error`. */
bool agent__check_listening(struct agent *agent, const char *address, int error);
/* Sets `problem`, and logs it as `event` from time to time unless that is NULL. */
void agent__set_problem(struct agent *agent, const char *event, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* state.c */
/* Locks the directory, and reconciles its state with the flags. False: agent__fail was called. */
bool agent__open_state(struct agent *agent) MUST_USE;
/* Writes agent->state if it has changed. False: agent__fail was called. */
bool agent__save_state(struct agent *agent) MUST_USE;
/* gives the state of a node that may be running; NULL: it is missing, unreadable or corrupt. */
json_t *agent__read_state(const char *dir);
bool agent__has_cluster(const struct agent *agent);

/* certificates.c */
/* If the time is outside the dates of the operator's certificate, sets `problem` and returns true. */
bool agent__report_dates(struct agent *agent);
/* gives a sentence if the operator's certificate is near its expiry, or else NULL. */
json_t *agent__expiry_fault(const struct agent *agent);
/* The rest is only for AGENT_BUILTIN_CA. */
/* All zero if there is none. Any thread. */
struct issuer_summary agent__read_certificate(const struct agent *agent);
/* gives; creates the private key if there is none. NULL: agent__fail was called. */
json_t *agent__public_key(struct agent *agent);
/* Stores the `ca` and `certificate` of `object`, and makes the running processes load them. */
int agent__save_certificate(struct agent *agent, const json_t *object) MUST_USE;
/* Adds a new CA and the token to the bootstrap request. */
void agent__create_ca(const struct agent *agent, json_t *bootstrap);
/* Signs this node's certificate with the CA of a bootstrap request. False: agent__fail was called. */
bool agent__certify_self(struct agent *agent, const json_t *bootstrap) MUST_USE;

/* enrollment.c: the server's side of joining */
int agent__add_join_methods(struct agent *agent, struct rpc_server *server) MUST_USE;
/* Opens plaintext_rpc and the enrollment port. False: agent__fail was called. */
bool agent__open_enrollment(struct agent *agent) MUST_USE;
/* The node that `shardctl init` must go to: the lowest address in --join. */
const char *agent__seed(const struct agent *agent);

/* join.c */
/* Returns when this node has a cluster or may send heartbeats to one. False: it is to stop. */
bool agent__join(struct agent *agent) MUST_USE;

/* move.c */
/* Refuses a new address for a possible clone. False: agent__fail was called. */
bool agent__check_fingerprint(struct agent *agent) MUST_USE;
/* Records in agent->state that this directory is the original. */
void agent__record_fingerprint(struct agent *agent);
/* Returns when the controllers know this node's address. False: it is to stop. */
bool agent__move(struct agent *agent) MUST_USE;

/* heartbeat.c */
json_t *agent__describe(struct agent *agent); /* gives what a heartbeat says */
/* Creates agent->controllers. False: agent__fail was called. */
bool agent__connect(struct agent *agent) MUST_USE;
/* Starts the stored replicas. */
void agent__resume_replicas(struct agent *agent);
/* Returns the time until the next one. */
uint64_t agent__heartbeat(struct agent *agent);

/* frontend.c: the port for clients */
bool agent__open_frontend(struct agent *agent) MUST_USE; /* false: agent__fail was called */
/* Regularly. Follows the access rules and configs once the node is in contact. */
void agent__tend_frontend(struct agent *agent);
struct auth *agent__auth(const struct agent *agent);
void agent__stop_frontend(struct agent *agent);
/* After agent->controllers is destroyed. */
void agent__close_frontend(struct agent *agent);

/* fitness.c */
int agent__open_fitness(struct agent *agent, struct rpc_server *server) MUST_USE;
/* gives the `vitals` of a heartbeat; NULL while the node enrolls. */
json_t *agent__vitals(struct agent *agent, uint64_t disk_reserve_bytes);
void agent__tend_fitness(struct agent *agent);  /* after each heartbeat */
void agent__stop_fitness(struct agent *agent);  /* before the frontend stops */
void agent__close_fitness(struct agent *agent); /* after it is closed */

/* faults.c */
/* gives the `faults` of a heartbeat: objects with `kind` and `text`, the gateways' first. */
json_t *agent__faults(struct agent *agent);

/* observability.c: the status page and the metrics */
bool agent__open_observability(struct agent *agent) MUST_USE; /* false: agent__fail was called */
void agent__close_observability(struct agent *agent);

#endif
