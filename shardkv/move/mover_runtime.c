/* The driver's routine. Everything that happens becomes an event in a list under one mutex; the
 * routine takes the whole list, feeds the pure driver, and carries out its actions. Events are
 * bounded by the driver's tasks: each has at most one answer under way. */
#include "shardkv/move/mover_runtime.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/mutant.h"
#include "base/threads/routine.h"
#include "client/controller/controller_client.h"
#include "proto/instance_id.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/roles/wire.h"
#include "shardkv/machine/kv_command.h"
#include "shardkv/machine/migration/kv_ingest.h"
#include "shardkv/machine/watch/change_log.h"
#include "shardkv/move/clock_tick.h"
#include "shardkv/move/mover.h"
#include "shardkv/move/txn_settler.h"
#include "shardkv/service/migration/strain.h"
#include "shardkv/store/store_failure.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define FETCH_TIMEOUT_NS (5 * NS_PER_S)

enum event_kind {
    EVENT_PROPOSED = 1,
    EVENT_REPLIED,
    EVENT_FETCHED,
    EVENT_STATUS,
    EVENT_UPDATED,
    EVENT_TICKED,
};

struct event {
    enum event_kind kind;
    struct mover_runtime *runtime;
    uint64_t id;
    int error;
    int answer;           /* PROPOSED */
    uint64_t number;      /* UPDATED */
    enum mover_verb verb; /* REPLIED */
    struct buf bytes;     /* REPLIED, STATUS: the response; FETCHED: the config */
    struct blob *sst;     /* PROPOSED: the command, if it is a CHUNK_SST */
    struct event *next;
};

struct channel {
    char address[ADDRESS_BYTES_MAX]; /* "": free */
    struct rpc_channel *channel;
    uint64_t used; /* when last, as a count of calls */
};

struct mover_runtime {
    struct mover_runtime_options options;
    struct controller_client *controllers;
    struct node *node;
    struct kv_machine *machine;
    struct kv_service *service;
    struct mover *mover; /* the routine's own, as are the channels, and: */
    struct txn_settler *settler;
    struct strain strain;
    struct clock_tick tick;
    bool tick_in_flight;
    struct channel channels[MOVER_CHANNELS_MAX];
    uint64_t call_count;
    char attention[TEXT_BYTES_MAX]; /* as it was told last */

    pthread_mutex_t mutex; /* guards the rest */
    struct routine *routine; /* NULL: not started yet */
    pthread_cond_t answered; /* `under_way` has fallen */
    struct event *first;
    struct event **last;
    uint32_t under_way; /* calls and proposals whose event has not come */
    bool leader;
    bool lost_leadership;        /* since the routine last looked */
    struct config_share *newest; /* NULL: none yet */
    struct raft_membership members;
    struct buf roles; /* heard, and not told yet */
};

/* ---- events ---- */

/* With the mutex held. */
static void wake(struct mover_runtime *runtime)
{
    if (runtime->routine != NULL) {
        routine_wake(runtime->routine);
    }
}

/* For one thing that is begun; its end is event_post. */
static struct event *event_begin(struct mover_runtime *runtime, enum event_kind kind, uint64_t id)
{
    struct event *event = mem_calloc(1, sizeof(*event));
    event->kind = kind;
    event->runtime = runtime;
    event->id = id;
    pthread_mutex_lock(&runtime->mutex);
    runtime->under_way++;
    pthread_mutex_unlock(&runtime->mutex);
    return event;
}

static void event_post(struct event *event)
{
    struct mover_runtime *runtime = event->runtime;
    pthread_mutex_lock(&runtime->mutex);
    ASSERT_CMP(runtime->under_way, >, 0);
    runtime->under_way--;
    *runtime->last = event;
    runtime->last = &event->next;
    wake(runtime);
    pthread_cond_signal(&runtime->answered);
    pthread_mutex_unlock(&runtime->mutex);
}

static void event_free(struct event *event)
{
    buf_deinit(&event->bytes);
    blob_unref(event->sst);
    free(event);
}

void mover_runtime_table_changed(void *context)
{
    struct mover_runtime *runtime = context;
    pthread_mutex_lock(&runtime->mutex);
    wake(runtime);
    pthread_mutex_unlock(&runtime->mutex);
}

