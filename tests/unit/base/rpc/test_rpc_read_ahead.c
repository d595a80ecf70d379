#include "base/clock.h"
#include "base/rpc/limits/read_ahead.h"
#include "base/threads/thread.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <sys/prctl.h>

#include <cmocka.h>

enum { LIMIT_BYTES = 16 * 1024, MANY_READS = 2000 };

#define STALL_NS (50 * NS_PER_MS)

struct reader {
    const char *name;
    int read_count;
    size_t bytes;
    uint64_t elapsed_ns;
};

static void *read_all(void *context)
{
    struct reader *reader = context;
    (void)prctl(PR_SET_NAME, reader->name); /* thread_start may name it too late */
    uint64_t start_ns = clock_now_ns(clock_system());
    for (int i = 0; i < reader->read_count; i++) {
        rpc__read_ahead_wait(reader->bytes);
    }
    reader->elapsed_ns = clock_now_ns(clock_system()) - start_ns;
    return NULL;
}

static struct reader read_on_thread(const char *name, int count, size_t bytes)
{
    struct reader reader = {.name = name, .read_count = count, .bytes = bytes};
    pthread_t thread;
    assert_int_equal(thread_start(&thread, name, read_all, &reader), 0);
    assert_int_equal(pthread_join(thread, NULL), 0);
    return reader;
}

/* Reads that waited would take 100 seconds. */
static void expect_no_waits(const char *name, size_t bytes)
{
    assert_true(read_on_thread(name, MANY_READS, bytes).elapsed_ns < MANY_READS * STALL_NS / 10);
}

static void fall_behind_with(uint32_t thread_count)
{
    static const char rpc;
    static _Atomic uint32_t count;
    count = thread_count;
    rpc__read_ahead_join(&rpc, &count);
    (void)read_on_thread("event_engine", 1, 1); /* nothing is tracked before the first read */
    rpc__read_ahead_report(RPC__QUEUE_BUSY);
    (void)read_on_thread("event_engine", 1, LIMIT_BYTES);
}

static void fall_behind(void)
{
    fall_behind_with(1);
}

static void test_grpc_thread_waits_until_the_queue_is_empty(void **state)
{
    (void)state;
    fall_behind();
    rpc__read_ahead_report(RPC__QUEUE_POLLING);
    rpc__read_ahead_report(RPC__QUEUE_BUSY); /* a further event is no progress */
    rpc__read_ahead_wait(1);                 /* nor is a read by its handler */
    assert_true(read_on_thread("default-executo", 1, 1).elapsed_ns >= STALL_NS);
    assert_true(read_on_thread("event_engine", 1, 1).elapsed_ns >= STALL_NS);
    rpc__read_ahead_report(RPC__QUEUE_IDLE);
    expect_no_waits("event_engine", LIMIT_BYTES);
}

static void test_read_while_polling_shows_an_empty_queue(void **state)
{
    (void)state;
    fall_behind();
    rpc__read_ahead_report(RPC__QUEUE_POLLING);
    rpc__read_ahead_wait(1);
    expect_no_waits("event_engine", LIMIT_BYTES);
    rpc__read_ahead_report(RPC__QUEUE_IDLE);
}

static void test_reads_within_the_limit_do_not_wait(void **state)
{
    (void)state;
    fall_behind();
    rpc__read_ahead_report(RPC__QUEUE_IDLE);
    rpc__read_ahead_report(RPC__QUEUE_BUSY);
    expect_no_waits("event_engine", LIMIT_BYTES / MANY_READS);
    rpc__read_ahead_report(RPC__QUEUE_IDLE);
}

static void test_no_wait_while_another_queue_keeps_up(void **state)
{
    (void)state;
    fall_behind_with(2);
    expect_no_waits("event_engine", LIMIT_BYTES);
    rpc__read_ahead_report(RPC__QUEUE_IDLE);
}

static void test_other_threads_never_wait(void **state)
{
    (void)state;
    fall_behind();
    expect_no_waits("raft-loop", LIMIT_BYTES);
    rpc__read_ahead_report(RPC__QUEUE_IDLE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_grpc_thread_waits_until_the_queue_is_empty),
        cmocka_unit_test(test_read_while_polling_shows_an_empty_queue),
        cmocka_unit_test(test_reads_within_the_limit_do_not_wait),
        cmocka_unit_test(test_no_wait_while_another_queue_keeps_up),
        cmocka_unit_test(test_other_threads_never_wait),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
