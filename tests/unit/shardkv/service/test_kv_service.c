/* The service over real calls, one operation each: results, refusals with routes, limits, retries;
 * and the source's side of moves. */
#include "unit/shardkv/service/kv_service_fixture.h"

#include "base/codec.h"
#include "base/crc32c.h"
#include "proto/methods.h"
#include "proto/row_sum.h"
#include "proto/shard_hash.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/service/service_internal.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

static void test_kv_service_unary_methods_do_what_they_say(void **state)
{
    struct service_fixture *fixture = *state;
    const struct msg_request_header header = {.cluster_id = CLUSTER};
    const char *key = key_in(2);
    char value[64];
    assert_int_equal(service_get(fixture, key, value).header.error, ERR_NOT_FOUND);
    assert_int_equal(service_put(fixture, &header, key, "a").header.error, 0);
    uint64_t version = service_append(fixture, &header, key, "b").version;
    struct msg_get_response got = service_get(fixture, key, value);
    assert_int_equal(got.header.error, 0);
    assert_string_equal(value, "ab");
    assert_int_equal(got.version, version);
    struct msg_compare_and_set_request cas = {.key = bytes_of_string(key),
                                              .expected_version = version + 1,
                                              .value = bytes_of_string("c")};
    struct buf request = {0};
    msg_compare_and_set_request_encode(&cas, &request);
    struct msg_write_response response = service_write(fixture, METHOD_KV_CAS, &request);
    assert_int_equal(response.header.error, ERR_VERSION_MISMATCH);
    assert_int_equal(response.version, version);
    cas.expected_version = version;
    msg_compare_and_set_request_encode(&cas, &request);
    assert_int_equal(service_write(fixture, METHOD_KV_CAS, &request).header.error, 0);
    msg_delete_request_encode(&(struct msg_delete_request){.key = bytes_of_string(key)}, &request);
    assert_int_equal(service_write(fixture, METHOD_KV_DELETE, &request).header.error, 0);
    assert_int_equal(service_get(fixture, key, value).header.error, ERR_NOT_FOUND);
}

/* As docs/reference/grpc-api.md has the bytes, for whoever packs them himself. */
static void test_kv_service_transaction_is_as_the_protocol_says(void **state)
{
    struct service_fixture *fixture = *state;
    const uint8_t steps[] = {0x02, 0x01, 0x04, '{', 't', '}', 'k',  0x00,
                             0x10, 0x04, '{',  't', '}', 'k', 0x01, 'v'};
    const struct msg_put_request transact = {.key = bytes_of_string("{t}k"),
                                             .value = bytes_of(steps, sizeof(steps))};
    char value[64];
    struct buf request = {0};
    msg_put_request_encode(&transact, &request);
    struct msg_write_response done = service_write(fixture, METHOD_KV_TXN, &request);
    assert_int_equal(done.header.error, 0);
    assert_int_equal(service_get(fixture, "{t}k", value).version, done.version);
    assert_string_equal(value, "v");
    msg_put_request_encode(&transact, &request);
    done = service_write(fixture, METHOD_KV_TXN, &request);
    assert_int_equal(done.header.error, ERR_VERSION_MISMATCH);
    assert_int_equal(done.version, 0); /* the first step */
}

/* The method's request is a PutTtlRequest or TouchRequest; the error. */
static int call_with_ttl(struct service_fixture *fixture, const char *method, const char *key,
                         uint64_t ttl_ms, const char *value)
{
    struct buf request = {0};
    msg_compare_and_set_request_encode(
        &(struct msg_compare_and_set_request){.key = bytes_of_string(key),
                                              .expected_version = ttl_ms,
                                              .value = bytes_of_string(value)},
        &request);
    return service_write(fixture, method, &request).header.error;
}

static uint32_t rows_of_shard(struct service_fixture *fixture, uint32_t shard)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_scan_response response;
    msg_scan_request_encode(
        &(struct msg_scan_request){.header.cluster_id = CLUSTER, .shard = shard}, &request);
    service_call(fixture, METHOD_KV_SCAN, &request, &reply);
    assert_int_equal(msg_scan_response_decode(buf_view(&reply), &response), 0);
    assert_int_equal(response.header.error, 0);
    assert_int_equal(response.shard_version, 0); /* time alone changes what is there */
    uint32_t count = response.row_count;
    msg_scan_response_deinit(&response);
    buf_deinit(&reply);
    return count;
}

