/* When large transactions wait for a journal, and when they stop waiting. */
#include "shardkv/service/watch/journal_readers.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

enum { CHUNK_BYTES = 256 * 1024, STEP_MS = 10 };

static const char streams[JOURNAL_READERS_MAX + 1];

static struct journal_report from(uint32_t reader, uint64_t unread)
{
    return (struct journal_report){.stream = &streams[reader], .id = reader + 1, .unread = unread};
}

static struct journal_horizon at(uint64_t recent, uint64_t now_ms)
{
    return (struct journal_horizon){.recent = recent, .now_ms = now_ms};
}

static void test_slowest_reader_decides(void **state)
{
    (void)state;
    struct journal_readers readers;
    journal_readers_init(&readers);
    assert_false(journal_readers_lag(&readers, at(100, 0)));
    journal_readers_report(&readers, from(0, 100), at(100, 0));
    journal_readers_report(&readers, from(1, 200), at(100, 0));
    assert_false(journal_readers_lag(&readers, at(100, 0)));
    const uint64_t idle_ms = 100 * (uint64_t)JOURNAL_PATIENCE_MS; /* does not count as waiting */
    assert_true(journal_readers_lag(&readers, at(101, idle_ms)));
    journal_readers_report(&readers, from(0, 101), at(101, idle_ms));
    assert_false(journal_readers_lag(&readers, at(101, idle_ms)));
    journal_readers_deinit(&readers);
}

static void test_reader_that_never_catches_up_is_ignored_until_it_does(void **state)
{
    (void)state;
    struct journal_readers readers;
    journal_readers_init(&readers);
    journal_readers_report(&readers, from(0, 1), at(1, 0));
    assert_true(journal_readers_lag(&readers, at(100, 0)));
    journal_readers_report(&readers, from(0, 99), at(100, JOURNAL_PATIENCE_MS - 1));
    assert_true(journal_readers_lag(&readers, at(100, JOURNAL_PATIENCE_MS - 1)));
    assert_false(journal_readers_lag(&readers, at(100, JOURNAL_PATIENCE_MS)));
    assert_false(journal_readers_lag(&readers, at(200, JOURNAL_PATIENCE_MS + 1)));
    struct journal_horizon later = at(201, JOURNAL_PATIENCE_MS + 1);
    later.finished_bytes = CHUNK_BYTES; /* the group has a budget again */
    assert_false(journal_readers_lag(&readers, later));
    journal_readers_report(&readers, from(0, 200), at(200, JOURNAL_PATIENCE_MS + 1));
    assert_true(journal_readers_lag(&readers, later));
    journal_readers_deinit(&readers);
}

static void test_closed_streams_expire_and_free_their_slots(void **state)
{
    (void)state;
    struct journal_readers readers;
    journal_readers_init(&readers);
    for (uint32_t i = 0; i <= JOURNAL_READERS_MAX; i++) {
        journal_readers_report(&readers, from(i, 1), at(1, 0));
    }
    for (uint32_t i = 0; i <= JOURNAL_READERS_MAX; i++) {
        journal_readers_close(&readers, &streams[i], 0);
    }
    assert_true(journal_readers_lag(&readers, at(2, JOURNAL_PATIENCE_MS - 1)));
    assert_false(journal_readers_lag(&readers, at(2, JOURNAL_PATIENCE_MS)));
    journal_readers_report(&readers, from(JOURNAL_READERS_MAX, 1), at(2, JOURNAL_PATIENCE_MS));
    assert_true(journal_readers_lag(&readers, at(2, JOURNAL_PATIENCE_MS)));
    journal_readers_deinit(&readers);
}

static void test_reader_that_lags_keeps_its_time_after_a_close(void **state)
{
    (void)state;
    struct journal_readers readers;
    journal_readers_init(&readers);
    journal_readers_report(&readers, from(0, 1), at(1, 0));
    assert_true(journal_readers_lag(&readers, at(2, 0)));
    journal_readers_close(&readers, &streams[0], 1);
    assert_true(journal_readers_lag(&readers, at(2, JOURNAL_PATIENCE_MS - 1)));
    assert_false(journal_readers_lag(&readers, at(2, JOURNAL_PATIENCE_MS)));
    journal_readers_deinit(&readers);
}

