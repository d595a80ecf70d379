/* Quotas at groups' leaders: whom they concern, what is refused and how, how groups share a rate,
 * and when bytes are counted. By a clock of the test's own. */
#include "proto/redis/row_keys.h"
#include "support/base_test.h"
#include "support/keywords.h"

#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include "shardctrler/quota_sums.h"
#include "shardkv/service/quota/quota.h"
#include "shardkv/service/service.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SHARDS = 8, GROUPS = 2, OPS_MAX = 2048 };

struct fixture {
    char dir[64];
    struct auth *auth;
    struct roles roles;
    struct quota_gate *gates[GROUPS];
    struct kv_table *tables[GROUPS]; /* even shards, odd shards */
    struct quota_sums *sums;
    struct config *config;
    uint64_t term; /* of the controllers */
    bool is_cut_off[GROUPS];
    bool counts_stall[GROUPS];
    uint64_t rows[GROUPS], prepared[GROUPS]; /* the bytes that a count finds */
    uint64_t now_ns;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    struct quota_refusal refusals[OPS_MAX];
};

static void change(struct fixture *fixture, struct roles_change change)
{
    struct buf bytes = {0};
    char why[256] = "";
    (void)snprintf(change.by, sizeof(change.by), "root");
    if (roles_change(&fixture->roles, &change, why, sizeof(why)) != 0) {
        fail_msg("%s", why);
    }
    roles_encode(&fixture->roles, &bytes);
    auth_take_roles(fixture->auth, buf_view(&bytes));
    buf_deinit(&bytes);
}

static void set_quota(struct fixture *fixture, const char *user, const char *prefix,
                      uint64_t operations, uint64_t bytes)
{
    struct roles_change asked = {.kind = ROLES_QUOTA_SET,
                                 .prefix = bytes_of_string(prefix),
                                 .operations = operations,
                                 .bytes = bytes};
    (void)snprintf(asked.user, sizeof(asked.user), "%s", user);
    change(fixture, asked);
}

static struct kv_table *table_of(uint32_t group, uint32_t owner_of_first)
{
    struct config_share *config = config_share_create(config_create(1, SHARDS));
    struct shard_record shards[SHARDS] = {0};
    for (uint32_t i = 0; i < SHARDS; i++) {
        shards[i].state =
            (i == 0 ? owner_of_first : i % GROUPS) == group ? SHARD_SERVING : SHARD_ABSENT;
    }
    struct kv_table *table = kv_table_create(group + 1, config, shards, NULL, 0);
    config_share_unref(config);
    return table;
}

static int setup(void **state)
{
    struct fixture *fixture = mem_calloc(1, sizeof(*fixture));
    char why[256] = "";
    (void)snprintf(fixture->dir, sizeof(fixture->dir), "/tmp/shardkv-quota-XXXXXX");
    assert_non_null(mkdtemp(fixture->dir));
    const struct auth_options options = {.vfs = vfs_system(), .dir = fixture->dir};
    assert_int_equal(auth_create(&options, &fixture->auth, why, sizeof(why)), 0);
    roles_init(&fixture->roles);
    fixture->now_ns = 1000 * NS_PER_S;
    for (uint32_t i = 0; i < GROUPS; i++) {
        fixture->gates[i] = quota_gate_create(fixture->auth);
        fixture->tables[i] = table_of(i, 0);
        assert_false(quota_gate_is_on(fixture->gates[i]));
    }
    fixture->sums = quota_sums_create();
    fixture->config = config_create(1, SHARDS);
    fixture->config->group_count = GROUPS;
    fixture->config->groups =
        mem_realloc(fixture->config->groups, GROUPS * sizeof(struct config_group));
    for (uint32_t i = 0; i < SHARDS; i++) {
        fixture->config->owners[i] = 1 + i % GROUPS;
        fixture->config->groups[i % GROUPS] = (struct config_group){.id = 1 + i % GROUPS};
    }
    *state = fixture;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    for (uint32_t i = 0; i < GROUPS; i++) {
        quota_gate_destroy(fixture->gates[i]);
        kv_table_unref(fixture->tables[i]);
    }
    quota_sums_destroy(fixture->sums);
    config_free(fixture->config);
    auth_destroy(fixture->auth);
    roles_deinit(&fixture->roles);
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, fixture->dir), 0);
    free(fixture);
    return 0;
}

/* Judges `count` times the same operation, in one block; how many are refused. */
static uint32_t ask(struct fixture *fixture, uint32_t group, const struct rpc_caller *caller,
                    struct op op, uint32_t count)
{
    struct buf block = {0};
    block_put_header(&block, &(struct block_header){.count = count});
    for (uint32_t i = 0; i < count; i++) {
        block_put_op(&block, &op);
    }
    memset(fixture->refusals, 0, sizeof(fixture->refusals));
    uint32_t refused = quota_gate_judge(fixture->gates[group], caller, buf_view(&block),
                                        fixture->now_ns, fixture->refusals, fixture->text);
    buf_deinit(&block);
    return refused;
}

