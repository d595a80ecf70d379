/* The scrub: what the log says of it, what each replica counts at a mark, what the answers come to. */
#include "support/kv_fixture.h"

#include "proto/row_sum.h"
#include "shardkv/service/checksum/scrubber.h"

#include <stdio.h>
#include <string.h>

enum { GROUP = 1, SHARDS = 4, KEYS = 40, ROUNDS = 60 };

static void all_to_us(struct kv_single *single)
{
    const uint64_t owners[SHARDS] = {GROUP, GROUP, GROUP, GROUP};
    const uint64_t sources[SHARDS] = {0};
    assert_int_equal(kv_single_config(single, 1, SHARDS, owners, sources), 0);
}

static int mark(struct kv_single *single, uint32_t shard, uint64_t round)
{
    return kv_single_run(
        single, &(struct kv_command){.kind = KV_COMMAND_MARK, .shard = shard, .number = round});
}

static int judge(struct kv_single *single, uint32_t shard, const struct kv_judgement *judgement)
{
    struct buf packed = {0};
    kv_judgement_encode(judgement, &packed);
    int answer = kv_single_run(
        single,
        &(struct kv_command){.kind = KV_COMMAND_JUDGE, .shard = shard, .rows = buf_view(&packed)});
    buf_deinit(&packed);
    return answer;
}

static struct scrub_state scrub_of(struct kv_machine *machine)
{
    struct kv_table *table = kv_machine_table(machine);
    struct scrub_state state = table->scrub;
    kv_table_unref(table);
    return state;
}

static struct kv_mark_sums count(struct kv_machine *machine, uint64_t index, uint64_t slice)
{
    struct kv_mark_sums sums;
    uint64_t bytes = 0;
    int error = kv_mark_sums(machine, index, &sums);
    while (error == ERR_BUSY) {
        assert_int_equal(kv_mark_count(machine, slice, &bytes), 0);
        error = kv_mark_sums(machine, index, &sums);
    }
    assert_int_equal(error, 0);
    assert_int_equal(kv_mark_count(machine, slice, &bytes), ERR_NOT_FOUND);
    return sums;
}

/* ---- the same moment on every replica ---- */

static void random_op(struct kv_single *single, struct rng *rng)
{
    char key[16];
    char value[64];
    snprintf(key, sizeof(key), "k%u", (unsigned)rng_below(rng, KEYS));
    snprintf(value, sizeof(value), "%llu", (unsigned long long)rng_next(rng));
    struct op op = {.kind = rng_chance(rng, 1, 4) ? OP_DELETE : OP_PUT,
                    .sequence = single->log.last_index + 1,
                    .shard = (uint32_t)rng_below(rng, SHARDS),
                    .key = bytes_of_string(key)};
    op.value = op.kind == OP_PUT ? bytes_of_string(value) : BYTES_EMPTY;
    (void)kv_single_op(single, 1 + rng_below(rng, 3), &op);
}

static void numbered_op(struct kv_single *single, enum op_kind kind, unsigned number)
{
    char key[16];
    snprintf(key, sizeof(key), "k%05u", number);
    const struct op op = {.kind = kind,
                          .sequence = single->log.last_index + 1,
                          .key = bytes_of_string(key),
                          .value = kind == OP_PUT ? bytes_of_string(key) : BYTES_EMPTY};
    (void)kv_single_op(single, 0, &op);
}

/* Rows in memory are counted some thousand at a time. Here whole pieces hold nothing but deletes, and slices end
 * everywhere in the others. */
static void test_kv_scrub_counts_many_rows_that_are_in_memory(void **state)
{
    (void)state;
    enum { ROWS = 10000, DELETED_FROM = 2500, DELETED = 5000 };
    struct kv_single plain = {0};
    struct kv_single buffered = {.replica.buffer_bytes = 64 * 1024 * 1024};
    struct kv_single *const both[] = {&plain, &buffered};
    for (size_t i = 0; i < 2; i++) {
        kv_single_open(both[i], GROUP);
        all_to_us(both[i]);
        for (unsigned row = 0; row < ROWS; row++) {
            numbered_op(both[i], OP_PUT, row);
        }
        for (unsigned row = 0; row < DELETED; row++) {
            numbered_op(both[i], OP_DELETE, DELETED_FROM + row);
        }
    }
    static const uint64_t slices[] = {UINT64_MAX, 5000, 1};
    for (size_t at = 0; at < sizeof(slices) / sizeof(slices[0]); at++) {
        struct kv_mark_sums sums[2];
        for (size_t i = 0; i < 2; i++) {
            assert_int_equal(mark(both[i], 0, 1), 0);
            sums[i] = count(both[i]->replica.machine, both[i]->log.last_index,
                            i == 0 ? UINT64_MAX : slices[at]);
        }
        assert_int_equal(sums[1].keys.rows, ROWS - DELETED);
        assert_memory_equal(&sums[0], &sums[1], sizeof(sums[0]));
    }
    kv_single_close(&plain);
    kv_single_close(&buffered);
}

