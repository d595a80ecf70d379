/* Quotas as clients meet them, over real calls: single commands, blocks, transactions, and bytes
 * that are counted from the rows. */
#include "support/keywords.h"
#include "unit/shardkv/service/kv_service_fixture.h"

#include "base/threads/thread.h"
#include "proto/command.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include "server/auth/auth.h"
#include "shardkv/service/service_internal.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

static char auth_dir[64];
static struct auth *auth;

static void set_quota(uint64_t operations, uint64_t bytes)
{
    struct roles roles;
    struct buf encoded = {0};
    char why[256] = "";
    static uint64_t at_ms;
    const struct roles_change change = {.kind = ROLES_QUOTA_SET,
                                        .prefix = bytes_of_string("key"),
                                        .operations = operations,
                                        .bytes = bytes,
                                        .at_ms = ++at_ms};
    roles_init(&roles);
    assert_int_equal(roles_change(&roles, &change, why, sizeof(why)), 0);
    roles_encode(&roles, &encoded);
    auth_take_roles(auth, buf_view(&encoded));
    assert_int_equal(auth_roles_version(auth), at_ms);
    buf_deinit(&encoded);
    roles_deinit(&roles);
}

static int set_up(void **state)
{
    char why[256] = "";
    (void)snprintf(auth_dir, sizeof(auth_dir), "/tmp/shardkv-quota-XXXXXX");
    assert_non_null(mkdtemp(auth_dir));
    const struct auth_options options = {.vfs = vfs_system(), .dir = auth_dir};
    assert_int_equal(auth_create(&options, &auth, why, sizeof(why)), 0);
    service_auth = auth;
    return service_set_up(state);
}

static int tear_down(void **state)
{
    int error = service_tear_down(state);
    service_auth = NULL;
    atomic_store(&service_clock_step_ns, 0);
    auth_destroy(auth);
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, auth_dir), 0);
    return error;
}

/* One operation a second for all groups, of which others ask so much that the next one comes here
 * after ten seconds. The clock is frozen, so it never does. */
static void leave_one_operation(struct service_fixture *fixture)
{
    struct buf bytes = {0};
    struct quota_uses all;
    service_clock_freeze();
    set_quota(1, 0);
    assert_true(kv_service_poll_quotas(fixture->service));
    assert_true(kv_service_report_quotas(fixture->service, true, &bytes));
    assert_int_equal(quota_uses_decode(buf_view(&bytes), &all), 0);
    assert_int_equal(all.count, 1);
    all.all[0].asked += 1000000;
    buf_clear(&bytes);
    quota_uses_encode(&all, &bytes);
    kv_service_learn_quotas(fixture->service, buf_view(&bytes), 0);
    quota_uses_deinit(&all);
    buf_deinit(&bytes);
}

static const struct msg_request_header no_header = {0};

