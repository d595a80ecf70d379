/* Attached streams, as their users see them. */
#include "bundle_fixture.h"

#include "base/rng.h"
#include "support/rpc/world.h"

#define BUNDLES  "rpc_bundles_sent_total"
#define MESSAGES "rpc_bundled_messages_sent_total"

static struct pair *const pairs = fixture.pairs;

static void reply(struct end *end)
{
    end->fault_count += try_send(end, SMALL) != 0;
}

static bool is_trunk_idle(void *end)
{
    struct rpc__trunk *trunk = ((struct end *)end)->stream->lane->trunk;
    pthread_mutex_lock(&trunk->lock);
    bool is_idle = !trunk->is_sending && trunk->section == NULL;
    pthread_mutex_unlock(&trunk->lock);
    return is_idle;
}

static void test_section_sends_one_bundle_and_its_turn_replies_with_one(void **)
{
    enum { EACH = 10 };
    attach_pairs(PAIRS_MAX);
    uint64_t bundles = counter(BUNDLES);
    uint64_t messages = counter(MESSAGES);
    exchange(&pairs[0], 1); /* outside a section, a message leaves at once */
    assert_int_equal(counter(BUNDLES), bundles + 2);
    wait_for(is_trunk_idle, &pairs[0].client); /* or the end of that send would flush */

    rpc_bundle_begin();
    for (size_t i = 0; i < PAIRS_MAX * EACH; i++) {
        pairs[i % PAIRS_MAX].server.on_message = reply;
        send_next(&pairs[i % PAIRS_MAX].client, SMALL);
    }
    rpc_bundle_end();
    for (size_t i = 0; i < PAIRS_MAX; i++) {
        gate_wait(&pairs[i].client.received, pairs[i].client.sent_count);
    }
    assert_int_equal(counter(MESSAGES), messages + 2 + (2 * PAIRS_MAX * EACH));
    /* The dialer's own section may end late, and flush a part of this one. */
    assert_in_range(counter(BUNDLES), bundles + 4, bundles + 6);
}

static void test_flush_sends_from_a_nested_section(void **)
{
    attach_pairs(2);
    rpc_bundle_begin();
    rpc_bundle_begin();
    send_next(&pairs[0].client, SMALL);
    rpc_bundle_flush();
    gate_wait(&pairs[0].server.received, pairs[0].client.sent_count);
    rpc_bundle_end();
    rpc_bundle_end();
}

static struct end *end_at(uint64_t index)
{
    return index % 2 == 0 ? &pairs[index / 2].client : &pairs[index / 2].server;
}

static bool resume_until_all_arrived(void *)
{
    bool is_done = true;
    for (size_t i = 0; i < 2 * fixture.pair_count; i++) {
        rpc_stream_resume(end_at(i)->stream);
        is_done = is_done && gate_count(&end_at(i)->received) == end_at(i ^ 1)->sent_count;
    }
    return is_done;
}

static void test_order_holds_across_attaching_sizes_and_pauses(void **)
{
    enum { ENDS = 8, STEPS = 4000 };
    static const size_t sizes[] = {SMALL, SMALL, SMALL, SMALL, 900, 15000, 30000, LARGE};
    struct rng rng;
    rng_init(&rng, 1);
    for (size_t i = 0; i < ENDS / 2; i++) {
        struct pair *pair = pair_open();
        pair->client.pause_interval = (uint32_t)(5 * i);
        pair->server.pause_interval = (uint32_t)(7 * (3 - i));
    }
    uint64_t messages = counter(MESSAGES);
    uint64_t deadline_ns = soon_ns();
    for (size_t steps = 0; steps < STEPS; steps += is_attached(end_at(steps % ENDS))) {
        int error = try_send(end_at(rng_below(&rng, ENDS)), sizes[rng_below(&rng, 8)]);
        assert_true(error == 0 || error == ERR_BUSY);
        rpc_stream_resume(end_at(rng_below(&rng, ENDS))->stream);
        assert_in_range(now_ns(), 0, deadline_ns);
    }
    for (size_t i = 0; i < ENDS; i++) {
        end_at(i)->pause_interval = 0;
    }
    wait_for(resume_until_all_arrived, NULL);
    assert_in_range(counter(MESSAGES), messages + 1, UINT64_MAX);
}

static bool has_credit(void *end)
{
    struct rpc__lane *lane = ((struct end *)end)->stream->lane;
    pthread_mutex_lock(&lane->trunk->lock);
    bool is_enough = lane->entry.send_credit > RPC__BUNDLED_BYTES_MAX;
    pthread_mutex_unlock(&lane->trunk->lock);
    return is_enough;
}

