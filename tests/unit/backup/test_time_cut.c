/* A model cluster knows when each write really took effect. Its journal is cut at every millisecond, and each cut must
 * be a prefix of the writes in that order. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/restore/time_cut.h"
#include "backup/restore/txn_cut.h"
#include "base/assert.h"
#include "base/rng.h"

#include <string.h>

enum {
    GROUPS = 3, /* group g + 1 serves shard g */
    START_MS = 1000 * 1000,
    LENGTH_MS = 400,
    POINT_EVERY_MS = 100,
    FAULT_MS = 230, /* after the start */
    OUTAGE_MS = 40,
    WRITES_MAX = 8192,
};

struct options {
    uint64_t seed;
    uint32_t write_every_us;  /* on average */
    uint32_t sample_error_us; /* at most, on each side */
    bool one_group;
    bool transactions;  /* half of them have a coordinator shard that makes no change */
    bool two_ids;       /* the coordinator and the participant report different transactions */
    bool reused_ids;    /* the client has only three, and pauses before each transaction */
    bool outage;        /* the log time of group 1 stalls from FAULT_MS on, and a new term begins */
    bool follower_away; /* it takes only the first and the last point */
    bool clock_step;    /* the follower's clock is set back by 5 ms at FAULT_MS */
    bool old_points;    /* from before version 0.4 */
    bool unstamped;     /* the changes of group 1 were imported */
    int64_t leader_skew_us;
};

struct model_item {
    struct journal_item item;
    uint32_t write; /* of a change */
};

struct model {
    struct options options;
    struct rng rng;
    uint64_t now_us;
    uint64_t versions[GROUPS];
    uint64_t effect_us[WRITES_MAX];
    uint32_t write_count;
    uint32_t keys[WRITES_MAX]; /* of the changes */
    uint32_t next_key;         /* 0: the next change has a key of its own */
    bool migrated;             /* group 3 serves shard 0 too */
    ARRAY(struct model_item) items;
};

static uint64_t fault_us(void)
{
    return (uint64_t)(START_MS + FAULT_MS) * 1000;
}

static bool is_down(const struct model *model, uint32_t shard)
{
    return model->options.outage && shard == 0 && model->now_us >= fault_us() &&
           model->now_us < fault_us() + (uint64_t)OUTAGE_MS * 1000;
}

/* Each group's log time has an offset of its own, and gains 100 ppm for each lower group. */
static struct entry_stamp stamp_now(const struct model *model, uint32_t shard)
{
    uint64_t passed_us = model->now_us - (uint64_t)START_MS * 1000;
    bool restarted = model->options.outage && shard == 0 && model->now_us >= fault_us();
    return (struct entry_stamp){.term = restarted ? 2 : 1,
                                .time_us = (shard + 1) * 7000123ULL + passed_us +
                                           passed_us * shard / 10000 -
                                           (restarted ? (uint64_t)OUTAGE_MS * 1000 : 0)};
}

static uint64_t step_us(const struct model *model)
{
    return model->options.clock_step && model->now_us >= fault_us() ? 5000 : 0;
}

static void add_change(struct model *model, uint32_t shard, uint64_t txn, uint32_t locked_ms)
{
    bool stamped = !model->options.unstamped || shard != 0;
    uint32_t owner = model->migrated && shard == 0 ? 2 : shard;
    ASSERT(model->items.count < WRITES_MAX);
    uint32_t *key = &model->keys[model->items.count];
    *key = model->next_key != 0 ? model->next_key : UINT32_MAX - (uint32_t)model->items.count;
    model->next_key = 0;
    ARRAY_PUSH(&model->items,
               (struct model_item){
                   .item = {.kind = JOURNAL_PUT,
                            .shard = shard,
                            .number = ++model->versions[shard],
                            .key = bytes_of(key, sizeof(*key)),
                            .txn = txn,
                            .locked_ms = locked_ms,
                            .group = owner + 1,
                            .stamp = stamped ? stamp_now(model, owner) : (struct entry_stamp){0}},
                   .write = model->write_count - 1});
}

static void take_effect(struct model *model)
{
    ASSERT(model->write_count < WRITES_MAX);
    model->effect_us[model->write_count++] = model->now_us;
}

static void pass_time(struct model *model, uint32_t mean_us)
{
    model->now_us += 1 + rng_below(&model->rng, 2ULL * mean_us);
}