static uint32_t put(struct fixture *fixture, const char *key, uint32_t count)
{
    return ask(fixture, 0, NULL,
               (struct op){.kind = OP_PUT,
                           .key = bytes_of_string(key),
                           .value = bytes_of_string("0123456789")},
               count);
}

static uint32_t run_verb(struct fixture *fixture, enum txn_verb verb, const struct txn_step *steps,
                         uint32_t count)
{
    struct buf packed = {0};
    struct buf part = {0};
    struct buf keys = {0};
    bool has_steps = verb == TXN_PREPARE || verb == TXN_DECIDE;
    txn_put(&packed, steps, count);
    txn_part_add_key(&keys, steps[0].key);
    txn_part_put(&part, &(struct txn_part){.verb = verb,
                                           .owner_ms = 1000,
                                           .home = bytes_of_string("h"),
                                           .keys = buf_view(&keys),
                                           .key_count = 1,
                                           .steps = has_steps ? buf_view(&packed) : BYTES_EMPTY});
    uint32_t refused =
        ask(fixture, 0, NULL,
            (struct op){.kind = OP_TXN_PART, .key = steps[0].key, .value = buf_view(&part)}, 1);
    buf_deinit(&packed);
    buf_deinit(&keys);
    buf_deinit(&part);
    return refused;
}

static uint32_t run_steps(struct fixture *fixture, const struct txn_step *steps, uint32_t count)
{
    struct buf packed = {0};
    txn_put(&packed, steps, count);
    uint32_t refused =
        ask(fixture, 0, NULL,
            (struct op){.kind = OP_TXN, .key = steps[0].key, .value = buf_view(&packed)}, 1);
    buf_deinit(&packed);
    return refused;
}

static void test_group_transaction_counts_once_for_each_write(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step steps[1000];
    for (size_t i = 0; i < 1000; i++) {
        steps[i] = (struct txn_step){.kind = i < 10 ? TXN_IF_PRESENT : TXN_DELETE,
                                     .key = bytes_of_string(i % 2 == 0 ? "a/1" : "b/1")};
    }
    struct buf packed = {0};
    struct op op = {.kind = OP_TXN, .options = OP_OPTION_GROUP_TXN, .key = steps[0].key};
    set_quota(fixture, "", "a/", 100, 0);
    txn_put(&packed, steps, 70);
    op.value = buf_view(&packed);
    assert_int_equal(ask(fixture, 0, NULL, op, 1), 0);
    assert_int_equal(put(fixture, "a/1", 100), 30);

    /* A larger one is admitted, and uses up at most the next second. */
    buf_clear(&packed);
    txn_put(&packed, steps, 1000);
    op.value = buf_view(&packed);
    fixture->now_ns += NS_PER_S;
    assert_int_equal(ask(fixture, 0, NULL, op, 2), 1);
    fixture->now_ns += 1100 * NS_PER_MS;
    assert_int_equal(put(fixture, "a/1", 100), 90);
    buf_deinit(&packed);
}

static void test_group_transaction_as_parts_counts_once_for_each_shard(void **state)
{
    struct fixture *fixture = *state;
    const char *const keys[] = {"a/{x}1", "a/{x}2", "a/{y}1", "b/{z}1"};
    struct txn_step steps[40];
    for (size_t i = 0; i < 40; i++) {
        steps[i] = (struct txn_step){.kind = i % 4 == 2 ? TXN_IF_PRESENT : TXN_DELETE,
                                     .key = bytes_of_string(keys[i % 4])};
    }
    struct buf packed = {0};
    txn_put(&packed, steps, 40);
    const struct op op = {.kind = OP_TXN,
                          .options = OP_OPTION_GROUP_TXN,
                          .as_parts = true,
                          .key = steps[0].key,
                          .value = buf_view(&packed)};
    set_quota(fixture, "", "a/", 100, 0);
    assert_int_equal(ask(fixture, 0, NULL, op, 1), 0);
    assert_int_equal(put(fixture, "a/1", 100), 2);
    buf_deinit(&packed);
}

