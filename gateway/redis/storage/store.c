#include "gateway/redis/storage/store.h"

#include "base/metrics.h"
#include "client/batching.h"
#include "client/embedded.h"
#include "client/router/router.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/accounting.h"
#include "proto/access.h"
#include "proto/command.h"
#include "proto/redis/row_keys.h"

#include <stdio.h>
#include <stdlib.h>

enum {
    WINDOW_COMMANDS = 2048,
    INLINE_COMMANDS = 16,
    UNCHARGED_VALUE_BYTES = 4096, /* of a window; the charge for its fiber covers them */
    COMBINE_LIMIT_MIN = 4,
    THROTTLE_MEMORY_MS = 5000,
    LIMIT_MEMORY_MS = 10 * 60 * 1000,
};

static_assert((int)LOCK_WAIT_SHORT_MS == ROUTER_LOCK_WAIT_MS, "the router ends the wait");

METRIC(redis_row_read_count, COUNTER, "rows that the gateway read, except settings")
METRIC(redis_setting_read_count, COUNTER, "reads of a database's notification setting")
METRIC(redis_cluster_write_count, COUNTER, "writes and transactions that the gateway sent")

struct store {
    struct skv_client *client;
    uint32_t timeout_ms;
    uint64_t serial;
    size_t references;
    struct held_turns *held_turns;
    struct count_polls *count_polls;
    uint64_t write_count;
    struct loop_task flush; /* holds a reference while it is queued */
    uint64_t throttled_count;
    uint64_t throttled_until_ms;
    uint64_t limited_until_ms;
    uint64_t flushed_ms;
    size_t admitted_count; /* operations since the store was idle or throttled */
};

struct window {
    struct fiber *fiber;
    atomic_size_t left;
    struct charge empty_charge;
    atomic_size_t value_bytes;
    atomic_size_t charged_bytes; /* until the caller gets the results */
};

struct operation {
    struct window *window;
    struct skv_result *result;
    struct read_span *span; /* or NULL */
    bool is_get;
};

static void flush(void *context)
{
    struct store *store = context;
    client_flush(store->client);
    uint64_t now_ms = loop_monotonic_ms();
    uint64_t throttled_count = client_throttled_count(store->client);
    if (throttled_count != store->throttled_count) {
        store->throttled_count = throttled_count;
        store->throttled_until_ms = now_ms + THROTTLE_MEMORY_MS;
        store_note_limit(store);
    }
    if (now_ms < store->throttled_until_ms || now_ms - store->flushed_ms > THROTTLE_MEMORY_MS) {
        store->admitted_count = 0;
    }
    store->flushed_ms = now_ms;
    store_unref(store);
}

size_t store_combine_limit(const struct store *store)
{
    uint64_t now_ms = loop_monotonic_ms();
    if (now_ms < store->throttled_until_ms) {
        return 1;
    }
    bool idle = now_ms - store->flushed_ms > THROTTLE_MEMORY_MS;
    return COMBINE_LIMIT_MIN + (idle ? 0 : 2 * store->admitted_count);
}

void store_note_limit(struct store *store)
{
    store->limited_until_ms = loop_monotonic_ms() + LIMIT_MEMORY_MS;
}

bool store_was_limited(const struct store *store)
{
    return loop_monotonic_ms() < store->limited_until_ms;
}

struct store *store_create(struct skv_client *client, uint32_t timeout_ms)
{
    static uint64_t last_serial;
    struct store *store = mem_alloc(sizeof(*store));
    *store = (struct store){.client = client,
                            .timeout_ms = timeout_ms,
                            .serial = ++last_serial,
                            .references = 1,
                            .flush = {.run = flush, .context = store}};
    return store;
}

struct store *store_ref(struct store *store)
{
    store->references++;
    return store;
}

static void close_client(void *client)
{
    skv_close(client);
}

static void destroy(void *context)
{
    struct store *store = context;
    fiber_offload(close_client, store->client);
    free(store->held_turns);
    free(store->count_polls);
    free(store);
}

void store_unref(struct store *store)
{
    if (store != NULL && --store->references == 0) {
        fiber_start(destroy, store);
    }
}

