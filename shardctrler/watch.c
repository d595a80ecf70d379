/* See watch.h. A watcher is in the list from its stream's opening to its end, under the hub's
 * mutex; sending under it is allowed, since no callback runs inside rpc_stream_send. A watcher that
 * does not keep up is refused by its stream's bound (ERR_BUSY) and goes on from `writable`: it
 * costs a number, not memory. */
#include "shardctrler/watch.h"

#include "base/assert.h"
#include "base/limits/budget.h"
#include "base/limits/fair_queue.h"
#include "base/log.h"
#include "base/threads/worker.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "raft/runtime/node.h"
#include "server/auth/auth.h"
#include "server/auth/caller_view.h"
#include "shardctrler/handlers/update_cache.h"
#include "shardctrler/history/truncator.h"
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

struct watcher {
    LIST_ENTRY(watcher) link;
    struct fair_item item;
    bool is_due; /* in hub->due */
    struct rpc_stream *stream;
    bool asked; /* its request came */
    bool latest_only;
    bool with_roles;
    bool with_updates;
    struct msg_known_config known; /* only `with_updates` */
    uint32_t reader; /* enum roles_reader, or that of a later version */
    uint64_t next_number;
    uint64_t roles_version; /* sent */
    /* The first change also travels as all rules. If the controllers' disks were reverted, a peer may
     * give the watcher changes that they have lost, and no delta would continue those. */
    bool has_had_change;
    const struct rpc_caller *caller;
};

struct watch_hub {
    struct config_machine *machine;
    uint64_t cluster_id;
    struct auth *auth;
    struct update_cache *updates;
    struct node *node; /* set before the server starts */

    pthread_mutex_t mutex; /* guards what follows */
    LIST_HEAD(, watcher) watchers;
    struct worker *worker;
    bool is_working;
    struct fair_queue due;   /* watchers that wait for the worker */
    struct watcher *current; /* whose config the worker is encoding; cleared if it closes */
    bool leading;
    bool holds_servers;
    char leader_address[ADDRESS_BYTES_MAX];
};

struct watch_hub *watch_hub_create(struct config_machine *machine, uint64_t cluster_id,
                                   struct auth *auth)
{
    struct watch_hub *hub = mem_calloc(1, sizeof(*hub));
    hub->machine = machine;
    hub->cluster_id = cluster_id;
    hub->auth = auth;
    hub->updates = update_cache_create(machine);
    pthread_mutex_init(&hub->mutex, NULL);
    return hub;
}

void watch_hub_set_node(struct watch_hub *hub, struct node *node)
{
    hub->node = node;
}

void watch_hub_set_worker(struct watch_hub *hub, struct worker *worker)
{
    pthread_mutex_lock(&hub->mutex);
    hub->worker = worker;
    pthread_mutex_unlock(&hub->mutex);
}

void watch_hub_destroy(struct watch_hub *hub)
{
    if (hub == NULL) {
        return;
    }
    ASSERT(LIST_EMPTY(&hub->watchers));
    update_cache_destroy(hub->updates);
    fair_queue_deinit(&hub->due);
    pthread_mutex_destroy(&hub->mutex);
    free(hub);
}

struct update_cache *watch_hub_updates(struct watch_hub *hub)
{
    return hub->updates;
}

void watch_list_controllers(struct node *node, struct msg_response_header *header)
{
    struct node_status status;
    node_status(node, &status);
    header->has_route = true;
    header->route.address_count = status.raft.membership.count;
    for (uint32_t i = 0; i < status.raft.membership.count; i++) {
        snprintf(header->route.addresses[i], sizeof(header->route.addresses[i]), "%s",
                 status.raft.membership.members[i].address);
    }
}

static int send_response(struct watcher *watcher, const struct msg_watch_response *response)
{
    struct buf bytes;
    buf_init(&bytes);
    msg_watch_response_encode(response, &bytes);
    int error = rpc_stream_send(watcher->stream, &bytes);
    buf_deinit(&bytes);
    return error;
}

