/* See change.h. */
#include "shardctrler/change.h"

#include "base/assert.h"
#include "base/crc32c.h"
#include "proto/node_level.h"
#include "shardctrler/jobs.h"
#include "shardctrler/ordered/range_state.h"
#include "shardctrler/transition.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int change_decode(enum config_command kind, struct bytes body, struct change *out,
                         struct msg_request_header **header)
{
    out->kind = kind;
    switch (kind) {
    case CONFIG_COMMAND_JOIN:
        *header = &out->join.header;
        return msg_join_request_decode(body, &out->join);
    case CONFIG_COMMAND_LEAVE:
        *header = &out->leave.header;
        return msg_leave_request_decode(body, &out->leave);
    case CONFIG_COMMAND_MOVE:
        *header = &out->move.header;
        return msg_move_request_decode(body, &out->move);
    case CONFIG_COMMAND_UPDATE_MEMBERS:
        *header = &out->update.header;
        return msg_update_members_request_decode(body, &out->update);
    case CONFIG_COMMAND_RESTORE:
        *header = &out->restore.header;
        return msg_restore_request_decode(body, &out->restore);
    case CONFIG_COMMAND_CHANGE_ROLES:
    case CONFIG_COMMAND_CHANGE_ROLES_V0_5:
        *header = &out->roles.header;
        return msg_change_roles_request_decode(body, &out->roles);
    case CONFIG_COMMAND_CHANGE_JOBS:
        *header = &out->jobs.header;
        return msg_change_jobs_request_decode(body, &out->jobs);
    case CONFIG_COMMAND_CHANGE_RANGES:
        *header = &out->ranges.header;
        return msg_change_ranges_request_decode(body, &out->ranges);
    case CONFIG_COMMAND_RAISE:
    case CONFIG_COMMAND_SET_TOPOLOGY:
    case CONFIG_COMMAND_SET_TOPOLOGY_V0_5:
    case CONFIG_COMMAND_TRUNCATE:
    case CONFIG_COMMAND_CREATE:
        break;
    }
    return ERR_UNSUPPORTED;
}

void change_deinit(struct change *change)
{
    if (change->kind == CONFIG_COMMAND_JOIN) {
        msg_join_request_deinit(&change->join);
    } else if (change->kind == CONFIG_COMMAND_RESTORE) {
        msg_restore_request_deinit(&change->restore);
    } else if (change->kind == CONFIG_COMMAND_CHANGE_JOBS) {
        msg_change_jobs_request_deinit(&change->jobs);
    }
}

/* The groups that a change tells of. */
static struct config_group *groups_of(struct change *change, uint32_t *count)
{
    if (change->kind == CONFIG_COMMAND_JOIN) {
        *count = change->join.group_count;
        return change->join.groups;
    }
    *count = change->kind == CONFIG_COMMAND_UPDATE_MEMBERS ? 1 : 0;
    return &change->update.group;
}

/* Nobody but who limits them says it: CHANGE_JOBS. */
static void forget_limits(struct change *change)
{
    uint32_t count = 0;
    struct config_group *groups = groups_of(change, &count);
    for (uint32_t i = 0; i < count; i++) {
        groups[i].copy_from_bytes_per_s = 0;
        groups[i].copy_to_bytes_per_s = 0;
    }
}

static bool *ahead_of(struct change *change) /* NULL: it is not one that moves shards */
{
    return change->kind == CONFIG_COMMAND_JOIN    ? &change->join.ahead
           : change->kind == CONFIG_COMMAND_LEAVE ? &change->leave.ahead
           : change->kind == CONFIG_COMMAND_MOVE  ? &change->move.ahead
                                                  : NULL;
}

void change_clear_added_fields(struct change *change)
{
    uint32_t count = 0;
    struct config_group *groups = groups_of(change, &count);
    for (uint32_t i = 0; i < count; i++) {
        groups[i].foundation = 0;
        groups[i].level = 0;
        groups[i].leaving = false;
    }
    bool *ahead = ahead_of(change);
    if (ahead != NULL) {
        *ahead = false;
    }
    if (change->kind == CONFIG_COMMAND_MOVE) {
        change->move.balances = false;
    }
}