static void test_wide_group_transactions_keep_the_rate_and_block_only_each_other(void **state)
{
    enum { KEYS = 200, RATE = 10, SECONDS = 300, INTERVAL_S = 3 };
    struct fixture *fixture = *state;
    char keys[KEYS][16];
    struct txn_step steps[KEYS];
    for (int i = 0; i < KEYS; i++) {
        (void)snprintf(keys[i], sizeof(keys[i]), "a/%d", i);
        steps[i] = (struct txn_step){.kind = TXN_DELETE, .key = bytes_of_string(keys[i])};
    }
    struct buf all = {0};
    struct buf two = {0};
    txn_put(&all, steps, KEYS);
    txn_put(&two, steps, 2);
    struct op wide = {.kind = OP_TXN, .options = OP_OPTION_GROUP_TXN, .key = steps[0].key};
    struct op narrow = wide;
    wide.value = buf_view(&all);
    narrow.value = buf_view(&two);
    set_quota(fixture, "", "a/", RATE, 0);
    for (uint32_t group = 0; group < GROUPS; group++) {
        uint32_t key_count = 0;
        wide.as_parts = group == 1;
        for (int second = 0; second < SECONDS; second += INTERVAL_S) {
            fixture->now_ns += INTERVAL_S * NS_PER_S;
            assert_int_equal(ask(fixture, group, NULL, narrow, 1), 0);
            key_count += ask(fixture, group, NULL, wide, 1) == 0 ? 2 + KEYS : 2;
            assert_int_equal(fixture->refusals[0].version, 0);
        }
        assert_in_range(key_count, RATE * SECONDS * 8 / 10, RATE * SECONDS + KEYS);
    }
    set_quota(fixture, "", "a/", 1000, 0); /* a higher limit ends the wait */
    fixture->now_ns += 2 * NS_PER_S;
    assert_int_equal(ask(fixture, 1, NULL, wide, 1), 0);
    buf_deinit(&all);
    buf_deinit(&two);
}

static void test_a_rate_bounds_its_prefix_alone_and_says_when_to_come_back(void **state)
{
    struct fixture *fixture = *state;
    set_quota(fixture, "", "a/", 100, 0);
    assert_true(quota_gate_is_on(fixture->gates[0]));
    assert_int_equal(put(fixture, "b/1", 1000), 0);
    assert_int_equal(put(fixture, "a/1", 150), 50); /* in one block: each by itself */
    assert_int_equal(fixture->refusals[99].error, 0);
    assert_int_equal(fixture->refusals[100].error, ERR_BUSY);
    uint32_t wait_ms = result_wait_ms(ERR_BUSY, fixture->refusals[100].version);
    assert_in_range(wait_ms, 1, 20);
    assert_keywords(fixture->text, "quota & prefix 'a/' & 100 operations & 10 ms");
    const struct op get = {.kind = OP_GET, .key = bytes_of_string("a/1")};
    assert_int_equal(ask(fixture, 0, NULL, get, 1), 1);
    fixture->now_ns += wait_ms * NS_PER_MS;
    assert_int_equal(ask(fixture, 0, NULL, get, 1), 0);
    set_quota(fixture, "", "a/", QUOTA_NONE, 1000); /* changed live */
    assert_int_equal(ask(fixture, 0, NULL, get, 500), 0);
    change(fixture,
           (struct roles_change){.kind = ROLES_QUOTA_REMOVE, .prefix = bytes_of_string("a/")});
    assert_false(quota_gate_is_on(fixture->gates[0]));
}

static void test_a_transaction_is_bounded_by_each_of_its_keys_until_it_is_decided(void **state)
{
    struct fixture *fixture = *state;
    const struct txn_step steps[] = {
        {.kind = TXN_IF_VERSION, .key = bytes_of_string("b{t}")},
        {.kind = TXN_PUT, .key = bytes_of_string("a{t}"), .value = bytes_of_string("v")},
    };
    set_quota(fixture, "", "a", 1, 0);
    assert_int_equal(run_steps(fixture, steps, 1), 0);
    assert_int_equal(run_steps(fixture, steps, 2), 0);
    assert_int_equal(run_steps(fixture, steps, 2), 1);
    assert_int_equal(fixture->refusals[0].error, ERR_BUSY);
    assert_int_equal(run_steps(fixture, steps, 1), 0);
    assert_int_equal(run_verb(fixture, TXN_PREPARE, steps, 2), 1);
    assert_int_equal(run_verb(fixture, TXN_DECIDE, steps, 2), 1);
    /* What ends one always comes through, or its keys would stay locked. */
    assert_int_equal(run_verb(fixture, TXN_FINISH, steps, 2), 0);
    assert_int_equal(run_verb(fixture, TXN_CANCEL, steps, 2), 0);
    assert_int_equal(run_verb(fixture, TXN_FORGET, steps, 2), 0);
}

static void exchange(struct fixture *fixture, uint32_t group)
{
    struct quota_uses uses;
    struct buf request = {0};
    struct buf answer = {0};
    uint32_t silent = 0;
    quota_gate_report(fixture->gates[group], fixture->now_ns, &uses);
    uses.has_allowances = true;
    quota_uses_encode(&uses, &request);
    quota_uses_deinit(&uses);
    const struct quota_report report = {fixture->term, group + 1, buf_view(&request),
                                        fixture->now_ns};
    assert_int_equal(quota_sums_exchange(fixture->sums, fixture->config, report, &answer, &silent),
                     0);
    assert_int_equal(quota_uses_decode(buf_view(&answer), &uses), 0);
    quota_gate_learn(fixture->gates[group], &uses, silent, fixture->now_ns);
    quota_uses_deinit(&uses);
    buf_deinit(&request);
    buf_deinit(&answer);
}