static void test_kv_service_quota_over_the_rate_a_command_is_told_when_to_come_back(void **state)
{
    struct service_fixture *fixture = *state;
    char value[64];
    assert_int_equal(service_put(fixture, &no_header, key_in(2), "free").header.error, 0);
    leave_one_operation(fixture);
    assert_int_equal(service_put(fixture, &no_header, key_in(2), "one").header.error, 0);
    struct msg_write_response put = service_put(fixture, &no_header, key_in(2), "two");
    assert_int_equal(put.header.error, ERR_BUSY);
    assert_in_range(result_wait_ms(put.header.error, put.version), 1, 1000);
    assert_keywords(put.header.message, "quota & prefix 'key' & 1 operation");
    struct msg_get_response get = service_get(fixture, key_in(2), value);
    assert_int_equal(get.header.error, ERR_BUSY);
    assert_in_range(result_wait_ms(get.header.error, get.version), 1, 1000);
    /* A transaction as well. */
    struct buf steps = {0};
    struct buf request = {0};
    const struct txn_step step = {
        .kind = TXN_PUT, .key = bytes_of_string(key_in(2)), .value = bytes_of_string("three")};
    txn_put(&steps, &step, 1);
    msg_put_request_encode(&(struct msg_put_request){.key = step.key, .value = buf_view(&steps)},
                           &request);
    put = service_write(fixture, METHOD_KV_TXN, &request);
    assert_int_equal(put.header.error, ERR_BUSY);
    assert_in_range(result_wait_ms(put.header.error, put.version), 1, 1000);
    buf_deinit(&steps);
    /* None of them was executed. */
    set_quota(1000000, 0);
    service_clock_advance(NS_PER_MS); /* lets the new rate refill the bucket */
    get = service_get(fixture, key_in(2), value);
    assert_int_equal(get.header.error, 0);
    assert_string_equal(value, "one");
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

static void put_op(struct buf *block, uint64_t sequence, const char *key)
{
    block_put_op(block, &(struct op){.kind = OP_PUT,
                                     .sequence = sequence,
                                     .shard = shard_of_key(bytes_of_string(key), SHARDS),
                                     .key = bytes_of_string(key),
                                     .value = bytes_of_string("v")});
}

static void test_kv_service_quota_refuses_operations_of_a_block_each_by_itself(void **state)
{
    struct service_fixture *fixture = *state;
    const struct rpc_stream_events events = {.message = on_message, .closed = on_closed};
    struct waiter waiter;
    struct rpc_stream *stream = NULL;
    struct buf block = {0};
    struct buf request = {0};
    const char *other = "x{key0}"; /* where that tag lies, and of another prefix */
    for (uint32_t i = 1; shard_of_key(bytes_of_string(other), SHARDS) % 2 != 0; i++) {
        static char key[32];
        (void)snprintf(key, sizeof(key), "x{key%u}", i);
        other = key;
    }
    leave_one_operation(fixture);
    waiter_init(&waiter);
    assert_int_equal(
        rpc_stream_open(fixture->channel, METHOD_KV_BATCH, &events, &waiter, 1 << 20, &stream), 0);
    block_put_header(&block, &(struct block_header){.client_id = 4, .acked_below = 1, .count = 4});
    put_op(&block, 1, key_in(2));
    put_op(&block, 2, key_in(2));
    put_op(&block, 3, other);
    put_op(&block, 4, key_in(4));
    msg_batch_request_encode(&(struct msg_batch_request){.batch_id = 1,
                                                         .cluster_id = CLUSTER,
                                                         .operations = buf_view(&block)},
                             &request);
    assert_int_equal(rpc_stream_send(stream, &request), 0);
    waiter_wait(&waiter, 1);
    struct reader kept = reader_of(buf_view(&waiter.bytes));
    struct msg_batch_response response;
    struct reader reader;
    uint32_t count = 0;
    const bool refused[] = {false, true, false, true};
    assert_int_equal(msg_batch_response_decode(get_sized(&kept, SIZE_MAX), &response), 0);
    assert_int_equal(response.header.error, 0);
    assert_int_equal(results_open(response.results, &reader, &count), 0);
    assert_int_equal(count, 4);
    for (uint32_t i = 0; i < count; i++) {
        struct op_result result;
        assert_int_equal(results_next(&reader, OP_PUT, &result), 0);
        assert_int_equal(result.error, refused[i] ? ERR_BUSY : 0);
        assert_int_equal(result_wait_ms(result.error, result.version) > 0, refused[i]);
    }
    assert_non_null(strstr(response.header.message, "slow down"));
    msg_batch_response_deinit(&response);
    rpc_stream_cancel(stream);
    waiter_wait(&waiter, 2); /* the answer, and that it is closed */
    rpc_stream_unref(stream);
    waiter_deinit(&waiter);
    buf_deinit(&request);
    buf_deinit(&block);
}

/* Asks as the exchange does each second, until the bytes are those; the service's clock hurries. */
static void wait_counted(struct service_fixture *fixture, uint64_t bytes)
{
    uint64_t end_ns = now_ns() + LIMIT_NS;
    uint64_t found = UINT64_MAX;
    atomic_store(&service_clock_step_ns, NS_PER_S);
    while (found != bytes && now_ns() < end_ns) {
        struct buf report = {0};
        struct quota_uses uses;
        assert_true(kv_service_poll_quotas(fixture->service));
        assert_true(kv_service_report_quotas(fixture->service, true, &report));
        kv_service_learn_quotas(fixture->service, buf_view(&report), 0); /* grants the request */
        assert_int_equal(quota_uses_decode(buf_view(&report), &uses), 0);
        found = uses.all[0].is_counted ? uses.all[0].bytes : UINT64_MAX;
        quota_uses_deinit(&uses);
        buf_deinit(&report);
        nanosleep(&(struct timespec){0, 2000000}, NULL); /* between looks at a condition */
    }
    atomic_store(&service_clock_step_ns, 0);
    assert_int_equal(found, bytes);
}

static void test_kv_service_quota_counts_bytes_and_refuses_what_grows(void **state)
{
    struct service_fixture *fixture = *state;
    char value[64];
    uint64_t bytes = 0;
    for (uint32_t shard = 0; shard < SHARDS; shard += 2) {
        assert_int_equal(service_put(fixture, &no_header, key_in(shard), "0123456789").header.error,
                         0);
        bytes += strlen(key_in(shard)) + 10;
    }
    set_quota(0, bytes);
    wait_counted(fixture, bytes);
    struct msg_write_response put = service_put(fixture, &no_header, key_in(2), "0123456789+");
    assert_int_equal(put.header.error, ERR_NO_SPACE);
    assert_int_equal(put.version, RESULT_QUOTA_FULL);
    assert_keywords(put.header.message, "quota & prefix 'key' & full");
    assert_int_equal(service_append(fixture, &no_header, key_in(2), "x").header.error, ERR_NO_SPACE);
    assert_int_equal(service_get(fixture, key_in(2), value).header.error, 0);
    assert_string_equal(value, "0123456789");
    assert_int_equal(service_put(fixture, &no_header, key_in(2), "9876543210").header.error, 0);
    struct buf request = {0};
    msg_delete_request_encode(&(struct msg_delete_request){.key = bytes_of_string(key_in(2))},
                              &request);
    assert_int_equal(service_write(fixture, METHOD_KV_DELETE, &request).header.error, 0);
    wait_counted(fixture, bytes - strlen(key_in(2)) - 10);
    if (service_put(fixture, &no_header, key_in(2), "more").header.error == ERR_BUSY) {
        wait_counted(fixture, bytes - strlen(key_in(2)) - 10); /* brings the allowance */
    }
    assert_int_equal(service_put(fixture, &no_header, key_in(2), "more").header.error, 0);
}

static pthread_mutex_t stall = PTHREAD_MUTEX_INITIALIZER;

static void stall_thread(void *waiter, int error)
{
    waiter_add(waiter, error, BYTES_EMPTY);
    pthread_mutex_lock(&stall);
    pthread_mutex_unlock(&stall);
}

static bool stall_worker(void *waiter, bool stopping)
{
    (void)stopping;
    stall_thread(waiter, 0);
    return true;
}

static void revoke_all(void)
{
    static const struct roles_change changes[] = {
        {.kind = ROLES_USER_ADD, .user = "root"},
        {.kind = ROLES_USER_GRANT, .user = "root", .role = ROLES_ADMIN},
        {.kind = ROLES_ENABLE, .by = "root", .at_ms = 1000},
    };
    struct roles roles;
    struct buf encoded = {0};
    char why[256];
    roles_init(&roles);
    for (size_t i = 0; i < sizeof(changes) / sizeof(changes[0]); i++) {
        assert_int_equal(roles_change(&roles, &changes[i], why, sizeof(why)), 0);
    }
    roles_encode(&roles, &encoded);
    auth_take_roles(auth, buf_view(&encoded));
    buf_deinit(&encoded);
    roles_deinit(&roles);
}

static void assert_batch_errors(const struct waiter *waiter, enum op_kind kind, const int *errors,
                                uint32_t error_count)
{
    struct reader reader = reader_of(buf_view(&waiter->bytes));
    struct msg_batch_response response;
    uint32_t count = 0;
    assert_int_equal(msg_batch_response_decode(get_sized(&reader, SIZE_MAX), &response), 0);
    assert_int_equal(results_open(response.results, &reader, &count), 0);
    for (uint32_t i = 0; i < error_count; i++) {
        struct op_result result;
        assert_int_equal(results_next(&reader, kind, &result), 0);
        assert_int_equal(result.error, errors[i]);
    }
    msg_batch_response_deinit(&response);
}

/* Sends a batch of two operations, and revokes all permissions while it waits. */
static void revoke_while_waiting(struct service_fixture *fixture, enum op_kind kind, int second_error)
{
    const struct rpc_stream_events events = {.message = on_message, .closed = on_closed};
    struct waiter *waiter = &fixture->waiter;
    struct rpc_stream *stream = NULL;
    struct buf block = {0};
    waiter_reset(waiter);
    assert_int_equal(rpc_stream_open(fixture->channel, METHOD_KV_BATCH, &events, waiter, 1 << 20, &stream), 0);
    pthread_mutex_lock(&stall);
    assert_int_equal(worker_add(fixture->worker, stall_worker, waiter), 0);
    assert_int_equal(node_read(fixture->node, stall_thread, waiter), 0);
    waiter_wait(waiter, 2);
    const struct op op = {.kind = kind, .shard = 2, .key = bytes_of_string(key_in(2))};
    block_put_header(&block, &(struct block_header){.count = 2});
    block_put_op(&block, &op);
    block_put_op(&block, &op);
    /* The copy for another cluster is refused at once, which shows that the first has arrived. */
    for (uint64_t i = 0; i < 2; i++) {
        struct buf request = {0};
        const struct msg_batch_request batch = {.batch_id = 1 + i, .cluster_id = CLUSTER + i, .reads = op_reads(kind), .operations = buf_view(&block)};
        msg_batch_request_encode(&batch, &request);
        assert_int_equal(rpc_stream_send(stream, &request), 0);
    }
    waiter_wait(waiter, 3);
    waiter_reset(waiter);
    revoke_all();
    pthread_mutex_unlock(&stall);
    waiter_wait(waiter, 1);
    rpc_stream_cancel(stream);
    waiter_wait(waiter, 2);
    rpc_stream_unref(stream);
    buf_deinit(&block);
    assert_batch_errors(waiter, kind, (const int[]){ERR_DENIED, second_error}, 2);
}

static void test_write_that_waits_for_row_lookups_obeys_a_revocation(void **state)
{
    assert_int_equal(service_put(*state, &no_header, key_in(2), "v").header.error, 0);
    set_quota(0, 1);
    wait_counted(*state, strlen(key_in(2)) + 1);
    revoke_while_waiting(*state, OP_PUT, ERR_DENIED);
}

static void test_waiting_read_obeys_a_revocation(void **state)
{
    leave_one_operation(*state);
    revoke_while_waiting(*state, OP_GET, ERR_BUSY);
}

/* The fixture's server has no guard, so the scan arrives as if it had been authorized earlier. */
static void test_waiting_scan_obeys_a_revocation(void **state)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_scan_response response;
    revoke_all();
    msg_scan_request_encode(&(struct msg_scan_request){.shard = 2}, &request);
    service_call(*state, METHOD_KV_SCAN, &request, &reply);
    assert_int_equal(msg_scan_response_decode(buf_view(&reply), &response), 0);
    assert_int_equal(response.header.error, ERR_DENIED);
    msg_scan_response_deinit(&response);
    buf_deinit(&reply);
}