static void test_reader_is_recognized_after_it_reconnects_or_changes_its_id(void **state)
{
    (void)state;
    struct journal_readers readers;
    journal_readers_init(&readers);
    struct journal_report report = from(0, 1);
    journal_readers_report(&readers, report, at(1, 0));
    report.stream = &streams[1];
    report.unread = 2;
    journal_readers_report(&readers, report, at(2, 0));
    journal_readers_close(&readers, &streams[0], 0);
    assert_false(journal_readers_lag(&readers, at(2, 0)));
    report.id++;
    report.unread = 3;
    journal_readers_report(&readers, report, at(3, 0));
    assert_false(journal_readers_lag(&readers, at(3, 0)));
    assert_true(journal_readers_lag(&readers, at(4, JOURNAL_PATIENCE_MS)));
    journal_readers_deinit(&readers);
}

/* Before each FINISH, the reader claims to have caught up, and then lags under a new ID. */
static void test_no_reports_hold_a_commit_below_the_minimum_rate(void **state)
{
    (void)state;
    const uint64_t total_bytes = 100 * (uint64_t)CHUNK_BYTES;
    const uint64_t limit_ms = JOURNAL_PATIENCE_MS + total_bytes / JOURNAL_BYTES_PER_MS_MIN;
    struct journal_readers readers;
    journal_readers_init(&readers);
    struct journal_horizon horizon = at(100, 0);
    for (uint64_t finished_ms = 0; horizon.finished_bytes < total_bytes;
         horizon.now_ms += STEP_MS) {
        assert_in_range(horizon.now_ms - finished_ms, 0, JOURNAL_PATIENCE_MS);
        struct journal_report report = from(0, 100);
        journal_readers_report(&readers, report, horizon);
        assert_false(journal_readers_lag(&readers, horizon));
        report.id = horizon.now_ms;
        report.unread = 0;
        journal_readers_report(&readers, report, horizon);
        if (!journal_readers_lag(&readers, horizon)) {
            horizon.finished_bytes += CHUNK_BYTES;
            finished_ms = horizon.now_ms;
        }
        report.unread = 100;
        journal_readers_report(&readers, report, horizon);
        assert_false(journal_readers_lag(&readers, horizon)); /* as seen by another request */
    }
    assert_in_range(horizon.now_ms, limit_ms - 2 * CHUNK_BYTES / JOURNAL_BYTES_PER_MS_MIN,
                    limit_ms + 100 * (uint64_t)STEP_MS);
    journal_readers_deinit(&readers);
}

static void test_reader_at_the_minimum_rate_is_always_waited_for(void **state)
{
    (void)state;
    struct journal_readers readers;
    journal_readers_init(&readers);
    struct journal_horizon horizon = at(0, 0);
    while (horizon.now_ms < 10 * (uint64_t)JOURNAL_PATIENCE_MS) {
        journal_readers_report(&readers, from(0, horizon.recent), horizon);
        assert_false(journal_readers_lag(&readers, horizon));
        horizon.finished_bytes += CHUNK_BYTES;
        horizon.recent++;
        assert_true(journal_readers_lag(&readers, horizon));
        horizon.now_ms += CHUNK_BYTES / JOURNAL_BYTES_PER_MS_MIN;
        assert_true(journal_readers_lag(&readers, horizon));
    }
    journal_readers_deinit(&readers);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_slowest_reader_decides),
        cmocka_unit_test(test_reader_that_never_catches_up_is_ignored_until_it_does),
        cmocka_unit_test(test_closed_streams_expire_and_free_their_slots),
        cmocka_unit_test(test_reader_that_lags_keeps_its_time_after_a_close),
        cmocka_unit_test(test_reader_is_recognized_after_it_reconnects_or_changes_its_id),
        cmocka_unit_test(test_no_reports_hold_a_commit_below_the_minimum_rate),
        cmocka_unit_test(test_reader_at_the_minimum_rate_is_always_waited_for),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
