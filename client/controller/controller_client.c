/* Calls to the controllers: endpoints, attempts, back-off.
 *
 * Thread: any; client->mutex guards everything and is never held while a callback of the user runs.
 *
 * A call is always in exactly one of: an attempt under way (under_way != NULL), waiting for its
 * timer, or ending (off the list, its `done` about to run). Each attempt ends in exactly one
 * attempt_done, which ends the call or arms the timer:
 *
 *   call_attempt --reply, final--> call_end          call_attempt --refused--> next endpoint (call_attempt)
 *        ^                                                 |  all endpoints were tried
 *        '------------------- call_timer_fired <-----------'  (back-off, growing, jittered)
 *
 * Invariant: maybe_executed is never cleared except by a controller's answer under the same
 * sequence that ends the call. */
#include "client/controller/controller_internal.h"

#include "base/assert.h"
#include "base/backoff.h"
#include "base/flags/flags.h"
#include "base/flags/secrets.h"
#include "base/mutant.h"
#include "client/client_rpc.h"
#include "proto/instance_id.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { DETOURS_MAX = 3 };

static int add_endpoint(struct controller_client *client, const char *address, size_t size)
{
    char copy[ADDRESS_BYTES_MAX];
    if (size >= sizeof(copy)) {
        return ERR_TOO_LARGE;
    }
    memcpy(copy, address, size);
    copy[size] = '\0';
    if (parse_address(copy) != 0) {
        return ERR_INVALID;
    }
    uint32_t slot = client->endpoint_count;
    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        if (strcmp(client->endpoints[i].address, copy) == 0) {
            client->endpoints[i].obsolete = false;
            return 0;
        }
        slot = client->endpoints[i].obsolete && i != client->target ? i : slot;
    }
    if (client->endpoint_count < CONTROLLER_ENDPOINTS_MAX) {
        slot = client->endpoint_count++;
    } else if (slot == client->endpoint_count) {
        return ERR_TOO_LARGE;
    } else if (client->endpoints[slot].channel != NULL) {
        rpc_channel_destroy(client->endpoints[slot].channel);
    }
    client->endpoints[slot] = (struct controller_endpoint){0};
    memcpy(client->endpoints[slot].address, copy, size + 1);
    return 0;
}

/* gRPC keeps reconnecting a failed channel, even to an address that no call will use again. */
static void close_if_failed(struct controller_client *client, uint32_t index)
{
    struct controller_endpoint *endpoint = &client->endpoints[index];
    bool is_kept = !endpoint->has_failed || index == client->target ||
                   (client->watch.state == WATCH_OPEN && client->watch.endpoint == index);
    for (const struct controller_call *call = client->calls; call != NULL && !is_kept;
         call = call->next) {
        is_kept = call->under_way != NULL && call->endpoint == index;
    }
    if (!is_kept) {
        rpc_channel_destroy(endpoint->channel);
        endpoint->channel = NULL;
        endpoint->has_failed = false;
    }
}

void controller__learn_addresses(struct controller_client *client,
                                 const struct msg_response_header *header)
{
    const struct msg_route *route = &header->route;
    for (uint32_t i = 0; i < client->endpoint_count && header->error == 0; i++) {
        close_if_failed(client, i);
    }
    client->detour_count = header->error == 0 ? 0 : client->detour_count;
    if (client->is_group || !header->has_route || route->address_count == 0) {
        return;
    }
    /* A follower may lag, so only the leader's list makes others obsolete. */
    for (uint32_t i = client->given_count; i < client->endpoint_count; i++) {
        client->endpoints[i].obsolete |= header->error == 0 || header->error == ERR_CONFIG_UNKNOWN;
    }
    for (uint32_t i = 0; i < route->address_count; i++) {
        (void)add_endpoint(client, route->addresses[i], strlen(route->addresses[i]));
        for (uint32_t k = 0; k < client->endpoint_count; k++) {
            client->endpoints[k].is_member |=
                strcmp(client->endpoints[k].address, route->addresses[i]) == 0;
        }
    }
}

