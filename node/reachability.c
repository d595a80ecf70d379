/* See reachability.h. */
#include "node/reachability.h"

#include "base/log.h"
#include "base/threads/ticker.h"
#include "cluster/placement/topology.h"
#include "proto/methods.h"

#include <pthread.h>
#include <semaphore.h>

#define INTERVAL_NS (2 * NS_PER_S)
#define PROBE_NS    (1500 * NS_PER_MS)
#define ASK_NS      (PROBE_NS + NS_PER_S)
enum { NEIGHBORS_MAX = 5, CALLBACKS_MAX = 64 };

enum answer { ANSWER_NONE, ANSWER_REFUSED, ANSWER_FAILED, ANSWER_REACHED, ANSWER_COUNT };

struct neighbor {
    char address[ADDRESS_BYTES_MAX]; /* "": unused */
    struct rpc_channel *channel;
    enum answer answer;
    sem_t *answered;
};

/* A probe on behalf of another node. */
struct callback {
    struct rpc_call *call;
    struct rpc_channel *channel;
    sem_t done;
};

struct reachability {
    struct rpc *rpc;
    const char *address;
    struct ticker *ticker;
    struct neighbor neighbors[NEIGHBORS_MAX]; /* the ticker's, as is the next */
    size_t preferred;
    _Atomic bool has_failed;

    pthread_mutex_t mutex; /* guards the rest */
    char addresses[NEIGHBORS_MAX][ADDRESS_BYTES_MAX];
    ARRAY(struct callback *) callbacks;
    bool is_stopping;
};

static void await(sem_t *semaphore)
{
    while (sem_wait(semaphore) != 0) {
    }
}

/* ---- answering ---- */

static void probe_done(void *context, const struct rpc_result *result)
{
    struct callback *callback = context;
    bool has_failed = result->error == ERR_UNAVAILABLE || result->error == ERR_TIMEOUT;
    json_reply(callback->call,
               &(struct json_reply){.body = json_pack("{s:b}", "reached", !has_failed)});
    (void)sem_post(&callback->done);
}

static int start_callback(struct reachability *reachability, struct rpc_call *call,
                          const char *address)
{
    struct rpc_channel *channel = NULL;
    int error = reachability->is_stopping || reachability->callbacks.count == CALLBACKS_MAX
                    ? ERR_BUSY
                    : rpc_channel_create(reachability->rpc, address, &channel);
    if (error != 0) {
        return error;
    }
    struct buf request = {0};
    struct callback *callback = mem_alloc(sizeof(*callback));
    *callback = (struct callback){.call = call, .channel = channel};
    (void)sem_init(&callback->done, 0, 0);
    ARRAY_PUSH(&reachability->callbacks, callback);
    error = rpc_call_start(channel, METHOD_NODE_PROBE, &request,
                           clock_now_ns(clock_system()) + PROBE_NS, probe_done, callback, NULL);
    if (error != 0) {
        (void)sem_post(&callback->done);
    }
    return error;
}

static void handle_call_back(void *context, struct rpc_call *call, struct bytes request,
                             struct blob *owner)
{
    (void)owner;
    struct reachability *reachability = context;
    struct msg_json_request message = {0};
    json_t *body = NULL;
    char address[ADDRESS_BYTES_MAX];
    int error = json_request_parse(request, &message, &body);
    error = error != 0
                ? error
                : topology_parse_address(bytes_of_string(json_text(body, "address")), address);
    json_decref(body);
    pthread_mutex_lock(&reachability->mutex);
    error = error != 0 ? error : start_callback(reachability, call, address);
    pthread_mutex_unlock(&reachability->mutex);
    if (error != 0) {
        json_reply(call, &(struct json_reply){.error = error});
    }
}

static void free_callback(struct callback *callback)
{
    (void)sem_destroy(&callback->done);
    free(callback);
}

static void close_finished_callbacks(struct reachability *reachability)
{
    for (size_t i = reachability->callbacks.count; i-- > 0;) {
        struct callback *callback = reachability->callbacks.items[i];
        if (sem_trywait(&callback->done) == 0) {
            rpc_channel_destroy(callback->channel);
            free_callback(callback);
            ARRAY_REMOVE(&reachability->callbacks, i);
        }
    }
}

/* ---- asking ---- */

/* A node of 0.3.0, or one without the access rules, refuses the call. */
static void take_answer(void *context, const struct rpc_result *result)
{
    struct neighbor *neighbor = context;
    struct msg_json_response response = {0};
    bool is_silent = result->error == ERR_UNAVAILABLE || result->error == ERR_TIMEOUT;
    neighbor->answer = is_silent ? ANSWER_NONE : ANSWER_REFUSED;
    if (result->error == 0 && msg_json_response_decode(result->reply, &response) == 0 &&
        response.header.error == 0) {
        json_t *body = json_loadb((const char *)response.json.data, response.json.size, 0, NULL);
        neighbor->answer = json_flag(body, "reached") ? ANSWER_REACHED : ANSWER_FAILED;
        json_decref(body);
    }
    (void)sem_post(neighbor->answered);
}

static void disconnect(struct neighbor *neighbor)
{
    if (neighbor->channel != NULL) {
        rpc_channel_destroy(neighbor->channel);
        neighbor->channel = NULL;
    }
}

