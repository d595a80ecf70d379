/* libshardkv: drives the router (client/router/router.h) over gRPC. Life of a client, and the rounds in
 * which everything the router wants is done.
 *
 * Threads. Commands enter on the user's threads; answers, lost connections, configs and timers on
 * rpc's. Whoever changed the router pumps afterwards on its own thread, so a command leaves without
 * a hand-over. `undelivered` counts from a command's acceptance to the return of its callback;
 * skv_close waits for zero. */
#include "client/client_internal.h"

#include "base/assert.h"
#include "base/rng.h"
#include "base/rpc/bundle/bundle.h"
#include "base/threads/condition.h"
#include "client/batching.h"
#include "client/caller.h"
#include "client/embedded.h"
#include "client/settings/login_check.h"
#include "client/settings/open.h"
#include "client/settings/settings.h"
#include "client/transaction/homes.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static_assert(SKV_KEY_BYTES_MAX == KEY_BYTES_MAX, "one limit, said twice");
static_assert(SKV_VALUE_BYTES_MAX == VALUE_BYTES_MAX, "one limit, said twice");
static_assert((uint64_t)SKV_TTL_MS_MAX == TTL_MS_MAX, "one limit, said twice");
static_assert((int)SKV_DONE == (int)OUTCOME_DONE && (int)SKV_NOT_DONE == (int)OUTCOME_NOT_DONE &&
                  (int)SKV_UNKNOWN == (int)OUTCOME_UNKNOWN,
              "outcomes are passed through");