void mover_runtime_role_changed(void *context, enum node_role role, uint64_t term,
                                uint64_t leader_id, const char *leader_address)
{
    (void)leader_address;
    struct mover_runtime *runtime = context;
    (void)term;
    (void)leader_id;
    pthread_mutex_lock(&runtime->mutex);
    runtime->leader = role == NODE_LEADER;
    runtime->lost_leadership = runtime->lost_leadership || !runtime->leader;
    wake(runtime);
    pthread_mutex_unlock(&runtime->mutex);
}

void mover_runtime_members_committed(void *context, const struct raft_membership *membership)
{
    struct mover_runtime *runtime = context;
    pthread_mutex_lock(&runtime->mutex);
    runtime->members = *membership;
    wake(runtime);
    pthread_mutex_unlock(&runtime->mutex);
}

static void config_changed(void *context, const struct config *config)
{
    struct mover_runtime *runtime = context;
    kv_service_learn_config(runtime->service, config);
    if (runtime->options.config_heard != NULL) {
        runtime->options.config_heard(runtime->options.context, config);
    }
    struct config_share *share = config_share_create(config_clone(config));
    pthread_mutex_lock(&runtime->mutex);
    struct config_share *old = runtime->newest;
    runtime->newest = share;
    wake(runtime);
    pthread_mutex_unlock(&runtime->mutex);
    config_share_unref(old);
}

/* The routine delivers them, because the receiver writes them to the disk. */
static void roles_changed(void *context, struct bytes roles)
{
    struct mover_runtime *runtime = context;
    pthread_mutex_lock(&runtime->mutex);
    roles_message_queue(&runtime->roles, roles);
    wake(runtime);
    pthread_mutex_unlock(&runtime->mutex);
}

static void tell_roles(struct mover_runtime *runtime, const struct config_share *newest)
{
    pthread_mutex_lock(&runtime->mutex);
    struct buf roles = runtime->roles;
    runtime->roles = (struct buf){0};
    pthread_mutex_unlock(&runtime->mutex);
    if (roles.size > 0) {
        runtime->options.roles_heard(runtime->options.context, buf_view(&roles));
    }
    buf_deinit(&roles);
    if (newest != NULL && runtime->options.roles_complete != NULL) { /* roles precede configs */
        runtime->options.roles_complete(runtime->options.context,
                                        config_share_get(newest)->foundation);
    }
}

/* ---- carrying out ---------------------------------------------------------------------------- */

static void propose_done(void *context, int error, struct raft_position position,
                         struct bytes result)
{
    (void)position;
    struct event *event = context;
    event->error = error;
    event->answer = error == 0 ? kv_command_result(result) : 0;
    event_post(event);
}

/* takes `event` and the memory of `command` */
static void propose(struct mover_runtime *runtime, struct event *event, struct buf *command)
{
    struct blob *payload = blob_take_buf(command);
    event->sst = blob_view(payload).data[0] == KV_COMMAND_CHUNK_SST ? blob_ref(payload) : NULL;
    int error = node_propose(runtime->node, blob_view(payload), payload, propose_done, event);
    blob_unref(payload);
    if (error != 0) {
        event->error = error;
        event_post(event);
    }
}

/* Replaces a CHUNK with a CHUNK_SST if possible. */
static void convert_chunk(struct mover_runtime *runtime, struct buf *payload)
{
    struct kv_command chunk;
    struct buf converted = {0};
    if (kv_command_decode(buf_view(payload), &chunk) == 0 &&
        kv_ingest_make(runtime->machine, &chunk, &converted) == 0 &&
        converted.size <= NODE_COMMAND_BYTES_MAX) {
        buf_deinit(payload);
        *payload = converted;
    } else {
        buf_deinit(&converted);
    }
}

static void verify_chunk(struct mover_runtime *runtime, struct bytes payload)
{
    struct kv_command command;
    bool intact = false;
    int error = kv_command_decode(payload, &command);
    ASSERT(error == 0);
    error = kv_ingest_verify(runtime->machine, &command, &intact);
    if (store_failure_stop(error, "move_ingest") != 0 || !intact) {
        mover_ingest_failed(runtime->mover, command.shard);
    }
}

