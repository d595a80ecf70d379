/* Clients that read more slowly than they are answered: large answers wait until there is room for
 * them, and nobody is ended who reads in the end. Who never does is. */
#include "base/log.h"
#include "base/rpc/rpc_internal.h"
#include "base/threads/thread.h"
#include "support/rpc/world.h"
#include <dlfcn.h>
#include <grpc/grpc.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    MEDIUM_BYTES = 64 * 1024,  /* a thousand of them are twice the bound */
    LARGE_BYTES = 1024 * 1024, /* more than the core takes ahead for one stream */
    ANSWERS_MAX = 32,
    CONNECTIONS = 50,
    STREAMS = 1000,
    UNREAD_MS = 1500,
};

struct asked {
    struct rpc_stream *stream; /* a reference */
    struct rpc_call *call;     /* or this */
};

struct client {
    struct rpc_stream *stream;
    struct gate closed;
    _Atomic int error;
};

struct fixture {
    struct world world;
    struct rpc_channel *channels[CONNECTIONS];
    struct client clients[STREAMS];
    struct gate asked;    /* answers asked for: given, or waiting */
    struct gate given;    /* answers given */
    struct gate received; /* answers read */
    _Atomic bool reads;   /* the clients do */
    _Atomic size_t size;  /* of an answer */
    _Atomic uint32_t refused;
    struct gate ended; /* lines in the log */
    char line[512];
};

static void on_line(void *context, const char *line)
{
    struct fixture *fixture = context;
    if (strstr(line, "rpc.client_ended") != NULL) {
        snprintf(fixture->line, sizeof(fixture->line), "%s", line);
        gate_pass(&fixture->ended);
    }
}

/* ---- the server ---- */

static struct fixture *the_fixture;

static void answer(void *context)
{
    struct asked *asked = context;
    struct fixture *fixture = the_fixture;
    size_t size = atomic_load(&fixture->size);
    enum rpc_room room = asked->stream != NULL ? rpc_stream_room(asked->stream, size, answer, asked)
                                               : rpc_call_room(asked->call, size, answer, asked);
    if (room == RPC_ROOM_LATER) {
        return; /* `asked` may be gone already */
    }
    struct buf large;
    buf_of_pattern(&large, room == RPC_ROOM_NOW ? size : 1, 1);
    atomic_fetch_add(&fixture->refused, room == RPC_ROOM_NONE ? 1 : 0);
    if (asked->stream != NULL) {
        (void)!rpc_stream_send(asked->stream, &large);
        rpc_stream_unref(asked->stream);
    } else {
        rpc_call_reply(asked->call, &large);
    }
    buf_deinit(&large);
    free(asked);
    gate_pass(&fixture->given);
}

static void on_call(void *context, struct rpc_call *call, struct bytes request, struct blob *owner)
{
    (void)context;
    (void)request;
    (void)owner;
    struct asked *asked = calloc(1, sizeof(*asked));
    asked->call = call;
    answer(asked);
    gate_pass(&the_fixture->asked);
}

static bool on_message(void *context, struct rpc_stream *stream, struct bytes message,
                       struct blob *owner)
{
    (void)context;
    (void)message;
    (void)owner;
    struct asked *asked = calloc(1, sizeof(*asked));
    asked->stream = rpc_stream_ref(stream);
    answer(asked);
    gate_pass(&the_fixture->asked);
    return true;
}

static void on_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)context;
    (void)stream;
    (void)error;
    (void)text;
}

/* ---- the clients ---- */

/* gRPC enlarges a client's window by the bandwidth and delay that it measures. A window above
 * LARGE_BYTES would take the answers that must stay unread, so these clients do not measure. */
grpc_channel *grpc_channel_create(const char *target, grpc_channel_credentials *creds,
                                  const grpc_channel_args *args)
{
    static char name[] = GRPC_ARG_HTTP2_BDP_PROBE;
    grpc_arg all[32] = {{.type = GRPC_ARG_INTEGER, .key = name, .value.integer = 0}};
    assert_true(args->num_args < sizeof(all) / sizeof(all[0]));
    memcpy(all + 1, args->args, args->num_args * sizeof(all[0]));
    grpc_channel *(*create)(const char *, grpc_channel_credentials *, const grpc_channel_args *);
    void *symbol = dlsym(RTLD_NEXT, __func__);
    memcpy(&create, &symbol, sizeof(create));
    return create(target, creds, &(grpc_channel_args){args->num_args + 1, all});
}

static bool on_answer(void *context, struct rpc_stream *stream, struct bytes message,
                      struct blob *owner)
{
    (void)context;
    (void)stream;
    (void)owner;
    if (message.size == atomic_load(&the_fixture->size)) {
        gate_pass(&the_fixture->received);
    }
    return atomic_load(&the_fixture->reads);
}

