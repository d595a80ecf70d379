/* The merge over shards against a model: shards that answer late, in any order, in pieces of any size,
 * or not at all, while rows come and go. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/clock.h"
#include "base/rng.h"
#include "client/scan/scan_merge.h"
#include "proto/shard_hash.h"
#include <stdlib.h>
#include <string.h>

enum { SHARDS = 7, ROWS_MAX = 600, LARGE_BYTES = 40000 };

struct row {
    uint8_t key[8];
    size_t size;
    uint32_t value_size;
    bool stays; /* there all the time; the others come and go */
    bool there;
    uint32_t given;
};

static struct world {
    struct rng rng;
    struct row rows[ROWS_MAX]; /* by ascending key */
    uint32_t row_count;
    uint64_t versions[SHARDS];
    bool old_servers; /* they ignore the end and the direction, and do not confirm them */
    bool passes_end;  /* they ignore the end, but confirm it */
    bool backward;    /* what is asked */
    bool changes;
    bool fails;
    uint64_t now_ns;
    struct scan_fetch flying[SCAN_FETCHES_MAX];
    struct buf flying_keys[SCAN_FETCHES_MAX][2];
    uint32_t flying_count;
    uint32_t fetches, shards_asked;
} world;

static struct bytes key_of(const struct row *row)
{
    return bytes_of(row->key, row->size);
}

static int by_key(const void *a, const void *b)
{
    return bytes_compare(key_of(a), key_of(b));
}

static void make_world(uint64_t seed, uint32_t rows, bool large)
{
    static const uint8_t letters[] = {0, 0xff, 'a', '{', '}'};
    memset(&world, 0, sizeof(world));
    rng_init(&world.rng, seed);
    for (uint32_t i = 0; i < rows; i++) {
        struct row *row = &world.rows[i];
        row->size = rng_between(&world.rng, 1, sizeof(row->key));
        for (size_t k = 0; k < row->size; k++) {
            row->key[k] = letters[rng_below(&world.rng, sizeof(letters))];
        }
        row->value_size = (uint32_t)rng_below(&world.rng, large ? LARGE_BYTES : 20);
        row->stays = rng_below(&world.rng, 3) != 0;
        row->there = true;
    }
    qsort(world.rows, rows, sizeof(world.rows[0]), by_key);
    for (uint32_t i = 0; i < rows; i++) {
        if (world.row_count == 0 || by_key(&world.rows[world.row_count - 1], &world.rows[i]) != 0) {
            world.rows[world.row_count++] = world.rows[i];
        }
    }
}

static uint32_t shard_of(const struct row *row)
{
    return shard_of_key(key_of(row), SHARDS);
}

static void change_something(void)
{
    struct row *row = &world.rows[rng_below(&world.rng, world.row_count)];
    if (world.changes && !row->stays) {
        row->there = !row->there;
        world.versions[shard_of(row)]++;
    }
}

/* ---- servers ---- */

static void answer(const struct scan_fetch *fetch, struct buf *bytes)
{
    static const uint8_t value[LARGE_BYTES];
    static struct msg_scan_row rows[ROWS_MAX];
    struct msg_scan_response response = {.rows = rows,
                                         .end = true,
                                         .ranged = !world.old_servers,
                                         .shard_version = world.versions[fetch->shard] + 1};
    size_t taken = 0;
    for (uint32_t i = 0; i < world.row_count; i++) {
        bool down = world.backward && !world.old_servers;
        const struct row *row = &world.rows[down ? world.row_count - 1 - i : i];
        struct bytes key = key_of(row);
        if (!row->there || shard_of(row) != fetch->shard || bytes_compare(key, fetch->after) <= 0 ||
            (!world.old_servers && !world.passes_end && fetch->before.size > 0 &&
             bytes_compare(key, fetch->before) >= 0)) {
            continue;
        }
        size_t size = key.size + (fetch->keys_only ? 0 : row->value_size);
        if (response.row_count == fetch->rows_max ||
            (response.row_count > 0 && taken + size > fetch->bytes_max)) {
            response.end = false;
            break;
        }
        taken += size;
        rows[response.row_count++] =
            (struct msg_scan_row){.key = key,
                                  .version = 1,
                                  .value = bytes_of(value, fetch->keys_only ? 0 : row->value_size)};
    }
    msg_scan_response_encode(&response, bytes);
}

