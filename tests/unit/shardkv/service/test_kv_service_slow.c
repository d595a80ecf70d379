/* What Status tells of slow calls, over real ones. How long one really takes is not ours to say, so with a limit of a
 * nanosecond all are slow. */
#include "unit/shardkv/service/kv_service_fixture.h"

#include "server/auth/auth.h"
#include "proto/command.h"
#include "proto/methods.h"
#include "cluster/policy/roles.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static char auth_dir[64];
static struct auth *auth;
static const struct msg_request_header no_header = {0};

static int set_up(void **state)
{
    char why[256] = "";
    (void)snprintf(auth_dir, sizeof(auth_dir), "/tmp/shardkv-slow-XXXXXX");
    assert_non_null(mkdtemp(auth_dir));
    const struct auth_options options = {.vfs = vfs_system(), .dir = auth_dir};
    assert_int_equal(auth_create(&options, &auth, why, sizeof(why)), 0);
    service_auth = auth;
    service_slow_ns = service_slow_ns != 0 ? service_slow_ns : 1;
    return service_set_up(state);
}

static int set_up_patient(void **state)
{
    service_slow_ns = 3600 * NS_PER_S;
    return set_up(state);
}

static int tear_down(void **state)
{
    int error = service_tear_down(state);
    service_auth = NULL;
    service_slow_ns = 0;
    atomic_store(&service_clock_step_ns, 0);
    auth_destroy(auth);
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, auth_dir), 0);
    return error;
}

static struct msg_status_response look(struct service_fixture *fixture)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_status_response response;
    msg_status_request_encode(
        &(struct msg_status_request){.with_operations = true, .without_sizes = true}, &request);
    service_call(fixture, METHOD_ADMIN_STATUS, &request, &reply);
    assert_int_equal(msg_status_response_decode(buf_view(&reply), &response), 0);
    assert_int_equal(response.header.error, 0);
    buf_deinit(&reply);
    msg_status_response_deinit(&response); /* the shards are not asked for here */
    return response;
}

static void assert_key(const struct msg_slow_call *call, const char *key)
{
    assert_int_equal(call->key_size, strlen(key));
    assert_memory_equal(call->key, key, strlen(key));
}

/* A write is remembered though nobody had looked; a read since somebody has. */
static void test_kv_service_slow_calls_are_told_with_their_parts(void **state)
{
    struct service_fixture *fixture = *state;
    char value[64];
    assert_int_equal(service_put(fixture, &no_header, key_in(2), "v").header.error, 0);
    service_clock_freeze(); /* reads are timed only for a while after a status request */
    struct msg_status_response status = look(fixture);
    assert_int_equal(status.slow_call_count, 1);
    assert_string_equal(status.slow_calls[0].operation, "put");
    assert_int_equal(status.slow_calls[0].operation_count, 1);
    assert_int_equal(status.slow_calls[0].shard, 2);
    assert_key(&status.slow_calls[0], key_in(2));
    assert_true(status.slow_calls[0].has_parts);

    atomic_store(&service_clock_step_ns, NS_PER_S); /* from one look at the clock to the next */
    assert_int_equal(service_get(fixture, key_in(4), value).header.error, ERR_NOT_FOUND);
    status = look(fixture);
    assert_int_equal(status.slow_call_count, 2);
    assert_string_equal(status.slow_calls[0].operation, "get");
    assert_in_range(status.slow_calls[0].took_ms, 1000, LIMIT_NS / NS_PER_MS);
    assert_in_range(status.slow_calls[0].ago_ms, 1000, LIMIT_NS / NS_PER_MS);
    assert_int_equal(status.slow_calls[0].shard, 4);
    assert_key(&status.slow_calls[0], key_in(4));
    assert_false(status.slow_calls[0].has_parts);
    assert_string_equal(status.slow_calls[1].operation, "put");
}

static bool on_message(void *context, struct rpc_stream *stream, struct bytes message,
                       struct blob *owner)
{
    (void)stream;
    (void)owner;
    waiter_add(context, 0, message);
    return true;
}

static void on_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)stream;
    (void)text;
    waiter_add(context, error, BYTES_EMPTY);
}

