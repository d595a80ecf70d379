/* The rate of a Raft snapshot, with a receiver that asks for each chunk at once. */
#include "support/base_test.h"

#include "raft/replica/snapshot_pacer.h"

enum { MIB = 1024 * 1024, RATE = 64 * MIB };

struct sender {
    struct snapshot_pacer pacer;
    struct chunk_request request;
};

static struct sender sender_at(uint64_t bytes_per_s)
{
    return (struct sender){.pacer = {.bytes_per_s = bytes_per_s},
                           .request = {.peer = 2, .bytes_max = MIB, .now_ns = NS_PER_S}};
}

/* Sends for two seconds, in which each write takes `latency_ns`. Returns bytes per second. */
static uint64_t measure(struct sender *sender, uint64_t latency_ns)
{
    struct chunk_request *request = &sender->request;
    uint64_t end_ns = request->now_ns + 2 * NS_PER_S;
    uint64_t bytes = 0;
    while (request->now_ns < end_ns) {
        request->waits.count += 10;
        request->waits.total_ns += 10 * latency_ns;
        struct chunk_grant grant = snapshot_pacer_grant(&sender->pacer, request);
        assert_in_range(grant.due_ns, request->now_ns, request->now_ns + NS_PER_S / 32);
        request->now_ns = grant.due_ns;
        bytes += grant.bytes;
    }
    return bytes / 2;
}

static void assert_near(uint64_t value, uint64_t expected)
{
    assert_in_range(value, expected - expected / 20, expected + expected / 20);
}

static void test_pacer_without_a_rate_grants_everything_at_once(void **state)
{
    (void)state;
    struct sender sender = sender_at(0);
    struct chunk_grant grant = snapshot_pacer_grant(&sender.pacer, &sender.request);
    assert_int_equal(grant.bytes, MIB);
    assert_int_equal(grant.due_ns, 0);
}

static void test_pacer_follows_a_changed_rate(void **state)
{
    (void)state;
    struct sender sender = sender_at(RATE);
    assert_near(measure(&sender, NS_PER_MS), RATE);
    sender.pacer.bytes_per_s = MIB;
    assert_near(measure(&sender, NS_PER_MS), MIB);
}

static void test_pacer_under_high_latency_falls_to_a_quarter_and_recovers(void **state)
{
    (void)state;
    struct sender sender = sender_at(RATE);
    assert_near(measure(&sender, NS_PER_MS), RATE);
    (void)measure(&sender, 10 * NS_PER_MS);
    assert_near(measure(&sender, 10 * NS_PER_MS), RATE / 4);
    (void)measure(&sender, NS_PER_MS);
    (void)measure(&sender, NS_PER_MS);
    assert_near(measure(&sender, NS_PER_MS), RATE);
}

static void test_pacer_gives_each_receiver_its_own_rate(void **state)
{
    (void)state;
    struct sender sender = sender_at(RATE);
    for (uint64_t chunk = 0; chunk < 3; chunk++) {
        for (sender.request.peer = 2; sender.request.peer <= 4; sender.request.peer++) {
            assert_int_equal(snapshot_pacer_grant(&sender.pacer, &sender.request).due_ns,
                             NS_PER_S + chunk * NS_PER_S / (RATE / MIB));
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_pacer_without_a_rate_grants_everything_at_once),
        cmocka_unit_test(test_pacer_follows_a_changed_rate),
        cmocka_unit_test(test_pacer_under_high_latency_falls_to_a_quarter_and_recovers),
        cmocka_unit_test(test_pacer_gives_each_receiver_its_own_rate),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
