/* Schedules tasks: see task.h. Only the locks of budgets and routines are taken under streams->mutex. */
#include "server/api/streams/task.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "base/threads/routine.h"
#include "base/threads/scope.h"
#include "client/caller.h"
#include "client/embedded.h"
#include "server/api/status.h"

#include <stdio.h>
#include <stdlib.h>

enum {
    QUICK_THREADS_MAX = 2,
    ACCOUNT_THREADS_MAX = 32,
    BLOCKING_THREADS_MAX = ACCOUNT_THREADS_MAX / 8 * 9, /* with the budget's reserve */
    QUICK_REQUEST_BYTES_MAX = 1024 * 1024, /* above any valid one; bounds the time to decode it */
    FRAMING_BYTES = 256,
    CAPACITY_POLL_MS = 10,
    CAPACITY_POLL_MAX_MS = 200,
    PARK_AFTER_NS = 500 * NS_PER_MS,
};

static const uint32_t SLOTS_MAX[SLOT_KINDS] = {
    [SLOT_SCAN] = 16,
    [SLOT_CONSISTENT_SCAN] = 64, /* each has a thread that renews its snapshot */
    [SLOT_DELETION] = 16,        /* half of the blocking threads */
    [SLOT_SNAPSHOT_READ] = 768,
    [SLOT_LARGE_SNAPSHOT] = 16, /* each pins a view, and may have a million keys */
};

TAILQ_HEAD(task_list, task);

struct pool_thread { /* has a real one only while it is busy */
    struct pool *pool;
    struct routine *routine;
    bool is_busy;
};

struct pool {
    struct api_streams *streams;
    struct fair_queue queue;
    uint32_t thread_count;
    uint32_t threads_max;
    struct pool_thread threads[BLOCKING_THREADS_MAX];
};

struct api_streams {
    struct api_clients *clients;
    struct api_compression *compression;
    struct scope *scope;
    atomic_bool stopping;
    struct budget slots[SLOT_KINDS];
    struct budget blocking_threads;

    pthread_mutex_t mutex;  /* guards the rest */
    pthread_cond_t drained; /* `all` is empty */
    struct task_list all;
    struct task_list deferred; /* their accounts have no blocking thread left */
    struct pool pools[2];      /* indexed by task.on_blocking_pool */
};

/* ---- steps ---- */

bool task_take_slot(struct task *task, enum task_slot slot)
{
    struct charge taken = api_charge(&task->streams->slots[slot], task->account);
    if (task->slot.amount > 0 && task->slot.budget == taken.budget) {
        return true;
    }
    if (!charge_set(&taken, 1)) {
        return false;
    }
    task_release_slot(task);
    task->slot = taken;
    return true;
}

void task_release_slot(struct task *task)
{
    charge_release(&task->slot);
}

bool task_reserve(struct task *task, uint64_t bytes)
{
    return api_charge_stream(&task->buffers, bytes, API_HEADROOM_FOR_CALLS);
}

void task_size_response(struct task *task, size_t payload_bytes)
{
    (void)buf_reserve(&task->response, payload_bytes + FRAMING_BYTES);
}

uint64_t task_await_capacity(struct task *task, const char *text, uint64_t now_ns)
{
    if (!task_may_wait(task, SKV_BUSY, now_ns)) {
        return task_fail(task, SKV_BUSY, text);
    }
    uint64_t poll_ms = min_of(CAPACITY_POLL_MS + task->refusal_count++, CAPACITY_POLL_MAX_MS);
    return min_of(now_ns + poll_ms * NS_PER_MS, task->give_up_ns);
}

uint64_t task_fail(struct task *task, int code, const char *text)
{
    char reason[SKV_ERROR_TEXT_BYTES];
    char partial[RPC_ERROR_TEXT_BYTES_MAX];
    client_reason(api_client_library(task->client), code, reason, sizeof(reason));
    if (task->has_written) {
        (void)snprintf(partial, sizeof(partial),
                       "the range may be partly deleted; repeat the call: %.190s",
                       code == SKV_SHUTDOWN ? "the server is shutting down" : reason);
        text = partial;
    } else if (text == NULL && (code == SKV_DENIED || code == SKV_SLOW_DOWN)) {
        text = reason;
    }
    if (task->stream != NULL) {
        api_stream_fail(task->stream, code, task->has_written ? SKV_UNKNOWN : SKV_NOT_DONE, text);
    } else {
        api_call_fail(task->call, code, SKV_NOT_DONE, text);
    }
    task->ended = true;
    return TASK_AGAIN;
}

uint64_t task_fail_status(struct task *task, const struct rpc_status *status)
{
    rpc_stream_fail_status(task->stream, status);
    task->ended = true;
    return TASK_AGAIN;
}

