/* Asks the controllers whether they know this group already, before its first members found it: a machine
 * that comes back with an empty disk and the flags of its first start must not begin another group under the
 * name of the one whose data it has lost. */
#ifndef SHARDKV_MOVE_FOUNDING_GUARD_H
#define SHARDKV_MOVE_FOUNDING_GUARD_H

#include "base/clock.h"
#include "base/error.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct rpc;
struct founding_guard;

struct founding_guard_options {
    struct rpc *rpc;
    const struct clock *clock;
    const char *controllers; /* "host:port,host:port" */
    uint64_t cluster_id;
    uint64_t controllers_instance_id; /* 0: not known */
    uint64_t group_id;
    uint64_t seed;
    /* The operator's word that the group has never run. It counts only where the controllers cannot tell: those of the
     * first release list a group that has had data for years just as one that was joined before its first start. */
    bool is_new;
};

/* ERR_INVALID: `why` names the bad address. gives *out. */
int founding_guard_create(const struct founding_guard_options *options, struct founding_guard **out,
                          char *why, size_t why_size) MUST_USE;
/* Waits until nothing of it runs. After node_stop. NULL is fine. */
void founding_guard_destroy(struct founding_guard *guard);

/* node_may_found_fn; `context` is the guard. The first call begins to ask. ERR_BUSY: there is no answer yet.
 * An answer is given once: the next call asks anew. */
int founding_guard_may_found(void *context);

#endif
