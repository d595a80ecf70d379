/* The health service over real calls, with a node whose state the test sets: the linker puts
 * node_status below in the place of the real one. */
#include "support/rpc/world.h"

#include "proto/generated/health.h"
#include "server/monitor/health.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum { WATCH_MESSAGES_MAX = 8 };

static struct {
    atomic_bool is_learner;
    atomic_bool has_leader;
    atomic_int attention;
} replica;

void __wrap_node_status(struct node *node, struct node_status *out);
void __wrap_node_status(struct node *node, struct node_status *out)
{
    (void)node;
    memset(out, 0, sizeof(*out));
    out->role = atomic_load(&replica.is_learner) ? NODE_LEARNER : NODE_FOLLOWER;
    out->attention = (enum node_attention)atomic_load(&replica.attention);
    strcpy(out->leader_address, atomic_load(&replica.has_leader) ? "leader:1" : "");
}

struct fixture {
    struct world world;
    struct health *health;
    struct gate told; /* a message to the watcher */
    _Atomic int statuses[WATCH_MESSAGES_MAX];
    struct gate closed;
};

static int setup(void **state)
{
    struct fixture *fixture = mem_calloc(1, sizeof(*fixture));
    atomic_store(&replica.is_learner, false);
    atomic_store(&replica.has_leader, true);
    atomic_store(&replica.attention, NODE_SOUND);
    gate_init(&fixture->told);
    gate_init(&fixture->closed);
    world_init(&fixture->world, 1, NULL);
    world_server(&fixture->world);
    assert_int_equal(health_create(fixture->world.server_rpc, fixture->world.server, NULL,
                                   METHOD_BY_REPLICAS, &fixture->health),
                     0);
    world_start(&fixture->world);
    *state = fixture;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    rpc_server_shutdown(fixture->world.server, 0);
    health_destroy(fixture->health);
    world_deinit(&fixture->world);
    gate_deinit(&fixture->told);
    gate_deinit(&fixture->closed);
    free(fixture);
    return 0;
}

/* Field 1, as a text. */
static void request_of(const char *service, struct buf *out)
{
    const uint8_t head[] = {0x0a, (uint8_t)strlen(service)};
    buf_append(out, head, sizeof(head));
    buf_append(out, service, strlen(service));
}

/* Field 1, as a number of one byte. */
static int status_in(struct bytes message)
{
    assert_int_equal(message.size, 2);
    assert_int_equal(message.data[0], 0x08);
    return message.data[1];
}

/* The error of the call when that is one. */
static int check(struct fixture *fixture, const char *service)
{
    struct buf request = {0};
    struct buf reply = {0};
    request_of(service, &request);
    int error = rpc_call_wait(fixture->world.channel, METHOD_HEALTH_CHECK, &request, soon_ns(),
                              &reply, NULL, 0);
    int status = error != 0 ? error : status_in(buf_view(&reply));
    buf_deinit(&request);
    buf_deinit(&reply);
    return status;
}

static void test_health_serving_is_a_full_member_with_a_leader(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(check(fixture, ""), HEALTH_SERVING);
    assert_int_equal(check(fixture, "shardkv.v1.Kv"), HEALTH_SERVING);
    atomic_store(&replica.has_leader, false);
    assert_int_equal(check(fixture, ""), HEALTH_NOT_SERVING);
    assert_int_equal(check(fixture, "shardkv.v1.Kv"), HEALTH_NOT_SERVING);
    atomic_store(&replica.has_leader, true);
    atomic_store(&replica.is_learner, true);
    assert_int_equal(check(fixture, ""), HEALTH_NOT_SERVING);
    atomic_store(&replica.is_learner, false);
    atomic_store(&replica.attention, NODE_CATCHES_UP);
    assert_int_equal(check(fixture, ""), HEALTH_NOT_SERVING);
    assert_int_equal(check(fixture, "grpc.health.v1.Health"), HEALTH_SERVING);
    health_stop(fixture->health);
    assert_int_equal(check(fixture, "grpc.health.v1.Health"), HEALTH_NOT_SERVING);
}

static void test_health_services_of_others_are_not_found(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(check(fixture, "shardkv.v1.Controller"), ERR_NOT_FOUND);
    assert_int_equal(check(fixture, "shardkv.v1.K"), ERR_NOT_FOUND);
}

/* ---- watching ---- */

static bool watch_message(void *context, struct rpc_stream *stream, struct bytes message,
                          struct blob *owner)
{
    (void)stream;
    (void)owner;
    struct fixture *fixture = context;
    uint64_t at = gate_count(&fixture->told);
    if (at < WATCH_MESSAGES_MAX && message.size == 2) {
        atomic_store(&fixture->statuses[at], message.data[1]);
    }
    gate_pass(&fixture->told);
    return true;
}

static void watch_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)stream;
    (void)error;
    (void)text;
    struct fixture *fixture = context;
    gate_pass(&fixture->closed);
}

static struct rpc_stream *watch(struct fixture *fixture, const char *service)
{
    const struct rpc_stream_events events = {.message = watch_message, .closed = watch_closed};
    struct rpc_stream *stream = NULL;
    struct buf request = {0};
    request_of(service, &request);
    assert_int_equal(rpc_stream_open(fixture->world.channel, METHOD_HEALTH_WATCH, &events, fixture,
                                     4096, &stream),
                     0);
    assert_int_equal(rpc_stream_send(stream, &request), 0);
    rpc_stream_finish(stream); /* it only listens from now on */
    return stream;
}

static int told(struct fixture *fixture, uint64_t number)
{
    gate_wait(&fixture->told, number);
    return atomic_load(&fixture->statuses[number - 1]);
}

/* There are two of them, so that the second one's request makes the service look at the first one
 * again. */
static void test_health_watchers_hear_each_change_once(void **state)
{
    struct fixture *fixture = *state;
    struct rpc_stream *first = watch(fixture, "");
    assert_int_equal(told(fixture, 1), HEALTH_SERVING);
    struct rpc_stream *second = watch(fixture, "");
    assert_int_equal(told(fixture, 2), HEALTH_SERVING);
    atomic_store(&replica.has_leader, false);
    assert_int_equal(told(fixture, 3), HEALTH_NOT_SERVING);
    assert_int_equal(told(fixture, 4), HEALTH_NOT_SERVING);
    atomic_store(&replica.has_leader, true);
    assert_int_equal(told(fixture, 5), HEALTH_SERVING);
    assert_int_equal(told(fixture, 6), HEALTH_SERVING);
    health_stop(fixture->health);
    assert_int_equal(told(fixture, 7), HEALTH_NOT_SERVING);
    assert_int_equal(told(fixture, 8), HEALTH_NOT_SERVING);
    rpc_stream_cancel(first);
    rpc_stream_cancel(second);
    gate_wait(&fixture->closed, 2);
    rpc_stream_unref(first);
    rpc_stream_unref(second);
}

static void test_health_watcher_of_nothing_is_told_so(void **state)
{
    struct fixture *fixture = *state;
    struct rpc_stream *stream = watch(fixture, "nobody.v1.None");
    assert_int_equal(told(fixture, 1), HEALTH_SERVICE_UNKNOWN);
    rpc_stream_cancel(stream);
    gate_wait(&fixture->closed, 1);
    rpc_stream_unref(stream);
}

#define HEALTH_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        HEALTH_TEST(test_health_serving_is_a_full_member_with_a_leader),
        HEALTH_TEST(test_health_services_of_others_are_not_found),
        HEALTH_TEST(test_health_watchers_hear_each_change_once),
        HEALTH_TEST(test_health_watcher_of_nothing_is_told_so),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