struct skv_client *store_client(const struct store *store)
{
    return store->client;
}

uint64_t store_serial(const struct store *store)
{
    return store != NULL ? store->serial : 0;
}

uint64_t store_account(const struct store *store)
{
    return (uintptr_t)store;
}

struct held_turns **store_held_turns(struct store *store)
{
    return &store->held_turns;
}

struct count_polls **store_count_polls(struct store *store)
{
    return &store->count_polls;
}

uint64_t store_write_count(const struct store *store)
{
    return store->write_count;
}

uint32_t store_timeout_ms(const struct store *store)
{
    return store->timeout_ms;
}

/* Any thread. A value's size is known only once it has arrived. */
static bool charge_value(struct window *window, size_t size)
{
    if (atomic_fetch_add(&window->value_bytes, size) + size <= UNCHARGED_VALUE_BYTES) {
        return true;
    }
    struct charge charge = window->empty_charge;
    bool fits = charge_set(&charge, size);
    atomic_fetch_add(&window->charged_bytes, charge.amount);
    return fits;
}

/* Any thread. */
static void on_done(void *context, const struct skv_result *result)
{
    const struct operation *operation = context;
    struct window *window = operation->window;
    struct skv_result *copy = operation->result;
    *copy = *result;
    copy->owner = NULL;
    if (result->value_size > 0 && !operation->is_get) {
        copy->owner = mem_dup(result->value, result->value_size);
    } else if (result->value_size > 0) {
        copy->owner = charge_value(window, result->value_size) ? malloc(result->value_size) : NULL;
        if (copy->owner != NULL) {
            memcpy(copy->owner, result->value, result->value_size);
        } else {
            *copy = (struct skv_result){
                .outcome = SKV_NOT_DONE, .code = STORE_NO_MEMORY, .version = result->value_size};
        }
    }
    copy->value = copy->owner;
    if (result->code == SKV_DENIED && result->version == RESULT_QUOTA_FULL) {
        copy->code = STORE_QUOTA_FULL;
    }
    if (operation->span != NULL) {
        *operation->span = client_read_span();
    }
    if (atomic_fetch_sub(&window->left, 1) == 1) {
        fiber_wake(window->fiber);
    }
}

/* Suspends until the window's operations have ended. Its extra count has kept their callbacks from
 * waking the fiber while it was suspended for another reason. */
static void await_window(struct window *window)
{
    if (atomic_fetch_sub(&window->left, 1) > 1) {
        fiber_suspend();
    }
}

/* The flush also notices throttling. */
static void defer_flush(struct store *store)
{
    if (!store->flush.queued) {
        loop_defer(&store_ref(store)->flush);
    }
}

static bool is_slow_to_copy(const struct skv_command *command)
{
    const struct skv_update *update = command->value;
    bool has_update = command->op == SKV_PUT_EX || command->op == SKV_CAS_EX;
    return (has_update ? update->value_size : command->value_size) > STORE_QUICK_WRITE_BYTES;
}

static uint32_t manner_of(enum lock_wait wait)
{
    return wait == LOCK_WAIT_SHORT ? CLIENT_SHORT_WAIT : 0;
}

struct write_start {
    struct skv_client *client;
    const struct skv_command *command;
    struct operation *operation;
    struct request_id id;
    bool fences;
    uint32_t manner;
    int error;
};

/* Any thread. */
static void call_start(void *context)
{
    struct write_start *start = context;
    if (start->fences) {
        start->error =
            client_start_fence(start->client, start->command, start->id, on_done, start->operation);
    } else if (start->command->op == SKV_TXN && (start->manner & CLIENT_OVERDRAFT) == 0 &&
               !request_id_is_set(start->id)) {
        start->error = client_start_group_txn(start->client, start->command, start->manner, on_done,
                                              start->operation);
    } else {
        start->error = client_start_once(start->client, start->command, start->id, start->manner,
                                         on_done, start->operation);
    }
}

/* Suspends. Returns a skv_code. */
static int start_write(struct write_start start)
{
    if (is_slow_to_copy(start.command)) {
        fiber_offload(call_start, &start);
    } else {
        call_start(&start);
    }
    return client_code(start.error);
}

