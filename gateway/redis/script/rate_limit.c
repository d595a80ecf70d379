#include "gateway/redis/script/rate_limit.h"

#include "base/containers/hash_table.h"
#include "base/min_max.h"
#include "client/batching.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/common/runtime/wait_queue.h"
#include "proto/access.h"

enum { ROUND_COUNT_MAX = 256, ROUND_TIMEOUT_MS = 2000 };

/* A user's scripts that are not counted yet. It exists while its fiber runs. */
struct debt {
    struct store *store;
    size_t count;
    uint64_t throttled_count; /* of the client, at the start */
    bool has_waiters;
};

static struct hash_table debts;
static struct wait_queue waiters;

static bool has_store(const void *debt, const void *store)
{
    return ((const struct debt *)debt)->store == store;
}

static int pay_round(struct debt *debt)
{
    struct skv_command commands[ROUND_COUNT_MAX] = {0};
    struct skv_result results[ROUND_COUNT_MAX];
    size_t count = min_of(debt->count, ROUND_COUNT_MAX);
    for (size_t i = 0; i < count; i++) {
        commands[i] = (struct skv_command){.op = SKV_TTL,
                                           .key = ACCESS_RATE_KEY,
                                           .key_size = sizeof(ACCESS_RATE_KEY) - 1,
                                           .timeout_ms = ROUND_TIMEOUT_MS};
    }
    int code = SKV_OK;
    (void)store_run(debt->store, commands, count, results);
    for (size_t i = 0; i < count; i++) {
        code =
            results[i].code != SKV_OK && results[i].code != SKV_NOT_FOUND ? results[i].code : code;
        skv_result_free(&results[i]);
    }
    debt->count -= count;
    return code;
}

/* A failure cancels the rest, so that a burst does not block its user for minutes. */
static void pay(void *context)
{
    struct debt *debt = context;
    int code = SKV_OK;
    while (debt->count > 0 && code == SKV_OK) {
        code = pay_round(debt);
    }
    if (debt->has_waiters) {
        wait_queue_wake_all(&waiters);
    }
    hash_table_remove(&debts, (uintptr_t)debt->store, debt);
    store_unref(debt->store);
    free(debt);
}

void script_rate_count(struct store *store)
{
    if (!gateway_has_users()) {
        return;
    }
    struct debt *debt = hash_table_find(&debts, (uintptr_t)store, has_store, store);
    if (debt == NULL) {
        debt = mem_alloc(sizeof(*debt));
        *debt = (struct debt){.store = store_ref(store),
                              .throttled_count = client_throttled_count(store_client(store))};
        hash_table_add(&debts, (uintptr_t)store, debt);
        fiber_start_for(store_account(store), pay, debt);
    }
    debt->count++;
}

void script_rate_admit(struct tx *tx)
{
    struct store *store = tx_store(tx);
    uint64_t deadline_ms = 0;
    for (;;) {
        struct debt *debt = hash_table_find(&debts, (uintptr_t)store, has_store, store);
        if (debt == NULL ||
            (store_combine_limit(store) > 1 &&
             client_throttled_count(store_client(store)) == debt->throttled_count)) {
            return;
        }
        debt->has_waiters = true;
        deadline_ms =
            deadline_ms != 0 ? deadline_ms : loop_monotonic_ms() + store_timeout_ms(store);
        if (!wait_queue_wait(&waiters, deadline_ms)) {
            tx_fail(tx, SKV_NOT_DONE, SKV_SLOW_DOWN);
        }
    }
}
