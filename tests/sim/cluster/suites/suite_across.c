/* Transactions over several shards and groups, in whole clusters (proto/transaction.h): clients that disappear amid
 * one, leaders that crash and shards that move at every moment of one. Thread: one. */
#include "shardkv/machine/kv_machine.h"
#include "sim/cluster/bank.h"
#include "sim/cluster/suites/shard_test.h"
#include "sim/cluster/sometimes.h"
#include "sim/cluster/suites/suite.h"

#include "base/assert.h"
#include "proto/shard_hash.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum {
    KEYS = 3,
    ROUNDS = 12,
    MANY = 300,
    GONE_MS = 8000,  /* longer than an owner is let alone with a transaction */
    FREE_MS = 15000, /* in which keys are free again, though a leader may crash, too */
    DOCTORS = 2,
    SHIFTS = 25,
    WRITERS = 3,
    STORM_STEPS = 15,
    CROWD = 8, /* programs */
    CROWD_KEYS = 6,
    CROWD_ROUNDS = 10,
    WIDE_KEYS = 24, /* a transaction over so many takes hardly longer than over two */
};

static void begin_txn(struct clerk *clerk, const struct skv_step *steps, size_t count,
                      skv_done_fn done, void *context)
{
    struct sim_host *former = sim_enter(clerk->host);
    int code = skv_txn_start(clerk->client, steps, count, sizeof(steps[0]), clerk->timeout_ms, done,
                             context);
    sim_leave(former);
    SIM_CHECK_EQ(code, SKV_OK);
}

struct answer {
    bool ended;
    struct skv_result result;
};

static void take_answer(void *context, const struct skv_result *result)
{
    struct answer *answer = context;
    answer->result = *result;
    answer->ended = true;
}

static bool has_answer(void *context)
{
    return ((struct answer *)context)->ended;
}

/* Keys "0" and "1" start in different groups, so that they need two-phase commit. */
static struct shard_test *open_groups(bool unreliable)
{
    struct shard_test *test = shard_test_open(&(struct shard_test_options){
        .snapshots = sim_between(0, 1) == 0, .unreliable = unreliable});
    (void)cluster_join(test->cluster, (const uint64_t[]){100, 101}, 2);
    (void)cluster_move(test->cluster, shard_of_key(bytes_of_string("0"), SHARD_TEST_SHARDS), 100);
    (void)cluster_move(test->cluster, shard_of_key(bytes_of_string("1"), SHARD_TEST_SHARDS), 101);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    return test;
}

/* A leader is gone for a moment, or a shard moves. */
static void disturb(struct shard_test *test)
{
    uint64_t id = 100 + sim_between(0, 1);
    struct group *group = shard_test_group(test, id);
    if (sim_between(0, 1) == 0) {
        (void)cluster_move(test->cluster, (uint32_t)sim_between(0, SHARD_TEST_SHARDS - 1), id);
        return;
    }
    struct server *server = group_wait_leader(group);
    server_crash(server);
    sim_run(sim_between(1, 500) * SIM_MS);
    server_start(server);
}

/* ---- the owner disappears ---- */

static void cut_client(const struct shard_test *test, const struct clerk *clerk, bool cut)
{
    for (uint32_t i = 0; i < test->cluster->group_count; i++) {
        const struct group *group = &test->cluster->groups[i];
        for (uint32_t j = 0; j < group->server_count; j++) {
            sim_cut_both(clerk->host, group->servers[j].host, cut);
        }
    }
}

/* A snapshot sees all of the transaction or nothing, whenever it commits. */
static bool snapshot_holds(struct clerk *clerk, const char *written)
{
    char names[KEYS][SIM_NAME_BYTES_MAX];
    struct skv_key keys[KEYS];
    struct skv_result results[KEYS];
    for (uint32_t i = 0; i < KEYS; i++) {
        clerk_key_of(i, names[i]);
        keys[i] = (struct skv_key){names[i], strlen(names[i])};
    }
    struct sim_host *former = sim_enter(clerk->host);
    SIM_CHECK_EQ(skv_snapshot(clerk->client, keys, KEYS, clerk->timeout_ms, results), SKV_OK);
    sim_leave(former);
    uint32_t found = 0;
    for (uint32_t i = 0; i < KEYS; i++) {
        found += bytes_equal(bytes_of(results[i].value, results[i].value_size),
                             bytes_of_string(written));
        skv_result_free(&results[i]);
    }
    SIM_CHECK(found == 0 || found == KEYS);
    return found == KEYS;
}

