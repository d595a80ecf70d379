/* What the files of this directory share. */
#ifndef NODE_RECOVERY_RECOVERY_INTERNAL_H
#define NODE_RECOVERY_RECOVERY_INTERNAL_H

#include "cluster/policy/roles.h"
#include "node/recovery/recovery.h"

/* One call of Node.Recover. */
struct step {
    const json_t *request;
    json_t *reply;
    char why[TEXT_BYTES_MAX]; /* of an error; "": the error's own text */
};

/* aside.c */
void recovery__set_aside(struct agent *agent, const struct replica_status *replica);
/* gives the replicas as a heartbeat lists them, each with its directory entry in `aside`. */
json_t *recovery__list_aside(const struct agent *agent);
bool recovery__parse_aside(const char *entry, struct replica_spec *out);
void recovery__aside_dir(const struct agent *agent, const char *entry,
                         char out[VFS_PATH_BYTES_MAX]);
/* Makes the request's `aside`, which is in `dir`, a replica again, and updates `dir`. The fence
 * undoes that unless the same step recovers it. */
int recovery__take_back(struct agent *agent, struct step *step,
                        char dir[VFS_PATH_BYTES_MAX]) MUST_USE;

/* controller.c */
int recovery__create_controller(struct agent *agent, struct step *step) MUST_USE;

/* exchange.c */
/* probe_nodes, except that a node of another cluster is not a member. `state` is a node.json. */
void recovery__probe(struct rpc *rpc, uint32_t port_offset, const json_t *state,
                     struct probe *probes, size_t count, uint64_t timeout_ns);

/* fields.c */
json_t *recovery__hex(struct bytes bytes); /* gives a string */
int recovery__unhex(const json_t *string, struct buf *out) MUST_USE;
/* The field "rules". *out must be deinitialized in any case. */
int recovery__rules(const json_t *object, struct roles *out) MUST_USE;
/* An instance ID or incarnation, which uses all 64 bits. */
uint64_t recovery__id(const json_t *object, const char *name);
bool recovery__has_id(const json_t *array, uint64_t id);
bool recovery__has_text(const json_t *array, const char *text);
/* The last address in a node.json that the controllers have confirmed. */
const char *recovery__registered_address(const json_t *state);

/* service.c */
void recovery__replica_dir(const struct agent *agent, struct replica_name name,
                           char out[VFS_PATH_BYTES_MAX]);
/* Moves the directory `from` into place, as a replica of this node. */
int recovery__install(struct agent *agent, const struct replica_spec *spec,
                      const char *from) MUST_USE;
void recovery__learn_controller(struct agent *agent, const char *address);
/* Of the replica in `dir`, which may be running; 0: it has none. */
uint64_t recovery__instance_of(const char *dir);

#endif