/* One replica applies command by command, the other in batches cut at random, behind a write buffer,
 * through crashes, and counts in slices of other sizes: at the newest mark both have the same. */
static void test_kv_scrub_replicas_count_the_same_moment(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 5);
    struct kv_single first = {0};
    struct kv_replica second = {.buffer_bytes = 600};
    kv_single_open(&first, GROUP);
    kv_replica_open(&second, GROUP);
    all_to_us(&first);
    uint32_t compared = 0;
    for (uint64_t round = 1; round <= ROUNDS; round++) {
        for (uint64_t i = rng_below(&rng, 30); i > 0; i--) {
            random_op(&first, &rng);
        }
        uint32_t shard = (uint32_t)rng_below(&rng, SHARDS);
        int answer = mark(&first, shard, round);
        uint64_t index = first.log.last_index;
        for (uint64_t i = rng_below(&rng, 30); i > 0; i--) { /* no part of it */
            random_op(&first, &rng);
        }
        kv_replica_apply_random(&second, &first.log, &rng);
        if (rng_chance(&rng, 1, 3)) {
            kv_replica_crash(&second, rng_below(&rng, fake_store_unflushed(second.fake) + 1));
            kv_replica_apply_random(&second, &first.log, &rng);
        }
        struct kv_mark_sums theirs;
        if (answer == 0 && kv_mark_sums(second.machine, index, &theirs) != ERR_NOT_FOUND) {
            struct kv_mark_sums ours =
                count(first.replica.machine, index, 1 + rng_below(&rng, 999));
            theirs = count(second.machine, index, 1 + rng_below(&rng, 999));
            assert_memory_equal(&ours, &theirs, sizeof(ours));
            assert_int_equal(judge(&first, shard, &(struct kv_judgement){.mark_index = index}), 0);
            compared++;
        }
        while (scrub_of(first.replica.machine).running) { /* the round's other shards */
            uint32_t next = scrub_of(first.replica.machine).next_shard;
            assert_int_equal(mark(&first, next, round), 0);
            assert_int_equal(
                judge(&first, next, &(struct kv_judgement){.mark_index = first.log.last_index}), 0);
        }
    }
    kv_replica_apply_random(&second, &first.log, &rng);
    assert_int_equal(kv_replica_hash(&first.replica), kv_replica_hash(&second));
    assert_in_range(compared, ROUNDS / 2, ROUNDS);
    kv_replica_close(&second);
    kv_single_close(&first);
}

/* Whoever read all rows of a shard can compare them with what the replicas agreed upon. */
static void test_kv_scrub_agreed_rows_are_those_that_clients_see(void **state)
{
    (void)state;
    struct kv_single single = {0};
    struct agreed_rows agreed;
    kv_single_open(&single, GROUP);
    all_to_us(&single);
    uint64_t a = kv_single_put(&single, 2, "a", "one").version;
    uint64_t b = kv_single_put(&single, 2, "b", "").version;
    assert_int_equal(kv_machine_agreed(single.replica.machine, 2, &agreed), ERR_NOT_FOUND);
    assert_int_equal(mark(&single, 2, 7), 0);
    uint64_t index = single.log.last_index;
    (void)kv_single_put(&single, 2, "c", "later");
    struct kv_mark_sums sums = count(single.replica.machine, index, 1000);
    assert_int_equal(
        judge(&single, 2,
              &(struct kv_judgement){
                  .mark_index = index, .all = sums.all, .has_keys = true, .keys = sums.keys}),
        0);
    assert_int_equal(kv_machine_agreed(single.replica.machine, 2, &agreed), 0);
    assert_int_equal(agreed.version, b);
    assert_int_equal(agreed.keys.rows, 2);
    assert_int_equal(agreed.keys.bytes, 5);
    assert_int_equal(agreed.keys.checksum,
                     row_sum(KEY("a"), a, KEY("one")) + row_sum(KEY("b"), b, BYTES_EMPTY));
    kv_single_close(&single);
}

/* ---- what the log says ---- */