/* Stored fingerprints do not cover these fields. */
static void forget_quotas(struct change *change)
{
    if (change->kind == CONFIG_COMMAND_CHANGE_ROLES) {
        change->roles.change.operations = 0;
        change->roles.change.bytes = 0;
        change->roles.change.foundation = 0;
    }
}

uint32_t change_fingerprint(struct change *change, struct msg_request_header *header)
{
    struct change *sent = mem_dup(change, sizeof(*change));
    uint32_t count = 0;
    struct config_group *groups = groups_of(change, &count);
    struct config_group *sent_groups = mem_dup(groups, count * sizeof(*groups));
    *header =
        (struct msg_request_header){.client_id = header->client_id, .sequence = header->sequence};
    change_clear_added_fields(change);
    forget_quotas(change);
    struct buf bytes;
    buf_init(&bytes);
    switch (change->kind) {
    case CONFIG_COMMAND_JOIN:
        msg_join_request_encode(&change->join, &bytes);
        break;
    case CONFIG_COMMAND_LEAVE:
        msg_leave_request_encode(&change->leave, &bytes);
        break;
    case CONFIG_COMMAND_MOVE:
        msg_move_request_encode(&change->move, &bytes);
        break;
    case CONFIG_COMMAND_UPDATE_MEMBERS:
        change->update.former_foundation = 0;
        msg_update_members_request_encode(&change->update, &bytes);
        break;
    case CONFIG_COMMAND_RESTORE:
        change->restore.keeps_ranges = false; /* stored fingerprints do not cover it */
        msg_restore_request_encode(&change->restore, &bytes);
        break;
    case CONFIG_COMMAND_CHANGE_ROLES:
    case CONFIG_COMMAND_CHANGE_ROLES_V0_5:
        change->roles.change.at_ms = 0; /* of this attempt */
        change->roles.change.hosts = BYTES_EMPTY;
        change->roles.change.secret = 0;
        change->roles.change.foundation = 0;
        if (change->roles.change.kind == ROLES_RESTORE) {
            change->roles.change.by[0] = '\0'; /* the first attempt may have made him a user */
        }
        msg_change_roles_request_encode(&change->roles, &bytes);
        break;
    case CONFIG_COMMAND_CHANGE_JOBS:
        msg_change_jobs_request_encode(&change->jobs, &bytes);
        break;
    case CONFIG_COMMAND_CHANGE_RANGES:
        msg_change_ranges_request_encode(&change->ranges, &bytes);
        break;
    case CONFIG_COMMAND_RAISE:
    case CONFIG_COMMAND_SET_TOPOLOGY:
    case CONFIG_COMMAND_SET_TOPOLOGY_V0_5:
    case CONFIG_COMMAND_TRUNCATE:
    case CONFIG_COMMAND_CREATE:
        UNREACHABLE();
    }
    uint32_t fingerprint = crc32c_extend((uint32_t)change->kind, bytes.data, bytes.size);
    buf_deinit(&bytes);
    *change = *sent;
    if (count > 0) {
        memcpy(groups, sent_groups, count * sizeof(*groups));
    }
    free(sent_groups);
    free(sent);
    return fingerprint;
}

int change_make_at_once(const struct change *change, const struct config *config,
                        struct config **out, char *why, size_t why_size)
{
    switch (change->kind) {
    case CONFIG_COMMAND_JOIN:
        return transition_join(config, change->join.groups, change->join.group_count, out, why,
                               why_size);
    case CONFIG_COMMAND_LEAVE:
        return transition_leave(config, change->leave.group_ids, change->leave.group_count,
                                change->leave.force, out, why, why_size);
    case CONFIG_COMMAND_MOVE:
        return transition_move(config, change->move.shard, change->move.group_id, out, why,
                               why_size);
    case CONFIG_COMMAND_UPDATE_MEMBERS:
        return transition_update_members(config, &change->update.group,
                                         change->update.former_foundation, out, why, why_size);
    case CONFIG_COMMAND_CHANGE_JOBS:
        return jobs_change(config, &change->jobs, out, why, why_size);
    case CONFIG_COMMAND_RESTORE:
    case CONFIG_COMMAND_CHANGE_ROLES:
    case CONFIG_COMMAND_CHANGE_ROLES_V0_5:
    case CONFIG_COMMAND_CHANGE_RANGES:
    case CONFIG_COMMAND_RAISE:
    case CONFIG_COMMAND_SET_TOPOLOGY:
    case CONFIG_COMMAND_SET_TOPOLOGY_V0_5:
    case CONFIG_COMMAND_TRUNCATE:
    case CONFIG_COMMAND_CREATE:
        break;
    }
    UNREACHABLE();
}

