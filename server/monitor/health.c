/* See health.h. The state is looked at when somebody asks, and every HEALTH_LOOK_NS while
 * somebody watches. */
#include "server/monitor/health.h"

#include "base/assert.h"
#include "proto/generated/health.h"
#include "server/monitor/services.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>

enum { QUEUE_BYTES_MAX = 1024 };

struct watcher {
    LIST_ENTRY(watcher) link;
    struct rpc_stream *stream;
    bool asked; /* its request came */
    bool is_known;
    bool needs_leader;       /* of the service it asked for */
    enum health_status told; /* last; 0: nothing yet */
};

struct health {
    health_serves_fn serves;
    void *context;
    struct served_service services[SERVICES_MAX];
    size_t service_count;
    struct rpc_timer *look;

    pthread_mutex_t mutex; /* guards what follows */
    LIST_HEAD(, watcher) watchers;
    bool is_timer_set;
    bool stopping;
};

/* ---- what is so ---- */

static bool replica_serves(void *node)
{
    struct node_status status;
    node_status(node, &status);
    return status.attention == NODE_SOUND && status.role != NODE_LEARNER &&
           status.leader_address[0] != '\0';
}

/* False: there is no such service. */
static bool find_service(const struct health *health, struct bytes name, bool *needs_leader)
{
    *needs_leader = true;
    for (size_t i = 0; i < health->service_count; i++) {
        if (bytes_equal(health->services[i].name, name)) {
            *needs_leader = health->services[i].needs_leader;
            return true;
        }
    }
    return name.size == 0;
}

/* With the mutex held. */
static enum health_status status_of(const struct health *health, bool needs_leader)
{
    bool serves = !health->stopping && (!needs_leader || health->serves(health->context));
    return serves ? HEALTH_SERVING : HEALTH_NOT_SERVING;
}

/* ---- Check ---- */

static void handle_health_check(void *context, struct rpc_call *call, struct bytes request,
                                struct blob *owner)
{
    (void)owner;
    struct health *health = context;
    struct msg_health_request asked;
    bool needs_leader = false;
    int error = msg_health_request_decode(request, &asked);
    if (error != 0 || !find_service(health, asked.service, &needs_leader)) {
        rpc_call_fail(call, error != 0 ? error : ERR_NOT_FOUND,
                      error != 0 ? NULL : "this server has no such service");
        return;
    }
    pthread_mutex_lock(&health->mutex);
    enum health_status status = status_of(health, needs_leader);
    pthread_mutex_unlock(&health->mutex);
    struct buf reply = {0};
    msg_health_response_encode(&(struct msg_health_response){.status = status}, &reply);
    rpc_call_reply(call, &reply);
    buf_deinit(&reply);
}

/* ---- Watch ---- */

/* With the mutex held. Who does not read hears of the state there is when he does. */
static void tell(struct watcher *watcher, enum health_status of_service)
{
    enum health_status status = watcher->is_known ? of_service : HEALTH_SERVICE_UNKNOWN;
    if (!watcher->asked || status == watcher->told) {
        return;
    }
    struct buf message = {0};
    msg_health_response_encode(&(struct msg_health_response){.status = status}, &message);
    if (rpc_stream_send(watcher->stream, &message) == 0) {
        watcher->told = status;
    }
    buf_deinit(&message);
}

/* With the mutex held. */
static void set_timer(struct health *health)
{
    if (!health->is_timer_set) {
        health->is_timer_set = true;
        rpc_timer_set(health->look, clock_now_ns(clock_system()) + HEALTH_LOOK_NS);
    }
}

static void look(void *context)
{
    struct health *health = context;
    pthread_mutex_lock(&health->mutex);
    health->is_timer_set = false;
    if (LIST_EMPTY(&health->watchers)) {
        pthread_mutex_unlock(&health->mutex);
        return;
    }
    enum health_status with_leader = status_of(health, true);
    enum health_status without_leader = status_of(health, false);
    for (struct watcher *watcher = LIST_FIRST(&health->watchers); watcher != NULL;
         watcher = LIST_NEXT(watcher, link)) {
        tell(watcher, watcher->needs_leader ? with_leader : without_leader);
    }
    set_timer(health);
    pthread_mutex_unlock(&health->mutex);
}

