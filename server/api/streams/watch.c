/* KeyValue.Watch, as a task (task.h). */
#include "base/backoff.h"
#include "client/watch/watch_memory.h"
#include "client/watch/watch_polling.h"
#include "proto/generated/shardkv_api.h"
#include "proto/ranges/shard_map.h"
#include "server/api/streams/task.h"

enum { READ_AHEAD_BYTES = 4 * 1024 * 1024, POLL_MAX_NS = 200 * NS_PER_MS };
#define TOKEN_REFRESH_NS (10 * NS_PER_S)

static const char OUTAGE_TEXT[] =
    "no leader is reachable for some of the watched keys; check 'shardctl health'";

struct watch_task {
    struct task task;
    struct skv_watch *watch; /* NULL: not opened yet, or parked */
    struct buf token;        /* of the last response */
    struct charge memory;    /* while the watch is open, only `reserve` uses it */
    uint64_t idle_bytes;     /* stays reserved while the task is parked, so that it can resume */
    uint64_t refresh_ns;
    uint64_t poll_ns;
    bool resumed;
    bool established;
    bool in_outage; /* as last reported */
};

/* watch_reserve_fn */
static bool reserve(void *context, uint64_t bytes)
{
    struct watch_task *self = context;
    if (self->idle_bytes != 0) {
        return api_charge_stream(&self->memory, bytes, API_HEADROOM_FOR_CALLS);
    }
    self->memory = api_charge(budget_client_memory(), self->task.account);
    self->idle_bytes = bytes;
    return api_charge_stream(&self->memory, bytes, API_HEADROOM_FOR_CHANGES);
}

static uint64_t open_watch(struct watch_task *self)
{
    struct task *task = &self->task;
    struct msg_api_watch_request request;
    if (msg_api_watch_request_decode(task->request, &request) != 0) {
        return task_fail(task, SKV_INVALID, "the request is not a valid WatchRequest");
    }
    struct bytes token = self->established ? buf_view(&self->token) : request.resume_token;
    const struct skv_watch_options options = {
        .size = sizeof(options),
        .key = task_option(request.key),
        .key_size = request.key.size,
        .prefix = task_option(request.prefix),
        .prefix_size = request.prefix.size,
        .tag = task_option(request.tag),
        .tag_size = request.tag.size,
        .token = task_option(token),
        .token_size = token.size,
        .bytes_max = READ_AHEAD_BYTES,
        .ready = task_wake,
        .ready_context = task,
    };
    char why[SKV_ERROR_TEXT_BYTES];
    int code = watch_start_bounded(api_client_library(task->client), &options, reserve,
                                   &self->watch, why, sizeof(why));
    self->resumed = token.size > 0;
    self->poll_ns = NS_PER_MS / 2;
    return code == SKV_OK ? TASK_AGAIN
                          : task_fail(task, code, code == SKV_BUSY ? API_MEMORY_TEXT : why);
}

static struct bytes current_token(struct watch_task *self)
{
    size_t size = 0;
    const void *token = skv_watch_token(self->watch, &size);
    return bytes_of(token, size);
}

static uint64_t respond(struct watch_task *self, enum msg_api_watch_response_type type,
                        uint64_t now_ns)
{
    buf_clear(&self->token);
    buf_append_bytes(&self->token, current_token(self));
    const struct msg_api_watch_response response = {
        .type = type,
        .resume_token = buf_view(&self->token),
        .message = bytes_of_string(type == MSG_API_WATCH_RESPONSE_OUTAGE ? OUTAGE_TEXT : "")};
    msg_api_watch_response_encode(&response, &self->task.response);
    self->refresh_ns = now_ns + TOKEN_REFRESH_NS;
    return TASK_AGAIN;
}

