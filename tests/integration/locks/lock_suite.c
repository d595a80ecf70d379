/* skv_lock and skv_observer on a cluster of real processes. */
#include "integration/locks/two_groups.h"
#include "support/suite.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { LONG_TTL_MS = 3600 * 1000, SHORT_TTL_MS = 2000, THREADS = 8 };

static struct skv_lock *start(struct skv_client *owner, const char *value, uint32_t ttl_ms,
                              uint32_t wait_ms)
{
    const struct skv_lock_options options = {sizeof(options), "name", 4,      value,
                                             strlen(value),   ttl_ms, wait_ms};
    struct skv_lock *lock;
    CHECK_EQ(skv_lock_start(owner, &options, &lock, NULL, 0), SKV_OK);
    return lock;
}

static struct skv_lock *acquire(const char *value, uint32_t ttl_ms)
{
    struct skv_lock *lock = start(client, value, ttl_ms, SKV_WAIT_FOREVER);
    CHECK_EQ(skv_lock_wait(lock, HANG_MS, NULL, 0), SKV_OK);
    return lock;
}

static int guarded_put(struct skv_lock *lock, const char *key)
{
    const struct skv_step steps[] = {*skv_lock_guard(lock),
                                     {SKV_THEN_PUT, key, strlen(key), "v", 1, 0}};
    struct skv_result result;
    return skv_txn(client, steps, 2, sizeof(steps[0]), HANG_MS, &result);
}

/* A token of 0 stands for no leader. */
static void expect_leader(struct skv_observer *observer, const char *value, uint64_t token)
{
    struct skv_result leader;
    CHECK_EQ(skv_observer_next(observer, HANG_MS, &leader), token != 0 ? SKV_OK : SKV_NOT_FOUND);
    CHECK_EQ(leader.version, token);
    CHECK(bytes_equal(bytes_of(leader.value, leader.value_size), bytes_of_string(value)));
    skv_result_free(&leader);
}

static void test_survives_migration_and_failover(void)
{
    two_groups_start();
    struct skv_observer *observer;
    CHECK_EQ(skv_observer_open(client, "name", 4, HANG_MS, &observer, NULL, 0), SKV_OK);
    expect_leader(observer, "", 0);
    struct skv_lock *first = acquire("first", LONG_TTL_MS);
    struct skv_lock *second = start(client, "second", LONG_TTL_MS, SKV_WAIT_FOREVER);
    expect_leader(observer, "first", skv_lock_token(first));
    two_groups_migrate();
    CHECK(cluster_wait_settled(&cluster, HANG_S));
    two_groups_kill_leader(2);
    CHECK_EQ(guarded_put(first, "data"), SKV_OK);
    CHECK_EQ(skv_lock_wait(second, 0, NULL, 0), SKV_TIMEOUT);
    CHECK(skv_lock_guard(second) == NULL);

    CHECK_EQ(skv_lock_release(first, HANG_MS), SKV_OK);
    CHECK_EQ(skv_lock_wait(second, HANG_MS, NULL, 0), SKV_OK);
    CHECK(skv_lock_token(second) > skv_lock_token(first));
    CHECK_EQ(guarded_put(first, "data"), SKV_VERSION_MISMATCH);
    expect_leader(observer, "", 0);
    expect_leader(observer, "second", skv_lock_token(second));
    skv_lock_close(first);
    CHECK_EQ(skv_resign(second), SKV_OK);
    skv_observer_close(observer);
    two_groups_stop();
}

static atomic_bool stop;

static void *write_guarded(void *lock)
{
    static atomic_uint next;
    while (!stop) {
        char key[16];
        (void)snprintf(key, sizeof(key), "%u", next++);
        CHECK_EQ(guarded_put(lock, key), SKV_OK);
    }
    return NULL;
}

