#include "support/base_test.h"

#include "gateway/etcd/import/quiet.h"

#include <stdio.h>

enum { START_MS = 1000 * 1000, STEP_MS = 100 };

static void write_numbered(struct import_quiet *quiet, const char *prefix, uint64_t number,
                           uint64_t now_ms)
{
    char key[64];
    snprintf(key, sizeof(key), "%s%llu", prefix, (unsigned long long)number);
    import_quiet_note_write(quiet, bytes_of_string(key), now_ms);
}

static void test_quiet_after_a_busy_source_takes_five_seconds(void **state)
{
    (void)state;
    struct import_quiet *quiet = import_quiet_create(0);
    for (uint64_t i = 0; i <= 600000; i++) {
        write_numbered(quiet, "busy/", i % 2 == 0 ? i : 1, START_MS + i / 10);
    }
    assert_int_equal(import_quiet_due_ms(quiet), START_MS + 60000 + 5000);
    import_quiet_destroy(quiet);
}

static void test_quiet_beside_busy_clients_awaits_a_slow_writer(void **state)
{
    (void)state;
    for (uint64_t interval_ms = 2000; interval_ms <= 30000; interval_ms += 4000) {
        for (uint64_t has_new_keys = 0; has_new_keys <= 1; has_new_keys++) {
            struct import_quiet *quiet = import_quiet_create(0);
            for (uint64_t at_ms = 0; at_ms <= 2 * interval_ms; at_ms += STEP_MS) {
                write_numbered(quiet, "busy/", at_ms, START_MS + at_ms);
                if (at_ms % interval_ms == 0) {
                    write_numbered(quiet, has_new_keys ? "orders/" : "busy/slow",
                                   has_new_keys * at_ms, START_MS + at_ms);
                }
            }
            assert_in_range(import_quiet_due_ms(quiet), START_MS + 3 * interval_ms + 1000,
                            START_MS + 2 * interval_ms + 40000);
            import_quiet_destroy(quiet);
        }
    }
}

static void test_quiet_with_irregular_writes_exceeds_the_longest_pause(void **state)
{
    (void)state;
    struct import_quiet *quiet = import_quiet_create(0);
    const uint64_t times_ms[] = {0, 3000, 15000, 16000};
    for (uint64_t i = 0; i < 4; i++) {
        write_numbered(quiet, "", i, START_MS + times_ms[i]);
    }
    assert_in_range(import_quiet_due_ms(quiet), START_MS + 29000, START_MS + 33000);
    import_quiet_destroy(quiet);
}

static void test_quiet_with_a_short_lease_awaits_its_renewal(void **state)
{
    (void)state;
    struct import_quiet *quiet = import_quiet_create(0);
    import_quiet_note_lease(quiet, (struct import_lease){1, 3600, 3590}, START_MS);
    import_quiet_note_lease(quiet, (struct import_lease){2, 30, 31}, START_MS);
    assert_in_range(import_quiet_due_ms(quiet), 0, START_MS);
    import_quiet_note_lease(quiet, (struct import_lease){3, 30, 22}, START_MS);
    assert_in_range(import_quiet_due_ms(quiet), START_MS + 3001, START_MS + 8000);
    assert_int_equal(import_quiet_last(quiet)->lease, 3);
    import_quiet_destroy(quiet);
}

static void test_quiet_with_a_fixed_period_ignores_intervals(void **state)
{
    (void)state;
    struct import_quiet *quiet = import_quiet_create(300);
    for (uint64_t i = 0; i < 4; i++) {
        write_numbered(quiet, "", 0, START_MS + i * 10000);
    }
    assert_int_equal(import_quiet_due_ms(quiet), START_MS + 30300);
    import_quiet_destroy(quiet);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_quiet_after_a_busy_source_takes_five_seconds),
        cmocka_unit_test(test_quiet_beside_busy_clients_awaits_a_slow_writer),
        cmocka_unit_test(test_quiet_with_irregular_writes_exceeds_the_longest_pause),
        cmocka_unit_test(test_quiet_with_a_short_lease_awaits_its_renewal),
        cmocka_unit_test(test_quiet_with_a_fixed_period_ignores_intervals),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
