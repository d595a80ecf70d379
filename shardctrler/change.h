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

/* A change as a log of that level means it; *header is its own. ERR_UNSUPPORTED: the level has no such
 * command. gives what change_deinit frees. */
int change_read(enum config_level level, uint8_t kind, struct bytes body, struct change *out,
                struct msg_request_header **header) MUST_USE;
void change_deinit(struct change *change);
/* The lowest level whose log may hold a change of this kind. */
enum config_level change_level(uint8_t kind);

/* Of what was asked alone: age, acknowledgements and the config a client knows differ between a
 * command and its retry. Without what the first of the two may have been read without, at a lower level.
 * Leaves the change as it was. */
uint32_t change_fingerprint(struct change *change, struct msg_request_header *header);

/* What the change makes of the newest config; not for RESTORE or CHANGE_RANGES.
 * gives *out; NULL: done, and nothing changes. */
int change_make(const struct change *change, enum config_level level, const struct history *history,
                struct config **out, char *why, size_t why_size) MUST_USE;

#endif