/* Checks that the transaction takes effect at one instant: after one read has seen it, every key must
 * hold its value. That instant may be between two gets only while the call is in flight or its outcome
 * is unknown (docs/concepts/guarantees.md). */
static bool read_all(struct clerk *clerk, const char *written, const struct answer *answer,
                     bool was_seen)
{
    uint32_t found = 0;
    struct buf value = {0};
    uint64_t begun_ns = sim_now_ns();
    bool may_commit = !answer->ended || answer->result.outcome == SKV_UNKNOWN;
    was_seen = (sim_between(0, 2) == 0 && snapshot_holds(clerk, written)) || was_seen;
    for (uint32_t i = 0, end = KEYS; i < end; i++) {
        char key[SIM_NAME_BYTES_MAX];
        clerk_key_of(i % KEYS, key);
        clerk_get(clerk, key, &value);
        bool holds = bytes_equal(buf_view(&value), bytes_of_string(written));
        end = may_commit && !was_seen && holds && found == 0 ? i + KEYS : end;
        found += holds;
    }
    buf_deinit(&value);
    if ((was_seen || found != 0) && found != KEYS) {
        SIM_FAIL("%u of %d keys hold '%s'", found, KEYS, written);
    }
    SIM_CHECK_CMP(sim_now_ns() - begun_ns, <, FREE_MS * SIM_MS);
    return found == KEYS;
}

static void disappear(struct shard_test *test, struct clerk *owner, struct clerk *other,
                      uint32_t round)
{
    char keys[KEYS][SIM_NAME_BYTES_MAX];
    char written[32];
    struct skv_step steps[KEYS];
    struct answer answer = {0};
    (void)snprintf(written, sizeof(written), "round %u", round);
    for (uint32_t i = 0; i < KEYS; i++) {
        clerk_key_of(i, keys[i]);
        steps[i] = (struct skv_step){.kind = SKV_THEN_PUT,
                                     .key = keys[i],
                                     .key_size = strlen(keys[i]),
                                     .value = written,
                                     .value_size = strlen(written)};
    }
    begin_txn(owner, steps, KEYS, take_answer, &answer);
    sim_run(sim_between(0, 30) * SIM_MS); /* any phase */
    cut_client(test, owner, true);
    if (sim_between(0, 2) == 0) {
        disturb(test);
    }
    bool done = read_all(other, written, &answer, false);
    sim_sometimes_add(S_TXN_LEFT_DONE, done && !answer.ended);
    sim_sometimes_add(S_TXN_LEFT_UNDONE, !done && !answer.ended);
    sim_run(sim_between(0, GONE_MS) * SIM_MS);
    cut_client(test, owner, false);
    bool ended = sim_run_until(SETTLE_NS, has_answer, &answer);
    SIM_CHECK(ended);
    done = read_all(other, written, &answer, done);
    bool told = answer.result.outcome == SKV_UNKNOWN || (answer.result.outcome == SKV_DONE) == done;
    if (!told) {
        SIM_FAIL("%s is %s, and was said to be: %s", written, done ? "there" : "not there",
                 skv_code_text(answer.result.code));
    }
}

static void owners_disappear(void)
{
    struct shard_test *test = open_groups(sim_between(0, 1) == 0);
    struct clerk owner;
    struct clerk other;
    clerk_open(&owner, test->cluster, NULL);
    clerk_open(&other, test->cluster, NULL);
    for (uint32_t i = 0; i < ROUNDS; i++) {
        owner.timeout_ms = (uint32_t)sim_between(100, 12000);
        disappear(test, &owner, &other, i);
    }
    clerk_close(&owner);
    clerk_close(&other);
    shard_test_close(test);
}

