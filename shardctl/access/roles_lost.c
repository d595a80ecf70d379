/* See roles_lost.h. The newest that a replica has need not be the right ones: one with an empty disk
 * believes any controllers. So they are gone through from the oldest on, and taken as a server would. */
#include "shardctl/access/roles_lost.h"

#include "proto/methods.h"
#include "shardctl/access/roles.h"

/* Who has the oldest that are newer than `version`; NULL: nobody. */
static const struct view_replica *next_after(const struct view *view, uint64_t version)
{
    const struct view_replica *next = NULL;
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        if (replica->error == 0 && replica->group_id != 0 &&
            replica->status->roles_version > version &&
            (next == NULL || replica->status->roles_version < next->status->roles_version)) {
            next = replica;
        }
    }
    return next;
}

static int ask(struct ctl *ctl, const char *address, struct roles *out)
{
    const struct msg_query_roles_request request = {.header = {.cluster_id = ctl->cluster_id},
                                                    .with_quotas = true,
                                                    .with_credentials = true,
                                                    .with_rotations = true};
    struct msg_query_roles_response response = {0};
    struct rpc_channel *channel = NULL;
    struct buf bytes = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
    msg_query_roles_request_encode(&request, &bytes);
    int error = rpc_channel_create(ctl->rpc, address, &channel);
    if (error == 0) {
        error = rpc_call_wait(channel, METHOD_ADMIN_KNOWN_ROLES, &bytes, ctl_deadline_ns(ctl),
                              &reply, text, sizeof(text));
        rpc_channel_destroy(channel);
    }
    error = error != 0 ? error : msg_query_roles_response_decode(buf_view(&reply), &response);
    error = error != 0 ? error : response.header.error;
    error = error != 0 ? error : roles_decode(response.roles, out);
    buf_deinit(&bytes);
    buf_deinit(&reply);
    return error == 0 ? CTL_DONE
                      : ctl_fail(ctl, CTL_NOT_DONE, "cannot read users and roles from %s: %s",
                                 address, text[0] != '\0' ? text : err_text(error));
}

int roles_lost_find(struct ctl *ctl, const struct view *view, struct roles *out)
{
    struct roles told;
    int code = CTL_DONE;
    roles_init(&told);
    for (const struct view_replica *replica = next_after(view, 0);
         replica != NULL && code == CTL_DONE;
         replica = next_after(view, replica->status->roles_version)) {
        code = ask(ctl, replica->address, &told);
        if (code == CTL_DONE && roles_follow(&told, out)) {
            roles_deinit(out);
            *out = told;
            roles_init(&told);
        }
    }
    /* The controllers last, so that a change that is made meanwhile does not look lost. */
    if (code == CTL_DONE && out->version != 0) {
        code = ctl_fetch_roles(ctl, &told, NULL, NULL);
    }
    if (code != CTL_DONE || told.version == out->version || roles_follow(&told, out)) {
        roles_deinit(out);
    }
    roles_deinit(&told);
    return code;
}

int roles_lost_restore(struct ctl *ctl, const struct roles *lost)
{
    if (lost->version == 0) {
        return CTL_DONE;
    }
    struct buf bytes = {0};
    roles_encode(lost, &bytes);
    int code = ctl_change_roles(
        ctl, &(struct roles_change){.kind = ROLES_RESTORE, .state = buf_view(&bytes)});
    buf_deinit(&bytes);
    return code;
}

void roles_lost_show(const struct roles *lost)
{
    if (lost->version != 0) {
        printf("the groups' rules replace the controllers': %u user%s, %u role%s, %u quota%s; "
               "authorization is %s\n",
               lost->user_count, lost->user_count == 1 ? "" : "s", lost->role_count,
               lost->role_count == 1 ? "" : "s", lost->quotas.count,
               lost->quotas.count == 1 ? "" : "s", lost->enabled ? "on" : "off");
    }
}

json_t *roles_lost_json(const struct roles *lost)
{
    return lost->version == 0 ? json_null()
                              : json_pack("{s:b, s:i, s:i, s:i}", "enabled", lost->enabled, "users",
                                          (int)lost->user_count, "roles", (int)lost->role_count,
                                          "quotas", (int)lost->quotas.count);
}
