/* Disks that fill: who leads, what may be stored, and that reads and elections never need room (replica_room.c); what
 * counts as little room (server_room.c). */
#include "base/log.h"
#include "support/node/kv_ask.h"
#include "server/server_room.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#define LIMIT_NS (30 * SIM_S)

static struct harness *begin(uint64_t seed)
{
    struct harness_options options = harness_options_default(seed);
    options.machine = kv_machine_for_harness();
    struct harness *harness = harness_create(&options);
    harness_start_all(harness);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    return harness;
}

static void set_room(struct harness *harness, int slot, enum node_room room)
{
    replica_set_room(harness_replica(harness, (uint32_t)slot), room);
}

struct wanted {
    int slot; /* -1: whoever leads */
    bool stores_more;
};

static bool is_as_wanted(struct harness *harness, void *context)
{
    const struct wanted *wanted = context;
    int leader = harness_leader(harness);
    return leader >= 0 && (wanted->slot < 0 || leader == wanted->slot) &&
           replica_stores_more(harness_replica(harness, (uint32_t)leader)) == wanted->stores_more;
}

static bool another_leads(struct harness *harness, void *context)
{
    const int *before = context;
    int leader = harness_leader(harness);
    return leader >= 0 && leader != *before;
}

static void test_leader_with_little_room_hands_over_to_one_with_room(void **state)
{
    (void)state;
    struct harness *harness = begin(71);
    int first = harness_leader(harness);
    int poor = (first + 1) % 3;
    set_room(harness, poor, NODE_ROOM_LITTLE);
    harness_run_for(harness, SIM_S); /* it says so */
    set_room(harness, first, NODE_ROOM_LITTLE);
    harness_run_for(harness, 5 * SIM_S);
    /* Only one has room: nobody would gain by its leading. */
    struct wanted stays = {first, false};
    assert_true(is_as_wanted(harness, &stays));

    set_room(harness, poor, NODE_ROOM_ENOUGH);
    assert_true(harness_run_until(harness, another_leads, &first, LIMIT_NS));
    struct wanted stores = {-1, true};
    assert_true(harness_run_until(harness, is_as_wanted, &stores, LIMIT_NS));
    assert_true(kv_put(harness, "a", "2", LIMIT_NS));
    harness_run_for(harness, 60 * SIM_S); /* it stays with those who have room */
    assert_int_not_equal(harness_leader(harness), first);
    harness_destroy(harness);
}

static void test_majority_with_little_room_stores_no_more_until_there_is_room(void **state)
{
    (void)state;
    struct harness *harness = begin(72);
    int leader = harness_leader(harness);
    set_room(harness, (leader + 1) % 3, NODE_ROOM_NONE);
    harness_run_for(harness, 2 * SIM_S);
    struct wanted wanted = {leader, true};
    assert_true(is_as_wanted(harness, &wanted)); /* one is no majority */
    set_room(harness, (leader + 2) % 3, NODE_ROOM_NONE);
    wanted.stores_more = false;
    assert_true(harness_run_until(harness, is_as_wanted, &wanted, LIMIT_NS));
    /* What is not refused above still gets through: deletes, shards that leave. */
    assert_true(kv_put(harness, "b", "1", LIMIT_NS));
    set_room(harness, (leader + 1) % 3, NODE_ROOM_ENOUGH);
    wanted.stores_more = true;
    assert_true(harness_run_until(harness, is_as_wanted, &wanted, LIMIT_NS));
    harness_destroy(harness);
}

static void test_leader_learns_that_a_full_follower_keeps_filling(void **state)
{
    (void)state;
    struct harness *harness = begin(79);
    int leader = harness_leader(harness);
    int full = (leader + 1) % 3;
    set_room(harness, full, NODE_ROOM_NONE);
    set_room(harness, (leader + 2) % 3, NODE_ROOM_LITTLE);
    const uint64_t usable_bytes[] = {1000, 600, 400, 700};
    for (size_t i = 0; i < sizeof(usable_bytes) / sizeof(usable_bytes[0]); i++) {
        replica_set_snapshot_room(harness_replica(harness, (uint32_t)full), usable_bytes[i]);
        harness_run_for(harness, 2 * SIM_S);
        assert_int_equal(replica_follower_exhausted(harness_replica(harness, (uint32_t)leader)),
                         usable_bytes[i] < usable_bytes[0] / 2);
    }
    harness_destroy(harness);
}

/* Silence is no lack of room: a replica that is down must not cost the group its writes. */
static void test_dead_replica_is_not_taken_for_a_full_one(void **state)
{
    (void)state;
    struct harness *harness = begin(73);
    int leader = harness_leader(harness);
    harness_crash(harness, (uint32_t)((leader + 1) % 3), FAKE_CRASH_LOSE);
    harness_run_for(harness, 10 * SIM_S);
    struct wanted wanted = {leader, true};
    assert_true(is_as_wanted(harness, &wanted));
    /* But with the other one full, the next entries would wait for ever. */
    set_room(harness, (leader + 2) % 3, NODE_ROOM_LITTLE);
    wanted.stores_more = false;
    assert_true(harness_run_until(harness, is_as_wanted, &wanted, LIMIT_NS));
    harness_destroy(harness);
}