/* Nobody writes here, and nobody removes: only whoever asks makes log time pass. */
static void test_kv_service_key_that_has_expired_is_gone_for_who_asks(void **state)
{
    struct service_fixture *fixture = *state;
    enum { TTL_MS = 200 };
    const char *key = key_in(2);
    char value[64];
    assert_int_equal(call_with_ttl(fixture, METHOD_KV_PUT_TTL, key, 0, "a"), ERR_INVALID);
    assert_int_equal(call_with_ttl(fixture, METHOD_KV_PUT_TTL, key, TTL_MS_MAX + 1, "a"),
                     ERR_INVALID);
    assert_int_equal(call_with_ttl(fixture, METHOD_KV_TOUCH, key, TTL_MS, ""), ERR_NOT_FOUND);
    for (uint32_t round = 0; round < 2; round++) {
        uint64_t called_ns = now_ns();
        assert_int_equal(call_with_ttl(fixture, METHOD_KV_PUT_TTL, key, TTL_MS, "a"), 0);
        uint64_t answered_ns = now_ns();
        bool there = true;
        while (there) { /* and it ends: what is asked after its time is answered so */
            uint64_t asked_ns = now_ns();
            there = round == 0 ? service_get(fixture, key, value).header.error == 0
                               : rows_of_shard(fixture, 2) == 1;
            assert_true(there || now_ns() > called_ns + (TTL_MS - 1) * NS_PER_MS);
            assert_true(!there || asked_ns <= answered_ns + (TTL_MS + 1) * NS_PER_MS);
        }
    }
}

static void test_kv_service_repeated_command_is_executed_once(void **state)
{
    struct service_fixture *fixture = *state;
    struct msg_request_header header = {.client_id = 5, .sequence = 1, .acked_below = 1};
    const char *key = key_in(2);
    char value[64];
    uint64_t version = service_append(fixture, &header, key, "x").version;
    assert_int_equal(service_append(fixture, &header, key, "x").version, version);
    assert_int_equal(service_append(fixture, &header, key, "y").header.error, ERR_SEQUENCE_REUSED);
    service_get(fixture, key, value);
    assert_string_equal(value, "x");
    header.age_ms = COMMAND_AGE_MS_MAX + 1;
    assert_int_equal(service_append(fixture, &header, key, "x").header.error, ERR_SESSION_EXPIRED);
    header = (struct msg_request_header){.client_id = 5};
    assert_int_equal(service_append(fixture, &header, key, "x").header.error,
                     ERR_INVALID); /* no sequence */
    header = (struct msg_request_header){.client_id = 5, .sequence = 2, .acked_below = 3};
    assert_int_equal(service_append(fixture, &header, key, "x").header.error, ERR_INVALID);
}

static void test_kv_service_wrong_group_is_answered_with_the_route(void **state)
{
    struct service_fixture *fixture = *state;
    struct msg_request_header header = {.cluster_id = CLUSTER + 1};
    const char *key = key_in(3);
    assert_int_equal(service_put(fixture, &header, key, "a").header.error, ERR_WRONG_CLUSTER);
    header.cluster_id = 0;
    struct msg_write_response response = service_put(fixture, &header, key, "a");
    assert_int_equal(response.header.error, ERR_WRONG_GROUP);
    assert_true(response.header.has_route);
    assert_int_equal(response.header.route.config_number, 1);
    assert_int_equal(response.header.route.shard, 3);
    assert_int_equal(response.header.route.group_id, OTHER);
    assert_int_equal(response.header.route.address_count, 1);
    assert_string_equal(response.header.route.addresses[0], "group2:1");
    char value[64];
    assert_int_equal(service_get(fixture, key, value).header.error, ERR_WRONG_GROUP);
    /* A newer config that the group itself has not taken: the route is the newest known. */
    struct config *config = config_create(7, SHARDS);
    config->groups = mem_calloc(1, sizeof(*config->groups));
    config->group_count = 1;
    config->groups[0] = (struct config_group){.id = 9, .replica_count = 1};
    config->groups[0].replicas[0].id = 1;
    snprintf(config->groups[0].replicas[0].address, ADDRESS_BYTES_MAX, "nine:9");
    config->owners[3] = 9;
    kv_service_learn_config(fixture->service, config);
    config_free(config);
    response = service_put(fixture, &header, key, "a");
    assert_int_equal(response.header.route.config_number, 7);
    assert_int_equal(response.header.route.group_id, 9);
    assert_string_equal(response.header.route.addresses[0], "nine:9");
}

static void test_kv_service_limits_are_answered(void **state)
{
    struct service_fixture *fixture = *state;
    char *large = mem_calloc(1, KEY_BYTES_MAX + 2);
    memset(large, 'k', KEY_BYTES_MAX + 1);
    struct buf request = {0};
    /* The encoder would refuse such a key, so the bytes are made by hand: field 2, that many bytes. */
    put_u8(&request, 0x12);
    put_sized(&request, bytes_of(large, KEY_BYTES_MAX + 1));
    struct msg_write_response response = service_write(fixture, METHOD_KV_PUT, &request);
    assert_int_equal(response.header.error, ERR_TOO_LARGE);
    free(large);
    buf_deinit(&request);
}

/* Of each method of the tables: whether a replica knows it, and answers even what is no message. A
 * stream says that it was not called as one. */