void controller_client_learn(struct controller_client *client, const char *address)
{
    pthread_mutex_lock(&client->mutex);
    (void)add_endpoint(client, address, strlen(address));
    pthread_mutex_unlock(&client->mutex);
}

void controller_client_silent_address(struct controller_client *client, char out[ADDRESS_BYTES_MAX])
{
    pthread_mutex_lock(&client->mutex);
    memcpy(out, client->silent, ADDRESS_BYTES_MAX);
    pthread_mutex_unlock(&client->mutex);
}

void controller_client_skip(struct controller_client *client)
{
    if (client != NULL) {
        pthread_mutex_lock(&client->mutex);
        (void)controller__redirect(client, client->target, "");
        pthread_mutex_unlock(&client->mutex);
    }
}

static int parse_addresses(struct controller_client *client, const char *addresses, char *why,
                           size_t why_size)
{
    const char *at = addresses;
    if (strchr(addresses, '@') != NULL) {
        (void)snprintf(why, why_size,
                       "a controller address cannot have a user name or password; use host:port");
        return ERR_INVALID;
    }
    for (;;) {
        size_t size = strcspn(at, ",");
        if (client->endpoint_count == CONTROLLER_ADDRESSES_MAX) {
            (void)snprintf(why, why_size, "more than %d controller addresses",
                           CONTROLLER_ADDRESSES_MAX);
            return ERR_INVALID;
        }
        if (size == 0 || add_endpoint(client, at, size) != 0) {
            char one[101];
            (void)snprintf(one, sizeof(one), "%.*s", (int)(size > 100 ? 100 : size), at);
            (void)snprintf(why, why_size,
                           "controller address '%s' is not host:port%s (in '%.120s')",
                           secret_hide(one), address_hint(one), secret_hide(addresses));
            return ERR_INVALID;
        }
        if (at[size] == '\0') {
            return 0;
        }
        at += size + 1;
    }
}

int controller_addresses_check(const char *addresses, char *why, size_t why_size)
{
    struct controller_client *scratch = mem_calloc(1, sizeof(*scratch));
    int error = parse_addresses(scratch, addresses, why, why_size);
    free(scratch);
    return error;
}

int controller_client_create(struct rpc *rpc, const struct clock *clock, const char *addresses,
                             uint64_t cluster_id, uint64_t seed, struct controller_client **out,
                             char *why, size_t why_size)
{
    ASSERT(rpc != NULL);
    ASSERT(addresses != NULL);
    struct controller_client *client = mem_calloc(1, sizeof(*client));
    client->rpc = rpc;
    client->clock = clock;
    client->cluster_id = cluster_id;
    rng_init(&client->rng, seed);
    do {
        client->client_id = rng_next(&client->rng);
    } while (client->client_id == 0);
    client->next_sequence = 1;
    int error = parse_addresses(client, addresses, why, why_size);
    if (error != 0) {
        free(client);
        return error;
    }
    client->target = (uint32_t)rng_below(&client->rng, client->endpoint_count);
    client->given_count = client->endpoint_count;
    client->hinted = UINT32_MAX;
    client->addresses = mem_strdup(addresses);
    ASSERT(pthread_mutex_init(&client->mutex, NULL) == 0);
    ASSERT(pthread_cond_init(&client->idle, NULL) == 0);
    *out = client;
    return 0;
}

void controller_client_fail_on_busy(struct controller_client *client)
{
    client->fails_on_busy = true;
}

void controller_client_next_ids(struct controller_client *client, uint64_t *client_id,
                                uint64_t *sequence)
{
    pthread_mutex_lock(&client->mutex);
    *client_id = client->client_id;
    *sequence = client->next_sequence++;
    pthread_mutex_unlock(&client->mutex);
}

int controller__channel(struct controller_client *client, uint32_t endpoint,
                        struct rpc_channel **out)
{
    struct controller_endpoint *at = &client->endpoints[endpoint];
    if (at->channel == NULL) {
        int error = client->is_group
                        ? rpc_channel_create(client->rpc, at->address, &at->channel)
                        : rpc_channel_create_shared(client->rpc, at->address, &at->channel);
        if (error != 0) {
            at->channel = NULL;
            return error;
        }
    }
    *out = at->channel;
    return 0;
}

