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

/* controller.c */
int recovery__create_controller(struct agent *agent, struct step *step) MUST_USE;

/* fields.c */
json_t *recovery__hex(struct bytes bytes); /* gives a string */
int recovery__unhex(const json_t *string, struct buf *out) MUST_USE;
/* The field "rules". *out must be deinitialized in any case. */
int recovery__rules(const json_t *object, struct roles *out) MUST_USE;
/* An instance ID or incarnation, which uses all 64 bits. */
uint64_t recovery__id(const json_t *object, const char *name);
bool recovery__has_id(const json_t *array, uint64_t id);
/* gives the object of a JsonResponse. */
int recovery__parse_reply(struct bytes reply, json_t **out, char why[TEXT_BYTES_MAX]) MUST_USE;

/* service.c */
void recovery__replica_dir(const struct agent *agent, struct replica_name name,
                           char out[VFS_PATH_BYTES_MAX]);
void recovery__learn_controller(struct agent *agent, const char *address);
/* Of the replica in `dir`, which may be running; 0: it has none. */
uint64_t recovery__instance_of(const char *dir);

#endif
