/* See quota_exchange.h. One call at a time. */
#include "shardkv/move/quota_exchange.h"

#include "base/bytes.h"
#include "base/log.h"
#include "base/threads/routine.h"
#include "client/controller/controller_client.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

#define IDLE_POLL_NS        (250 * NS_PER_MS) /* without quotas */
#define RETRY_NS            (250 * NS_PER_MS)
#define OLD_CONTROLLER_NS   (10 * NS_PER_S)
#define EXCHANGE_TIMEOUT_NS (3 * NS_PER_S)

struct quota_exchange {
    struct quota_exchange_options options;
    struct controller_client *controllers;
    struct rpc_timer *timer;
    /* A group can be finalized before the controllers are upgraded. Those of 0.4 reject allowances. */
    _Atomic uint64_t old_controller_until_ns;
    _Atomic uint64_t next_call_ns; /* UINT64_MAX during a call */
    pthread_mutex_t mutex; /* guards the rest, and the timer's being there */
    bool closing;
};

static void poll_at(struct quota_exchange *exchange, uint64_t time_ns)
{
    pthread_mutex_lock(&exchange->mutex);
    if (!exchange->closing) {
        rpc_timer_set(exchange->timer, time_ns);
    }
    pthread_mutex_unlock(&exchange->mutex);
}

static void end_call(struct quota_exchange *exchange, int error)
{
    uint64_t now_ns = clock_now_ns(exchange->options.clock);
    if (error == ERR_CORRUPT) {
        atomic_store(&exchange->old_controller_until_ns, now_ns + OLD_CONTROLLER_NS);
    }
    atomic_store(&exchange->next_call_ns, error == 0 ? 0 : now_ns + RETRY_NS);
}

/* controller_done_fn */
static void answered(void *context, int error, const char *text, struct bytes reply)
{
    struct quota_exchange *exchange = context;
    struct msg_share_quotas_response response = {0};
    if (error == 0) {
        error = msg_share_quotas_response_decode(reply, &response);
    }
    if (error == 0) {
        kv_service_learn_quotas(exchange->options.service, response.quota_uses,
                                response.silent_groups);
    } else {
        LOG_DBG("quotas.not_shared", "error=%s text=\"%.200s\"", err_name(error),
                text != NULL ? text : "");
    }
    end_call(exchange, error);
}

static void report(struct quota_exchange *exchange)
{
    struct buf uses = {0};
    bool may_grant =
        clock_now_ns(exchange->options.clock) >= atomic_load(&exchange->old_controller_until_ns);
    if (!kv_service_report_quotas(exchange->options.service, may_grant, &uses)) {
        return;
    }
    atomic_store(&exchange->next_call_ns, UINT64_MAX);
    struct msg_share_quotas_request request = {
        .header = {.cluster_id = exchange->options.cluster_id},
        .group_id = exchange->options.group_id,
        .quota_uses = buf_view(&uses),
    };
    struct buf bytes = {0};
    msg_share_quotas_request_encode(&request, &bytes);
    buf_deinit(&uses);
    uint64_t deadline_ns = clock_now_ns(exchange->options.clock) + EXCHANGE_TIMEOUT_NS;
    int error = controller_client_call(exchange->controllers, METHOD_CONTROLLER_SHARE_QUOTAS,
                                       &bytes, deadline_ns, answered, exchange);
    buf_deinit(&bytes);
    if (error != 0) {
        end_call(exchange, error);
    }
}

static void poll_quotas(void *context)
{
    struct quota_exchange *exchange = context;
    bool has_quotas = kv_service_poll_quotas(exchange->options.service);
    if (has_quotas &&
        clock_now_ns(exchange->options.clock) >= atomic_load(&exchange->next_call_ns)) {
        report(exchange);
    }
    uint64_t now_ns = clock_now_ns(exchange->options.clock);
    poll_at(exchange,
            has_quotas ? now_ns + QUOTA_POLL_NS : routine_next_tick(now_ns, IDLE_POLL_NS));
}

int quota_exchange_create(const struct quota_exchange_options *options, struct quota_exchange **out)
{
    struct quota_exchange *exchange = mem_calloc(1, sizeof(*exchange));
    char why[256];
    exchange->options = *options;
    int error = controller_client_create(options->rpc, options->clock, options->controllers,
                                         options->cluster_id, options->seed, &exchange->controllers,
                                         why, sizeof(why));
    if (error != 0) {
        free(exchange);
        return error;
    }
    controller_client_expect(exchange->controllers, options->controllers_instance_id);
    pthread_mutex_init(&exchange->mutex, NULL);
    exchange->timer = rpc_timer_create(options->rpc, poll_quotas, exchange);
    poll_at(exchange, clock_now_ns(options->clock) + QUOTA_POLL_NS);
    *out = exchange;
    return 0;
}

void quota_exchange_destroy(struct quota_exchange *exchange)
{
    if (exchange == NULL) {
        return;
    }
    pthread_mutex_lock(&exchange->mutex);
    exchange->closing = true;
    pthread_mutex_unlock(&exchange->mutex);
    rpc_timer_destroy(exchange->timer);
    controller_client_destroy(exchange->controllers);
    pthread_mutex_destroy(&exchange->mutex);
    free(exchange);
}