/* Guards of cross-shard transactions lock the key for reading, and must not starve the renewals. */
static void test_renewal_and_loss(void)
{
    two_groups_start();
    struct skv_client *other = two_groups_connect(0);
    struct skv_lock *holder = acquire("", SHORT_TTL_MS);
    struct skv_lock *waiter = start(other, "", LONG_TTL_MS, SKV_WAIT_FOREVER);
    pthread_t threads[THREADS];
    for (size_t i = 0; i < THREADS; i++) {
        CHECK_EQ(pthread_create(&threads[i], NULL, write_guarded, holder), 0);
    }
    CHECK_EQ(skv_lock_wait_lost(holder, SHORT_TTL_MS * 5 / 4, NULL, 0), SKV_TIMEOUT);
    stop = true;
    for (size_t i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
    }
    struct skv_stats stats;
    skv_stats(other, &stats);
    /* The join, and reads of the queue and the key: at first, after the join and after the watch. */
    CHECK_CMP(stats.commands, <=, 1 + 3 * 2);

    two_groups_pause();
    CHECK_CMP(skv_lock_remaining_ms(holder), <=, SHORT_TTL_MS * 9 / 10);
    CHECK_EQ(skv_lock_wait_lost(holder, SHORT_TTL_MS, NULL, 0), SKV_OK);
    two_groups_resume();
    CHECK_EQ(skv_lock_wait(waiter, HANG_MS, NULL, 0), SKV_OK);
    CHECK(skv_lock_token(waiter) > skv_lock_token(holder));
    CHECK_EQ(skv_lock_remaining_ms(holder), 0);
    CHECK_EQ(guarded_put(holder, "data"), SKV_VERSION_MISMATCH);
    CHECK_EQ(skv_resign(holder), SKV_VERSION_MISMATCH);
    CHECK_EQ(skv_resign(waiter), SKV_OK);
    skv_close(other);
    two_groups_stop();
}

static bool has_waiters(void *count)
{
    const char *key = "name.lock{name.lock}.lock";
    struct skv_result queue;
    (void)skv_get(client, key, strlen(key), HANG_MS, &queue);
    bool equal = queue.outcome == SKV_DONE && queue.value_size == 32 * *(size_t *)count;
    skv_result_free(&queue);
    return equal;
}

static void set_flag(void *flag)
{
    *(atomic_bool *)flag = true;
}

static bool is_set(void *flag)
{
    return *(atomic_bool *)flag;
}

static void test_no_thundering_herd(void)
{
    enum { WAITERS = 20 };
    static atomic_bool notified[WAITERS];
    two_groups_start();
    struct skv_client *last_client = two_groups_connect(0);
    struct skv_lock *holder = acquire("", LONG_TTL_MS);
    struct skv_lock *waiters[WAITERS];
    for (size_t i = 0; i < WAITERS; i++) {
        waiters[i] =
            start(i + 1 < WAITERS ? client : last_client, "", LONG_TTL_MS, SKV_WAIT_FOREVER);
        CHECK_EQ(skv_lock_notify(waiters[i], NULL, NULL), SKV_INVALID);
        CHECK_EQ(skv_lock_notify(waiters[i], set_flag, &notified[i]), SKV_OK);
        CHECK_EQ(skv_lock_notify(waiters[i], set_flag, NULL), SKV_INVALID);
        CHECK(wait_until(has_waiters, &(size_t){i + 1}, HANG_S));
    }
    for (size_t i = 0; i < WAITERS; i++) {
        if (i + 2 == WAITERS) { /* the last waiter has not reacted to each release */
            struct skv_stats stats;
            skv_stats(last_client, &stats);
            CHECK_CMP(stats.commands, <, i);
        }
        CHECK(!notified[i]);
        CHECK_EQ(skv_resign(holder), SKV_OK);
        CHECK(wait_until(is_set, &notified[i], HANG_S));
        holder = waiters[i];
        CHECK_EQ(skv_lock_wait(holder, 0, NULL, 0), SKV_OK);
    }
    CHECK_EQ(skv_resign(holder), SKV_OK);
    skv_close(last_client);
    two_groups_stop();
}

/* The linker routes the lock's transactions through here, to inject a fault into one of them. */
enum fault { LOSE_REQUEST, LOSE_REPLY, DELAY_REPLY };
enum { CLAIM = 1, CONFIRMATION = 2, DELAY_MS = 200 };
static _Atomic enum fault fault;
static atomic_int fault_countdown;

typedef int start_fn(struct skv_client *, const struct skv_command *, uint32_t, skv_done_fn,
                     void *);
start_fn real_start __asm__("__real_client_start");
start_fn faulty_start __asm__("__wrap_client_start");
static _Atomic skv_done_fn intercepted;

