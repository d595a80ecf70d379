/* Who may write the gateways' rows before the upgrade from 0.4.0 is finalized. */
#include "support/keywords.h"
#include "unit/shardkv/service/kv_service_fixture.h"

#include "proto/command.h"
#include "proto/methods.h"
#include "proto/node_level.h"
#include "proto/shard_hash.h"

#include <stdio.h>

/* NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp): the linker's --wrap needs this name. */
uint32_t __wrap_node_members_level(struct node *node);
uint32_t __wrap_node_members_level(struct node *node)
{
    (void)node;
    return NODE_LEVEL_V0_4;
}
/* NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp) */

/* The key of a Redis row in a shard of this group. */
static const char *redis_key(void)
{
    static char key[32];
    unsigned number = 0;
    do {
        (void)snprintf(key, sizeof(key), "redis:0:%u", number++);
    } while (shard_of_key(bytes_of_string(key), SHARDS) % 2 != 0);
    return key;
}

/* Returns the header, with the result of the put as its error. */
static struct msg_response_header put_in_batch(struct service_fixture *fixture,
                                               uint64_t map_version)
{
    struct buf block = {};
    struct buf request = {};
    struct buf reply = {};
    block_put_header(&block, &(struct block_header){.count = 1});
    struct bytes key = bytes_of_string(redis_key());
    block_put_op(&block,
                 &(struct op){.kind = OP_PUT, .shard = shard_of_key(key, SHARDS), .key = key});
    msg_batch_request_encode(
        &(struct msg_batch_request){.map_version = map_version, .operations = buf_view(&block)},
        &request);
    service_call(fixture, METHOD_KV_BATCH, &request, &reply);
    struct msg_batch_response response;
    struct reader results;
    struct op_result result;
    uint32_t count = 0;
    assert_int_equal(msg_batch_response_decode(buf_view(&reply), &response), 0);
    assert_int_equal(response.header.error, 0);
    assert_int_equal(results_open(response.results, &results, &count), 0);
    assert_int_equal(results_next(&results, OP_PUT, &result), 0);
    response.header.error = result.error;
    msg_batch_response_deinit(&response);
    buf_deinit(&block);
    buf_deinit(&request);
    buf_deinit(&reply);
    return response.header;
}

static void test_gateway_of_0_4_writes_its_rows(void **state)
{
    char value[64];
    assert_int_equal(put_in_batch(*state, SHARD_MAP_FIRST_VERSION).error, 0);
    assert_int_equal(service_get(*state, redis_key(), value).header.error, 0);
}

/* Its commits follow another protocol, and would corrupt those of a newer gateway. */
static void test_gateway_of_0_3_is_refused(void **state)
{
    char value[64];
    struct msg_response_header header = put_in_batch(*state, 0);
    assert_int_equal(header.error, ERR_DENIED);
    assert_keywords(header.message, "gateway & upgrade");
    header = service_put(*state, &(struct msg_request_header){}, redis_key(), "x").header;
    assert_int_equal(header.error, ERR_DENIED);
    assert_int_equal(service_get(*state, redis_key(), value).header.error, ERR_NOT_FOUND);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVICE_TEST(test_gateway_of_0_4_writes_its_rows),
        SERVICE_TEST(test_gateway_of_0_3_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