static void fetch_done(void *context, int error, const char *text, struct bytes reply)
{
    (void)text;
    struct event *event = context;
    struct msg_query_response response = {0};
    event->error = error;
    if (error == 0) {
        event->error = msg_query_response_decode(reply, &response);
    }
    if (event->error == 0) {
        event->error = response.header.error;
    }
    if (event->error == 0 && response.config == NULL) {
        event->error = ERR_PROTOCOL;
    }
    if (event->error == 0 && response.config->map->view != 0) {
        event->error = ERR_DENIED; /* the controllers take this server for a restricted user */
    }
    if (event->error == 0) {
        config_encode(response.config, &event->bytes);
    }
    msg_query_response_deinit(&response);
    event_post(event);
}

static void do_fetch(struct mover_runtime *runtime, const struct mover_action *action,
                     uint64_t now_ns)
{
    struct event *event = event_begin(runtime, EVENT_FETCHED, action->id);
    struct msg_query_request request = {.number = action->number,
                                        .may_skip = action->from_group != 0,
                                        .group_id = action->from_group,
                                        .group_instance_id = action->from_instance_id,
                                        .applied = action->applied};
    request.header.cluster_id = runtime->options.cluster_id;
    controller_client_next_ids(runtime->controllers, &request.header.client_id,
                               &request.header.sequence);
    request.header.acked_below = request.header.sequence;
    struct buf bytes = {0};
    msg_query_request_encode(&request, &bytes);
    int error = controller_client_call(runtime->controllers, METHOD_CONTROLLER_QUERY, &bytes,
                                       now_ns + FETCH_TIMEOUT_NS, fetch_done, event);
    if (error != 0) {
        buf_deinit(&bytes);
        event->error = error;
        event_post(event);
    }
}

static void take_change(struct event *event, int error, struct bytes reply)
{
    struct msg_change_response response = {0};
    event->error = error;
    if (error == 0) {
        event->error = msg_change_response_decode(reply, &response);
        event->number = response.config_number;
    }
    if (event->error == 0) {
        event->error = response.header.error;
    }
}

static void change_done(void *context, int error, const char *text, struct bytes reply)
{
    (void)text;
    take_change(context, error, reply);
    event_post(context);
}

static void update_done(void *context, int error, const char *text, struct bytes reply)
{
    struct event *event = context;
    take_change(event, error, reply);
    if (event->error == 0) {
        log_event(LOG_INFO, "members.told", "config=%" PRIu64, event->number);
    } else {
        log_event(LOG_INFO, "members.not_told", "error=%s text=\"%.200s\"", err_name(event->error),
                  text);
    }
    event_post(event);
}

/* Without a session: executed twice, or late, it is not newer than what is there. */
static void do_update(struct mover_runtime *runtime, const struct mover_action *action,
                      uint64_t now_ns)
{
    struct event *event = event_begin(runtime, EVENT_UPDATED, action->id);
    struct msg_update_members_request request = {
        .header = {.cluster_id = runtime->options.cluster_id},
        .group = *action->members,
        .former_foundation = action->former};
    struct buf bytes = {0};
    msg_update_members_request_encode(&request, &bytes);
    int error = controller_client_call(runtime->controllers, METHOD_CONTROLLER_UPDATE_MEMBERS,
                                       &bytes, now_ns + FETCH_TIMEOUT_NS, update_done, event);
    if (error != 0) {
        buf_deinit(&bytes);
        event->error = error;
        event_post(event);
    }
}

static void do_change_jobs(struct mover_runtime *runtime, const struct mover_action *action,
                           uint64_t now_ns)
{
    struct event *event = event_begin(runtime, EVENT_UPDATED, action->id);
    struct buf bytes = {0};
    mover_encode_change(action, runtime->options.cluster_id, runtime->options.group_id, &bytes);
    int error = controller_client_call(runtime->controllers, METHOD_CONTROLLER_CHANGE_JOBS, &bytes,
                                       now_ns + FETCH_TIMEOUT_NS, change_done, event);
    if (error != 0) {
        buf_deinit(&bytes);
        event->error = error;
        event_post(event);
    }
}

/* The channel to an address: kept, made, or in the place of the one unused for longest. */
static struct rpc_channel *channel_to(struct mover_runtime *runtime, const char *address)
{
    struct channel *place = &runtime->channels[0];
    runtime->call_count++;
    for (uint32_t i = 0; i < MOVER_CHANNELS_MAX; i++) {
        struct channel *channel = &runtime->channels[i];
        if (channel->channel != NULL && strcmp(channel->address, address) == 0) {
            channel->used = runtime->call_count;
            return channel->channel;
        }
        if (channel->used < place->used) {
            place = channel;
        }
    }
    if (place->channel != NULL) {
        rpc_channel_destroy(place->channel);
        *place = (struct channel){0};
    }
    if (rpc_channel_create(runtime->options.rpc, address, &place->channel) != 0) {
        place->channel = NULL;
        return NULL;
    }
    snprintf(place->address, sizeof(place->address), "%s", address);
    place->used = runtime->call_count;
    return place->channel;
}

