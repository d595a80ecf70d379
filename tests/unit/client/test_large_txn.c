/* The client's side of large and cross-shard transactions, against a scripted leader. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/assert.h"
#include "base/threads/semaphore.h"
#include "client/batching.h"
#include "client/client_internal.h"
#include "client/shardkv.h"
#include "proto/access.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include "support/fake_cluster.h"

#include <string.h>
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

static struct skv_client *open_limited(struct fake_cluster *cluster, uint32_t outstanding_max)
{
    struct fake_server *leader = fake_server_start(cluster, FAKE_LEADER);
    fake_config_push(cluster, leader, NULL);
    const struct skv_options options = {.controllers = leader->address,
                                        .cluster = "test",
                                        .open_timeout_ms = TIMEOUT_MS,
                                        .outstanding_max = outstanding_max};
    struct skv_client *client = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    assert_int_equal(skv_open(&options, &client, why, sizeof(why)), SKV_OK);
    return client;
}

static struct skv_client *open_client(struct fake_cluster *cluster)
{
    return open_limited(cluster, 0);
}

static void test_commit_waits_while_the_leader_refuses_finish(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_cluster_create(cluster_id_of_name("test"));
    cluster->execute = refuse_finish_slowly;
    struct skv_client *client = open_client(cluster);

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

/* ---- refusals and unknown outcomes ---- */

enum shape {
    LARGE,      /* in one shard: a chunk of the writes from step 1 on, then one of step 0 */
    LARGE_ONCE, /* with a request ID */
    SMALL,      /* in two shards */
    SMALL_ONCE,
    GROUP,    /* SMALL as one command of the gateway */
    AS_PARTS, /* the same of the library */
    FENCE,    /* of SMALL_ONCE */
};

/* A command is a letter: Prepare, Decide, Finish, Cancel, forGet, Resolve, Begin, or T for a whole
 * transaction. */
struct fault {
    char command;
    uint32_t nth; /* 1: the first with this letter */
    int error;
    uint64_t version;
};

struct script {
    enum shape shape;
    struct fault faults[2];
    /* What the leader receives. The client does not wait long for the commands after '|'. */
    const char *commands;
    enum skv_outcome outcome;
    int code;
    uint64_t version; /* not checked if it depends on a command after '|' */
};

enum { ANY_VERSION = 12345 };

