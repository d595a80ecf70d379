/* Two entries with the same index and term, which only their checksums tell apart. */
#include "unit/raft/core/raft_appends.h"

static uint32_t checksum_of(const char *payload)
{
    const struct raft_entry entry = pump_entry(1, 1, payload);
    return raft_entry_checksum(&entry);
}

static void test_append_after_a_forked_entry_is_refused_down_to_the_commit(void **state)
{
    (void)state;
    struct pump *pump = follower_with_three();
    struct raft_message append = append_of(2, 1, 3, (struct raft_position){2, 1}, NULL, 0, 2);
    append.checksum = checksum_of("other");
    pump_step(pump, &append);
    const struct raft_message reply = pump_find(pump, RAFT_MSG_APPEND_REPLY, 2)->message;
    assert_true(reply.reject);
    assert_true(raft_position_equal(reply.hint, (struct raft_position){1, 0}));
    assert_int_equal(pump_status(pump, 1).commit, 0);
    append.checksum = checksum_of("b");
    pump_step(pump, &append);
    assert_int_equal(pump_status(pump, 1).commit, 2);
    pump_destroy(pump);
}

static void test_append_replaces_a_forked_entry(void **state)
{
    (void)state;
    struct pump *pump = follower_with_three();
    const struct raft_entry entries[] = {pump_entry(1, 1, "a"), pump_entry(2, 1, "other")};
    const struct raft_message append = append_of(2, 1, 3, (struct raft_position){0}, entries, 2, 0);
    pump_step(pump, &append);
    assert_int_equal(pump_status(pump, 1).last.index, 2);
    assert_int_equal(raft_core_checksum_at(pump->nodes[1].core, 1), checksum_of("a"));
    assert_int_equal(raft_core_checksum_at(pump->nodes[1].core, 2), checksum_of("other"));
    assert_int_equal(raft_core_checksum_at(pump->nodes[1].core, 3), 0);
    pump_destroy(pump);
}

static void test_snapshot_at_a_forked_entry_does_not_commit_it(void **state)
{
    (void)state;
    struct pump *pump = follower_with_three();
    const struct raft_snapshot snapshot = {
        .position = {2, 1}, .membership = pump->bootstrap, .size_bytes = 20, .id = 7};
    struct raft_message chunk = pump_message(RAFT_MSG_SNAPSHOT, 2, 1, 3);
    chunk.snapshot = &snapshot;
    chunk.chunk = bytes_of_string("x");
    chunk.chunk_offset = 10; /* so that the follower only asks for the beginning */
    chunk.checksum = checksum_of("other");
    pump_step(pump, &chunk);
    assert_int_equal(pump_status(pump, 1).commit, 0);
    chunk.checksum = checksum_of("b");
    pump_step(pump, &chunk);
    assert_int_equal(pump_status(pump, 1).commit, 2);
    pump_destroy(pump);
}

static void test_memberships_that_differ_in_their_last_byte_have_different_checksums(void **state)
{
    (void)state;
    uint8_t payload[4 * RAFT_CHECKSUM_BYTES] = {0};
    const struct raft_entry entry = {.kind = RAFT_ENTRY_MEMBERSHIP,
                                     .data = bytes_of(payload, sizeof(payload))};
    uint32_t first = raft_entry_checksum(&entry);
    payload[sizeof(payload) - 1] = 1;
    assert_int_not_equal(raft_entry_checksum(&entry), first);
}

static void test_appends_have_the_checksum_of_the_previous_entry(void **state)
{
    (void)state;
    struct pump *pump = pump_create(3, NULL);
    pump_elect(pump, 1);
    pump_commit(pump, 1, "first");
    pump_drop_wire(pump);
    (void)pump_propose(pump, 1, "second");
    assert_int_equal(pump_find(pump, RAFT_MSG_APPEND, 2)->message.checksum, checksum_of("first"));
    pump_destroy(pump);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_append_after_a_forked_entry_is_refused_down_to_the_commit),
        cmocka_unit_test(test_append_replaces_a_forked_entry),
        cmocka_unit_test(test_snapshot_at_a_forked_entry_does_not_commit_it),
        cmocka_unit_test(test_memberships_that_differ_in_their_last_byte_have_different_checksums),
        cmocka_unit_test(test_appends_have_the_checksum_of_the_previous_entry),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
