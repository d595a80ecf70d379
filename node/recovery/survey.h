/* What is left of a cluster, as `shardkv node recover` sees it. Functions block. Those that return
 * false or NULL have printed the reason. */
#ifndef NODE_RECOVERY_SURVEY_H
#define NODE_RECOVERY_SURVEY_H

#include "node/recovery/recovery_internal.h"

#include "proto/messages/messages.h"

struct survey_replica {
    struct replica_name name;
    const char *node;
    const char *aside; /* its entry in the directory `superseded`; NULL: it is in use */
    char address[ADDRESS_BYTES_MAX];
    struct msg_status_response *status; /* NULL: it does not answer */
    json_t *log;                        /* the reply to "inspect"; NULL: that was not needed */
};

struct survey_group {
    uint64_t id;
    struct survey_replica *replicas;
    size_t replica_count;
    const struct survey_replica *best; /* NULL: none has usable data */
    uint32_t voter_count;
    uint32_t surviving_count; /* of the voters */
};

struct survey {
    struct rpc *rpc;                       /* set by the caller */
    const json_t *state;                   /* likewise: node.json of the node on this machine */
    json_t *nodes;                         /* by address: each survivor's reply to "describe" */
    json_t *lost;                          /* the addresses of the other nodes */
    json_t *doubts;                        /* by address: why it may be a survivor */
    json_t *rules;                         /* the newest, as a field */
    json_t *records;                       /* of recoveries, from all survivors */
    json_t *superseded;                    /* the instance IDs that those have replaced */
    json_t *report;                        /* of the controllers; NULL: they do not answer */
    ARRAY(struct survey_replica) replicas; /* by group; those set aside come last */
    ARRAY(struct survey_group) groups;     /* by ID; the first is the controllers */
};

/* survey_nodes.c */
/* Finds the survivors, starting from this machine's node and the array `hints`. Fails if a node is
 * neither usable nor silent to all survivors. */
bool survey_nodes(struct survey *survey, const json_t *hints) MUST_USE;
/* Runs a step of Node.Recover. takes `request`, and gives the reply. */
json_t *survey_step(struct survey *survey, const char *node, const char *step, json_t *request);
/* json_call, through `address`. Prints nothing. */
int survey_call_controllers(const struct survey *survey, const char *address,
                            struct json_call *call) MUST_USE;

/* survey_groups.c */
/* Restarts the replicas of groups that seem to have lost their majority, to read their logs. */
bool survey_groups(struct survey *survey) MUST_USE;
/* survey_step for "create-controller". Adds which controllers and groups the survey has found. */
json_t *survey_create_controller(struct survey *survey, const char *node, json_t *request);
bool survey_has_majority(const struct survey_group *group);
/* Whether its group was ever recovered. */
bool survey_was_recovered(const struct survey *survey, const struct survey_replica *replica);
/* Waits until a replica leads, and has applied its log. Its status is then up to date. */
const struct survey_replica *survey_await_leader(const struct survey *survey,
                                                 const struct survey_group *group);
/* gives the status of a listed group's leader; NULL: none answers. Prints nothing. */
struct msg_status_response *survey_ask_leader(const struct survey *survey,
                                              const struct config_group *group);
/* Keeps the fields of the caller, so the survey can be repeated. */
void survey_deinit(struct survey *survey);

#endif