/* clang-format off */
static const struct script scripts[] = {
    {LARGE, {{'B', 1, ERR_DENIED, 0}}, "B", SKV_NOT_DONE, SKV_DENIED, 0},
    {LARGE, {{'B', 1, ERR_SESSION_EXPIRED, 0}}, "B", SKV_NOT_DONE, SKV_SESSION_EXPIRED, 0},
    {LARGE, {{'P', 2, ERR_DENIED, 0}}, "BPPCG", SKV_NOT_DONE, SKV_DENIED, 0},
    {LARGE, {{'P', 1, ERR_SESSION_EXPIRED, 0}}, "BPCG", SKV_NOT_DONE, SKV_SESSION_EXPIRED, 0},
    {LARGE, {{'P', 2, ERR_NOT_FOUND, 0}}, "BPPCGBPPDFFG", SKV_DONE, SKV_OK, VERSION},
    {LARGE, {{'P', 2, ERR_NOT_FOUND, RESULT_NO_LOCK_MEMORY}}, "BPPCGBPPDFFG", SKV_DONE, SKV_OK, VERSION},
    {LARGE, {{'P', 2, ERR_BUSY, RESULT_LOCKED}}, "BPPPDFFG", SKV_DONE, SKV_OK, VERSION},
    {LARGE, {{'D', 1, ERR_NOT_FOUND, 0}}, "BPPDCGBPPDFFG", SKV_DONE, SKV_OK, VERSION},
    {LARGE, {{'D', 1, ERR_DENIED, 0}}, "BPPDCG", SKV_NOT_DONE, SKV_DENIED, 0},
    /* It may have committed, so the client must neither cancel nor forget it. */
    {LARGE, {{'D', 1, ERR_SESSION_EXPIRED, 0}}, "BPPD", SKV_UNKNOWN, SKV_SESSION_EXPIRED, 0},
    /* The servers need the decision to finish the shard. */
    {LARGE, {{'F', 1, ERR_DENIED, 0}}, "BPPDF", SKV_DONE, SKV_OK, 0},
    /* The steps before the failed one are checked again: they pass, or an earlier one fails. */
    {LARGE, {{'P', 1, ERR_TOO_LARGE, 9}}, "BPPCG", SKV_NOT_DONE, SKV_TOO_LARGE, 10},
    {LARGE, {{'P', 1, ERR_TOO_LARGE, 9}, {'P', 2, ERR_VERSION_MISMATCH, 0}}, "BPPG", SKV_NOT_DONE, SKV_VERSION_MISMATCH, 0},
    /* Another attempt of the request has committed. */
    {LARGE_ONCE, {{'D', 1, ERR_INVALID, RESULT_ID_RECORDED}, {'R', 2, 0, 5}}, "BPPDRCGR", SKV_DONE, SKV_OK, 5},
    {LARGE_ONCE, {{'P', 2, ERR_VERSION_MISMATCH, 0}, {'R', 2, 0, 5}}, "BPPRCGR", SKV_DONE, SKV_OK, 5},
    /* A failure counts only once it is recorded. */
    {LARGE_ONCE, {{'P', 2, ERR_VERSION_MISMATCH, 0}, {'R', 1, ERR_VERSION_MISMATCH, 0}}, "BPPRCG", SKV_NOT_DONE, SKV_VERSION_MISMATCH, 0},
    {LARGE_ONCE, {{'P', 2, ERR_VERSION_MISMATCH, 0}, {'R', 1, ERR_NOT_FOUND, 0}}, "BPPRCG", SKV_UNKNOWN, SKV_SESSION_EXPIRED, 0},
    {LARGE_ONCE, {{'D', 1, ERR_INVALID, RESULT_ID_RECORDED}, {'R', 1, ERR_NOT_FOUND, 0}}, "BPPDRCG", SKV_UNKNOWN, SKV_SESSION_EXPIRED, 0},
    {SMALL, {{'D', 1, ERR_SESSION_EXPIRED, 0}}, "GPD", SKV_UNKNOWN, SKV_SESSION_EXPIRED, 0},
    {SMALL, {{'P', 1, ERR_SESSION_EXPIRED, 0}}, "GP|C", SKV_NOT_DONE, SKV_SESSION_EXPIRED, 0},
    {SMALL_ONCE, {{'D', 1, ERR_VERSION_MISMATCH, 0}, {'R', 1, ERR_NOT_FOUND, 0}}, "GPDR|C", SKV_UNKNOWN, SKV_SESSION_EXPIRED, 0},
    {GROUP, {{'T', 1, 0, 5}}, "T", SKV_DONE, SKV_OK, 5},
    {GROUP, {{'T', 1, ERR_VERSION_MISMATCH, 1}}, "T", SKV_NOT_DONE, SKV_VERSION_MISMATCH, 1},
    /* Only a command that was not executed may fall back to two-phase commit. */
    {GROUP, {{'T', 1, ERR_SESSION_EXPIRED, 0}}, "T", SKV_UNKNOWN, SKV_SESSION_EXPIRED, 0},
    {GROUP, {{'T', 1, ERR_INVALID, 0}}, "TGPD|FG", SKV_DONE, SKV_OK, ANY_VERSION},
    {GROUP, {{'T', 1, ERR_UNSUPPORTED, 0}}, "TGPD|FG", SKV_DONE, SKV_OK, ANY_VERSION},
    {AS_PARTS, {{'T', 1, ERR_UNSUPPORTED, 0}}, "TGPD|FG", SKV_DONE, SKV_OK, 0},
    {AS_PARTS, {{'T', 1, 0, 5}}, "T", SKV_DONE, SKV_OK, 5},
    {AS_PARTS, {{'T', 1, ERR_DENIED, 0}}, "T", SKV_NOT_DONE, SKV_DENIED, 0},
    {AS_PARTS, {{'T', 1, ERR_TOO_LARGE, 1}}, "TGPD|FG", SKV_DONE, SKV_OK, 0},
    {AS_PARTS, {{'T', 1, ERR_NO_SPACE, RESULT_QUOTA_FULL}}, "TGPD|FG", SKV_DONE, SKV_OK, 0},
    {FENCE, {{'R', 1, ERR_VERSION_MISMATCH, 0}}, "R", SKV_NOT_DONE, SKV_VERSION_MISMATCH, 0},
};
/* clang-format on */