/* Lets time pass, in which the leaders count and report as the service does. */
static void pass(struct fixture *fixture, uint64_t ns)
{
    for (uint64_t end_ns = fixture->now_ns + ns; fixture->now_ns < end_ns;) {
        fixture->now_ns += QUOTA_POLL_NS;
        for (uint32_t i = 0; i < GROUPS; i++) {
            struct quota_gate *gate = fixture->gates[i];
            struct quota_count due;
            quota_gate_observe(gate, fixture->tables[i], fixture->now_ns);
            while (!fixture->counts_stall[i] &&
                   quota_gate_next_count(gate, fixture->now_ns, &due)) {
                due.prepared_bytes = fixture->prepared[i];
                quota_gate_counted(gate, &due, 0, fixture->rows[i], fixture->now_ns);
                quota_count_deinit(&due);
            }
            if (!fixture->is_cut_off[i] && quota_gate_wants_report(gate, fixture->now_ns)) {
                exchange(fixture, i);
            }
        }
    }
}

/* Retries as a client does, for five seconds. Returns the last refusal. */
static int insist(struct fixture *fixture, uint32_t group, struct op op)
{
    for (uint64_t end_ns = fixture->now_ns + 5 * NS_PER_S; ask(fixture, group, NULL, op, 1) > 0 &&
                                                           fixture->refusals[0].error == ERR_BUSY &&
                                                           fixture->now_ns < end_ns;) {
        pass(fixture, QUOTA_POLL_NS);
    }
    return fixture->refusals[0].error;
}

static struct op put_of(size_t bytes)
{
    static const uint8_t value[10000];
    return (struct op){
        .kind = OP_PUT, .key = bytes_of_string("a/1"), .value = bytes_of(value, bytes - 3)};
}

static int add_row(struct fixture *fixture, uint32_t group, size_t bytes)
{
    int error = insist(fixture, group, put_of(bytes));
    fixture->rows[group] += error == 0 ? bytes : 0;
    return error;
}

/* Adds rows of 100 bytes to a group until one fails, and returns the refusal. */
static int fill(struct fixture *fixture, uint32_t group)
{
    int error = 0;
    for (int i = 0; i < 1000 && error == 0; i++) {
        error = add_row(fixture, group, 100);
    }
    return error;
}

static void start_quota(struct fixture *fixture, uint64_t first_bytes, uint64_t other_bytes)
{
    fixture->rows[0] = first_bytes;
    fixture->rows[1] = other_bytes;
    set_quota(fixture, "", "a/", 0, 10000);
    pass(fixture, 2 * NS_PER_S);
}

static void test_over_its_bytes_nothing_grows_and_the_rest_goes_on(void **state)
{
    struct fixture *fixture = *state;
    const struct txn_step steps[] = {
        {.kind = TXN_PUT, .key = bytes_of_string("a/1"), .value = bytes_of_string("v")},
        {.kind = TXN_DELETE, .key = bytes_of_string("a/1")},
    };
    set_quota(fixture, "", "a/", 0, 2048);
    fixture->rows[0] = 3072;
    pass(fixture, NS_PER_S);
    assert_int_equal(put(fixture, "a/1", 3), 3);
    assert_int_equal(fixture->refusals[2].error, ERR_NO_SPACE);
    assert_keywords(fixture->text,
                    "quota & prefix 'a/' & full & 3 KiB of 2 KiB & shardctl quota set");
    assert_int_equal(run_steps(fixture, steps, 2), 1);
    assert_int_equal(run_verb(fixture, TXN_PREPARE, steps, 2), 1);
    assert_int_equal(run_steps(fixture, steps + 1, 1), 0);
    assert_int_equal(put(fixture, "b", 1), 0);
    const struct bytes key = bytes_of_string("a/1");
    assert_int_equal(ask(fixture, 0, NULL, (struct op){.kind = OP_DELETE, .key = key}, 1), 0);
    assert_int_equal(ask(fixture, 0, NULL, (struct op){.kind = OP_GET, .key = key}, 1), 0);
    assert_int_equal(ask(fixture, 0, NULL, (struct op){.kind = OP_APPEND, .key = key}, 1), 1);
    fixture->rows[0] = 100; /* the next count notices deletes */
    pass(fixture, NS_PER_S + QUOTA_POLL_NS);
    assert_int_equal(put(fixture, "a/1", 1), 0);
}

static void test_one_group_can_fill_a_quota_exactly(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 0, 1000);
    assert_int_equal(put(fixture, "a/1", 100), 0); /* without waiting */
    assert_int_equal(fill(fixture, 0), ERR_NO_SPACE);
    assert_int_equal(fixture->rows[0], 9000);
    assert_int_equal(add_row(fixture, 1, 4), ERR_NO_SPACE);
}

static void test_groups_that_need_the_same_space_get_it_once(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 0, 0);
    for (int i = 0; i < 200; i++) {
        for (uint32_t group = 0; group < GROUPS; group++) {
            fixture->rows[group] += ask(fixture, group, NULL, put_of(9000), 1) == 0 ? 9000 : 0;
        }
        pass(fixture, QUOTA_POLL_NS);
    }
    assert_int_equal(fixture->rows[0] + fixture->rows[1], 9000);
    assert_int_equal(add_row(fixture, 0, 1001), ERR_NO_SPACE);
    assert_keywords(fixture->text, "too full for this write");
    assert_int_equal(add_row(fixture, 1, 1000), 0);
}

