/* Node.Superseded: exchanges records with machines that do not follow this node's controllers.
 *
 * Calls go both ways, because either side may have new addresses. A node asks the nodes that it
 * misses, and notifies those that a record lists as lost. With the built-in CA, it uses the plaintext
 * port, because the two may no longer trust the same CA. So only signatures authenticate records.
 *
 * If no running node answers, a starting node waits three seconds for a record. */
#include "node/recovery/fence_internal.h"

#include "base/rng.h"
#include "base/threads/routine.h"
#include "base/threads/thread.h"
#include "proto/methods.h"

#include <semaphore.h>

#define ROUND_NS NS_PER_S
#define CALL_NS  NS_PER_S
#define POLL_NS  (2 * NS_PER_S)
#define RARE_NS  (30 * NS_PER_S)
#define START_NS (ROUND_NS + 2 * CALL_NS) /* a notification arrives within this time */
enum { ROUND_CALLS_MAX = 8, START_CALLS_MAX = 256, MOVED_MAX = 16 };
enum { REFUSALS_MAX = 64 };

json_t *fence__keys(json_t *object)
{
    json_t *keys = json_array();
    for (void *at = json_object_iter(object); at != NULL; at = json_object_iter_next(object, at)) {
        (void)json_array_append_new(keys, json_string(json_object_iter_key(at)));
    }
    return keys;
}

/* ---- receiving records ---- */

/* Under the mutex. If both sides of a partition were recovered, neither may stop the other's groups. */
static bool is_from_member(const struct fence *fence, const json_t *record)
{
    const char *key;
    json_t *own;
    json_object_foreach(fence->records, key, own)
    {
        if (record_ignores(record, own) && !record_lists_lost(own, fence->agent->address)) {
            return false;
        }
    }
    const json_t *body = record_body(record);
    return json_uint(body, "cluster_uid") == fence->cluster_uid &&
           (fence->members == NULL || recovery__has_text(fence->members, json_text(body, "node")));
}

/* False: it has refused a record. */
static bool add_verified(struct fence *fence, json_t *records)
{
    uint32_t refusal_count = 0;
    bool has_news = false;
    for (void *at = json_object_iter(records); at != NULL && refusal_count < REFUSALS_MAX;
         at = json_object_iter_next(records, at)) {
        const json_t *record = json_object_iter_value(at);
        pthread_mutex_lock(&fence->mutex);
        bool is_new = !records_have(fence->records, recovery__id(record_body(record), "to"));
        bool is_plausible = is_new && is_from_member(fence, record);
        pthread_mutex_unlock(&fence->mutex);
        if (is_plausible && record_is_authentic(fence->agent, record)) {
            pthread_mutex_lock(&fence->mutex);
            has_news |= records_add(fence->records, record);
            pthread_mutex_unlock(&fence->mutex);
        } else {
            refusal_count += is_new;
        }
    }
    if (has_news) {
        agent__wake();
    }
    return refusal_count == 0;
}

/* ---- the server ---- */

json_t *fence_moved_nodes(struct fence *fence)
{
    pthread_mutex_lock(&fence->mutex);
    json_t *copy = json_deep_copy(fence->moved);
    pthread_mutex_unlock(&fence->mutex);
    return copy;
}

/* gives */
static json_t *answer(struct fence *fence, const json_t *request)
{
    bool accepts = add_verified(fence, json_object_get(request, "records"));
    const json_t *known = json_object_get(request, "record_keys");
    json_t *records = fence_records(fence);
    for (size_t i = 0; i < json_array_size(known); i++) {
        (void)json_object_del(records, json_string_value(json_array_get(known, i)));
    }
    const char *moved = json_text(request, "moved_to");
    char address[ADDRESS_BYTES_MAX];
    pthread_mutex_lock(&fence->mutex);
    if (moved[0] != '\0' && topology_parse_address(bytes_of_string(moved), address) == 0 &&
        !recovery__has_text(fence->moved, address)) {
        (void)json_array_insert_new(fence->moved, 0, json_string(address));
        (void)json_array_remove(fence->moved, MOVED_MAX);
    }
    bool is_running = fence->is_running;
    pthread_mutex_unlock(&fence->mutex);
    return json_pack("{s:o, s:b, s:b}", "records", records, "refused", !accepts, "running",
                     is_running);
}