static void ask(const struct reachability *reachability, struct neighbor *neighbors, size_t count)
{
    struct buf json = {0};
    json_t *body = json_pack("{s:s}", "address", reachability->address);
    json_append(body, &json);
    json_decref(body);
    sem_t answered;
    (void)sem_init(&answered, 0, 0);
    for (struct neighbor *neighbor = neighbors; neighbor < neighbors + count; neighbor++) {
        struct buf request = {0};
        msg_json_request_encode(&(struct msg_json_request){.json = buf_view(&json)}, &request);
        neighbor->answered = &answered;
        int error =
            neighbor->channel != NULL
                ? 0
                : rpc_channel_create(reachability->rpc, neighbor->address, &neighbor->channel);
        error = error != 0 ? error
                           : rpc_call_start(neighbor->channel, METHOD_NODE_CALL_BACK, &request,
                                            clock_now_ns(clock_system()) + ASK_NS, take_answer,
                                            neighbor, NULL);
        if (error != 0) {
            take_answer(neighbor, &(struct rpc_result){.error = error});
        }
        buf_deinit(&request);
    }
    for (size_t i = 0; i < count; i++) {
        await(&answered);
    }
    for (size_t i = 0; i < count; i++) {
        neighbors[i].answered = NULL;
        if (neighbors[i].answer == ANSWER_NONE) {
            disconnect(&neighbors[i]); /* a new channel has no backoff */
        }
    }
    (void)sem_destroy(&answered);
    buf_deinit(&json);
}

static bool is_reachable(struct reachability *reachability, size_t count)
{
    struct neighbor *preferred = &reachability->neighbors[reachability->preferred % count];
    if (!reachability->has_failed) {
        ask(reachability, preferred, 1);
        if (preferred->answer == ANSWER_REACHED) {
            return true;
        }
    }
    size_t answers[ANSWER_COUNT] = {0};
    ask(reachability, reachability->neighbors, count);
    for (size_t i = count; i-- > 0;) {
        answers[reachability->neighbors[i].answer]++;
        if (reachability->neighbors[i].answer == ANSWER_REACHED) {
            reachability->preferred = i;
        }
    }
    return answers[ANSWER_NONE] < count && answers[ANSWER_FAILED] <= answers[ANSWER_REACHED];
}

static void check(void *context)
{
    struct reachability *reachability = context;
    size_t count = 0;
    pthread_mutex_lock(&reachability->mutex);
    close_finished_callbacks(reachability);
    for (size_t i = 0; i < NEIGHBORS_MAX; i++) {
        struct neighbor *neighbor = &reachability->neighbors[i];
        if (strcmp(neighbor->address, reachability->addresses[i]) != 0) {
            disconnect(neighbor);
            memcpy(neighbor->address, reachability->addresses[i], ADDRESS_BYTES_MAX);
        }
        count += neighbor->address[0] != '\0';
    }
    pthread_mutex_unlock(&reachability->mutex);
    bool has_failed = count > 0 && !is_reachable(reachability, count);
    if (has_failed != reachability->has_failed) {
        reachability->has_failed = has_failed;
        log_event(has_failed ? LOG_WARN : LOG_INFO,
                  has_failed ? "node.unreachable" : "node.reachable", "address=%s",
                  reachability->address);
    }
}

void reachability_set_neighbors(struct reachability *reachability, const json_t *neighbors)
{
    pthread_mutex_lock(&reachability->mutex);
    for (size_t i = 0; i < NEIGHBORS_MAX; i++) {
        const char *address = json_string_value(json_array_get(neighbors, i));
        (void)snprintf(reachability->addresses[i], ADDRESS_BYTES_MAX, "%s",
                       address != NULL ? address : "");
    }
    pthread_mutex_unlock(&reachability->mutex);
}

bool reachability_has_failed(struct reachability *reachability)
{
    return reachability->has_failed;
}

int reachability_create(struct rpc *rpc, struct rpc_server *server, const char *address,
                        struct reachability **out)
{
    struct reachability *reachability = mem_calloc(1, sizeof(*reachability));
    reachability->rpc = rpc;
    reachability->address = address;
    pthread_mutex_init(&reachability->mutex, NULL);
    *out = reachability;
    int error = rpc_server_add_unary(server, METHOD_NODE_CALL_BACK, handle_call_back, reachability);
    return error != 0 ? error
                      : ticker_create("reachability", INTERVAL_NS, check, reachability,
                                      &reachability->ticker);
}

void reachability_stop(struct reachability *reachability)
{
    if (reachability == NULL) {
        return;
    }
    ticker_destroy(reachability->ticker);
    pthread_mutex_lock(&reachability->mutex);
    reachability->is_stopping = true;
    pthread_mutex_unlock(&reachability->mutex);
    for (size_t i = 0; i < reachability->callbacks.count; i++) {
        rpc_channel_destroy(reachability->callbacks.items[i]->channel);
        await(&reachability->callbacks.items[i]->done);
        free_callback(reachability->callbacks.items[i]);
    }
    for (size_t i = 0; i < NEIGHBORS_MAX; i++) {
        disconnect(&reachability->neighbors[i]);
    }
}

void reachability_destroy(struct reachability *reachability)
{
    if (reachability != NULL) {
        ARRAY_DEINIT(&reachability->callbacks);
        pthread_mutex_destroy(&reachability->mutex);
        free(reachability);
    }
}
