/* Streams at rest: what comes unasked waits for the next send, the end does not. */
#include "support/rpc/world.h"
#include <stdatomic.h>
#include <stdlib.h>

struct side {
    struct gate received;
    struct gate closed;
    _Atomic(struct rpc_stream *) stream; /* the server's, referenced */
    _Atomic bool rests;                  /* behind each message */
    _Atomic bool answers;
    _Atomic bool pauses;
};

struct fixture {
    struct world world;
    struct side server;
    struct side client;
    struct rpc_stream *stream;
    _Atomic bool turn_rests; /* the client's, behind the callbacks */
};

static void side_init(struct side *side)
{
    gate_init(&side->received);
    gate_init(&side->closed);
}

static void side_deinit(struct side *side)
{
    rpc_stream_unref(atomic_load(&side->stream));
    gate_deinit(&side->received);
    gate_deinit(&side->closed);
}

static void say(struct rpc_stream *stream)
{
    struct buf message;
    buf_of_text(&message, "x");
    assert_int_equal(rpc_stream_send(stream, &message), 0);
}

static int on_opened(void *context, struct rpc_stream *stream)
{
    struct side *side = context;
    atomic_store(&side->stream, rpc_stream_ref(stream));
    return 0;
}

static bool on_message(void *context, struct rpc_stream *stream, struct bytes message,
                       struct blob *owner)
{
    (void)message;
    (void)owner;
    struct side *side = context;
    if (atomic_load(&side->rests)) {
        rpc_stream_rest(stream);
    }
    if (atomic_load(&side->answers)) {
        say(stream);
    }
    bool more = !atomic_load(&side->pauses);
    gate_pass(&side->received);
    return more;
}

static void on_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)stream;
    (void)error;
    (void)text;
    struct side *side = context;
    gate_pass(&side->closed);
}

static const struct rpc_stream_events events = {
    .opened = on_opened, .message = on_message, .closed = on_closed};

static void turn_ended(void *context)
{
    struct fixture *fixture = context;
    if (fixture != NULL && atomic_load(&fixture->turn_rests)) {
        rpc_stream_rest(fixture->stream);
    }
}

/* A server that answers, and a client that has had one answer and rests behind it. */
static int setup(void **state)
{
    struct fixture *fixture = mem_calloc(1, sizeof(*fixture));
    struct world *world = &fixture->world;
    side_init(&fixture->server);
    side_init(&fixture->client);
    world_init(world, 1, NULL);
    world_server(world);
    assert_int_equal(rpc_server_add_stream(world->server, "/t.T/Talk", &events, &fixture->server),
                     0);
    assert_int_equal(rpc_server_add_unary(world->server, "/t.T/Echo", handle_echo, NULL), 0);
    world_start(world);
    atomic_store(&fixture->server.answers, true);
    atomic_store(&fixture->client.rests, true);
    assert_int_equal(rpc_stream_open(world->channel, "/t.T/Talk", &events, &fixture->client,
                                     1u << 20, &fixture->stream),
                     0);
    say(fixture->stream);
    gate_wait(&fixture->client.received, 1);
    *state = fixture;
    return 0;
}

static int setup_with_turns(void **state)
{
    int failed = setup(state);
    struct fixture *fixture = *state;
    rpc_set_turn_end(fixture->world.server_rpc, turn_ended, NULL);
    rpc_set_turn_end(fixture->world.client_rpc, turn_ended, fixture);
    return failed;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    rpc_set_turn_end(fixture->world.server_rpc, NULL, NULL);
    rpc_set_turn_end(fixture->world.client_rpc, NULL, NULL);
    world_deinit(&fixture->world);
    rpc_stream_unref(fixture->stream);
    assert_int_equal(gate_count(&fixture->client.closed), 1);
    side_deinit(&fixture->server);
    side_deinit(&fixture->client);
    free(fixture);
    return 0;
}

static void test_dialogue_goes_on_with_both_sides_at_rest(void **state)
{
    struct fixture *fixture = *state;
    atomic_store(&fixture->server.rests, true);
    for (uint64_t i = 2; i <= 500; i++) {
        say(fixture->stream);
        gate_wait(&fixture->client.received, i);
    }
    gate_wait(&fixture->server.received, 500); /* it passes behind its answer */
    assert_int_equal(gate_count(&fixture->server.received), 500);
}