static void run_put(struct model *model)
{
    uint32_t shard = model->options.one_group ? 0 : (uint32_t)rng_below(&model->rng, GROUPS);
    if (!is_down(model, shard)) {
        take_effect(model);
        add_change(model, shard, CHANGE_TXN_NONE, 0);
    }
}

/* Group 1 is the participant, and group 2 the coordinator. Other clients write before the transaction is finished. */
static void run_transaction(struct model *model)
{
    uint64_t txn = CHANGE_TXN_MAX - model->write_count;
    if (model->options.reused_ids) {
        txn = CHANGE_TXN_MAX - rng_below(&model->rng, 3);
        model->now_us += 1000;
    }
    uint64_t locked_ms = stamp_now(model, 0).time_us / 1000;
    model->now_us += 1000;
    take_effect(model);
    uint32_t write = model->write_count - 1;
    if (rng_chance(&model->rng, 1, 2)) {
        add_change(model, 1, model->options.two_ids ? CHANGE_TXN_WITH_USER + write : txn, 0);
    }
    for (uint32_t i = 0; i < 3 || is_down(model, 0); i++) {
        pass_time(model, model->options.write_every_us);
        run_put(model);
    }
    model->now_us++;
    while (is_down(model, 0)) {
        model->now_us++;
    }
    add_change(model, 0, txn, (uint32_t)(stamp_now(model, 0).time_us / 1000 - locked_ms));
    model->items.items[model->items.count - 1].write = write;
}

static void take_point(struct model *model)
{
    uint64_t follower_us = model->now_us - step_us(model);
    for (uint32_t shard = 0; shard < GROUPS; shard++) {
        uint32_t error_us = model->options.sample_error_us + 1;
        const struct clock_sample sample = {
            .group = shard + 1,
            .stamp = stamp_now(model, shard),
            .earliest_us = follower_us - 1 - rng_below(&model->rng, error_us),
            .latest_us = follower_us + 1 + rng_below(&model->rng, error_us),
            .leader_us = follower_us + (shard == 0 ? (uint64_t)model->options.leader_skew_us : 0),
            .boot_us = 500000 - step_us(model)};
        /* After a step, the samples of a group that did not answer in time are missing. */
        if (step_us(model) == 0 || shard != 1) {
            ARRAY_PUSH(&model->items,
                       (struct model_item){.item = {.kind = JOURNAL_CLOCK, .clock = sample}});
        }
    }
    ARRAY_PUSH(&model->items, (struct model_item){.item = {.kind = JOURNAL_POINT,
                                                           .time_ms = follower_us / 1000,
                                                           .exact = !model->options.old_points}});
}

static void run_model(struct model *model)
{
    uint64_t end_us = (uint64_t)(START_MS + LENGTH_MS + 10) * 1000;
    uint64_t point_us = 0;
    rng_init(&model->rng, model->options.seed);
    model->now_us = (uint64_t)START_MS * 1000;
    while (model->now_us < end_us) {
        if (model->now_us >= point_us && !is_down(model, 0)) {
            take_point(model);
            point_us = model->options.follower_away ? UINT64_MAX
                                                    : model->now_us + POINT_EVERY_MS * 1000ULL;
        }
        pass_time(model, model->options.write_every_us);
        if (model->options.transactions && !is_down(model, 0) && rng_chance(&model->rng, 1, 5)) {
            run_transaction(model);
        } else {
            run_put(model);
        }
        model->now_us++;
    }
    take_point(model);
}

static void read_window(const struct model *model, uint64_t at_ms, struct time_cut *cut)
{
    struct manifest_shard shards[GROUPS] = {{.time_ms = START_MS}};
    const struct manifest backup = {.begun_ms = START_MS,
                                    .ended_ms = START_MS,
                                    .consistent = true,
                                    .linearizable = true,
                                    .shard_count = GROUPS,
                                    .shards = shards};
    struct watch_place places[GROUPS] = {0};
    const struct journal_head now = {.shard_count = GROUPS, .places = places};
    bool closed = false;
    time_cut_init(cut, &backup, at_ms);
    for (size_t i = 0; i < model->items.count && !closed; i++) {
        const struct journal_item *item = &model->items.items[i].item;
        places[item->shard].after += journal_is_change(item->kind);
        closed = time_cut_take(cut, &now, item);
    }
    assert_true(closed);
    assert_int_equal(cut->exact, !model->options.old_points);
    assert_true(cut->selects);
}

static void include_write(void *included, struct past_change *change)
{
    ((bool *)included)[change->value_at] = true;
    free(change);
}