static void test_kv_scrub_round_goes_through_all_shards_once(void **state)
{
    (void)state;
    struct kv_single single = {0};
    kv_single_open(&single, GROUP);
    assert_int_equal(mark(&single, 0, 5), ERR_CONFIG_BEHIND);
    all_to_us(&single);
    assert_int_equal(mark(&single, SHARDS, 5), ERR_SHARD_RANGE);
    for (uint32_t shard = 0; shard < SHARDS; shard++) {
        assert_int_equal(mark(&single, shard, 5), 0);
        uint64_t index = single.log.last_index;
        assert_int_equal(mark(&single, 0, 6), ERR_EXISTS); /* another leader's round */
        struct scrub_state scrub = scrub_of(single.replica.machine);
        assert_true(scrub.running);
        assert_int_equal(scrub.next_shard, shard);
        assert_int_equal(scrub.mark_index, index);
        struct kv_judgement late = {.mark_index = index - 1};
        assert_int_equal(judge(&single, shard, &late), ERR_EXISTS);
        struct kv_judgement right = {.mark_index = index, .time_ms = 9};
        assert_int_equal(judge(&single, shard, &right), 0);
        assert_int_equal(judge(&single, shard, &right), ERR_EXISTS); /* came twice */
    }
    struct scrub_state scrub = scrub_of(single.replica.machine);
    assert_false(scrub.running);
    assert_int_equal(scrub.finished_ms, 9);
    assert_int_equal(mark(&single, 0, 4), ERR_EXISTS); /* of long ago */
    kv_replica_crash(&single.replica, fake_store_unflushed(single.replica.fake));
    struct scrub_state loaded = scrub_of(single.replica.machine);
    assert_memory_equal(&loaded, &scrub, sizeof(scrub));
    kv_single_close(&single);
}

static void test_kv_scrub_differences_stay_until_the_shard_is_judged_again(void **state)
{
    (void)state;
    struct kv_single single = {0};
    kv_single_open(&single, GROUP);
    all_to_us(&single);
    assert_int_equal(mark(&single, 1, 5), 0);
    struct kv_judgement differs = {
        .mark_index = single.log.last_index, .differing_count = 2, .differing = {2, 3}};
    assert_int_equal(judge(&single, 1, &differs), 0);
    assert_int_equal(mark(&single, 2, 5), 0);
    struct kv_judgement alike = {.mark_index = single.log.last_index};
    assert_int_equal(judge(&single, 2, &alike), 0);
    struct scrub_state scrub = scrub_of(single.replica.machine);
    assert_int_equal(scrub.difference_count, 2);
    assert_true(scrub_state_differs(&scrub, 1, 3));
    assert_int_equal(mark(&single, 3, 5), 0);
    alike.mark_index = single.log.last_index;
    assert_int_equal(judge(&single, 3, &alike), 0);
    assert_int_equal(mark(&single, 1, 5), 0); /* the round is over: a single shard once more */
    alike.mark_index = single.log.last_index;
    assert_int_equal(judge(&single, 1, &alike), 0);
    assert_int_equal(scrub_of(single.replica.machine).difference_count, 0);
    assert_false(scrub_of(single.replica.machine).running);
    kv_single_close(&single);
}

static void test_kv_scrub_judgement_survives_encoding(void **state)
{
    (void)state;
    struct kv_judgement judgement = {.mark_index = 1,
                                     .time_ms = 2,
                                     .replica_id = 3,
                                     .all = {4, 5, 6},
                                     .has_keys = true,
                                     .keys = {7, 8, 9},
                                     .differing_count = 2,
                                     .differing = {3, 11}};
    struct kv_judgement decoded = {0};
    struct buf bytes = {0};
    kv_judgement_encode(&judgement, &bytes);
    assert_int_equal(kv_judgement_decode(buf_view(&bytes), &decoded), 0);
    assert_int_equal(decoded.replica_id, 3);
    assert_true(kv_sums_equal(&decoded.all, &judgement.all));
    assert_true(kv_sums_equal(&decoded.keys, &judgement.keys));
    assert_int_equal(decoded.differing[1], 11);
    for (size_t cut = 0; cut < bytes.size; cut++) {
        assert_int_equal(kv_judgement_decode(bytes_of(bytes.data, cut), &decoded), ERR_PROTOCOL);
    }
    buf_deinit(&bytes);
}

/* ---- what the answers come to ---- */

/* As in test_comparison.c: the same letter, the same rows; !: away; <: late; +: still counting; -: lost the mark.
 * Replicas are 1, 2, ... */
static enum scrub_verdict judge_of(const char *letters, const struct scrub_state *state,
                                   struct scrub_patience patience, struct kv_judgement *out)
{
    struct group_sums group = {0};
    for (const char *at = letters; *at != '\0'; at++) {
        struct replica_sums *replica = &group.replicas[group.count++];
        *replica = (struct replica_sums){.id = group.count, .voter = true, .answered = true};
        replica->error = *at == '!'   ? ERR_UNAVAILABLE
                         : *at == '<' ? ERR_CONFIG_BEHIND
                         : *at == '+' ? ERR_BUSY
                         : *at == '-' ? ERR_NOT_FOUND
                                      : 0;
        replica->sums.checksum = replica->error == 0 ? (uint64_t)*at : 0;
        group.voter_count++;
    }
    return scrub_judge(&group, state, NULL, patience, out);
}