static void on_end(void *context, struct rpc_stream *stream, int error, const char *text)
{
    struct client *client = context;
    (void)stream;
    (void)text;
    atomic_store(&client->error, error);
    gate_pass(&client->closed);
}

static const struct rpc_stream_events server_events = {.message = on_message, .closed = on_closed};
static const struct rpc_stream_events client_events = {.message = on_answer, .closed = on_end};

static void ask(struct client *client)
{
    struct buf message;
    buf_of_text(&message, "?");
    assert_int_equal(rpc_stream_send(client->stream, &message), 0);
}

/* The first answer is taken from the stream and then no more: it stands still behind it. */
static void open_client(struct fixture *fixture, uint32_t place)
{
    struct client *client = &fixture->clients[place];
    gate_init(&client->closed);
    assert_int_equal(rpc_stream_open(fixture->channels[place % CONNECTIONS], "/t.T/Ask",
                                     &client_events, client, 1000, &client->stream),
                     0);
    ask(client);
}

static void close_client(struct client *client)
{
    rpc_stream_cancel(client->stream);
    gate_wait(&client->closed, 1);
    rpc_stream_unref(client->stream);
    gate_deinit(&client->closed);
}

/* ---- before and after ---- */

static int setup_with(void **state, uint64_t unread_ns_max)
{
    struct fixture *fixture = calloc(1, sizeof(*fixture));
    assert_non_null(fixture);
    the_fixture = fixture;
    atomic_store(&fixture->size, LARGE_BYTES);
    gate_init(&fixture->asked);
    gate_init(&fixture->given);
    gate_init(&fixture->received);
    gate_init(&fixture->ended);
    log_set_sink(on_line, fixture);
    struct world *world = &fixture->world;
    world_init(world, 1, NULL);
    world->options.answer_bytes_max = (uint64_t)ANSWERS_MAX * LARGE_BYTES;
    world->options.unread_ns_max = unread_ns_max;
    world_server(world);
    assert_int_equal(rpc_server_add_stream(world->server, "/t.T/Ask", &server_events, NULL), 0);
    assert_int_equal(rpc_server_add_unary(world->server, "/t.T/AskOnce", on_call, NULL), 0);
    assert_int_equal(rpc_server_add_unary(world->server, "/t.T/Echo", handle_echo, NULL), 0);
    world_start(world);
    for (uint32_t i = 0; i < CONNECTIONS; i++) {
        assert_int_equal(
            rpc_channel_create(world->client_rpc, world->address, &fixture->channels[i]), 0);
    }
    *state = fixture;
    return 0;
}

static int setup(void **state)
{
    return setup_with(state, 600 * NS_PER_S); /* nobody is ended, however slow the machine is */
}

static int setup_impatient(void **state)
{
    return setup_with(state, UNREAD_MS * NS_PER_MS);
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    for (uint32_t i = 0; i < CONNECTIONS; i++) {
        rpc_channel_destroy(fixture->channels[i]);
    }
    world_deinit(&fixture->world);
    log_set_sink(NULL, NULL);
    gate_deinit(&fixture->asked);
    gate_deinit(&fixture->given);
    gate_deinit(&fixture->received);
    gate_deinit(&fixture->ended);
    free(fixture);
    return 0;
}

/* ---- tests ---- */

static void test_a_thousand_slow_clients_wait_and_get_all(void **state)
{
    struct fixture *fixture = *state;
    atomic_store(&fixture->reads, true);
    atomic_store(&fixture->size, MEDIUM_BYTES);
    for (uint32_t i = 0; i < STREAMS; i++) {
        open_client(fixture, i);
    }
    gate_wait(&fixture->received, STREAMS);
    assert_int_equal(gate_count(&fixture->ended), 0);
    assert_int_equal(atomic_load(&fixture->refused), 0);
    for (uint32_t i = 0; i < STREAMS; i++) {
        close_client(&fixture->clients[i]);
    }
}

static void test_answers_that_nobody_reads_stay_within_the_bound(void **state)
{
    struct fixture *fixture = *state;
    atomic_store(&fixture->reads, false);
    for (uint32_t i = 0; i < STREAMS / 10; i++) {
        open_client(fixture, i);
    }
    gate_wait(&fixture->received, STREAMS / 10);
    uint64_t given = gate_count(&fixture->given);
    uint64_t asked = gate_count(&fixture->asked);
    for (uint32_t i = 0; i < STREAMS / 10; i++) {
        ask(&fixture->clients[i]);
    }
    gate_wait(&fixture->asked, asked + STREAMS / 10);
    /* The core takes some ahead, which do not count any more. */
    assert_in_range(gate_count(&fixture->given) - given, ANSWERS_MAX / 2 - 1,
                    ANSWERS_MAX + ANSWERS_MAX / 2);
    /* Others go on meanwhile, and those who read again get what they have asked for. */
    call_pattern(fixture->world.channel, 1000);
    atomic_store(&fixture->reads, true);
    for (uint32_t i = 0; i < STREAMS / 10; i++) {
        rpc_stream_resume(fixture->clients[i].stream);
    }
    gate_wait(&fixture->received, 2 * (STREAMS / 10));
    assert_int_equal(gate_count(&fixture->ended), 0);
    for (uint32_t i = 0; i < STREAMS / 10; i++) {
        close_client(&fixture->clients[i]);
    }
}

