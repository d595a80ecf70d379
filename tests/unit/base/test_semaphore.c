/* Timed waits: a post ends one, and a signal does not. */
#include "support/base_test.h"

#include "base/clock.h"
#include "base/threads/semaphore.h"

#include <signal.h>
#include <sys/time.h>

static sem_t semaphore;

static void ignore_signal(int number)
{
    (void)number;
}

static void post_on_signal(int number)
{
    (void)number;
    (void)sem_post(&semaphore);
}

static void raise_soon(void (*handler)(int))
{
    const struct sigaction action = {.sa_handler = handler};
    const struct itimerval timer = {.it_value = {.tv_usec = 10000}};
    assert_int_equal(sigaction(SIGALRM, &action, NULL), 0);
    assert_int_equal(setitimer(ITIMER_REAL, &timer, NULL), 0);
}

static void test_semaphore_post_by_handler_ends_one_wait(void **state)
{
    (void)state;
    raise_soon(post_on_signal);
    assert_true(semaphore_wait_for(&semaphore, 60 * NS_PER_S));
    assert_false(semaphore_wait_for(&semaphore, 0));
}

static void test_semaphore_signal_does_not_end_the_wait(void **state)
{
    (void)state;
    uint64_t began_ns = clock_now_ns(clock_system());
    raise_soon(ignore_signal);
    assert_false(semaphore_wait_for(&semaphore, 100 * NS_PER_MS));
    assert_true(clock_now_ns(clock_system()) - began_ns >= 100 * NS_PER_MS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_semaphore_post_by_handler_ends_one_wait),
        cmocka_unit_test(test_semaphore_signal_does_not_end_the_wait),
    };
    return sem_init(&semaphore, 0, 0) != 0 ? 1 : cmocka_run_group_tests(tests, NULL, NULL);
}
