/* Point-in-time recovery keeps transactions whole. A model bank writes a journal as `shardctl backup --follow` does,
 * and the balances restored at many times are compared with the model's history. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/restore/past.h"
#include "backup/write/shard_copy.h"
#include "base/rng.h"
#include "proto/shard_hash.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SHARDS = 3, ACCOUNTS = 12, STEPS = 1500, START_MS = 100000 };

struct options {
    uint64_t seed;
    int64_t skew_ms[SHARDS]; /* of each leader's clock */
    bool torn_backups;       /* as version 0.2 takes them */
    /* Before this step, as version 0.2: no transaction IDs and no snapshots. */
    uint32_t upgrade_step;
    /* Every other transfer has a coordinator shard without writes, so its commit makes no change. */
    bool silent_commits;
    bool reused_ids; /* every transfer has the same ID */
};

struct change {
    uint8_t account;
    int64_t balance;
    uint64_t txn;
    uint64_t time_ms;
    uint32_t locked_ms;
};

struct bank {
    char path[128];
    struct place *place;
    struct options options;
    struct rng rng;
    uint32_t step;

    int64_t history[STEPS][ACCOUNTS]; /* after each step; a transfer counts from its commit */
    int64_t committed[ACCOUNTS];
    int64_t stored[ACCOUNTS];
    uint64_t versions[ACCOUNTS];
    uint64_t locked_by[ACCOUNTS]; /* the transaction that has yet to change it; 0: none */
    uint32_t locked_step[ACCOUNTS];
    struct change changes[SHARDS][4 * STEPS];
    uint64_t change_counts[SHARDS];

    struct journal_writer writer;
    struct watch_place places[SHARDS];
    struct journal_head head;
    uint64_t file_count, backup_count;
    uint64_t mark[SHARDS];
    struct journal_item mark_item; /* time_ms 0: no mark is pending */
};

static int set_up(void **state)
{
    struct bank *bank = mem_calloc(1, sizeof(*bank));
    const char *base = getenv("TMPDIR");
    char why[BACKUP_WHY_BYTES];
    (void)snprintf(bank->path, sizeof(bank->path), "%s/shardkv-points-XXXXXX",
                   base == NULL ? "/tmp" : base);
    assert_non_null(mkdtemp(bank->path));
    bank->place = place_open(&(struct place_address){.path = bank->path}, true, why, sizeof(why));
    assert_non_null(bank->place);
    assert_true(bank->place->ops->make_folder(bank->place, JOURNAL_FOLDER));
    *state = bank;
    return 0;
}

static int tear_down(void **state)
{
    struct bank *bank = *state;
    struct catalog catalog;
    struct journal journal;
    assert_true(catalog_read(bank->place, &catalog));
    for (size_t i = 0; i < catalog.count; i++) {
        assert_true(backup_remove(bank->place, catalog.entries[i].folder));
    }
    catalog_deinit(&catalog);
    assert_true(journal_list(bank->place, &journal));
    for (size_t i = 0; i < journal.count; i++) {
        assert_true(bank->place->ops->remove(bank->place, journal.names[i]));
    }
    journal_deinit(&journal);
    assert_true(bank->place->ops->remove(bank->place, JOURNAL_FOLDER));
    place_close(bank->place);
    int error = rmdir(bank->path);
    free(bank);
    return error;
}

/* ---- the cluster ---- */

static uint64_t now_ms(const struct bank *bank)
{
    return START_MS + bank->step;
}

static bool is_upgraded(const struct bank *bank)
{
    return bank->step >= bank->options.upgrade_step;
}

static uint32_t shard_of(uint8_t account)
{
    return shard_of_key(bytes_of(&account, 1), SHARDS);
}

static void store(struct bank *bank, uint8_t account, uint64_t txn)
{
    uint32_t shard = shard_of(account);
    bool prepared = bank->options.silent_commits && bank->locked_by[account] != 0;
    bank->stored[account] = bank->committed[account];
    bank->changes[shard][bank->change_counts[shard]++] =
        (struct change){.account = account,
                        .balance = bank->stored[account],
                        .txn = is_upgraded(bank) ? txn : CHANGE_TXN_UNKNOWN,
                        .locked_ms = prepared ? bank->step - bank->locked_step[account] : 0,
                        .time_ms = now_ms(bank) + (uint64_t)bank->options.skew_ms[shard]};
    bank->versions[account] = bank->change_counts[shard];
}

