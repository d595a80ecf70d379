/* An account that exhausts a limit of an RPC server delays neither other accounts nor the cluster. */
#include "base/interpose/server_reads.h"
#include "base/limits/budget.h"
#include "base/rpc/limits/intake.h"
#include "support/rpc/world.h"

#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

enum { MIB = 1024 * 1024, CALLS_MAX = 32, CHANNELS = 16 };
enum { CLUSTER, HEAVY, LIGHT, ACCOUNTS };

static struct {
    struct world world;
    struct rpc_guard guard;
    struct rpc_channel *channels[CHANNELS]; /* of HEAVY */
    struct rpc_call *held[CALLS_MAX];
    struct gate holding;
    struct gate opened;
    struct gate closed[ACCOUNTS]; /* at the client */
    struct gate done;
    atomic_int busy;
    _Atomic(struct rpc_stream *) last_stream; /* only the network orders its accesses */
} fixture;

/* Methods are named "/ACCOUNT/Name". */
static const char *method_of(int account, const char *name)
{
    static char method[32];
    snprintf(method, sizeof(method), "/%d/%s", account, name);
    return method;
}

static uint64_t account_of(void *context, const char *method, const struct rpc_caller *caller)
{
    (void)context;
    (void)caller;
    return (uint64_t)(method[1] - '0');
}

static void hold(void *context, struct rpc_call *call, struct bytes request, struct blob *owner)
{
    (void)context;
    (void)request;
    (void)owner;
    fixture.held[gate_count(&fixture.holding)] = call;
    gate_pass(&fixture.holding);
}

static int on_opened(void *context, struct rpc_stream *stream)
{
    (void)context;
    fixture.last_stream = stream;
    gate_pass(&fixture.opened);
    return 0;
}

static bool pause_stream(void *context, struct rpc_stream *stream, struct bytes message,
                         struct blob *owner)
{
    (void)context;
    (void)stream;
    (void)message;
    (void)owner;
    return false;
}

static void on_closed(void *gate, struct rpc_stream *stream, int error, const char *text)
{
    (void)stream;
    (void)error;
    (void)text;
    if (gate != NULL) {
        gate_pass(gate);
    }
}

static const struct rpc_stream_events events = {
    .opened = on_opened, .message = pause_stream, .closed = on_closed};

static void on_done(void *context, const struct rpc_result *result)
{
    (void)context;
    fixture.busy += result->error == ERR_BUSY;
    gate_pass(&fixture.done);
}

static struct buf zeroes(size_t size)
{
    struct buf buf = {0};
    memset(buf_reserve(&buf, size), 0, size);
    buf.size = size;
    return buf;
}

static void start_heavy(const char *name, size_t size, struct rpc_request **handle)
{
    struct buf request = zeroes(size);
    assert_int_equal(rpc_call_start(fixture.channels[0], method_of(HEAVY, name), &request,
                                    UINT64_MAX, on_done, NULL, handle),
                     0);
}

static int echo(int account, size_t size)
{
    struct buf request = zeroes(size);
    struct buf reply = {0};
    int error = rpc_call_wait(fixture.world.channel, method_of(account, "Echo"), &request,
                              soon_ns(), &reply, NULL, 0);
    buf_deinit(&request);
    buf_deinit(&reply);
    return error;
}

/* gives the client's end. The server's is `last_stream`. */
static struct rpc_stream *open_stream(int account)
{
    uint64_t count = gate_count(&fixture.opened);
    struct rpc_channel *channel =
        account == HEAVY ? fixture.channels[count % CHANNELS] : fixture.world.channel;
    struct rpc_stream *stream = NULL;
    assert_int_equal(rpc_stream_open(channel, method_of(account, "Stream"), &events,
                                     &fixture.closed[account], 32 * MIB, &stream),
                     0);
    gate_wait(&fixture.opened, count + 1);
    return stream;
}

static int send_zeroes(struct rpc_stream *stream, size_t size)
{
    struct buf message = zeroes(size);
    int error = rpc_stream_send(stream, &message);
    buf_deinit(&message);
    return error;
}

static void for_each_gate(void (*apply)(struct gate *gate))
{
    apply(&fixture.holding);
    apply(&fixture.opened);
    apply(&fixture.done);
    for (int i = 0; i < ACCOUNTS; i++) {
        apply(&fixture.closed[i]);
    }
}

