/* Waiting on a condition variable with and without a deadline. */
#include "support/base_test.h"

#include "base/clock.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed;
static bool is_set;

static void *set(void *unused)
{
    pthread_mutex_lock(&mutex);
    is_set = true;
    pthread_cond_signal(&changed);
    pthread_mutex_unlock(&mutex);
    return unused;
}

static void test_condition_without_signal_times_out_at_the_deadline(void **state)
{
    (void)state;
    uint64_t deadline_ns = clock_now_ns(clock_system()) + 20 * NS_PER_MS;
    pthread_mutex_lock(&mutex);
    for (int wakeups = 0; condition_wait_until(&changed, &mutex, deadline_ns); wakeups++) {
        assert_true(wakeups < 10);
    }
    assert_true(clock_now_ns(clock_system()) >= deadline_ns);
    assert_false(condition_wait_until(&changed, &mutex, 0));
    pthread_mutex_unlock(&mutex);
}

static void test_condition_with_signal_returns_true(void **state)
{
    (void)state;
    const uint64_t deadlines_ns[] = {clock_now_ns(clock_system()) + 60 * NS_PER_S, UINT64_MAX};
    for (size_t i = 0; i < 2; i++) {
        pthread_t thread;
        pthread_mutex_lock(&mutex);
        is_set = false;
        assert_int_equal(thread_start(&thread, "set", set, NULL), 0);
        while (!is_set) {
            assert_true(condition_wait_until(&changed, &mutex, deadlines_ns[i]));
        }
        pthread_mutex_unlock(&mutex);
        assert_int_equal(pthread_join(thread, NULL), 0);
    }
}

int main(void)
{
    condition_init(&changed);
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_condition_without_signal_times_out_at_the_deadline),
        cmocka_unit_test(test_condition_with_signal_returns_true),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