static void test_write_that_does_not_fit_is_refused_while_smaller_ones_go_on(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 2000, 0);
    for (int i = 0; i < 100; i++) {
        assert_int_equal(add_row(fixture, 0, 50), 0);
        assert_int_equal(ask(fixture, 0, NULL, put_of(9000), 1), 1);
        pass(fixture, QUOTA_POLL_NS);
    }
    assert_int_equal(fixture->refusals[0].error, ERR_NO_SPACE);
}

static void test_overwrites_and_deletes_elsewhere_cause_no_refusal(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 1000, 8000);
    for (int i = 0; i < 100; i++) {
        assert_int_equal(insist(fixture, 0, put_of(500)), 0);
    }
    pass(fixture, 20 * NS_PER_S);
    fixture->rows[1] = 0;
    assert_int_equal(add_row(fixture, 0, 9000), 0);
}

static void test_count_waits_for_writes_in_flight(void **state)
{
    struct fixture *fixture = *state;
    uint8_t ticket = 0;
    start_quota(fixture, 0, 0);
    quota_gate_begin_write(fixture->gates[0], &ticket);
    assert_int_equal(insist(fixture, 0, put_of(6000)), 0);
    assert_int_equal(add_row(fixture, 1, 6000), ERR_BUSY);
    fixture->rows[0] = 6000;
    quota_gate_end_write(fixture->gates[0], &ticket);
    assert_int_equal(add_row(fixture, 1, 6000), ERR_NO_SPACE);
}

static void test_new_leader_writes_before_its_count_and_keeps_the_quota(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 5000, 0);
    assert_int_equal(add_row(fixture, 0, 1000), 0); /* never reported */
    fixture->counts_stall[0] = true;
    for (int i = 0; i < 2; i++) {
        quota_gate_reset(fixture->gates[0]);
        assert_int_equal(add_row(fixture, 0, 100), 0);
    }
    assert_int_equal(fill(fixture, 1), ERR_BUSY);
    assert_true(fixture->rows[0] + fixture->rows[1] <= 10000);
    fixture->counts_stall[0] = false;
    assert_int_equal(fill(fixture, 1), ERR_NO_SPACE);
    assert_int_equal(fixture->rows[0] + fixture->rows[1], 10000);
}

static void test_group_without_controllers_keeps_its_allowance_and_no_more(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 0, 0);
    fixture->is_cut_off[0] = true;
    assert_int_equal(fill(fixture, 1), ERR_BUSY);
    assert_int_equal(fill(fixture, 0), ERR_BUSY);
    assert_keywords(fixture->text, "prefix 'a/' & being counted & controllers");
    assert_int_equal(fixture->rows[0], 2500);
    assert_int_equal(fixture->rows[1], 7500);
}

static void test_new_controller_leader_grants_no_space_twice(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 0, 6000);
    fixture->term++;
    assert_int_equal(fill(fixture, 0), ERR_NO_SPACE);
    assert_int_equal(fill(fixture, 1), ERR_NO_SPACE);
    assert_int_equal(fixture->rows[0] + fixture->rows[1], 10000);
}

static void test_migrating_rows_count_until_their_new_group_has_counted_them(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 8000, 0);
    for (uint32_t i = 0; i < GROUPS; i++) {
        kv_table_unref(fixture->tables[i]);
        fixture->tables[i] = table_of(i, 1);
    }
    fixture->rows[0] = 0;
    fixture->rows[1] = 8000;
    fixture->counts_stall[1] = true;
    assert_int_equal(fill(fixture, 0), ERR_BUSY);
    assert_true(fixture->rows[0] <= 2000);
    fixture->counts_stall[1] = false;
    assert_int_equal(fill(fixture, 0), ERR_NO_SPACE);
    assert_int_equal(fixture->rows[0], 2000);
}

/* The first group has the only range of an ordered prefix, and has frozen it for a migration. */
static void freeze_range(struct fixture *fixture, const char *start, const char *end)
{
    const struct shard_range range = {.keys = {bytes_of_string(start), bytes_of_string(end)},
                                      .version = 2};
    const struct shard_map draft = {.version = 2,
                                    .hash_count = SHARDS,
                                    .shard_count = SHARDS + 1,
                                    .prefix_count = 1,
                                    .prefixes = &range,
                                    .fence = KEY_INTERVAL_NONE,
                                    .ranges = &range};
    const struct shard_map *map = NULL;
    assert_int_equal(shard_map_build(&draft, &map), 0);
    struct config *config = config_create(2, SHARDS);
    config_set_map(config, map);
    shard_map_unref(map);
    struct shard_record shards[SHARDS + 1] = {[SHARDS].state = SHARD_FROZEN};
    for (uint32_t i = 0; i < SHARDS; i++) {
        shards[i].state = fixture->tables[0]->shards[i].state;
    }
    struct config_share *share = config_share_create(config);
    kv_table_unref(fixture->tables[0]);
    fixture->tables[0] = kv_table_create(1, share, shards, NULL, 0);
    config_share_unref(share);
}