static void test_credit_returns_without_replies(void **)
{
    enum { COUNT = 100 };
    attach_pairs(2);
    uint64_t messages = counter(MESSAGES);
    for (int i = 0; i < COUNT; i++) {
        wait_for(has_credit, &pairs[0].client);
        send_next(&pairs[0].client, 8000);
        gate_wait(&pairs[0].server.received, pairs[0].client.sent_count);
    }
    assert_int_equal(counter(MESSAGES), messages + COUNT);
}

static void test_paused_receiver_causes_backpressure_and_spares_others(void **)
{
    enum { BYTES = 8000 };
    attach_pairs(2);
    struct end *sender = &pairs[0].client;
    struct end *receiver = &pairs[0].server;
    uint64_t idle_bytes = budget_total(budget_client_memory());
    receiver->pause_interval = 1;
    while (try_send(sender, BYTES) == 0) {
        assert_in_range(sender->sent_count * BYTES, 0, 64 * QUEUE_BYTES);
    }
    exchange(&pairs[1], 2);
    assert_int_equal(gate_count(&receiver->received), 5);
    assert_in_range(budget_total(budget_client_memory()) - idle_bytes, 4 * BYTES,
                    RPC__LANE_CREDIT_BYTES + (2 * BYTES));

    receiver->pause_interval = 0;
    rpc_stream_resume(receiver->stream);
    gate_wait(&sender->writable, 1);
    gate_wait(&receiver->received, sender->sent_count);
}

static void send_mixed(struct end *end)
{
    static const size_t sizes[] = {SMALL, LARGE, SMALL, LARGE, LARGE, SMALL};
    for (size_t i = 0; i < sizeof(sizes) / sizeof(sizes[0]); i++) {
        send_next(end, sizes[i]);
    }
}

static bool has_ended(void *end)
{
    return rpc_stream_has_ended(((struct end *)end)->stream);
}

static void test_finish_comes_after_all_messages(void **)
{
    attach_pairs(2);
    send_mixed(&pairs[0].client);
    rpc_stream_finish(pairs[0].client.stream);
    gate_wait(&pairs[0].server.finished, 1);
    assert_int_equal(gate_count(&pairs[0].server.received), pairs[0].client.sent_count);
    send_mixed(&pairs[0].server);
    rpc_stream_finish(pairs[0].server.stream);
    expect_closed(&pairs[0].client, 0);
    assert_int_equal(gate_count(&pairs[0].client.received), pairs[0].server.sent_count);
}

/* The server sends three messages and a refusal, while the client pauses after the first. */
static void refuse_paused_client(struct pair *pair)
{
    pair->client.pause_interval = 1;
    for (int i = 0; i < 3; i++) {
        send_next(&pair->server, SMALL);
    }
    rpc__stream_end_by_server(pair->server.stream, ERR_BUSY, "");
    gate_wait(&pair->client.received, 5);
    wait_for(has_ended, &pair->client);
}

static void test_refusal_is_reported_only_after_all_messages(void **)
{
    attach_pairs(3);
    for (size_t i = 0; i < 3; i++) {
        refuse_paused_client(&pairs[i]);
    }
    pairs[0].client.pause_interval = 0;
    rpc_stream_resume(pairs[0].client.stream);
    expect_closed(&pairs[0].client, ERR_BUSY);
    assert_int_equal(gate_count(&pairs[0].client.received), 7);

    rpc_stream_cancel(pairs[1].client.stream);
    expect_closed(&pairs[1].client, ERR_CANCELED);

    rpc_server_shutdown(fixture.trunk_server, 0);
    expect_closed(&pairs[2].client, ERR_UNAVAILABLE);
}

static void test_direct_message_before_the_status_reaches_a_paused_client(void **)
{
    attach_pairs(2);
    pairs[0].client.pause_interval = 1;
    send_next(&pairs[0].server, SMALL);
    send_next(&pairs[0].server, RPC_REPLY_BYTES_MIN);
    send_next(&pairs[0].server, RPC_REPLY_BYTES_MIN);
    rpc_stream_finish(pairs[0].server.stream);
    expect_closed(&pairs[0].server, 0);
    exchange(&pairs[1], 2);
    pairs[0].client.pause_interval = 0;
    rpc_stream_resume(pairs[0].client.stream);
    expect_closed(&pairs[0].client, 0);
    assert_int_equal(gate_count(&pairs[0].client.received), 7);
}

static void rest(struct end *end)
{
    rpc_stream_rest(end->stream);
}

static bool trunk_rests(void *end)
{
    struct rpc_stream *trunk = ((struct end *)end)->stream->lane->trunk->stream;
    pthread_mutex_lock(&trunk->lock);
    bool rests = trunk->resting && trunk->read == RPC__READ_IDLE;
    pthread_mutex_unlock(&trunk->lock);
    return rests;
}

