/* What travels between a leader and its followers, and when: batches, the window, the bound on what
 * is uncommitted, lost messages, entries that have to be read from the disk. replicate_leader.c,
 * core.c. Tests with a number are the scenarios of that number. */
#include "unit/raft/core/raft_pump.h"

static void test_proposals_before_a_ready_share_one_append(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, NULL);
    pump_elect(pump, 1);
    pump_tick_all(pump, 2);
    uint64_t before = pump->sent_count;
    struct raft_position position;
    for (int i = 0; i < 10; i++) {
        assert_int_equal(
            raft_core_propose(pump->nodes[1].core, bytes_of_string("x"), NULL, &position), 0);
    }
    pump_settle(pump);
    assert_int_equal(pump->nodes[1].applied, position.index);
    assert_int_equal(pump->sent_count - before, 4);
    pump_destroy(pump);
}

static void test_each_entry_goes_to_each_follower_once(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, NULL);
    pump_elect(pump, 1);
    pump_tick_all(pump, 1);
    char text[5001];
    memset(text, 'x', 5000);
    text[5000] = '\0';
    uint64_t before = pump->sent_entry_bytes;
    for (int i = 0; i < 10; i++) {
        pump_commit(pump, 1, text);
        pump_tick_all(pump, 1);
    }
    assert_int_equal(pump->sent_entry_bytes - before, 10 * 5000 * 2);
    pump_destroy(pump);
}

static void test_heartbeat_is_urgent_only_behind_much_data(void **state)
{
    (void)state;
    static char text[64 * 1024];
    memset(text, 'x', sizeof(text) - 1);
    struct pump *pump = pump_create(3, NULL);
    pump_elect(pump, 1);
    pump_propose(pump, 1, "small");
    pump_tick(pump, 1);
    assert_false(pump_find(pump, RAFT_MSG_HEARTBEAT, 2)->message.urgent);
    pump_propose(pump, 1, text);
    pump_tick(pump, 1);
    assert_true(pump_find(pump, RAFT_MSG_HEARTBEAT, 2)->message.urgent);
    pump_settle(pump);
    pump_tick(pump, 1);
    assert_false(pump_find(pump, RAFT_MSG_HEARTBEAT, 2)->message.urgent);
    pump_destroy(pump);
}

static void test_two_heartbeat_replies_in_one_round_resend_no_entries(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, NULL);
    pump_elect(pump, 1);
    struct raft_position position = pump_propose(pump, 1, "in transit");
    raft_core_unreachable(pump->nodes[1].core, 2);
    uint64_t before = pump->sent_entry_bytes;
    struct raft_message reply = pump_message(RAFT_MSG_HEARTBEAT_REPLY, 2, 1, position.term);
    raft_core_step(pump->nodes[1].core, &reply);
    pump_step(pump, &reply);
    assert_int_equal(pump->sent_entry_bytes, before);
    pump_destroy(pump);
}

static void test_followers_learn_the_commit_index_with_the_next_heartbeat(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, NULL);
    pump_elect(pump, 1);
    struct raft_position position = pump_commit(pump, 1, "a");
    pump_tick_all(pump, 1);
    assert_int_equal(pump->nodes[2].applied, position.index);
    assert_int_equal(pump->nodes[3].applied, position.index);
    pump_destroy(pump);
}

static void test_leader_awaits_whoever_owes_an_answer(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, NULL);
    assert_true(raft_core_awaits(pump->nodes[1].core, 2)); /* a vote may come */
    pump_elect(pump, 1);
    pump_commit(pump, 1, "a");
    pump_tick_all(pump, 2);
    struct raft_core *core = pump->nodes[1].core;
    assert_true(raft_core_awaits(core, 9)); /* a stranger */
    assert_true(raft_core_awaits(pump->nodes[2].core, 1));

    pump_propose(pump, 1, "b");
    assert_true(raft_core_awaits(core, 2));
    pump_settle(pump);
    assert_false(raft_core_awaits(core, 2));

    assert_int_equal(raft_core_read(core, 1), 0);
    pump_collect(pump, 1);
    assert_true(raft_core_awaits(core, 2));
    pump_settle(pump);
    assert_false(raft_core_awaits(core, 2));

    while (pump_find(pump, RAFT_MSG_HEARTBEAT, 2) == NULL) {
        pump_tick(pump, 1);
    }
    assert_true(raft_core_awaits(core, 2));
    pump_settle(pump);
    assert_false(raft_core_awaits(core, 2));

    /* One that was lost is answered with the next. */
    while (pump_find(pump, RAFT_MSG_HEARTBEAT, 2) == NULL) {
        pump_tick(pump, 1);
    }
    pump_drop_kind(pump, RAFT_MSG_HEARTBEAT);
    pump_settle(pump);
    assert_true(raft_core_awaits(core, 2));
    pump_tick_all(pump, 2);
    assert_false(raft_core_awaits(core, 2));

    pump_isolate(pump, 3, true);
    pump_propose(pump, 1, "d");
    pump_settle(pump);
    assert_false(raft_core_awaits(core, 2));
    assert_true(raft_core_awaits(core, 3));
    pump_destroy(pump);
}