/* Adds the transactions that have the number of an included change, as the restore does. */
static void complete_transactions(const struct model *model, const struct time_cut *cut,
                                  bool included[WRITES_MAX])
{
    struct txn_cut txns;
    txn_cut_init(&txns, GROUPS);
    for (size_t i = 0; i < model->items.count; i++) {
        const struct journal_item *item = &model->items.items[i].item;
        if (!journal_is_change(item->kind) || item->txn == CHANGE_TXN_NONE) {
            continue;
        }
        if (time_cut_includes(cut, item)) {
            txn_cut_include(&txns, item);
            txn_cut_pass_point(&txns, cut->opening.versions);
            continue;
        }
        struct past_change *change = mem_alloc(sizeof(*change) + item->key.size);
        *change = (struct past_change){.shard = item->shard,
                                       .number = item->number,
                                       .key_size = (uint32_t)item->key.size,
                                       .value_at = model->items.items[i].write};
        memcpy(change->key, item->key.data, item->key.size);
        txn_cut_defer(&txns, change, item->txn, TXN_CUT_UNLOCKED);
    }
    assert_true(txn_cut_complete(&txns, cut->closing.versions, include_write, included));
    txn_cut_deinit(&txns);
}

/* Returns how much later than the requested time the cut says it may be. */
static uint64_t check_cut(const struct model *model, uint64_t at_ms)
{
    struct time_cut cut;
    bool included[WRITES_MAX] = {false};
    read_window(model, at_ms, &cut);
    for (size_t i = 0; i < model->items.count; i++) {
        const struct model_item *item = &model->items.items[i];
        if (journal_is_change(item->item.kind) && time_cut_includes(&cut, &item->item)) {
            included[item->write] = true;
        }
    }
    for (size_t i = 0; i < model->items.count && model->options.two_ids; i++) {
        const struct model_item *item = &model->items.items[i];
        if (journal_is_change(item->item.kind)) { /* txn_cut.h could not add the other part */
            assert_int_equal(time_cut_includes(&cut, &item->item), included[item->write]);
        }
    }
    if (model->options.reused_ids) {
        complete_transactions(model, &cut, included);
    }
    uint32_t count = 0;
    while (count < model->write_count && included[count]) {
        count++;
    }
    for (uint32_t i = count; i < model->write_count; i++) {
        if (included[i]) {
            fail_msg("seed %lu, time %lu: write %u is restored without write %u",
                     model->options.seed, at_ms, i, count);
        }
    }
    assert_true(count == model->write_count || model->effect_us[count] >= at_ms * 1000);
    uint64_t latest_ms = cut.exact ? cut.latest_ms : cut.closing.time_ms;
    assert_true(count == 0 || model->effect_us[count - 1] / 1000 <=
                                  latest_ms + (model->options.clock_step ? 5 : 0));
    uint64_t late_ms = cut.latest_ms - at_ms;
    time_cut_deinit(&cut);
    return late_ms;
}

struct tally {
    uint32_t cuts;
    uint32_t late; /* by more than two milliseconds */
};

static struct tally check_all(struct options options)
{
    struct tally tally = {0};
    for (options.seed = 1; options.seed <= 3; options.seed++) {
        struct model *model = mem_calloc(1, sizeof(*model));
        model->options = options;
        run_model(model);
        for (uint64_t at_ms = START_MS + 1; at_ms < START_MS + LENGTH_MS; at_ms++) {
            tally.late += check_cut(model, at_ms) > 2;
            tally.cuts++;
        }
        ARRAY_DEINIT(&model->items);
        free(model);
    }
    return tally;
}

static void test_cut_with_precise_samples_is_at_the_requested_time(void **state)
{
    (void)state;
    assert_int_equal(check_all((struct options){.write_every_us = 500, .sample_error_us = 50}).late,
                     0);
}

static void test_cut_with_imprecise_samples_is_later_and_says_so(void **state)
{
    (void)state;
    struct tally tally =
        check_all((struct options){.write_every_us = 300, .sample_error_us = 2000});
    assert_true(tally.late > tally.cuts / 2);
}

static void test_cut_of_one_busy_group_needs_no_gap(void **state)
{
    (void)state;
    const struct options options = {
        .write_every_us = 100, .sample_error_us = 900, .one_group = true};
    assert_int_equal(check_all(options).late, 0);
}