bool controller__redirect(struct controller_client *client, uint32_t from, const char *hint)
{
    if (client->target != from) {
        return false;
    }
    uint32_t next = from == client->hinted ? client->after_hint : from + 1;
    if (hint[0] != '\0' && strcmp(hint, client->endpoints[from].address) != 0) {
        /* A full table only loses the hint; the given addresses still go round. */
        if (add_endpoint(client, hint, strlen(hint)) == 0) {
            for (uint32_t i = 0; i < client->endpoint_count; i++) {
                if (strcmp(client->endpoints[i].address, hint) == 0) {
                    client->target = i;
                    client->hinted = i;
                    client->after_hint = next;
                    return true;
                }
            }
        }
    }
    while (client->endpoints[next % client->endpoint_count].obsolete) {
        next++; /* a given address is never obsolete */
    }
    client->target = next % client->endpoint_count;
    client->hinted = UINT32_MAX;
    return false;
}

uint64_t controller__backoff_ns(struct controller_client *client, uint32_t count)
{
    uint64_t limit = backoff_delay(CONTROLLER_BACKOFF_MIN_NS, CONTROLLER_BACKOFF_MAX_NS, count);
    return backoff_jitter(&client->rng, limit);
}

/* ---- one call ---- */

static void call_unlink(struct controller_call *call)
{
    *call->link = call->next;
    if (call->next != NULL) {
        call->next->link = call->link;
    }
}

/* Without the mutex; the call is off the list and no attempt is under way. */
static void call_end(struct controller_call *call, int error, struct bytes reply)
{
    struct controller_client *client = call->client;
    if (call->maybe_executed_out != NULL) {
        *call->maybe_executed_out = call->maybe_executed;
    }
    call->done(call->context, error, call->text, reply);
    if (call->timer != NULL) {
        rpc_timer_destroy(call->timer);
    }
    buf_deinit(&call->request);
    free(call->method);
    free(call);
    pthread_mutex_lock(&client->mutex);
    client->call_count--;
    pthread_cond_broadcast(&client->idle);
    pthread_mutex_unlock(&client->mutex);
}

/* The error of a call whose deadline passed without a final answer, and a sentence about why. */
static int expired_error(struct controller_call *call)
{
    char last[RPC_ERROR_TEXT_BYTES_MAX];
    (void)snprintf(last, sizeof(last), "%.160s", call->text);
    int error = call->maybe_executed && !MUTANT(config_timeout_reported_as_not_executed)
                    ? ERR_TIMEOUT
                    : call->last_error;
    if (!call->maybe_executed && controller__explain_unconfirmed(call)) {
        return ERR_UNAVAILABLE;
    }
    if (error == 0) {
        error = ERR_TIMEOUT;
        (void)snprintf(last, sizeof(last), "no answer");
    }
    /* Which endpoint was tried last is chance, so its error must not hide the others' answers. */
    if (call->follower != NULL &&
        (error == ERR_UNAVAILABLE || error == ERR_NOT_LEADER || error == ERR_TIMEOUT)) {
        (void)snprintf(call->text, sizeof(call->text),
                       "%.60s answers, but no leader does: check that a majority of %.90s is "
                       "running and reachable",
                       call->follower, call->client->addresses);
        return error;
    }
    const char *what = error == ERR_UNAVAILABLE  ? "no server could be reached at"
                       : error == ERR_TIMEOUT    ? "no answer in time from"
                       : error == ERR_NOT_LEADER ? "no leader at"
                       : error == ERR_NO_QUORUM  ? "refused by the leader of"
                                                 : "the request was not accepted by";
    const char *addresses = call->client->addresses;
    size_t size = strlen(addresses);
    const char *why = last[0] != '\0' ? last : err_text(error);
    if (strncmp(why, addresses, size) == 0 && strncmp(why + size, ": ", 2) == 0) {
        why += size + 2; /* it begins with the only one there is */
    }
    /* The reason may end with advice, so the addresses are shortened first. */
    (void)snprintf(call->text, sizeof(call->text), "%s %.*s: %.160s", what,
                   strlen(why) > 120 ? 60 : 100, addresses, why);
    return error;
}

