/* See metrics_call.h. */
#include "server/monitor/metrics_call.h"

#include "base/threads/worker.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <jansson.h>
#include <stdlib.h>

struct job {
    const struct metrics_call *metrics;
    struct rpc_call *call;
};

static void reply(const struct job *job)
{
    struct buf text = {0};
    job->metrics->collect(job->metrics->context, &text);
    json_t *body = json_pack("{s:s%}", "text", (const char *)text.data, text.size);
    char *json = json_dumps(body, JSON_COMPACT);
    buf_clear(&text);
    msg_json_response_encode(
        &(struct msg_json_response){.json = bytes_of_string(json != NULL ? json : "")}, &text);
    rpc_call_reply(job->call, &text);
    buf_deinit(&text);
    free(json);
    json_decref(body);
}

/* worker_job_fn */
static bool run_job(void *context, bool stopping)
{
    struct job *job = context;
    if (stopping) {
        rpc_call_fail(job->call, ERR_SHUTDOWN, NULL);
    } else {
        reply(job);
    }
    free(job);
    return true;
}

static void handle_metrics(void *context, struct rpc_call *call, struct bytes request,
                           struct blob *owner)
{
    (void)request;
    (void)owner;
    struct job *job = mem_alloc(sizeof(*job));
    *job = (struct job){context, call};
    int error = worker_add(job->metrics->worker, run_job, job);
    if (error != 0) {
        free(job);
        rpc_call_fail(call, error, NULL);
    }
}

int metrics_call_open(struct metrics_call *metrics, struct rpc_server *server)
{
    int error = worker_create(&metrics->worker);
    return error != 0 ? error
                      : rpc_server_add_unary(server, METHOD_ADMIN_METRICS, handle_metrics, metrics);
}

void metrics_call_close(struct metrics_call *metrics)
{
    if (metrics->worker != NULL) {
        worker_destroy(metrics->worker);
        metrics->worker = NULL;
    }
}