static const char *encode_call(const struct mover_runtime *runtime,
                               const struct mover_action *action, struct buf *out)
{
    if (action->kind == MOVER_FETCH_STATUS) {
        const struct msg_status_request status = {.cluster_id = runtime->options.cluster_id,
                                                  .without_sizes = true,
                                                  .with_ranges = true,
                                                  .with_map = true};
        msg_status_request_encode(&status, out);
        return METHOD_ADMIN_STATUS;
    }
    struct msg_peer_move_request move = {
        .cluster_id = runtime->options.cluster_id,
        .shard = action->shard,
        .config_number = action->number,
        .from_group = action->from_group,
        .to_group = action->to_group,
        .live = true,
        .rows_end = action->rows_end,
        .parts = true,
        .requests = true,
        .large_txns = true,
    };
    struct msg_peer_read_request read = {.move = move,
                                         .after_row = buf_view(&action->after_row),
                                         .bytes_max = action->bytes_max,
                                         .after_change = action->after_change,
                                         .brakes = action->brakes};
    switch (action->verb) {
    case MOVER_READ:
        msg_peer_read_request_encode(&read, out);
        return METHOD_SHARD_MOVE_READ;
    case MOVER_READ_LIVE:
        msg_peer_read_request_encode(&read, out);
        return METHOD_SHARD_MOVE_READ_LIVE;
    case MOVER_CHANGES:
        msg_peer_read_request_encode(&read, out);
        return METHOD_SHARD_MOVE_CHANGES;
    case MOVER_HISTORY:
        msg_peer_read_request_encode(&read, out);
        return METHOD_SHARD_MOVE_HISTORY;
    case MOVER_HAND_OVER:
        msg_peer_move_request_encode(&move, out);
        return METHOD_SHARD_MOVE_HAND_OVER;
    case MOVER_OPEN:
        msg_peer_move_request_encode(&move, out);
        return METHOD_SHARD_MOVE_OPEN;
    case MOVER_TOTALS:
        msg_peer_move_request_encode(&move, out);
        return METHOD_SHARD_MOVE_TOTALS;
    case MOVER_DROP:
        msg_peer_move_request_encode(&move, out);
        return METHOD_SHARD_MOVE_DROP;
    }
    UNREACHABLE();
}

static void call_done(void *context, const struct rpc_result *result)
{
    struct event *event = context;
    event->error = result->error;
    if (result->error == 0) {
        buf_append_bytes(&event->bytes, result->reply);
    }
    event_post(event);
}

static void do_call(struct mover_runtime *runtime, const struct mover_action *action,
                    uint64_t now_ns)
{
    enum event_kind kind = action->kind == MOVER_CALL ? EVENT_REPLIED : EVENT_STATUS;
    struct event *event = event_begin(runtime, kind, action->id);
    event->verb = action->verb;
    struct buf request = {0};
    const char *method = encode_call(runtime, action, &request);
    instance_id_append(&request, action->from_instance_id);
    if (runtime->options.stamp_request != NULL) {
        runtime->options.stamp_request(runtime->options.context, &request);
    }
    struct rpc_channel *channel = channel_to(runtime, action->address);
    int error = channel == NULL
                    ? ERR_INVALID
                    : rpc_download_start(channel, method, &request, now_ns + action->timeout_ns,
                                         call_done, event, NULL);
    if (error != 0) {
        buf_deinit(&request);
        event->error = error;
        event_post(event);
    }
}

static void carry_out(struct mover_runtime *runtime, uint64_t now_ns)
{
    struct mover_action action;
    while (mover_next(runtime->mover, &action)) {
        switch (action.kind) {
        case MOVER_PROPOSE:
            if (action.ingest) {
                convert_chunk(runtime, &action.payload);
            }
            propose(runtime, event_begin(runtime, EVENT_PROPOSED, action.id), &action.payload);
            break;
        case MOVER_CALL:
        case MOVER_FETCH_STATUS:
            do_call(runtime, &action, now_ns);
            break;
        case MOVER_FETCH_CONFIG:
            do_fetch(runtime, &action, now_ns);
            break;
        case MOVER_UPDATE_MEMBERS:
            do_update(runtime, &action, now_ns);
            break;
        case MOVER_HAND_OVER_JOBS:
        case MOVER_TAKE_SHARD_BACK:
        case MOVER_TELL_MOVED:
            do_change_jobs(runtime, &action, now_ns);
            break;
        }
        mover_action_deinit(&action);
    }
}

