/* See metrics_call.h. */
#include "server/monitor/metrics_call.h"

#include "base/threads/worker.h"
#include "cluster/control/json_call.h"
#include "proto/methods.h"

#include <stdlib.h>

struct job {
    const struct metrics_call *metrics;
    struct rpc_call *call;
};

static void reply(const struct job *job)
{
    struct buf text = {0};
    job->metrics->collect(job->metrics->context, &text);
    json_reply(job->call,
               &(struct json_reply){.method = METHOD_ADMIN_METRICS,
                                    .body = json_pack("{s:o}", "text", json_of_buf(&text))});
    buf_deinit(&text);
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
    (void)owner;
    struct json_request parsed = {.method = METHOD_ADMIN_METRICS};
    int error = json_request_parse(request, &parsed);
    json_decref(parsed.body);
    if (error != 0) {
        json_reply(call, &(struct json_reply){.error = error, .text = parsed.text});
        return;
    }
    struct job *job = mem_alloc(sizeof(*job));
    *job = (struct job){context, call};
    error = worker_add(job->metrics->worker, run_job, job);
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