static void as_nodes_tick(struct raft_core_options *options)
{
    options->election_ticks = 30;
    options->heartbeat_ticks = 10;
}

/* That what is promised is kept, pump_tick looks at every tick. */
static void test_quiet_ticks_reach_to_what_the_clock_does_next(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, as_nodes_tick);
    pump_elect(pump, 1);
    pump_commit(pump, 1, "a");
    pump_tick_all(pump, 2);
    for (uint64_t id = 1; id <= 3; id++) {
        struct raft_core *core = pump->nodes[id].core;
        size_t sent = pump->wire.count;
        uint32_t ticks = 0;
        uint32_t promised = raft_core_quiet_ticks(core);
        while (pump->wire.count == sent) {
            pump_tick(pump, id);
            ticks++;
        }
        assert_int_equal(ticks, promised + 1);
    }
    pump_settle(pump);
    pump_destroy(pump);
}

static void test_quiet_ticks_are_none_while_the_clock_is_watched(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, as_nodes_tick);
    pump_elect(pump, 1);
    struct raft_core *core = pump->nodes[1].core;
    assert_true(raft_core_quiet_ticks(core) > 0);
    pump_propose(pump, 1, "b"); /* its disk may stall */
    assert_int_equal(raft_core_quiet_ticks(core), 0);
    pump_settle(pump);
    assert_true(raft_core_quiet_ticks(core) > 0);
    pump_isolate(pump, 1, true);
    struct raft_status status;
    do { /* until it has heard no majority for long enough */
        pump_tick(pump, 1);
        raft_core_status(core, &status);
    } while (status.state == RAFT_LEADER);
    pump_destroy(pump);
}

/* ---- limits ---- */

static void small_appends(struct raft_core_options *options)
{
    options->append_bytes_max = 200;
    options->inflight_bytes_max = 400;
    options->inflight_count_max = 3;
    options->uncommitted_bytes_max = 3000;
}

static void test_s16_oversized_first_entry_travels_alone(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, small_appends);
    pump_elect(pump, 1);
    char text[1001];
    memset(text, 'y', 1000);
    text[1000] = '\0';
    struct raft_position position;
    assert_int_equal(
        raft_core_propose(pump->nodes[1].core, bytes_of_string("small"), NULL, &position), 0);
    struct blob *owner = blob_copy(bytes_of_string(text));
    assert_int_equal(raft_core_propose(pump->nodes[1].core, blob_view(owner), owner, &position), 0);
    blob_unref(owner);
    assert_int_equal(
        raft_core_propose(pump->nodes[1].core, bytes_of_string("small"), NULL, &position), 0);
    pump_settle(pump);
    assert_int_equal(pump->nodes[1].applied, position.index);
    pump_tick_all(pump, 1);
    assert_int_equal(pump->nodes[2].applied, position.index);
    pump_destroy(pump);
}

static void test_s16_appends_keep_to_the_byte_limit_exactly(void **state)
{
    (void)state;
    struct pump *pump = pump_create(2, small_appends);
    pump_elect(pump, 1);
    struct raft_position position;
    char text[53];
    memset(text, 'z', 52);
    text[52] = '\0'; /* 52 + 48 = 100 bytes each: exactly two fit */
    for (int i = 0; i < 6; i++) {
        struct blob *owner = blob_copy(bytes_of_string(text));
        assert_int_equal(raft_core_propose(pump->nodes[1].core, blob_view(owner), owner, &position),
                         0);
        blob_unref(owner);
    }
    pump_collect(pump, 1);
    size_t appends = 0;
    for (size_t i = 0; i < pump->wire.count; i++) {
        if (pump->wire.items[i].message.kind == RAFT_MSG_APPEND) {
            assert_int_equal(pump->wire.items[i].message.entry_count, 2);
            appends++;
        }
    }
    assert_int_equal(appends, 2); /* the window: 400 bytes */
    assert_int_equal(pump_progress(pump, 1, 2).inflight_bytes, 400);
    pump_settle(pump);
    assert_int_equal(pump->nodes[1].applied, position.index);
    pump_destroy(pump);
}