/* ---- the thread ------------------------------------------------------------------------------ */

static void replied(struct mover_runtime *runtime, const struct event *event, uint64_t now_ns)
{
    struct mover_reply reply = {.error = event->error};
    struct msg_peer_read_response read;
    struct msg_peer_move_response move;
    bool reads = event->verb == MOVER_READ || event->verb == MOVER_READ_LIVE ||
                 event->verb == MOVER_CHANGES || event->verb == MOVER_HISTORY;
    if (event->error == 0 && reads) {
        reply.error = msg_peer_read_response_decode(buf_view(&event->bytes), &read);
        if (reply.error == 0) {
            reply = (struct mover_reply){
                .error = read.error,
                .leader_address = read.leader_address,
                .rows = read.rows,
                .rows_crc32c = read.rows_crc32c,
                .last_row = read.last_row,
                .end = read.end,
                .to_change = read.to_change,
                .frozen = read.frozen,
                .strained = read.strained,
                .write_bytes_per_s = read.write_bytes_per_s,
                .has_history = read.has_history,
            };
        }
    } else if (event->error == 0) {
        reply.error = msg_peer_move_response_decode(buf_view(&event->bytes), &move);
        if (reply.error == 0) {
            reply = (struct mover_reply){
                .error = move.error,
                .leader_address = move.leader_address,
                .live = move.live,
                .to_change = move.after_change,
                .row_count = move.rows,
                .row_bytes = move.bytes,
                .checksum = move.checksum,
                .sample = move.sample,
                .waited_ms = move.waited_ms,
                .shard_time_ms = move.shard_time_ms,
                .has_history = move.has_history,
            };
        }
    }
    mover_replied(runtime->mover, event->id, &reply, now_ns);
}

static void status_fetched(struct mover_runtime *runtime, const struct event *event)
{
    struct msg_status_response *status = mem_calloc(1, sizeof(*status));
    bool is_valid = event->error == 0 &&
                    msg_status_response_decode(buf_view(&event->bytes), status) == 0 &&
                    status->header.error == 0;
    mover_status_fetched(runtime->mover, event->id, is_valid ? status : NULL);
    msg_status_response_deinit(status);
    free(status);
}

static void feed(struct mover_runtime *runtime, struct event *event, uint64_t now_ns)
{
    while (event != NULL) {
        struct event *next = event->next;
        switch (event->kind) {
        case EVENT_PROPOSED:
            if (event->sst != NULL && event->error == 0 && event->answer == 0) {
                verify_chunk(runtime, blob_view(event->sst));
            }
            mover_proposed(runtime->mover, event->id, event->error, event->answer, now_ns);
            break;
        case EVENT_REPLIED:
            replied(runtime, event, now_ns);
            break;
        case EVENT_FETCHED:
            mover_fetched(runtime->mover, event->id, event->error, buf_view(&event->bytes), now_ns);
            break;
        case EVENT_STATUS:
            status_fetched(runtime, event);
            break;
        case EVENT_UPDATED:
            mover_updated(runtime->mover, event->id, event->error, event->number, now_ns);
            break;
        case EVENT_TICKED:
            runtime->tick_in_flight = false;
            break;
        }
        event_free(event);
        event = next;
    }
}

/* What keeps this group from following the controllers, to whoever looks after it. */
static void tell_attention(struct mover_runtime *runtime)
{
    char text[TEXT_BYTES_MAX];
    mover_attention(runtime->mover, text, sizeof(text));
    if (strcmp(text, runtime->attention) == 0) {
        return;
    }
    (void)snprintf(runtime->attention, sizeof(runtime->attention), "%s", text);
    kv_service_set_attention(runtime->service, text);
    if (text[0] != '\0') {
        log_event(LOG_ERROR, "controllers.not_followed", "text=\"%s\"", text);
    } else {
        log_event(LOG_INFO, "controllers.followed", "group=%" PRIu64, runtime->options.group_id);
    }
}