/* Blocks the worker until `stall` is unlocked, and counts once in the fixture's waiter. */
static void block_worker(struct service_fixture *fixture)
{
    waiter_reset(&fixture->waiter);
    pthread_mutex_lock(&stall);
    assert_int_equal(worker_add(fixture->worker, stall_worker, &fixture->waiter), 0);
    waiter_wait(&fixture->waiter, 1);
}

static char large_value[3 * 1024 * 1024];

/* Holds the worker until a request has arrived, which shows in the service's clock. */
static bool revoke_after_arrival(void *context, bool stopping)
{
    (void)stopping;
    struct service_fixture *fixture = context;
    const struct clock *clock = fixture->service->options.clock;
    uint64_t end_ns = now_ns() + LIMIT_NS;
    uint64_t expected_ns = clock_now_ns(clock);
    waiter_add(&fixture->waiter, 0, BYTES_EMPTY);
    while (clock_now_ns(clock) == ++expected_ns && now_ns() < end_ns) {
        thread_sleep_ns(NS_PER_MS);
    }
    revoke_all();
    return true;
}

static void test_waiting_unary_write_obeys_a_revocation(void **state)
{
    struct service_fixture *fixture = *state;
    assert_int_equal(service_put(fixture, &no_header, key_in(2), "v").header.error, 0);
    set_quota(0, 1);
    wait_counted(fixture, strlen(key_in(2)) + 1);
    op_metrics_want(fixture->service->operations, UINT64_MAX);
    service_clock_freeze();
    atomic_store(&service_clock_step_ns, 1);
    waiter_reset(&fixture->waiter);
    assert_int_equal(worker_add(fixture->worker, revoke_after_arrival, fixture), 0);
    waiter_wait(&fixture->waiter, 1);
    assert_int_equal(service_put(fixture, &no_header, key_in(2), "w").header.error, ERR_DENIED);
}