/* Suspends while the client has too many commands in flight. */
static void start_all(struct store *store, const struct skv_command *commands, uint32_t count,
                      void *const *contexts, uint32_t manner)
{
    uint64_t deadline_ms = 0;
    for (uint32_t at = 0, started = 0; at < count; at += started) {
        int code = SKV_OK;
        if (is_slow_to_copy(&commands[at])) {
            code = start_write((struct write_start){.client = store->client,
                                                    .command = &commands[at],
                                                    .operation = contexts[at],
                                                    .manner = manner});
            started = code == SKV_OK;
        } else {
            code = client_start_deferred(store->client, commands + at, count - at, manner, on_done,
                                         contexts + at, &started);
        }
        defer_flush(store);
        if (code == SKV_BUSY && deadline_ms == 0) {
            deadline_ms = loop_monotonic_ms() + commands[at].timeout_ms;
        }
        if (code == SKV_BUSY && loop_monotonic_ms() < deadline_ms) {
            fiber_sleep_ms(1);
        } else if (code != SKV_OK) {
            on_done(contexts[at], &(struct skv_result){.outcome = SKV_NOT_DONE, .code = code});
            started = 1;
        }
    }
}

static void run_window(struct store *store, const struct skv_command *commands, uint32_t count,
                       struct skv_result *results, struct read_span *spans, enum lock_wait wait)
{
    enum { EACH_BYTES = sizeof(struct skv_command) + sizeof(struct operation) + sizeof(void *) };
    _Alignas(max_align_t) uint8_t small[INLINE_COMMANDS * EACH_BYTES];
    void *large = count > INLINE_COMMANDS ? mem_alloc(count * (size_t)EACH_BYTES) : NULL;
    struct skv_command *copies = large != NULL ? large : small;
    struct operation *operations = (void *)(copies + count);
    void **contexts = (void *)(operations + count);
    struct window window = {
        .fiber = fiber_current(), .left = count + 1, .empty_charge = accounting_charge_of(store)};
    uint32_t read_count = 0;
    uint32_t setting_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        copies[i] = commands[i];
        copies[i].timeout_ms = copies[i].timeout_ms != 0 ? copies[i].timeout_ms : store->timeout_ms;
        operations[i] = (struct operation){&window, &results[i], spans != NULL ? &spans[i] : NULL,
                                           commands[i].op == SKV_GET};
        contexts[i] = &operations[i];
        setting_count +=
            copies[i].op == SKV_GET &&
            redis_setting_database(bytes_of(copies[i].key, copies[i].key_size)).size > 0;
        read_count +=
            copies[i].op == SKV_GET || copies[i].op == SKV_GET_EX || copies[i].op == SKV_TTL;
    }
    metric_add(&redis_row_read_count, read_count - setting_count);
    metric_add(&redis_setting_read_count, setting_count);
    metric_add(&redis_cluster_write_count, count - read_count);
    start_all(store, copies, count, contexts, manner_of(wait));
    await_window(&window);
    store->admitted_count += count;
    store->write_count += count - read_count;
    struct charge values = window.empty_charge;
    values.amount = window.charged_bytes;
    charge_release(&values);
    free(large);
}

int store_run_with(struct store *store, const struct skv_command *commands, size_t count,
                   struct skv_result *results, struct read_span *spans, enum lock_wait wait)
{
    for (size_t at = 0; at < count; at += WINDOW_COMMANDS) {
        uint32_t size = count - at < WINDOW_COMMANDS ? (uint32_t)(count - at) : WINDOW_COMMANDS;
        run_window(store, commands + at, size, results + at, spans != NULL ? spans + at : NULL,
                   wait);
    }
    for (size_t i = 0; i < count; i++) {
        if (results[i].outcome != SKV_DONE) {
            return results[i].code;
        }
    }
    return SKV_OK;
}

int store_run(struct store *store, const struct skv_command *commands, size_t count,
              struct skv_result *results)
{
    return store_run_with(store, commands, count, results, NULL, LOCK_WAIT_FULL);
}

