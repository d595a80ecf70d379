/* A crash in place of every step of the shared log's life and of its replay. Every log must then
 * open with all that it has acknowledged. */
#include "base/log.h"
#include "unit/raft/wal/wal_fleet.h"

enum { ROUND_COUNT = 18, COMPACT_ROUND = 6, REOPEN_ROUND = 8, IDLE_ROUND = 4 };

#define FIRST_SHARED_SEGMENT FLEET_SHARED_DIR "/0000000000000001.wal"

/* After an error, the disk is halted, and nothing more is acknowledged. */
static void compact_fast_log(struct fleet *fleet)
{
    const struct fleet_log *log = &fleet->logs[FLEET_FAST];
    const struct raft_membership none = {};
    const struct raft_position base = {.index = log->acknowledged - 1, .term = log->term};
    assert_true(wal_compact(log->wal, base, &none) == 0 || fake_vfs_is_halted(fleet->fake));
}

/* The slow log goes idle early, so only a checkpoint syncs its entries before it is closed. */
static void run_rounds(struct fleet *fleet, unsigned count)
{
    for (unsigned i = 0; i < count && !fake_vfs_is_halted(fleet->fake); i++) {
        if (i == COMPACT_ROUND) {
            compact_fast_log(fleet);
        }
        if (i == REOPEN_ROUND) {
            fleet_close_log(fleet, FLEET_MEDIUM);
            assert_true(fleet_open_log(fleet, FLEET_MEDIUM) == 0 ||
                        fake_vfs_is_halted(fleet->fake));
        }
        (void)fleet_round(fleet, i < IDLE_ROUND ? FLEET_ALL : FLEET_ALL & ~(1U << FLEET_SLOW));
        shared_log_maintain(fleet->shared);
    }
}

static void start(struct fleet *fleet)
{
    fleet_init(fleet);
    fleet->logs[FLEET_FAST].entry_bytes = 20000;
    fleet->logs[FLEET_MEDIUM].entry_bytes = 9000;
    fleet_open_logs(fleet);
}

/* Alternates between the two kinds of replay. The power failure after it must lose nothing. */
static void recover(struct fleet *fleet, uint64_t step)
{
    if (step % 2 == 0) {
        assert_int_equal(
            shared_log_replay(fleet->vfs, FLEET_SHARED_DIR, fleet->why, sizeof(fleet->why)), 0);
        assert_int_equal(fleet->vfs->sync_dir(fleet->vfs->context, "/node"), 0);
        assert_false(fleet_exists(fleet, FLEET_SHARED_DIR ".corrupt"));
        fleet_crash(fleet, FAKE_CRASH_LOSE);
    }
    fleet_open_logs(fleet);
    for (size_t i = 0; i < FLEET_LOG_COUNT; i++) {
        assert_false(fleet_has_marker(fleet, i));
    }
}

/* Returns false if the life has no such step. */
static bool crash_life_at(uint64_t step, enum fake_crash how)
{
    struct fleet fleet;
    start(&fleet);
    fake_vfs_halt_at(fleet.fake, step);
    fleet_open_shared(&fleet);
    run_rounds(&fleet, ROUND_COUNT);
    if (!fake_vfs_is_halted(fleet.fake)) {
        assert_false(fleet_exists(&fleet, FIRST_SHARED_SEGMENT)); /* a checkpoint has run */
    }
    fleet_close(&fleet);
    bool is_reached = fake_vfs_is_halted(fleet.fake);
    fleet_crash(&fleet, how);
    recover(&fleet, step);
    fleet_deinit(&fleet);
    return is_reached;
}

static void sweep_life(enum fake_crash how)
{
    uint64_t step = 1;
    while (crash_life_at(step, how)) {
        step++;
    }
    assert_true(step > 150);
}

static void test_shared_crash_process_killed_loses_nothing(void **state)
{
    (void)state;
    sweep_life(FAKE_CRASH_KEEP);
}

static void test_shared_crash_all_unsynced_lost_loses_nothing(void **state)
{
    (void)state;
    sweep_life(FAKE_CRASH_LOSE);
}

static void test_shared_crash_sectors_torn_loses_nothing(void **state)
{
    (void)state;
    sweep_life(FAKE_CRASH_TEAR);
}

static bool crash_replay_at(uint64_t step, enum fake_crash first, enum fake_crash second,
                            bool is_by_log)
{
    struct fleet fleet;
    start(&fleet);
    fleet_open_shared(&fleet);
    run_rounds(&fleet, IDLE_ROUND + 1);
    fleet_crash(&fleet, first);
    fake_vfs_halt_at(fleet.fake, step);
    if (is_by_log) {
        assert_true(fleet_open_log(&fleet, FLEET_SLOW) == 0 || fake_vfs_is_halted(fleet.fake));
    } else {
        fleet_open_shared(&fleet);
    }
    bool is_reached = fake_vfs_is_halted(fleet.fake);
    fleet_crash(&fleet, second);
    recover(&fleet, second == FAKE_CRASH_KEEP ? 0 : step);
    fleet_deinit(&fleet);
    return is_reached;
}

static void test_shared_crash_during_replay_loses_nothing(void **state)
{
    (void)state;
    static const enum fake_crash crashes[][2] = {{FAKE_CRASH_KEEP, FAKE_CRASH_LOSE},
                                                 {FAKE_CRASH_LOSE, FAKE_CRASH_TEAR},
                                                 {FAKE_CRASH_LOSE, FAKE_CRASH_KEEP}};
    for (size_t i = 0; i < 2 * sizeof(crashes) / sizeof(crashes[0]); i++) {
        uint64_t step = 1;
        while (crash_replay_at(step, crashes[i / 2][0], crashes[i / 2][1], i % 2 == 0)) {
            step++;
        }
        assert_true(step > 6);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_shared_crash_process_killed_loses_nothing),
        cmocka_unit_test(test_shared_crash_all_unsynced_lost_loses_nothing),
        cmocka_unit_test(test_shared_crash_sectors_torn_loses_nothing),
        cmocka_unit_test(test_shared_crash_during_replay_loses_nothing),
    };
    log_set_level(LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