static void test_who_reads_nothing_for_long_is_ended_and_named(void **state)
{
    struct fixture *fixture = *state;
    atomic_store(&fixture->reads, false);
    open_client(fixture, 0);
    gate_wait(&fixture->received, 1);
    for (int i = 0; i < 10; i++) {
        ask(&fixture->clients[0]);
    }
    gate_wait(&fixture->ended, 1);
    assert_non_null(strstr(fixture->line, "peer=ipv4:127.0.0.1:"));
    assert_non_null(strstr(fixture->line, "stopped reading"));
    atomic_store(&fixture->reads, true);
    rpc_stream_resume(fixture->clients[0].stream);
    gate_wait(&fixture->clients[0].closed, 1);
    assert_int_not_equal(atomic_load(&fixture->clients[0].error), 0);
    close_client(&fixture->clients[0]);
    call_pattern(fixture->world.channel, 1000);
}

static void test_calls_wait_for_room_and_are_answered(void **state)
{
    enum { CALLS = 1000 };
    struct fixture *fixture = *state;
    atomic_store(&fixture->size, MEDIUM_BYTES);
    struct outcome outcome;
    outcome_init(&outcome);
    for (uint32_t i = 0; i < CALLS; i++) {
        call_start(fixture->channels[i % CONNECTIONS], "/t.T/AskOnce", soon_ns(), &outcome);
    }
    gate_wait(&outcome.done, CALLS);
    assert_int_equal(outcome.error, 0);
    gate_wait(&fixture->given, CALLS);
    assert_int_equal(atomic_load(&fixture->refused), 0);
    outcome_deinit(&outcome);
}

/* What waits for room must not keep a server from its end. How much the core takes ahead for clients that read nothing
 * grows with how slow the machine is; so they ask until somebody waits. */
static void test_shutdown_calls_who_waits_for_room(void **state)
{
    struct fixture *fixture = *state;
    uint64_t asked = 2 * ANSWERS_MAX;
    atomic_store(&fixture->reads, false);
    for (uint32_t i = 0; i < 2 * ANSWERS_MAX; i++) {
        open_client(fixture, i);
    }
    gate_wait(&fixture->asked, asked);
    while (gate_count(&fixture->given) == asked) {
        for (uint32_t i = 0; i < 2 * ANSWERS_MAX; i++) {
            ask(&fixture->clients[i]);
        }
        asked += 2 * ANSWERS_MAX;
        gate_wait(&fixture->asked, asked);
    }
    rpc_server_shutdown(fixture->world.server, 0);
    gate_wait(&fixture->given, asked);
    for (uint32_t i = 0; i < 2 * ANSWERS_MAX; i++) {
        close_client(&fixture->clients[i]);
    }
}

static void *check_replies(void *server)
{
    rpc__look(server);
    return NULL;
}

static void test_reply_that_overtakes_the_check_is_not_canceled(void **state)
{
    struct rpc_server *server = ((struct fixture *)*state)->world.server;
    pthread_t thread;
    pthread_mutex_lock(&server->lock);
    assert_int_equal(pthread_create(&thread, NULL, check_replies, server), 0);
    thread_rest(100 * NS_PER_MS, NS_PER_S); /* the check reaches the lock */
    struct rpc__reply reply = {.given_ns = now_ns()};
    rpc__list_add(&server->replies, &reply.link);
    pthread_mutex_unlock(&server->lock);
    pthread_join(thread, NULL);
    pthread_mutex_lock(&server->lock);
    rpc__list_remove(&reply.link);
    pthread_mutex_unlock(&server->lock);
    assert_false(reply.evicted);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_a_thousand_slow_clients_wait_and_get_all),
        TEST(test_answers_that_nobody_reads_stay_within_the_bound),
        cmocka_unit_test_setup_teardown(test_who_reads_nothing_for_long_is_ended_and_named,
                                        setup_impatient, teardown),
        TEST(test_calls_wait_for_room_and_are_answered),
        TEST(test_shutdown_calls_who_waits_for_room),
        TEST(test_reply_that_overtakes_the_check_is_not_canceled),
    };
#undef TEST
    return cmocka_run_group_tests(tests, NULL, NULL);
}
