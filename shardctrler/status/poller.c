/* See poller.h. A call is shared by its owner and the RPC thread that ends it, and each call in
 * flight keeps its poller alive. So neither a disconnect nor poller_destroy has to wait. */
#include "shardctrler/status/poller.h"

#include "base/assert.h"
#include "base/threads/condition.h"
#include "proto/instance_id.h"
#include "proto/methods.h"

#include <stdatomic.h>
#include <stdlib.h>

struct poller {
    struct rpc *rpc;
    const struct clock *clock;
    uint64_t timeout_ns;
    atomic_size_t references;
    pthread_mutex_t mutex; /* guards the rest */
    pthread_cond_t changed;
    bool has_news;
    bool is_stopped;
};

struct poller_call {
    struct poller *poller;
    uint64_t sent_ns;
    bool has_sizes;
    atomic_uint references; /* the owner's, and the RPC's until it has set the result */
    struct rpc_result result;
    struct buf reply;
};

struct poller *poller_create(struct rpc *rpc, const struct clock *clock, uint64_t timeout_ns)
{
    struct poller *poller = mem_alloc(sizeof(*poller));
    *poller =
        (struct poller){.rpc = rpc, .clock = clock, .timeout_ns = timeout_ns, .references = 1};
    pthread_mutex_init(&poller->mutex, NULL);
    condition_init(&poller->changed);
    return poller;
}

void poller_destroy(struct poller *poller)
{
    if (atomic_fetch_sub(&poller->references, 1) == 1) {
        pthread_cond_destroy(&poller->changed);
        pthread_mutex_destroy(&poller->mutex);
        free(poller);
    }
}

/* ---- waiting ---- */

static void raise_flag(struct poller *poller, bool *flag)
{
    pthread_mutex_lock(&poller->mutex);
    *flag = true;
    pthread_cond_broadcast(&poller->changed);
    pthread_mutex_unlock(&poller->mutex);
}

static bool wait_until(struct poller *poller, uint64_t until_ns, bool ends_at_news)
{
    pthread_mutex_lock(&poller->mutex);
    while (!poller->is_stopped && !(ends_at_news && poller->has_news) &&
           condition_wait_until(&poller->changed, &poller->mutex, until_ns)) {
    }
    poller->has_news &= !ends_at_news;
    bool continues = !poller->is_stopped;
    pthread_mutex_unlock(&poller->mutex);
    return continues;
}

bool poller_wait(struct poller *poller)
{
    return wait_until(poller, UINT64_MAX, true);
}

bool poller_sleep(struct poller *poller, uint64_t until_ns)
{
    return wait_until(poller, until_ns, false);
}

void poller_stop(struct poller *poller)
{
    raise_flag(poller, &poller->is_stopped);
}

/* ---- calls ---- */

void poller_call_release(struct poller_call *call)
{
    if (call != NULL && atomic_fetch_sub(&call->references, 1) == 1) {
        buf_deinit(&call->reply);
        free(call);
    }
}

static void call_done(void *context, const struct rpc_result *result)
{
    struct poller_call *call = context;
    struct poller *poller = call->poller;
    buf_append_bytes(&call->reply, result->reply);
    call->result = (struct rpc_result){.error = result->error, .reply = buf_view(&call->reply)};
    poller_call_release(call);
    raise_flag(poller, &poller->has_news);
    poller_destroy(poller); /* this call's reference */
}

struct poller_call *poller_call_start(struct poller *poller, struct poller_target *target,
                                      const char *method, struct buf *request)
{
    struct poller_call *call = mem_alloc(sizeof(*call));
    *call = (struct poller_call){
        .poller = poller, .sent_ns = clock_now_ns(poller->clock), .references = 2};
    atomic_fetch_add(&poller->references, 1);
    instance_id_append(request, target->instance_id);
    int error = target->channel != NULL
                    ? 0
                    : rpc_channel_create(poller->rpc, target->address, &target->channel);
    error = error != 0 ? error
                       : rpc_call_start(target->channel, method, request,
                                        call->sent_ns + poller->timeout_ns, call_done, call, NULL);
    if (error != 0) {
        call_done(call, &(struct rpc_result){.error = error});
    }
    buf_deinit(request);
    return call;
}

const struct rpc_result *poller_call_result(const struct poller_call *call)
{
    return atomic_load(&call->references) == 1 ? &call->result : NULL;
}

/* ---- polls ---- */

void poller_ask(struct poller *poller, struct poller_target *target,
                const struct msg_status_request *request)
{
    ASSERT(target->call == NULL);
    struct buf bytes = {0};
    msg_status_request_encode(request, &bytes);
    target->call = poller_call_start(poller, target, METHOD_ADMIN_STATUS, &bytes);
    target->call->has_sizes = !request->without_sizes;
}

static void drop_status(struct poller_target *target)
{
    if (target->status != NULL) {
        msg_status_response_deinit(target->status);
        free(target->status);
        target->status = NULL;
    }
}

static void take_status(struct poller_target *target, struct bytes reply)
{
    struct msg_status_response status = {0};
    if (msg_status_response_decode(reply, &status) != 0) {
        return;
    }
    target->status = mem_dup(&status, sizeof(status));
    if (status.header.error != 0 || status.group_id != target->group_id ||
        (target->replica_id != 0 && status.replica_id != target->replica_id)) {
        drop_status(target);
    }
}

bool poller_collect(struct poller_target *target)
{
    struct poller_call *call = target->call;
    if (call == NULL || poller_call_result(call) == NULL) {
        return false;
    }
    drop_status(target);
    target->call = NULL;
    target->status_ns = call->sent_ns;
    target->has_sizes = call->has_sizes;
    target->error = call->result.error;
    if (target->error == 0) {
        take_status(target, call->result.reply);
    } else if (target->error == ERR_UNAVAILABLE) {
        poller_disconnect(target);
    }
    poller_call_release(call);
    return true;
}

void poller_disconnect(struct poller_target *target)
{
    if (target->channel != NULL) {
        rpc_channel_destroy(target->channel);
        target->channel = NULL;
    }
    poller_call_release(target->call);
    target->call = NULL;
    drop_status(target);
}
