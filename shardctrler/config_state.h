/* What config_machine.c guards: the state itself, its commands and its encoding. Pure; not
 * thread-safe. */
#ifndef SHARDCTRLER_CONFIG_STATE_H
#define SHARDCTRLER_CONFIG_STATE_H

#include "base/containers/array.h"
#include "base/error.h"
#include "cluster/policy/roles/delta.h"
#include "proto/messages/messages.h"
#include "raft/core/types.h"
#include "raft/replica/session.h"
#include "raft/replica/state_machine.h"
#include "shardctrler/certificates/record_table.h"
#include "shardctrler/config_machine.h"
#include "shardctrler/history.h"
#include "shardctrler/ordered/range_state.h"
#include "shardctrler/sessions/refusals.h"

/* Where a controller stores the encoded state, in its data directory. */
#define CONFIG_STATE_DIR       "config"
#define CONFIG_STATE_FILE      "state"
#define CONFIG_STATE_BYTES_MAX (2ull * 1024 * 1024 * 1024)

struct client_session {
    uint64_t client_id;
    struct session session;
};

struct config_state {
    enum config_level level;
    struct raft_position applied;
    struct history *history;         /* NULL until CREATE */
    struct roles roles;              /* unchanged before CONFIG_LEVEL_V0_2 */
    ARRAY(struct client_session) sessions; /* by ascending client_id */
    /* Unchanged before CONFIG_LEVEL_V0_2: */
    bool balances;
    uint32_t moved_count;
    struct msg_moved *moved; /* [MSG_MOVED_MAX], oldest first; NULL: there is none */
    uint64_t topology_version;
    struct buf topology; /* encoded */
    struct record_table certificates; /* changes only with the topology */
    struct range_state *ranges; /* NULL until the first CHANGE_RANGES */
    struct refusals refusals;
    struct roles_history roles_history; /* not encoded */
    uint64_t withdrawal_version;        /* not encoded; see config_machine_withdrawal_version */
};

void config_state_init(struct config_state *state);
void config_state_deinit(struct config_state *state);

/* One command; the answer goes to command->result. True when a config was made, or the roles
 * changed. */
bool config_state_apply(struct config_state *state, const struct sm_command *command);

/* What config_machine_plan() tells. */
int config_state_plan(const struct config_state *state, enum config_command kind,
                      struct bytes request, struct config **out, char *why,
                      size_t why_size) MUST_USE;

/* Appends everything; equal states give equal bytes. */
void config_state_encode(const struct config_state *state, struct buf *out);
/* Into an inited state, replacing what it holds. ERR_CORRUPT, and ERR_UNSUPPORTED for what another
 * version of this program wrote, leave it as it was. */
int config_state_decode(struct bytes bytes, struct config_state *state) MUST_USE;

#endif
