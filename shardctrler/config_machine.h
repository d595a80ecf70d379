/* The controller's replicated state: the history of configs and the sessions of those who changed
 * it. Implements struct state_machine over memory; what must survive is one file, written at a
 * flush and replayed from the log otherwise.
 *
 * Commands (payload: u8 kind, then the body)
 *   CREATE  varint shard_count                the first leader's; later ones change nothing
 *   JOIN, LEAVE, MOVE, UPDATE_MEMBERS         the request message's bytes, as the client sent them
 *   RAISE   varint level                      from here on that level's rules hold (config_level)
 *   RESTORE, CHANGE_JOBS                      the request message's bytes
 *   CHANGE_ROLES                              a ChangeRolesRequest: the client's, with who asks
 *   CHANGE_ROLES_V0_5                         the same with higher limits; needs NODE_LEVEL_V0_5
 *   CHANGE_RANGES                             the request message's bytes
 *   SET_TOPOLOGY  varint version, topology    replaces the topology if it still has that version
 *   SET_TOPOLOGY_V0_5  varint version, sized edits, topology    also edits the records of certificates
 *                                             (certificates/record_table.h); needs NODE_LEVEL_V0_5
 *   TRUNCATE  struct history_report, repeated  history_truncate
 * Results: the bytes of a ChangeResponse (none for CREATE, RAISE and TRUNCATE).
 *
 * Thread-safe: one mutex; apply holds it for one batch. */
#ifndef SHARDCTRLER_CONFIG_MACHINE_H
#define SHARDCTRLER_CONFIG_MACHINE_H

#include "base/vfs/vfs.h"
#include "proto/access.h"
#include "proto/config.h"
#include "proto/node_level.h"
#include "proto/roles/wire.h"
#include "raft/replica/state_machine.h"

enum config_command {
    CONFIG_COMMAND_CREATE = 1,
    CONFIG_COMMAND_JOIN,
    CONFIG_COMMAND_LEAVE,
    CONFIG_COMMAND_MOVE,
    CONFIG_COMMAND_UPDATE_MEMBERS,
    CONFIG_COMMAND_RAISE,
    CONFIG_COMMAND_RESTORE,
    CONFIG_COMMAND_CHANGE_JOBS = 16,
    CONFIG_COMMAND_CHANGE_ROLES = 32,
    CONFIG_COMMAND_CHANGE_ROLES_V0_5 = 33,
    CONFIG_COMMAND_SET_TOPOLOGY = 48,
    CONFIG_COMMAND_SET_TOPOLOGY_V0_5 = 49,
    CONFIG_COMMAND_CHANGE_RANGES = 56,
    CONFIG_COMMAND_TRUNCATE = 64,
};

/* All replicas must make the same of the same log. What a version does in another way than the ones
 * before is therefore bound to a level, which the log itself says: every log begins at
 * CONFIG_LEVEL_V0_1, and a leader raises it before it proposes a change. Earlier entries replay by
 * their own rules (legacy/first_rules.h).
 *
 * There is at most one level per release; 0.3 changes no rule and has none. No release writes the
 * levels 1 to 3. Do not reuse them. */
enum config_level {
    CONFIG_LEVEL_V0_1 = 0,
    /* Group instance IDs in configs, minimal rebalancing, RESTORE, CHANGE_JOBS (jobs.h) and
     * CHANGE_ROLES. */
    CONFIG_LEVEL_V0_2 = 4,
    CONFIG_LEVEL = CONFIG_LEVEL_V0_2, /* this version's */
};

enum {
    /* About 250 bytes each, so 4 MB. A full table drops those that are idle for SESSION_TTL_MS. */
    CONFIG_SESSIONS_MAX = 16384,
};

static inline enum config_command config_command_for_roles(unsigned node_level)
{
    return node_level >= NODE_LEVEL_V0_5 ? CONFIG_COMMAND_CHANGE_ROLES_V0_5
                                         : CONFIG_COMMAND_CHANGE_ROLES;
}