void task_deliver(struct task *task, struct blob *request)
{
    int code = SKV_INVALID;
    if (request != NULL) {
        code = api_charge_request(&task->inbox_memory, blob_view(request).size) ? SKV_OK : SKV_BUSY;
    }
    task->inbox = code == SKV_OK ? blob_ref(request) : NULL;
    atomic_store(&task->inbox_code, code);
    task_wake(task);
}

int task_receive(struct task *task, struct bytes *request)
{
    int code = atomic_load(&task->inbox_code);
    *request = code == SKV_OK ? blob_view(task->inbox) : BYTES_EMPTY;
    return code;
}

static void clear_inbox(struct task *task)
{
    blob_unref(task->inbox);
    task->inbox = NULL;
    charge_release(&task->inbox_memory);
    atomic_store(&task->inbox_code, SKV_PENDING);
}

void task_release_request(struct task *task)
{
    clear_inbox(task);
    rpc_stream_resume(task->stream);
}

static void start_waiting(struct task *task, uint64_t now_ns)
{
    task->give_up_ns = now_ns + api_timeout_ms(task->deadline_ns, now_ns) * NS_PER_MS;
}

bool task_may_wait(struct task *task, int code, uint64_t now_ns)
{
    if (task->give_up_ns == 0) {
        start_waiting(task, now_ns);
    }
    return now_ns < task->give_up_ns && (code == SKV_TIMEOUT || code == SKV_UNAVAILABLE ||
                                         code == SKV_BUSY || code == SKV_SLOW_DOWN);
}

/* False: the stream is full. Its `writable` event will wake the task. */
static bool flush(struct task *task)
{
    if (task->ended) {
        return true;
    }
    if (task->stream != NULL && task->response.size > 0) {
        charge_release(&task->unsent); /* the stream charges what it accepts */
        int error = rpc_stream_send(task->stream, &task->response);
        if (error == ERR_BUSY) {
            charge_force(&task->unsent, task->response.size);
            return false;
        }
        if (error != 0) {
            (void)task_fail(task, SKV_UNAVAILABLE, NULL);
            return true;
        }
        task->park_ns = 0;
        task->refusal_count = 0;
    }
    if (task->complete && task->stream != NULL) {
        rpc_stream_finish(task->stream);
    } else if (task->complete) {
        api_compression_reply(task->streams->compression, task->call, &task->response);
    }
    task->ended = task->complete;
    return true;
}

static uint64_t await_reader(struct task *task, uint64_t now_ns)
{
    if (now_ns >= task->expires_ns) {
        return task_fail(task, SKV_TIMEOUT, "the responses were not read within the timeout");
    }
    bool slot_is_wanted =
        task->slot.amount > 0 && budget_available(task->slot.budget, task->account) == 0;
    task->park_ns = task->park_ns != 0 ? task->park_ns : now_ns + PARK_AFTER_NS;
    if (now_ns < task->park_ns && !slot_is_wanted) {
        return task->park_ns;
    }
    if (task->kind->park != NULL) {
        task->kind->park(task);
    }
    return task->expires_ns;
}

static bool is_abandoned(void *context)
{
    const struct task *task = context;
    return task->call != NULL ? rpc_call_is_abandoned(task->call) : atomic_load(&task->cancelled);
}

/* Returns when to run the task again. */
static uint64_t advance(struct task *task, uint64_t now_ns)
{
    task->ended = task->ended || atomic_load(&task->cancelled);
    if (!task->ended && atomic_load(&task->streams->stopping)) {
        return task_fail(task, SKV_SHUTDOWN, NULL);
    }
    if (!task->ended && task->call != NULL && is_abandoned(task)) {
        return task_fail(task, SKV_TIMEOUT, NULL);
    }
    if (!flush(task)) {
        return await_reader(task, now_ns);
    }
    struct client_caller previous = client_caller_swap((struct client_caller){is_abandoned, task});
    uint64_t wake_ns = task->ended ? TASK_AGAIN : task->kind->step(task, now_ns);
    (void)client_caller_swap(previous);
    return flush(task) ? wake_ns : await_reader(task, now_ns);
}

/* ---- scheduling ---- */

static void unref(struct task *task)
{
    if (atomic_fetch_sub(&task->references, 1) == 1) {
        clear_inbox(task);
        free(task);
    }
}

static void close_task(struct task *task)
{
    task->kind->close(task);
    task_release_slot(task);
    rpc_timer_destroy(task->timer);
    buf_deinit(&task->response);
    blob_unref(task->owner);
    charge_release(&task->buffers);
    charge_release(&task->unsent);
    charge_release(&task->memory);
    if (task->stream != NULL) {
        rpc_stream_unref(task->stream);
    }
    api_client_release(task->client);
}

static uint64_t run_tasks(void *context);