static void revoke_access(struct service_fixture *fixture)
{
    (void)fixture;
    revoke_all();
}

static void pause_key(struct service_fixture *fixture)
{
    struct msg_snapshot_request request = {.id = 1, .pause_ms = SNAPSHOT_PAUSE_MS_MAX};
    const struct kv_barrier_call later = {.now_ms =
                                              node_log_time(fixture->node) + LIMIT_NS / NS_PER_MS};
    uint32_t shard = 0;
    msg_numbers_add(&request.shards, 2);
    msg_views_add(&request.keys, bytes_of_string(key_in(2)));
    assert_int_equal(kv_barrier_raise(fixture->machine, &request, later, &shard), 0);
    msg_snapshot_request_deinit(&request);
}

/* Calls `interrupt` after the first part of a cut batch. No later part may run. */
static void interrupt_cut_batch(struct service_fixture *fixture,
                                void (*interrupt)(struct service_fixture *))
{
    enum { OPS = 10 };
    const struct rpc_stream_events events = {.message = on_message, .closed = on_closed};
    struct waiter *waiter = &fixture->waiter;
    struct rpc_stream *stream = NULL;
    struct buf block = {0};
    struct buf request = {0};
    memset(large_value, 'v', sizeof(large_value) - 1);
    uint64_t version = service_put(fixture, &no_header, key_in(2), large_value).version;
    block_put_header(&block, &(struct block_header){.count = OPS});
    for (uint64_t i = 1; i <= OPS; i++) {
        block_put_op(&block, &(struct op){.kind = OP_TOUCH,
                                          .shard = 2,
                                          .key = bytes_of_string(key_in(2)),
                                          .ttl_ms = i * 1000000});
    }
    msg_batch_request_encode(
        &(struct msg_batch_request){.batch_id = 1, .operations = buf_view(&block)}, &request);
    buf_deinit(&block);
    block_worker(fixture);
    waiter_reset(waiter);
    assert_int_equal(
        rpc_stream_open(fixture->channel, METHOD_KV_BATCH, &events, waiter, 1 << 20, &stream), 0);
    assert_int_equal(rpc_stream_send(stream, &request), 0);
    uint64_t done_count = 0;
    for (uint64_t end_ns = now_ns() + LIMIT_NS; done_count == 0 && now_ns() < end_ns;) {
        thread_sleep_ns(NS_PER_MS);
        done_count = kv_machine_shard_version(fixture->machine, 2) - version;
    }
    interrupt(fixture);
    pthread_mutex_unlock(&stall);
    waiter_wait(waiter, 1);
    rpc_stream_cancel(stream);
    waiter_wait(waiter, 2);
    rpc_stream_unref(stream);

    assert_in_range(done_count, 1, OPS - 1);
    assert_int_equal(kv_machine_shard_version(fixture->machine, 2), version + done_count);
    int errors[OPS];
    for (uint32_t i = 0; i < OPS; i++) {
        errors[i] = i < done_count ? 0 : ERR_BUSY;
    }
    assert_batch_errors(waiter, OP_PUT, errors, OPS);
}

