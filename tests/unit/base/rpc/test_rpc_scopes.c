/* Several replicas, each in its own scope and with its own server, share one rpc. */
#include "base/rpc/service.h"
#include "base/threads/scope.h"
#include "support/ports.h"
#include "support/rpc/world.h"

#include <stdatomic.h>
#include <string.h>

static struct replica {
    struct scope *scope;
    char address[64];
    struct rpc_server *server;
    struct rpc_channel *channel; /* to `server` */
    struct rpc_guard guard;
    struct gate callbacks;
    _Atomic uint32_t misplaced_count; /* callbacks that ran in another scope */
    _Atomic int send_error;
} replicas[2];
static struct rpc *rpc;

static void note(void *context)
{
    struct replica *replica = context;
    replica->misplaced_count += scope_current() != replica->scope;
    gate_pass(&replica->callbacks);
}

static void ignore(void *context)
{
    (void)context;
}

static void on_call(void *context, struct rpc_call *call, struct bytes request, struct blob *owner)
{
    note(context);
    (void)!rpc_defer(note, context);
    handle_echo(NULL, call, request, owner);
}

static bool echo(void *context, struct rpc_stream *stream, struct bytes message, struct blob *)
{
    struct replica *replica = context;
    struct buf reply = {0};
    buf_append_bytes(&reply, message);
    replica->send_error = rpc_stream_send(stream, &reply);
    buf_deinit(&reply);
    note(replica);
    return true;
}

static void on_closed(void *context, struct rpc_stream *, int, const char *)
{
    note(context);
}

static void listen_as(struct replica *replica)
{
    static const struct rpc_stream_events events = {.message = echo, .closed = on_closed};
    struct scope *outer = scope_enter(replica->scope);
    struct rpc_server_options options = rpc_server_options_default(replica->address);
    assert_int_equal(rpc_server_create(rpc, &options, &replica->server), 0);
    assert_int_equal(rpc_server_add_unary(replica->server, "/t.T/Echo", on_call, replica), 0);
    assert_int_equal(rpc_server_add_stream(replica->server, "/t.T/Stream", &events, replica), 0);
    assert_int_equal(rpc_server_start(replica->server), 0);
    (void)scope_enter(outer);
}

static int setup(void **)
{
    struct rpc_options options = rpc_options_default();
    assert_int_equal(rpc_create(&options, &rpc), 0);
    rpc_set_turn_end(rpc, ignore, NULL);
    memset(replicas, 0, sizeof(replicas));
    for (struct replica *replica = replicas; replica < replicas + 2; replica++) {
        replica->scope = scope_open("replica", ignore, NULL);
        gate_init(&replica->callbacks);
        (void)port_take_address(replica->address);
        listen_as(replica);
        assert_int_equal(rpc_channel_create(rpc, replica->address, &replica->channel), 0);
    }
    return 0;
}

static int teardown(void **)
{
    for (struct replica *replica = replicas; replica < replicas + 2; replica++) {
        rpc_channel_destroy(replica->channel);
        rpc_server_destroy(replica->server);
    }
    rpc_destroy(rpc);
    for (struct replica *replica = replicas; replica < replicas + 2; replica++) {
        assert_int_equal(replica->misplaced_count, 0);
        scope_close(replica->scope);
        gate_deinit(&replica->callbacks);
    }
    return 0;
}

static bool cancel_at_reply(void *, struct rpc_stream *stream, struct bytes, struct blob *)
{
    rpc_stream_cancel(stream);
    return true;
}

static void report_end(void *context, struct rpc_stream *, int error, const char *text)
{
    outcome_done(context, &(struct rpc_result){.error = error, .text = text});
}

/* Returns ERR_CANCELED if the server has replied. */
static int stream_once(struct rpc_channel *channel)
{
    static const struct rpc_stream_events events = {.message = cancel_at_reply,
                                                    .closed = report_end};
    struct outcome end;
    struct rpc_stream *stream = NULL;
    struct buf message;
    outcome_init(&end);
    buf_of_text(&message, "x");
    assert_int_equal(rpc_stream_open(channel, "/t.T/Stream", &events, &end, 1024, &stream), 0);
    (void)!rpc_stream_send(stream, &message);
    gate_wait(&end.done, 1);
    buf_deinit(&message);
    rpc_stream_unref(stream);
    outcome_deinit(&end);
    return end.error;
}