static void refuse(struct watch_hub *hub, struct watcher *watcher, int error, const char *why)
{
    struct msg_watch_response response = {0};
    msg_response_header_set(&response.header, error, why);
    if (error == ERR_NOT_LEADER) {
        watch_list_controllers(hub->node, &response.header);
        snprintf(response.header.route.leader_address, sizeof(response.header.route.leader_address),
                 "%s", hub->leader_address);
    }
    (void)!send_response(watcher, &response); /* it is ended either way */
    rpc_stream_finish(watcher->stream);
}

static void read_fit(void *fits, const struct roles *roles)
{
    *(bool *)fits = roles_fit_v0_4(roles);
}

/* False: the watcher is refused, or its stream has no room. Sent again when it has. */
static bool advance_roles(struct watch_hub *hub, struct watcher *watcher)
{
    if (!watcher->with_roles ||
        config_machine_roles_version(hub->machine) == watcher->roles_version) {
        return true;
    }
    struct buf roles = {0};
    if (watcher->reader < ROLES_READER_DELTAS || !watcher->has_had_change ||
        !config_machine_roles_deltas(hub->machine, watcher->roles_version, &roles)) {
        config_machine_roles(hub->machine, &roles);
    }
    bool fits = true;
    if (watcher->reader == ROLES_READER_V0_4) {
        config_machine_read_roles(hub->machine, read_fit, &fits);
    }
    if (!fits) { /* It would take the next config to mean that it has all rules. */
        watcher->asked = false;
        refuse(hub, watcher, ERR_UNSUPPORTED, "the access rules need version 0.5.0 or later");
        buf_deinit(&roles);
        return false;
    }
    uint64_t version = roles_message_version(buf_view(&roles));
    struct msg_watch_response response = {.roles = buf_view(&roles)};
    bool sent = send_response(watcher, &response) == 0;
    watcher->has_had_change |= sent && watcher->roles_version != 0;
    watcher->roles_version = sent ? version : watcher->roles_version;
    buf_deinit(&roles);
    return sent;
}

/* Authorizes the watcher, and sends it new roles. True: it lacks the config `next_number`. */
static bool prepare(struct watch_hub *hub, struct watcher *watcher)
{
    uint64_t newest = config_machine_latest_number(hub->machine);
    if (!watcher->asked || (watcher->with_roles && hub->holds_servers)) {
        return false;
    }
    /* To a server, a config without roles means that there are none. */
    if (!auth_still_admits(hub->auth, METHOD_CONTROLLER_WATCH, watcher->caller) ||
        (watcher->with_roles && !auth_is_server(hub->auth, watcher->caller))) {
        watcher->asked = false;
        refuse(hub, watcher, ERR_DENIED, NULL);
        return false;
    }
    if (!advance_roles(hub, watcher)) {
        return false;
    }
    if (watcher->latest_only && watcher->next_number < newest) {
        watcher->next_number = newest;
    }
    uint64_t oldest = watcher->latest_only ? 0 : config_machine_complete_from(hub->machine);
    if (watcher->next_number < oldest) {
        char why[TEXT_BYTES_MAX];
        truncator_explain(hub->machine, oldest - 1, why);
        watcher->asked = false;
        refuse(hub, watcher, ERR_NOT_FOUND, why);
        return false;
    }
    return watcher->next_number <= newest;
}

struct config_message {
    struct buf bytes;
    struct msg_known_config config; /* that it gives the watcher */
};

/* Needs no mutex. takes `view`. gives an empty message if the cluster is not created yet. */
static struct config_message encode_config(struct watch_hub *hub, uint64_t number,
                                           struct msg_known_config known, struct map_view view)
{
    struct config_message message = {0};
    struct config *config = NULL;
    if (config_machine_get(hub->machine, number, &config) == 0) {
        struct buf update = {0};
        map_view_redact_config(&view, config);
        bool is_update = update_cache_encode(hub->updates, known, &view, config, &update);
        struct msg_watch_response response = {.config = is_update ? NULL : config,
                                              .update = buf_view(&update)};
        if (number == config_machine_latest_number(hub->machine)) {
            watch_list_controllers(hub->node, &response.header);
        }
        msg_watch_response_encode(&response, &message.bytes);
        message.config = (struct msg_known_config){number, config->foundation};
        buf_deinit(&update);
        config_free(config);
    }
    map_view_deinit(&view);
    return message;
}