static void test_cut_around_an_outage_is_at_the_requested_time(void **state)
{
    (void)state;
    struct options options = {.write_every_us = 500, .sample_error_us = 50, .outage = true};
    assert_int_equal(check_all(options).late, 0);
    options.follower_away = true;
    assert_int_equal(check_all(options).late, 0);
}

static void test_cut_has_transactions_that_committed_without_a_change(void **state)
{
    (void)state;
    struct options options = {.write_every_us = 500, .sample_error_us = 50, .transactions = true};
    struct tally tally = check_all(options);
    assert_true(tally.late < tally.cuts / 2);
    options.outage = true;
    (void)check_all(options);
    options.follower_away = true;
    (void)check_all(options);
}

/* As when authorization is enabled between its PREPARE and its DECIDE. */
static void test_cut_keeps_a_transaction_with_two_ids_whole(void **state)
{
    (void)state;
    (void)check_all((struct options){
        .write_every_us = 500, .sample_error_us = 50, .transactions = true, .two_ids = true});
}

/* As when the upgrade is finalized between them, with authorization on. */
static void test_old_cut_keeps_a_transaction_with_two_ids_whole(void **state)
{
    (void)state;
    (void)check_all((struct options){
        .write_every_us = 500, .transactions = true, .two_ids = true, .old_points = true});
}

static void test_cut_across_a_clock_step_is_a_prefix(void **state)
{
    (void)state;
    (void)check_all(
        (struct options){.write_every_us = 500, .sample_error_us = 50, .clock_step = true});
}

static void test_cut_with_unstamped_changes_is_the_closing_point(void **state)
{
    (void)state;
    struct tally tally = check_all((struct options){.write_every_us = 500, .unstamped = true});
    assert_true(tally.late > tally.cuts * 9 / 10);
}

static void test_cut_reports_a_leader_with_another_clock(void **state)
{
    (void)state;
    const int64_t skews_us[] = {-400000, 0, 250000};
    for (size_t i = 0; i < 3; i++) {
        struct model *model = mem_calloc(1, sizeof(*model));
        struct time_cut cut;
        model->options = (struct options){.write_every_us = 500, .leader_skew_us = skews_us[i]};
        run_model(model);
        assert_int_equal(check_cut(model, START_MS + 150), 0);
        read_window(model, START_MS + 150, &cut);
        assert_int_equal(cut.leader_behind_ms, i == 0 ? 401 : 0);
        assert_int_equal(cut.leader_ahead_ms, i == 2 ? 251 : 0);
        time_cut_deinit(&cut);
        ARRAY_DEINIT(&model->items);
        free(model);
    }
}

static void test_cut_with_reused_ids_is_a_prefix(void **state)
{
    (void)state;
    (void)check_all((struct options){
        .write_every_us = 1500, .sample_error_us = 50, .transactions = true, .reused_ids = true});
}

/* ---- scripts, in which all transactions have one ID ---- */

enum { SCRIPT_MS = 50, KEY = 7, LOCK_UNKNOWN = -1 };

enum action {
    END,
    PUT,
    DECIDE, /* commits a transaction with a change in the coordinator shard */
    COMMIT, /* commits one without */
    FINISH, /* of the transaction that committed last */
    MIGRATE,
};

struct event {
    uint32_t at_us; /* after the start */
    enum action action;
    uint32_t shard;
    int32_t locked_at_us; /* of a FINISH */
    uint32_t key;         /* as model.next_key */
};

static void run_finish(struct model *model, const struct event *event, uint32_t write)
{
    uint64_t time_us = stamp_now(model, event->shard).time_us;
    uint64_t locked_us = time_us - (event->at_us - (uint32_t)event->locked_at_us);
    uint32_t locked_ms = (uint32_t)(time_us / 1000 - locked_us / 1000);
    locked_ms = locked_ms > 0 ? locked_ms : 1;
    add_change(model, event->shard, CHANGE_TXN_MAX,
               event->locked_at_us == LOCK_UNKNOWN ? CHANGE_LOCKED_UNKNOWN : locked_ms);
    model->items.items[model->items.count - 1].write = write;
}