static void ask(struct scan_merge *merge, bool backward)
{
    world.backward = backward;
    struct scan_fetch fetch;
    while (scan_merge_next_fetch(merge, world.now_ns, &fetch)) {
        uint32_t at = world.flying_count++;
        assert_true(at < SCAN_FETCHES_MAX);
        for (int i = 0; i < 2; i++) {
            struct bytes *key = i == 0 ? &fetch.after : &fetch.before;
            buf_clear(&world.flying_keys[at][i]);
            buf_append_bytes(&world.flying_keys[at][i], *key);
        }
        assert_true(fetch.rows_max > 0);
        world.flying[at] = fetch;
        world.fetches++;
        world.shards_asked |= 1u << fetch.shard;
    }
}

/* One of the answers arrives. 0, or what the merge said of it. */
static int land(struct scan_merge *merge)
{
    if (world.flying_count == 0) {
        uint64_t wake_ns = scan_merge_wake_ns(merge);
        assert_true(wake_ns != UINT64_MAX); /* or it would wait for ever */
        assert_true(wake_ns > world.now_ns);
        world.now_ns = wake_ns;
        return 0;
    }
    uint32_t at = (uint32_t)rng_below(&world.rng, world.flying_count);
    struct scan_fetch fetch = world.flying[at];
    fetch.after = buf_view(&world.flying_keys[at][0]);
    fetch.before = buf_view(&world.flying_keys[at][1]);
    struct buf bytes = {0};
    struct msg_scan_response response = {0};
    int error = 0;
    if (world.fails && rng_below(&world.rng, 4) == 0) {
        scan_merge_failed(merge, fetch.shard, world.now_ns);
    } else {
        answer(&fetch, &bytes);
        assert_int_equal(msg_scan_response_decode(buf_view(&bytes), &response), 0);
        error = scan_merge_take(merge, fetch.shard, &response, &bytes, world.now_ns);
    }
    world.flying_count--;
    for (int i = 0; i < 2; i++) {
        struct buf keys = world.flying_keys[at][i];
        world.flying_keys[at][i] = world.flying_keys[world.flying_count][i];
        world.flying_keys[world.flying_count][i] = keys;
    }
    world.flying[at] = world.flying[world.flying_count];
    return error;
}

/* ---- reading all ---- */

struct reading {
    struct skv_scan_options options;
    struct bytes last;
    uint64_t bytes_max;
};

static bool is_wanted(const struct skv_scan_options *options, const struct row *row)
{
    struct bytes key = key_of(row);
    struct bytes tag = shard_hash_tag(key);
    return bytes_has_prefix(key, bytes_of(options->prefix, options->prefix_size)) &&
           bytes_compare(key, bytes_of(options->from, options->from_size)) >= 0 &&
           (options->to_size == 0 ||
            bytes_compare(key, bytes_of(options->to, options->to_size)) < 0) &&
           (options->tag_size == 0 ||
            (tag.data != key.data && bytes_equal(tag, bytes_of(options->tag, options->tag_size))));
}

static void take_row(const struct reading *reading, const struct msg_scan_row *row,
                     const struct row *before)
{
    struct row wanted = {.size = row->key.size};
    assert_true(row->key.size <= sizeof(wanted.key));
    memcpy(wanted.key, row->key.data, row->key.size);
    struct row *found =
        bsearch(&wanted, world.rows, world.row_count, sizeof(world.rows[0]), by_key);
    assert_non_null(found); /* one that there never was */
    assert_int_equal(row->value.size, reading->options.keys_only ? 0 : found->value_size);
    if (before != NULL) {
        int order = by_key(before, found);
        assert_true(reading->options.backward ? order > 0 : order < 0);
    }
    found->given++;
}

/* How many rows were given; each is counted in world.rows. */
static uint32_t read_rows(const struct reading *reading)
{
    struct scan_range range;
    char why[SKV_ERROR_TEXT_BYTES];
    assert_int_equal(scan_range_init(&range, &reading->options, why, sizeof(why)), 0);
    uint32_t shard = 0;
    bool one = scan_range_one_shard(&range, SHARDS, &shard);
    const struct scan_merge_options options = {.range = &range,
                                               .last = reading->last,
                                               .first_shard = one ? shard : 0,
                                               .shard_count = one ? 1 : SHARDS,
                                               .limit = reading->options.limit,
                                               .bytes_max = reading->bytes_max,
                                               .keys_only = reading->options.keys_only != 0};
    struct scan_merge *merge = scan_merge_create(&options);
    const struct msg_scan_row *row;
    struct row before = {0};
    uint32_t count = 0;
    enum scan_step step;
    while ((step = scan_merge_next_row(merge, &row)) != SCAN_END) {
        if (step == SCAN_ROW) {
            take_row(reading, row, count > 0 ? &before : NULL);
            count++;
            before.size = row->key.size;
            memcpy(before.key, row->key.data, row->key.size);
            assert_true(bytes_equal(scan_merge_last(merge), row->key));
        }
        ask(merge, reading->options.backward);
        if (step == SCAN_WAIT || rng_below(&world.rng, 2) == 0) {
            assert_true(step != SCAN_WAIT || world.flying_count > 0 ||
                        scan_merge_wake_ns(merge) != UINT64_MAX);
            assert_int_equal(world.flying_count > 0 || step == SCAN_WAIT ? land(merge) : 0, 0);
        }
        /* A row that did not fit is held only as the next of all. */
        assert_in_range(scan_merge_held_bytes(merge), 0, reading->bytes_max + 4 * LARGE_BYTES);
        change_something();
    }
    if (!world.changes) {
        assert_int_equal(scan_merge_changed(merge), 0);
    }
    while (world.flying_count > 0) {
        (void)land(merge);
    }
    scan_merge_destroy(merge);
    scan_range_deinit(&range);
    return count;
}