static void call_attempt(struct controller_call *call, uint64_t now_ns);

/* Mutex held; no attempt under way. True when the call is over and was unlinked: the caller ends it
 * after unlocking. */
static bool call_go_on(struct controller_call *call, bool at_once, int *error)
{
    struct controller_client *client = call->client;
    uint64_t now_ns = clock_now_ns(client->clock);
    if (client->closing) {
        *error = ERR_CANCELED;
        call_unlink(call);
        return true;
    }
    if (now_ns >= call->deadline_ns) {
        *error = expired_error(call);
        call_unlink(call);
        return true;
    }
    if (at_once && call->hops < client->endpoint_count + 1) {
        call->hops++;
        call_attempt(call, now_ns);
        if (call->under_way != NULL) {
            return false;
        }
    }
    uint64_t wake_ns = now_ns + controller__backoff_ns(client, call->backoffs++);
    call->hops = 0;
    rpc_timer_set(call->timer, wake_ns < call->deadline_ns ? wake_ns : call->deadline_ns);
    return false;
}

static void call_timer_fired(void *context)
{
    struct controller_call *call = context;
    struct controller_client *client = call->client;
    int error = 0;
    pthread_mutex_lock(&client->mutex);
    bool over = call->under_way == NULL && call_go_on(call, true, &error);
    pthread_mutex_unlock(&client->mutex);
    if (over) {
        call_end(call, error, BYTES_EMPTY);
    }
}

enum verdict { VERDICT_FINAL, VERDICT_NEXT, VERDICT_BACK_OFF };

/* A server of another cluster or group has not executed the request, and its hints are worthless. */
static enum verdict judge_foreign(struct controller_call *call)
{
    struct controller_client *client = call->client;
    if (controller__note_foreign(client, call->endpoint, call->instance_id) &&
        !call->maybe_executed) {
        call->last_error = ERR_WRONG_CLUSTER;
        return VERDICT_FINAL;
    }
    call->last_error = ERR_UNAVAILABLE;
    (void)snprintf(call->text, sizeof(call->text), "%s: it belongs to another cluster or group",
                   client->endpoints[call->endpoint].address);
    (void)controller__redirect(client, call->endpoint, "");
    return VERDICT_NEXT;
}

/* What a controller's own answer means for the call. */
static enum verdict judge_answer(struct controller_call *call, struct bytes reply)
{
    struct controller_client *client = call->client;
    struct msg_admin_response answer; /* every response has the header in the same place */
    int error = msg_admin_response_decode(reply, &answer);
    if (error != 0) {
        call->last_error = ERR_PROTOCOL;
        (void)snprintf(call->text, sizeof(call->text), "malformed answer from %s",
                       client->endpoints[call->endpoint].address);
        call->maybe_executed = true;
        (void)controller__redirect(client, call->endpoint, "");
        return VERDICT_NEXT;
    }
    call->last_error = answer.header.error;
    (void)snprintf(call->text, sizeof(call->text), "%s", answer.header.message);
    if (answer.header.error == ERR_WRONG_CLUSTER) {
        return judge_foreign(call);
    }
    controller__note_own(client);
    controller__learn_addresses(client, &answer.header);
    if (answer.header.error == 0) {
        client->unconfirmed = false; /* it serves this client, but hides its status from it */
    }
    switch (answer.header.error) {
    case ERR_NOT_LEADER:
        call->follower = client->endpoints[call->endpoint].address;
        (void)controller__redirect(client, call->endpoint, answer.header.route.leader_address);
        return VERDICT_NEXT;
    case ERR_LEADER_LOST:
    case ERR_TIMEOUT:
        call->maybe_executed = true;
        (void)controller__redirect(client, call->endpoint, answer.header.route.leader_address);
        return VERDICT_NEXT;
    case ERR_NO_QUORUM: /* a leader's word, who may soon hear more of its members */
        (void)snprintf(call->text, sizeof(call->text),
                       "too few of the remaining members are reachable for a quorum; start them "
                       "first");
        return VERDICT_BACK_OFF;
    case ERR_SHUTDOWN:
        (void)controller__redirect(client, call->endpoint, answer.header.route.leader_address);
        return VERDICT_NEXT;
    case ERR_BUSY:
        return client->fails_on_busy ? VERDICT_FINAL : VERDICT_BACK_OFF;
    case ERR_SESSIONS_FULL:
    case ERR_MEMBERSHIP_BUSY: /* perhaps with what an earlier attempt has asked for */
        return VERDICT_BACK_OFF;
    default:
        return VERDICT_FINAL;
    }
}