static void test_replica_serves_its_methods_and_no_others(void **state)
{
    struct service_fixture *fixture = *state;
    static const struct {
        const char *name;
        int served_by;
    } methods[] = {
#define ROW(NAME, word, path, by, needs, whom) {METHOD_##NAME, by},
#define OPERATION_ROW(NAME, number, word, Method, access, arguments, level, others, help, more)    \
    {METHOD_KV_##NAME, METHOD_BY_REPLICAS},
        METHODS(ROW) OPERATIONS_ALL(OPERATION_ROW)};
    for (size_t i = 0; i < sizeof(methods) / sizeof(methods[0]); i++) {
        struct buf request = {0};
        struct buf reply = {0};
        buf_append(&request, "\xff\xff\xff", 3);
        int error = rpc_call_wait(fixture->channel, methods[i].name, &request, now_ns() + LIMIT_NS,
                                  &reply, NULL, 0);
        bool served = (methods[i].served_by & METHOD_BY_REPLICAS) != 0;
        bool stream = methods[i].name == METHOD_KV_BATCH || methods[i].name == METHOD_KV_WATCH ||
                      methods[i].name == METHOD_PEER_MESSAGES;
        bool right = !served  ? error == ERR_UNSUPPORTED
                     : stream ? error != ERR_UNSUPPORTED
                              : error == 0 && reply.size > 0;
        if (!right) {
            fail_msg("%s: %s", methods[i].name, err_text(error));
        }
        buf_deinit(&request);
        buf_deinit(&reply);
    }
}

/* An operation that a member takes for nothing must not get into the log. */
static void test_operations_wait_until_all_members_can_read_them(void **state)
{
    struct service_fixture *fixture = *state;
    assert_int_equal(service__check_level(fixture->service, NODE_LEVEL_V0_1), 0);
    assert_int_equal(service__check_level(fixture->service, NODE_LEVEL_NEWEST), 0);
    assert_int_equal(service__check_level(fixture->service, NODE_LEVEL_NEWEST + 1),
                     ERR_UNSUPPORTED);
}

static struct msg_status_response status_of(struct service_fixture *fixture,
                                            const struct msg_status_request *wanted)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_status_response response;
    msg_status_request_encode(wanted, &request);
    service_call(fixture, METHOD_ADMIN_STATUS, &request, &reply);
    assert_int_equal(msg_status_response_decode(buf_view(&reply), &response), 0);
    buf_deinit(&reply);
    return response;
}

static void test_kv_service_status_shows_shards_and_hash(void **state)
{
    struct service_fixture *fixture = *state;
    const struct msg_request_header header = {0};
    service_clock_freeze(); /* keys are counted exactly only within STATUS_SIZES_NS */
    assert_int_equal(service_put(fixture, &header, key_in(2), "a").header.error, 0);
    struct msg_status_response response =
        status_of(fixture, &(struct msg_status_request){.with_hash = true});
    assert_int_equal(response.header.error, 0);
    assert_string_equal(response.version, "test");
    assert_string_equal(response.role, "leader");
    assert_int_equal(response.config_number, 1);
    assert_int_equal(response.shard_count, SHARDS / 2);
    assert_int_equal(response.shards[1].shard, 2);
    assert_int_equal(response.shards[1].state, SHARD_SERVING);
    assert_int_equal(response.shards[1].keys, 1);
    assert_true(response.state_hash != 0);
    assert_true(response.state_hash_applied >= 3);
    msg_status_response_deinit(&response);
    response = status_of(fixture, &(struct msg_status_request){.cluster_id = CLUSTER + 1});
    assert_int_equal(response.header.error, ERR_WRONG_CLUSTER);
    msg_status_response_deinit(&response);
}

/* With values of megabytes every look at a shard is slow, and whoever asks for the status does not
 * wait for all of them. */
static void test_kv_service_status_estimates_what_takes_too_long(void **state)
{
    enum { ROWS = 200 };
    struct service_fixture *fixture = *state;
    const struct msg_request_header header = {0};
    for (uint32_t i = 0; i < 2 * ROWS; i++) {
        char key[64];
        char value[4000];
        snprintf(key, sizeof(key), "{%s}%u", key_in(i % 2 == 0 ? 2 : 4), (unsigned)i);
        uint64_t noise = i + 1;
        for (size_t j = 0; j < sizeof(value) - 1; j++) { /* nothing to be packed */
            noise = noise * 6364136223846793005u + 1442695040888963407u;
            value[j] = (char)(' ' + noise / 4294967296u % 90);
        }
        value[sizeof(value) - 1] = '\0';
        assert_int_equal(service_put(fixture, &header, key, value).header.error, 0);
    }
    assert_int_equal(fixture->store.ops->flush(fixture->store.store), 0);
    service_clock_freeze();
    atomic_store(&service_clock_step_ns, STATUS_SIZES_NS * 2 / 5); /* shards 0 and 2 are counted */
    struct msg_status_response response = status_of(fixture, &(struct msg_status_request){0});
    atomic_store(&service_clock_step_ns, 0);
    assert_int_equal(response.shard_count, 4);
    assert_int_equal(response.shards[0].keys, 0);
    assert_int_equal(response.shards[1].keys, ROWS);
    assert_in_range(response.shards[2].keys, ROWS / 2, ROWS * 2);
    assert_int_not_equal(response.shards[2].keys, ROWS); /* it was not counted */
    msg_status_response_deinit(&response);
}