static void reply_with_fault(void *context, const struct skv_result *result)
{
    static const struct skv_result unknown = {.outcome = SKV_UNKNOWN, .code = SKV_TIMEOUT};
    if (fault == DELAY_REPLY) {
        (void)usleep(DELAY_MS * 1000);
    }
    skv_done_fn done = intercepted;
    done(context, fault == DELAY_REPLY ? result : &unknown);
}

int faulty_start(struct skv_client *owner, const struct skv_command *command, uint32_t manner,
                 skv_done_fn done, void *context)
{
    if (command->op != SKV_TXN || --fault_countdown != 0) {
        return real_start(owner, command, manner, done, context);
    }
    intercepted = done;
    if (fault == LOSE_REQUEST) {
        reply_with_fault(context, NULL);
        return 0;
    }
    return real_start(owner, command, manner, reply_with_fault, context);
}

static void inject(enum fault kind, int transaction)
{
    fault = kind;
    fault_countdown = transaction;
}

static bool fault_was_hit(void *context)
{
    (void)context;
    return fault_countdown <= 0;
}

static void test_unknown_outcomes(void)
{
    two_groups_start();
    struct skv_result leader;
    uint64_t last_token = 0;
    for (int transaction = CLAIM; transaction <= CONFIRMATION; transaction++) {
        for (enum fault kind = LOSE_REQUEST; kind <= LOSE_REPLY; kind++) {
            inject(kind, transaction);
            struct skv_lock *lock = start(client, "", LONG_TTL_MS, 0);
            CHECK_EQ(skv_lock_wait(lock, HANG_MS, NULL, 0), SKV_OK);
            CHECK(fault_was_hit(NULL));
            CHECK_EQ(skv_leader_get(client, "name", 4, HANG_MS, &leader), SKV_OK);
            CHECK_EQ(leader.version, skv_lock_token(lock));
            CHECK(leader.version > last_token);
            last_token = leader.version;
            CHECK_EQ(skv_resign(lock), SKV_OK);
        }
        /* An attempt that is canceled with an unknown outcome leaves no key. */
        inject(LOSE_REPLY, transaction);
        struct skv_lock *canceled = start(client, "", LONG_TTL_MS, SKV_WAIT_FOREVER);
        CHECK(wait_until(fault_was_hit, NULL, HANG_S));
        CHECK_EQ(skv_resign(canceled), SKV_OK);
        CHECK_EQ(skv_get(client, "name.lock", 9, HANG_MS, &leader), SKV_NOT_FOUND);
    }

    /* A waiter whose join has an unknown outcome is served, and leaves no queue. */
    for (enum fault kind = LOSE_REQUEST; kind <= LOSE_REPLY; kind++) {
        struct skv_lock *holder = acquire("", LONG_TTL_MS);
        inject(kind, 1);
        struct skv_lock *waiter = start(client, "", LONG_TTL_MS, SKV_WAIT_FOREVER);
        CHECK(wait_until(has_waiters, &(size_t){1}, HANG_S));
        CHECK_EQ(skv_resign(holder), SKV_OK);
        CHECK_EQ(skv_lock_wait(waiter, HANG_MS, NULL, 0), SKV_OK);
        CHECK_EQ(skv_resign(waiter), SKV_OK);
        CHECK(has_waiters(&(size_t){0}));
    }

    /* The deadline counts from before the send. */
    inject(DELAY_REPLY, CONFIRMATION);
    struct skv_lock *lock = acquire("", LONG_TTL_MS);
    CHECK_CMP(skv_lock_remaining_ms(lock), <=, LONG_TTL_MS / 10 * 9 - DELAY_MS);
    inject(LOSE_REQUEST, 1);
    CHECK_EQ(skv_resign(lock), SKV_UNAVAILABLE);
    two_groups_stop();
}

int main(int argc, char **argv)
{
    static const struct suite_test tests[] = {
        {"SurvivesMigrationAndFailover", test_survives_migration_and_failover},
        {"RenewalAndLoss", test_renewal_and_loss},
        {"NoThunderingHerd", test_no_thundering_herd},
        {"UnknownOutcomes", test_unknown_outcomes},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