/* A program with much under way is gone at once; every key of it is free soon. */
static void many_at_once(void)
{
    struct shard_test *test = open_groups(false);
    struct clerk owner;
    struct clerk other;
    struct answer answers[MANY] = {0};
    clerk_open(&owner, test->cluster, NULL);
    clerk_open(&other, test->cluster, NULL);
    for (uint32_t i = 0; i < MANY; i++) {
        char keys[2][SIM_NAME_BYTES_MAX];
        struct skv_step steps[2];
        for (uint32_t j = 0; j < 2; j++) {
            (void)snprintf(keys[j], sizeof(keys[j]), "k%u.%u", j * 5 + i % 5, i);
            steps[j] = (struct skv_step){.kind = SKV_THEN_PUT,
                                         .key = keys[j],
                                         .key_size = strlen(keys[j]),
                                         .value = "v",
                                         .value_size = 1};
        }
        begin_txn(&owner, steps, 2, take_answer, &answers[i]);
    }
    sim_run(sim_between(1, 20) * SIM_MS);
    cut_client(test, &owner, true);
    uint64_t begun_ns = sim_now_ns();
    struct buf values[2] = {{0}, {0}};
    for (uint32_t i = 0; i < MANY; i++) {
        for (uint32_t j = 0; j < 2; j++) {
            char key[SIM_NAME_BYTES_MAX];
            (void)snprintf(key, sizeof(key), "k%u.%u", j * 5 + i % 5, i);
            clerk_get(&other, key, &values[j]);
        }
        SIM_CHECK_EQ(values[0].size, values[1].size);
    }
    SIM_CHECK_CMP(sim_now_ns() - begun_ns, <, FREE_MS * SIM_MS);
    buf_deinit(&values[0]);
    buf_deinit(&values[1]);
    cut_client(test, &owner, false);
    for (uint32_t i = 0; i < MANY; i++) {
        bool ended = sim_run_until(SETTLE_NS, has_answer, &answers[i]);
        SIM_CHECK(ended);
    }
    clerk_close(&owner);
    clerk_close(&other);
    shard_test_close(test);
}

/* ---- write skew ---- */

/* Each leaves when the other one is on duty, by what both keys say: never both. */
struct doctor {
    struct clerk clerk;
    char own[SIM_NAME_BYTES_MAX];
    char other[SIM_NAME_BYTES_MAX];
    struct answer answer;
};

static void leave_duty(struct doctor *doctor)
{
    const struct skv_step steps[] = {
        {.kind = SKV_IF_VALUE,
         .key = doctor->other,
         .key_size = strlen(doctor->other),
         .value = "on",
         .value_size = 2},
        {.kind = SKV_THEN_PUT,
         .key = doctor->own,
         .key_size = strlen(doctor->own),
         .value = "off",
         .value_size = 3},
    };
    doctor->answer = (struct answer){0};
    begin_txn(&doctor->clerk, steps, 2, take_answer, &doctor->answer);
}

static void no_write_skew(void)
{
    struct shard_test *test = open_groups(sim_between(0, 1) == 0);
    struct doctor doctors[DOCTORS] = {0};
    for (uint32_t i = 0; i < DOCTORS; i++) {
        clerk_open(&doctors[i].clerk, test->cluster, NULL);
        clerk_key_of(i, doctors[i].own);
        clerk_key_of(1 - i, doctors[i].other);
    }
    for (uint32_t shift = 0; shift < SHIFTS; shift++) {
        clerk_put(&doctors[0].clerk, doctors[0].own, "on");
        clerk_put(&doctors[0].clerk, doctors[1].own, "on");
        for (uint32_t i = 0; i < DOCTORS; i++) {
            leave_duty(&doctors[i]);
            sim_run(sim_between(0, 3) * SIM_MS);
        }
        if (sim_between(0, 4) == 0) {
            disturb(test);
        }
        uint32_t left = 0;
        for (uint32_t i = 0; i < DOCTORS; i++) {
            bool ended = sim_run_until(SETTLE_NS, has_answer, &doctors[i].answer);
            SIM_CHECK(ended);
            left += doctors[i].answer.result.outcome == SKV_DONE;
        }
        SIM_CHECK_EQ(left, 1); /* the second one is refused, and there is a second one */
    }
    for (uint32_t i = 0; i < DOCTORS; i++) {
        clerk_close(&doctors[i].clerk);
    }
    shard_test_close(test);
}

/* ---- together ---- */

