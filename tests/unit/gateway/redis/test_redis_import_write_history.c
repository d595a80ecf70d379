#include "support/base_test.h"

#include "gateway/redis/import/replica/write_history.h"

enum { QUIET = 100 };

static struct write_history history_of(const uint64_t *times, size_t count)
{
    struct write_history history = {.quiet_ns = QUIET};
    for (size_t i = 0; i < count; i++) {
        write_history_add(&history, times[i]);
    }
    return history;
}

#define SILENCE(now, ...)                                                                          \
    silence(history_of((const uint64_t[]){__VA_ARGS__},                                            \
                       sizeof((const uint64_t[]){__VA_ARGS__}) / sizeof(uint64_t)),                \
            now)

static uint64_t silence(struct write_history history, uint64_t now_ns)
{
    return write_history_silence_ns(&history, now_ns);
}

static void test_silence_of_a_busy_source_is_the_quiet_time(void **state)
{
    (void)state;
    assert_int_equal(SILENCE(1000, 900, 910, 920, 930), QUIET);
}

static void test_silence_of_a_slow_writer_exceeds_its_pauses_up_to_a_limit(void **state)
{
    (void)state;
    assert_int_equal(SILENCE(2000, 0, 800, 1600), 1200);
    assert_int_equal(SILENCE(4000, 0, 1900, 3800), 20 * QUIET);
}

static void test_silence_after_a_single_or_an_old_pause_is_short(void **state)
{
    (void)state;
    assert_int_equal(SILENCE(2000, 0, 1500, 1510), 3 * QUIET);
    assert_int_equal(SILENCE(30000, 0, 800, 1600), QUIET);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_silence_of_a_busy_source_is_the_quiet_time),
        cmocka_unit_test(test_silence_of_a_slow_writer_exceeds_its_pauses_up_to_a_limit),
        cmocka_unit_test(test_silence_after_a_single_or_an_old_pause_is_short),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