static void test_kv_service_slow_block_is_one_call(void **state)
{
    struct service_fixture *fixture = *state;
    const struct rpc_stream_events events = {.message = on_message, .closed = on_closed};
    struct waiter waiter;
    struct rpc_stream *stream = NULL;
    struct buf block = {0};
    struct buf request = {0};
    waiter_init(&waiter);
    assert_int_equal(
        rpc_stream_open(fixture->channel, METHOD_KV_BATCH, &events, &waiter, 1 << 20, &stream), 0);
    block_put_header(&block, &(struct block_header){.client_id = 4, .acked_below = 1, .count = 2});
    for (uint32_t i = 1; i <= 2; i++) {
        block_put_op(&block, &(struct op){.kind = OP_APPEND,
                                          .sequence = i,
                                          .shard = 2 * i,
                                          .key = bytes_of_string(key_in(2 * i)),
                                          .value = bytes_of_string("v")});
    }
    msg_batch_request_encode(&(struct msg_batch_request){.batch_id = 1,
                                                         .cluster_id = CLUSTER,
                                                         .operations = buf_view(&block)},
                             &request);
    assert_int_equal(rpc_stream_send(stream, &request), 0);
    waiter_wait(&waiter, 1);
    struct msg_status_response status = look(fixture);
    assert_int_equal(status.slow_call_count, 1);
    assert_string_equal(status.slow_calls[0].operation, "append");
    assert_int_equal(status.slow_calls[0].operation_count, 2);
    assert_key(&status.slow_calls[0], key_in(2));
    assert_true(status.slow_calls[0].has_parts);
    rpc_stream_cancel(stream);
    waiter_wait(&waiter, 2); /* the answer, and that it is closed */
    rpc_stream_unref(stream);
    waiter_deinit(&waiter);
    buf_deinit(&request);
    buf_deinit(&block);
}

static void switch_rights_on(void)
{
    static const struct roles_change changes[] = {
        {.kind = ROLES_USER_ADD, .user = "root", .at_ms = 1},
        {.kind = ROLES_USER_GRANT, .user = "root", .role = ROLES_ADMIN, .at_ms = 2},
        {.kind = ROLES_ENABLE, .by = "root", .at_ms = 3},
    };
    struct roles roles;
    struct buf encoded = {0};
    char why[256] = "";
    roles_init(&roles);
    for (size_t i = 0; i < sizeof(changes) / sizeof(changes[0]); i++) {
        assert_int_equal(roles_change(&roles, &changes[i], why, sizeof(why)), 0);
    }
    roles_encode(&roles, &encoded);
    auth_take_roles(auth, buf_view(&encoded));
    assert_true(auth_is_on(auth_guard(auth)));
    buf_deinit(&encoded);
    roles_deinit(&roles);
}

/* Who may not read all keys learns that it was slow, and not of which key. */
static void test_kv_service_slow_calls_hide_their_keys(void **state)
{
    struct service_fixture *fixture = *state;
    assert_int_equal(service_put(fixture, &no_header, key_in(2), "v").header.error, 0);
    assert_key(&look(fixture).slow_calls[0], key_in(2));
    switch_rights_on();
    struct msg_status_response status = look(fixture);
    assert_int_equal(status.slow_call_count, 1);
    assert_string_equal(status.slow_calls[0].operation, "put");
    assert_int_equal(status.slow_calls[0].key_size, 0);
}

static void test_kv_service_calls_within_the_limit_are_not_remembered(void **state)
{
    struct service_fixture *fixture = *state;
    char value[64];
    assert_int_equal(look(fixture).slow_call_count, 0);
    assert_int_equal(service_put(fixture, &no_header, key_in(2), "v").header.error, 0);
    assert_int_equal(service_get(fixture, key_in(2), value).header.error, 0);
    assert_int_equal(look(fixture).slow_call_count, 0);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_kv_service_slow_calls_are_told_with_their_parts),
        TEST(test_kv_service_slow_block_is_one_call),
        TEST(test_kv_service_slow_calls_hide_their_keys),
        cmocka_unit_test_setup_teardown(test_kv_service_calls_within_the_limit_are_not_remembered,
                                        set_up_patient, tear_down),
    };
#undef TEST
    return cmocka_run_group_tests(tests, NULL, NULL);
}
