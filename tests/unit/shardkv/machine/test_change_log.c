/* The log of changes beside a model that forgets nothing: what it gives is right and whole, or it says that something
 * is gone. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/rng.h"
#include "shardkv/machine/watch/change_log.h"

#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SHARDS = 5, CHANGES = 6000, LOG_BYTES = 20000 };

struct made {
    uint32_t shard;
    uint64_t number;
    char value[24];
};

struct model {
    struct made made[CHANGES];
    uint32_t count;
    uint32_t published;
    uint64_t newest[SHARDS]; /* published */
    uint64_t next[SHARDS];
};

static void make(struct model *model, struct change_log *log, struct rng *rng)
{
    struct made *made = &model->made[model->count++];
    made->shard = (uint32_t)rng_below(rng, SHARDS);
    /* Now and then the shard was elsewhere. */
    model->next[made->shard] += rng_chance(rng, 1, 200) ? 1 + rng_below(rng, 5) : 1;
    made->number = model->next[made->shard];
    int size = snprintf(made->value, sizeof(made->value), "%u/%llu", (unsigned)made->shard,
                        (unsigned long long)made->number);
    change_log_add(log, &(struct kept_change){.shard = made->shard,
                                              .kind = KEY_PUT,
                                              .number = made->number,
                                              .key = bytes_of("k", 1),
                                              .value = bytes_of(made->value, (size_t)size)});
}

static void publish(struct model *model, struct change_log *log)
{
    assert_int_equal(change_log_publish(log), model->count > model->published);
    while (model->published < model->count) {
        const struct made *made = &model->made[model->published++];
        model->newest[made->shard] = made->number;
    }
}

static void check_change(const struct kept_change *change, const struct made *made)
{
    assert_int_equal(change->shard, made->shard);
    assert_int_equal(change->number, made->number);
    assert_true(bytes_equal(change->value, bytes_of_string(made->value)));
}

/* From any number on: all that was made since, without a gap in the numbers; or it says that it cannot. */
static void check_shard(const struct model *model, struct change_log *log, struct rng *rng,
                        struct change_piece *piece)
{
    uint32_t shard = (uint32_t)rng_below(rng, SHARDS);
    uint64_t newest = model->newest[shard];
    uint64_t after = rng_below(rng, newest + 3);
    bool covers = change_log_covers(log, shard, after, newest);
    assert_true(after <= newest || !covers);
    if (!covers || after == newest) {
        return;
    }
    uint64_t at = after;
    while (change_log_read_shard(log, shard, at, UINT64_MAX, piece) && piece->count > 0) {
        for (uint32_t i = 0; i < piece->count; i++) {
            assert_int_equal(piece->changes[i].number, ++at);
        }
    }
    assert_int_equal(at, newest);
}

static void test_change_log_gives_all_or_says_what_is_gone(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct rng rng;
        rng_init(&rng, seed);
        struct model *model = mem_calloc(1, sizeof(*model));
        struct change_log *log = change_log_create(LOG_BYTES);
        struct change_piece *piece = mem_calloc(1, sizeof(*piece));
        uint64_t at = change_log_end(log);
        uint32_t read = 0;
        bool gone = false;
        while (model->count < CHANGES) {
            for (uint64_t i = rng_below(&rng, 40); i > 0 && model->count < CHANGES; i--) {
                make(model, log, &rng);
            }
            publish(model, log);
            check_shard(model, log, &rng, piece);
            if (!rng_chance(&rng, 1, 12)) {
                continue; /* who reads all is late */
            }
            uint64_t before = at;
            if (!change_log_read(log, &at, piece)) {
                read += (uint32_t)(at - before); /* places are counted over all shards */
                gone = true;
            }
            for (uint32_t i = 0; i < piece->count; i++) {
                check_change(&piece->changes[i], &model->made[read++]);
            }
        }
        assert_true(gone);
        change_piece_release(piece);
        free(piece);
        change_log_destroy(log);
        free(model);
    }
}

static void add(struct change_log *log, uint32_t shard, uint64_t number)
{
    change_log_add(
        log, &(struct kept_change){
                 .shard = shard, .kind = KEY_DELETE, .number = number, .key = bytes_of("k", 1)});
}