static struct {
    const struct script *script;
    char commands[64];
    size_t command_count;
    struct {
        uint64_t sequence;
        struct op_result result;
    } answers[64];
    uint32_t last_shard; /* of DECIDE or RESOLVE, and: */
    struct request_tag last_tag;
    sem_t done;
    struct skv_result result;
} run;

static void follow_script(const struct op *op, struct op_result *result)
{
    struct txn_part part = {0};
    ASSERT(op->kind == OP_TXN || txn_part_of(op, &part) == 0);
    if (part.verb == TXN_RENEW) { /* depends on time */
        return;
    }
    for (size_t i = 0; i < run.command_count; i++) {
        if (run.answers[i].sequence == op->sequence) { /* a retry, on a loaded machine */
            *result = run.answers[i].result;
            return;
        }
    }
    char command = "TPDFCAGRB"[part.verb];
    ASSERT(run.command_count + 1 < sizeof(run.commands));
    run.commands[run.command_count++] = command;
    uint32_t nth = 0;
    for (size_t i = 0; i < run.command_count; i++) {
        nth += run.commands[i] == command;
    }
    if (command == 'F') {
        result->version = part.large && nth == 1 ? RESULT_MORE_CHUNKS : VERSION;
    }
    if ((command == 'D' || command == 'R') && op->request != NULL) {
        run.last_shard = op->shard;
        memcpy(run.last_tag.bytes, op->request, REQUEST_TAG_BYTES);
    }
    for (const struct fault *fault = run.script->faults; fault < run.script->faults + 2; fault++) {
        if (fault->command == command && fault->nth == nth) {
            *result = (struct op_result){.error = fault->error, .version = fault->version};
        }
    }
    run.answers[run.command_count - 1].sequence = op->sequence;
    run.answers[run.command_count - 1].result = *result;
}

static void keep_result(void *context, const struct skv_result *result)
{
    (void)context;
    run.result = *result;
    (void)sem_post(&run.done);
}

static void pack_steps(enum shape shape, struct buf *packed)
{
    static struct txn_step steps[TXN_STEPS_MAX + 1];
    bool large = shape == LARGE || shape == LARGE_ONCE;
    uint32_t count = large ? TXN_STEPS_MAX + 1 : 2;
    for (uint32_t i = 0; i < count; i++) {
        steps[i] = (struct txn_step){.kind = i == 0 ? TXN_IF_PRESENT : TXN_PUT,
                                     .key = bytes_of_string(large || i == 0 ? "a" : "d")};
    }
    assert_true(shard_of_key(bytes_of_string("a"), FAKE_SHARDS) >
                shard_of_key(bytes_of_string("d"), FAKE_SHARDS));
    txn_put(packed, steps, count);
}

static int start(struct skv_client *client, enum shape shape, const struct skv_command *command)
{
    const struct request_id id = {{1, 2}};
    uint32_t started = 0;
    switch (shape) {
    case LARGE:
    case SMALL:
        return client_start_once(client, command, (struct request_id){0}, CLIENT_TWO_PHASE,
                                 keep_result, NULL);
    case LARGE_ONCE:
    case SMALL_ONCE:
        return client_start_once(client, command, id, CLIENT_TWO_PHASE, keep_result, NULL);
    case AS_PARTS:
        return skv_start(client, command, keep_result, NULL);
    case GROUP:
        return client_start_deferred(client, command, 1, 0, keep_result, (void *[]){NULL},
                                     &started);
    case FENCE:
        return client_start_fence(client, command, id, keep_result, NULL);
    }
    UNREACHABLE();
}