static void test_only_a_migration_of_its_own_keys_delays_a_refusal(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 8000, 0);
    freeze_range(fixture, "b/", "b0");
    assert_int_equal(fill(fixture, 1), ERR_NO_SPACE);
    assert_int_equal(fixture->rows[1], 2000);
    freeze_range(fixture, "a/b/", "a/b0");
    pass(fixture, NS_PER_S);
    assert_int_equal(fill(fixture, 1), ERR_BUSY);
}

static void test_lower_quota_takes_the_allowance_back(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 0, 0);
    set_quota(fixture, "", "a/", 0, 500);
    assert_int_equal(fill(fixture, 0), ERR_NO_SPACE);
    assert_int_equal(fixture->rows[0], 500);
}

static void test_new_leader_starts_with_its_share_of_a_rate(void **state)
{
    struct fixture *fixture = *state;
    fixture->is_cut_off[0] = true;
    pass(fixture, QUOTA_POLL_NS);
    set_quota(fixture, "", "a/", 100, 0);
    quota_gate_reset(fixture->gates[0]);
    assert_int_equal(put(fixture, "a/1", 100), 50);
}

/* A PREPARE stores 1000 bytes. Returns the refusal. */
static int run_large(struct fixture *fixture, enum txn_verb verb, uint64_t id)
{
    static const uint8_t value[997];
    const struct txn_step step = {
        .kind = TXN_PUT, .key = bytes_of_string("a/1"), .value = bytes_of(value, sizeof(value))};
    struct buf steps = {0};
    struct buf part = {0};
    if (verb == TXN_PREPARE) {
        txn_put(&steps, &step, 1);
    }
    txn_part_put(&part, &(struct txn_part){.verb = verb,
                                           .large = true,
                                           .id = {{id, id}},
                                           .home = step.key,
                                           .steps = buf_view(&steps)});
    const struct op op = {.kind = OP_TXN_PART, .key = step.key, .value = buf_view(&part)};
    if (verb == TXN_PREPARE) {
        fixture->prepared[0] += insist(fixture, 0, op) == 0 ? 1000 : 0;
    } else {
        (void)ask(fixture, 0, NULL, op, 1);
    }
    buf_deinit(&steps);
    buf_deinit(&part);
    return fixture->refusals[0].error;
}

static void test_chunk_is_refused_only_if_a_new_count_leaves_no_room(void **state)
{
    struct fixture *fixture = *state;
    start_quota(fixture, 1000, 6500);
    for (uint64_t id = 1; id < 4; id++) {
        assert_int_equal(run_large(fixture, TXN_PREPARE, id), 0);
        assert_int_equal(run_large(fixture, TXN_PREPARE, id), 0);
        assert_int_equal(run_large(fixture, TXN_PREPARE, id), ERR_NO_SPACE);
        assert_keywords(fixture->text, "prefix 'a/' & too full for this transaction");
        assert_int_equal(insist(fixture, 0, put_of(100)), 0);
        fixture->prepared[0] = 0; /* it is canceled */
    }
}

static void test_begin_counts_toward_a_rate_and_renew_does_not(void **state)
{
    struct fixture *fixture = *state;
    set_quota(fixture, "", "a/", 1, 0);
    assert_int_equal(run_large(fixture, TXN_BEGIN, 1), 0);
    assert_int_equal(run_large(fixture, TXN_BEGIN, 2), ERR_BUSY);
    assert_int_equal(run_large(fixture, TXN_RENEW, 1), 0);
}

static void test_snapshot_and_its_pause_count_toward_a_user_rate(void **state)
{
    struct fixture *fixture = *state;
    struct quota_gate *gate = fixture->gates[0];
    const struct rpc_caller bob = {
        .common_name = "bob", .token = "", .peer = "", .is_certified = true};
    const struct op op = {.kind = OP_PUT, .key = bytes_of_string("x")};
    const struct quota_snapshot first = {.is_new = true, .pause_ms = 50};
    change(fixture, (struct roles_change){.kind = ROLES_USER_ADD, .user = "bob"});
    set_quota(fixture, "bob", "", 10, 0);
    assert_true(quota_gate_count_snapshot(gate, &bob, first, fixture->now_ns));
    assert_int_equal(ask(fixture, 0, &bob, op, 10), 6);
    assert_true(quota_gate_count_snapshot(gate, &bob, first, fixture->now_ns));
    assert_false(quota_gate_count_snapshot(gate, &bob, first, fixture->now_ns));
    assert_true(quota_gate_count_snapshot(gate, &bob, (struct quota_snapshot){0}, fixture->now_ns));
    assert_true(quota_gate_count_snapshot(gate, NULL, first, fixture->now_ns));
    assert_true(quota_gate_count_snapshot(gate, &bob, first, fixture->now_ns + NS_PER_S));
}