/* Puts to the keys whose bits are set, in the order in which they are named, from the first or from the last. */
static void begin_puts(struct clerk *clerk, uint64_t keys, bool backward, struct answer *answer)
{
    char names[WIDE_KEYS][SIM_NAME_BYTES_MAX];
    struct skv_step steps[WIDE_KEYS];
    size_t count = 0;
    for (uint32_t i = 0; i < WIDE_KEYS; i++) {
        uint32_t number = backward ? WIDE_KEYS - 1 - i : i;
        if ((keys >> number & 1) != 0) {
            clerk_key_of(number, names[count]);
            steps[count] = (struct skv_step){.kind = SKV_THEN_PUT,
                                             .key = names[count],
                                             .key_size = strlen(names[count]),
                                             .value = "v",
                                             .value_size = 1};
            count++;
        }
    }
    *answer = (struct answer){0};
    begin_txn(clerk, steps, count, take_answer, answer);
}

static uint64_t time_of_puts(struct clerk *clerk, uint64_t keys)
{
    struct answer answer;
    sim_run(50 * SIM_MS); /* the previous transaction's FINISH and FORGET */
    uint64_t begun_ns = sim_now_ns();
    begin_puts(clerk, keys, false, &answer);
    bool ended = sim_run_until(SETTLE_NS, has_answer, &answer);
    SIM_CHECK(ended);
    SIM_CHECK_EQ(answer.result.outcome, SKV_DONE);
    return sim_now_ns() - begun_ns;
}

/* Programs that want the same keys at one moment all get them, one after the other: nobody waits until somebody's time
 * as an owner is over, as in a ring of waiting. And shards are asked together. */
static void crowd(void)
{
    struct shard_test *test = open_groups(false);
    struct clerk clerks[CROWD];
    struct answer answers[CROWD];
    uint64_t few_ns = UINT64_MAX;
    uint64_t many_ns = UINT64_MAX;
    for (uint32_t i = 0; i < CROWD; i++) {
        clerk_open(&clerks[i], test->cluster, NULL);
        (void)time_of_puts(&clerks[i], 3); /* it knows the way now */
    }
    for (uint32_t round = 0; round < CROWD_ROUNDS; round++) {
        uint64_t begun_ns = sim_now_ns();
        for (uint32_t i = 0; i < CROWD; i++) {
            begin_puts(&clerks[i], sim_between(1, (1u << CROWD_KEYS) - 1), i % 2 == 1, &answers[i]);
        }
        for (uint32_t i = 0; i < CROWD; i++) {
            bool ended = sim_run_until(SETTLE_NS, has_answer, &answers[i]);
            SIM_CHECK(ended);
            SIM_CHECK_EQ(answers[i].result.outcome, SKV_DONE);
        }
        SIM_CHECK_CMP(sim_now_ns() - begun_ns, <, 2000 * SIM_MS);
    }
    sim_run(SIM_S); /* after contention, a client may need a third round */
    for (uint32_t round = 0; round < CROWD_ROUNDS; round++) {
        uint64_t took_ns = time_of_puts(&clerks[0], 3);
        few_ns = took_ns < few_ns ? took_ns : few_ns;
        took_ns = time_of_puts(&clerks[0], (1u << WIDE_KEYS) - 1);
        many_ns = took_ns < many_ns ? took_ns : many_ns;
    }
    SIM_CHECK_CMP(many_ns, <, 2 * few_ns);
    for (uint32_t i = 0; i < CROWD; i++) {
        clerk_close(&clerks[i]);
    }
    shard_test_close(test);
}

/* ---- among all other operations ---- */

/* Writes all keys at once, again and again; the history has a put of each. */
struct test_writer {
    struct clerk clerk;
    struct linear_history *history;
    uint32_t number;
    uint32_t issued;
    char value[32];
    uint64_t called_ns;
    bool stopping;
    bool ended;
};

static void write_all(struct test_writer *writer);

static void writer_resume(void *context, void *unused)
{
    (void)unused;
    write_all(context);
}

static void written(void *context, const struct skv_result *result)
{
    struct test_writer *writer = context;
    for (uint32_t i = 0; i < KEYS && result->outcome != SKV_NOT_DONE; i++) {
        char key[SIM_NAME_BYTES_MAX];
        clerk_key_of(i, key);
        struct lin_op op = {.kind = LIN_PUT,
                            .process = writer->clerk.host->index,
                            .called_ns = writer->called_ns,
                            .returned_ns = result->outcome == SKV_DONE ? sim_now_ns() : LIN_NEVER,
                            .key = bytes_of_string(key),
                            .argument = lin_value_of(writer->value, strlen(writer->value))};
        linear_add(writer->history, &op);
    }
    sim_after(writer->clerk.host, sim_between(1, 200) * SIM_MS, writer_resume, NULL, writer, NULL);
}