/* takes `message`. False: a push or the `writable` event continues. */
static bool send_config(struct watcher *watcher, struct config_message message)
{
    bool is_sent = watcher != NULL && message.bytes.size > 0 &&
                   rpc_stream_send(watcher->stream, &message.bytes) == 0;
    if (is_sent) {
        watcher->next_number++;
        watcher->known = watcher->with_updates ? message.config : watcher->known;
    }
    buf_deinit(&message.bytes);
    return is_sent;
}

static void make_due(struct watch_hub *hub, struct watcher *watcher)
{
    if (!watcher->is_due) {
        watcher->is_due = true;
        fair_queue_push(&hub->due, &watcher->item);
    }
}

/* worker_job_fn. Sends one config, and encodes it without the mutex, which RPC threads need. */
static bool serve_next(void *context, bool stopping)
{
    struct watch_hub *hub = context;
    pthread_mutex_lock(&hub->mutex);
    const struct fair_item *item = stopping ? NULL : fair_queue_pop(&hub->due);
    struct watcher *watcher = item != NULL ? item->context : NULL;
    bool is_done = watcher == NULL;
    hub->is_working = !is_done;
    if (!is_done) {
        watcher->is_due = false;
    }
    if (!is_done && prepare(hub, watcher)) {
        uint64_t number = watcher->next_number;
        struct msg_known_config known = watcher->known;
        struct map_view view = auth_caller_view(hub->auth, watcher->caller);
        hub->current = watcher;
        pthread_mutex_unlock(&hub->mutex);
        struct config_message message = encode_config(hub, number, known, view);
        pthread_mutex_lock(&hub->mutex);
        if (send_config(hub->current, message)) {
            make_due(hub, watcher);
        }
        hub->current = NULL;
    }
    pthread_mutex_unlock(&hub->mutex);
    return is_done;
}

/* Sends what the watcher lacks: at once to a server, and through the worker to a client. */
static void advance(struct watch_hub *hub, struct watcher *watcher)
{
    if (hub->worker != NULL && watcher->item.account != ACCOUNT_CLUSTER) {
        make_due(hub, watcher);
        hub->is_working = hub->is_working || worker_add(hub->worker, serve_next, hub) == 0;
        return;
    }
    while (prepare(hub, watcher) &&
           send_config(watcher, encode_config(hub, watcher->next_number, watcher->known,
                                              auth_caller_view(hub->auth, watcher->caller)))) {
    }
}

void watch_hub_push(struct watch_hub *hub)
{
    pthread_mutex_lock(&hub->mutex);
    for (struct watcher *at = LIST_FIRST(&hub->watchers); at != NULL; at = LIST_NEXT(at, link)) {
        advance(hub, at);
    }
    pthread_mutex_unlock(&hub->mutex);
}

void watch_hub_hold_servers(struct watch_hub *hub, bool held)
{
    pthread_mutex_lock(&hub->mutex);
    hub->holds_servers = held;
    pthread_mutex_unlock(&hub->mutex);
    watch_hub_push(hub);
}

void watch_hub_set_leading(struct watch_hub *hub, bool leading, const char *leader_address)
{
    pthread_mutex_lock(&hub->mutex);
    hub->leading = leading;
    snprintf(hub->leader_address, sizeof(hub->leader_address), "%s", leader_address);
    if (!leading) {
        for (struct watcher *watcher = LIST_FIRST(&hub->watchers); watcher != NULL;
             watcher = LIST_NEXT(watcher, link)) {
            if (watcher->asked) {
                watcher->asked = false;
                refuse(hub, watcher, ERR_NOT_LEADER, NULL);
            }
        }
    }
    pthread_mutex_unlock(&hub->mutex);
}