static void test_a_user_is_bounded_wherever_he_writes(void **state)
{
    struct fixture *fixture = *state;
    const struct rpc_caller bob = {
        .common_name = "bob", .token = "", .peer = "", .is_certified = true};
    const struct rpc_caller eve = {
        .common_name = "eve", .token = "", .peer = "", .is_certified = true};
    const struct op op = {.kind = OP_PUT, .key = bytes_of_string("x")};
    struct quota_count due;
    change(fixture, (struct roles_change){.kind = ROLES_USER_ADD, .user = "root"});
    change(fixture,
           (struct roles_change){.kind = ROLES_USER_GRANT, .user = "root", .role = "admin"});
    change(fixture, (struct roles_change){.kind = ROLES_USER_ADD, .user = "bob"});
    set_quota(fixture, "bob", "", 10, 0);
    assert_int_equal(ask(fixture, 0, &bob, op, 15), 5);
    set_quota(fixture, "bob", "", 0, 5000);
    assert_int_equal(ask(fixture, 0, &eve, op, 15), 0);
    assert_int_equal(ask(fixture, 0, NULL, op, 15), 0);
    /* What counts are the keys that he may write: while rights are off, all. */
    assert_true(quota_gate_next_count(fixture->gates[0], fixture->now_ns, &due));
    assert_int_equal(due.key_count, 1);
    assert_int_equal(due.keys[0].size, 0);
    /* Meanwhile they become others, so this count says nothing. */
    const char *const prefixes[] = {"a/b", "a/", "c"};
    change(fixture, (struct roles_change){.kind = ROLES_ROLE_ADD, .role = "r"});
    for (size_t i = 0; i < 3; i++) {
        change(fixture, (struct roles_change){.kind = ROLES_ROLE_GRANT,
                                              .role = "r",
                                              .rights = RIGHT_WRITE,
                                              .prefix = bytes_of_string(prefixes[i])});
    }
    change(fixture, (struct roles_change){.kind = ROLES_USER_GRANT, .user = "bob", .role = "r"});
    change(fixture, (struct roles_change){.kind = ROLES_ENABLE});
    fixture->now_ns += NS_PER_S;
    assert_int_equal(ask(fixture, 0, &bob, op, 1), 1);
    quota_gate_counted(fixture->gates[0], &due, 0, 1u << 30, fixture->now_ns);
    quota_count_deinit(&due);
    assert_int_equal(ask(fixture, 0, &bob, op, 1), 1);
    assert_int_equal(fixture->refusals[0].error, ERR_BUSY);
    assert_true(quota_gate_next_count(fixture->gates[0], fixture->now_ns, &due));
    assert_int_equal(due.key_count, 2); /* "a/b" begins with "a/" */
    quota_gate_counted(fixture->gates[0], &due, 0, 5000, fixture->now_ns);
    quota_count_deinit(&due);
    assert_int_equal(ask(fixture, 0, &bob, op, 1), 1);
    assert_int_equal(fixture->refusals[0].error, ERR_NO_SPACE);
    assert_int_equal(ask(fixture, 0, &eve, op, 1), 0);
    change(fixture, (struct roles_change){.kind = ROLES_USER_DELETE, .user = "bob"});
    assert_false(quota_gate_is_on(fixture->gates[0]));
}

/* A second in which each group is asked so often, evenly; what all of them let through. */
static uint32_t second(struct fixture *fixture, uint32_t first, uint32_t other, uint32_t silent)
{
    const struct op op = {.kind = OP_GET, .key = bytes_of_string("x")};
    uint32_t done = 0;
    fixture->is_cut_off[1] = silent > 0;
    for (uint32_t i = 0; i < 20; i++) {
        pass(fixture, NS_PER_S / 20);
        done += first / 20 - (first > 0 ? ask(fixture, 0, NULL, op, first / 20) : 0);
        done += other / 20 - (other > 0 ? ask(fixture, 1, NULL, op, other / 20) : 0);
    }
    return done;
}

static void test_groups_share_a_rate_by_what_is_asked_of_them(void **state)
{
    struct fixture *fixture = *state;
    set_quota(fixture, "", "", 1000, 0);
    const struct {
        uint32_t first, other, least, most;
    } cases[] = {
        {2000, 2000, 980, 1020}, /* both want more than there is */
        {8000, 0, 940, 1020},    /* one does: a twentieth waits at the other one */
        {0, 8000, 940, 1020},    /* and it may be the other one */
        {6000, 300, 940, 1020},  {700, 100, 800, 800}, /* there is enough */
        {100, 700, 800, 800},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        for (int warm = 0; warm < 4; warm++) {
            (void)second(fixture, cases[i].first, cases[i].other, 0);
        }
        uint32_t done = 0;
        for (int s = 0; s < 5; s++) {
            done += second(fixture, cases[i].first, cases[i].other, 0);
        }
        if (done < 5 * cases[i].least || done > 5 * cases[i].most) {
            fail_msg("%u and %u asked: %u a second come through", cases[i].first, cases[i].other,
                     done / 5);
        }
    }
}