static void write_all(struct test_writer *writer)
{
    char keys[KEYS][SIM_NAME_BYTES_MAX];
    struct skv_step steps[KEYS];
    if (writer->stopping) {
        writer->ended = true;
        return;
    }
    (void)snprintf(writer->value, sizeof(writer->value), "t%u.%u;", writer->number,
                   writer->issued++);
    for (uint32_t i = 0; i < KEYS; i++) {
        clerk_key_of(i, keys[i]);
        steps[i] = (struct skv_step){.kind = SKV_THEN_PUT,
                                     .key = keys[i],
                                     .key_size = strlen(keys[i]),
                                     .value = writer->value,
                                     .value_size = strlen(writer->value)};
    }
    writer->called_ns = sim_now_ns();
    begin_txn(&writer->clerk, steps, KEYS, written, writer);
}

static bool writers_have_ended(void *context)
{
    const struct test_writer *writers = context;
    bool ended = true;
    for (uint32_t i = 0; i < WRITERS; i++) {
        ended = ended && writers[i].ended;
    }
    return ended;
}

static void among_others(void)
{
    struct shard_test *test = open_groups(sim_between(0, 1) == 0);
    struct linear_history *history = linear_create();
    struct test_writer writers[WRITERS] = {0};
    struct clerk clerks[WRITERS];
    struct loop loops[WRITERS];
    for (uint32_t i = 0; i < WRITERS; i++) {
        writers[i].number = i;
        writers[i].history = history;
        clerk_open(&writers[i].clerk, test->cluster, NULL);
        writers[i].clerk.timeout_ms = (uint32_t)sim_between(500, 20000);
        write_all(&writers[i]);
        clerk_open(&clerks[i], test->cluster, history);
        loop_start(&loops[i], &clerks[i],
                   &(struct loop_options){.number = i,
                                          .key_count = KEYS,
                                          .deletes = true,
                                          .cas = true,
                                          .pause_max_ns = 50 * SIM_MS});
    }
    for (uint32_t i = 0; i < STORM_STEPS; i++) {
        sim_run(sim_between(10, 500) * SIM_MS);
        disturb(test);
    }
    for (uint32_t i = 0; i < WRITERS; i++) {
        writers[i].stopping = true;
        loop_stop(&loops[i]);
    }
    bool ended = sim_run_until(SETTLE_NS, writers_have_ended, writers);
    SIM_CHECK(ended);
    loops_wait(loops, WRITERS, SETTLE_NS);
    for (uint32_t i = 0; i < WRITERS; i++) {
        clerk_close(&writers[i].clerk);
        clerk_close(&clerks[i]);
        loop_deinit(&loops[i]);
    }
    linear_require(history);
    linear_destroy(history);
    shard_test_close(test);
}

/* ---- group transactions, and returning before FINISH ---- */

enum { NEAR = 0, NEIGHBOR = 1, FAR = 2 }; /* shards and their keys; only FAR is in group 101 */

static struct shard_test *open_placed(void)
{
    struct shard_test *test = open_groups(false);
    for (uint32_t shard = 0; shard < SHARD_TEST_SHARDS; shard++) {
        (void)cluster_move(test->cluster, shard, shard == FAR ? 101 : 100);
    }
    cluster_wait_settled(test->cluster, SETTLE_NS);
    return test;
}

static struct skv_step step_in(uint32_t shard, enum skv_step_kind kind, const char *value)
{
    static char keys[KEYS][SIM_NAME_BYTES_MAX];
    clerk_key_in_shard(shard, SHARD_TEST_SHARDS, 1, keys[shard]);
    return (struct skv_step){kind, keys[shard], strlen(keys[shard]), value, strlen(value), 0};
}

static struct skv_result await(struct answer *answer)
{
    bool ended = sim_run_until(SETTLE_NS, has_answer, answer);
    SIM_CHECK(ended);
    return answer->result;
}

struct pair {
    struct clerk *clerk;
    uint32_t shards[2];
    struct answer answer;
    struct skv_stats stats; /* when it returned */
};