/* Mutex held, as for the next five. NULL: all are busy. */
static struct pool_thread *idle_thread(struct pool *pool)
{
    for (uint32_t i = 0; i < pool->thread_count; i++) {
        if (!pool->threads[i].is_busy) {
            return &pool->threads[i];
        }
    }
    return NULL;
}

/* False: the pool has no thread, and cannot get one. */
static bool staff(struct pool *pool)
{
    if (pool->thread_count < pool->threads_max && idle_thread(pool) == NULL) {
        struct pool_thread *thread = &pool->threads[pool->thread_count];
        const struct routine_options options = {
            .name = "api-streams", .run = run_tasks, .context = thread};
        thread->pool = pool;
        struct scope *scope = scope_enter(pool->streams->scope);
        pool->thread_count += routine_create(&options, &thread->routine) == 0;
        (void)scope_enter(scope);
    }
    return pool->thread_count > 0;
}

static void make_runnable(struct task *task)
{
    struct pool *pool = &task->streams->pools[task->on_blocking_pool];
    bool is_staffed = staff(pool);
    ASSERT(is_staffed); /* after task_start's routine, creating another cannot fail */
    fair_queue_push(&pool->queue, &task->item);
    struct pool_thread *thread = idle_thread(pool);
    if (thread != NULL) {
        thread->is_busy = true;
        routine_wake(thread->routine);
    }
}

/* A blocking step may wait for seconds, so the order of the queue alone would not be fair. */
static void enqueue(struct task *task)
{
    task->scheduled = true;
    if (!task->on_blocking_pool || charge_set(&task->thread, 1)) {
        make_runnable(task);
    } else {
        TAILQ_INSERT_TAIL(&task->streams->deferred, task, deferred_link);
    }
}

static void release_thread(struct task *task)
{
    struct task_list *deferred = &task->streams->deferred;
    charge_release(&task->thread);
    uint64_t refused_account = ACCOUNT_CLUSTER;
    for (struct task *at = TAILQ_FIRST(deferred); at != NULL; at = TAILQ_NEXT(at, deferred_link)) {
        if (at->account != refused_account && charge_set(&at->thread, 1)) {
            TAILQ_REMOVE(deferred, at, deferred_link);
            make_runnable(at);
            return;
        }
        refused_account = at->account;
    }
}

static void wake(struct task *task)
{
    task->woken = true;
    if (!task->scheduled) {
        enqueue(task);
    }
}

/* Mutex held, but released while the task runs. */
static void run(struct pool *pool, struct task *task)
{
    struct api_streams *streams = pool->streams;
    task->woken = false;
    pthread_mutex_unlock(&streams->mutex);
    uint64_t began_ns = clock_now_ns(clock_system());
    uint64_t wake_ns = advance(task, began_ns);
    bool closes = task->ended && (task->on_blocking_pool || !task->close_blocks);
    if (closes) {
        close_task(task);
    } else if (wake_ns != TASK_AGAIN) {
        rpc_timer_set(task->timer, wake_ns);
    }
    pthread_mutex_lock(&streams->mutex);
    fair_queue_bill(&pool->queue, task->account, clock_now_ns(clock_system()) - began_ns);
    if (task->on_blocking_pool) {
        release_thread(task);
    }
    if (closes) {
        TAILQ_REMOVE(&streams->all, task, all_link);
        if (TAILQ_EMPTY(&streams->all)) {
            pthread_cond_signal(&streams->drained);
        }
        unref(task);
    } else if (task->ended || task->woken || wake_ns == TASK_AGAIN) {
        task->on_blocking_pool = task->on_blocking_pool || task->ended;
        enqueue(task);
    } else {
        task->scheduled = false;
    }
}

/* routine_fn */
static uint64_t run_tasks(void *context)
{
    struct pool_thread *thread = context;
    struct pool *pool = thread->pool;
    pthread_mutex_lock(&pool->streams->mutex);
    for (const struct fair_item *item; (item = fair_queue_pop(&pool->queue)) != NULL;) {
        run(pool, item->context);
    }
    thread->is_busy = false;
    pthread_mutex_unlock(&pool->streams->mutex);
    return ROUTINE_WHEN_WOKEN;
}

void task_wake(void *context)
{
    struct task *task = context;
    struct api_streams *streams = task->streams;
    pthread_mutex_lock(&streams->mutex);
    wake(task);
    pthread_mutex_unlock(&streams->mutex);
}

void task_cancel(struct task *task)
{
    atomic_store(&task->cancelled, true);
    task_wake(task);
    unref(task);
}