/* A new leader of the controllers knows nothing of the others yet: nobody then takes their part. */
static void test_shares_stay_while_a_group_is_silent_for_a_moment(void **state)
{
    struct fixture *fixture = *state;
    set_quota(fixture, "", "", 1000, 4000);
    fixture->rows[0] = 1000;
    fixture->rows[1] = 3500;
    for (int i = 0; i < 5; i++) {
        (void)second(fixture, 4000, 4000, 0);
    }
    assert_int_equal(put(fixture, "k", 1), 1);
    assert_int_equal(fixture->refusals[0].error, ERR_NO_SPACE); /* what all groups store counts */
    fixture->term++;
    for (uint32_t s = 1; s < QUOTA_SILENT_NS / NS_PER_S; s++) {
        assert_in_range(second(fixture, 4000, 0, 1), 450, 550);
    }
    for (int i = 0; i < 4; i++) {
        (void)second(fixture, 4000, 0, 1);
    }
    assert_in_range(second(fixture, 4000, 0, 1), 900, 1020); /* it is gone, and so is its traffic */
    assert_int_equal(put(fixture, "k", 1), 1);
    assert_int_equal(fixture->refusals[0].error, ERR_NO_SPACE); /* but not its rows */
}

static void test_uses_that_are_none_are_refused(void **state)
{
    (void)state;
    struct quota_uses uses = {.has_allowances = true};
    struct quota_use one = {.of = {.operations = 5}, .asked = 7, .is_counted = true};
    struct buf bytes = {0};
    quota_uses_add(&uses, &(struct quota_uses){.count = 1, .all = &one});
    quota_uses_encode(&uses, &bytes);
    quota_uses_deinit(&uses);
    for (size_t size = 1; size < bytes.size; size++) {
        assert_int_equal(quota_uses_decode(bytes_of(bytes.data, size), &uses), ERR_CORRUPT);
        assert_null(uses.all);
    }
    assert_int_equal(quota_uses_decode(buf_view(&bytes), &uses), 0);
    assert_int_equal(uses.all[0].asked, 7);
    quota_uses_deinit(&uses);
    buf_deinit(&bytes);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

static void test_quota_exempts_a_few_reads_of_a_redis_setting(void **state)
{
    static const char key[] = "redis:0:" REDIS_SETTING_SUFFIX;
    struct fixture *fixture = *state;
    struct op op = {.kind = OP_GET, .key = bytes_of(key, sizeof(key) - 1)};
    set_quota(fixture, "", "redis:", 1, 0);
    assert_int_equal(ask(fixture, 0, NULL, op, 10), 0);
    op.kind = OP_PUT;
    assert_int_equal(ask(fixture, 0, NULL, op, 2), 1);
    op.kind = OP_GET;
    assert_int_equal(ask(fixture, 0, NULL, op, 10), 4);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_a_rate_bounds_its_prefix_alone_and_says_when_to_come_back),
        TEST(test_quota_exempts_a_few_reads_of_a_redis_setting),
        TEST(test_group_transaction_counts_once_for_each_write),
        TEST(test_wide_group_transactions_keep_the_rate_and_block_only_each_other),
        TEST(test_group_transaction_as_parts_counts_once_for_each_shard),
        TEST(test_a_transaction_is_bounded_by_each_of_its_keys_until_it_is_decided),
        TEST(test_over_its_bytes_nothing_grows_and_the_rest_goes_on),
        TEST(test_one_group_can_fill_a_quota_exactly),
        TEST(test_groups_that_need_the_same_space_get_it_once),
        TEST(test_write_that_does_not_fit_is_refused_while_smaller_ones_go_on),
        TEST(test_overwrites_and_deletes_elsewhere_cause_no_refusal),
        TEST(test_count_waits_for_writes_in_flight),
        TEST(test_new_leader_writes_before_its_count_and_keeps_the_quota),
        TEST(test_group_without_controllers_keeps_its_allowance_and_no_more),
        TEST(test_new_controller_leader_grants_no_space_twice),
        TEST(test_migrating_rows_count_until_their_new_group_has_counted_them),
        TEST(test_only_a_migration_of_its_own_keys_delays_a_refusal),
        TEST(test_lower_quota_takes_the_allowance_back),
        TEST(test_new_leader_starts_with_its_share_of_a_rate),
        TEST(test_chunk_is_refused_only_if_a_new_count_leaves_no_room),
        TEST(test_begin_counts_toward_a_rate_and_renew_does_not),
        TEST(test_snapshot_and_its_pause_count_toward_a_user_rate),
        TEST(test_a_user_is_bounded_wherever_he_writes),
        TEST(test_groups_share_a_rate_by_what_is_asked_of_them),
        TEST(test_shares_stay_while_a_group_is_silent_for_a_moment),
        TEST(test_uses_that_are_none_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