static int call_once(struct rpc_channel *channel)
{
    struct buf reply = {0};
    int error = call_text(channel, "/t.T/Echo", "x", &reply, NULL, 0);
    buf_deinit(&reply);
    return error;
}

static void on_done(void *context, const struct rpc_result *)
{
    note(context);
}

static void test_callbacks_run_in_the_scope_of_their_creator(void **)
{
    assert_int_equal(stream_once(replicas[0].channel), ERR_CANCELED);
    gate_wait(&replicas[0].callbacks, 2); /* message, closed */

    struct buf request = {0};
    (void)scope_enter(replicas[1].scope);
    struct rpc_timer *timer = rpc_timer_create(rpc, note, &replicas[1]);
    assert_int_equal(rpc_call_start(replicas[0].channel, "/t.T/Echo", &request, soon_ns(), on_done,
                                    &replicas[1], NULL),
                     0);
    (void)scope_enter(NULL);
    rpc_timer_set(timer, 0);
    gate_wait(&replicas[0].callbacks, 4); /* the handler, and what it has deferred */
    gate_wait(&replicas[1].callbacks, 2);
    rpc_timer_destroy(timer);
}

static bool accept_server(void *context, const struct rpc_caller *)
{
    note(context);
    return true;
}

static void test_server_check_applies_to_streams_of_its_scope(void **)
{
    struct replica *checker = &replicas[1];
    checker->guard.rules = 1;
    checker->guard.accepts_server = accept_server;
    checker->guard.context = checker;
    (void)scope_enter(checker->scope);
    rpc_set_server_check(rpc, &checker->guard);
    (void)scope_enter(NULL);
    rpc_set_server_check(rpc, NULL);
    assert_int_equal(stream_once(replicas[0].channel), ERR_CANCELED);
    assert_int_equal(gate_count(&checker->callbacks), 0);

    (void)scope_enter(checker->scope);
    assert_int_equal(stream_once(replicas[0].channel), ERR_CANCELED);
    (void)scope_enter(NULL);
    assert_int_equal(gate_count(&checker->callbacks), 1);
}

static void test_failed_scope_sends_nothing(void **)
{
    (void)scope_enter(replicas[0].scope);
    assert_true(scope_fail());
    assert_int_equal(call_once(replicas[1].channel), ERR_UNAVAILABLE);
    assert_int_equal(stream_once(replicas[1].channel), ERR_UNAVAILABLE);
    (void)scope_enter(NULL);
    assert_int_equal(gate_count(&replicas[1].callbacks), 0);

    assert_int_equal(call_once(replicas[0].channel), ERR_UNAVAILABLE);
    assert_int_equal(stream_once(replicas[0].channel), ERR_UNAVAILABLE);
    assert_int_equal(call_once(replicas[1].channel), 0);
}

static void test_destroyed_server_frees_its_port_and_spares_the_other(void **)
{
    assert_int_equal(call_once(replicas[0].channel), 0);
    assert_int_equal(call_once(replicas[1].channel), 0);
    rpc_server_destroy(replicas[0].server);
    assert_int_equal(call_once(replicas[1].channel), 0);
    assert_int_equal(stream_once(replicas[1].channel), ERR_CANCELED);

    listen_as(&replicas[0]);
    rpc_channel_destroy(replicas[0].channel);
    assert_int_equal(rpc_channel_create(rpc, replicas[0].address, &replicas[0].channel), 0);
    assert_int_equal(call_once(replicas[0].channel), 0);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_callbacks_run_in_the_scope_of_their_creator),
        TEST(test_server_check_applies_to_streams_of_its_scope),
        TEST(test_failed_scope_sends_nothing),
        TEST(test_destroyed_server_frees_its_port_and_spares_the_other),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