static void test_cut_batch_obeys_a_revocation(void **state)
{
    interrupt_cut_batch(*state, revoke_access);
}

static void test_cut_batch_obeys_a_snapshot_pause(void **state)
{
    interrupt_cut_batch(*state, pause_key);
}

static void test_status_has_a_hash_without_read_permission(void **state)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_status_response response;
    revoke_all();
    msg_status_request_encode(&(struct msg_status_request){.with_hash = true}, &request);
    service_call(*state, METHOD_ADMIN_STATUS, &request, &reply);
    assert_int_equal(msg_status_response_decode(buf_view(&reply), &response), 0);
    assert_int_not_equal(response.state_hash, 0);
    msg_status_response_deinit(&response);
    buf_deinit(&reply);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_kv_service_quota_over_the_rate_a_command_is_told_when_to_come_back),
        TEST(test_kv_service_quota_refuses_operations_of_a_block_each_by_itself),
        TEST(test_kv_service_quota_counts_bytes_and_refuses_what_grows),
        TEST(test_write_that_waits_for_row_lookups_obeys_a_revocation),
        TEST(test_waiting_read_obeys_a_revocation),
        TEST(test_waiting_scan_obeys_a_revocation),
        TEST(test_waiting_unary_write_obeys_a_revocation),
        TEST(test_cut_batch_obeys_a_revocation),
        TEST(test_cut_batch_obeys_a_snapshot_pause),
        TEST(test_status_has_a_hash_without_read_permission),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
