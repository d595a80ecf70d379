/* The calls that write the log. Each proposes its request's bytes, and replies with the state machine's result. */
#include "shardctrler/handlers/handlers.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/node/link.h"
#include "cluster/policy/user_names.h"
#include "proto/user_name.h"
#include "shardctrler/history/truncator.h"
#include "shardctrler/roles_request.h"

#include <stdlib.h>
#include <string.h>

static void reply_change(struct service *service, struct rpc_call *call, int error, const char *why)
{
    struct msg_change_response response = {0};
    handlers__fill_header(service, &response.header, error, why);
    struct buf bytes;
    buf_init(&bytes);
    msg_change_response_encode(&response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
}

static void raise_done(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)context;
    (void)position;
    (void)result;
    if (error != 0) {
        LOG_DBG("level.raise.failed", "error=%s", err_name(error)); /* the next change does it */
    }
}

/* Before a change, so that the current rules apply to it. Raising twice changes nothing. */
static int raise_level(struct service *service)
{
    if (config_machine_level(service->machine) == CONFIG_LEVEL) {
        return 0;
    }
    struct buf payload = {0};
    put_u8(&payload, CONFIG_COMMAND_RAISE);
    put_varint(&payload, CONFIG_LEVEL);
    struct blob *owner = blob_take_buf(&payload);
    int error = node_propose(service->node, blob_view(owner), owner, raise_done, NULL);
    blob_unref(owner);
    return error;
}

/* ---- changes --------------------------------------------------------------------------------- */

struct change_call {
    struct service *service;
    struct rpc_call *call;
};

static void change_done(void *context, int error, struct raft_position position,
                        struct bytes result)
{
    (void)position;
    struct change_call *change = context;
    if (error != 0) {
        reply_change(change->service, change->call, error, NULL);
    } else {
        struct buf bytes;
        buf_init(&bytes);
        buf_append_bytes(&bytes, result);
        struct msg_change_response answer = {0};
        int unreadable = msg_change_response_decode(result, &answer);
        rpc_call_outcome(change->call, unreadable != 0 ? unreadable : answer.header.error);
        rpc_call_reply(change->call, &bytes);
        buf_deinit(&bytes);
    }
    free(change);
}

static void propose_change(struct service *service, struct rpc_call *call, enum config_command kind,
                           const struct msg_request_header *header, struct bytes request)
{
    int error = handlers__check_cluster(service, header->cluster_id);
    if (error == 0 && header->client_id != 0 && header->sequence == 0) {
        reply_change(service, call, ERR_INVALID,
                     "a request with a client_id needs a sequence of at least 1");
        return;
    }
    error = error != 0 ? error : raise_level(service);
    if (error != 0) {
        reply_change(service, call, error, NULL);
        return;
    }
    if (kind == CONFIG_COMMAND_RESTORE || !config_machine_has_room_for_jobs(service->machine)) {
        truncator_lift_limit(service->node);
    }
    struct buf payload;
    buf_init(&payload);
    put_u8(&payload, (uint8_t)kind);
    buf_append_bytes(&payload, request);
    struct blob *owner = blob_take_buf(&payload);
    struct change_call *change = mem_calloc(1, sizeof(*change));
    *change = (struct change_call){.service = service, .call = call};
    error = node_propose(service->node, blob_view(owner), owner, change_done, change);
    blob_unref(owner);
    if (error != 0) {
        free(change);
        reply_change(service, call, error, NULL);
    }
}

void handlers__handle_join(void *context, struct rpc_call *call, struct bytes request,
                           struct blob *owner)
{
    (void)owner;
    struct msg_join_request message;
    int error = msg_join_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_JOIN, &message.header, request);
    msg_join_request_deinit(&message);
}

void handlers__handle_leave(void *context, struct rpc_call *call, struct bytes request,
                            struct blob *owner)
{
    (void)owner;
    struct msg_leave_request message;
    int error = msg_leave_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_LEAVE, &message.header, request);
}

void handlers__handle_move(void *context, struct rpc_call *call, struct bytes request,
                           struct blob *owner)
{
    (void)owner;
    struct msg_move_request message;
    int error = msg_move_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_MOVE, &message.header, request);
}

void handlers__handle_update_members(void *context, struct rpc_call *call, struct bytes request,
                                     struct blob *owner)
{
    (void)owner;
    struct msg_update_members_request message;
    int error = msg_update_members_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_UPDATE_MEMBERS, &message.header, request);
}

void handlers__handle_change_jobs(void *context, struct rpc_call *call, struct bytes request,
                                  struct blob *owner)
{
    (void)owner;
    struct msg_change_jobs_request message;
    int error = msg_change_jobs_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_CHANGE_JOBS, &message.header, request);
    msg_change_jobs_request_deinit(&message);
}

void handlers__handle_change_ranges(void *context, struct rpc_call *call, struct bytes request,
                                    struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    struct msg_change_ranges_request message;
    int error = msg_change_ranges_request_decode(request, &message);
    if (error != 0) {
        reply_change(service, call, error, NULL);
    } else {
        propose_change(service, call, CONFIG_COMMAND_CHANGE_RANGES, &message.header, request);
    }
}

