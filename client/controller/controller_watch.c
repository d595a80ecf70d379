/* The config watch: one bidi stream to a controller, opened again wherever it breaks.
 *
 *   OFF --controller_client_watch--> WAITING --timer: open_stream--> OPEN --closed: stream_closed--> WAITING
 *    ^                                                                |  timer: start_check (still OPEN)
 *    '------------------ closing: watch_close, stream_closed ---------'
 *
 * Thread: rpc callbacks; client->mutex guards the watch. At most one stream is open at a time, and
 * its callbacks come one at a time, so `changed` is never run twice at once and numbers only grow.
 *
 * A controller that is cut off from its peers keeps a stream open and says nothing. So a silent
 * stream is checked: a linearizable query goes to the leader, and when it knows a newer config the
 * stream is cancelled and opened there. */
#include "client/controller/controller_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "client/client_rpc.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/ranges/route_update.h"
#include "proto/roles/wire.h"
#include <stdio.h>

#define UNCONFIRMED_POLL_NS (20 * NS_PER_MS)
#define UNCONFIRMED_WARN_NS (30 * NS_PER_S)
#define CHECK_GRACE_NS      (500 * NS_PER_MS) /* for another client's check to end */
enum { DENIALS_FINAL = 5 }; /* a single controller may have stale rules */

static void wait_and_reopen(struct controller_client *client)
{
    struct controller_watch *watch = &client->watch;
    uint64_t now_ns = clock_now_ns(client->clock);
    /* The first breaks are most likely a leader that went: somebody else is there at once. */
    uint64_t delay_ns = watch->failures == 0 ? 0 : controller__backoff_ns(client, watch->failures);
    watch->state = WATCH_WAITING;
    rpc_timer_set(watch->timer, now_ns + delay_ns);
}

/* Of controllers that were founded anew since the last config came: their numbers say nothing about
 * ours. */
static bool is_of_others(const struct controller_watch *watch, struct msg_known_config config)
{
    return watch->foundation != 0 && config.instance_id != 0 &&
           watch->foundation != config.instance_id;
}

/* Takes note of a config; true when it is to be told. */
static bool accept_config(struct controller_client *client, struct msg_known_config config)
{
    struct controller_watch *watch = &client->watch;
    bool wanted;
    pthread_mutex_lock(&client->mutex);
    if (watch->latest_only) {
        wanted = config.number >= watch->next || is_of_others(watch, config);
    } else {
        wanted = config.number == watch->next;
    }
    wanted = wanted && !client->closing;
    if (wanted) {
        watch->next = config.number + 1;
        watch->foundation = config.instance_id != 0 ? config.instance_id : watch->foundation;
        watch->progressed = true;
        watch->failures = 0;
    }
    pthread_mutex_unlock(&client->mutex);
    return wanted;
}

static void take_update(struct controller_client *client, struct bytes bytes)
{
    struct route_update update;
    if (route_update_decode(bytes, &update) == 0 &&
        accept_config(client, (struct msg_known_config){update.number, update.instance_id})) {
        client->watch.updated(client->watch.context, bytes);
    }
    route_update_deinit(&update);
}

/* The same for users and roles. */
static bool accept_roles(struct controller_client *client, struct bytes roles)
{
    struct controller_watch *watch = &client->watch;
    pthread_mutex_lock(&client->mutex);
    bool wanted = watch->roles_changed != NULL && !client->closing;
    if (wanted) {
        watch->roles_version = roles_message_version(roles);
        watch->progressed = true;
        watch->failures = 0;
    }
    pthread_mutex_unlock(&client->mutex);
    return wanted;
}

static bool stream_message(void *context, struct rpc_stream *stream, struct bytes message,
                           struct blob *owner)
{
    struct controller_client *client = context;
    struct controller_watch *watch = &client->watch;
    (void)owner;
    struct msg_watch_response response = {0};
    int error = msg_watch_response_decode(message, &response);
    pthread_mutex_lock(&client->mutex);
    watch->heard_ns = clock_now_ns(client->clock);
    bool skipped = error == 0 && response.config != NULL && !watch->latest_only &&
                   response.config->number > watch->next;
    watch->refusal = response.header.error;
    watch->denials = 0;
    if (error == 0 && response.header.error == ERR_WRONG_CLUSTER) {
        (void)controller__note_foreign(client, watch->endpoint, watch->instance_id);
    } else if (error == 0) {
        controller__note_own(client);
        controller__learn_addresses(client, &response.header);
    }
    if (error == 0 && response.config != NULL) {
        controller__set_instance(client, response.config->foundation);
    }
    if (error == 0 && response.header.error != 0) {
        (void)controller__redirect(client, watch->endpoint, response.header.route.leader_address);
    }
    pthread_mutex_unlock(&client->mutex);
    if (error != 0 || response.header.error != 0 || skipped) {
        LOG_DBG("watch.refused", "error=%s", err_name(error != 0 ? error : response.header.error));
        rpc_stream_cancel(stream);
    } else if (response.config != NULL &&
               accept_config(client, (struct msg_known_config){response.config->number,
                                                               response.config->foundation})) {
        watch->changed(watch->context, response.config);
    } else if (response.update.size > 0 && watch->updated != NULL) {
        take_update(client, response.update);
    } else if (response.roles.size > 0 && accept_roles(client, response.roles)) {
        watch->roles_changed(watch->context, response.roles);
    }
    msg_watch_response_deinit(&response);
    return true;
}