/* ---- the source's side of moves ---- */

static struct msg_peer_move_response move_call(struct service_fixture *fixture, const char *method,
                                               const struct msg_peer_move_request *request)
{
    struct buf bytes = {0};
    struct buf reply = {0};
    struct msg_peer_move_response response;
    msg_peer_move_request_encode(request, &bytes);
    service_call(fixture, method, &bytes, &reply);
    assert_int_equal(msg_peer_move_response_decode(buf_view(&reply), &response), 0);
    buf_deinit(&reply);
    return response;
}

static void test_kv_service_move_verbs_are_fenced_and_answered(void **state)
{
    struct service_fixture *fixture = *state;
    const struct msg_request_header header = {.client_id = 6, .sequence = 1, .acked_below = 1};
    assert_int_equal(service_put(fixture, &header, key_in(0), "moving").header.error, 0);
    struct msg_peer_move_request move = {.cluster_id = CLUSTER,
                                         .shard = 0,
                                         .config_number = 2,
                                         .from_group = GROUP,
                                         .to_group = OTHER};
    assert_int_equal(move_call(fixture, METHOD_SHARD_MOVE_OPEN, &move).error, ERR_CONFIG_BEHIND);
    assert_int_equal(service_take_config(fixture, 2), 0);
    assert_int_equal(move_call(fixture, METHOD_SHARD_MOVE_OPEN, &move).error, 0);
    move.cluster_id++;
    assert_int_equal(move_call(fixture, METHOD_SHARD_MOVE_OPEN, &move).error, ERR_WRONG_CLUSTER);
    move.cluster_id--;
    move.from_group = 5;
    assert_int_equal(move_call(fixture, METHOD_SHARD_MOVE_DROP, &move).error, ERR_WRONG_GROUP);
    move.from_group = GROUP;
    move.to_group = 5;
    assert_int_equal(move_call(fixture, METHOD_SHARD_MOVE_DROP, &move).error, ERR_INVALID);
    move.to_group = OTHER;
    char value[64];
    assert_int_equal(service_get(fixture, key_in(0), value).header.error, ERR_WRONG_GROUP);
    /* Read: the row, its client's session, the counter. */
    struct buf bytes = {0};
    struct buf reply = {0};
    struct msg_peer_read_response read;
    msg_peer_read_request_encode(
        &(struct msg_peer_read_request){.move = move, .bytes_max = 1 << 20}, &bytes);
    service_call(fixture, METHOD_SHARD_MOVE_READ, &bytes, &reply);
    assert_int_equal(msg_peer_read_response_decode(buf_view(&reply), &read), 0);
    assert_int_equal(read.error, 0);
    assert_true(read.end);
    assert_true(bytes_equal(read.last_row, bytes_of_string("v")));
    assert_int_equal(read.rows_crc32c, crc32c_extend(0, read.rows.data, read.rows.size));
    buf_deinit(&reply);
    struct msg_peer_move_response totals = move_call(fixture, METHOD_SHARD_MOVE_TOTALS, &move);
    assert_int_equal(totals.error, 0);
    assert_int_equal(totals.rows, 3);
    struct msg_peer_move_response again = move_call(fixture, METHOD_SHARD_MOVE_TOTALS, &move);
    assert_int_equal(again.rows, 3);
    assert_int_equal(again.checksum, totals.checksum);
    struct msg_peer_move_response counted = move_call(fixture, METHOD_SHARD_MOVE_COUNT, &move);
    assert_int_equal(counted.rows, 3);
    assert_int_equal(counted.checksum, totals.checksum);
    assert_int_equal(move_call(fixture, METHOD_SHARD_MOVE_DROP, &move).error, 0);
    assert_int_equal(move_call(fixture, METHOD_SHARD_MOVE_DROP, &move).error, 0);
    assert_int_equal(move_call(fixture, METHOD_SHARD_MOVE_OPEN, &move).error, ERR_NOT_FOUND);
    buf_deinit(&bytes);
}

/* Of shard 0, which leaves, or 1, which comes. */
static uint32_t delays_of(struct service_fixture *fixture, uint32_t shard)
{
    struct msg_status_response response = status_of(fixture, &(struct msg_status_request){0});
    assert_int_equal(response.shards[shard].shard, shard);
    uint32_t delays = response.shards[shard].delays;
    msg_status_response_deinit(&response);
    return delays;
}