/* Suspends. `code` is the result of starting the operation, which has a window of its own. */
static struct skv_result await_write(struct store *store, const struct operation *operation,
                                     int code)
{
    metric_add(&redis_cluster_write_count, 1);
    if (code != SKV_OK) {
        fiber_sleep_ms(1); /* the caller retries SKV_BUSY */
        return (struct skv_result){.outcome = SKV_NOT_DONE, .code = code};
    }
    defer_flush(store);
    await_window(operation->window);
    store->write_count++;
    store->admitted_count++;
    return *operation->result;
}

struct skv_result store_run_large(struct store *store, const struct txn_step *steps, uint32_t count,
                                  uint32_t timeout_ms, enum lock_wait wait)
{
    struct skv_result result;
    struct window window = {.fiber = fiber_current(), .left = 2};
    struct operation operation = {&window, &result, NULL, false};
    int code = client_start_large_txn(store->client, steps, count, timeout_ms, manner_of(wait),
                                      on_done, &operation);
    return await_write(store, &operation, code);
}

static struct skv_result run_request(struct store *store, const struct skv_command *command,
                                     struct request_id id, bool fences, uint32_t manner)
{
    struct skv_result result;
    struct window window = {.fiber = fiber_current(), .left = 2};
    struct operation operation = {&window, &result, NULL, false};
    int code = start_write(
        (struct write_start){store->client, command, &operation, id, fences, manner, 0});
    return await_write(store, &operation, code);
}

struct skv_result store_run_once(struct store *store, struct skv_command command,
                                 struct request_id id, enum lock_wait wait)
{
    return run_request(store, &command, id, false, manner_of(wait));
}

struct skv_result store_run_removal(struct store *store, struct skv_command command,
                                    struct request_id id, enum lock_wait wait)
{
    return run_request(store, &command, id, false, manner_of(wait) | CLIENT_OVERDRAFT);
}

struct skv_result store_settle(struct store *store, struct skv_command command,
                               struct request_id id)
{
    struct skv_result result = run_request(store, &command, id, true, 0);
    bool has_record = result.code == SKV_INVALID && result.version == RESULT_ID_REUSED;
    return has_record ? store_run_removal(store, command, id, LOCK_WAIT_FULL) : result;
}

int store_check_permission(struct store *store, struct bytes row_key, bool writes)
{
    const struct skv_command command = {.op = writes ? SKV_CAS : SKV_TTL,
                                        .key = row_key.data,
                                        .key_size = row_key.size,
                                        .expected = writes ? INT64_MAX : 0};
    struct skv_result result;
    int code = store_run(store, &command, 1, &result);
    skv_result_free(&result);
    return code == SKV_NOT_FOUND || code == SKV_VERSION_MISMATCH || store_is_full(code) ? SKV_OK
                                                                                        : code;
}

bool store_is_outage(int code)
{
    return code == SKV_TIMEOUT || code == SKV_UNAVAILABLE || code == SKV_BUSY;
}

void store_error_text(const struct store *store, int code, char text[STORE_ERROR_BYTES])
{
    if (code == STORE_NO_MEMORY) {
        (void)snprintf(text, STORE_ERROR_BYTES, ERROR_NO_MEMORY);
        return;
    }
    char why[SKV_ERROR_TEXT_BYTES];
    client_reason(store->client, code == STORE_QUOTA_FULL ? SKV_DENIED : code, why, sizeof(why));
    if (code == SKV_UNSUPPORTED) {
        (void)snprintf(why, sizeof(why),
                       "the cluster's version is below 0.4; upgrade all servers, or run "
                       "'shardctl upgrade finish'");
    }
    const char *start = "ERR the command was not executed:";
    if (code == SKV_DENIED) {
        start = "NOPERM";
    } else if (code == STORE_QUOTA_FULL || code == SKV_NO_SPACE) {
        start = "OOM";
    } else if (store_is_outage(code) || code == SKV_SLOW_DOWN) {
        start = "TRYAGAIN the command was not executed:";
    }
    (void)snprintf(text, STORE_ERROR_BYTES, "%s %s", start, why);
}
