/* Writes that take long have a line in the log that says why. */
#include "base/log.h"
#include "support/node/kv_ask.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#define LIMIT_NS (30 * SIM_S)

static void keep_slow_line(void *context, const char *line)
{
    if (strstr(line, " write.slow ") != NULL) {
        snprintf(context, 512, "%s", strstr(line, " write.slow "));
    }
}

/* The line names the disk, or the majority, whichever it was. */
static void test_slow_write_says_where_its_time_went(void **state)
{
    (void)state;
    for (int slow_disks = 1; slow_disks <= 2; slow_disks++) {
        struct harness_options options = harness_options_default(60);
        options.machine = kv_machine_for_harness();
        options.replica.slow_ns = 100 * SIM_MS;
        struct harness *harness = harness_create(&options);
        harness_start_all(harness);
        assert_true(kv_put(harness, "a", "1", LIMIT_NS));
        int leader = harness_leader(harness);
        for (int i = 0; i < 3; i++) { /* the leader's, or the two others' */
            if ((i == leader) == (slow_disks == 1)) {
                harness_set_latency(harness, (uint32_t)i, REPLICA_PERSIST,
                                    (struct harness_latency){150 * SIM_MS, 150 * SIM_MS});
            }
        }
        char line[512] = "";
        log_set_level(LOG_WARN);
        log_set_sink(keep_slow_line, line);
        assert_true(kv_put(harness, "a", "2", LIMIT_NS));
        log_set_sink(NULL, NULL);
        log_set_level((enum log_level)(LOG_ERROR + 1));
        unsigned long long took, gathered, own_disk, majority, apply;
        const char *times = strstr(line, "took_ms=");
        assert_non_null(times);
        assert_int_equal(sscanf(times,
                                "took_ms=%llu gathered_ms=%llu own_disk_ms=%llu majority_ms=%llu "
                                "apply_ms=%llu",
                                &took, &gathered, &own_disk, &majority, &apply),
                         5);
        assert_in_range(took, 150, 400);
        assert_in_range(slow_disks == 1 ? own_disk : majority, 150, took);
        assert_in_range(slow_disks == 1 ? majority : own_disk, 0, 40);
        assert_in_range(gathered + apply, 0, 60);
        harness_destroy(harness);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_slow_write_says_where_its_time_went),
    };
    log_set_level((enum log_level)(LOG_ERROR + 1));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