static void test_kv_service_status_tells_what_delays_a_move(void **state)
{
    struct service_fixture *fixture = *state;
    uint64_t end_ns = now_ns() + LIMIT_NS;
    struct msg_peer_move_request move = {.cluster_id = CLUSTER,
                                         .config_number = 2,
                                         .from_group = GROUP,
                                         .to_group = OTHER,
                                         .live = true};
    assert_int_equal(service_propose(fixture, &(struct kv_command){.kind = KV_COMMAND_TIME}), 0);
    assert_int_equal(call_with_ttl(fixture, METHOD_KV_PUT_TTL, key_in(0), 3600 * 1000, "a"), 0);
    assert_int_equal(service_take_config_as(fixture, 2, KV_COMMAND_CONFIG_ON), 0);
    assert_int_equal(delays_of(fixture, 0), 0);
    assert_int_equal(move_call(fixture, METHOD_SHARD_MOVE_OPEN, &move).error, ERR_BUSY);
    assert_int_equal(delays_of(fixture, 0), MSG_DELAY_UPGRADE);
    move.rows_end = true;
    assert_int_equal(move_call(fixture, METHOD_SHARD_MOVE_HAND_OVER, &move).error, ERR_BUSY);
    assert_int_equal(delays_of(fixture, 0), MSG_DELAY_UNCONFIRMED);
    while (move_call(fixture, METHOD_SHARD_MOVE_HAND_OVER, &move).error != 0) {
        assert_true(now_ns() < end_ns);
    }
    assert_int_equal(delays_of(fixture, 0), 0);

    kv_service_set_delay(fixture->service, 1, 1, MSG_DELAY_OUTRUN, true); /* of an earlier move */
    assert_int_equal(delays_of(fixture, 1), 0);
    node_set_room(fixture->node, NODE_ROOM_LITTLE);
    while (delays_of(fixture, 1) != MSG_DELAY_FULL) {
        assert_true(now_ns() < end_ns);
    }
    assert_int_equal(delays_of(fixture, 0), 0);
}

static bool hold_worker(void *context, bool stopping)
{
    (void)stopping;
    pthread_mutex_lock(context);
    pthread_mutex_unlock(context);
    return true;
}

/* What only asks whether a server is well does not wait behind those who read the disk. */
static void test_kv_service_status_without_sizes_waits_for_nobody(void **state)
{
    struct service_fixture *fixture = *state;
    const struct msg_request_header header = {0};
    assert_int_equal(service_put(fixture, &header, key_in(2), "a").header.error, 0);
    static pthread_mutex_t busy = PTHREAD_MUTEX_INITIALIZER; /* the job may look at it late */
    pthread_mutex_lock(&busy);
    assert_int_equal(worker_add(fixture->worker, hold_worker, &busy), 0);
    struct msg_status_response response =
        status_of(fixture, &(struct msg_status_request){.without_sizes = true});
    pthread_mutex_unlock(&busy);
    assert_int_equal(response.header.error, 0);
    assert_int_equal(response.shards[1].state, SHARD_SERVING);
    assert_int_equal(response.shards[1].keys, 0);
    msg_status_response_deinit(&response);
}

static void scanned(void *context, const struct rpc_result *result)
{
    waiter_add(context, result->error, result->reply);
}

/* Within an apply the rows of a shard that has moved away may be half gone, while all still say
 * that it is served. */
static void test_kv_service_scan_waits_for_an_apply_to_tell(void **state)
{
    struct service_fixture *fixture = *state;
    const struct timespec not_then = {.tv_nsec = 100 * (long)NS_PER_MS};
    struct buf request = {0};
    msg_scan_request_encode(
        &(struct msg_scan_request){.header = {.cluster_id = CLUSTER}, .shard = 2}, &request);
    waiter_reset(&fixture->waiter);
    kv__apply_lock(fixture->machine);
    assert_int_equal(rpc_call_start(fixture->channel, METHOD_KV_SCAN, &request, now_ns() + LIMIT_NS,
                                    scanned, &fixture->waiter, NULL),
                     0);
    nanosleep(&not_then, NULL);
    pthread_mutex_lock(&fixture->waiter.mutex);
    uint32_t count = fixture->waiter.count;
    pthread_mutex_unlock(&fixture->waiter.mutex);
    kv__apply_unlock(fixture->machine);
    assert_int_equal(count, 0);
    waiter_wait(&fixture->waiter, 1);
    assert_int_equal(fixture->waiter.error, 0);
}

static void *check_ownership(void *context)
{
    struct service_fixture *fixture = context;
    uint64_t number = 0;
    waiter_add(&fixture->waiter, kv_machine_serves(fixture->machine, 2, &number),
               (struct bytes){0});
    return NULL;
}