/* ---- stream events --------------------------------------------------------------------------- */

static int watch_opened(void *context, struct rpc_stream *stream)
{
    struct watch_hub *hub = context;
    struct watcher *watcher = mem_calloc(1, sizeof(*watcher));
    watcher->stream = stream;
    watcher->item = (struct fair_item){.account = rpc_stream_account(stream), .context = watcher};
    pthread_mutex_lock(&hub->mutex);
    rpc_stream_set_user(stream, watcher);
    LIST_INSERT_HEAD(&hub->watchers, watcher, link);
    pthread_mutex_unlock(&hub->mutex);
    return 0;
}

static bool watch_message(void *context, struct rpc_stream *stream, struct bytes message,
                          struct blob *owner)
{
    (void)owner;
    struct watch_hub *hub = context;
    struct watcher *watcher = rpc_stream_user(stream);
    struct msg_watch_request request;
    int error = message.size > READ_REQUEST_BYTES_MAX ? ERR_PROTOCOL
                                                      : msg_watch_request_decode(message, &request);
    error = error != 0 ? error : node_check_instance(hub->node, request.instance_id);
    const char *why = NULL;
    pthread_mutex_lock(&hub->mutex);
    if (error == 0 && request.cluster_id != 0 && request.cluster_id != hub->cluster_id) {
        error = ERR_WRONG_CLUSTER;
    } else if (error == 0 && watcher->asked) {
        error = ERR_INVALID;
        why = "received a second request; a stream allows only one watch";
    } else if (error == 0 && request.with_roles && !request.with_rotations) {
        error = ERR_UNSUPPORTED;
        why = ROLES_READER_TOO_OLD;
    } else if (error == 0 && !hub->leading) {
        error = ERR_NOT_LEADER;
    }
    if (error != 0) {
        watcher->asked = false;
        refuse(hub, watcher, error, why);
    } else {
        watcher->asked = true;
        watcher->latest_only = request.latest_only;
        watcher->with_updates = request.with_updates;
        watcher->known = request.with_updates ? request.known : (struct msg_known_config){0};
        watcher->with_roles = request.with_roles;
        watcher->reader = request.roles_reader;
        watcher->caller = hub->auth != NULL ? rpc_stream_caller(stream) : NULL;
        watcher->next_number = request.from_number;
        advance(hub, watcher);
    }
    pthread_mutex_unlock(&hub->mutex);
    return true;
}

static void watch_writable(void *context, struct rpc_stream *stream)
{
    struct watch_hub *hub = context;
    struct watcher *watcher = rpc_stream_user(stream);
    pthread_mutex_lock(&hub->mutex);
    if (hub->leading && watcher->asked) {
        advance(hub, watcher);
    }
    pthread_mutex_unlock(&hub->mutex);
}

/* A client that has asked and only listens from now on may say so. */
static void watch_finished(void *context, struct rpc_stream *stream)
{
    struct watch_hub *hub = context;
    struct watcher *watcher = rpc_stream_user(stream);
    pthread_mutex_lock(&hub->mutex);
    if (!watcher->asked) {
        rpc_stream_finish(stream);
    }
    pthread_mutex_unlock(&hub->mutex);
}

static void watch_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)error;
    (void)text;
    struct watch_hub *hub = context;
    struct watcher *watcher = rpc_stream_user(stream);
    pthread_mutex_lock(&hub->mutex);
    LIST_REMOVE(watcher, link);
    if (watcher->is_due) {
        fair_queue_remove(&hub->due, &watcher->item);
    }
    hub->current = hub->current == watcher ? NULL : hub->current;
    pthread_mutex_unlock(&hub->mutex);
    free(watcher);
}

struct rpc_stream_events watch_hub_events(void)
{
    return (struct rpc_stream_events){.opened = watch_opened,
                                      .message = watch_message,
                                      .writable = watch_writable,
                                      .closed = watch_closed,
                                      .finished = watch_finished};
}