static void test_full_follower_takes_nothing_and_catches_up_with_room(void **state)
{
    (void)state;
    struct harness *harness = begin(74);
    int leader = harness_leader(harness);
    uint32_t full = (uint32_t)((leader + 1) % 3);
    assert_true(
        harness_wait_applied(harness, harness_applied(harness, (uint32_t)leader), LIMIT_NS));
    set_room(harness, (int)full, NODE_ROOM_NONE);
    uint64_t had = harness_applied(harness, full);
    assert_true(kv_put_many(harness, "k", 200, 1000, LIMIT_NS));
    harness_run_for(harness, 5 * SIM_S);
    assert_int_equal(harness_applied(harness, full), had);
    assert_int_equal(harness_leader(harness), leader); /* it hears him all the time */
    set_room(harness, (int)full, NODE_ROOM_ENOUGH);
    assert_true(
        harness_wait_applied(harness, harness_applied(harness, (uint32_t)leader), LIMIT_NS));
    assert_true(kv_all_equal(harness));
    harness_destroy(harness);
}

/* Reads need a leader, and a new one an entry of its term. */
static void test_group_without_room_elects_and_reads(void **state)
{
    (void)state;
    struct harness *harness = begin(75);
    for (int i = 0; i < 3; i++) {
        set_room(harness, i, NODE_ROOM_NONE);
    }
    int leader = harness_leader(harness);
    harness_crash(harness, (uint32_t)leader, FAKE_CRASH_LOSE);
    assert_true(harness_run_until(harness, another_leads, &leader, LIMIT_NS));
    struct buf value = {0};
    assert_true(kv_get(harness, "a", &value, LIMIT_NS));
    assert_int_equal(value.size, 1);
    assert_memory_equal(value.data, "1", 1);
    buf_deinit(&value);
    struct wanted wanted = {-1, false};
    assert_true(harness_run_until(harness, is_as_wanted, &wanted, LIMIT_NS));
    harness_destroy(harness);
}

/* It has yet to say that it refuses what they have no room for. */
static void test_the_only_one_with_room_can_lead(void **state)
{
    (void)state;
    struct harness *harness = begin(76);
    int first = harness_leader(harness);
    int roomy = (first + 1) % 3;
    set_room(harness, (first + 2) % 3, NODE_ROOM_NONE);
    harness_run_for(harness, SIM_S); /* it says so, or the leader would hand over to it */
    set_room(harness, first, NODE_ROOM_NONE);
    harness_run_for(harness, SIM_S);
    assert_int_equal(harness_leader(harness), first);
    struct kv_ask ask;
    kv_ask_init(&ask);
    harness_transfer(harness, (uint32_t)first, (uint64_t)roomy + 1, kv_ask_changed, &ask);
    assert_true(kv_ask_wait(harness, &ask, LIMIT_NS));
    struct wanted wanted = {roomy, false};
    assert_true(harness_run_until(harness, is_as_wanted, &wanted, LIMIT_NS));
    kv_ask_deinit(&ask);
    harness_destroy(harness);
}

static void test_little_room_ends_with_a_margin(void **state)
{
    (void)state;
    assert_int_equal(server_room_reserve(2048, 1000000), 2048);
    assert_int_equal(server_room_reserve(2048, 20000), 1000); /* a twentieth */
    assert_int_equal(server_room_reserve(1 << 30, 100 << 20), 16 << 20);
    assert_int_equal(server_room_reserve(1 << 30, 40 << 20), 10 << 20);
    assert_int_equal(server_room_judge(800, 800, NODE_ROOM_ENOUGH), NODE_ROOM_ENOUGH);
    assert_int_equal(server_room_judge(799, 800, NODE_ROOM_ENOUGH), NODE_ROOM_LITTLE);
    assert_int_equal(server_room_judge(899, 800, NODE_ROOM_LITTLE), NODE_ROOM_LITTLE);
    assert_int_equal(server_room_judge(900, 800, NODE_ROOM_LITTLE), NODE_ROOM_ENOUGH);
    assert_int_equal(server_room_judge(400, 800, NODE_ROOM_LITTLE), NODE_ROOM_LITTLE);
    assert_int_equal(server_room_judge(399, 800, NODE_ROOM_ENOUGH), NODE_ROOM_NONE);
    assert_int_equal(server_room_judge(499, 800, NODE_ROOM_NONE), NODE_ROOM_NONE);
    assert_int_equal(server_room_judge(500, 800, NODE_ROOM_NONE), NODE_ROOM_LITTLE);
    assert_int_equal(server_room_judge(0, 0, NODE_ROOM_ENOUGH), NODE_ROOM_ENOUGH);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_leader_with_little_room_hands_over_to_one_with_room),
        cmocka_unit_test(test_majority_with_little_room_stores_no_more_until_there_is_room),
        cmocka_unit_test(test_dead_replica_is_not_taken_for_a_full_one),
        cmocka_unit_test(test_full_follower_takes_nothing_and_catches_up_with_room),
        cmocka_unit_test(test_group_without_room_elects_and_reads),
        cmocka_unit_test(test_the_only_one_with_room_can_lead),
        cmocka_unit_test(test_leader_learns_that_a_full_follower_keeps_filling),
        cmocka_unit_test(test_little_room_ends_with_a_margin),
    };
    log_set_level((enum log_level)(LOG_ERROR + 1));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