void handlers__handle_restore(void *context, struct rpc_call *call, struct bytes request,
                              struct blob *owner)
{
    (void)owner;
    struct msg_restore_request message;
    int error = msg_restore_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    if (message.keeps_ranges) {
        propose_change(context, call, CONFIG_COMMAND_RESTORE, &message.header, request);
    } else { /* its configs may lack the groups' ordered prefixes */
        reply_change(context, call, ERR_UNSUPPORTED,
                     "this client is too old to restore configs; use shardctl 0.4.0 or later");
    }
    msg_restore_request_deinit(&message);
}

/* ---- users ----------------------------------------------------------------------------------- */

/* A change that names a user (cluster/policy/user_names.h). Its steps run on the apply thread, so no
 * user is added between the check of its name and a deletion that would retire that name. */
struct user_call {
    struct service *service;
    struct rpc_call *call;
    struct buf stamped;
    struct msg_change_roles_request message; /* borrows from `stamped` */
};

static enum config_command roles_command(const struct service *service)
{
    return config_command_for_roles(node_members_level(service->node));
}

/* takes `user` */
static void finish_user_call(struct user_call *user, int error, const char *why)
{
    struct buf request = {0};
    if (error != 0) {
        reply_change(user->service, user->call, error, why);
    } else {
        msg_change_roles_request_encode(&user->message, &request);
        propose_change(user->service, user->call, roles_command(user->service),
                       &user->message.header, buf_view(&request));
    }
    buf_deinit(&request);
    buf_deinit(&user->stamped);
    free(user);
}

static void retire_done(void *context, int error, struct raft_position position,
                        struct bytes result)
{
    (void)position;
    (void)result; /* a full list retires all names, and a denial applies to the deletion too */
    finish_user_call(context, error, NULL);
}

/* takes `user`. If the deletion is then refused, the entry has no effect while the user exists. */
static void retire_and_delete(struct user_call *user)
{
    const struct certificate_id id = user_names_entry(user->message.change.user);
    struct buf entry = {0};
    struct buf payload = {0};
    certificate_id_encode(&id, &entry);
    struct msg_change_roles_request retire = {.change = user->message.change};
    retire.change.kind = ROLES_CERTIFICATE_REVOKE;
    retire.change.certificate = buf_view(&entry);
    struct buf request = {0};
    msg_change_roles_request_encode(&retire, &request);
    put_u8(&payload, (uint8_t)roles_command(user->service));
    buf_append_bytes(&payload, buf_view(&request));
    struct blob *owner = blob_take_buf(&payload);
    int error = node_propose(user->service->node, blob_view(owner), owner, retire_done, user);
    blob_unref(owner);
    buf_deinit(&request);
    buf_deinit(&entry);
    if (error != 0) {
        finish_user_call(user, error, NULL);
    }
}

static void user_serve(void *context, int error)
{
    struct user_call *user = context;
    struct service *service = user->service;
    struct roles_change *change = &user->message.change;
    const char *why = NULL;
    struct roles_filter filter = {0};
    struct roles roles;
    memcpy(filter.user, change->user, user_name_stem(bytes_of_string(change->user)).size);
    config_machine_roles_excerpt(service->machine, &filter, &roles);
    error = error != 0 ? error : roles_request_resolve_user(&roles, change, &why);
    bool retires = error == 0 && change->kind == ROLES_USER_DELETE &&
                   roles_find_user(&roles, change->user) != NULL &&
                   user_names_needs_entry(&roles, change->user);
    roles_deinit(&roles);
    if (retires) {
        retire_and_delete(user);
    } else {
        finish_user_call(user, error, why);
    }
}

static void change_user(struct service *service, struct rpc_call *call, struct bytes stamped)
{
    struct user_call *user = mem_calloc(1, sizeof(*user));
    user->service = service;
    user->call = call;
    buf_append_bytes(&user->stamped, stamped);
    int error = msg_change_roles_request_decode(buf_view(&user->stamped), &user->message);
    error = error != 0 ? error : handlers__check_cluster(service, user->message.header.cluster_id);
    error = error != 0 ? error : node_read(service->node, user_serve, user);
    if (error != 0) {
        finish_user_call(user, error, NULL);
    }
}

/* Who asks, and when, is for this server to say. */
void handlers__handle_change_roles(void *context, struct rpc_call *call, struct bytes request,
                                   struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    const struct rpc_caller *caller = rpc_call_caller(call);
    struct msg_change_roles_request *message = mem_calloc(1, sizeof(*message));
    int error = msg_change_roles_request_decode(request, message);
    const char *why = NULL;
    struct buf hosts = {0};
    if (error == 0) {
        pthread_mutex_lock(&service->certificate_mutex);
        const struct roles_request check = {.node = service->node,
                                            .machine = service->machine,
                                            .caller = caller,
                                            .accepts_plaintext =
                                                rpc_server_accepts_plaintext(service->server),
                                            .own_certificate = service->certificate};
        pthread_mutex_unlock(&service->certificate_mutex);
        error = roles_request_prepare(&check, &message->change, &hosts, &why);
    }
    if (error != 0) {
        reply_change(service, call, error, why);
    } else {
        struct buf stamped = {0};
        message->change.at_ms = node_link_time_ms(clock_system());
        message->change.foundation = handlers__foundation(service);
        auth_user_of(service->options.auth, caller, message->change.by);
        msg_change_roles_request_encode(message, &stamped);
        if (message->change.user[0] != '\0') {
            change_user(service, call, buf_view(&stamped));
        } else {
            propose_change(service, call, roles_command(service), &message->header,
                           buf_view(&stamped));
        }
        buf_deinit(&stamped);
    }
    buf_deinit(&hosts);
    free(message);
}