static int setup(void **state)
{
    (void)state;
    memset(&fixture, 0, sizeof(fixture));
    for_each_gate(gate_init);
    struct world *world = &fixture.world;
    world_init(world, 1, NULL);
    world->options.calls_max = CALLS_MAX;
    world_server(world);
    fixture.guard.account = account_of;
    rpc_server_set_guard(world->server, &fixture.guard);
    for (int i = 0; i < ACCOUNTS; i++) {
        assert_int_equal(
            rpc_server_add_unary(world->server, method_of(i, "Echo"), handle_echo, NULL), 0);
        assert_int_equal(rpc_server_add_unary(world->server, method_of(i, "Hold"), hold, NULL), 0);
        assert_int_equal(
            rpc_server_add_stream(world->server, method_of(i, "Stream"), &events, NULL), 0);
    }
    world_start(world);
    for (int i = 0; i < CHANNELS; i++) {
        assert_int_equal(
            rpc_channel_create(world->client_rpc, world->address, &fixture.channels[i]), 0);
    }
    budget_set_limit(budget_client_memory(), 64 * MIB); /* a running server must follow it */
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    for (uint64_t i = 0; i < gate_count(&fixture.holding); i++) {
        rpc_call_fail(fixture.held[i], ERR_CANCELED, NULL);
    }
    for (int i = 0; i < CHANNELS; i++) {
        rpc_channel_destroy(fixture.channels[i]);
    }
    world_deinit(&fixture.world);
    for_each_gate(gate_deinit);
    assert_int_equal(budget_total(budget_client_memory()), 0);
    budget_set_limit(budget_client_memory(), BUDGET_UNLIMITED);
    return 0;
}

static void test_calls_at_the_limit_refuse_only_their_account(void **state)
{
    (void)state;
    for (int i = 0; i < CALLS_MAX; i++) {
        start_heavy("Hold", 1, NULL);
    }
    gate_wait(&fixture.holding, CALLS_MAX);
    assert_int_equal(echo(HEAVY, 1), ERR_BUSY);
    assert_int_equal(echo(LIGHT, 1), 0);
    assert_int_equal(echo(CLUSTER, 1), 0);
}

static void test_full_budget_refuses_only_the_heavy_account(void **state)
{
    (void)state;
    start_heavy("Hold", MIB, NULL);
    gate_wait(&fixture.holding, 1);
    budget_set_limit(budget_client_memory(), MIB);
    assert_int_equal(echo(HEAVY, 10000), ERR_BUSY);
    assert_int_equal(echo(HEAVY, 1), 0);
    assert_int_equal(echo(LIGHT, 10000), 0);
    assert_int_equal(echo(CLUSTER, 2 * MIB), 0);

    struct rpc_stream *refused = NULL;
    assert_int_equal(rpc_stream_open(fixture.channels[1], method_of(HEAVY, "Stream"), &events,
                                     &fixture.closed[HEAVY], MIB, &refused),
                     0);
    gate_wait(&fixture.closed[HEAVY], 1);
    rpc_stream_unref(refused);
    rpc_stream_unref(open_stream(LIGHT));
}

static void ignore(void *context)
{
    (void)context;
}

static void test_unread_replies_defer_only_their_account(void **state)
{
    (void)state;
    budget_set_limit(budget_client_memory(), 24 * MIB);
    enum rpc_room room = RPC_ROOM_NOW;
    for (int i = 0; i < CHANNELS && room == RPC_ROOM_NOW; i++) {
        rpc_stream_unref(open_stream(HEAVY));
        room = rpc_stream_room(fixture.last_stream, MIB, ignore, NULL);
        if (room == RPC_ROOM_NOW) {
            assert_int_equal(send_zeroes(fixture.last_stream, 1), 0); /* pauses the client */
            assert_int_equal(send_zeroes(fixture.last_stream, 16 * MIB), 0);
        }
    }
    assert_int_equal(room, RPC_ROOM_LATER);
    rpc_stream_unref(open_stream(LIGHT));
    assert_int_equal(rpc_stream_room(fixture.last_stream, MIB, ignore, NULL), RPC_ROOM_NOW);
}