static const struct scrub_patience impatient = {false, false};

static void expect(const char *letters, const struct scrub_state *state, uint64_t stops,
                   uint32_t differing)
{
    struct kv_judgement judgement;
    assert_int_equal(judge_of(letters, state, impatient, &judgement), SCRUB_JUDGED);
    if (judgement.replica_id != stops || judgement.differing_count != differing) {
        fail_msg("%s: %u differ, %u stops", letters, (unsigned)judgement.differing_count,
                 (unsigned)judgement.replica_id);
    }
}

static void test_kv_scrub_only_a_majority_stops_one(void **state)
{
    (void)state;
    const struct scrub_state clean = {.mark_index = 1, .mark_shard = 3};
    expect("AAA", &clean, 0, 0);
    expect("ABA", &clean, 2, 1);
    expect("BAA", &clean, 1, 1); /* the leader, too */
    expect("AB!", &clean, 0, 2); /* one against one */
    expect("AA!", &clean, 0, 0);
    expect("ABC", &clean, 0, 3);
    expect("AB", &clean, 0, 2);
    expect("A", &clean, 0, 0);
    expect("AABCA", &clean, 3, 2); /* one at a time */
}

static void test_kv_scrub_nobody_stops_while_another_is_healed(void **state)
{
    (void)state;
    struct scrub_state other = {
        .mark_index = 1, .mark_shard = 3, .difference_count = 1, .differences = {{7, 1}}};
    expect("ABA", &other, 0, 1);
    other.differences[0].replica_id = 2; /* the same one, in another shard */
    expect("ABA", &other, 2, 1);
    other.differences[0].replica_id = 9; /* no member any more */
    expect("ABA", &other, 2, 1);
    other.differences[0] = (struct scrub_difference){3, 2};
    expect("A!A", &other, 0, 1); /* still away: still not healed */
    expect("AAA", &other, 0, 0);
}

static void test_kv_scrub_waits_for_who_may_answer(void **state)
{
    (void)state;
    const struct scrub_state clean = {.mark_index = 1, .mark_shard = 3};
    struct kv_judgement judgement;
    const struct scrub_patience patient = {true, true};
    const struct scrub_patience with_the_late = {.for_late = true};
    assert_int_equal(judge_of("AA+", &clean, impatient, &judgement), SCRUB_WAIT);
    assert_int_equal(judge_of("AA!", &clean, patient, &judgement), SCRUB_WAIT);
    assert_int_equal(judge_of("AA!", &clean, with_the_late, &judgement), SCRUB_JUDGED);
    assert_int_equal(judge_of("AA<", &clean, with_the_late, &judgement), SCRUB_WAIT);
    assert_int_equal(judge_of("AA<", &clean, impatient, &judgement), SCRUB_JUDGED);
    assert_int_equal(judge_of("AA-", &clean, patient, &judgement), SCRUB_JUDGED);
    assert_int_equal(judge_of("A--", &clean, patient, &judgement), SCRUB_AGAIN);
}

static void test_scrub_round_dated_in_the_future_is_repeated_once(void **state)
{
    (void)state;
    const uint64_t day_ms = SCRUB_EVERY_DEFAULT / NS_PER_MS;
    const uint64_t now_ms = 1000 * day_ms;
    struct scrub_state scrub = {.round_ms = now_ms - 20, .finished_ms = now_ms - 10};
    assert_int_equal(scrub_age_ms(&scrub, now_ms), 20);
    scrub.round_ms = scrub.finished_ms = 2 * now_ms;
    assert_true(scrub_age_ms(&scrub, now_ms) >= day_ms);
    scrub.round_ms++; /* as scrub_begin names the next round */
    scrub.finished_ms = now_ms;
    assert_int_equal(scrub_age_ms(&scrub, now_ms), 0);
    assert_int_equal(scrub_age_ms(&scrub, now_ms + day_ms), day_ms);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_scrub_round_dated_in_the_future_is_repeated_once),
        cmocka_unit_test(test_kv_scrub_counts_many_rows_that_are_in_memory),
        cmocka_unit_test(test_kv_scrub_replicas_count_the_same_moment),
        cmocka_unit_test(test_kv_scrub_agreed_rows_are_those_that_clients_see),
        cmocka_unit_test(test_kv_scrub_round_goes_through_all_shards_once),
        cmocka_unit_test(test_kv_scrub_differences_stay_until_the_shard_is_judged_again),
        cmocka_unit_test(test_kv_scrub_judgement_survives_encoding),
        cmocka_unit_test(test_kv_scrub_only_a_majority_stops_one),
        cmocka_unit_test(test_kv_scrub_nobody_stops_while_another_is_healed),
        cmocka_unit_test(test_kv_scrub_waits_for_who_may_answer),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