static void test_uncommitted_bytes_are_bounded(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, small_appends);
    pump_elect(pump, 1);
    pump_isolate(pump, 1, true);
    char text[953];
    memset(text, 'z', 952);
    text[952] = '\0';
    struct raft_position position;
    for (int i = 0; i < 3; i++) {
        assert_int_equal(
            raft_core_propose(pump->nodes[1].core, bytes_of_string(text), NULL, &position), 0);
    }
    assert_int_equal(raft_core_propose(pump->nodes[1].core, BYTES_EMPTY, NULL, &position),
                     ERR_BUSY);
    static char huge[3000];
    assert_int_equal(
        raft_core_propose(pump->nodes[1].core, bytes_of(huge, sizeof(huge)), NULL, &position),
        ERR_TOO_LARGE);
    assert_int_equal(raft_core_propose(pump->nodes[2].core, BYTES_EMPTY, NULL, &position),
                     ERR_NOT_LEADER);
    pump_collect(pump, 1);
    pump_isolate(pump, 1, false);
    pump_tick_all(pump, 3);
    assert_int_equal(raft_core_propose(pump->nodes[1].core, BYTES_EMPTY, NULL, &position), 0);
    pump_collect(pump, 1);
    pump_destroy(pump);
}

/* ---- what does not arrive ---- */

static void test_s19_unreachable_peer_does_not_stop_the_others(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, NULL);
    pump_elect(pump, 1);
    pump_isolate(pump, 3, true);
    raft_core_unreachable(pump->nodes[1].core, 3);
    uint64_t before = pump->sent_count;
    struct raft_position position = pump_commit(pump, 1, "a");
    /* nothing is wasted on the peer that cannot be reached */
    assert_int_equal(pump->sent_count - before, 2);
    pump_tick(pump, 1);
    assert_non_null(pump_find(pump, RAFT_MSG_HEARTBEAT, 2));
    assert_non_null(pump_find(pump, RAFT_MSG_HEARTBEAT, 3));
    pump_isolate(pump, 3, false);
    pump_tick_all(pump, 2);
    assert_int_equal(pump->nodes[3].applied, position.index);
    pump_destroy(pump);
}

static void test_lost_appends_are_noticed_by_a_heartbeat(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, NULL);
    pump_elect(pump, 1);
    struct raft_position position = pump_propose(pump, 1, "a");
    pump_drop_wire(pump);
    pump_tick_all(pump, 3);
    assert_int_equal(pump->nodes[1].applied, position.index);
    assert_int_equal(pump_progress(pump, 1, 2).match, position.index);
    assert_int_equal(pump_progress(pump, 1, 3).match, position.index);
    pump_destroy(pump);
}

/* ---- what the cache does not hold ---- */

static void small_cache(struct raft_core_options *options)
{
    options->cache_bytes_max = 200;
    options->append_bytes_max = 500;
    options->inflight_bytes_max = 1000;
}

static void test_follower_behind_the_cache_is_fed_from_the_disk(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, small_cache);
    pump_elect(pump, 1);
    pump_isolate(pump, 3, true);
    for (int i = 0; i < 40; i++) {
        pump_commit(pump, 1, "some value");
    }
    const struct raft_entry *entries;
    assert_int_equal(raft_core_entries(pump->nodes[1].core, 5, 1000, &entries), 0);
    assert_int_equal(raft_core_entries(pump->nodes[1].core, 41, 1000, &entries), 1);
    pump_isolate(pump, 3, false);
    pump_tick_all(pump, 4);
    assert_int_equal(pump->nodes[3].applied, 41);
    pump_destroy(pump);
}

static size_t cached_bytes(struct pump *pump, uint64_t id)
{
    const struct raft_entry *entries = NULL;
    size_t bytes = 0;
    for (uint64_t i = pump_status(pump, id).last.index;
         raft_core_entries(pump->nodes[id].core, i, 1, &entries) > 0; i--) {
        bytes += raft_entry_bytes(&entries[0]);
    }
    return bytes;
}