/* After a timeout, the next address may be a node, which would redirect to the same silent leader. A
 * controller learns of a successor first. The limit gives the other addresses their turn. */
static void ask_a_member(struct controller_client *client, uint32_t silent)
{
    memcpy(client->silent, client->endpoints[silent].address, ADDRESS_BYTES_MAX);
    if (client->target != silent || client->detour_count == DETOURS_MAX) {
        return;
    }
    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        const struct controller_endpoint *endpoint = &client->endpoints[i];
        if (endpoint->is_member && !endpoint->has_failed && !endpoint->obsolete) {
            client->after_hint = silent == client->hinted ? client->after_hint : silent + 1;
            client->target = client->hinted = i;
            client->detour_count++;
            return;
        }
    }
}

/* The deadline can cut a retry short, which must not hide that its server was unreachable before.
 * This holds only for a query, because a change may have been executed. */
static bool is_interrupted_retry(const struct controller_call *call, int error)
{
    return error == ERR_TIMEOUT && call->last_error == ERR_UNAVAILABLE &&
           call->client->endpoints[call->endpoint].state == ENDPOINT_DOWN &&
           clock_now_ns(call->client->clock) >= call->deadline_ns &&
           strcmp(call->method, METHOD_CONTROLLER_QUERY) == 0;
}

/* What a failed transport means. */
static enum verdict judge_failure(struct controller_call *call, const struct rpc_result *result)
{
    struct controller_client *client = call->client;
    if (is_interrupted_retry(call, result->error)) {
        return VERDICT_NEXT;
    }
    (void)snprintf(
        call->text, sizeof(call->text), "%s: %.200s", client->endpoints[call->endpoint].address,
        result->text != NULL && result->text[0] != '\0' ? client__plain_text(result->text)
                                                        : err_text(result->error));
    call->last_error = result->error;
    if (result->error == ERR_WRONG_CLUSTER) {
        return judge_foreign(call);
    }
    call->timeouts += result->error == ERR_TIMEOUT ? 1 : 0;
    if (result->error == ERR_UNSUPPORTED || result->error == ERR_TOO_LARGE ||
        result->error == ERR_INVALID || result->error == ERR_DENIED) {
        return VERDICT_FINAL; /* refused as it is: the same everywhere */
    }
    if (result->error == ERR_BUSY) {
        return VERDICT_BACK_OFF;
    }
    client->endpoints[call->endpoint].state = ENDPOINT_DOWN;
    client->endpoints[call->endpoint].has_failed = true;
    if (!result->not_sent && result->error != ERR_SHUTDOWN) {
        call->maybe_executed = true;
    } else {
        call->last_error = ERR_UNAVAILABLE;
    }
    if (result->error == ERR_TIMEOUT) {
        ask_a_member(client, call->endpoint);
    }
    (void)controller__redirect(client, call->endpoint, "");
    return VERDICT_NEXT;
}

/* A probe executes nothing. If the endpoint refuses it, the request itself is sent, so that the
 * caller gets the refusal of what it asked for. */
static enum verdict judge_probe(struct controller_call *call, const struct rpc_result *result)
{
    int error = result->error == 0 ? controller__note_probe(call, result->reply) : result->error;
    if (error == 0 || error == ERR_DENIED || error == ERR_UNSUPPORTED) {
        call->skips_probe = error != 0;
        call->hops = error == 0 ? 0 : call->hops;
        return VERDICT_NEXT;
    }
    if (result->error != 0) {
        struct rpc_result harmless = *result;
        harmless.not_sent = true;
        return judge_failure(call, &harmless);
    }
    if (error == ERR_WRONG_CLUSTER) {
        return judge_foreign(call);
    }
    call->last_error = error;
    (void)controller__redirect(call->client, call->endpoint, "");
    return VERDICT_NEXT;
}