static void pair_returned(void *context, const struct skv_result *result)
{
    struct pair *pair = context;
    SIM_CHECK_EQ(result->code, SKV_OK);
    skv_stats(pair->clerk->client, &pair->stats);
    take_answer(&pair->answer, result);
}

static void begin_pair(struct pair *pair, const char *value)
{
    const struct skv_step steps[] = {step_in(pair->shards[0], SKV_THEN_PUT, value),
                                     step_in(pair->shards[1], SKV_THEN_PUT, value)};
    pair->answer.ended = false;
    begin_txn(pair->clerk, steps, 2, pair_returned, pair);
}

static struct kv_machine *machine_of(struct shard_test *test, uint32_t shard)
{
    return server_machine(group_wait_leader(shard_test_group(test, shard == FAR ? 101 : 100)));
}

static void check_cost(struct shard_test *test, struct pair pair, uint64_t batch_count)
{
    struct skv_stats before;
    begin_pair(&pair, "learns the leaders, their version and the epoch");
    (void)await(&pair.answer);
    sim_run(SIM_S);
    skv_stats(pair.clerk->client, &before);
    for (uint32_t i = 1; i <= ROUNDS; i++) {
        begin_pair(&pair, "v");
        (void)await(&pair.answer);
        SIM_CHECK_EQ(pair.stats.batches - before.batches, i * batch_count);
        SIM_CHECK_EQ(kv_machine_has_prepared(machine_of(test, pair.shards[0]), pair.shards[0]),
                     batch_count > 1);
    }
    struct skv_step check = step_in(pair.shards[1], SKV_IF_VERSION, "");
    struct answer answer = {0};
    check.version = pair.answer.result.version;
    begin_txn(&test->clerk, &check, 1, take_answer, &answer);
    SIM_CHECK_EQ(await(&answer).code, SKV_OK);
}

/* Across groups, a transaction returns when FINISH is sent but not applied. FORGET needs no batch. */
static void costs(void)
{
    struct shard_test *test = open_placed();
    struct clerk clerk;
    clerk_open(&clerk, test->cluster, NULL);
    struct pair last = {.clerk = &clerk, .shards = {NEAR, FAR}};
    check_cost(test, (struct pair){.clerk = &clerk, .shards = {NEAR, NEIGHBOR}}, 1);
    check_cost(test, (struct pair){.clerk = &clerk, .shards = {FAR, NEAR}}, 3);
    check_cost(test, last, 3);
    begin_pair(&last, "v");
    (void)await(&last.answer);
    clerk_close(&clerk);
    static struct kv_due_txns due;
    SIM_CHECK(
        !kv_machine_txns_due(machine_of(test, NEAR), 0, &due)); /* no lock or decision is left */
    SIM_CHECK(!kv_machine_txns_due(machine_of(test, FAR), 0, &due));
    shard_test_close(test);
}

/* If the participant were still prepared, a write to another key of the tag could come first. */
static void tag_order(void)
{
    struct shard_test *test = open_placed();
    struct skv_step steps[] = {step_in(NEAR, SKV_THEN_PUT, "v"), step_in(FAR, SKV_THEN_PUT, "v")};
    char key[2 * SIM_NAME_BYTES_MAX];
    steps[0].key_size = (size_t)snprintf(key, sizeof(key), "{%s}a", (const char *)steps[0].key);
    steps[0].key = key;
    struct answer answer = {0};
    begin_txn(&test->clerk, steps, 2, take_answer, &answer);
    SIM_CHECK_EQ(await(&answer).code, SKV_OK);
    SIM_CHECK(!kv_machine_has_prepared(machine_of(test, NEAR), NEAR));
    shard_test_close(test);
}

/* Each locks the key that the other's DECIDE needs. */
static void opposite_orders(void)
{
    struct shard_test *test = open_placed();
    struct pair pairs[] = {{.clerk = &test->clerk, .shards = {NEAR, FAR}},
                           {.clerk = &test->clerk, .shards = {FAR, NEAR}}};
    for (uint32_t round = 0; round < KEYS; round++) {
        begin_pair(&pairs[0], "a");
        begin_pair(&pairs[1], "b");
        sim_run(1500 * SIM_MS); /* less than the leaders need to break a deadlock */
        SIM_CHECK(pairs[0].answer.ended && pairs[1].answer.ended);
    }
    shard_test_close(test);
}