static void forget_fetches(void)
{
    for (uint32_t i = 0; i < SCAN_FETCHES_MAX; i++) {
        buf_deinit(&world.flying_keys[i][0]);
        buf_deinit(&world.flying_keys[i][1]);
    }
}

static void check_all_given(const struct skv_scan_options *options)
{
    for (uint32_t i = 0; i < world.row_count; i++) {
        const struct row *row = &world.rows[i];
        bool wanted = is_wanted(options, row);
        assert_true(row->given <= (wanted ? 1 : 0));
        assert_true(row->given == 1 || !wanted || (world.changes && !row->stays));
    }
}

static struct skv_scan_options some_options(struct rng *rng)
{
    static const char *const bounds[] = {"", "a", "\xff", "{a}", "a{", "{", "\xff\xff", "}a"};
    struct skv_scan_options options = {.backward = rng_below(rng, 2) == 0,
                                       .keys_only = rng_below(rng, 3) == 0};
    const char *prefix = bounds[rng_below(rng, 8) * (rng_below(rng, 2))];
    const char *from = bounds[rng_below(rng, 8) * (rng_below(rng, 3) == 0)];
    const char *to = bounds[rng_below(rng, 8) * (rng_below(rng, 3) == 0)];
    options.prefix = prefix;
    options.prefix_size = strlen(prefix);
    options.from = from;
    options.from_size = strlen(from);
    options.to = to;
    options.to_size = strlen(to);
    if (rng_below(rng, 5) == 0) {
        options.tag = "a";
        options.tag_size = 1;
    }
    return options;
}

static void test_scan_merge_gives_each_row_once_in_order(void **state)
{
    (void)state;
    uint32_t rows = 0;
    for (uint64_t seed = 1; seed <= 1500; seed++) {
        bool large = seed % 5 == 0;
        make_world(seed, (uint32_t)(seed % 50 == 0 ? 0 : 1 + seed * 7 % ROWS_MAX), large);
        struct reading reading = {.options = some_options(&world.rng),
                                  .bytes_max = seed % 3 == 0   ? 1
                                               : seed % 3 == 1 ? 60000
                                                               : 1 << 26};
        world.changes = seed % 2 == 0 && world.row_count > 0;
        world.fails = seed % 7 == 0;
        if (world.row_count > 0) {
            rows += read_rows(&reading);
            check_all_given(&reading.options);
        } else {
            world.row_count = 1; /* which is not there */
            world.rows[0] = (struct row){.key = "a", .size = 1};
            assert_int_equal(read_rows(&reading), 0);
        }
        forget_fetches();
    }
    assert_true(rows > 50000); /* or this was no test */
}

/* Page after page, each by the cursor's key of the one before. */
static void test_scan_merge_limits_and_goes_on_behind_the_last(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 200; seed++) {
        make_world(seed, 300, false);
        struct reading reading = {.options = some_options(&world.rng), .bytes_max = 1 << 20};
        reading.options.limit = 1 + seed % 40;
        uint8_t last[8];
        uint32_t count;
        do {
            count = read_rows(&reading);
            assert_in_range(count, 0, reading.options.limit);
            /* The furthest that was given. */
            for (uint32_t i = 0; i < world.row_count; i++) {
                const struct row *row =
                    &world.rows[reading.options.backward ? world.row_count - 1 - i : i];
                if (row->given > 0) {
                    memcpy(last, row->key, row->size);
                    reading.last = bytes_of(last, row->size);
                }
            }
        } while (count == reading.options.limit);
        check_all_given(&reading.options);
        forget_fetches();
    }
}

