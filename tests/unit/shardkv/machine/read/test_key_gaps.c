/* Scans and key expiry over many deleted rows: what they return, how many entries they skip, and
 * what they do under the apply lock. Also the removal of stale expiry index entries. */
#include "support/kv_fixture.h"

#include "base/codec.h"
#include "shardkv/machine/expiry_index.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/store/space/store_skips.h"
#include "unit/base/metric_value.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { KEYS = 6000, NONE = KEYS, HOUR_MS = 3600 * 1000, FEW_SKIPS = 2 * KEY_GAP_SKIPS_MIN };

static int set_up(void **state)
{
    static const uint64_t owners[] = {1};
    static const uint64_t sources[] = {0};
    struct kv_single *single = mem_calloc(1, sizeof(*single));
    single->replica.buffer_bytes = STORE_MEMTABLE_BYTES_DEFAULT;
    kv_single_open(single, 1);
    *state = single;
    return kv_single_config(single, 1, 1, owners, sources);
}

static int tear_down(void **state)
{
    kv_single_close(*state);
    free(*state);
    return 0;
}

/* Applies `op` to the keys [from, to). */
static void change(struct kv_single *single, uint32_t from, uint32_t to, struct op op)
{
    for (uint32_t i = from; i < to; i++) {
        char key[16];
        snprintf(key, sizeof(key), "%05u", i);
        op.key = KEY(key);
        assert_int_equal(kv_single_op(single, 0, &op).error, 0);
    }
}

#define PUT         ((struct op){.kind = OP_PUT})
#define DELETE      ((struct op){.kind = OP_DELETE})
#define PUT_TTL(ms) ((struct op){.kind = OP_PUT_TTL, .ttl_ms = (ms)})

static void run(struct kv_single *single, enum kv_command_kind kind, struct bytes rows)
{
    assert_int_equal(kv_single_run(single, &(struct kv_command){.kind = kind, .rows = rows}), 0);
}

/* Since the last call. */
static uint64_t skipped(void)
{
    static uint64_t total;
    uint64_t before = total;
    total = metric_value("shardkv_scan_skipped_total");
    return total - before;
}

static bool take_first(void *context, struct bytes key, uint64_t version, struct bytes value,
                       uint64_t end_ms)
{
    (void)version, (void)value, (void)end_ms;
    uint32_t *found = context;
    char text[16] = "";
    if (*found != NONE) {
        return false;
    }
    memcpy(text, key.data, key.size);
    *found = (uint32_t)strtoul(text, NULL, 10);
    return true;
}

/* The first key beyond `start`, or with NONE the first of all. */
static uint32_t next(struct kv_single *single, uint32_t start, bool backward)
{
    char key[16];
    snprintf(key, sizeof(key), "%05u", start);
    struct kv_range range = {.backward = backward, .rows = 1};
    *(backward ? &range.before_key : &range.after_key) = start != NONE ? KEY(key) : BYTES_EMPTY;
    uint32_t found = NONE;
    bool end = false;
    uint64_t until_ms = 0;
    assert_int_equal(
        kv_machine_scan(single->replica.machine, 0, &range, take_first, &found, &end, &until_ms),
        0);
    assert_true(end || found != NONE); /* released clients need a row or the end */
    return found;
}

static void test_consumed_queue_skips_few_entries_at_both_ends(void **state)
{
    change(*state, 0, KEYS, PUT);
    (void)skipped();
    for (uint32_t i = 0; i < KEYS / 2; i += 10) {
        assert_int_equal(next(*state, NONE, false), i);
        assert_in_range(skipped(), i > 0, FEW_SKIPS);
        assert_int_equal(next(*state, NONE, true), KEYS - 1 - i);
        assert_in_range(skipped(), i > 0, FEW_SKIPS);
        change(*state, i, i + 10, DELETE);
        change(*state, KEYS - i - 10, KEYS - i, DELETE);
    }
    assert_int_equal(next(*state, NONE, false), NONE);
}

static void test_expired_rows_are_skipped_once_despite_puts_among_them(void **state)
{
    struct kv_single *single = *state;
    change(single, 0, KEYS, PUT_TTL(HOUR_MS));
    single->log.time_ms += HOUR_MS;
    run(single, KV_COMMAND_TIME, BYTES_EMPTY);
    (void)skipped();
    assert_int_equal(next(single, NONE, false), NONE);
    assert_int_equal(skipped(), KEYS);
    for (uint32_t i = 0; i < 20; i++) {
        uint32_t key = i * 2311 % KEYS;
        change(single, key, key + 1, PUT);
        assert_int_equal(next(single, NONE, i % 2 == 0), key);
        change(single, key, key + 1, DELETE);
        assert_int_equal(next(single, NONE, false), NONE);
    }
    assert_in_range(skipped(), 0, FEW_SKIPS);
}