static bool near_is_prepared(void *test)
{
    return kv_machine_has_prepared(machine_of(test, NEAR), NEAR);
}

/* FINISH never arrives. A group transaction that begins after the result must still see the write. */
static void finish_is_lost(void)
{
    struct shard_test *test = open_placed();
    struct clerk owner;
    clerk_open(&owner, test->cluster, NULL);
    struct pair pair = {.clerk = &owner, .shards = {NEAR, FAR}};
    begin_pair(&pair, "acknowledged");
    SIM_CHECK(sim_run_until(SETTLE_NS, near_is_prepared, test));
    const struct group *participant = shard_test_group(test, 100);
    for (uint32_t i = 0; i < participant->server_count; i++) {
        sim_cut(owner.host, participant->servers[i].host, true);
    }
    (void)await(&pair.answer);
    const struct skv_step steps[] = {step_in(NEAR, SKV_IF_VALUE, "acknowledged"),
                                     step_in(NEIGHBOR, SKV_THEN_PUT, "v")};
    struct answer answer = {0};
    begin_txn(&test->clerk, steps, 2, take_answer, &answer);
    sim_run(1200 * SIM_MS);
    /* This restarts the coordinator's timer, so the participant asks first. */
    (void)cluster_move(test->cluster, FAR, 100);
    SIM_CHECK_EQ(await(&answer).code, SKV_OK);
    clerk_close(&owner);
    shard_test_close(test);
}

/* Without the controllers, the client still believes that one group has both shards. */
static void shard_has_left(void)
{
    struct shard_test *test = open_placed();
    struct clerk outdated;
    clerk_open(&outdated, test->cluster, NULL);
    const struct group *controllers = &test->cluster->controllers;
    for (uint32_t i = 0; i < controllers->server_count; i++) {
        sim_cut_both(outdated.host, controllers->servers[i].host, true);
    }
    (void)cluster_move(test->cluster, NEIGHBOR, 101);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    struct pair pair = {.clerk = &outdated, .shards = {NEAR, NEIGHBOR}};
    begin_pair(&pair, "v");
    (void)await(&pair.answer);
    clerk_check(&test->clerk, step_in(NEIGHBOR, SKV_IF_PRESENT, "").key, "v");
    clerk_close(&outdated);
    shard_test_close(test);
}

/* Most transfers are group transactions. Each account leaves the group and returns. */
static void bank_in_one_group(void)
{
    struct shard_test *test = open_placed();
    struct bank bank;
    bank_open(&bank, test->cluster, (uint32_t)sim_between(500, 5000), true);
    for (uint32_t i = 0; i < 2 * SHARD_TEST_SHARDS; i++) {
        (void)cluster_move(test->cluster, i / 2, i % 2 == 0 ? 101 : 100);
        sim_run(sim_between(300, 1500) * SIM_MS);
        if (sim_between(0, 4) == 0) {
            disturb(test);
        }
    }
    bank_stop(&bank);
    bank_close(&bank, SETTLE_NS);
    shard_test_close(test);
}

struct suite_list suite_across(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.TransactionsWithoutOwners",
         .run = owners_disappear,
         .also_ordered = true,
         .seeds = 5,
         .searched = true},
        {.name = "sim.ManyTransactionsWithoutOwner",
         .run = many_at_once,
         .also_ordered = true,
         .seeds = 3,
         .searched = true},
        {.name = "sim.TransactionsTogether", .run = crowd, .seeds = 3, .searched = true},
        {.name = "sim.TransactionCosts", .run = costs},
        {.name = "sim.TransactionKeepsTagOrder", .run = tag_order},
        {.name = "sim.TransactionsInOppositeOrders", .run = opposite_orders, .searched = true},
        {.name = "sim.TransactionLosesFinish", .run = finish_is_lost, .searched = true},
        {.name = "sim.GroupTransactions",
         .run = bank_in_one_group,
         .also_ordered = true,
         .seeds = 2,
         .searched = true},
        {.name = "sim.GroupTransactionAfterMigration", .run = shard_has_left},
        {.name = "sim.NoWriteSkew",
         .run = no_write_skew,
         .also_ordered = true,
         .seeds = 5,
         .searched = true},
        {.name = "sim.TransactionsAmongOthers",
         .run = among_others,
         .also_ordered = true,
         .seeds = 5,
         .searched = true},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