static void test_change_log_after_a_clear_covers_only_what_is_new(void **state)
{
    (void)state;
    struct change_log *log = change_log_create(LOG_BYTES);
    add(log, 3, 7);
    add(log, 3, 8);
    assert_true(change_log_publish(log));
    assert_true(change_log_covers(log, 3, 6, 8));
    assert_false(change_log_covers(log, 3, 5, 8));
    assert_int_equal(change_log_newest(log, 3), 8);
    change_log_clear(log);
    assert_false(change_log_publish(log));
    assert_false(change_log_covers(log, 3, 7, 8));
    assert_true(change_log_covers(log, 3, 8, 8)); /* there is nothing in between */
    assert_int_equal(change_log_newest(log, 3), 0);
    add(log, 3, 9);
    assert_true(change_log_publish(log));
    assert_true(change_log_covers(log, 3, 8, 9));
    assert_false(change_log_covers(log, 3, 7, 9));
    change_log_destroy(log);
}

static void test_change_log_knows_what_stands_before_a_place(void **state)
{
    (void)state;
    struct change_log *log = change_log_create(LOG_BYTES);
    uint64_t first = change_log_end(log);
    for (uint64_t number = 1; number <= 4; number++) {
        add(log, 1, number);
        add(log, 2, number + 10);
    }
    assert_true(change_log_publish(log));
    assert_int_equal(change_log_number_before(log, 1, first, 4), 0);
    assert_int_equal(change_log_number_before(log, 1, first + 3, 4), 2);
    assert_int_equal(change_log_number_before(log, 2, first + 3, 14), 11);
    assert_int_equal(change_log_number_before(log, 2, first + 8, 14), 14);
    assert_int_equal(change_log_number_before(log, 9, first + 8, 5), 5); /* none of it is here */
    change_log_destroy(log);
}

/* Whatever their sizes, they are given whole and in order; and somebody is told, also when so much waited that it was
 * published before. */
static void test_change_log_keeps_changes_of_any_size(void **state)
{
    enum { KEPT_BYTES = 4 * 1024 * 1024, MANY = 2000, LARGE_BYTES = 2 * 1024 * 1024 };
    static const size_t sizes[] = {0, 10, 100000, 7, 40000, 31000, LARGE_BYTES, 1, 33000, 5000};
    static uint8_t value[LARGE_BYTES];
    (void)state;
    struct change_log *log = change_log_create(KEPT_BYTES);
    struct change_piece piece = {0};
    uint64_t at = change_log_end(log);
    uint64_t given = 0;
    for (uint64_t number = 1; number <= MANY; number++) {
        size_t size = sizes[number % (sizeof(sizes) / sizeof(sizes[0]))];
        memset(value, (int)(number % 251), size);
        change_log_add(log, &(struct kept_change){.shard = 1,
                                                  .kind = KEY_PUT,
                                                  .number = number,
                                                  .key = bytes_of(&number, sizeof(number)),
                                                  .value = bytes_of(value, size)});
        assert_true(change_log_publish(log));
        assert_false(change_log_publish(log));
        while (number % 5 == 0 && at < change_log_end(log)) {
            assert_true(change_log_read(log, &at, &piece));
            for (uint32_t i = 0; i < piece.count; i++) {
                const struct kept_change *change = &piece.changes[i];
                given++;
                assert_int_equal(change->number, given);
                assert_memory_equal(change->key.data, &given, sizeof(given));
                assert_int_equal(change->value.size,
                                 sizes[given % (sizeof(sizes) / sizeof(sizes[0]))]);
                for (size_t k = 0; k < change->value.size; k += 997) {
                    assert_int_equal(change->value.data[k], given % 251);
                }
            }
        }
    }
    assert_int_equal(given, MANY);
    assert_false(change_log_covers(log, 1, 1, MANY)); /* the first ones went */
    change_piece_release(&piece);
    change_log_destroy(log);
}

static void add_range(struct change_log *log, bool imports, uint32_t shard, uint64_t from,
                      uint64_t to)
{
    for (uint64_t number = from; number <= to; number++) {
        const struct kept_change change = {
            .shard = shard, .kind = KEY_PUT, .number = number, .key = bytes_of("k", 1)};
        (imports ? change_log_import : change_log_add)(log, &change);
    }
    (void)change_log_publish(log);
}

static void assert_reads(struct change_log *log, uint32_t shard, uint64_t after, uint64_t newest)
{
    static struct change_piece piece;
    assert_true(change_log_covers(log, shard, after, newest));
    do {
        assert_true(change_log_read_shard(log, shard, after, UINT64_MAX, &piece));
        for (uint32_t i = 0; i < piece.count; i++) {
            assert_int_equal(piece.changes[i].number, ++after);
        }
    } while (piece.count > 0);
    assert_int_equal(after, newest);
}