static void handle_superseded(void *context, struct rpc_call *call, struct bytes bytes,
                              struct blob *owner)
{
    (void)owner;
    struct fence *fence = context;
    struct json_request parsed = {.method = METHOD_NODE_SUPERSEDED,
                                  .bytes_max = FENCE_REQUEST_BYTES_MAX};
    int error = json_request_parse(bytes, &parsed);
    pthread_mutex_lock(&fence->mutex);
    error = error != 0                                                    ? error
            : fence->cluster_uid == 0                                     ? ERR_BUSY
            : fence->cluster_uid != json_uint(parsed.body, "cluster_uid") ? ERR_WRONG_CLUSTER
                                                                          : 0;
    pthread_mutex_unlock(&fence->mutex);
    json_reply(call, &(struct json_reply){.method = parsed.method,
                                          .error = error,
                                          .text = parsed.text,
                                          .body = error == 0 ? answer(fence, parsed.body) : NULL});
    json_decref(parsed.body);
}

int fence_add_methods(struct fence *fence, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_NODE_SUPERSEDED, handle_superseded, fence);
}

/* ---- the client ---- */

/* Blocks. takes `body`, and gives *out. */
static int call_once(struct rpc_channel *channel, json_t *body, uint64_t deadline_ns, json_t **out)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_json_response response;
    json_request_encode(METHOD_NODE_SUPERSEDED, body, &request);
    int error =
        rpc_call_wait(channel, METHOD_NODE_SUPERSEDED, &request, deadline_ns, &reply, NULL, 0);
    error = error != 0
                ? error
                : json_response_parse(METHOD_NODE_SUPERSEDED, buf_view(&reply), &response, out);
    buf_deinit(&request);
    buf_deinit(&reply);
    json_decref(body);
    return error;
}

static bool is_foreign(struct rpc *rpc, const char *address, uint64_t cluster_uid)
{
    struct rpc_channel *channel = NULL;
    json_t *reply = NULL;
    int error = rpc_channel_create(rpc, address, &channel);
    if (error == 0) {
        error = call_once(channel, json_pack("{s:I}", "cluster_uid", (json_int_t)cluster_uid),
                          clock_now_ns(clock_system()) + CALL_NS, &reply);
    }
    rpc_channel_destroy(channel);
    json_decref(reply);
    return error == ERR_WRONG_CLUSTER;
}

void recovery__probe(struct rpc *rpc, uint32_t port_offset, const json_t *state,
                     struct probe *probes, size_t count, uint64_t timeout_ns)
{
    probe_nodes_within(rpc, port_offset, probes, count, timeout_ns);
    for (size_t i = 0; i < count; i++) {
        char address[ADDRESS_BYTES_MAX];
        topology_address(probes[i].address, port_offset, address);
        probes[i].is_member = probes[i].error == 0 && probes[i].is_member &&
                              !is_foreign(rpc, address, json_uint(state, "cluster_uid"));
    }
}

struct exchange {
    char address[ADDRESS_BYTES_MAX];
    bool is_lost;
    uint32_t port_offset;
    struct rpc *rpc;
    struct rpc_channel *channel;
    sem_t *done;
    int error;
    json_t *reply;
};

static void answered(void *context, const struct rpc_result *result)
{
    struct exchange *exchange = context;
    struct msg_json_response response;
    exchange->error = result->error != 0
                          ? result->error
                          : json_response_parse(METHOD_NODE_SUPERSEDED, result->reply, &response,
                                                &exchange->reply);
    (void)sem_post(exchange->done);
}

/* Omits random records until the request fits. Later rounds deliver those. */
static void append_request(const json_t *body, struct buf *out)
{
    json_t *records = json_object_get(body, "records");
    json_request_encode(METHOD_NODE_SUPERSEDED, body, out);
    while (out->size > FENCE_REQUEST_BYTES_MAX && json_object_size(records) > 0) {
        json_t *keys = fence__keys(records);
        size_t count = json_array_size(keys);
        size_t first = rng_seed_from_system() % count;
        for (size_t i = 0; i <= count / 4; i++) {
            (void)json_object_del(records,
                                  json_string_value(json_array_get(keys, (first + i) % count)));
        }
        json_decref(keys);
        buf_clear(out);
        json_request_encode(METHOD_NODE_SUPERSEDED, body, out);
    }
}