/* Mutex held. Rarer and rarer, while it goes on; the first few are a leader that went. */
static void warn(const struct controller_client *client, int error, const char *text)
{
    const struct controller_watch *watch = &client->watch;
    bool due = watch->failures >= 8 && (watch->failures & (watch->failures - 1)) == 0;
    if (watch->warns && due && !client->closing) {
        log_event(LOG_WARN, "controllers.no_config",
                  "address=%s error=%s text=\"%.200s\" attempts=%u",
                  client->endpoints[watch->endpoint].address,
                  err_name(watch->refusal != 0 ? watch->refusal : error),
                  watch->refusal != 0 ? err_text(watch->refusal) : client__plain_text(text),
                  watch->failures);
    }
}

static void stream_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    struct controller_client *client = context;
    struct controller_watch *watch = &client->watch;
    pthread_mutex_lock(&client->mutex);
    ASSERT(watch->state == WATCH_OPEN);
    LOG_DBG("watch.closed", "address=%s error=%s text=\"%s\"",
            client->endpoints[watch->endpoint].address, err_name(error), text);
    watch->stream = NULL;
    if (error == ERR_DENIED) {
        watch->denials++;
        (void)snprintf(watch->denial, sizeof(watch->denial), "%s", text);
    }
    if (!watch->progressed && watch->refusal == 0) {
        client->endpoints[watch->endpoint].state = ENDPOINT_DOWN;
        client->endpoints[watch->endpoint].has_failed = true;
    }
    if (!watch->progressed) {
        watch->failures++;
        warn(client, error, text);
    }
    (void)controller__redirect(client, watch->endpoint, "");
    if (client->closing) {
        watch->state = WATCH_OFF;
        pthread_cond_broadcast(&client->idle);
    } else {
        wait_and_reopen(client);
    }
    pthread_mutex_unlock(&client->mutex);
    rpc_stream_unref(stream);
}

static const struct rpc_stream_events watch_events = {
    .message = stream_message,
    .closed = stream_closed,
};

/* Mutex held, so that no event of the new stream is handled before it is all set. */
static void open_stream(struct controller_client *client)
{
    struct controller_watch *watch = &client->watch;
    struct rpc_channel *channel;
    watch->endpoint = client->target;
    watch->progressed = false;
    watch->refusal = 0;
    int error = controller__channel(client, watch->endpoint, &channel);
    if (error == 0) {
        error = rpc_stream_open(channel, METHOD_CONTROLLER_WATCH, &watch_events, client,
                                RPC_MESSAGE_BYTES_MAX, &watch->stream);
    }
    if (error != 0) {
        watch->stream = NULL;
        watch->failures++;
        (void)controller__redirect(client, watch->endpoint, "");
        wait_and_reopen(client);
        return;
    }
    watch->state = WATCH_OPEN;
    watch->heard_ns = clock_now_ns(client->clock);
    /* The newest comes in any case, however low its number: the controllers may be others by now. */
    watch->instance_id = client->instance_id;
    struct msg_watch_request request = {.cluster_id = client->cluster_id,
                                        .instance_id = watch->instance_id,
                                        .from_number = watch->latest_only ? 0 : watch->next,
                                        .latest_only = watch->latest_only,
                                        .with_roles = watch->roles_changed != NULL,
                                        .with_credentials = watch->roles_changed != NULL,
                                        .with_rotations = watch->roles_changed != NULL,
                                        .with_quotas = watch->roles_changed != NULL};
    if (watch->updated != NULL) {
        request.with_updates = true;
        request.known = watch->next > 0
                            ? (struct msg_known_config){watch->next - 1, watch->foundation}
                            : (struct msg_known_config){watch->first_number, watch->foundation};
    }
    struct buf message;
    buf_init(&message);
    if (request.with_roles) {
        request.roles_reader = watch->wants_deltas ? ROLES_READER_DELTAS : ROLES_READER_LARGE;
    }
    msg_watch_request_encode(&request, &message);
    if (rpc_stream_send(watch->stream, &message) != 0) {
        rpc_stream_cancel(watch->stream); /* stream_closed opens the next */
    }
    buf_deinit(&message);
    rpc_timer_set(watch->timer, watch->heard_ns + CONTROLLER_WATCH_CHECK_NS);
}

