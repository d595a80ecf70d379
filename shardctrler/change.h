/* Commands of the config log that a client sends: what they say, and what they make of a config. Pure. */
#ifndef SHARDCTRLER_CHANGE_H
#define SHARDCTRLER_CHANGE_H

#include "base/error.h"
#include "proto/messages/messages.h"
#include "shardctrler/config_machine.h"
#include "shardctrler/history.h"

/* A decoded command that has a header. */
struct change {
    enum config_command kind;
    bool is_v0_5; /* CHANGE_ROLES_V0_5, whose `kind` is CHANGE_ROLES, so that a retry may be either */
    union {
        struct msg_join_request join;
        struct msg_leave_request leave;
        struct msg_move_request move;
        struct msg_update_members_request update;
        struct msg_restore_request restore;
        struct msg_change_roles_request roles;
        struct msg_change_jobs_request jobs;
        struct msg_change_ranges_request ranges;
    };
};

/* *header points into *out. ERR_UNSUPPORTED: `kind` is not a change.
 * gives what change_deinit frees. */
int change_read(uint8_t kind, struct bytes body, struct change *out,
                struct msg_request_header **header) MUST_USE;
void change_deinit(struct change *change);
/* Clears the fields for instance IDs and jobs, which CONFIG_LEVEL_V0_2 has added. */
void change_clear_added_fields(struct change *change);

/* Covers only what was asked: age, acknowledgements and the config a client knows differ between a
 * command and its retry. Stored sessions have fingerprints of every level, so it omits the added
 * fields too. Leaves the change as it was. */
uint32_t change_fingerprint(struct change *change, struct msg_request_header *header);

/* What the change makes of the newest config; not for RESTORE or CHANGE_RANGES.
 * gives *out; NULL: done, and nothing changes. */
int change_make(const struct change *change, const struct history *history, struct config **out,
                char *why, size_t why_size) MUST_USE;
/* The same for `config`, without creating jobs: shards change their owners immediately. */
int change_make_at_once(const struct change *change, const struct config *config,
                        struct config **out, char *why, size_t why_size) MUST_USE;

#endif