static void finish_transfer(struct bank *bank, uint8_t account)
{
    if (bank->locked_by[account] != 0) {
        store(bank, account, bank->locked_by[account]);
        bank->locked_by[account] = 0;
    }
}

static void finish_all_transfers(struct bank *bank)
{
    for (uint8_t i = 0; i < (uint8_t)ACCOUNTS; i++) {
        finish_transfer(bank, i);
    }
}

static uint8_t random_account(struct bank *bank)
{
    return (uint8_t)(1 + rng_below(&bank->rng, ACCOUNTS - 1));
}

/* Account 0 is a counter that plain puts write; it is not part of the total. */
static void run_clients(struct bank *bank)
{
    uint8_t from = random_account(bank);
    uint8_t to = random_account(bank);
    if (from != to && bank->locked_by[from] == 0 && bank->locked_by[to] == 0) {
        int64_t amount = 1 + (int64_t)rng_below(&bank->rng, 1000000);
        uint64_t txn = CHANGE_TXN_MAX - (bank->options.reused_ids ? 0 : bank->step);
        bank->committed[from] -= amount;
        bank->committed[to] += amount;
        bank->locked_by[to] = txn;
        /* Often earlier than the commit, at which the transfer must still be dated. */
        bank->locked_step[to] = bank->step - (uint32_t)(bank->step % 3 == 0);
        if (bank->options.silent_commits && bank->step % 2 == 0) {
            bank->locked_by[from] = txn;
            bank->locked_step[from] = bank->step;
        } else {
            store(bank, from, txn);
        }
    }
    finish_transfer(bank, random_account(bank));
    bank->committed[0]++;
    store(bank, 0, CHANGE_TXN_NONE);
}

static void take_backup(struct bank *bank)
{
    struct catalog catalog;
    char folder[BACKUP_NAME_BYTES_MAX] = "";
    struct manifest manifest = {.id = ++bank->backup_count << 32,
                                .begun_ms = now_ms(bank),
                                .ended_ms = now_ms(bank),
                                .consistent = is_upgraded(bank) && !bank->options.torn_backups,
                                .shard_count = SHARDS,
                                .shards = mem_calloc(SHARDS, sizeof(*manifest.shards))};
    if (manifest.consistent) {
        finish_all_transfers(bank);
    }
    assert_true(catalog_read(bank->place, &catalog));
    if (catalog.count > 0) {
        backup_name(manifest.begun_ms, manifest.id, folder);
        assert_true(bank->place->ops->make_folder(bank->place, folder));
    }
    for (uint32_t shard = 0; shard < SHARDS; shard++) {
        struct shard_copy copy;
        assert_true(shard_copy_open(&copy, &catalog, NULL, folder,
                                    (struct shard_file_id){manifest.id, shard, false}));
        for (uint8_t i = 0; i < (uint8_t)ACCOUNTS; i++) {
            const struct shard_row row = {.key = bytes_of(&i, 1),
                                          .version = bank->versions[i],
                                          .value = bytes_of(&bank->stored[i], sizeof(int64_t))};
            assert_true(shard_of(i) != shard || row.version == 0 || shard_copy_put(&copy, &row));
        }
        assert_true(shard_copy_end(&copy));
        assert_true(shard_copy_close(&copy, true));
        manifest.shards[shard] = (struct manifest_shard){.file_bytes = copy.writer.offset,
                                                         .sums = copy.sums,
                                                         .stored = copy.writer.sums,
                                                         .change = bank->change_counts[shard]};
    }
    assert_true(manifest_write(&manifest, bank->place, folder));
    manifest_deinit(&manifest);
    catalog_deinit(&catalog);
}

/* ---- the follower ---- */

static void next_file(struct bank *bank)
{
    char name[BACKUP_PATH_BYTES_MAX];
    assert_true(journal_writer_close(&bank->writer));
    journal_file_name(++bank->file_count, bank->head.chain, name);
    journal_writer_open(&bank->writer, bank->place, name, &bank->head);
}