/* Also sets what the records say about the machine. */
static void encode_request(struct fence *fence, struct exchange *exchange, struct buf *out)
{
    bool is_builtin = fence->agent->security == AGENT_BUILTIN_CA;
    json_t *records = json_object();
    const char *key;
    json_t *record;
    pthread_mutex_lock(&fence->mutex);
    json_object_foreach(fence->records, key, record)
    {
        if (record_lists_lost(record, exchange->address)) {
            (void)json_object_set(records, key, record);
            exchange->is_lost = true;
            is_builtin = strcmp(json_text(record_body(record), "tls"), "built-in-ca") == 0;
        }
    }
    json_t *body = json_pack("{s:I, s:o, s:o, s:s*}", "cluster_uid", (json_int_t)fence->cluster_uid,
                             "records", records, "record_keys", fence__keys(fence->records),
                             "moved_to", fence->has_moved ? fence->agent->address : NULL);
    append_request(body, out);
    json_decref(body);
    pthread_mutex_unlock(&fence->mutex);
    exchange->port_offset = is_builtin ? TOPOLOGY_PORT_ENROLL : 0;
}

/* NULL: it cannot be created. The cluster may have switched to the operator's CA since the recovery. */
static struct rpc *plaintext_rpc(struct fence *fence)
{
    const struct rpc_options options = rpc_options_default();
    if (fence->agent->plaintext_rpc != NULL) {
        return fence->agent->plaintext_rpc;
    }
    return fence->plaintext_rpc != NULL || rpc_create(&options, &fence->plaintext_rpc) == 0
               ? fence->plaintext_rpc
               : NULL;
}

/* A new channel resolves the name again, and has no backoff. */
static void begin(struct fence *fence, struct exchange *exchange)
{
    struct buf request = {0};
    char address[ADDRESS_BYTES_MAX];
    encode_request(fence, exchange, &request);
    topology_address(exchange->address, exchange->port_offset, address);
    exchange->rpc = exchange->port_offset != 0 ? plaintext_rpc(fence) : fence->agent->rpc;
    int error = exchange->rpc != NULL
                    ? rpc_channel_create(exchange->rpc, address, &exchange->channel)
                    : ERR_UNAVAILABLE;
    error = error != 0
                ? error
                : rpc_call_start(exchange->channel, METHOD_NODE_SUPERSEDED, &request,
                                 clock_now_ns(clock_system()) + CALL_NS, answered, exchange, NULL);
    if (error != 0) {
        answered(exchange, &(struct rpc_result){.error = error});
    }
    buf_deinit(&request);
}

/* Any caller can exhaust the enrollment port's rate limit, but small requests are exempt. So this
 * asks which records the machine has, and sends the others one at a time. */
static void repeat_in_parts(struct fence *fence, struct exchange *exchange)
{
    uint64_t deadline_ns = clock_now_ns(clock_system()) + CALL_NS;
    pthread_mutex_lock(&fence->mutex);
    json_int_t uid = (json_int_t)fence->cluster_uid;
    json_t *body = json_pack("{s:I, s:s*}", "cluster_uid", uid, "moved_to",
                             fence->has_moved ? fence->agent->address : NULL);
    pthread_mutex_unlock(&fence->mutex);
    json_decref(exchange->reply);
    exchange->reply = NULL;
    exchange->error = call_once(exchange->channel, body, deadline_ns, &exchange->reply);
    const json_t *known = json_object_get(exchange->reply, "records");
    json_t *records = fence_records(fence);
    const char *key;
    json_t *record;
    json_object_foreach(records, key, record)
    {
        if (exchange->error != 0 || json_object_get(known, key) != NULL ||
            !record_lists_lost(record, exchange->address)) {
            continue;
        }
        json_t *reply = NULL;
        body = json_pack("{s:I, s:{s:O}}", "cluster_uid", uid, "records", key, record);
        exchange->error = call_once(exchange->channel, body, deadline_ns, &reply);
        if (json_flag(reply, "refused")) {
            (void)json_object_set_new(exchange->reply, "refused", json_true());
        }
        json_decref(reply);
    }
    json_decref(records);
}

static void finish(struct fence *fence, struct exchange *exchange)
{
    (void)add_verified(fence, json_object_get(exchange->reply, "records"));
    bool is_reported = exchange->is_lost && json_flag(exchange->reply, "refused");
    pthread_mutex_lock(&fence->mutex);
    (void)(is_reported ? json_object_set_new(fence->unfenced, exchange->address, json_true())
                       : json_object_del(fence->unfenced, exchange->address));
    bool is_polled = recovery__has_text(fence->polled, exchange->address);
    pthread_mutex_unlock(&fence->mutex);
    bool may_return =
        exchange->is_lost && exchange->error != 0 && exchange->error != ERR_WRONG_CLUSTER;
    uint64_t pause_ns = may_return ? 0 : is_polled || is_reported ? POLL_NS : RARE_NS;
    uint64_t due_ns = clock_now_ns(clock_system()) + pause_ns;
    (void)json_object_set_new(fence->due_ns, exchange->address, json_integer((json_int_t)due_ns));
    rpc_channel_destroy(exchange->channel);
    json_decref(exchange->reply);
}