static void test_reply_over_the_budget_leaves_the_reserve(void **state)
{
    (void)state;
    rpc_stream_unref(open_stream(HEAVY));
    struct charge handler = {.budget = budget_client_memory(), .account = HEAVY};
    assert_true(charge_set(&handler, 63 * MIB));
    assert_int_equal(send_zeroes(fixture.last_stream, 1), 0); /* pauses the client */
    assert_int_equal(send_zeroes(fixture.last_stream, 16 * MIB), 0);
    assert_int_equal(echo(LIGHT, MIB), 0);
    assert_int_equal(echo(LIGHT, 8 * MIB), 0); /* more than the reserve */
    charge_release(&handler);
    assert_true(budget_total(budget_client_memory()) >= 16 * MIB);
}

static void test_replies_far_over_the_budget_are_cancelled(void **state)
{
    (void)state;
    struct charge handler = {.budget = budget_client_memory(), .account = HEAVY};
    struct rpc_stream *streams[3];
    for (int i = 0; i < 3; i++) {
        rpc_stream_unref(open_stream(HEAVY));
        streams[i] = rpc_stream_ref(fixture.last_stream);
    }
    assert_true(charge_set(&handler, 63 * MIB));
    for (int i = 0; i < 3; i++) {
        assert_int_equal(send_zeroes(streams[i], 1), 0); /* pauses the client */
        assert_int_equal(send_zeroes(streams[i], 16 * MIB), 0);
    }
    int cancelled = 0;
    for (int i = 0; i < 3; i++) {
        cancelled += send_zeroes(streams[i], 1) == ERR_UNAVAILABLE;
        rpc_stream_unref(streams[i]);
    }
    charge_release(&handler);
    assert_int_equal(cancelled, 2);
}

static bool have_uploads_settled(void *count)
{
    return gate_count(&fixture.done) + gate_count(&fixture.holding) == *(uint64_t *)count;
}

static void test_too_many_uploads_are_refused_as_not_executed(void **state)
{
    (void)state;
    uint64_t count = 12;
    rpc_stream_unref(open_stream(CLUSTER));
    for (uint64_t i = 0; i < count; i++) {
        start_heavy("Hold", RPC_MESSAGE_BYTES_MAX, NULL);
    }
    wait_for(have_uploads_settled, &count);
    assert_in_range(gate_count(&fixture.holding), 1, 3);
    assert_int_equal(fixture.busy, gate_count(&fixture.done));
    assert_int_equal(gate_count(&fixture.closed[CLUSTER]), 0);
}

static void test_unread_requests_cancel_only_streams_of_their_account(void **state)
{
    (void)state;
    rpc_stream_unref(open_stream(CLUSTER));
    rpc_stream_unref(open_stream(LIGHT));
    for (int i = 0; i < 3000 && gate_count(&fixture.closed[HEAVY]) == 0; i++) {
        struct rpc_stream *stream = open_stream(HEAVY);
        (void)send_zeroes(stream, 1); /* pauses the server */
        (void)send_zeroes(stream, MIB / 8);
        rpc_stream_unref(stream);
    }
    gate_wait(&fixture.closed[HEAVY], 1);
    assert_int_equal(echo(LIGHT, MIB), 0);
    assert_int_equal(gate_count(&fixture.closed[CLUSTER]), 0);
    assert_int_equal(gate_count(&fixture.closed[LIGHT]), 0);
}

static bool is_abandoned(void *call)
{
    return rpc_call_is_abandoned(call);
}

static void test_cancelled_call_is_abandoned(void **state)
{
    (void)state;
    struct rpc_request *request = NULL;
    start_heavy("Hold", 1, &request);
    gate_wait(&fixture.holding, 1);
    assert_false(is_abandoned(fixture.held[0]));
    rpc_request_cancel(request);
    rpc_request_unref(request);
    wait_for(is_abandoned, fixture.held[0]);
}

int main(void)
{
    server_reads_take_turns();
    server_reads_observe(rpc_intake_note_read);
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_calls_at_the_limit_refuse_only_their_account),
        TEST(test_full_budget_refuses_only_the_heavy_account),
        TEST(test_unread_replies_defer_only_their_account),
        TEST(test_reply_over_the_budget_leaves_the_reserve),
        TEST(test_replies_far_over_the_budget_are_cancelled),
        TEST(test_too_many_uploads_are_refused_as_not_executed),
        TEST(test_unread_requests_cancel_only_streams_of_their_account),
        TEST(test_cancelled_call_is_abandoned),
    };
#undef TEST
    return cmocka_run_group_tests(tests, NULL, NULL);
}
