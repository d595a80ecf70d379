/* Acquiring a lock while the leader refuses a write, or loses its answer. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/assert.h"
#include "base/threads/semaphore.h"
#include "client/shardkv.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include "support/fake_cluster.h"

enum { TIMEOUT_MS = 60000, CLAIM = 1, CONFIRM = 2 };

enum effect {
    REFUSED,
    EXECUTED,
    EXPIRED,  /* the key has expired before the write */
    RELEASED, /* the caller releases the lock while the write is in flight */
};

struct script {
    uint32_t write; /* which one gets `error` */
    enum effect effect;
    int error;
    int code;
    uint64_t token;
};

static const struct script scripts[] = {
    {CLAIM, REFUSED, ERR_DENIED, SKV_DENIED, 0},
    {CLAIM, REFUSED, ERR_SESSION_EXPIRED, SKV_OK, 1},
    {CLAIM, EXECUTED, ERR_SESSION_EXPIRED, SKV_OK, 1},
    {CONFIRM, REFUSED, ERR_DENIED, SKV_DENIED, 0},
    {CONFIRM, EXECUTED, ERR_SESSION_EXPIRED, SKV_OK, 1},
    {CLAIM, RELEASED, 0, SKV_CANCELED, 0},
    {CONFIRM, RELEASED, 0, SKV_CANCELED, 0},
    {CONFIRM, EXPIRED, ERR_VERSION_MISMATCH, SKV_OK, 2},
};

static struct leader {
    const struct script *script;
    uint32_t writes;
    uint64_t last_version;
    uint64_t version; /* of the lock's key; 0: it is absent */
    struct buf value;
    sem_t arrived, released;
} leader;

static void run_txn(struct bytes packed, struct op_result *result)
{
    static struct txn_step steps[TXN_STEPS_MAX];
    uint32_t count = 0;
    ASSERT(txn_read(packed, steps, &count) == 0);
    bool holds = steps[0].kind == TXN_IF_VERSION
                     ? steps[0].version == leader.version
                     : leader.version != 0 && bytes_equal(steps[0].value, buf_view(&leader.value));
    if (!holds) {
        result->error = ERR_VERSION_MISMATCH;
        return;
    }
    buf_clear(&leader.value);
    buf_append_bytes(&leader.value, steps[1].value);
    leader.version = steps[1].kind == TXN_DELETE ? 0 : ++leader.last_version;
    result->version = leader.version;
}

static void execute(const struct op *op, struct op_result *result)
{
    if (op->kind == OP_GET) {
        bool exists = leader.version != 0 && bytes_equal(op->key, bytes_of_string("job.lock"));
        *result = !exists ? (struct op_result){.error = ERR_NOT_FOUND}
                          : (struct op_result){.version = leader.version,
                                               .value = buf_view(&leader.value)};
        return;
    }
    bool fails = ++leader.writes == leader.script->write;
    if (fails && leader.script->effect == RELEASED) {
        (void)sem_post(&leader.arrived);
        ASSERT(semaphore_wait_for(&leader.released, TIMEOUT_MS * NS_PER_MS));
        fails = false;
    }
    if (!fails || leader.script->effect == EXECUTED) {
        run_txn(op->value, result);
    } else if (leader.script->effect == EXPIRED) {
        leader.version = 0;
    }
    if (fails) {
        *result = (struct op_result){.error = leader.script->error};
    }
}

static int acquire(struct skv_client *client, struct skv_lock **out)
{
    const struct skv_lock_options options = {.size = sizeof(options),
                                             .name = "job",
                                             .name_size = 3,
                                             .ttl_ms = 10 * TIMEOUT_MS,
                                             .wait_ms = TIMEOUT_MS};
    if (leader.script->effect != RELEASED) {
        return skv_lock_acquire(client, &options, out, NULL, 0);
    }
    struct skv_lock *lock = NULL;
    assert_int_equal(skv_lock_start(client, &options, &lock, NULL, 0), SKV_OK);
    assert_true(semaphore_wait_for(&leader.arrived, TIMEOUT_MS * NS_PER_MS));
    assert_int_equal(skv_lock_release(lock, 0), SKV_TIMEOUT);
    (void)sem_post(&leader.released);
    assert_int_equal(skv_lock_release(lock, SKV_WAIT_FOREVER), SKV_OK);
    assert_int_equal(skv_lock_remaining_ms(lock), 0);
    int code = skv_lock_wait(lock, 0, NULL, 0);
    skv_lock_close(lock);
    return code;
}

static void run_script(const struct script *script)
{
    leader = (struct leader){.script = script};
    assert_int_equal(sem_init(&leader.arrived, 0, 0), 0);
    assert_int_equal(sem_init(&leader.released, 0, 0), 0);
    struct fake_cluster *cluster = fake_cluster_create(cluster_id_of_name("test"));
    cluster->execute = execute;
    struct fake_server *server = fake_server_start(cluster, FAKE_LEADER);
    fake_config_push(cluster, server, NULL);
    const struct skv_options options = {
        .controllers = server->address, .cluster = "test", .open_timeout_ms = TIMEOUT_MS};
    struct skv_client *client = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    assert_int_equal(skv_open(&options, &client, why, sizeof(why)), SKV_OK);

    struct skv_lock *lock = NULL;
    assert_int_equal(acquire(client, &lock), script->code);
    if (script->code == SKV_OK) {
        struct skv_result holder;
        assert_int_equal(skv_lock_token(lock), script->token);
        assert_int_equal(skv_leader_get(client, "job", 3, TIMEOUT_MS, &holder), SKV_OK);
        assert_int_equal(holder.version, script->token);
        skv_result_free(&holder);
        assert_int_equal(skv_resign(lock), SKV_OK);
    }
    skv_close(client);
    fake_cluster_destroy(cluster);
    assert_int_equal(leader.version, 0);
    buf_deinit(&leader.value);
    (void)sem_destroy(&leader.arrived);
    (void)sem_destroy(&leader.released);
}

static void test_acquire_with_a_failed_write_holds_the_lock_or_leaves_it_free(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof(scripts) / sizeof(scripts[0]); i++) {
        run_script(&scripts[i]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_acquire_with_a_failed_write_holds_the_lock_or_leaves_it_free),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