static void test_scan_merge_asks_one_shard_for_a_tag(void **state)
{
    (void)state;
    make_world(1, ROWS_MAX, false);
    struct reading reading = {.options = {.prefix = "{a}", .prefix_size = 3}, .bytes_max = 1 << 20};
    assert_true(read_rows(&reading) > 0);
    assert_int_equal(world.shards_asked,
                     1u << shard_of_key(bytes_of_string("{a}"), SHARDS)); /* and no other */
    world.fetches = 0;
    reading.options =
        (struct skv_scan_options){.from = "b", .from_size = 1, .to = "a", .to_size = 1};
    assert_int_equal(read_rows(&reading), 0);
    assert_int_equal(world.fetches, 0); /* nothing can be in it */
    forget_fetches();
}

static void test_scan_merge_refuses_to_go_backward_over_old_servers(void **state)
{
    (void)state;
    make_world(1, ROWS_MAX, false);
    world.old_servers = true;
    struct scan_range range;
    const struct skv_scan_options backward = {.backward = 1};
    assert_int_equal(scan_range_init(&range, &backward, NULL, 0), 0);
    const struct scan_merge_options options = {
        .range = &range, .shard_count = SHARDS, .bytes_max = 1 << 20};
    struct scan_merge *merge = scan_merge_create(&options);
    const struct msg_scan_row *row;
    for (int i = 0; i < 20; i++) {
        assert_int_equal(scan_merge_next_row(merge, &row), SCAN_WAIT);
        ask(merge, true);
        if (world.flying_count > 0) {
            assert_int_equal(land(merge), ERR_UNSUPPORTED);
        }
    }
    world.old_servers = false; /* they were replaced */
    while (scan_merge_next_row(merge, &row) == SCAN_WAIT) {
        ask(merge, true);
        assert_int_equal(land(merge), 0);
    }
    assert_true(bytes_equal(row->key, key_of(&world.rows[world.row_count - 1])));
    scan_merge_destroy(merge);
    scan_range_deinit(&range);
    forget_fetches();
}

static void test_scan_merge_rejects_a_row_after_its_range(void **state)
{
    (void)state;
    make_world(1, ROWS_MAX, false);
    world.passes_end = true;
    struct scan_range range;
    const struct skv_scan_options before_all = {.to = "", .to_size = 1};
    assert_int_equal(scan_range_init(&range, &before_all, NULL, 0), 0);
    const struct scan_merge_options options = {
        .range = &range, .shard_count = SHARDS, .bytes_max = 1 << 20};
    struct scan_merge *merge = scan_merge_create(&options);
    ask(merge, false);
    assert_int_equal(land(merge), ERR_PROTOCOL);
    const struct msg_scan_row *row;
    assert_int_equal(scan_merge_next_row(merge, &row), SCAN_WAIT);
    world.passes_end = false;
    scan_merge_destroy(merge);
    scan_range_deinit(&range);
    forget_fetches();
}

static void test_scan_merge_tells_that_a_shard_has_changed(void **state)
{
    (void)state;
    make_world(3, ROWS_MAX, false);
    struct scan_range range;
    assert_int_equal(scan_range_init(&range, &(struct skv_scan_options){0}, NULL, 0), 0);
    const struct scan_merge_options options = {
        .range = &range, .shard_count = SHARDS, .bytes_max = 1}; /* in the smallest pieces */
    struct scan_merge *merge = scan_merge_create(&options);
    const struct msg_scan_row *row;
    enum scan_step step;
    uint32_t count = 0;
    while ((step = scan_merge_next_row(merge, &row)) != SCAN_END) {
        count += step == SCAN_ROW;
        if (count == world.row_count / 2) {
            world.versions[0] = 1;
            world.versions[5] = 1;
        }
        ask(merge, false);
        assert_int_equal(world.flying_count > 0 ? land(merge) : 0, 0);
    }
    assert_int_equal(scan_merge_changed(merge), 2);
    scan_merge_destroy(merge);
    scan_range_deinit(&range);
    forget_fetches();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_scan_merge_gives_each_row_once_in_order),
        cmocka_unit_test(test_scan_merge_limits_and_goes_on_behind_the_last),
        cmocka_unit_test(test_scan_merge_asks_one_shard_for_a_tag),
        cmocka_unit_test(test_scan_merge_refuses_to_go_backward_over_old_servers),
        cmocka_unit_test(test_scan_merge_rejects_a_row_after_its_range),
        cmocka_unit_test(test_scan_merge_tells_that_a_shard_has_changed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
