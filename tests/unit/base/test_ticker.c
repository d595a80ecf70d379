/* The ticker's thread (thread_start), with an interval that never elapses during the test. */
#include "support/base_test.h"

#include "base/clock.h"
#include "base/threads/ticker.h"

#include <semaphore.h>
#include <time.h>

static void tick(void *context)
{
    (void)sem_post(context);
}

static void test_ticker_each_wake_causes_one_call(void **state)
{
    (void)state;
    sem_t calls;
    struct ticker *ticker = NULL;
    assert_int_equal(sem_init(&calls, 0, 0), 0);
    assert_int_equal(ticker_create("test", 3600 * NS_PER_S, tick, &calls, &ticker), 0);
    const struct timespec deadline = {.tv_sec = time(NULL) + 60};
    for (int i = 0; i < 3; i++) {
        ticker_wake(ticker);
        assert_int_equal(sem_timedwait(&calls, &deadline), 0);
    }
    ticker_destroy(ticker);
    assert_int_equal(sem_trywait(&calls), -1);
    assert_int_equal(sem_destroy(&calls), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_ticker_each_wake_causes_one_call)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