/* Checks every cut, and returns the longest interval in milliseconds. */
static uint64_t check_script(const struct event *event)
{
    struct model *model = mem_calloc(1, sizeof(*model));
    uint32_t committed = 0;
    uint64_t late_ms = 0;
    model->options.reused_ids = true;
    model->now_us = START_MS * 1000ULL;
    rng_init(&model->rng, 1);
    take_point(model);
    for (; event->action != END; event++) {
        model->now_us = START_MS * 1000ULL + event->at_us;
        model->next_key = event->key;
        model->migrated = model->migrated || event->action == MIGRATE;
        if (event->action == DECIDE || event->action == COMMIT) {
            committed = model->write_count;
            take_effect(model);
        }
        if (event->action == PUT) {
            take_effect(model);
            add_change(model, event->shard, CHANGE_TXN_NONE, 0);
        } else if (event->action == DECIDE) {
            add_change(model, event->shard, CHANGE_TXN_MAX, 0);
        } else if (event->action == FINISH) {
            run_finish(model, event, committed);
        }
    }
    model->now_us = (START_MS + SCRIPT_MS) * 1000ULL;
    take_point(model);
    for (uint64_t at_ms = START_MS + 1; at_ms < START_MS + SCRIPT_MS; at_ms++) {
        uint64_t interval_ms = check_cut(model, at_ms);
        late_ms = interval_ms > late_ms ? interval_ms : late_ms;
    }
    ARRAY_DEINIT(&model->items);
    free(model);
    return late_ms;
}

#define SCRIPT(...) check_script((const struct event[]){__VA_ARGS__, {0}})
#define AT(time_us, ...)                                                                           \
    {                                                                                              \
        .at_us = (time_us), .action = __VA_ARGS__                                                  \
    }

static void test_reused_id_with_two_decisions(void **state)
{
    (void)state;
    /* The interval ends with the second transaction, and not at the closing point. */
    assert_int_equal(SCRIPT(AT(10000, DECIDE, .shard = 0), AT(20000, PUT, .shard = 2),
                            AT(30500, DECIDE, .shard = 1), AT(40000, PUT, .shard = 2)),
                     21);
    /* The second decision belongs to a later transaction, although the clocks cannot show it. */
    (void)SCRIPT(AT(10000, DECIDE, .shard = 0), AT(10001, DECIDE, .shard = 1),
                 AT(20000, PUT, .shard = 0), AT(30000, COMMIT),
                 AT(30500, FINISH, .shard = 2, .locked_at_us = LOCK_UNKNOWN));
}

static void test_reused_id_with_a_lock_after_the_first_change(void **state)
{
    (void)state;
    (void)SCRIPT(AT(10000, DECIDE, .shard = 0), AT(20000, PUT, .shard = 2), AT(30000, COMMIT),
                 AT(31000, FINISH, .shard = 1, .locked_at_us = 15000));
    /* Only the log times of the group show this one. */
    (void)SCRIPT(AT(10000, COMMIT), AT(10800, FINISH, .shard = 0, .locked_at_us = 9000),
                 AT(20000, PUT, .shard = 2), AT(30000, COMMIT),
                 AT(31000, FINISH, .shard = 0, .locked_at_us = 10900));
}

static void test_reused_id_with_a_decision_and_two_changes_of_a_shard(void **state)
{
    (void)state;
    (void)SCRIPT(AT(10000, DECIDE, .shard = 0), AT(11000, FINISH, .shard = 1, .locked_at_us = 9000),
                 AT(20000, PUT, .shard = 2), AT(30000, COMMIT),
                 AT(31000, FINISH, .shard = 1, .locked_at_us = LOCK_UNKNOWN));
}

static void test_reused_id_with_a_write_to_a_key_that_should_be_locked(void **state)
{
    (void)state;
    (void)SCRIPT(AT(10000, DECIDE, .shard = 0), AT(20000, PUT, .shard = 1, .key = KEY),
                 AT(30000, COMMIT),
                 AT(31000, FINISH, .shard = 1, .locked_at_us = LOCK_UNKNOWN, .key = KEY));
    /* The write follows the first change too closely for the clocks, here and across a migration. */
    (void)SCRIPT(AT(10000, COMMIT), AT(10998, FINISH, .shard = 0, .locked_at_us = 9000),
                 AT(10999, PUT, .shard = 0, .key = KEY), AT(20000, PUT, .shard = 1),
                 AT(30000, COMMIT),
                 AT(31000, FINISH, .shard = 0, .locked_at_us = LOCK_UNKNOWN, .key = KEY));
    (void)SCRIPT(AT(10000, COMMIT), AT(10998, FINISH, .shard = 0, .locked_at_us = 9000),
                 AT(10999, PUT, .shard = 0, .key = KEY), AT(15000, MIGRATE),
                 AT(20000, PUT, .shard = 1), AT(30000, COMMIT),
                 AT(31000, FINISH, .shard = 0, .locked_at_us = LOCK_UNKNOWN, .key = KEY));
}

