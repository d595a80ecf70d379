/* The settler, against a scripted leader. */
#include "support/kv_fixture.h"

#include "base/assert.h"
#include "base/clock.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"
#include "shardkv/move/txn_settler.h"

#include <semaphore.h>
#include <stdatomic.h>
#include <stdio.h>
#include <time.h>

enum {
    COMMITTED_COUNT = 40, /* more than the settler's slots */
    ABORTED_ID = COMMITTED_COUNT + 1,
    LIMIT_S = 20,
};

static atomic_uint refusals;
static atomic_bool canceled;

/* Refuses every FINISH, like a leader whose journal lags. */
static void handle_part(void *context, struct rpc_call *call, struct bytes request,
                        struct blob *owner)
{
    (void)context;
    (void)owner;
    struct msg_put_request put;
    struct txn_part part;
    ASSERT(msg_put_request_decode(request, &put) == 0);
    ASSERT(txn_part_read(put.value, &part) == 0);
    struct msg_write_response response = {0};
    if (part.verb == TXN_ASK) {
        response.version = part.id.part[0] == ABORTED_ID ? TXN_ABORTED : TXN_COMMITTED;
    } else if (part.verb == TXN_FINISH) {
        refusals++;
        msg_response_header_set(&response.header, ERR_BUSY, NULL);
    } else if (part.verb == TXN_CANCEL) {
        canceled = true;
    }
    struct buf reply = {0};
    msg_write_response_encode(&response, &reply);
    rpc_call_reply(call, &reply);
    buf_deinit(&reply);
}

/* The aborted transaction is in shard 1, so the settler reaches it after all others. */
static void prepare(struct kv_single *single, uint32_t id)
{
    char key[16];
    (void)snprintf(key, sizeof(key), "{%s}%u", id == ABORTED_ID ? "a" : "d", id);
    struct buf steps = {0};
    struct buf part = {0};
    txn_put(&steps, &(struct txn_step){.kind = TXN_DELETE, .key = KEY(key)}, 1);
    txn_part_put(&part, &(struct txn_part){.verb = TXN_PREPARE,
                                           .large = true,
                                           .id = {{id, id}},
                                           .home = KEY(id == ABORTED_ID ? "{d}" : "{a}"),
                                           .steps = buf_view(&steps)});
    const struct op op = {.kind = OP_TXN_PART,
                          .shard = shard_of_key(KEY(key), 2),
                          .sequence = id,
                          .key = KEY(key),
                          .value = buf_view(&part),
                          .options = txn_op_options(OP_TXN_PART, buf_view(&part))};
    assert_int_equal(op.shard, id == ABORTED_ID);
    assert_int_equal(kv_single_op(single, 1, &op).error, 0);
    buf_deinit(&part);
    buf_deinit(&steps);
}

static void wake(void *context)
{
    ASSERT(sem_post(context) == 0);
}

static void test_refused_finishes_do_not_delay_other_transactions(void **state)
{
    (void)state;
    const uint64_t owners[] = {1, 1};
    const uint64_t sources[] = {0, 0};
    struct kv_single single = {0};
    kv_single_open(&single, 1);
    assert_int_equal(kv_single_config(&single, 1, 2, owners, sources), 0);
    for (uint32_t id = 1; id <= ABORTED_ID; id++) {
        prepare(&single, id);
    }

    const struct rpc_options rpc_options = rpc_options_default();
    const struct rpc_server_options server_options = rpc_server_options_default("127.0.0.1:0");
    struct rpc *rpc = NULL;
    struct rpc_server *server = NULL;
    assert_int_equal(rpc_create(&rpc_options, &rpc), 0);
    assert_int_equal(rpc_server_create(rpc, &server_options, &server), 0);
    assert_int_equal(rpc_server_add_unary(server, METHOD_KV_TXN_PART, handle_part, NULL), 0);
    assert_int_equal(rpc_server_start(server), 0);
    struct config *config = test_config(1, 2, owners, sources);
    config->groups[0].replica_count = 1;
    (void)snprintf(config->groups[0].replicas[0].address, ADDRESS_BYTES_MAX, "127.0.0.1:%u",
                   rpc_server_port(server));

    sem_t woken;
    assert_int_equal(sem_init(&woken, 0, 0), 0);
    struct txn_settler *settler = txn_settler_create(&(struct txn_settler_options){
        .clock = clock_system(), .rpc = rpc, .wake = wake, .context = &woken});
    /* The settler's time is frozen after the test's deadline, so no timeout frees a slot. */
    const uint64_t now_ns = clock_now_ns(clock_system()) + LIMIT_S * NS_PER_S;
    const struct timespec deadline = {.tv_sec = time(NULL) + LIMIT_S};
    do {
        (void)txn_settler_tick(settler, single.replica.machine, config,
                               single.log.time_ms + TXN_OWNER_MS_MAX, now_ns);
    } while (!canceled && sem_timedwait(&woken, &deadline) == 0);

    txn_settler_destroy(settler);
    rpc_server_shutdown(server, 0);
    rpc_server_destroy(server);
    rpc_destroy(rpc);
    sem_destroy(&woken);
    config_free(config);
    kv_single_close(&single);
    assert_true(canceled);
    assert_true(refusals > 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_refused_finishes_do_not_delay_other_transactions),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
