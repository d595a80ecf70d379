/* The client's side of a large transaction, against a scripted leader. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/assert.h"
#include "client/shardkv.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include "support/fake_cluster.h"

#include <time.h>

enum {
    TIMEOUT_MS = 60000,
    VERSION = 77,
    /* Together they outlast the timeout of one FINISH, which expires during a refusal. */
    REFUSALS = 14,
    REFUSAL_MS = 400,
};

static uint32_t refusals;

static void refuse_finish_slowly(const struct op *op, struct op_result *result)
{
    struct txn_part part;
    ASSERT(txn_part_of(op, &part) == 0);
    if (part.verb == TXN_FINISH && refusals < REFUSALS) {
        refusals++;
        (void)nanosleep(&(struct timespec){.tv_nsec = REFUSAL_MS * (long)NS_PER_MS}, NULL);
        *result = (struct op_result){.error = ERR_BUSY, .version = RESULT_LOCKED};
    } else if (part.verb == TXN_FINISH) {
        result->version = VERSION;
    }
}

static void test_commit_waits_while_the_leader_refuses_finish(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_cluster_create(cluster_id_of_name("test"));
    cluster->execute = refuse_finish_slowly;
    struct fake_server *leader = fake_server_start(cluster, FAKE_LEADER);
    fake_config_push(cluster, leader, NULL);
    const struct skv_options options = {
        .controllers = leader->address, .cluster = "test", .open_timeout_ms = TIMEOUT_MS};
    struct skv_client *client = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    assert_int_equal(skv_open(&options, &client, why, sizeof(why)), SKV_OK);

    static struct skv_step steps[TXN_STEPS_MAX + 1];
    for (size_t i = 0; i <= TXN_STEPS_MAX; i++) {
        steps[i] = (struct skv_step){.kind = SKV_THEN_DELETE, .key = "k", .key_size = 1};
    }
    struct skv_result result;
    int code = skv_txn(client, steps, TXN_STEPS_MAX + 1, sizeof(steps[0]), TIMEOUT_MS, &result);
    skv_close(client);
    fake_cluster_destroy(cluster);
    assert_int_equal(code, SKV_OK);
    assert_int_equal(result.outcome, SKV_DONE);
    assert_int_equal(result.version, VERSION);
    assert_int_equal(refusals, REFUSALS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_commit_waits_while_the_leader_refuses_finish),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