struct outcome {
    bool has_silent;
    bool has_running;
};

/* Calls up to `most` random addresses at once, and removes them from the array. */
static void call_some(struct fence *fence, json_t *addresses, size_t most, struct outcome *outcome)
{
    size_t count = json_array_size(addresses) < most ? json_array_size(addresses) : most;
    struct exchange *exchanges = mem_calloc(count + 1, sizeof(*exchanges));
    sem_t done;
    (void)sem_init(&done, 0, 0);
    for (size_t i = 0; i < count; i++) {
        size_t index = rng_seed_from_system() % json_array_size(addresses);
        (void)snprintf(exchanges[i].address, ADDRESS_BYTES_MAX, "%s",
                       json_string_value(json_array_get(addresses, index)));
        (void)json_array_remove(addresses, index);
        exchanges[i].done = &done;
        begin(fence, &exchanges[i]);
    }
    for (size_t waiting = count; waiting > 0;) {
        waiting -= sem_wait(&done) == 0;
    }
    for (size_t i = 0; i < count; i++) {
        if (exchanges[i].error == ERR_BUSY && exchanges[i].channel != NULL) {
            repeat_in_parts(fence, &exchanges[i]);
        }
        outcome->has_silent |= exchanges[i].error != 0 && exchanges[i].error != ERR_UNSUPPORTED;
        outcome->has_running |= json_flag(exchanges[i].reply, "running");
        finish(fence, &exchanges[i]);
    }
    (void)sem_destroy(&done);
    free(exchanges);
}

static void add_due(const struct fence *fence, const json_t *addresses, json_t *due)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    for (size_t i = 0; i < json_array_size(addresses); i++) {
        const char *text = json_string_value(json_array_get(addresses, i));
        char address[ADDRESS_BYTES_MAX];
        if (text != NULL && topology_parse_address(bytes_of_string(text), address) == 0 &&
            strcmp(address, fence->agent->address) != 0 && fence->cluster_uid != 0 &&
            (!fence->is_running || json_uint(fence->due_ns, address) <= now_ns)) {
            (void)json_object_set_new(due, address, json_true());
        }
    }
}

/* gives */
static json_t *list_due(struct fence *fence)
{
    json_t *due = json_object();
    const char *key;
    json_t *record;
    pthread_mutex_lock(&fence->mutex);
    add_due(fence, fence->polled, due);
    json_object_foreach(fence->records, key, record)
    {
        add_due(fence, fence->is_running ? json_object_get(record_body(record), "lost") : NULL,
                due);
    }
    pthread_mutex_unlock(&fence->mutex);
    json_t *addresses = fence__keys(due);
    json_decref(due);
    return addresses;
}

/* A silent node may have recovered the cluster, and have been replaced since. So this waits for a
 * notification, unless another node has already done so. */
void fence__exchange_at_start(struct fence *fence)
{
    uint64_t until_ns = clock_now_ns(clock_system()) + START_NS;
    for (;;) {
        struct outcome outcome = {0};
        json_t *addresses = list_due(fence);
        while (json_array_size(addresses) > 0) {
            call_some(fence, addresses, START_CALLS_MAX, &outcome);
        }
        json_decref(addresses);
        if (!outcome.has_silent || outcome.has_running ||
            clock_now_ns(clock_system()) >= until_ns) {
            return;
        }
        thread_sleep_ns(200 * NS_PER_MS); /* agent__wait would start the replicas */
    }
}

static uint64_t run_round(void *context)
{
    json_t *addresses = list_due(context);
    call_some(context, addresses, ROUND_CALLS_MAX, &(struct outcome){0});
    json_decref(addresses);
    return clock_now_ns(clock_system()) + ROUND_NS;
}

int fence__start_exchanges(struct fence *fence)
{
    const struct routine_options routine = {.name = "fence",
                                            .run = run_round,
                                            .context = fence,
                                            .first_run_ns =
                                                clock_now_ns(clock_system()) + ROUND_NS};
    return routine_create(&routine, &fence->routine);
}