struct config_machine;
struct roles;
struct range_info;
struct msg_moved; /* proto/messages/messages.h */

/* Opens the state in `dir` (made when missing). ERR_CORRUPT, ERR_IO with `why`. gives *out. */
int config_machine_open(const struct vfs *vfs, const char *dir, struct config_machine **out,
                        char *why, size_t why_size) MUST_USE;
void config_machine_close(struct config_machine *machine);
struct state_machine config_machine_interface(struct config_machine *machine);

/* Runs on the apply thread, outside the mutex, after a batch (or a restore) that made at least one
 * config, or changed the roles. */
typedef void (*config_machine_changed_fn)(void *context);
void config_machine_on_change(struct config_machine *machine, config_machine_changed_fn changed,
                              void *context); /* before the node starts */

/* What stands in the configs that are given out as the foundation of the controllers (struct
 * config); 0: not known yet. Asked each time, on any thread. */
typedef uint64_t (*config_machine_foundation_fn)(void *context);
void config_machine_stamp(struct config_machine *machine, config_machine_foundation_fn foundation,
                          void *context); /* before the node starts */

enum config_level config_machine_level(struct config_machine *machine);
/* Of hash shards; 0 until CREATE is applied. */
uint32_t config_machine_shard_count(struct config_machine *machine);
uint64_t config_machine_latest_number(struct config_machine *machine);
/* These four are as in history.h. */
bool config_machine_has_room_for_jobs(struct config_machine *machine);
bool config_machine_wants_truncation(struct config_machine *machine, struct bytes reports);
uint64_t config_machine_complete_from(struct config_machine *machine);
uint64_t config_machine_skip(struct config_machine *machine, uint64_t number, uint64_t group_id);
/* gives a copy. Errors as of history_get; ERR_BUSY before CREATE. */
int config_machine_get(struct config_machine *machine, uint64_t number,
                       struct config **out) MUST_USE;
int config_machine_latest(struct config_machine *machine, struct config **out) MUST_USE;
/* Users and roles, as roles_encode writes them: appended to `out`. */
void config_machine_roles(struct config_machine *machine, struct buf *out);
/* Appends the deltas since `from_version` (cluster/policy/roles/delta.h). False: they are unknown. */
bool config_machine_roles_deltas(struct config_machine *machine, uint64_t from_version,
                                 struct buf *out);
/* gives *out, as roles_excerpt does. */
void config_machine_roles_excerpt(struct config_machine *machine, const struct roles_filter *filter,
                                  struct roles *out);
/* Calls `read` with the mutex held. */
void config_machine_read_roles(struct config_machine *machine,
                               void (*read)(void *context, const struct roles *roles),
                               void *context);
uint64_t config_machine_roles_version(struct config_machine *machine);
/* A version of the rules since which no user was deleted and no certificate revoked. */
uint64_t config_machine_withdrawal_version(struct config_machine *machine);
/* Appends the encoded topology (cluster/placement/topology.h), unless `out` is NULL, and returns its version;
 * 0: no node has ever joined. */
uint64_t config_machine_topology(struct config_machine *machine, struct buf *out);
/* Appends the records of certificates, as record_table_encode does. */
void config_machine_certificates(struct config_machine *machine, struct buf *out);
/* gives *out, with room for MSG_MOVED_MAX: how the last shards were given over, oldest first. */
uint32_t config_machine_moved(struct config_machine *machine, struct msg_moved **out);
/* False if *out has only the defaults, because ChangeRanges was never used. */
bool config_machine_ranges(struct config_machine *machine, struct range_info *out);
bool config_machine_balances(struct config_machine *machine); /* groups, by itself */
/* The config that a JOIN, LEAVE or MOVE with these bytes would make as the log's next command, by the
 * rules of CONFIG_LEVEL. Nothing changes. gives *out; what that command
 * would be refused with, and the same `why` (may be ""). */
int config_machine_plan(struct config_machine *machine, enum config_command kind,
                        struct bytes request, struct config **out, char *why,
                        size_t why_size) MUST_USE;

#endif