/* A scan checks ownership after it has read its rows. An apply may have started by then. */
static void test_kv_service_ownership_check_waits_for_apply(void **state)
{
    struct service_fixture *fixture = *state;
    pthread_t thread;
    waiter_reset(&fixture->waiter);
    kv__apply_lock(fixture->machine);
    assert_int_equal(pthread_create(&thread, NULL, check_ownership, fixture), 0);
    nanosleep(&(struct timespec){.tv_nsec = 100 * (long)NS_PER_MS}, NULL);
    pthread_mutex_lock(&fixture->waiter.mutex);
    uint32_t count = fixture->waiter.count;
    pthread_mutex_unlock(&fixture->waiter.mutex);
    kv__apply_unlock(fixture->machine);
    assert_int_equal(pthread_join(thread, NULL), 0);
    assert_int_equal(count, 0);
    assert_int_equal(fixture->waiter.error, 0);
}

/* A program that begins with a scan may know only a config that is newer than the move. */
static void test_kv_service_scan_tells_who_serves_a_shard_until_it_is_here(void **state)
{
    struct service_fixture *fixture = *state;
    struct msg_scan_request scan = {
        .header.cluster_id = CLUSTER, .shard = 1, .rows_max = 5, .bytes_max = 100};
    struct msg_scan_response response;
    struct buf request = {0};
    struct buf reply = {0};
    assert_int_equal(service_take_config(fixture, 2), 0);
    msg_scan_request_encode(&scan, &request);
    service_call(fixture, METHOD_KV_SCAN, &request, &reply);
    assert_int_equal(msg_scan_response_decode(buf_view(&reply), &response), 0);
    assert_int_equal(response.header.error, ERR_SHARD_MOVING);
    assert_true(response.header.has_route);
    assert_int_equal(response.header.route.config_number, 0);
    assert_int_equal(response.header.route.group_id, OTHER);
    assert_int_equal(response.header.route.address_count, 1);
    msg_scan_response_deinit(&response);
    buf_deinit(&reply);
}

/* ---- ranges ---- */

/* What stands behind the tag of each key, with blanks between, and a dot when there is more. */
static const char *scan_range(struct service_fixture *fixture, const char *tag,
                              const struct msg_scan_request *range)
{
    static char text[128];
    struct msg_scan_request scan = *range;
    struct msg_scan_response response;
    struct buf request = {0};
    struct buf reply = {0};
    scan.header.cluster_id = CLUSTER;
    scan.shard = shard_of_key(bytes_of_string(tag), SHARDS);
    msg_scan_request_encode(&scan, &request);
    service_call(fixture, METHOD_KV_SCAN, &request, &reply);
    assert_int_equal(msg_scan_response_decode(buf_view(&reply), &response), 0);
    assert_int_equal(response.header.error, 0);
    assert_true(response.ranged);
    text[0] = '\0';
    for (uint32_t i = 0; i < response.row_count; i++) {
        size_t used = strlen(text);
        struct bytes key = response.rows[i].key;
        assert_true(bytes_has_prefix(key, bytes_of_string(tag)));
        snprintf(text + used, sizeof(text) - used, "%s%.*s", used == 0 ? "" : " ",
                 (int)(key.size - strlen(tag)), (const char *)key.data + strlen(tag));
    }
    strcat(text, response.end ? "" : ".");
    msg_scan_response_deinit(&response);
    buf_deinit(&reply);
    return text;
}

static void test_kv_service_scan_keeps_to_its_range_up_and_down(void **state)
{
    struct service_fixture *fixture = *state;
    const struct msg_request_header header = {0};
    char tag[32];
    char key[64];
    snprintf(tag, sizeof(tag), "{%s}", key_in(2));
    static const char *const keys[] = {"a", "b", "ba", "b\xff", "b\xff\xff", "c"};
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        snprintf(key, sizeof(key), "%s%s", tag, keys[i]);
        assert_int_equal(service_put(fixture, &header, key, "v").header.error, 0);
    }
#define KEY(text) bytes_of_string((snprintf(key, sizeof(key), "%s%s", tag, text), key))
#define EXPECT(expected, ...)                                                                      \
    assert_string_equal(scan_range(fixture, tag, &(struct msg_scan_request){__VA_ARGS__}), expected)
    EXPECT("a b ba b\xff b\xff\xff c", .shard = 0);
    EXPECT("c b\xff\xff b\xff ba b a", .backward = true);
    EXPECT("a b", .before_key = KEY("ba"));
    EXPECT("b a", .before_key = KEY("ba"), .backward = true);
    EXPECT("c b\xff\xff b\xff", .after_key = KEY("ba"), .backward = true);
    EXPECT("b ba b\xff b\xff\xff", .prefix = KEY("b"));
    EXPECT("b\xff\xff b\xff ba b", .prefix = KEY("b"), .backward = true);
    EXPECT("b\xff b\xff\xff", .prefix = KEY("b\xff"));
    EXPECT("b\xff\xff b\xff.", .prefix = KEY("b"), .backward = true, .rows_max = 2);
    EXPECT("a.", .rows_max = 1);
    EXPECT("", .prefix = KEY("x"));
    EXPECT("", .prefix = bytes_of("\xff\xff", 2)); /* behind all that there is */
    EXPECT("", .after_key = KEY("c"), .before_key = bytes_of_string("!"));
    EXPECT("", .after_key = KEY("c"), .before_key = bytes_of_string("!"), .backward = true);