static struct watch_position position_of(const struct controller_client *client)
{
    const struct controller_watch *watch = &client->watch;
    return (struct watch_position){
        .client_id = client->client_id,
        .instance_id = client->instance_id,
        .next_number = watch->next,
        .roles_version = watch->roles_changed != NULL ? watch->roles_version : UINT64_MAX};
}

static void check_done(void *context, int error, const char *text, struct bytes reply)
{
    struct controller_client *client = context;
    struct controller_watch *watch = &client->watch;
    struct msg_query_response response = {0};
    /* That there is no such config yet is an answer, too. */
    bool answered = (error == 0 || error == ERR_CONFIG_UNKNOWN) &&
                    msg_query_response_decode(reply, &response) == 0;
    pthread_mutex_lock(&client->mutex);
    watch->checking = false;
    if (client->unconfirmed && watch->warns && !client->closing &&
        log_rate_limit(&watch->warned_ns, clock_now_ns(client->clock), UNCONFIRMED_WARN_NS)) {
        log_event(LOG_WARN, "controllers.no_config", "address=%.200s error=%s text=\"%s\"",
                  client->addresses, err_name(error), text);
    }
    if (client->unconfirmed && watch->state == WATCH_WAITING && !client->closing) {
        rpc_timer_set(watch->timer, clock_now_ns(client->clock) + CONTROLLER_BACKOFF_MAX_NS / 4);
    }
    bool newer = answered && response.config != NULL && response.config->number >= watch->next;
    newer = newer || error == ERR_NOT_FOUND; /* the next config is already truncated */
    newer = newer || (answered && watch->roles_changed != NULL &&
                      response.roles_version > watch->roles_version);
    if (answered && error == ERR_CONFIG_UNKNOWN && watch->checks != NULL) {
        watch->checked.roles_version = response.roles_version;
        watch_checks_note(watch->checks, &watch->checked, clock_now_ns(client->clock));
    }
    if (watch->state == WATCH_OPEN && !client->closing) {
        if (newer && watch->endpoint != client->target) {
            rpc_stream_cancel(watch->stream);
        } else if (newer &&
                   clock_now_ns(client->clock) - watch->heard_ns >= 2 * CONTROLLER_WATCH_CHECK_NS) {
            rpc_stream_cancel(watch->stream); /* even the leader's stream may be stuck */
        } else {
            rpc_timer_set(watch->timer, clock_now_ns(client->clock) + CONTROLLER_WATCH_CHECK_NS);
        }
    }
    pthread_cond_broadcast(&client->idle);
    pthread_mutex_unlock(&client->mutex);
    msg_query_response_deinit(&response);
}

static void start_check(struct controller_client *client)
{
    struct controller_watch *watch = &client->watch;
    uint64_t now_ns = clock_now_ns(client->clock);
    /* Mostly there is none: a few bytes, where the newest may be a large table. */
    struct msg_query_request query = {.header = {.cluster_id = client->cluster_id},
                                      .number = watch->next};
    struct buf request;
    buf_init(&request);
    msg_query_request_encode(&query, &request);
    watch->checking = true;
    watch->checked = position_of(client);
    pthread_mutex_unlock(&client->mutex);
    int error = controller_client_call(client, METHOD_CONTROLLER_QUERY, &request,
                                       now_ns + CONTROLLER_WATCH_CHECK_NS, check_done, client);
    pthread_mutex_lock(&client->mutex);
    if (error != 0) {
        watch->checking = false;
        if (watch->state == WATCH_OPEN) {
            rpc_timer_set(watch->timer, now_ns + CONTROLLER_WATCH_CHECK_NS);
        }
        pthread_cond_broadcast(&client->idle);
        buf_deinit(&request);
    }
}

/* When to look again instead of checking now; 0: the check is needed. */
static uint64_t covered_until_ns(const struct controller_client *client)
{
    const struct watch_position position = position_of(client);
    uint64_t checked_ns =
        client->watch.checks != NULL ? watch_checks_find(client->watch.checks, &position) : 0;
    uint64_t until_ns = checked_ns + CONTROLLER_WATCH_CHECK_NS + CHECK_GRACE_NS;
    return checked_ns != 0 && clock_now_ns(client->clock) < until_ns ? until_ns : 0;
}