static void test_change_log_joins_imported_and_own_changes(void **state)
{
    (void)state;
    struct change_log *log = change_log_create(LOG_BYTES);
    add_range(log, false, 1, 1, 10);
    add_range(log, true, 1, 5, 20); /* the shard returns */
    add_range(log, true, 1, 15, 30);
    assert_int_equal(change_log_imported(log, 1), 30);
    assert_int_equal(change_log_newest(log, 1), 30);
    assert_reads(log, 1, 0, 30);
    add_range(log, false, 1, 31, 40);
    assert_reads(log, 1, 4, 40);
    assert_false(change_log_covers(log, 1, 3, 40));
    assert_int_equal(change_log_end(log), 1 + 20); /* imported changes have no place */
    change_log_forget_shard(log, 1);
    add_range(log, false, 1, 1, 3);
    assert_reads(log, 1, 0, 3);
    change_log_destroy(log);
}

static void test_change_log_reports_a_gap_and_exports_across_it(void **state)
{
    (void)state;
    static struct change_piece piece;
    struct change_log *log = change_log_create(LOG_BYTES);
    add_range(log, true, 1, 5, 10);
    add_range(log, false, 1, 20, 30);
    assert_false(change_log_covers(log, 1, 7, 30));
    assert_false(change_log_read_shard(log, 1, 10, UINT64_MAX, &piece));
    change_log_export(log, 1, 0, &piece);
    assert_int_equal(piece.changes[0].number, 5);
    change_log_export(log, 1, 10, &piece);
    assert_int_equal(piece.changes[0].number, 20);
    change_log_export(log, 1, 30, &piece);
    assert_int_equal(piece.count, 0);
    change_log_clear(log);
    assert_int_equal(change_log_imported(log, 1), 0);
    change_log_destroy(log);
}

static void test_change_log_import_evicts_no_own_changes(void **state)
{
    (void)state;
    struct change_log *log = change_log_create(LOG_BYTES);
    add_range(log, false, 1, 1, 100);
    add_range(log, true, 2, 1, CHANGES);
    assert_reads(log, 1, 0, 100);
    assert_reads(log, 2, CHANGES - 100, CHANGES);
    assert_false(change_log_covers(log, 2, 0, CHANGES));
    change_log_destroy(log);
}

static void test_change_log_evicts_imported_changes_by_age(void **state)
{
    (void)state;
    struct change_log *log = change_log_create(LOG_BYTES);
    struct kept_change change = {.shard = 1, .number = 1, .key = bytes_of("k", 1), .time_ms = 5};
    change_log_import(log, &change); /* imported first, and the newest */
    change.shard = 2;
    for (; change.number <= CHANGES; change.number++) {
        change.time_ms = change.number - CHANGES; /* before this group's log time 0 */
        change_log_import(log, &change);
    }
    assert_reads(log, 1, 0, 1);
    assert_reads(log, 2, CHANGES - 100, CHANGES);
    change_log_destroy(log);
}

static void test_change_log_finds_unread_and_recent_changes(void **state)
{
    (void)state;
    static const uint8_t value[10000];
    struct change_log *log = change_log_create(21 * sizeof(value)); /* 20 changes, 5 recent ones */
    assert_int_equal(change_log_recent(log), change_log_end(log));
    for (uint64_t place = 1; place <= 100; place++) {
        change_log_add(log, &(struct kept_change){.shard = (uint32_t)(place % 2),
                                                  .kind = KEY_PUT,
                                                  .number = (place + 1) / 2,
                                                  .key = bytes_of("k", 1),
                                                  .value = bytes_of(value, sizeof(value))});
        (void)change_log_publish(log);
        if (place < 30 || place == 100) { /* in between, its last result is evicted */
            assert_int_equal(change_log_recent(log), place > 5 ? place - 4 : 1);
        }
    }
    assert_int_equal(change_log_place_after(log, 0, 50), UINT64_MAX);
    assert_int_equal(change_log_place_after(log, 0, 49), 100);
    assert_int_equal(change_log_place_after(log, 1, 45), 91);
    assert_int_equal(change_log_place_after(log, 1, 0), 81);
    assert_int_equal(change_log_place_after(log, SHARD_COUNT_MAX - 1, 0), UINT64_MAX);
    change_log_clear(log);
    assert_int_equal(change_log_recent(log), change_log_end(log));
    change_log_destroy(log);
}

/* Every third change is a marker that skips 100 numbers. */
static uint64_t skipping_number(uint64_t index)
{
    return index + index / 3 * 100;
}