/* When to look again. */
static uint64_t settle_txns(struct mover_runtime *runtime, struct config_share *newest,
                            uint64_t now_ns)
{
    return newest == NULL
               ? UINT64_MAX
               : txn_settler_tick(runtime->settler, runtime->machine, config_share_get(newest),
                                  node_log_time(runtime->node), now_ns);
}

/* On the leader. Returns when to call it again; the end of a tick wakes the routine. */
static uint64_t tick_clock(struct mover_runtime *runtime, uint64_t now_ns)
{
    if (runtime->tick_in_flight) {
        return UINT64_MAX;
    }
    if (!node_stores_more(runtime->node)) {
        return now_ns + NS_PER_S; /* the remaining disk space is for deletes */
    }
    struct kv_command command;
    struct kv_table *table = kv_machine_table(runtime->machine);
    uint64_t wait_ms = clock_tick_next(&runtime->tick, table, node_log_time(runtime->node),
                                       kv_machine_applied_time_ms(runtime->machine), &command);
    kv_table_unref(table);
    if (wait_ms != 0) {
        return wait_ms == UINT64_MAX ? UINT64_MAX : now_ns + wait_ms * NS_PER_MS;
    }
    struct buf payload = {0};
    kv_command_encode(&command, &payload);
    runtime->tick_in_flight = true;
    propose(runtime, event_begin(runtime, EVENT_TICKED, 0), &payload);
    return UINT64_MAX;
}

/* routine_fn */
static uint64_t run(void *context)
{
    struct mover_runtime *runtime = context;
    pthread_mutex_lock(&runtime->mutex);
    struct event *events = runtime->first;
    runtime->first = NULL;
    runtime->last = &runtime->first;
    bool lost = runtime->lost_leadership;
    bool leader = runtime->leader;
    struct config_share *newest = config_share_ref(runtime->newest);
    struct raft_membership members = runtime->members;
    runtime->lost_leadership = false;
    pthread_mutex_unlock(&runtime->mutex);

    tell_roles(runtime, newest);
    uint64_t now_ns = clock_now_ns(runtime->options.clock);
    if (lost) {
        mover_set_leader(runtime->mover, false);
        runtime->tick = (struct clock_tick){0};
    }
    mover_set_leader(runtime->mover, leader);
    if (newest != NULL) {
        mover_set_newest(runtime->mover, newest);
    }
    mover_set_members(runtime->mover, &members);
    mover_set_clock(runtime->mover, clock_wall_ns(runtime->options.clock) / NS_PER_US);
    mover_set_group(runtime->mover, node_foundation(runtime->node),
                    node_members_level(runtime->node));
    mover_set_log_time(runtime->mover, node_log_time(runtime->node), now_ns);
    mover_set_crowded(runtime->mover, leader && kv_machine_is_crowded(runtime->machine),
                      now_ns);
    mover_set_strained(runtime->mover,
                       strain_look(&runtime->strain, node_waits(runtime->node), now_ns));
    mover_set_full(runtime->mover, leader && !node_stores_more(runtime->node));
    mover_set_ingest_bytes_max(runtime->mover, kv_ingest_bytes_max(runtime->machine));
    mover_set_forgettable(runtime->mover, kv_live_forgettable(runtime->machine, leader));
    struct kv_table *table = kv_machine_table(runtime->machine);
    mover_set_table(runtime->mover, table);
    kv_table_unref(table);
    feed(runtime, events, now_ns);
    mover_tick(runtime->mover, now_ns);
    carry_out(runtime, now_ns);
    tell_attention(runtime);
    uint64_t wake_ns = mover_wake_ns(runtime->mover);
    uint64_t settle_ns = leader ? settle_txns(runtime, newest, now_ns) : UINT64_MAX;
    wake_ns = settle_ns < wake_ns ? settle_ns : wake_ns;
    uint64_t tick_ns = leader ? tick_clock(runtime, now_ns) : UINT64_MAX;
    wake_ns = tick_ns < wake_ns ? tick_ns : wake_ns;
    config_share_unref(newest);
    return wake_ns;
}

/* mover_options.steps */
static uint64_t steps_of(void *context, uint32_t shard)
{
    const struct mover_runtime *runtime = context;
    return kv_live_steps(runtime->machine, shard);
}

