/* See fetch.h. Each callback writes only its own fetch, before it posts the semaphore. */
#include "shardctl/support/fetch.h"

#include "base/assert.h"
#include "client/client_rpc.h"
#include "cluster/control/json_call.h"

#include <semaphore.h>

struct pending {
    struct fetch *fetch;
    struct rpc_channel *channel;
    sem_t *done;
};

static void on_done(void *context, const struct rpc_result *result)
{
    struct pending *pending = context;
    struct fetch *fetch = pending->fetch;
    struct msg_json_response response = {0};
    int error = result->error;
    error = error != 0
                ? error
                : json_response_parse(fetch->method, result->reply, &response, &fetch->reply);
    const char *text =
        result->error != 0 ? client__plain_text(result->text) : response.header.message;
    fetch->error = error;
    (void)snprintf(fetch->text, sizeof(fetch->text), "%s",
                   text[0] != '\0' ? text : err_text(error));
    (void)sem_post(pending->done);
}

static void start(struct ctl *ctl, struct pending *pending)
{
    const struct fetch *fetch = pending->fetch;
    struct buf request = {0};
    json_t *body = json_pack("{s:o*}", "file", json_string(fetch->file));
    json_request_encode(fetch->method, body, &request);
    int error = rpc_channel_create(ctl->rpc, fetch->address, &pending->channel);
    error = error != 0 ? error
                       : rpc_call_start(pending->channel, fetch->method, &request,
                                        ctl_deadline_ns(ctl), on_done, pending, NULL);
    if (error != 0) {
        on_done(pending, &(struct rpc_result){.error = error, .text = ""});
    }
    json_decref(body);
    buf_deinit(&request);
}

void fetch_batch(struct ctl *ctl, struct fetch *fetches, size_t count)
{
    ASSERT_CMP(count, <=, FETCH_BATCH_MAX);
    struct pending pending[FETCH_BATCH_MAX];
    sem_t done;
    (void)sem_init(&done, 0, 0);
    for (size_t i = 0; i < count; i++) {
        pending[i] = (struct pending){.fetch = &fetches[i], .done = &done};
        start(ctl, &pending[i]);
    }
    for (size_t i = 0; i < count; i++) {
        while (sem_wait(&done) != 0) {
        }
    }
    for (size_t i = 0; i < count; i++) {
        rpc_channel_destroy(pending[i].channel);
    }
    (void)sem_destroy(&done);
}
