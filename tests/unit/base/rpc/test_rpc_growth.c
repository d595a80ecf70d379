/* An rpc with `grows` adds queues as the load requires. The threads' CPU time is fake, so that only
 * the test decides whether they are saturated. */
#include "base/rpc/rpc_internal.h"
#include "support/ports.h"
#include "support/rpc/world.h"

#include <time.h>

enum { QUEUE_COUNT = 3, STREAMS_PER_QUEUE = 128, TURNS_PER_CHECK = 256, ATTEMPTS_MAX = 500 };

static struct world world;
static struct rpc_stream *streams[STREAMS_PER_QUEUE + 1];
static size_t stream_count;
static struct gate received;     /* messages, by the server */
static struct gate closed;       /* streams, on both sides */
static atomic_uint thread_count; /* that have served a call */
static atomic_bool is_saturated;

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names. */
typeof(clock_gettime) __real_clock_gettime, __wrap_clock_gettime;

int __wrap_clock_gettime(clockid_t clock, struct timespec *out)
{
    if (clock == CLOCK_THREAD_CPUTIME_ID && !is_saturated) {
        *out = (struct timespec){};
        return 0;
    }
    return __real_clock_gettime(clock == CLOCK_THREAD_CPUTIME_ID ? CLOCK_MONOTONIC : clock, out);
}
/* NOLINTEND(bugprone-reserved-identifier) */

static void on_call(void *, struct rpc_call *call, struct bytes request, struct blob *owner)
{
    static thread_local bool has_served;
    thread_count += !has_served;
    has_served = true;
    handle_echo(nullptr, call, request, owner);
}

static bool on_message(void *, struct rpc_stream *, struct bytes, struct blob *)
{
    gate_pass(&received);
    return true;
}

static void on_closed(void *, struct rpc_stream *, int, const char *)
{
    gate_pass(&closed);
}

static const struct rpc_stream_events events = {.message = on_message, .closed = on_closed};

/* Returns when the server has accepted them. */
static void open_streams(size_t count)
{
    gate_reset(&received, 0);
    for (size_t i = 0; i < count; i++) {
        struct rpc_stream **stream = &streams[stream_count++];
        struct buf message;
        buf_of_text(&message, "x");
        assert_int_equal(
            rpc_stream_open(world.channel, "/t.T/Stream", &events, nullptr, 1024, stream), 0);
        assert_int_equal(rpc_stream_send(*stream, &message), 0);
        gate_wait(&received, i + 1);
    }
}

static void close_streams(void)
{
    gate_reset(&closed, 0);
    for (size_t i = 0; i < stream_count; i++) {
        rpc_stream_cancel(streams[i]);
        rpc_stream_unref(streams[i]);
    }
    gate_wait(&closed, 2 * stream_count);
    stream_count = 0;
}

static int setup(void **)
{
    struct rpc_options options = rpc_options_default();
    world = (struct world){};
    thread_count = 0;
    is_saturated = false;
    gate_init(&received);
    gate_init(&closed);
    assert_int_equal(rpc_create(&options, &world.client_rpc), 0);
    options.queue_count = QUEUE_COUNT;
    options.grows = true;
    assert_int_equal(rpc_create(&options, &world.server_rpc), 0);
    world.options = rpc_server_options_default(port_take_address(world.address));
    world_server(&world);
    assert_int_equal(rpc_server_add_unary(world.server, "/t.T/Echo", on_call, nullptr), 0);
    assert_int_equal(rpc_server_add_stream(world.server, "/t.T/Stream", &events, nullptr), 0);
    world_start(&world);
    return 0;
}

/* Every test leaves a queue unused, whose thread rpc_destroy must end. */
static int teardown(void **)
{
    close_streams();
    world_deinit(&world);
    gate_deinit(&received);
    gate_deinit(&closed);
    return 0;
}

/* gRPC prefers a random queue for each connection. */
static void connect_until_threads_serve(unsigned count)
{
    for (int i = 0; thread_count < count; i++) {
        assert_true(i < ATTEMPTS_MAX);
        struct rpc_channel *channel = nullptr;
        assert_int_equal(rpc_channel_create(world.client_rpc, world.address, &channel), 0);
        call_pattern(channel, 1);
        rpc_channel_destroy(channel);
    }
}

static void test_stream_above_the_limit_adds_a_thread_that_serves_calls(void **)
{
    open_streams(STREAMS_PER_QUEUE);
    assert_int_equal(world.server_rpc->active_count, 1);
    open_streams(1);
    assert_int_equal(world.server_rpc->active_count, 2);
    connect_until_threads_serve(2);
}

static void test_closed_streams_do_not_count(void **)
{
    open_streams(STREAMS_PER_QUEUE);
    close_streams();
    open_streams(STREAMS_PER_QUEUE);
    assert_int_equal(world.server_rpc->active_count, 1);
}

static void test_many_calls_stay_on_one_thread_while_it_has_time(void **)
{
    for (int i = 0; i < 2 * TURNS_PER_CHECK; i++) {
        call_pattern(world.channel, 1);
    }
    assert_int_equal(world.server_rpc->active_count, 1);
    assert_int_equal(thread_count, 1);
}

static void test_saturated_thread_adds_another(void **)
{
    is_saturated = true;
    for (int i = 0; world.server_rpc->active_count == 1; i++) {
        assert_true(i < 2 * TURNS_PER_CHECK);
        call_pattern(world.channel, 1);
    }
    is_saturated = false;
    connect_until_threads_serve(2);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_stream_above_the_limit_adds_a_thread_that_serves_calls),
        TEST(test_closed_streams_do_not_count),
        TEST(test_many_calls_stay_on_one_thread_while_it_has_time),
        TEST(test_saturated_thread_adds_another),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
