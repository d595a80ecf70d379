/* See login_queue.h. */
#include "gateway/redis/server/login_queue.h"

#include "base/limits/budget.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"

enum {
    RUNNING_MAX = 2, /* each occupies a pool thread */
    WAITING_MAX = 512,
    WAIT_MS_MAX = 10 * 1000, /* for addresses that keep failing */
    FREQUENT_MS = 1000,
    PAUSE_MS = 100,
    BUCKET_COUNT = 1021,
};

struct waiter {
    struct fiber *fiber;
    const uint64_t *address_failed_ms;
    const uint64_t *user_failed_ms;
    bool has_failed;
    uint64_t since_ms;
    bool has_turn;
};

static size_t running_count;
static ARRAY(struct waiter *) waiters; /* oldest first */

/* These two locate the time of the last failure. A collision affects only the order. */
static uint64_t *address_failed_ms(uint64_t address)
{
    static uint64_t buckets[BUCKET_COUNT];
    return &buckets[address % BUCKET_COUNT];
}

static uint64_t *user_failed_ms(const char *user)
{
    static uint64_t buckets[BUCKET_COUNT];
    return &buckets[account_of_user(bytes_of_string(user)) % BUCKET_COUNT];
}

static bool overtakes(const struct waiter *newer, const struct waiter *older)
{
    if (*newer->address_failed_ms != *older->address_failed_ms) {
        return *newer->address_failed_ms < *older->address_failed_ms;
    }
    if (newer->has_failed != older->has_failed) {
        return older->has_failed;
    }
    return *newer->user_failed_ms <= *older->user_failed_ms;
}

static void wake(size_t index, bool has_turn)
{
    waiters.items[index]->has_turn = has_turn;
    fiber_wake(waiters.items[index]->fiber);
    ARRAY_REMOVE(&waiters, index);
}

/* Gives the turn to the first in the order, or refuses the last. */
static void wake_one(bool has_turn)
{
    size_t chosen = 0;
    for (size_t i = 1; i < waiters.count; i++) {
        chosen = overtakes(waiters.items[i], waiters.items[chosen]) == has_turn ? i : chosen;
    }
    wake(chosen, has_turn);
}

bool login_queue_enter(struct login_origin origin, const char *user)
{
    if (running_count < RUNNING_MAX) {
        running_count++;
        return true;
    }
    if (waiters.count == WAITING_MAX) {
        wake_one(false);
    }
    struct waiter waiter = {.fiber = fiber_current(),
                            .address_failed_ms = address_failed_ms(origin.address),
                            .user_failed_ms = user_failed_ms(user),
                            .has_failed = origin.has_failed,
                            .since_ms = loop_monotonic_ms()};
    ARRAY_PUSH(&waiters, &waiter);
    fiber_suspend();
    return waiter.has_turn;
}

void login_queue_leave(struct login_origin origin, const char *user, bool was_wrong)
{
    static uint64_t frequent_until_ms;
    if (was_wrong) {
        uint64_t now_ms = loop_monotonic_ms();
        bool is_frequent = now_ms < frequent_until_ms;
        frequent_until_ms = now_ms + FREQUENT_MS;
        *address_failed_ms(origin.address) = now_ms;
        *user_failed_ms(user) = now_ms;
        if (is_frequent) {
            fiber_sleep_ms(PAUSE_MS);
        }
    }
    for (size_t i = waiters.count; i-- > 0;) {
        if (*waiters.items[i]->address_failed_ms > waiters.items[i]->since_ms + WAIT_MS_MAX) {
            wake(i, false);
        }
    }
    if (waiters.count > 0) {
        wake_one(true);
    } else {
        running_count--;
    }
}