/* mover_options.imported */
static uint64_t imported_of(void *context, uint32_t shard)
{
    const struct mover_runtime *runtime = context;
    return change_log_imported(kv_machine_changes(runtime->machine), shard);
}

/* mover_options.outrun */
static void tell_outrun(void *context, uint32_t shard, uint64_t number)
{
    const struct mover_runtime *runtime = context;
    kv_service_set_delay(runtime->service, shard, number, MSG_DELAY_OUTRUN, true);
}

/* ---- life ---- */

int mover_runtime_create(const struct mover_runtime_options *options, struct mover_runtime **out,
                         char *why, size_t why_size)
{
    struct mover_runtime *runtime = mem_calloc(1, sizeof(*runtime));
    runtime->options = *options;
    int error = controller_client_create(options->rpc, options->clock, options->controllers,
                                         options->cluster_id, options->seed, &runtime->controllers,
                                         why, why_size);
    if (error != 0) {
        free(runtime);
        return error;
    }
    controller_client_expect(runtime->controllers, options->controllers_instance_id);
    controller_client_confirm_first(runtime->controllers);
    struct mover_options mover_options = mover_options_default(options->group_id, options->seed);
    if (options->sst_chunk_bytes != 0) {
        mover_options.sst_chunk_bytes = options->sst_chunk_bytes;
    }
    mover_options.steps = steps_of;
    mover_options.imported = MUTANT(watch_history_not_migrated) ? NULL : imported_of;
    mover_options.outrun = tell_outrun;
    mover_options.context = runtime;
    runtime->mover = mover_create(&mover_options);
    runtime->settler =
        txn_settler_create(&(struct txn_settler_options){.cluster_id = options->cluster_id,
                                                         .clock = options->clock,
                                                         .rpc = options->rpc,
                                                         .seed = options->seed,
                                                         .wake = mover_runtime_table_changed,
                                                         .context = runtime});
    runtime->last = &runtime->first;
    pthread_mutex_init(&runtime->mutex, NULL);
    pthread_cond_init(&runtime->answered, NULL);
    *out = runtime;
    return 0;
}

int mover_runtime_start(struct mover_runtime *runtime, struct node *node,
                        struct kv_machine *machine, struct kv_service *service)
{
    runtime->node = node;
    runtime->machine = machine;
    runtime->service = service;
    struct kv_table *table = kv_machine_table(machine);
    if (table->config != NULL && config_share_get(table->config)->foundation != 0) {
        /* More reliable than whichever controllers answered at startup. */
        controller_client_expect(runtime->controllers, config_share_get(table->config)->foundation);
    }
    kv_table_unref(table);
    const struct routine_options routine = {.name = "kv-mover", .run = run, .context = runtime};
    pthread_mutex_lock(&runtime->mutex);
    int error = routine_create(&routine, &runtime->routine);
    wake(runtime);
    pthread_mutex_unlock(&runtime->mutex);
    if (error != 0) {
        return error;
    }
    controller_client_warn(runtime->controllers);
    controller_client_share_checks(runtime->controllers, runtime->options.watch_checks);
    if (runtime->options.roles_heard != NULL) {
        controller_client_want_role_deltas(runtime->controllers, roles_changed);
    }
    return controller_client_watch_latest(runtime->controllers, config_changed, runtime);
}

void mover_runtime_destroy(struct mover_runtime *runtime)
{
    if (runtime == NULL) {
        return;
    }
    if (runtime->routine != NULL) {
        routine_stop(runtime->routine);
    }
    txn_settler_destroy(runtime->settler);
    controller_client_destroy(runtime->controllers);
    for (uint32_t i = 0; i < MOVER_CHANNELS_MAX; i++) {
        if (runtime->channels[i].channel != NULL) {
            rpc_channel_destroy(runtime->channels[i].channel);
        }
    }
    pthread_mutex_lock(&runtime->mutex);
    while (runtime->under_way > 0) {
        pthread_cond_wait(&runtime->answered, &runtime->mutex);
    }
    struct event *event = runtime->first;
    pthread_mutex_unlock(&runtime->mutex);
    while (event != NULL) {
        struct event *next = event->next;
        event_free(event);
        event = next;
    }
    mover_destroy(runtime->mover);
    config_share_unref(runtime->newest);
    buf_deinit(&runtime->roles);
    routine_destroy(runtime->routine);
    pthread_cond_destroy(&runtime->answered);
    pthread_mutex_destroy(&runtime->mutex);
    free(runtime);
}