static void test_reused_id_hides_no_commit(void **state)
{
    (void)state;
    (void)SCRIPT(AT(10000, COMMIT), AT(20000, FINISH, .shard = 1, .locked_at_us = 9000),
                 AT(30000, DECIDE, .shard = 0));
    (void)SCRIPT(AT(10000, COMMIT), AT(20000, FINISH, .shard = 1, .locked_at_us = 9000),
                 AT(30000, COMMIT), AT(31000, FINISH, .shard = 2, .locked_at_us = 29000));
}

/* The journal has the second transaction, which is not in the cut, before the opening point. */
static void test_reused_id_is_not_joined_across_a_point(void **state)
{
    (void)state;
    const uint64_t opening[GROUPS] = {1};
    const uint64_t closing[GROUPS] = {2};
    bool included[1] = {false};
    struct txn_cut txns;
    struct past_change *change = mem_calloc(1, sizeof(*change));
    change->number = 2;
    txn_cut_init(&txns, GROUPS);
    txn_cut_include(&txns, &(struct journal_item){.number = 1, .txn = CHANGE_TXN_MAX});
    txn_cut_defer(&txns, change, CHANGE_TXN_MAX, TXN_CUT_UNLOCKED);
    txn_cut_pass_point(&txns, opening);
    assert_true(txn_cut_complete(&txns, closing, include_write, included));
    assert_false(included[0]);
    txn_cut_deinit(&txns);
}

static void test_cut_within_one_slow_transaction_is_at_the_requested_time(void **state)
{
    (void)state;
    /* Its participants fail over or migrate. */
    assert_in_range(SCRIPT(AT(5000, PUT, .shard = 0, .key = KEY), AT(10000, DECIDE, .shard = 1),
                           AT(15000, MIGRATE), AT(20000, PUT, .shard = 2),
                           AT(30000, FINISH, .shard = 0, .locked_at_us = LOCK_UNKNOWN, .key = KEY),
                           AT(40000, FINISH, .shard = 2, .locked_at_us = LOCK_UNKNOWN)),
                    0, 1);
    /* It is large, and one key fills two chunks. */
    assert_in_range(SCRIPT(AT(2000, PUT, .shard = 0, .key = KEY), AT(10000, COMMIT),
                           AT(10500, FINISH, .shard = 1, .locked_at_us = 9900),
                           AT(15000, FINISH, .shard = 0, .locked_at_us = 3000, .key = KEY),
                           AT(20000, PUT, .shard = 0),
                           AT(25000, FINISH, .shard = 0, .locked_at_us = 3000, .key = KEY),
                           AT(30000, PUT, .shard = 0, .key = KEY),
                           AT(40000, FINISH, .shard = 0, .locked_at_us = LOCK_UNKNOWN)),
                    0, 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_cut_with_precise_samples_is_at_the_requested_time),
        cmocka_unit_test(test_cut_with_imprecise_samples_is_later_and_says_so),
        cmocka_unit_test(test_cut_of_one_busy_group_needs_no_gap),
        cmocka_unit_test(test_cut_around_an_outage_is_at_the_requested_time),
        cmocka_unit_test(test_cut_has_transactions_that_committed_without_a_change),
        cmocka_unit_test(test_cut_keeps_a_transaction_with_two_ids_whole),
        cmocka_unit_test(test_old_cut_keeps_a_transaction_with_two_ids_whole),
        cmocka_unit_test(test_cut_across_a_clock_step_is_a_prefix),
        cmocka_unit_test(test_cut_with_unstamped_changes_is_the_closing_point),
        cmocka_unit_test(test_cut_reports_a_leader_with_another_clock),
        cmocka_unit_test(test_cut_with_reused_ids_is_a_prefix),
        cmocka_unit_test(test_reused_id_with_two_decisions),
        cmocka_unit_test(test_reused_id_with_a_lock_after_the_first_change),
        cmocka_unit_test(test_reused_id_with_a_decision_and_two_changes_of_a_shard),
        cmocka_unit_test(test_reused_id_with_a_write_to_a_key_that_should_be_locked),
        cmocka_unit_test(test_reused_id_hides_no_commit),
        cmocka_unit_test(test_reused_id_is_not_joined_across_a_point),
        cmocka_unit_test(test_cut_within_one_slow_transaction_is_at_the_requested_time),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