static void take_mark(struct bank *bank)
{
    if (is_upgraded(bank)) {
        finish_all_transfers(bank);
    }
    memcpy(bank->mark, bank->change_counts, sizeof(bank->mark));
    bank->mark_item = (struct journal_item){
        .kind = is_upgraded(bank) ? JOURNAL_POINT : JOURNAL_WHOLE, .time_ms = now_ms(bank)};
}

static void record_shard(struct bank *bank, uint32_t shard)
{
    while (bank->places[shard].after < bank->change_counts[shard]) {
        const struct change *change = &bank->changes[shard][bank->places[shard].after++];
        journal_writer_put(&bank->writer, &(struct journal_item){
                                              .kind = JOURNAL_PUT,
                                              .shard = shard,
                                              .number = bank->places[shard].after,
                                              .time_ms = change->time_ms,
                                              .txn = change->txn,
                                              .locked_ms = change->locked_ms,
                                              .key = bytes_of(&change->account, 1),
                                              .value = bytes_of(&change->balance, sizeof(int64_t)),
                                          });
    }
}

static void record_mark(struct bank *bank)
{
    uint64_t ahead[SHARDS];
    for (uint32_t i = 0; i < SHARDS; i++) {
        if (bank->mark_item.time_ms == 0 || bank->places[i].after < bank->mark[i]) {
            return;
        }
        ahead[i] = bank->places[i].after - bank->mark[i];
    }
    struct journal_item item = bank->mark_item;
    item.ahead = ahead;
    journal_writer_put(&bank->writer, &item);
    bank->head.whole_ms = item.time_ms;
    bank->mark_item.time_ms = 0;
}

static void run_bank(struct bank *bank, const struct options *options)
{
    bank->options = *options;
    rng_init(&bank->rng, options->seed);
    bank->head = (struct journal_head){
        .chain = 5ull << 32, .whole_ms = START_MS, .shard_count = SHARDS, .places = bank->places};
    next_file(bank);
    take_backup(bank);
    for (bank->step = 1; bank->step < STEPS; bank->step++) {
        run_clients(bank);
        memcpy(bank->history[bank->step], bank->committed, sizeof(bank->committed));
        bool follower_down = bank->step >= 900 && bank->step < 1200;
        if (bank->step % 250 == 0) {
            take_backup(bank);
        }
        if (follower_down) {
            continue;
        }
        if (bank->mark_item.time_ms == 0 && rng_chance(&bank->rng, 1, 30)) {
            take_mark(bank);
        }
        record_shard(bank, (uint32_t)rng_below(&bank->rng, SHARDS));
        record_mark(bank);
        if (rng_chance(&bank->rng, 1, 60)) {
            next_file(bank);
        }
    }
    assert_true(journal_writer_close(&bank->writer));
    assert_true(bank->head.whole_ms > START_MS + 1300);
}

/* ---- restoring ---- */

struct restored {
    int64_t balances[ACCOUNTS];
    int64_t total;
    bool may_split;
    uint64_t completed;
};

static struct restored restore(const struct catalog *catalog, uint32_t step)
{
    struct past past;
    char why[1000];
    if (!past_read(&past, catalog, START_MS + step, why, sizeof(why))) {
        fail_msg("step %u: %s", step, why);
    }
    struct restored out = {.may_split = past.may_split, .completed = past.completed};
    for (uint32_t shard = 0; shard < SHARDS; shard++) {
        struct past_rows rows;
        struct shard_row row;
        assert_true(past_rows_open(&rows, &past, catalog, past.backup, shard));
        while (past_rows_next(&rows, &row) == SHARD_FILE_ROW) {
            uint8_t account = row.key.data[0];
            memcpy(&out.balances[account], row.value.data, sizeof(int64_t));
            out.total += account != 0 ? out.balances[account] : 0;
        }
        assert_string_equal(rows.why, "");
        past_rows_close(&rows);
    }
    past_deinit(&past);
    return out;
}

struct tally {
    uint32_t restores, warned, torn, inexact, completed;
    uint32_t last_warned_step;
};