static enum config_job_why job_why_of(const struct change *change)
{
    return change->kind == CONFIG_COMMAND_JOIN    ? CONFIG_JOB_JOIN
           : change->kind == CONFIG_COMMAND_LEAVE ? CONFIG_JOB_LEAVE
           : change->move.balances                ? CONFIG_JOB_BALANCE
                                                  : CONFIG_JOB_MOVE;
}

/* Why the shard was to move that comes back: as the config says that was left for the one which gave it. */
static enum config_job_why former_why(const struct history *history,
                                      const struct msg_change_jobs_request *request)
{
    struct config *config = NULL;
    enum config_job_why why = CONFIG_JOB_MOVE;
    if (request->config_number > 0 &&
        history_get(history, request->config_number - 1, &config) == 0) {
        const struct config_job *job = config_find_job(config, request->shard);
        why = job != NULL ? job->why : why;
        config_free(config);
    }
    return why;
}

/* Such a group would wait forever for config 1. A group that did not answer has an unknown level. */
static int check_can_skip(const struct msg_join_request *join, char *why, size_t why_size)
{
    for (uint32_t i = 0; i < join->group_count; i++) {
        if (join->groups[i].level >= NODE_LEVEL_V0_2 && join->groups[i].level < NODE_LEVEL_V0_4) {
            (void)snprintf(
                why, why_size,
                "group %llu cannot follow a truncated config history; upgrade it to 0.4.0 or later",
                (unsigned long long)join->groups[i].id);
            return ERR_UNSUPPORTED;
        }
    }
    return 0;
}

int change_make(const struct change *change, const struct history *history, struct config **out,
                char *why, size_t why_size)
{
    const struct config *config = history_latest(history);
    const bool *ahead = ahead_of((struct change *)(uintptr_t)change);
    if (change->kind == CONFIG_COMMAND_CHANGE_JOBS && change->jobs.action == MSG_JOB_TAKE_BACK) {
        return jobs_take_back(config, &change->jobs, former_why(history, &change->jobs),
                              history_has_room_for_jobs(history), out, why, why_size);
    }
    if (ahead == NULL) {
        return change_make_at_once(change, config, out, why, why_size);
    }
    struct config *next = NULL;
    struct config *done = jobs_done(config);
    int error = change_make_at_once(change, done, &next, why, why_size);
    if (error == 0 && change->kind == CONFIG_COMMAND_JOIN && history_complete_from(history) > 0) {
        error = check_can_skip(&change->join, why, why_size);
    }
    if (error == 0 && change->kind == CONFIG_COMMAND_JOIN &&
        (config->map->prefix_count > 0 || !key_interval_is_empty(config->map->fence))) {
        for (uint32_t i = 0; i < change->join.group_count && error == 0; i++) {
            error = range_check_levels(config_find_group(next, change->join.groups[i].id), 1, why,
                                       why_size);
        }
    }
    if (error == 0) {
        *out =
            jobs_defer(config, next, job_why_of(change),
                       *ahead && jobs_are_read_by_all(next) && history_has_room_for_jobs(history));
    }
    config_free(next);
    config_free(done);
    return error;
}

int change_read(uint8_t kind, struct bytes body, struct change *out,
                struct msg_request_header **header)
{
    bool is_v0_5 = kind == CONFIG_COMMAND_CHANGE_ROLES_V0_5;
    int error = change_decode(is_v0_5 ? CONFIG_COMMAND_CHANGE_ROLES : (enum config_command)kind,
                              body, out, header);
    out->is_v0_5 = is_v0_5;
    if (error == 0) {
        forget_limits(out);
    }
    return error;
}