/* The second call goes over the same connection: when it is answered, the message has arrived. */
static void test_what_comes_unasked_waits_for_the_next_send(void **state)
{
    struct fixture *fixture = *state;
    say(atomic_load(&fixture->server.stream));
    call_pattern(fixture->world.channel, 10);
    call_pattern(fixture->world.channel, 10);
    assert_int_equal(gate_count(&fixture->client.received), 1);
    say(fixture->stream);
    gate_wait(&fixture->client.received, 2);
    gate_wait(&fixture->server.received, 2);
    atomic_store(&fixture->server.answers, false); /* none may meet the end of the test */
    say(fixture->stream); /* what was waited for is behind the one unasked */
    gate_wait(&fixture->client.received, 3);
}

/* The turn knows better than the callback whether more is due. A queue that is busy has read on by
 * then; one that had slept has not, and that happens within a few tries. */
static void test_rest_in_the_turn_comes_in_time(void **state)
{
    struct fixture *fixture = *state;
    atomic_store(&fixture->client.rests, false);
    atomic_store(&fixture->turn_rests, true);
    uint64_t seen = 1;
    bool unseen = false;
    for (uint32_t tries = 0; tries < 1000 && !unseen; tries++) {
        say(fixture->stream);
        gate_wait(&fixture->client.received, ++seen);
        say(atomic_load(&fixture->server.stream));
        call_pattern(fixture->world.channel, 10);
        call_pattern(fixture->world.channel, 10);
        unseen = gate_count(&fixture->client.received) == seen;
        rpc_stream_resume(fixture->stream);
        gate_wait(&fixture->client.received, ++seen);
    }
    assert_true(unseen);
    atomic_store(&fixture->turn_rests, false);
}

static void test_resume_ends_a_rest(void **state)
{
    struct fixture *fixture = *state;
    say(atomic_load(&fixture->server.stream));
    rpc_stream_resume(fixture->stream);
    gate_wait(&fixture->client.received, 2);
}

static void test_pause_is_more_than_a_rest(void **state)
{
    struct fixture *fixture = *state;
    atomic_store(&fixture->client.pauses, true);
    say(fixture->stream);
    gate_wait(&fixture->client.received, 2);
    say(fixture->stream);
    gate_wait(&fixture->server.received, 3); /* it answers */
    call_pattern(fixture->world.channel, 10);
    call_pattern(fixture->world.channel, 10);
    assert_int_equal(gate_count(&fixture->client.received), 2);
    rpc_stream_resume(fixture->stream);
    gate_wait(&fixture->client.received, 3);
    rpc_stream_resume(fixture->stream); /* for the end to be heard */
}

static void test_end_is_heard_at_rest(void **state)
{
    struct fixture *fixture = *state;
    rpc_stream_finish(atomic_load(&fixture->server.stream));
    gate_wait(&fixture->client.closed, 1);
    gate_wait(&fixture->server.closed, 1);
}

static void test_shutdown_is_heard_at_rest(void **state)
{
    struct fixture *fixture = *state;
    rpc_server_shutdown(fixture->world.server, 0);
    gate_wait(&fixture->client.closed, 1);
}

static void test_client_that_goes_is_missed_at_rest(void **state)
{
    struct fixture *fixture = *state;
    atomic_store(&fixture->server.rests, true);
    atomic_store(&fixture->server.answers, false); /* so nothing ends the server's rest */
    say(fixture->stream);
    gate_wait(&fixture->server.received, 2);
    rpc_stream_cancel(fixture->stream);
    gate_wait(&fixture->server.closed, 1);
    gate_wait(&fixture->client.closed, 1);
}

#define TEST(name)                                                                                 \
    cmocka_unit_test_setup_teardown(name, setup, teardown),                                        \
        cmocka_unit_test_setup_teardown(name, setup_with_turns, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_dialogue_goes_on_with_both_sides_at_rest),
        TEST(test_what_comes_unasked_waits_for_the_next_send),
        cmocka_unit_test_setup_teardown(test_rest_in_the_turn_comes_in_time, setup_with_turns,
                                        teardown),
        TEST(test_resume_ends_a_rest),
        TEST(test_pause_is_more_than_a_rest),
        TEST(test_end_is_heard_at_rest),
        TEST(test_shutdown_is_heard_at_rest),
        TEST(test_client_that_goes_is_missed_at_rest),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
