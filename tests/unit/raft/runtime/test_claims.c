/* Which process counts as a peer. */
#include "base/clock.h"
#include "proto/messages/messages.h"
#include "raft/runtime/claims.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

/* Serial numbers of streams, in the order in which they were opened. */
enum { OURS = 10, ORIGINAL, COPY, OURS_AGAIN, RESTARTED, NEWEST = RESTARTED };

static struct claims claims;
static struct msg_frame frame;
static uint64_t now_ns;
static size_t frame_bytes;
static const char *source;

static int set_up(void **state)
{
    (void)state;
    const struct raft_membership members = {
        .position = {.index = 5, .term = 2}, .count = 1, .members = {{.id = 3, .address = "c:1"}}};
    claims_init(&claims, 300 * NS_PER_MS);
    claims_set_members(&claims, &members);
    frame = (struct msg_frame){
        .from = 3, .address = "c:1", .listen_port = 7, .members_index = 5, .members_term = 2};
    frame.uses_tickets = true;
    now_ns = NS_PER_S;
    frame_bytes = 100;
    source = "ipv6:%5B::1%5D:50000";
    return 0;
}

static bool admit(uint64_t stream, uint64_t echo, enum claim_route route)
{
    const struct claim_arrival arrival = {.route = route,
                                          .stream = stream,
                                          .source = source,
                                          .frame_bytes = frame_bytes,
                                          .ticket = NEWEST,
                                          .now_ns = now_ns};
    frame.echo = echo;
    return claims_admit(&claims, &frame, &arrival);
}

static void test_only_the_last_process_at_the_address_counts(void **state)
{
    (void)state;
    assert_false(admit(ORIGINAL, 0, CLAIM_UNVERIFIED));
    assert_int_equal(claims_next_to_verify(&claims, now_ns)->id, 3);
    assert_null(claims_next_to_verify(&claims, now_ns));
    assert_true(admit(OURS, 0, CLAIM_AT_ADDRESS));
    assert_true(admit(ORIGINAL, ORIGINAL, CLAIM_UNVERIFIED));
    assert_null(claims_next_to_verify(&claims, now_ns + (100 * NS_PER_MS)));
    assert_false(admit(COPY, ORIGINAL, CLAIM_UNVERIFIED));   /* it has the original's memory */
    assert_false(admit(COPY, NEWEST + 1, CLAIM_UNVERIFIED)); /* another process issued this one */
    assert_true(admit(ORIGINAL, ORIGINAL, CLAIM_UNVERIFIED));
    assert_true(admit(OURS_AGAIN, 0, CLAIM_AT_ADDRESS));
    assert_false(admit(ORIGINAL, ORIGINAL, CLAIM_UNVERIFIED));
    assert_false(admit(OURS, ORIGINAL, CLAIM_AT_ADDRESS));
    frame.refused_echo = RESTARTED;
    assert_true(admit(RESTARTED, 0, CLAIM_UNVERIFIED));
}

static void test_copy_is_named_while_it_runs(void **state)
{
    (void)state;
    assert_false(admit(COPY, ORIGINAL, CLAIM_UNVERIFIED));
    now_ns += 5 * NS_PER_S;
    assert_null(claims_refused(&claims, now_ns)); /* one frame may be a late one */
    assert_false(admit(COPY, ORIGINAL, CLAIM_UNVERIFIED));
    assert_true(admit(ORIGINAL, NEWEST, CLAIM_UNVERIFIED));
    assert_string_equal(claims_refused(&claims, now_ns)->source, "[::1]:7");
    assert_null(claims_refused(&claims, now_ns + (10 * NS_PER_S)));
    assert_true(admit(COPY, NEWEST, CLAIM_UNVERIFIED)); /* its address has been registered */
    assert_null(claims_refused(&claims, now_ns));
}

static void test_reconnects_are_verified_at_once_and_not_named(void **state)
{
    (void)state;
    for (uint64_t stream = OURS; stream <= NEWEST; stream++) {
        assert_false(admit(stream, 0, CLAIM_UNVERIFIED));
        assert_non_null(claims_next_to_verify(&claims, now_ns));
        assert_null(claims_refused(&claims, now_ns));
        now_ns += stream % 2 == 0 ? NS_PER_MS : NS_PER_S;
    }
}