static void check_skipping(void (*keep)(struct change_log *, const struct kept_change *))
{
    enum { COUNT = 600, KEPT = 100 };
    struct change_log *log = change_log_create(LOG_BYTES);
    struct change_piece *piece = mem_calloc(1, sizeof(*piece));
    for (uint64_t i = 1; i <= COUNT; i++) {
        struct buf value = {0};
        change_marker_encode(
            &(struct change_marker){.type = MARKER_IN, .previous = skipping_number(i - 1)}, &value);
        keep(log, &(struct kept_change){.kind = i % 3 == 0 ? KEY_MARKER : KEY_PUT,
                                       .number = skipping_number(i),
                                       .key = bytes_of("k", 1),
                                       .value = buf_view(&value)});
        buf_deinit(&value);
    }
    (void)change_log_publish(log);
    assert_false(change_log_covers(log, 0, 0, skipping_number(COUNT)));
    assert_false(change_log_covers(log, 0, skipping_number(COUNT) - 1, skipping_number(COUNT)));
    for (uint64_t i = 0; i < COUNT; i++) {
        uint64_t after = skipping_number(i);
        bool is_kept = change_log_read_shard(log, 0, after, UINT64_MAX, piece);
        assert_int_equal(change_log_covers(log, 0, after, skipping_number(COUNT)), is_kept);
        assert_true(is_kept ? piece->changes[0].number == skipping_number(i + 1)
                            : i < COUNT - KEPT);
        if (is_kept && keep == change_log_add) {
            assert_int_equal(change_log_place_after(log, 0, after), i + 1);
            assert_int_equal(change_log_number_before(log, 0, i + 1, UINT64_MAX), after);
        }
    }
    change_piece_release(piece);
    free(piece);
    change_log_destroy(log);
}

static void test_change_log_continues_across_markers(void **state)
{
    (void)state;
    check_skipping(change_log_add);
    check_skipping(change_log_import);
}

/* It does not change under a sanitizer, which has its own allocator. */
static size_t heap_bytes(void)
{
    struct mallinfo2 info = mallinfo2();
    return info.uordblks + info.hblkhd;
}

/* One shard after the other fills the history. Each keeps its last change, which is the newest by time. */
static void check_memory(void (*keep)(struct change_log *, const struct kept_change *), bool forget)
{
    enum { BUDGET = 1024 * 1024, BUSY_SHARDS = 64, COUNT = 12000 };
    size_t before = heap_bytes();
    struct change_log *log = change_log_create(BUDGET);
    for (uint32_t shard = 0; shard < BUSY_SHARDS; shard++) {
        for (uint64_t i = 1; i <= COUNT; i++) {
            keep(log, &(struct kept_change){.shard = shard,
                                            .kind = KEY_PUT,
                                            .number = i,
                                            .time_ms = i == COUNT ? BUSY_SHARDS : shard,
                                            .key = bytes_of("k", 1)});
        }
        (void)change_log_publish(log);
        assert_true(change_log_covers(log, shard, COUNT / 2, COUNT));
        if (forget) {
            change_log_forget_shard(log, shard);
        }
    }
    assert_in_range(heap_bytes(), 0, before + 3 * (size_t)BUDGET);
    change_log_destroy(log);
}

static void test_change_log_frees_the_index_of_a_quiet_shard(void **state)
{
    (void)state;
    check_memory(change_log_add, false);
}

static void test_change_log_frees_the_index_of_a_forgotten_shard(void **state)
{
    (void)state;
    check_memory(change_log_add, true);
}

static void test_change_log_frees_the_slots_of_evicted_imports(void **state)
{
    (void)state;
    check_memory(change_log_import, false);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_change_log_gives_all_or_says_what_is_gone),
        cmocka_unit_test(test_change_log_after_a_clear_covers_only_what_is_new),
        cmocka_unit_test(test_change_log_keeps_changes_of_any_size),
        cmocka_unit_test(test_change_log_knows_what_stands_before_a_place),
        cmocka_unit_test(test_change_log_joins_imported_and_own_changes),
        cmocka_unit_test(test_change_log_reports_a_gap_and_exports_across_it),
        cmocka_unit_test(test_change_log_import_evicts_no_own_changes),
        cmocka_unit_test(test_change_log_evicts_imported_changes_by_age),
        cmocka_unit_test(test_change_log_finds_unread_and_recent_changes),
        cmocka_unit_test(test_change_log_continues_across_markers),
        cmocka_unit_test(test_change_log_frees_the_index_of_a_quiet_shard),
        cmocka_unit_test(test_change_log_frees_the_index_of_a_forgotten_shard),
        cmocka_unit_test(test_change_log_frees_the_slots_of_evicted_imports),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