#undef EXPECT
#undef KEY
}

/* ---- what a reader can compare its rows with ---- */

static void scan_all(struct service_fixture *fixture, struct msg_scan_response *response,
                     struct buf *reply)
{
    struct buf request = {0};
    msg_scan_request_encode(
        &(struct msg_scan_request){.header = {.cluster_id = CLUSTER}, .shard = 2}, &request);
    buf_clear(reply);
    service_call(fixture, METHOD_KV_SCAN, &request, reply);
    assert_int_equal(msg_scan_response_decode(buf_view(reply), response), 0);
    assert_int_equal(response->header.error, 0);
    assert_true(response->end);
}

static bool scrub_has_ended(struct service_fixture *fixture)
{
    struct kv_table *table = kv_machine_table(fixture->machine);
    bool ended = table->scrub.finished_ms != 0 && !table->scrub.running;
    kv_table_unref(table);
    return ended;
}

static void scrub(struct service_fixture *fixture)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_admin_response response;
    msg_scrub_request_encode(&(struct msg_scrub_request){.cluster_id = CLUSTER}, &request);
    service_call(fixture, METHOD_ADMIN_SCRUB, &request, &reply);
    assert_int_equal(msg_admin_response_decode(buf_view(&reply), &response), 0);
    assert_int_equal(response.header.error, 0);
    buf_deinit(&reply);
    uint64_t end_ns = now_ns() + LIMIT_NS;
    while (!scrub_has_ended(fixture) && now_ns() < end_ns) {
        scrubber_wake(
            fixture->scrubber); /* the fixture's machine tells nobody that its table changed */
        nanosleep(&(struct timespec){0, 2000000}, NULL); /* between looks, with a deadline */
    }
    assert_true(scrub_has_ended(fixture));
}

static void test_kv_service_scan_tells_what_the_replicas_agreed_upon(void **state)
{
    struct service_fixture *fixture = *state;
    struct msg_scan_response response;
    struct buf reply = {0};
    char first[32];
    snprintf(first, sizeof(first), "%s", key_in(2));
    struct msg_request_header header = {.cluster_id = CLUSTER};
    uint64_t version = service_put(fixture, &header, first, "one").version;
    scan_all(fixture, &response, &reply);
    assert_int_equal(response.shard_version, version);
    assert_int_equal(response.agreed.version, 0);
    msg_scan_response_deinit(&response);
    scrub(fixture);
    scan_all(fixture, &response, &reply);
    assert_int_equal(response.shard_version, version);
    assert_int_equal(response.agreed.version, version);
    assert_int_equal(response.agreed.rows, 1);
    assert_int_equal(response.agreed.bytes, strlen(first) + 3);
    assert_int_equal(
        response.agreed.checksum,
        row_sum(response.rows[0].key, response.rows[0].version, response.rows[0].value));
    msg_scan_response_deinit(&response);
    version = service_put(fixture, &header, first, "two").version;
    scan_all(fixture, &response, &reply);
    assert_int_equal(response.shard_version, version);
    assert_true(response.agreed.version <
                version); /* of another moment: says nothing about this one */
    msg_scan_response_deinit(&response);
    buf_deinit(&reply);
}

static struct msg_hold_response hold(struct service_fixture *fixture, uint32_t shard,
                                     uint64_t moment, bool release)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_hold_response response;
    msg_hold_request_encode(&(struct msg_hold_request){.header = {.cluster_id = CLUSTER},
                                                       .shard = shard,
                                                       .moment = moment,
                                                       .release = release},
                            &request);
    service_call(fixture, METHOD_KV_HOLD, &request, &reply);
    assert_int_equal(msg_hold_response_decode(buf_view(&reply), &response), 0);
    buf_deinit(&reply);
    return response;
}

/* Of the shard at that moment: the error, and the first row's value. */
static int scan_held(struct service_fixture *fixture, uint64_t moment, uint64_t known_version,
                     char value[64])
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_scan_response response;
    msg_scan_request_encode(
        &(struct msg_scan_request){.shard = 2, .moment = moment, .known_version = known_version},
        &request);
    service_call(fixture, METHOD_KV_SCAN, &request, &reply);
    assert_int_equal(msg_scan_response_decode(buf_view(&reply), &response), 0);
    if (response.row_count > 0) {
        snprintf(value, 64, "%.*s", (int)response.rows[0].value.size,
                 (const char *)response.rows[0].value.data);
    }
    int error = response.header.error;
    msg_scan_response_deinit(&response);
    buf_deinit(&reply);
    return error;
}