static void watch_timer_fired(void *context)
{
    struct controller_client *client = context;
    struct controller_watch *watch = &client->watch;
    pthread_mutex_lock(&client->mutex);
    if (watch->state == WATCH_WAITING) {
        if (client->closing) {
            watch->state = WATCH_OFF;
            pthread_cond_broadcast(&client->idle);
        } else if (client->unconfirmed) {
            /* The check's call probes the addresses until a cluster is confirmed. */
            rpc_timer_set(watch->timer, clock_now_ns(client->clock) + UNCONFIRMED_POLL_NS);
            if (!watch->checking) {
                start_check(client);
            }
        } else {
            open_stream(client);
        }
    } else if (watch->state == WATCH_OPEN && !client->closing && !watch->checking) {
        uint64_t due_ns = watch->heard_ns + CONTROLLER_WATCH_CHECK_NS;
        uint64_t covered_ns = covered_until_ns(client);
        if (clock_now_ns(client->clock) < due_ns) {
            rpc_timer_set(watch->timer, due_ns);
        } else if (controller__look_again(client)) {
            rpc_stream_cancel(watch->stream);
        } else if (covered_ns != 0) {
            rpc_timer_set(watch->timer, covered_ns);
        } else {
            start_check(client);
        }
    }
    pthread_mutex_unlock(&client->mutex);
}

void controller__watch_close(struct controller_client *client)
{
    struct controller_watch *watch = &client->watch;
    switch (watch->state) {
    case WATCH_OFF:
        break;
    case WATCH_WAITING:
        rpc_timer_set(watch->timer, 0);
        break;
    case WATCH_OPEN:
        rpc_stream_cancel(watch->stream);
        break;
    }
}

void controller_client_want_updates(struct controller_client *client, const struct config *known,
                                    controller_update_fn updated)
{
    pthread_mutex_lock(&client->mutex);
    client->watch.updated = updated;
    if (known != NULL) {
        client->watch.first_number = known->number;
        client->watch.foundation = known->foundation;
    }
    pthread_mutex_unlock(&client->mutex);
}

void controller_client_want_roles(struct controller_client *client, controller_roles_fn changed)
{
    pthread_mutex_lock(&client->mutex);
    client->watch.roles_changed = changed;
    pthread_mutex_unlock(&client->mutex);
}

void controller_client_want_role_deltas(struct controller_client *client,
                                        controller_roles_fn changed)
{
    pthread_mutex_lock(&client->mutex);
    client->watch.roles_changed = changed;
    client->watch.wants_deltas = true;
    pthread_mutex_unlock(&client->mutex);
}

bool controller_client_is_denied(struct controller_client *client, char *why, size_t why_size)
{
    pthread_mutex_lock(&client->mutex);
    bool denied = client->watch.denials >= DENIALS_FINAL;
    (void)snprintf(why, why_size, "%s", client->watch.denial);
    pthread_mutex_unlock(&client->mutex);
    return denied;
}

void controller_client_share_checks(struct controller_client *client, struct watch_checks *checks)
{
    pthread_mutex_lock(&client->mutex);
    client->watch.checks = checks;
    pthread_mutex_unlock(&client->mutex);
}

void controller_client_warn(struct controller_client *client)
{
    pthread_mutex_lock(&client->mutex);
    client->watch.warns = true;
    pthread_mutex_unlock(&client->mutex);
}

static int start_watch(struct controller_client *client, bool latest_only, uint64_t from_number,
                       controller_config_fn changed, void *context)
{
    struct controller_watch *watch = &client->watch;
    struct rpc_timer *timer = rpc_timer_create(client->rpc, watch_timer_fired, client);
    pthread_mutex_lock(&client->mutex);
    int error = client->closing ? ERR_SHUTDOWN : watch->timer != NULL ? ERR_EXISTS : 0;
    if (error == 0) {
        watch->timer = timer;
        watch->latest_only = latest_only;
        watch->next = from_number;
        watch->changed = changed;
        watch->context = context;
        wait_and_reopen(client);
    }
    pthread_mutex_unlock(&client->mutex);
    if (error != 0) {
        rpc_timer_destroy(timer);
    }
    return error;
}

int controller_client_watch(struct controller_client *client, uint64_t from_number,
                            controller_config_fn changed, void *context)
{
    return start_watch(client, false, from_number, changed, context);
}

int controller_client_watch_latest(struct controller_client *client, controller_config_fn changed,
                                   void *context)
{
    return start_watch(client, true, 0, changed, context);
}