/* Frames with an old echo arrive every 100 ms. Returns whether the sender was ever named. */
static bool is_named_within(uint64_t stream, uint64_t duration_ms)
{
    bool is_named = false;
    for (uint64_t ms = 0; ms <= duration_ms; ms += 100) {
        assert_false(admit(stream, ORIGINAL, CLAIM_UNVERIFIED));
        is_named = is_named || claims_refused(&claims, now_ns) != NULL;
        now_ns += 100 * NS_PER_MS;
    }
    return is_named;
}

static void test_backlog_on_a_slow_link_is_not_named(void **state)
{
    (void)state;
    assert_true(admit(ORIGINAL, ORIGINAL, CLAIM_UNVERIFIED));
    assert_true(admit(OURS_AGAIN, 0, CLAIM_AT_ADDRESS));
    frame_bytes = 12500; /* 1 Mbit/s */
    assert_false(is_named_within(ORIGINAL, 70000));
    frame_bytes = 100; /* the backlog has ended, and there is still no echo */
    assert_true(is_named_within(ORIGINAL, 300000));
}

static void test_peer_is_not_named_while_our_connect_may_be_pending(void **state)
{
    (void)state;
    assert_false(is_named_within(RESTARTED, 4000));
    assert_true(is_named_within(RESTARTED, 1000));
}

static void test_our_own_control_stream_is_not_named(void **state)
{
    (void)state;
    source = "";
    assert_false(is_named_within(OURS_AGAIN, 60000));
}

static void test_copy_at_a_former_address_in_the_flags_is_refused(void **state)
{
    (void)state;
    assert_true(admit(OURS, 0, CLAIM_AT_FLAG));
    (void)snprintf(frame.address, sizeof(frame.address), "former:1");
    frame.members_index = 4;
    assert_false(admit(OURS_AGAIN, ORIGINAL, CLAIM_AT_FLAG));
    assert_string_equal(claims_next_to_verify(&claims, now_ns)->newer_address, "");
}

static void test_member_of_a_newer_membership_is_verified_at_its_address(void **state)
{
    (void)state;
    frame.from = 4;
    frame.members_index = 6;
    (void)snprintf(frame.address, sizeof(frame.address), "d:1");
    assert_false(admit(COPY, 0, CLAIM_UNVERIFIED));
    assert_string_equal(claims_next_to_verify(&claims, now_ns)->newer_address, "d:1");
    assert_true(admit(OURS_AGAIN, 0, CLAIM_AT_ADDRESS));
    assert_false(admit(COPY, 0, CLAIM_UNVERIFIED));
}

/* As a new replica sees a leader whose registered address it cannot reach. */
static void test_unreachable_member_of_a_newer_membership_is_named(void **state)
{
    (void)state;
    claims_set_members(&claims, &(struct raft_membership){0});
    assert_true(is_named_within(ORIGINAL + 1, 6000));
    assert_string_equal(claims_address(&claims, claims_refused(&claims, now_ns)), "c:1");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_only_the_last_process_at_the_address_counts, set_up),
        cmocka_unit_test_setup(test_reconnects_are_verified_at_once_and_not_named, set_up),
        cmocka_unit_test_setup(test_backlog_on_a_slow_link_is_not_named, set_up),
        cmocka_unit_test_setup(test_peer_is_not_named_while_our_connect_may_be_pending, set_up),
        cmocka_unit_test_setup(test_our_own_control_stream_is_not_named, set_up),
        cmocka_unit_test_setup(test_copy_is_named_while_it_runs, set_up),
        cmocka_unit_test_setup(test_copy_at_a_former_address_in_the_flags_is_refused, set_up),
        cmocka_unit_test_setup(test_member_of_a_newer_membership_is_verified_at_its_address,
                               set_up),
        cmocka_unit_test_setup(test_unreachable_member_of_a_newer_membership_is_named, set_up),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