static void test_kv_service_moment_is_held_counted_and_let_go(void **state)
{
    struct service_fixture *fixture = *state;
    const struct msg_request_header header = {.cluster_id = CLUSTER};
    char key[32];
    char value[64] = "";
    snprintf(key, sizeof(key), "%s", key_in(2));
    uint64_t version = service_put(fixture, &header, key, "one").version;
    struct msg_hold_response held = hold(fixture, 2, 0, false);
    assert_int_equal(held.header.error, 0);
    assert_int_equal(service_put(fixture, &header, key, "another").header.error, 0);
    struct msg_hold_response counted = hold(fixture, 2, held.moment, false);
    assert_int_equal(counted.header.error, 0);
    assert_int_equal(counted.rows.version, version);
    assert_int_equal(counted.rows.rows, 1);
    assert_int_equal(counted.rows.bytes, strlen(key) + 3);
    assert_int_equal(counted.rows.checksum,
                     row_sum(bytes_of_string(key), version, bytes_of_string("one")));
    assert_int_equal(scan_held(fixture, held.moment, 0, value), 0); /* counting did not end it */
    assert_string_equal(value, "one");
    assert_int_equal(scan_held(fixture, held.moment, version - 1, value), 0);
    assert_string_equal(value, "one");
    assert_int_equal(scan_held(fixture, held.moment, version, value),
                     0); /* the row, not its value */
    assert_string_equal(value, "");
    assert_int_equal(hold(fixture, 2, held.moment, true).header.error, 0);
    assert_int_equal(scan_held(fixture, held.moment, 0, value), ERR_NOT_FOUND);
    assert_int_equal(hold(fixture, 2, held.moment, false).header.error, ERR_NOT_FOUND);
    assert_int_equal(hold(fixture, 2, 0, true).header.error, ERR_INVALID);
    held = hold(fixture, 3, 0, false);
    assert_int_equal(held.header.error, ERR_WRONG_GROUP);
    assert_int_equal(held.header.route.group_id, OTHER);
}

static bool is_told_strain(struct service_fixture *fixture, uint64_t moment)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_scan_response response;
    msg_scan_request_encode(&(struct msg_scan_request){.shard = 2, .moment = moment}, &request);
    service_call(fixture, METHOD_KV_SCAN, &request, &reply);
    assert_int_equal(msg_scan_response_decode(buf_view(&reply), &response), 0);
    assert_int_equal(response.header.error, 0);
    bool strained = response.strained;
    msg_scan_response_deinit(&response);
    buf_deinit(&reply);
    return strained;
}

static void test_kv_service_who_reads_a_moment_is_told_that_programs_wait(void **state)
{
    struct service_fixture *fixture = *state;
    uint64_t moment = hold(fixture, 2, 0, false).moment;
    assert_false(is_told_strain(fixture, moment));
    pthread_mutex_lock(&fixture->service->mutex);
    fixture->service->strain = (struct strain){.looked_ns = UINT64_MAX / 2, .slowed = true};
    pthread_mutex_unlock(&fixture->service->mutex);
    assert_true(is_told_strain(fixture, moment));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVICE_TEST(test_kv_service_unary_methods_do_what_they_say),
        SERVICE_TEST(test_kv_service_transaction_is_as_the_protocol_says),
        SERVICE_TEST(test_kv_service_key_that_has_expired_is_gone_for_who_asks),
        SERVICE_TEST(test_kv_service_repeated_command_is_executed_once),
        SERVICE_TEST(test_kv_service_wrong_group_is_answered_with_the_route),
        SERVICE_TEST(test_kv_service_limits_are_answered),
        SERVICE_TEST(test_replica_serves_its_methods_and_no_others),
        SERVICE_TEST(test_operations_wait_until_all_members_can_read_them),
        SERVICE_TEST(test_kv_service_status_shows_shards_and_hash),
        SERVICE_TEST(test_kv_service_status_estimates_what_takes_too_long),
        SERVICE_TEST(test_kv_service_scan_tells_who_serves_a_shard_until_it_is_here),
        SERVICE_TEST(test_kv_service_status_tells_what_delays_a_move),
        SERVICE_TEST(test_kv_service_move_verbs_are_fenced_and_answered),
        SERVICE_TEST(test_kv_service_status_without_sizes_waits_for_nobody),
        SERVICE_TEST(test_kv_service_scan_waits_for_an_apply_to_tell),
        SERVICE_TEST(test_kv_service_ownership_check_waits_for_apply),
        SERVICE_TEST(test_kv_service_scan_keeps_to_its_range_up_and_down),
        SERVICE_TEST(test_kv_service_scan_tells_what_the_replicas_agreed_upon),
        SERVICE_TEST(test_kv_service_moment_is_held_counted_and_let_go),
        SERVICE_TEST(test_kv_service_who_reads_a_moment_is_told_that_programs_wait),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
