/* Which streams a leader accepts. */
#include "base/clock.h"
#include "proto/messages/messages.h"
#include "raft/runtime/continuity.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#define ELECTION_NS (300 * NS_PER_MS)
/* Serial numbers of streams. The leader is elected between the first two. */
enum { OLD = 10, NEW, NEWER };

static struct continuity continuity;
static struct continuity_state now;

static enum continuity_action poll_after(uint64_t delay_ns)
{
    now.now_ns += delay_ns;
    return continuity_poll(&continuity, &now);
}

static bool admits(uint64_t stream, uint64_t echo)
{
    const struct msg_frame frame = {.uses_tickets = true, .echo = echo};
    return continuity_admit(&continuity, &frame, stream, now.ticket, now.now_ns);
}

static int set_up(void **state)
{
    (void)state;
    continuity = (struct continuity){.election_ns = ELECTION_NS};
    now = (struct continuity_state){.term = 2, .is_leader = true, .ticket = OLD};
    assert_int_equal(poll_after(0), CONTINUITY_NONE);
    now.ticket = NEW;
    return 0;
}

static void test_echo_on_an_old_stream_proves_a_new_one(void **state)
{
    (void)state;
    assert_false(admits(NEW, NEW));
    assert_int_equal(poll_after(0), CONTINUITY_GREET);
    assert_int_equal(poll_after(1), CONTINUITY_NONE);
    assert_true(admits(OLD, NEW));
    assert_int_equal(poll_after(0), CONTINUITY_RELEASE);
    assert_true(admits(NEW, 0));
    now.ticket = NEWER;
    assert_false(admits(NEWER, NEWER));
}

static void test_frames_from_before_the_snapshot_prove_nothing(void **state)
{
    (void)state;
    assert_false(admits(NEW, NEW));
    assert_true(admits(OLD, OLD));
    assert_true(admits(OLD, NEWER)); /* a ticket of another process */
    assert_int_equal(poll_after(2 * ELECTION_NS), CONTINUITY_GREET);
    now.is_leader = false;
    assert_int_equal(poll_after(0), CONTINUITY_BROKEN);
    assert_true(admits(NEW, 0));
    assert_int_equal(poll_after(ELECTION_NS), CONTINUITY_NONE);
}

static void test_former_leader_waits_for_a_proof(void **state)
{
    (void)state;
    now.is_leader = false;
    assert_int_equal(poll_after(100 * ELECTION_NS), CONTINUITY_NONE);
    assert_false(admits(NEW, 0));
    assert_int_equal(poll_after(ELECTION_NS - 1), CONTINUITY_GREET);
    assert_true(admits(OLD, NEW));
    assert_int_equal(poll_after(1), CONTINUITY_RELEASE);
}

static void test_lasting_quorum_is_a_proof(void **state)
{
    (void)state;
    assert_false(admits(NEW, 0));
    assert_int_equal(poll_after(3 * ELECTION_NS), CONTINUITY_RELEASE);
    assert_true(admits(NEW, 0));
}

static void test_new_term_releases_the_frames(void **state)
{
    (void)state;
    assert_false(admits(NEW, 0));
    now.term++;
    now.is_leader = false;
    assert_int_equal(poll_after(ELECTION_NS), CONTINUITY_RELEASE);
    now.ticket = NEWER;
    assert_true(admits(NEWER, 0));
}

static void test_only_voter_needs_no_proof(void **state)
{
    (void)state;
    now.has_one_voter = true;
    assert_int_equal(poll_after(0), CONTINUITY_NONE);
    now.ticket = NEWER;
    assert_true(admits(NEWER, 0));
}

static void test_second_voter_needs_proofs_once_it_is_committed(void **state)
{
    (void)state;
    now.has_one_voter = true;
    assert_int_equal(poll_after(0), CONTINUITY_NONE);
    now.has_one_voter = false;
    now.is_changing_members = true;
    assert_int_equal(poll_after(0), CONTINUITY_NONE);
    now.ticket = NEWER;
    assert_true(admits(NEWER, 0));
    now.is_changing_members = false;
    assert_int_equal(poll_after(0), CONTINUITY_NONE);
    assert_true(admits(NEWER, 0));
    now.ticket = NEWER + 1;
    assert_false(admits(NEWER + 1, 0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_echo_on_an_old_stream_proves_a_new_one, set_up),
        cmocka_unit_test_setup(test_frames_from_before_the_snapshot_prove_nothing, set_up),
        cmocka_unit_test_setup(test_former_leader_waits_for_a_proof, set_up),
        cmocka_unit_test_setup(test_lasting_quorum_is_a_proof, set_up),
        cmocka_unit_test_setup(test_new_term_releases_the_frames, set_up),
        cmocka_unit_test_setup(test_only_voter_needs_no_proof, set_up),
        cmocka_unit_test_setup(test_second_voter_needs_proofs_once_it_is_committed, set_up),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