/* Restores every millisecond. Without a warning, the total must be right. */
static struct tally restore_all(struct bank *bank, const struct options *options)
{
    struct tally tally = {0};
    struct catalog catalog;
    run_bank(bank, options);
    assert_true(catalog_read(bank->place, &catalog));
    for (uint32_t step = 0; START_MS + step <= bank->head.whole_ms; step++) {
        struct restored restored = restore(&catalog, step);
        if (!restored.may_split && restored.total != 0) {
            fail_msg("step %u: a transaction is split without a warning", step);
        }
        tally.restores++;
        tally.warned += restored.may_split;
        tally.last_warned_step = restored.may_split ? step : tally.last_warned_step;
        tally.torn += restored.total != 0;
        tally.completed += restored.completed > 0;
        tally.inexact += !restored.may_split && memcmp(restored.balances, bank->history[step],
                                                       sizeof(restored.balances)) != 0;
    }
    catalog_deinit(&catalog);
    return tally;
}

/* Also for the time in which the follower was down and took no snapshots. */
static void test_restore_with_synchronized_clocks_is_exact(void **state)
{
    struct tally tally = restore_all(*state, &(struct options){.seed = 1});
    assert_int_equal(tally.warned, 0);
    assert_int_equal(tally.inexact, 0);
    assert_true(tally.completed > tally.restores / 2);
}

static void test_restore_has_transactions_that_committed_without_a_change(void **state)
{
    struct tally tally = restore_all(*state, &(struct options){.seed = 7, .silent_commits = true});
    assert_int_equal(tally.warned, 0);
    assert_int_equal(tally.inexact, 0);
}

static void test_restore_of_such_transactions_with_skew_splits_nothing(void **state)
{
    const struct options options = {.seed = 8, .silent_commits = true, .skew_ms = {-40, -25, 3}};
    assert_int_equal(restore_all(*state, &options).warned, 0);
}

static void test_restore_with_reused_ids_splits_nothing(void **state)
{
    struct bank *bank = *state;
    struct catalog catalog;
    run_bank(bank, &(struct options){.seed = 9, .reused_ids = true});
    assert_true(catalog_read(bank->place, &catalog));
    for (uint32_t step = 0; step < 150; step++) {
        struct restored restored = restore(&catalog, step);
        assert_false(restored.may_split);
        assert_int_equal(restored.total, 0);
    }
    catalog_deinit(&catalog);
}

static void test_restore_with_small_skew_splits_nothing(void **state)
{
    struct tally tally = restore_all(*state, &(struct options){.seed = 2, .skew_ms = {-9, 0, 14}});
    assert_int_equal(tally.warned, 0);
    assert_true(tally.inexact > 0);
}

static void test_restore_with_large_skew_splits_nothing(void **state)
{
    struct tally tally =
        restore_all(*state, &(struct options){.seed = 3, .skew_ms = {400, -5000, 0}});
    assert_int_equal(tally.warned, 0);
    assert_true(tally.inexact > 0);
}

/* It warns only until the first point after each backup, which is late while the follower is down. */
static void test_restore_completes_transactions_of_a_torn_backup(void **state)
{
    struct tally tally = restore_all(*state, &(struct options){.seed = 4, .torn_backups = true});
    assert_int_equal(tally.inexact, 0);
    assert_true(tally.warned < tally.restores / 4);
}

static void test_restore_of_an_old_journal_warns(void **state)
{
    struct tally tally = restore_all(*state, &(struct options){.seed = 5, .upgrade_step = STEPS});
    assert_int_equal(tally.warned, tally.restores);
    assert_true(tally.torn > 0);
}

static void test_restore_stops_warning_after_an_upgrade(void **state)
{
    struct tally tally = restore_all(*state, &(struct options){.seed = 6, .upgrade_step = 600});
    assert_int_equal(tally.inexact, 0);
    assert_in_range(tally.last_warned_step, 599, 749); /* before the next backup */
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_restore_with_synchronized_clocks_is_exact),
        TEST(test_restore_has_transactions_that_committed_without_a_change),
        TEST(test_restore_of_such_transactions_with_skew_splits_nothing),
        TEST(test_restore_with_reused_ids_splits_nothing),
        TEST(test_restore_with_small_skew_splits_nothing),
        TEST(test_restore_with_large_skew_splits_nothing),
        TEST(test_restore_completes_transactions_of_a_torn_backup),
        TEST(test_restore_of_an_old_journal_warns),
        TEST(test_restore_stops_warning_after_an_upgrade),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