static int watch_opened(void *context, struct rpc_stream *stream)
{
    struct health *health = context;
    struct watcher *watcher = mem_calloc(1, sizeof(*watcher));
    watcher->stream = stream;
    rpc_stream_limit_queue(stream, QUEUE_BYTES_MAX);
    rpc_stream_set_user(stream, watcher);
    pthread_mutex_lock(&health->mutex);
    LIST_INSERT_HEAD(&health->watchers, watcher, link);
    pthread_mutex_unlock(&health->mutex);
    return 0;
}

static bool watch_message(void *context, struct rpc_stream *stream, struct bytes message,
                          struct blob *owner)
{
    (void)owner;
    struct health *health = context;
    struct watcher *watcher = rpc_stream_user(stream);
    struct msg_health_request asked;
    if (msg_health_request_decode(message, &asked) != 0) {
        rpc_stream_cancel(stream);
        return true;
    }
    pthread_mutex_lock(&health->mutex);
    watcher->is_known = find_service(health, asked.service, &watcher->needs_leader);
    watcher->asked = true;
    tell(watcher, status_of(health, watcher->needs_leader));
    set_timer(health);
    pthread_mutex_unlock(&health->mutex);
    return true;
}

/* A client that has asked only listens from now on. */
static void watch_finished(void *context, struct rpc_stream *stream)
{
    struct health *health = context;
    const struct watcher *watcher = rpc_stream_user(stream);
    pthread_mutex_lock(&health->mutex);
    if (!watcher->asked) {
        rpc_stream_finish(stream);
    }
    pthread_mutex_unlock(&health->mutex);
}

static void watch_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)error;
    (void)text;
    struct health *health = context;
    struct watcher *watcher = rpc_stream_user(stream);
    pthread_mutex_lock(&health->mutex);
    LIST_REMOVE(watcher, link);
    pthread_mutex_unlock(&health->mutex);
    free(watcher);
}

/* ---- life ---- */

static int create(struct rpc *rpc, struct rpc_server *server, health_serves_fn serves,
                  void *context, struct health **out)
{
    const struct rpc_stream_events health_watch_events = {.opened = watch_opened,
                                                          .message = watch_message,
                                                          .closed = watch_closed,
                                                          .finished = watch_finished};
    struct health *health = mem_calloc(1, sizeof(*health));
    health->serves = serves;
    health->context = context;
    pthread_mutex_init(&health->mutex, NULL);
    health->look = rpc_timer_create(rpc, look, health);
    int error = rpc_server_add_unary(server, METHOD_HEALTH_CHECK, handle_health_check, health);
    error = error != 0
                ? error
                : rpc_server_add_stream(server, METHOD_HEALTH_WATCH, &health_watch_events, health);
    if (error != 0) {
        health_destroy(health);
        return error;
    }
    *out = health;
    return 0;
}

int health_create(struct rpc *rpc, struct rpc_server *server, struct node *node,
                  enum method_server kind, struct health **out)
{
    int error = create(rpc, server, replica_serves, node, out);
    if (error == 0) {
        (*out)->service_count = services_list(kind, (*out)->services);
    }
    return error;
}

int health_create_for_proxy(struct rpc *rpc, struct rpc_server *server, health_serves_fn serves,
                            void *context, struct health **out)
{
    int error = create(rpc, server, serves, context, out);
    if (error != 0) {
        return error;
    }
    struct health *health = *out;
    health->service_count = services_list(METHOD_BY_CONTROLLERS, health->services);
    for (size_t i = 0; i < health->service_count; i++) {
        struct served_service *service = &health->services[i];
        service->needs_leader = memcmp(service->name.data, "grpc.", 5) != 0;
    }
    return 0;
}

void health_stop(struct health *health)
{
    pthread_mutex_lock(&health->mutex);
    health->stopping = true;
    pthread_mutex_unlock(&health->mutex);
    look(health);
}

void health_destroy(struct health *health)
{
    if (health != NULL) {
        rpc_timer_destroy(health->look);
        ASSERT(LIST_EMPTY(&health->watchers));
        pthread_mutex_destroy(&health->mutex);
        free(health);
    }
}