/* Its log keeps up, so nobody waits for it: what it has not applied must not fill its memory. */
static void test_entries_that_wait_for_a_slow_store_leave_memory(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, small_cache);
    pump_elect(pump, 1);
    pump_commit(pump, 1, "a");
    pump->nodes[3].store_waits = true;
    uint64_t applied = pump->nodes[3].applied;
    for (int i = 0; i < 200; i++) {
        pump_commit(pump, 1, "some value");
    }
    uint64_t last = pump_status(pump, 3).last.index;
    size_t bytes = cached_bytes(pump, 3);
    assert_int_equal(pump->nodes[3].applied, applied);
    assert_in_range(bytes, 5 * 200, 9 * 200); /* eight caches, and what came last */
    pump->nodes[3].store_waits = false;
    pump_tick_all(pump, 1);
    assert_int_equal(pump->nodes[3].applied, last);
    pump_destroy(pump);
}

static void test_cache_exceeds_64_kib_only_for_a_lagging_follower(void **state)
{
    (void)state;
    enum { KIB = 1024, COUNT = 200 };
    char value[KIB + 1] = {};
    memset(value, 'v', KIB);
    struct pump *pump = pump_create(3, NULL);
    pump_elect(pump, 1);
    pump_isolate(pump, 3, true);
    for (int i = 0; i < COUNT; i++) {
        pump_commit(pump, 1, value);
    }
    assert_true(cached_bytes(pump, 1) >= (size_t)COUNT * KIB);
    assert_in_range(cached_bytes(pump, 2), 62 * KIB, 64 * KIB);
    pump_isolate(pump, 3, false);
    pump_tick_all(pump, 4);
    pump_commit(pump, 1, value);
    assert_in_range(cached_bytes(pump, 1), 62 * KIB, 64 * KIB);
    pump_destroy(pump);
}

static void test_loaded_entries_that_do_not_fit_are_ignored(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, small_cache);
    pump_elect(pump, 1);
    pump_commit(pump, 1, "a");
    uint64_t before = pump->sent_count;
    struct raft_entry entry = pump_entry(1, 1, "not asked for");
    raft_core_entries_loaded(pump->nodes[1].core, 2, &entry, 1);
    raft_core_entries_loaded(pump->nodes[1].core, 2, NULL, 0);
    raft_core_entries_loaded(pump->nodes[1].core, 9, &entry, 1);
    raft_core_entries_loaded(pump->nodes[2].core, 1, &entry, 1);
    pump_collect(pump, 1);
    assert_int_equal(pump->sent_count, before);
    assert_int_equal(pump_progress(pump, 1, 2).mode, RAFT_REPLICATE);
    pump_destroy(pump);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_proposals_before_a_ready_share_one_append),
        cmocka_unit_test(test_each_entry_goes_to_each_follower_once),
        cmocka_unit_test(test_heartbeat_is_urgent_only_behind_much_data),
        cmocka_unit_test(test_two_heartbeat_replies_in_one_round_resend_no_entries),
        cmocka_unit_test(test_followers_learn_the_commit_index_with_the_next_heartbeat),
        cmocka_unit_test(test_leader_awaits_whoever_owes_an_answer),
        cmocka_unit_test(test_quiet_ticks_reach_to_what_the_clock_does_next),
        cmocka_unit_test(test_quiet_ticks_are_none_while_the_clock_is_watched),
        cmocka_unit_test(test_s16_oversized_first_entry_travels_alone),
        cmocka_unit_test(test_s16_appends_keep_to_the_byte_limit_exactly),
        cmocka_unit_test(test_uncommitted_bytes_are_bounded),
        cmocka_unit_test(test_s19_unreachable_peer_does_not_stop_the_others),
        cmocka_unit_test(test_lost_appends_are_noticed_by_a_heartbeat),
        cmocka_unit_test(test_follower_behind_the_cache_is_fed_from_the_disk),
        cmocka_unit_test(test_entries_that_wait_for_a_slow_store_leave_memory),
        cmocka_unit_test(test_cache_exceeds_64_kib_only_for_a_lagging_follower),
        cmocka_unit_test(test_loaded_entries_that_do_not_fit_are_ignored),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