static uint64_t establish(struct watch_task *self, uint64_t now_ns)
{
    struct task *task = &self->task;
    char why[SKV_ERROR_TEXT_BYTES];
    int code = watch_connection_state(self->watch, why, sizeof(why));
    /* A resumed watch knows its position, so it can begin during an outage. */
    if (code == SKV_OK ||
        (code == SKV_UNAVAILABLE && self->resumed && skv_watch_outage_ms(self->watch) > 0)) {
        self->established = true;
        return respond(self, MSG_API_WATCH_RESPONSE_ESTABLISHED, now_ns);
    }
    if (code != SKV_UNAVAILABLE || !task_may_wait(task, code, now_ns)) {
        return task_fail(task, code, code == SKV_UNAVAILABLE ? OUTAGE_TEXT : why);
    }
    self->poll_ns = backoff_delay(self->poll_ns, POLL_MAX_NS, 1);
    return now_ns + self->poll_ns < task->give_up_ns ? now_ns + self->poll_ns : task->give_up_ns;
}

/* Adds `change`, and as many of the following changes as fit. */
static void add_changes(struct watch_task *self, const struct skv_change *change)
{
    struct buf *response = &self->task.response;
    task_size_response(&self->task, change->key_size + change->value_size + 2 * self->token.size);
    for (;; change = skv_watch_next(self->watch, 0)) {
        const struct msg_api_event event = {
            .type = (enum msg_api_event_type)change->kind, /* they have the same numbers */
            .key = bytes_of(change->key, change->key_size),
            .value = bytes_of(change->value, change->value_size),
            .version = change->version,
            .ttl_ms = change->ttl_ms,
            .time_ms = change->time_ms};
        msg_api_watch_response_add_events(&event, response);
        size_t next_bytes = watch_next_bytes(self->watch);
        if (next_bytes == 0 || response->size + next_bytes > TASK_RESPONSE_BYTES) {
            return;
        }
    }
}

static uint64_t step(struct task *task, uint64_t now_ns)
{
    struct watch_task *self = (struct watch_task *)task;
    char why[SKV_ERROR_TEXT_BYTES];
    if (self->watch == NULL) {
        return open_watch(self);
    }
    if (!self->established) {
        return establish(self, now_ns);
    }
    if (self->in_outage ? skv_watch_outage_ms(self->watch) == 0 &&
                              watch_connection_state(self->watch, why, sizeof(why)) == SKV_OK
                        : skv_watch_outage_ms(self->watch) > 0) {
        self->in_outage = !self->in_outage;
        return respond(self,
                       self->in_outage ? MSG_API_WATCH_RESPONSE_OUTAGE
                                       : MSG_API_WATCH_RESPONSE_RECOVERED,
                       now_ns);
    }
    const struct skv_change *change = skv_watch_next(self->watch, 0);
    if (change->outcome == SKV_DONE && change->kind == SKV_CHANGE_LOST) {
        return respond(self, MSG_API_WATCH_RESPONSE_LOST, now_ns);
    }
    if (change->outcome == SKV_DONE) {
        add_changes(self, change);
        watch_adjust_memory(self->watch);
        return respond(self, MSG_API_WATCH_RESPONSE_CHANGES, now_ns);
    }
    if (change->code == SKV_DENIED) {
        (void)watch_connection_state(self->watch, why, sizeof(why));
        return task_fail(task, SKV_DENIED, why);
    }
    watch_adjust_memory(self->watch);
    if (now_ns >= self->refresh_ns) {
        if (!bytes_equal(current_token(self), buf_view(&self->token))) {
            return respond(self, MSG_API_WATCH_RESPONSE_CHANGES, now_ns);
        }
        self->refresh_ns = now_ns + TOKEN_REFRESH_NS;
    }
    return self->in_outage || change->code != SKV_TIMEOUT ? now_ns + POLL_MAX_NS : self->refresh_ns;
}

static void park(struct task *task)
{
    struct watch_task *self = (struct watch_task *)task;
    skv_watch_close(self->watch);
    self->watch = NULL;
    charge_force(&self->memory, self->idle_bytes);
}

static void close_watch(struct task *task)
{
    struct watch_task *self = (struct watch_task *)task;
    skv_watch_close(self->watch);
    buf_deinit(&self->token);
    charge_release(&self->memory);
}

const struct task_kind API_WATCH_TASK = {.size = sizeof(struct watch_task),
                                         .token_bytes_max = SHARD_MAP_KEY_BYTES_MAX /
                                                            2, /* a token has each bound once */
                                         .step = step,
                                         .park = park,
                                         .close = close_watch};
