/* Metrics: what a scrape sees. */
#include "support/base_test.h"

#include "base/clock.h"
#include "base/metrics.h"

#include <pthread.h>

/* Defined out of order on purpose. */
METRIC(zebra_count, COUNTER, "stripes seen")
METRIC(apple_bytes, GAUGE, "weight")
METRIC(cheese_bytes, COUNTER, "eaten")

static void test_metrics_text_is_sorted_exposition(void **state)
{
    (void)state;
    metric_set(&zebra_count, 0);
    metric_add(&zebra_count, 2);
    metric_add(&zebra_count, 3);
    metric_set(&apple_bytes, 17);
    metric_set(&cheese_bytes, 7);
    metric_set(&apple_bytes, UINT64_MAX);
    assert_int_equal(metric_get(&zebra_count), 5);
    struct buf text;
    buf_init(&text);
    buf_append(&text, "#\n", 2); /* appends, does not replace */
    metrics_text(&text);
    buf_append(&text, "", 1);
    assert_string_equal((const char *)text.data, "#\n"
                                                 "# HELP shardkv_apple_bytes weight\n"
                                                 "# TYPE shardkv_apple_bytes gauge\n"
                                                 "shardkv_apple_bytes 18446744073709551615\n"
                                                 "# HELP shardkv_cheese_bytes_total eaten\n"
                                                 "# TYPE shardkv_cheese_bytes_total counter\n"
                                                 "shardkv_cheese_bytes_total 7\n"
                                                 "# HELP shardkv_zebra_total stripes seen\n"
                                                 "# TYPE shardkv_zebra_total counter\n"
                                                 "shardkv_zebra_total 5\n");
    buf_deinit(&text);
}

/* A thing that took as long as a bound says belongs to that bound: Prometheus' `le`. */
static void test_histogram_counts_up_to_each_bound(void **state)
{
    (void)state;
    static struct metric_times times;
    metric_times_add(&times, 50 * NS_PER_US, 1);
    metric_times_add(&times, 50 * NS_PER_US + 1, 2);
    metric_times_add(&times, 0, 1);
    metric_times_add(&times, 10 * NS_PER_S + 1, 3);
    struct buf text = {0};
    metrics_histogram(&text, "nap_seconds", "who=\"cat\"", &times);
    buf_append(&text, "", 1);
    const char *const lines[] = {
        "nap_seconds_bucket{who=\"cat\",le=\"5e-05\"} 2\n",
        "nap_seconds_bucket{who=\"cat\",le=\"0.0001\"} 4\n",
        "nap_seconds_bucket{who=\"cat\",le=\"10\"} 4\n",
        "nap_seconds_bucket{who=\"cat\",le=\"+Inf\"} 7\n",
        "nap_seconds_sum{who=\"cat\"} 30.000150005\n",
        "nap_seconds_count{who=\"cat\"} 7\n",
    };
    for (size_t i = 0; i < sizeof(lines) / sizeof(lines[0]); i++) {
        if (strstr((const char *)text.data, lines[i]) == NULL) {
            fail_msg("%s is not in %s", lines[i], (const char *)text.data);
        }
    }
    buf_deinit(&text);
}

static void test_metrics_line_without_labels_has_no_braces(void **state)
{
    (void)state;
    struct buf text = {0};
    metrics_one(&text, "room_bytes", METRIC_GAUGE, "left", 1099511627777.0);
    buf_append(&text, "", 1);
    assert_string_equal((const char *)text.data, "# HELP room_bytes left\n"
                                                 "# TYPE room_bytes gauge\n"
                                                 "room_bytes 1099511627777\n");
    buf_deinit(&text);
}

static void register_second(void *context)
{
    (void)context;
    static struct metric second = {.name = "zebra_count", .help = "", .kind = METRIC_COUNTER};
    metric_register(&second);
}

static void test_metrics_same_name_twice_stops_the_process(void **state)
{
    (void)state;
    assert_aborts(register_second, NULL, "assertion failed");
}

static void *add_many(void *context)
{
    struct metric *metric = context;
    for (int i = 0; i < 10000; i++) {
        metric_add(metric, 1);
    }
    return NULL;
}

static void test_metrics_added_by_threads_lose_nothing(void **state)
{
    (void)state;
    metric_set(&zebra_count, 0);
    pthread_t threads[4];
    for (int i = 0; i < 4; i++) {
        assert_int_equal(pthread_create(&threads[i], NULL, add_many, &zebra_count), 0);
    }
    for (int i = 0; i < 4; i++) {
        assert_int_equal(pthread_join(threads[i], NULL), 0);
    }
    assert_int_equal(metric_get(&zebra_count), 40000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_metrics_text_is_sorted_exposition),
        cmocka_unit_test(test_histogram_counts_up_to_each_bound),
        cmocka_unit_test(test_metrics_line_without_labels_has_no_braces),
        cmocka_unit_test(test_metrics_same_name_twice_stops_the_process),
        cmocka_unit_test(test_metrics_added_by_threads_lose_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