static void test_trunk_rests_with_its_streams_until_a_send_or_an_end(void **)
{
    attach_pairs(2);
    pairs[0].client.on_message = rest;
    exchange(&pairs[0], 1);
    assert_false(trunk_rests(&pairs[0].client));
    pairs[1].client.on_message = rest;
    exchange(&pairs[1], 1);
    wait_for(trunk_rests, &pairs[0].client);

    exchange(&pairs[0], 1);
    wait_for(trunk_rests, &pairs[0].client);
    send_next(&pairs[1].client, LARGE);
    send_next(&pairs[1].server, SMALL);
    gate_wait(&pairs[1].client.received, pairs[1].server.sent_count);
    wait_for(trunk_rests, &pairs[0].client);

    rpc_stream_finish(pairs[0].server.stream);
    expect_closed(&pairs[0].client, 0);
}

static void reply_after_bundle(void *end)
{
    ((struct end *)end)->fault_count += gate_count(&pairs[1].client.received) != 5;
    reply(end);
}

static void defer_reply(struct end *end)
{
    end->fault_count += !rpc_defer(reply_after_bundle, end);
}

static void send_on_both(struct end *)
{
    reply(&pairs[0].server);
    reply(&pairs[1].server);
}

static void test_defer_without_turns_runs_after_the_bundle(void **)
{
    attach_pairs(2);
    pairs[0].client.on_message = defer_reply;
    pairs[1].server.on_message = send_on_both;
    send_next(&pairs[1].client, SMALL);
    gate_wait(&pairs[0].server.received, 5);
}

static void test_end_of_the_trunk_ends_its_streams(void **)
{
    attach_pairs(2);
    struct pair *direct = pair_open();
    rpc_server_shutdown(fixture.trunk_server, 0);
    for (size_t i = 0; i < 2; i++) {
        expect_closed(&pairs[i].client, ERR_UNAVAILABLE);
        expect_closed(&pairs[i].server, ERR_CANCELED);
    }
    exchange(direct, 1);
}

static void test_stopped_replica_leaves_the_trunk_working(void **)
{
    attach_pairs(2);
    rpc_server_shutdown(fixture.replicas[0].server, 0);
    expect_closed(&pairs[0].client, ERR_UNAVAILABLE);
    exchange(&pairs[1], 2);
    assert_true(is_attached(&pairs[1].client));
}

static void test_failed_replica_sends_nothing_and_leaves_the_trunk_working(void **)
{
    attach_pairs(2);
    (void)scope_enter(fixture.replicas[0].scope);
    assert_true(scope_fail());
    assert_int_equal(try_send(&pairs[0].server, SMALL), ERR_UNAVAILABLE);
    exchange(&pairs[1], 2); /* its bundles leave from the failed scope */
    (void)scope_enter(NULL);
    expect_closed(&pairs[0].client, ERR_UNAVAILABLE);
    assert_int_equal(gate_count(&pairs[0].client.received), 4);
}

static bool reject_server(void *, const struct rpc_caller *)
{
    return false;
}

static void test_guards_check_bundled_messages(void **)
{
    attach_pairs(2);
    fixture.replicas[0].guard.rules = 1;
    send_next(&pairs[0].client, SMALL);
    expect_closed(&pairs[0].client, ERR_DENIED);
    assert_int_equal(gate_count(&pairs[0].server.received), 4);

    static struct rpc_guard check = {.rules = 1, .accepts_server = reject_server};
    rpc_set_server_check(fixture.client, &check);
    send_next(&pairs[1].server, SMALL);
    expect_closed(&pairs[1].client, ERR_CANCELED);
    assert_int_equal(gate_count(&pairs[1].client.received), 4);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, fixture_setup, fixture_teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_section_sends_one_bundle_and_its_turn_replies_with_one),
        TEST(test_flush_sends_from_a_nested_section),
        TEST(test_order_holds_across_attaching_sizes_and_pauses),
        TEST(test_credit_returns_without_replies),
        TEST(test_paused_receiver_causes_backpressure_and_spares_others),
        TEST(test_finish_comes_after_all_messages),
        TEST(test_refusal_is_reported_only_after_all_messages),
        TEST(test_direct_message_before_the_status_reaches_a_paused_client),
        TEST(test_trunk_rests_with_its_streams_until_a_send_or_an_end),
        TEST(test_defer_without_turns_runs_after_the_bundle),
        TEST(test_end_of_the_trunk_ends_its_streams),
        TEST(test_stopped_replica_leaves_the_trunk_working),
        TEST(test_failed_replica_sends_nothing_and_leaves_the_trunk_working),
        TEST(test_guards_check_bundled_messages),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