#define PUBLIC_OPERATION(NAME, number, word, Method, access, arguments, level, others, help, more) \
    static_assert((int)SKV_##NAME == (int)OP_##NAME, "operations are passed through");
OPERATIONS(PUBLIC_OPERATION)
OPERATIONS_ON_MANY(PUBLIC_OPERATION)

#define NO_CONFIG ((struct msg_known_config){0})

enum { ROUND_BATCHES_MAX = 8, ROUND_COMPLETIONS_MAX = 128 };
/* For this many rounds, callbacks run before a batch is sent, so that their commands join it. */
enum { CALLBACKS_FIRST_ROUNDS = 4 };

/* What one round took out of the router, to be done without the mutex. */
struct round {
    struct router_batch batches[ROUND_BATCHES_MAX];
    struct rpc_stream *streams[ROUND_BATCHES_MAX];
    uint32_t batch_count;
    struct router_completion completions[ROUND_COMPLETIONS_MAX];
    uint32_t completion_count;
    bool query;
};

struct started {
    skv_done_fn done;
    void *context;
    struct client_caller caller;
};

/* The client whose completions this thread is delivering: what its callbacks start is sent after
 * the round, as one block, by the pump that is under way. */
static _Thread_local struct skv_client *delivering;
static _Thread_local struct read_span delivered_span;
static _Thread_local struct client_caller current_caller;

struct client_caller client_caller_swap(struct client_caller caller)
{
    struct client_caller previous = current_caller;
    current_caller = caller;
    return previous;
}

bool client_caller_has_left(void)
{
    return current_caller.has_left != NULL && current_caller.has_left(current_caller.context);
}

struct read_span client_read_span(void)
{
    return delivered_span;
}

int client_code(int error)
{
    switch (error) {
    case 0:
    case ERR_INVALID:
    case ERR_TOO_LARGE:
    case ERR_NOT_FOUND:
    case ERR_BUSY:
    case ERR_TIMEOUT:
    case ERR_CANCELED:
    case ERR_SHUTDOWN:
    case ERR_IO:
    case ERR_NO_SPACE:
    case ERR_UNSUPPORTED:
    case ERR_DENIED:
    case ERR_SLOW_DOWN:
    case ERR_SNAPSHOT_LOST:
    case ERR_WRONG_CLUSTER:
    case ERR_SESSION_EXPIRED:
    case ERR_VERSION_MISMATCH:
    case ERR_NOT_INTEGER:
    case ERR_OVERFLOW:
        return -error;
    case ERR_PROTOCOL:
        return SKV_UNSUPPORTED;
    default:
        return SKV_UNAVAILABLE;
    }
}

int client__explain(struct skv_client *client, int code)
{
    char reason[SKV_ERROR_TEXT_BYTES];
    if ((code != SKV_UNAVAILABLE && code != SKV_TIMEOUT) ||
        !controller_client_is_denied(client->controllers, reason, sizeof(reason))) {
        return code;
    }
    pthread_mutex_lock(&client->mutex);
    router_note_denied(client->router, reason);
    pthread_mutex_unlock(&client->mutex);
    return SKV_DENIED;
}

/* ---- rounds ---- */

/* Mutex held. */
static uint64_t forgets_due_ns(const struct skv_client *client)
{
    return client->forgets == NULL ? UINT64_MAX : client->closing ? 0 : client->forgets_due_ns;
}

static void arm_timer(struct skv_client *client, bool deliver)
{
    if (client->closing && client->undelivered == 0) {
        return; /* the timer may be gone */
    }
    uint64_t wake_ns = router_wake_ns(client->router);
    if (!deliver && router_has_completion(client->router)) {
        wake_ns = 0; /* callbacks do not run inside skv_start: let the timer's thread deliver */
    }
    if (client->connections != NULL && client->idle_check_ns < wake_ns) {
        wake_ns = client->idle_check_ns;
    }
    if (client->caller_check_ns != 0 && client->caller_check_ns < wake_ns) {
        wake_ns = client->caller_check_ns;
    }
    if (forgets_due_ns(client) < wake_ns) {
        wake_ns = forgets_due_ns(client);
    }
    /* Firing early is harmless and moving it at every command is not free: only sooner is worth it. */
    if (wake_ns < client->timer_ns) {
        client->timer_ns = wake_ns;
        rpc_timer_set(client->timer, wake_ns);
    }
}

/* Else a write that was sent before might be sent again when its session is long forgotten, and be
 * executed twice. */
static void notice_sleep(struct skv_client *client)
{
    uint64_t asleep_ns = clock_asleep_ns();
    if (asleep_ns > client->asleep_ns + NS_PER_S) { /* less is the time between two looks */
        router_slept(client->router, asleep_ns - client->asleep_ns);
        client->asleep_ns = asleep_ns;
    }
}

/* More batches may be ready. */
static bool is_full(const struct round *round)
{
    return round->batch_count == ROUND_BATCHES_MAX;
}

/* Mutex held. True when there is something to do. */
static bool collect(struct skv_client *client, bool deliver, bool send, struct round *round)
{
    uint64_t now_ns = clock_now_ns(client->clock);
    uint64_t connection;
    round->batch_count = 0;
    round->completion_count = 0;
    round->query = false;
    notice_sleep(client);
    while (send && !client->is_disconnected && !is_full(round)) {
        struct router_batch *batch = &round->batches[round->batch_count];
        if (!router_next_batch(client->router, now_ns, batch)) {
            break;
        }
        struct rpc_stream *stream = client__connection_stream(client, batch, now_ns);
        if (stream == NULL) {
            buf_deinit(&batch->message);
            router_batch_not_sent(client->router, batch->id, now_ns);
            router_connection_lost(client->router, batch->connection, now_ns);
            continue;
        }
        round->streams[round->batch_count++] = stream;
    }
    while (router_next_reset(client->router, &connection)) {
        client__connection_cancel(client, connection);
    }
    while (deliver && !is_full(round) && round->completion_count < ROUND_COMPLETIONS_MAX &&
           router_next_completion(client->router, &round->completions[round->completion_count])) {
        round->completion_count++;
    }
    if ((round->completion_count > 0 && client->room_waiters > 0) || client->map_waiters > 0) {
        pthread_cond_broadcast(&client->changed);
    }
    /* Taken even when it cannot be followed now; the router will want it again. */
    if (router_wants_config(client->router, now_ns) && !client->querying && !client->closing) {
        client->querying = true;
        client->query_starting = true;
        round->query = true;
    }
    arm_timer(client, deliver);
    return round->batch_count > 0 || round->completion_count > 0 || round->query;
}

/* The batches of a full round wait for those of the next, so that each host gets one bundle. */
static void send_batches(struct skv_client *client, struct round *round, bool follows_full_round)
{
    if (!follows_full_round) {
        rpc_bundle_begin();
    }
    for (uint32_t i = 0; i < round->batch_count; i++) {
        struct router_batch *batch = &round->batches[i];
        if (rpc_stream_send(round->streams[i], &batch->message) != 0) {
            pthread_mutex_lock(&client->mutex);
            router_batch_not_sent(client->router, batch->id, clock_now_ns(client->clock));
            pthread_mutex_unlock(&client->mutex);
        }
        buf_deinit(&batch->message);
        rpc_stream_unref(round->streams[i]);
    }
    if (!is_full(round)) {
        rpc_bundle_flush(); /* the servers work while the callbacks run */
        rpc_bundle_end();
    }
}

static int completion_code(struct skv_client *client, const struct router_completion *completion)
{
    int code = client_code(completion->error);
    if (completion->outcome != OUTCOME_NOT_DONE) {
        return code;
    }
    bool replans = completion->error == ERR_SHARD_RANGE &&
                   (completion->kind == OP_TXN || completion->kind == OP_TXN_PART);
    return replans ? CLIENT_SHARD_RANGE : client__explain(client, code);
}

static void deliver_completions(struct skv_client *client, struct round *round)
{
    if (round->completion_count == 0) {
        return;
    }
    delivering = client;
    struct client_caller own = client_caller_swap((struct client_caller){0});
    bool may_call = client__callbacks_begin();
    for (uint32_t i = 0; i < round->completion_count; i++) {
        struct router_completion *completion = &round->completions[i];
        struct started *started = completion->context;
        struct skv_result result = {
            .outcome = (enum skv_outcome)completion->outcome,
            .code = completion_code(client, completion),
            .version = completion->version,
            .value = completion->value.data,
            .value_size = completion->value.size,
        };
        if (may_call) {
            delivered_span = completion->span;
            started->done(started->context, &result);
        }
        blob_unref(completion->owner);
        free(started);
    }
    client__callbacks_end();
    (void)client_caller_swap(own);
    delivering = NULL;
    pthread_mutex_lock(&client->mutex);
    client->undelivered -= round->completion_count;
    if (client->undelivered == 0) {
        pthread_cond_broadcast(&client->changed);
    }
    pthread_mutex_unlock(&client->mutex);
}

static void config_changed(void *context, const struct config *config)
{
    struct skv_client *client = context;
    pthread_mutex_lock(&client->mutex);
    /* A config with another number of hash shards is not of this cluster; what we have stays. */
    int ignored = router_config(client->router, config, clock_now_ns(client->clock));
    (void)ignored;
    pthread_mutex_unlock(&client->mutex);
    client__pump(client);
}

static int take_update(struct skv_client *client, struct bytes update)
{
    pthread_mutex_lock(&client->mutex);
    int error = router_update(client->router, update, clock_now_ns(client->clock));
    pthread_mutex_unlock(&client->mutex);
    return error;
}

static void config_updated(void *context, struct bytes update)
{
    (void)take_update(context, update); /* after an error, the router wants a query */
    client__pump(context);
}

static void encode_query(const struct skv_client *client, struct msg_known_config known,
                         struct buf *request)
{
    struct msg_query_request query = {
        .header = {.cluster_id = client->cluster_id}, .latest = true, .known = known};
    buf_init(request);
    msg_query_request_encode(&query, request);
}

static void query_done(void *context, int error, const char *text, struct bytes reply);

static int start_query(struct skv_client *client, struct msg_known_config known)
{
    struct buf request;
    encode_query(client, known, &request);
    int error =
        controller_client_call(client->controllers, METHOD_CONTROLLER_QUERY, &request,
                               clock_now_ns(client->clock) + CLIENT_QUERY_NS, query_done, client);
    buf_deinit(&request);
    return error;
}

static void query_done(void *context, int error, const char *text, struct bytes reply)
{
    struct skv_client *client = context;
    struct msg_query_response response = {0};
    bool needs_config = false;
    (void)text;
    error = error != 0 ? error : msg_query_response_decode(reply, &response);
    if (error == 0 && response.config != NULL) {
        config_changed(client, response.config);
    } else if (error == 0 && response.update.size > 0) {
        needs_config = take_update(client, response.update) == ERR_PROTOCOL;
    }
    msg_query_response_deinit(&response);
    if (!needs_config || start_query(client, NO_CONFIG) != 0) {
        pthread_mutex_lock(&client->mutex);
        client->querying = false;
        pthread_mutex_unlock(&client->mutex);
    }
    client__pump(client);
}

static void query(struct skv_client *client)
{
    struct router_stats stats;
    pthread_mutex_lock(&client->mutex);
    router_stats(client->router, &stats);
    uint64_t instance_id = router_identity(client->router).instance_id;
    pthread_mutex_unlock(&client->mutex);
    int error = start_query(client, (struct msg_known_config){stats.config_number, instance_id});
    pthread_mutex_lock(&client->mutex);
    if (error != 0) {
        client->querying = false;
    }
    client->query_starting = false;
    if (client->closing) {
        pthread_cond_broadcast(&client->changed);
    }
    pthread_mutex_unlock(&client->mutex);
}

/* `user`: on a thread of the user's, inside skv_start; nothing is delivered, and skv_close waits
 * for it to leave. */
static void pump(struct skv_client *client, bool user)
{
    struct round round;
    for (uint64_t i = 0;; i++) {
        bool was_full = i > 0 && is_full(&round);
        pthread_mutex_lock(&client->mutex);
        bool send = user || was_full || i >= CALLBACKS_FIRST_ROUNDS ||
                    !router_has_completion(client->router);
        bool any = collect(client, !user, send, &round) || was_full;
        if (!any && user) {
            client->users_inside--;
            if (client->closing) {
                pthread_cond_broadcast(&client->changed);
            }
        }
        pthread_mutex_unlock(&client->mutex);
        if (!any) {
            return;
        }
        send_batches(client, &round, was_full);
        deliver_completions(client, &round);
        if (round.query) {
            query(client);
        }
    }
}

void client__pump(struct skv_client *client)
{
    pump(client, false);
}

static bool is_abandoned(void *context)
{
    const struct client_caller *caller = &((struct started *)context)->caller;
    return caller->has_left != NULL && caller->has_left(caller->context);
}

static void timer_fired(void *context)
{
    struct skv_client *client = context;
    uint64_t now_ns = clock_now_ns(client->clock);
    pthread_mutex_lock(&client->mutex);
    client->timer_ns = UINT64_MAX;
    if (now_ns >= client->idle_check_ns) {
        client__connections_close_idle(client, now_ns);
        client->idle_check_ns = now_ns + CLIENT_IDLE_CHECK_NS;
    }
    if (client->caller_check_ns != 0 && now_ns >= client->caller_check_ns) {
        router_expire_if(client->router, now_ns - CALLER_CHECK_NS, is_abandoned);
        client->caller_check_ns = client->undelivered > 0 ? now_ns + CALLER_CHECK_NS : 0;
    }
    router_tick(client->router, now_ns);
    bool forgets = forgets_due_ns(client) <= now_ns;
    pthread_mutex_unlock(&client->mutex);
    if (forgets) {
        homes_forget_now(client, HOMES_ALL);
    }
    client__pump(client);
}

/* ---- commands ---- */

/* Mutex held. Waits for room, until the deadline. */
static int submit_waiting(struct skv_client *client, const struct router_command *command,
                          bool wait, uint64_t now_ns)
{
    for (;; now_ns = clock_now_ns(client->clock)) {
        if (client->closing) {
            return ERR_SHUTDOWN;
        }
        int error = router_submit(client->router, command, now_ns);
        if (error != ERR_BUSY || !wait || now_ns >= command->deadline_ns) {
            return error;
        }
        client->room_waiters++;
        (void)condition_wait_until(&client->changed, &client->mutex, command->deadline_ns);
        client->room_waiters--;
        if (client->closing) {
            pthread_cond_broadcast(&client->changed);
        }
    }
}

static struct router_command make_routed(const struct skv_command *command, uint32_t manner,
                                         skv_done_fn done, void *context, uint64_t now_ns)
{
    struct started *started = mem_alloc(sizeof(*started));
    *started = (struct started){.done = done, .context = context};
    struct router_command routed = {
        .kind = (enum op_kind)command->op,
        .key = bytes_of(command->key, command->key_size),
        .value = bytes_of(command->value, command->value_size),
        .expected_version = command->expected,
        .deadline_ns = now_ns + command->timeout_ms * NS_PER_MS,
        .gives_way = (manner & CLIENT_GIVES_WAY) != 0,
        .context = started,
        .is_unlimited = (manner & CLIENT_UNLIMITED) != 0,
        .is_out_of_order = (manner & CLIENT_OUT_OF_ORDER) != 0,
        .limits_lock_wait = (manner & CLIENT_SHORT_WAIT) != 0,
    };
    if ((manner & CLIENT_GROUP_TXN) != 0) {
        routed.options =
            OP_OPTION_GROUP_TXN | ((manner & CLIENT_AS_PARTS) != 0 ? OP_OPTION_AS_PARTS : 0);
    } else {
        client__translate(command, &routed);
    }
    routed.options |= (manner & CLIENT_OVERDRAFT) != 0 ? OP_OPTION_OVERDRAFT : 0;
    if (!op_is(routed.kind, OP_TAKES_VALUE)) {
        routed.value = BYTES_EMPTY;
    }
    return routed;
}

/* Mutex held. The command is canceled if this thread's caller leaves. */
static void follow_caller(struct skv_client *client, struct started *started)
{
    started->caller = current_caller;
    if (current_caller.has_left != NULL && client->caller_check_ns == 0) {
        client->caller_check_ns = clock_now_ns(client->clock) + CALLER_CHECK_NS;
    }
}

int client_start_together(struct skv_client *client, const struct skv_command *commands,
                          const struct request_tag *const *tags, uint32_t count, uint32_t manner,
                          skv_done_fn done, void *const *contexts, atomic_uint *started)
{
    uint32_t taken = 0;
    int error = 0;
    pthread_mutex_lock(&client->mutex);
    uint64_t now_ns = clock_now_ns(client->clock);
    while (taken < count && error == 0) {
        bool waits = taken == 0 && (manner & CLIENT_WAITS) != 0;
        struct router_command routed =
            make_routed(&commands[taken], manner, done, contexts[taken], now_ns);
        routed.request = tags != NULL ? tags[taken] : NULL;
        error = submit_waiting(client, &routed, waits, now_ns);
        now_ns = waits ? clock_now_ns(client->clock) : now_ns;
        if (error == 0) {
            taken++;
            if (op_reads(routed.kind)) {
                follow_caller(client, routed.context);
            }
        } else {
            free(routed.context);
        }
    }
    bool corked = delivering == client || (manner & CLIENT_DEFERS) != 0;
    client->undelivered += taken;
    client->users_inside += taken > 0 && !corked;
    atomic_store(started, taken);
    pthread_mutex_unlock(&client->mutex);
    if (taken > 0 && !corked) {
        pump(client, true);
    }
    return taken > 0 ? 0 : error;
}

int client__start_cleanup(struct skv_client *client, const struct skv_command *command,
                          skv_done_fn sent, skv_done_fn done, void *context)
{
    pthread_mutex_lock(&client->mutex);
    uint64_t now_ns = clock_now_ns(client->clock);
    struct router_command routed = make_routed(command, 0, done, context, now_ns);
    const struct started receipt = {.done = sent, .context = context};
    routed.is_cleanup = true;
    routed.sent_context = sent != NULL ? mem_dup(&receipt, sizeof(receipt)) : NULL;
    int error = client->stopped ? ERR_SHUTDOWN : router_submit(client->router, &routed, now_ns);
    if (error == 0) {
        client->undelivered += sent != NULL ? 2 : 1;
        if (delivering != client && client->timer_ns > now_ns) {
            client->timer_ns = now_ns;
            rpc_timer_set(client->timer, now_ns);
        }
    } else {
        free(routed.context);
        free(routed.sent_context);
    }
    pthread_mutex_unlock(&client->mutex);
    return error;
}

int client_start(struct skv_client *client, const struct skv_command *command, uint32_t manner,
                 skv_done_fn done, void *context)
{
    return client_start_once(client, command, (struct request_id){{0, 0}}, manner, done, context);
}

int client_start_once(struct skv_client *client, const struct skv_command *command,
                      struct request_id id, uint32_t manner, skv_done_fn done, void *context)
{
    if (client__is_inherited(client)) {
        return ERR_SHUTDOWN;
    }
    if (command->key == NULL || (command->value == NULL && command->value_size > 0)) {
        return ERR_INVALID;
    }
    struct skv_command limited;
    if (request_id_is_set(id) && command->timeout_ms > REQUEST_ATTEMPT_MS_MAX) {
        limited = *command;
        limited.timeout_ms = REQUEST_ATTEMPT_MS_MAX;
        command = &limited;
    }
    if (command->op == SKV_TXN && (manner & CLIENT_ONE_COMMAND) == 0) {
        return client__txn_start(client, command, id, manner, done, context);
    }
    struct router_command routed =
        make_routed(command, manner, done, context, clock_now_ns(client->clock));
    struct request_tag tag;
    if (request_id_is_set(id)) {
        tag = request_tag_of(id, 0);
        routed.request = &tag;
    }
    pthread_mutex_lock(&client->mutex);
    int error =
        submit_waiting(client, &routed, (manner & CLIENT_WAITS) != 0, clock_now_ns(client->clock));
    bool corked = delivering == client || (manner & CLIENT_DEFERS) != 0;
    if (error == 0) {
        client->undelivered++;
        client->users_inside += !corked;
        follow_caller(client, routed.context);
    }
    pthread_mutex_unlock(&client->mutex);
    if (error != 0) {
        free(routed.context);
        return error;
    }
    if (!corked) {
        pump(client, true);
    }
    return 0;
}

int skv_start(struct skv_client *client, const struct skv_command *command, skv_done_fn done,
              void *context)
{
    return client_code(client_start(client, command, 0, done, context));
}

void skv_stats(struct skv_client *client, struct skv_stats *out)
{
    if (client__is_inherited(client)) {
        *out = (struct skv_stats){0};
        return;
    }
    struct router_stats stats;
    pthread_mutex_lock(&client->mutex);
    router_stats(client->router, &stats);
    pthread_mutex_unlock(&client->mutex);
    *out = (struct skv_stats){.commands = stats.commands,
                              .batches = stats.batches,
                              .retries = stats.retries,
                              .reroutes = stats.reroutes,
                              .config_number = stats.config_number};
}

const char *skv_version(void)
{
    return SHARDKV_VERSION;
}

const char *skv_code_text(int code)
{
    switch (code) {
    case SKV_OK:
        return "done";
    case SKV_NOT_FOUND:
        return "key not found";
    case SKV_BUSY:
        return "too many requests in flight";
    case SKV_TIMEOUT:
        return "deadline passed";
    case SKV_SNAPSHOT_LOST:
        return "the servers no longer have the snapshot: start the scan again";
    case SKV_CANCELED:
        return "cancelled";
    case SKV_UNAVAILABLE:
        return "no leader could be reached";
    case SKV_SHUTDOWN:
        return "the client is closing, or was opened before fork(); open a new one";
    case SKV_UNSUPPORTED:
        return "not supported by the servers' version; upgrade them and run `shardctl upgrade "
               "finish`";
    case SKV_SESSION_EXPIRED:
        return "client session expired";
    case SKV_CONFLICT:
        return "the transaction conflicts with other writes";
    case SKV_RETRY:
        return "run the transaction's function again";
    case SKV_PENDING:
        return "the call has not finished; repeat it";
    default:
        return err_text(-code);
    }
}

/* ---- open and close ---- */

static int make_router(const struct skv_options *options, struct skv_client *client, char *why,
                       size_t why_size)
{
    struct router_options router_options = router_options_default();
    router_options.seed = rng_seed_from_system();
    do {
        router_options.client_id = rng_seed_from_system();
    } while (router_options.client_id == 0);
    router_options.cluster_id = client->cluster_id;
    if (options->outstanding_max != 0) {
        router_options.outstanding_max = options->outstanding_max;
    }
    if (options->outstanding_bytes_max != 0) {
        router_options.outstanding_bytes_max = options->outstanding_bytes_max;
    }
    if (router_options.outstanding_max > SESSION_OUTSTANDING_MAX) {
        (void)snprintf(why, why_size, "outstanding_max is %u, but the maximum is %d",
                       router_options.outstanding_max, SESSION_OUTSTANDING_MAX);
        return ERR_INVALID;
    }
    client->router = router_create(&router_options);
    router_set_writer(client->router, WRITER_APPLICATION);
    return 0;
}

/* Asks for the config, so that a bad address or a wrong cluster is said now and in words. */
static int learn_config(struct skv_client *client, uint64_t deadline_ns, char *why, size_t why_size)
{
    struct buf request;
    struct buf reply;
    struct msg_query_response response = {0};
    encode_query(client, NO_CONFIG, &request);
    buf_init(&reply);
    int error = controller_client_call_wait(client->controllers, METHOD_CONTROLLER_QUERY, &request,
                                            deadline_ns, &reply, why, why_size);
    if (error == 0) {
        error = msg_query_response_decode(buf_view(&reply), &response);
        if (error == 0 && response.config == NULL) {
            error = ERR_PROTOCOL;
        }
        if (error == 0) {
            char silent[ADDRESS_BYTES_MAX];
            controller_client_silent_address(client->controllers, silent);
            controller_client_want_updates(client->controllers, response.config, config_updated);
            pthread_mutex_lock(&client->mutex);
            error = router_config(client->router, response.config, clock_now_ns(client->clock));
            router_avoid_host(client->router, silent);
            pthread_mutex_unlock(&client->mutex);
        }
        if (error != 0) {
            (void)snprintf(why, why_size, "cannot read the configuration from the controllers: %s",
                           err_text(error));
        }
    } else if (why_size > 0 && why[0] == '\0') {
        (void)snprintf(why, why_size, "%s", err_text(error));
    }
    msg_query_response_deinit(&response);
    buf_deinit(&request);
    buf_deinit(&reply);
    return error;
}

/* *known: a controller has reported the cluster's identity. */
static int adopt_identity(struct skv_client *client, uint64_t deadline_ns, bool *known, char *why,
                          size_t why_size)
{
    struct cluster_identity identity = {0};
    int error =
        controller_client_identify(client->controllers, deadline_ns, &identity, why, why_size);
    *known = identity.cluster_id != 0;
    if (*known) {
        client->cluster_id = identity.cluster_id;
        router_set_cluster(client->router, identity.cluster_id);
    }
    return error;
}

/* Sends a query, and discards the answer. */
static int await_controller(struct skv_client *client, uint64_t deadline_ns, char *why,
                            size_t why_size)
{
    struct buf request;
    struct buf reply = {0};
    encode_query(client, NO_CONFIG, &request);
    int error = controller_client_call_wait(client->controllers, METHOD_CONTROLLER_QUERY, &request,
                                            deadline_ns, &reply, why, why_size);
    buf_deinit(&request);
    buf_deinit(&reply);
    if (error != 0 && why[0] == '\0') {
        (void)snprintf(why, why_size, "%s", err_text(error));
    }
    return error;
}

int client_check_login(struct skv_client *client, uint32_t timeout_ms, char *why, size_t why_size)
{
    uint64_t deadline_ns = clock_now_ns(client->clock) + timeout_ms * NS_PER_MS;
    why[0] = '\0';
    return client_code(await_controller(client, deadline_ns, why, why_size));
}

/* If no controller reports its identity at first, waits for one to answer a query and asks again.
 * That answer is discarded, because it may be a foreign controller's. */
static int identify(struct skv_client *client, uint64_t deadline_ns, char *why, size_t why_size)
{
    bool known = false;
    int error = adopt_identity(client, deadline_ns, &known, why, why_size);
    if (error != 0 || known) {
        return error;
    }
    error = await_controller(client, deadline_ns, why, why_size);
    return error != 0 ? error : adopt_identity(client, deadline_ns, &known, why, why_size);
}

static void destroy(struct skv_client *client)
{
    client__locks_close(client);
    pthread_mutex_lock(&client->mutex);
    client->closing = true;
    pthread_cond_broadcast(&client->changed); /* whoever waits for room gives up */
    if (client->forgets != NULL) {
        arm_timer(client, true);
    }
    while (client->undelivered > 0 || client->room_waiters > 0 || client->users_inside > 0 ||
           client->query_starting) {
        pthread_cond_wait(&client->changed, &client->mutex);
    }
    pthread_mutex_unlock(&client->mutex);
    client__watches_close(client);
    client__groups_close(client);
    controller_client_destroy(client->controllers);
    pthread_mutex_lock(&client->mutex);
    client__connections_cancel_all(client);
    while (client->connections != NULL || client->users_inside > 0) {
        pthread_cond_wait(&client->changed, &client->mutex);
    }
    pthread_mutex_unlock(&client->mutex);
    if (client->timer != NULL) {
        rpc_timer_destroy(client->timer);
    }
    if (client->rpc != NULL) {
        rpc_destroy(client->rpc); /* joins the threads: nobody is inside any more */
    }
    client__watches_free(client);
    router_destroy(client->router);
    ARRAY_DEINIT(&client->txn_epochs);
    pthread_cond_destroy(&client->changed);
    pthread_mutex_destroy(&client->mutex);
    free(client);
}

static struct skv_client *make_client(void)
{
    struct skv_client *client = mem_calloc(1, sizeof(*client));
    client->clock = clock_system();
    client->fork_depth = client__fork_depth();
    client->asleep_ns = clock_asleep_ns();
    client->timer_ns = UINT64_MAX;
    client->idle_check_ns = clock_now_ns(client->clock) + CLIENT_IDLE_CHECK_NS;
    ASSERT(pthread_mutex_init(&client->mutex, NULL) == 0);
    condition_init(&client->changed);
    return client;
}

int client__open(const struct skv_options *options, const struct client_settings *settings,
                 struct skv_client **out, char *why, size_t why_size)
{
    struct skv_client *client = make_client();
    uint64_t timeout_ms = options->open_timeout_ms != 0 ? options->open_timeout_ms : 5000;
    uint64_t deadline_ns = clock_now_ns(client->clock) + timeout_ms * NS_PER_MS;
    int error = make_router(options, client, why, why_size);
    if (error == 0) {
        error = client__rpc_create(&settings->files, &client->rpc, why, why_size);
    }
    if (error == 0) {
        client->cluster_id = settings->cluster != NULL ? cluster_id_of_name(settings->cluster) : 0;
        error = controller_client_create(client->rpc, client->clock, settings->controllers,
                                         client->cluster_id, rng_seed_from_system(),
                                         &client->controllers, why, why_size);
    }
    if (error == 0) {
        router_set_cluster(client->router, client->cluster_id);
        client->timer = rpc_timer_create(client->rpc, timer_fired, client);
        error = identify(client, deadline_ns, why, why_size);
    }
    if (error == 0) {
        error = learn_config(client, deadline_ns, why, why_size);
    }
    if (error == 0) {
        error = controller_client_watch_latest(client->controllers, config_changed, client);
    }
    if (error != 0) {
        destroy(client);
        client_settings_explain(settings, error, why, why_size);
        return client_code(error);
    }
    *out = client;
    return 0;
}

void skv_denied(struct skv_client *client, char *why, size_t why_size)
{
    if (client__is_inherited(client)) {
        (void)snprintf(why, why_size, CLIENT_INHERITED_TEXT);
        return;
    }
    pthread_mutex_lock(&client->mutex);
    (void)snprintf(why, why_size, "%s", router_denied(client->router));
    pthread_mutex_unlock(&client->mutex);
}

void skv_close(struct skv_client *client)
{
    if (client != NULL && !client__is_inherited(client)) {
        destroy(client);
    }
}

/* ---- embedded.h ---- */

int client_embedded_open(const struct client_embedding *embedding, struct skv_client **out)
{
    const struct skv_options options = {.outstanding_max = SESSION_OUTSTANDING_MAX};
    char why[SKV_ERROR_TEXT_BYTES];
    struct skv_client *client = make_client();
    client->cluster_id = embedding->cluster_id;
    client->rpc = embedding->groups_rpc;
    client->timer = rpc_timer_create(client->rpc, timer_fired, client);
    int error = make_router(&options, client, why, sizeof(why));
    if (error == 0) {
        error = router_config(client->router, embedding->config, clock_now_ns(client->clock));
    }
    if (error == 0) {
        error = controller_client_create(
            embedding->controllers_rpc, client->clock, embedding->controllers, client->cluster_id,
            rng_seed_from_system(), &client->controllers, why, sizeof(why));
    }
    if (error != 0) {
        destroy(client);
        return error;
    }
    controller_client_expect(client->controllers, embedding->config->foundation);
    *out = client;
    return 0;
}

void client_embedded_set_config(struct skv_client *client, const struct config *config)
{
    pthread_mutex_lock(&client->mutex);
    if (router_config(client->router, config, clock_now_ns(client->clock)) == 0) {
        client->timer_ns = 0;
        rpc_timer_set(client->timer, 0);
    }
    pthread_mutex_unlock(&client->mutex);
}

void client_embedded_stop(struct skv_client *client)
{
    pthread_mutex_lock(&client->mutex);
    client->closing = true;
    client->stopped = true;
    router_expire_all(client->router);
    pthread_cond_broadcast(&client->changed);
    arm_timer(client, false);
    pthread_mutex_unlock(&client->mutex);
}

void client_embedded_close(struct skv_client *client)
{
    client_embedded_stop(client);
    destroy(client);
}
