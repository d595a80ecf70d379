/* Scopes: their threads, failures, log lines and metrics. test_rpc_scopes.c covers the RPC side. */
#include "base/log.h"
#include "base/metrics.h"
#include "base/threads/scope.h"
#include "base/threads/thread.h"
#include "support/base_test.h"
#include "unit/base/metric_value.h"

METRIC(scoped_count, COUNTER, "a counter of this test")
METRIC_TIMES(scoped_seconds, "a histogram of this test")

enum { THREAD_COUNT = 4, REUSE_OPENS_MAX = 1000 };

static struct scope *first;
static struct scope *second;
static atomic_uint first_failures;
static atomic_uint second_failures;

static void count_failure(void *context)
{
    atomic_fetch_add((atomic_uint *)context, 1);
}

static int setup(void **)
{
    first_failures = 0;
    second_failures = 0;
    first = scope_open("group=1", count_failure, &first_failures);
    second = scope_open("group=2", count_failure, &second_failures);
    return 0;
}

static int teardown(void **)
{
    (void)scope_enter(nullptr);
    log_set_sink(nullptr, nullptr);
    log_set_context("");
    scope_close(first);
    scope_close(second);
    return 0;
}

static void test_enter_returns_the_previous_scope(void **)
{
    assert_null(scope_current());
    assert_null(scope_enter(first));
    assert_ptr_equal(scope_enter(second), first);
    assert_ptr_equal(scope_current(), second);
    assert_ptr_equal(scope_enter(nullptr), second);
    assert_null(scope_current());
}

static void *enter_second(void *)
{
    return scope_enter(second);
}

static struct scope *scope_of_new_thread(typeof(thread_start) *start)
{
    pthread_t thread;
    void *scope = nullptr;
    assert_int_equal(start(&thread, "scope-test", enter_second, nullptr), 0);
    assert_int_equal(pthread_join(thread, &scope), 0);
    return scope;
}

static void test_thread_inherits_the_scope_unless_it_is_shared(void **)
{
    assert_null(scope_of_new_thread(thread_start));
    (void)scope_enter(first);
    assert_ptr_equal(scope_of_new_thread(thread_start), first);
    assert_null(scope_of_new_thread(thread_start_shared));
    assert_ptr_equal(scope_current(), first);
}

static void test_failure_without_a_scope_is_left_to_the_caller(void **)
{
    assert_false(scope_fail());
    assert_false(scope_has_failed(nullptr));
    assert_int_equal(first_failures + second_failures, 0);
}

static void *fail_scope(void *context)
{
    return scope_fail() ? context : nullptr;
}

static void test_failures_of_many_threads_are_reported_once_to_their_scope(void **)
{
    pthread_t threads[THREAD_COUNT];
    (void)scope_enter(first);
    assert_false(scope_has_failed(first));
    for (size_t i = 0; i < THREAD_COUNT; i++) {
        assert_int_equal(thread_start(&threads[i], "scope-test", fail_scope, first), 0);
    }
    for (size_t i = 0; i < THREAD_COUNT; i++) {
        void *result = nullptr;
        assert_int_equal(pthread_join(threads[i], &result), 0);
        assert_non_null(result);
    }
    assert_true(scope_has_failed(first));
    assert_int_equal(first_failures, 1);
    assert_false(scope_has_failed(second));
    assert_int_equal(second_failures, 0);
}

static void test_failure_after_close_reaches_no_owner(void **)
{
    (void)scope_enter(first);
    scope_close(first);
    first = scope_open("group=3", count_failure, &first_failures);
    assert_true(scope_fail());
    assert_false(scope_has_failed(first));
    assert_int_equal(first_failures, 0);
}

static void keep_line(void *context, const char *line)
{
    buf_clear(context);
    buf_append(context, line, strlen(line) + 1);
}

static void expect_log_context(const char *context)
{
    char expected[2 * SCOPE_LABEL_BYTES];
    struct buf line = {};
    log_set_sink(keep_line, &line);
    log_event(LOG_ERROR, "event", "key=1");
    log_set_sink(nullptr, nullptr);
    (void)snprintf(expected, sizeof(expected), " error %s event key=1", context);
    assert_non_null(line.data);
    assert_string_equal(strchr((const char *)line.data, ' '), expected);
    buf_deinit(&line);
}

static void test_label_replaces_the_log_context(void **)
{
    log_set_context("node=9");
    (void)scope_enter(first);
    expect_log_context("group=1");
    (void)scope_enter(second);
    expect_log_context("group=2");
    (void)scope_enter(nullptr);
    expect_log_context("node=9");
}

static void test_label_is_copied_and_truncated(void **)
{
    char label[2 * SCOPE_LABEL_BYTES] = {};
    char expected[SCOPE_LABEL_BYTES] = {};
    memset(label, 'x', sizeof(label) - 1);
    memset(expected, 'x', sizeof(expected) - 1);
    scope_close(first);
    first = scope_open(label, count_failure, &first_failures);
    label[0] = 'y';
    (void)scope_enter(first);
    expect_log_context(expected);
}

static void record(struct scope *scope, uint64_t count)
{
    (void)scope_enter(scope);
    metric_add(&scoped_count, count);
    metric_times_add(&scoped_seconds, 1000, count);
}

static void expect_metrics(struct scope *scope, uint64_t count)
{
    (void)scope_enter(scope);
    assert_int_equal(metric_get(&scoped_count), count);
    assert_int_equal(metric_value("shardkv_scoped_total"), count);
    assert_int_equal(metric_value("shardkv_scoped_seconds_count"), count);
}

static void test_metrics_are_those_of_the_scope_plus_the_process(void **)
{
    uint64_t before = metric_get(&scoped_count);
    record(nullptr, 1);
    record(first, 10);
    record(second, 100);
    expect_metrics(nullptr, before + 1);
    expect_metrics(first, before + 11);
    expect_metrics(second, before + 101);
}

static void test_reused_scope_starts_clean(void **)
{
    uint64_t process_count = metric_get(&scoped_count);
    const struct scope *used = first;
    record(first, 10);
    assert_true(scope_fail());
    uint32_t open_count = 0;
    do {
        assert_true(open_count++ < REUSE_OPENS_MAX);
        scope_close(first);
        first = scope_open("group=3", count_failure, &second_failures);
    } while (first != used);
    assert_true(open_count > 1); /* late work must not meet the very next owner */
    assert_false(scope_has_failed(first));
    expect_metrics(first, process_count);
    expect_log_context("group=3");
    assert_true(scope_fail());
    assert_int_equal(first_failures, 1);
    assert_int_equal(second_failures, 1);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_enter_returns_the_previous_scope),
        TEST(test_thread_inherits_the_scope_unless_it_is_shared),
        TEST(test_failure_without_a_scope_is_left_to_the_caller),
        TEST(test_failures_of_many_threads_are_reported_once_to_their_scope),
        TEST(test_failure_after_close_reaches_no_owner),
        TEST(test_label_replaces_the_log_context),
        TEST(test_label_is_copied_and_truncated),
        TEST(test_metrics_are_those_of_the_scope_plus_the_process),
        TEST(test_reused_scope_starts_clean),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