static void test_scans_match_a_model(void **state)
{
    static bool live[KEYS];
    struct rng rng;
    rng_init(&rng, 1);
    for (int round = 0; round < 4000; round++) {
        uint32_t length = round % 100 == 0 ? 900 : 1;
        uint32_t from = (uint32_t)rng_below(&rng, KEYS - length);
        if (round % 10 == 0) {
            change(*state, from, from + length, PUT);
            change(*state, from, length > 1 ? from + length : from, DELETE);
            memset(&live[from], length == 1, length);
        }
        bool backward = rng_chance(&rng, 1, 2);
        uint32_t wanted = from;
        do {
            wanted = !backward ? wanted + 1 : wanted > 0 ? wanted - 1 : KEYS;
        } while (wanted < KEYS && !live[wanted]);
        assert_int_equal(next(*state, from, backward), wanted < KEYS ? wanted : NONE);
    }
}

static struct kv_single *interrupted;

/* Applies a put after the scan has captured its rows, and before it seeks. */
static void start_after_a_put(struct store_iterator *iterator)
{
    struct kv_machine *machine = interrupted->replica.machine;
    machine->store.ops = interrupted->replica.store.ops;
    assert_int_equal(pthread_mutex_trylock(&machine->apply_mutex), 0);
    pthread_mutex_unlock(&machine->apply_mutex);
    assert_int_equal(store_skips_take(), 0);
    change(interrupted, 5, 6, PUT);
    machine->store.ops->iterator_start(iterator);
}

static void test_put_during_a_seek_neither_waits_nor_is_hidden(void **state)
{
    interrupted = *state;
    change(*state, 0, KEYS, PUT_TTL(HOUR_MS));
    change(*state, 0, KEYS - 1, DELETE);
    static struct store_ops ops;
    ops = *interrupted->replica.store.ops;
    ops.iterator_start = start_after_a_put;
    interrupted->replica.machine->store.ops = &ops;
    assert_int_equal(next(*state, NONE, false), KEYS - 1);
    assert_int_equal(next(*state, NONE, false), 5);
}

static void test_expiry_skips_deleted_index_entries_once(void **state)
{
    struct kv_single *single = *state;
    change(single, 0, KEYS, PUT_TTL(HOUR_MS));
    change(single, 0, KEYS - 1, DELETE);
    (void)skipped();
    for (uint32_t i = 0; i < 20; i++) {
        change(single, i, i + 1, PUT_TTL(1));
        single->log.time_ms += 2;
        uint64_t version = kv_machine_shard_version(single->replica.machine, 0);
        run(single, KV_COMMAND_NUMBER_DELETES, BYTES_EMPTY);
        run(single, KV_COMMAND_REMOVE_ENDED, BYTES_EMPTY);
        assert_int_equal(kv_machine_shard_version(single->replica.machine, 0), version + 1);
    }
    assert_in_range(skipped(), KEYS - 1, KEYS + FEW_SKIPS);
}

struct entries {
    struct buf rows;
    uint32_t count;
};

static bool list_entry(void *context, uint64_t end_ms, struct bytes key)
{
    struct entries *entries = context;
    put_u64(&entries->rows, end_ms);
    put_sized(&entries->rows, key);
    entries->count++;
    return true;
}

static void test_sweep_drops_exactly_the_stale_index_entries(void **state)
{
    struct kv_single *single = *state;
    change(single, 0, 2000, PUT_TTL(HOUR_MS));
    change(single, 1, 2000, PUT);
    change(single, 1, 2000, PUT_TTL(HOUR_MS + 1));
    change(single, 1000, 1500, PUT);
    change(single, 1500, 2000, DELETE);
    struct expiry_search search = {0};
    for (int step = 0; step < 4; step++) {
        assert_int_equal(expiry_index_find_stale(single->replica.machine, 0, &search), 0);
        run(single, KV_COMMAND_DROP_STALE_ENDS, buf_view(&search.stale));
        assert_int_equal(search.next.size == 0, step == 3);
    }
    for (int round = 0; round < 2; round++) { /* a command that names valid entries drops none */
        struct entries entries = {0};
        assert_int_equal(kv__visit_ends(single->replica.machine, 0, list_entry, &entries), 0);
        assert_int_equal(entries.count, 1000);
        run(single, KV_COMMAND_DROP_STALE_ENDS, buf_view(&entries.rows));
        buf_deinit(&entries.rows);
    }
    buf_deinit(&search.next);
    buf_deinit(&search.stale);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_consumed_queue_skips_few_entries_at_both_ends),
        TEST(test_expired_rows_are_skipped_once_despite_puts_among_them),
        TEST(test_scans_match_a_model),
        TEST(test_put_during_a_seek_neither_waits_nor_is_hidden),
        TEST(test_expiry_skips_deleted_index_entries_once),
        TEST(test_sweep_drops_exactly_the_stale_index_entries),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