/* Mutex held. Returns an skv_code, and may set *text. */
static int admit(struct api_streams *streams, struct task *task, const char **text)
{
    if (atomic_load(&streams->stopping)) {
        return SKV_SHUTDOWN;
    }
    if (!task->kind->blocks &&
        task->request.size > QUICK_REQUEST_BYTES_MAX + task->kind->token_bytes_max) {
        *text = "the request exceeds 1 MiB; a key or prefix has at most 4096 bytes";
        return SKV_TOO_LARGE;
    }
    bool is_charged = task->call != NULL && rpc_call_encoding(task->call) == RPC_ENCODING_IDENTITY;
    if (!api_charge_set(&task->memory, task->kind->size + (is_charged ? 0 : task->request.size))) {
        *text = API_MEMORY_TEXT;
        return SKV_BUSY;
    }
    if ((task->call != NULL && !task_take_slot(task, SLOT_SNAPSHOT_READ)) ||
        !staff(&streams->pools[task->kind->blocks])) {
        return SKV_BUSY;
    }
    TAILQ_INSERT_TAIL(&streams->all, task, all_link);
    enqueue(task);
    return SKV_OK;
}

void task_start(const struct task *model)
{
    struct api_streams *streams = model->streams;
    struct task *task = mem_calloc(1, model->kind->size);
    *task = *model;
    uint64_t account =
        task->stream != NULL ? rpc_stream_account(task->stream) : rpc_call_account(task->call);
    task->memory = task->buffers = task->unsent = api_charge(budget_client_memory(), account);
    task->inbox_memory = task->memory;
    atomic_init(&task->inbox_code, SKV_PENDING);
    task->expires_ns = UINT64_MAX;
    task->thread = api_charge(&streams->blocking_threads, account);
    task->account = task->memory.account;
    task->item = (struct fair_item){.account = task->account, .context = task};
    task->owner = blob_ref(model->owner);
    task->on_blocking_pool = task->kind->blocks;
    task->timer = rpc_timer_create(api_clients_rpc(streams->clients), task_wake, task);
    task->scheduled = true;
    atomic_init(&task->references, task->stream != NULL ? 2 : 1);
    if (task->stream != NULL) {
        rpc_stream_set_user(rpc_stream_ref(task->stream), task);
    }
    start_waiting(task, clock_now_ns(clock_system()));
    pthread_mutex_lock(&streams->mutex);
    const char *text = NULL;
    int code = admit(streams, task, &text);
    pthread_mutex_unlock(&streams->mutex);
    if (code != SKV_OK) {
        (void)task_fail(task, code, text);
        close_task(task);
        unref(task);
    }
}

/* ---- lifecycle ---- */

struct api_streams *api_streams_create(struct api_clients *clients,
                                       struct api_compression *compression)
{
    struct api_streams *streams = mem_calloc(1, sizeof(*streams));
    streams->clients = clients;
    streams->compression = compression;
    streams->scope = scope_current();
    pthread_cond_init(&streams->drained, NULL);
    pthread_mutex_init(&streams->mutex, NULL);
    TAILQ_INIT(&streams->all);
    TAILQ_INIT(&streams->deferred);
    streams->blocking_threads = (struct budget)BUDGET_INITIALIZER(ACCOUNT_THREADS_MAX);
    for (size_t i = 0; i < SLOT_KINDS; i++) {
        streams->slots[i] = (struct budget)BUDGET_INITIALIZER(SLOTS_MAX[i]);
    }
    for (size_t i = 0; i < 2; i++) {
        struct pool *pool = &streams->pools[i];
        pool->streams = streams;
        pool->threads_max = i == 0 ? QUICK_THREADS_MAX : BLOCKING_THREADS_MAX;
    }
    return streams;
}

struct api_clients *api_streams_clients(const struct api_streams *streams)
{
    return streams->clients;
}

void api_streams_stop(struct api_streams *streams)
{
    pthread_mutex_lock(&streams->mutex);
    atomic_store(&streams->stopping, true);
    for (struct task *at = TAILQ_FIRST(&streams->all); at != NULL; at = TAILQ_NEXT(at, all_link)) {
        wake(at);
    }
    pthread_mutex_unlock(&streams->mutex);
}

void api_streams_destroy(struct api_streams *streams)
{
    api_streams_stop(streams);
    pthread_mutex_lock(&streams->mutex);
    while (!TAILQ_EMPTY(&streams->all)) {
        pthread_cond_wait(&streams->drained, &streams->mutex);
    }
    pthread_mutex_unlock(&streams->mutex);
    for (size_t i = 0; i < 2; i++) {
        for (uint32_t k = 0; k < streams->pools[i].thread_count; k++) {
            routine_destroy(streams->pools[i].threads[k].routine);
        }
        fair_queue_deinit(&streams->pools[i].queue);
    }
    pthread_cond_destroy(&streams->drained);
    pthread_mutex_destroy(&streams->mutex);
    free(streams);
}