static void run_script(const struct script *script)
{
    memset(&run, 0, sizeof(run));
    run.script = script;
    assert_int_equal(sem_init(&run.done, 0, 0), 0);
    struct fake_cluster *cluster = fake_cluster_create(cluster_id_of_name("test"));
    cluster->execute = follow_script;
    struct skv_client *client = open_client(cluster);
    struct buf packed = {0};
    pack_steps(script->shape, &packed);
    const struct skv_command command = {.op = SKV_TXN,
                                        .key = "a",
                                        .key_size = 1,
                                        .value = packed.data,
                                        .value_size = packed.size,
                                        .timeout_ms = TIMEOUT_MS};
    assert_int_equal(start(client, script->shape, &command), 0);
    client_flush(client);
    assert_true(semaphore_wait_for(&run.done, 2 * NS_PER_MS * TIMEOUT_MS));
    skv_close(client);
    fake_cluster_destroy(cluster);
    (void)sem_destroy(&run.done);
    buf_deinit(&packed);
}

static bool received(const char *expected)
{
    size_t required = strcspn(expected, "|");
    const char *optional = expected + required + (expected[required] == '|');
    return strncmp(run.commands, expected, required) == 0 &&
           strncmp(run.commands + required, optional, run.command_count - required) == 0;
}

static void test_each_answer_leads_to_the_right_commands_and_outcome(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof(scripts) / sizeof(scripts[0]); i++) {
        const struct script *script = &scripts[i];
        run_script(script);
        if (!received(script->commands) || run.result.outcome != script->outcome ||
            run.result.code != script->code ||
            (script->version != ANY_VERSION && run.result.version != script->version)) {
            fail_msg("script %zu: commands %s, outcome %d, code %d, version %llu", i, run.commands,
                     (int)run.result.outcome, run.result.code,
                     (unsigned long long)run.result.version);
        }
    }
}

static void test_fence_names_the_record_that_decide_reads(void **state)
{
    (void)state;
    run_script(&(struct script){.shape = SMALL_ONCE, .faults = {{'D', 1, ERR_DENIED, 0}}});
    const uint32_t shard = run.last_shard;
    const struct request_tag tag = run.last_tag;
    assert_int_equal(shard, shard_of_key(bytes_of_string("d"), FAKE_SHARDS));
    run_script(&(struct script){.shape = FENCE});
    assert_int_equal(run.last_shard, shard);
    assert_memory_equal(run.last_tag.bytes, tag.bytes, REQUEST_TAG_BYTES);
}

/* ---- a snapshot that the servers refuse ---- */

static void give_value(const struct op *op, struct op_result *result)
{
    ASSERT(op->kind == OP_GET);
    *result = (struct op_result){.version = 1, .value = bytes_of_string("value")};
}

static void test_refused_snapshot_returns_none_of_the_rows_that_it_read(void **state)
{
    (void)state;
    const struct skv_key keys[] = {{"{a}1", 4}, {"{a}2", 4}};
    struct fake_cluster *cluster = fake_cluster_create(cluster_id_of_name("test"));
    cluster->execute = give_value;
    struct skv_client *client = open_limited(cluster, 1); /* a reply for each key */
    struct skv_result rows[2];
    assert_int_equal(skv_snapshot(client, keys, 2, TIMEOUT_MS, rows), SKV_UNSUPPORTED);
    for (struct skv_result *row = rows; row < rows + 2; row++) {
        assert_int_equal(row->outcome, SKV_NOT_DONE);
        assert_int_equal(row->value_size, 0);
    }
    skv_close(client);
    fake_cluster_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_commit_waits_while_the_leader_refuses_finish),
        cmocka_unit_test(test_each_answer_leads_to_the_right_commands_and_outcome),
        cmocka_unit_test(test_fence_names_the_record_that_decide_reads),
        cmocka_unit_test(test_refused_snapshot_returns_none_of_the_rows_that_it_read),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