static void attempt_done(void *context, const struct rpc_result *result)
{
    struct controller_call *call = context;
    struct controller_client *client = call->client;
    pthread_mutex_lock(&client->mutex);
    ASSERT(call->under_way != NULL);
    rpc_request_unref(call->under_way);
    call->under_way = NULL;
    enum verdict verdict = call->probing        ? judge_probe(call, result)
                           : result->error == 0 ? judge_answer(call, result->reply)
                                                : judge_failure(call, result);
    int error = call->last_error;
    bool over = true;
    if (verdict == VERDICT_FINAL) {
        call_unlink(call);
    } else {
        over = call_go_on(call, verdict == VERDICT_NEXT, &error);
    }
    pthread_mutex_unlock(&client->mutex);
    if (over) {
        call_end(call, error, verdict == VERDICT_FINAL ? result->reply : BYTES_EMPTY);
    }
}

/* Mutex held, so that attempt_done, which may already run on another thread, waits until under_way
 * is set. */
static void call_attempt(struct controller_call *call, uint64_t now_ns)
{
    struct controller_client *client = call->client;
    struct rpc_channel *channel;
    call->probing = client->unconfirmed && !(call->skips_probe && call->endpoint == client->target);
    call->skips_probe = false;
    call->endpoint = client->target;
    int error = controller__channel(client, call->endpoint, &channel);
    if (error == 0) {
        uint32_t doublings = call->timeouts / client->endpoint_count;
        doublings =
            doublings < CONTROLLER_ATTEMPT_DOUBLINGS ? doublings : CONTROLLER_ATTEMPT_DOUBLINGS;
        uint64_t attempt_ns = now_ns + (CONTROLLER_ATTEMPT_NS << doublings) +
                              call->request.size * CONTROLLER_ATTEMPT_NS_A_BYTE;
        struct buf copy;
        buf_init(&copy);
        if (call->probing) {
            controller__encode_probe(client, &copy);
        } else {
            buf_append_bytes(&copy, buf_view(&call->request));
        }
        call->instance_id = client->instance_id;
        instance_id_append(&copy, call->instance_id);
        const char *method = call->probing ? METHOD_ADMIN_STATUS : call->method;
        bool returns_rows = strcmp(method, METHOD_KV_SCAN) == 0;
        error = (returns_rows ? rpc_download_start : rpc_call_start)(
            channel, method, &copy, attempt_ns < call->deadline_ns ? attempt_ns : call->deadline_ns,
            attempt_done, call, &call->under_way);
        if (error != 0) {
            call->under_way = NULL;
            buf_deinit(&copy);
        }
    }
    if (error != 0) {
        call->last_error = ERR_UNAVAILABLE;
        (void)snprintf(call->text, sizeof(call->text), "%s: %s",
                       client->endpoints[call->endpoint].address, err_text(error));
        (void)controller__redirect(client, call->endpoint, "");
    }
}

int controller_client_call(struct controller_client *client, const char *method,
                           struct buf *request, uint64_t deadline_ns, controller_done_fn done,
                           void *context)
{
    return controller_client_call_tracked(client, method, request, deadline_ns, done, context,
                                          NULL);
}

