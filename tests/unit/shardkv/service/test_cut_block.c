/* The leader completes the blocks that the state machine cuts (shardkv/service/limits/cut_block.h). */
#include "unit/shardkv/service/kv_service_fixture.h"

#include "proto/methods.h"
#include "shardkv/service/limits/cut_block.h"

#include <stdlib.h>
#include <string.h>

enum { LARGE = 3 * 1024 * 1024, OPS = 10, BLOCKS = 6 };

static void put_touches(struct buf *block, uint64_t client_id)
{
    block_put_header(block, &(struct block_header){.client_id = client_id, .count = OPS});
    for (uint64_t i = 1; i <= OPS; i++) {
        block_put_op(block, &(struct op){.kind = OP_TOUCH,
                                         .sequence = i,
                                         .shard = 2,
                                         .key = bytes_of_string(key_in(2)),
                                         .ttl_ms = (client_id * OPS + i) * 1000000});
    }
}

static void read_results(struct bytes results, struct op_result out[OPS])
{
    struct reader reader;
    uint32_t count = 0;
    assert_int_equal(results_open(results, &reader, &count), 0);
    assert_int_equal(count, OPS);
    for (uint32_t i = 0; i < OPS; i++) {
        assert_int_equal(results_next(&reader, OP_PUT, &out[i]), 0);
    }
    assert_true(reader_done(&reader));
}

static bool answered(void *context, struct rpc_stream *stream, struct bytes message,
                     struct blob *owner)
{
    (void)stream;
    (void)owner;
    struct msg_batch_response response = {0};
    struct op_result results[OPS];
    assert_int_equal(msg_batch_response_decode(message, &response), 0);
    read_results(response.results, results);
    for (uint32_t i = 0; i < OPS; i++) {
        assert_int_equal(results[i].error, 0);
        assert_true(i == 0 || results[i].version > results[i - 1].version);
    }
    msg_batch_response_deinit(&response);
    waiter_add(context, 0, BYTES_EMPTY);
    return true;
}

static void closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)stream;
    (void)text;
    waiter_add(context, error, BYTES_EMPTY);
}

static void test_cut_blocks_run_once_and_in_order(void **state)
{
    struct service_fixture *fixture = *state;
    char *value = memset(mem_calloc(1, LARGE + 1), 'v', LARGE);
    uint64_t version =
        service_put(fixture, &(struct msg_request_header){0}, key_in(2), value).version;
    free(value);
    const struct state_machine sm = kv_machine_ops(fixture->machine);
    uint64_t index = sm.ops->applied(sm.sm).index;
    const struct rpc_stream_events events = {.message = answered, .closed = closed};
    struct rpc_stream *stream = NULL;
    waiter_reset(&fixture->waiter);
    assert_int_equal(rpc_stream_open(fixture->channel, METHOD_KV_BATCH, &events, &fixture->waiter,
                                     LARGE, &stream),
                     0);
    for (uint64_t i = 0; i < BLOCKS; i++) {
        struct buf block = {0};
        struct buf message = {0};
        put_touches(&block, 1 + i / 2); /* each is sent twice */
        msg_batch_request_encode(
            &(struct msg_batch_request){.batch_id = i + 1, .operations = buf_view(&block)},
            &message);
        assert_int_equal(rpc_stream_send(stream, &message), 0);
        buf_deinit(&block);
    }
    waiter_wait(&fixture->waiter, BLOCKS);
    rpc_stream_cancel(stream);
    waiter_wait(&fixture->waiter, BLOCKS + 1);
    rpc_stream_unref(stream);
    assert_int_equal(kv_machine_shard_version(fixture->machine, 2), version + BLOCKS / 2 * OPS);
    assert_true(sm.ops->applied(sm.sm).index >= index + 4);
}

static void test_failure_keeps_done_unknown_and_not_done_apart(void **state)
{
    (void)state;
    const uint8_t one_done[] = {KV_RESULT_CUT, OPS, 0, 7};
    struct buf block = {0};
    struct block_reader reader;
    struct op_result results[OPS];
    put_touches(&block, 1);
    struct cut_block *cut = cut_block_create(buf_view(&block), 100);
    assert_false(cut_block_add(cut, bytes_of(one_done, sizeof(one_done))));
    struct blob *part = cut_block_next_part(cut, 150);
    assert_int_equal(block_open(blob_view(part), &reader), 0);
    assert_int_equal(reader.header.age_ms, 50);
    cut_block_fail(cut, ERR_LEADER_LOST);
    read_results(bytes_of(cut->answer.data + 1, cut->answer.size - 1), results);
    assert_int_equal(results[0].version, 7);
    for (uint32_t i = 1; i < OPS; i++) {
        assert_int_equal(results[i].error, i <= reader.header.count ? ERR_LEADER_LOST : ERR_BUSY);
    }
    blob_unref(part);
    cut_block_destroy(cut);
    buf_deinit(&block);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVICE_TEST(test_cut_blocks_run_once_and_in_order),
        cmocka_unit_test(test_failure_keeps_done_unknown_and_not_done_apart),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