int controller_client_call_tracked(struct controller_client *client, const char *method,
                                   struct buf *request, uint64_t deadline_ns,
                                   controller_done_fn done, void *context, bool *maybe_executed)
{
    struct controller_call *call = mem_calloc(1, sizeof(*call));
    call->maybe_executed_out = maybe_executed;
    call->client = client;
    call->method = mem_strdup(method);
    call->deadline_ns = deadline_ns;
    call->done = done;
    call->context = context;
    call->timer = rpc_timer_create(client->rpc, call_timer_fired, call);
    pthread_mutex_lock(&client->mutex);
    /* The concurrent scans of one client each have up to eight calls to a group. */
    uint32_t calls_max = client->is_group ? 16 * CONTROLLER_CALLS_MAX : CONTROLLER_CALLS_MAX;
    int error = client->closing ? ERR_SHUTDOWN : client->call_count >= calls_max ? ERR_BUSY : 0;
    if (error == 0) {
        call->request = *request;
        *request = (struct buf){0};
        call->next = client->calls;
        call->link = &client->calls;
        if (call->next != NULL) {
            call->next->link = &call->next;
        }
        client->calls = call;
        client->call_count++;
        call->hops = 1;
        call_attempt(call, clock_now_ns(client->clock));
        if (call->under_way == NULL) {
            rpc_timer_set(call->timer, 0); /* `done` never runs inside this function */
        }
    }
    pthread_mutex_unlock(&client->mutex);
    if (error != 0) {
        rpc_timer_destroy(call->timer);
        free(call->method);
        free(call);
    }
    return error;
}

void controller_client_expire(struct controller_client *client, const void *context)
{
    pthread_mutex_lock(&client->mutex);
    for (struct controller_call *call = client->calls; call != NULL; call = call->next) {
        if (call->context != context) {
            continue;
        }
        call->deadline_ns = 0;
        if (call->under_way != NULL) {
            rpc_request_cancel(call->under_way);
        } else {
            rpc_timer_set(call->timer, 0);
        }
    }
    pthread_mutex_unlock(&client->mutex);
}

struct call_waiter {
    sem_t done;
    int error;
    struct buf *reply;
    char *text;
    size_t text_size;
};

static void waiter_done(void *context, int error, const char *text, struct bytes reply)
{
    struct call_waiter *waiter = context;
    waiter->error = error;
    buf_append_bytes(waiter->reply, reply);
    if (waiter->text != NULL && waiter->text_size > 0) {
        (void)snprintf(waiter->text, waiter->text_size, "%s", text);
    }
    (void)sem_post(&waiter->done);
}

int controller_client_call_wait(struct controller_client *client, const char *method,
                                struct buf *request, uint64_t deadline_ns, struct buf *reply,
                                char *text, size_t text_size)
{
    struct call_waiter waiter = {.reply = reply, .text = text, .text_size = text_size};
    ASSERT(sem_init(&waiter.done, 0, 0) == 0);
    int error = controller_client_call(client, method, request, deadline_ns, waiter_done, &waiter);
    if (error == 0) {
        while (sem_wait(&waiter.done) != 0) {
            /* EINTR: a signal; the call still ends by its deadline. */
        }
        error = waiter.error;
    }
    (void)sem_destroy(&waiter.done);
    return error;
}

/* Mutex held. */
static bool is_busy(const struct controller_client *client)
{
    return client->call_count > 0 || client->watch.state != WATCH_OFF || client->watch.checking;
}

bool controller_client_is_idle(struct controller_client *client)
{
    pthread_mutex_lock(&client->mutex);
    bool idle = !is_busy(client);
    pthread_mutex_unlock(&client->mutex);
    return idle;
}

void controller_client_destroy(struct controller_client *client)
{
    if (client == NULL) {
        return;
    }
    pthread_mutex_lock(&client->mutex);
    client->closing = true;
    for (struct controller_call *call = client->calls; call != NULL; call = call->next) {
        if (call->under_way != NULL) {
            rpc_request_cancel(call->under_way);
        } else {
            rpc_timer_set(call->timer, 0);
        }
    }
    controller__watch_close(client);
    while (is_busy(client)) {
        pthread_cond_wait(&client->idle, &client->mutex);
    }
    pthread_mutex_unlock(&client->mutex);
    if (client->watch.timer != NULL) {
        rpc_timer_destroy(client->watch.timer);
    }
    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        if (client->endpoints[i].channel != NULL) {
            rpc_channel_destroy(client->endpoints[i].channel);
        }
    }
    pthread_cond_destroy(&client->idle);
    pthread_mutex_destroy(&client->mutex);
    free(client->addresses);
    free(client);
}
