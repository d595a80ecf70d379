#include "support/base_test.h"

#include "base/codec.h"
#include "base/containers/array.h"
#include "base/rng.h"
#include "client/shardkv.h"
#include "gateway/redis/storage/tree.h"

enum { MILLION = 1000 * 1000, NO_FAILURE = -1, DELTA_TAG = 0x80 };

/* ---- a pager in memory ---- */

struct page {
    struct buf bytes; /* empty once it is released */
    bool visited;
};

static struct {
    ARRAY(struct page) pages; /* by number - 1 */
    ARRAY(void *) memory;
    struct buf root;
    size_t live_count;
    jmp_buf *catcher;
    int failure;
} disk;

static struct costs {
    size_t loads;
    size_t round_trips;
    size_t stored_bytes;
    size_t stores;
    size_t memory_bytes;
} costs;

static struct tree *tree;
static bool allows_edits;
static struct rng rng;
static uint8_t zeroes[TREE_ENTRY_BYTES_MAX + 1];

static void *pager_alloc(void *context, size_t size)
{
    (void)context;
    void *block = memset(mem_alloc(size), 0xa5, size);
    ARRAY_PUSH(&disk.memory, block);
    costs.memory_bytes += size;
    return block;
}

static struct bytes temporary_copy(struct bytes bytes)
{
    void *copy = pager_alloc(NULL, bytes.size);
    return bytes_of(bytes.size > 0 ? memcpy(copy, bytes.data, bytes.size) : copy, bytes.size);
}

static void pager_fail(void *context, enum tree_failure failure)
{
    (void)context;
    assert_non_null(disk.catcher);
    disk.failure = (int)failure;
    longjmp(*disk.catcher, 1);
}

static struct page *live_page(struct page_id id)
{
    if (id.number > disk.pages.count || id.commit != ~(uint64_t)id.number ||
        disk.pages.items[id.number - 1].bytes.size == 0) {
        pager_fail(NULL, TREE_CORRUPT);
    }
    return &disk.pages.items[id.number - 1];
}

static void pager_load(void *context, const struct page_id *ids, size_t count, struct bytes *pages)
{
    (void)context;
    costs.round_trips++;
    costs.loads += count;
    for (size_t i = 0; i < count; i++) {
        pages[i] = temporary_copy(buf_view(&live_page(ids[i])->bytes));
    }
}

static struct page_id pager_store(void *context, struct bytes bytes)
{
    (void)context;
    assert_in_range(bytes.size, 1, SKV_VALUE_BYTES_MAX);
    struct page page = {0};
    buf_append_bytes(&page.bytes, bytes);
    ARRAY_PUSH(&disk.pages, page);
    disk.live_count++;
    costs.stores++;
    costs.stored_bytes += bytes.size;
    return (struct page_id){~(uint64_t)disk.pages.count, (uint32_t)disk.pages.count};
}

/* Decodes branches on its own, which also checks their documented format. */
/* NOLINTNEXTLINE(misc-no-recursion): once for each level */
static void pager_release(void *context, struct page_id id, bool with_descendants)
{
    struct page *page = live_page(id);
    struct reader reader = reader_of(buf_view(&page->bytes));
    uint8_t tag = with_descendants ? get_u8(&reader) : 0;
    for (uint64_t i = 0, count = tag > 0 ? get_varint(&reader) : 0; i < count; i++) {
        if (tag != DELTA_TAG) {
            (void)get_sized(&reader, SIZE_MAX);
        }
        struct page_id child = {.commit = get_u64(&reader)};
        child.number = (uint32_t)get_varint(&reader);
        if (tag != DELTA_TAG) {
            (void)get_varint(&reader);
        }
        pager_release(context, child, tag != DELTA_TAG || i == 0);
    }
    buf_deinit(&page->bytes);
    disk.live_count--;
}

static const struct tree_pager pager = {pager_alloc, pager_load, pager_store, pager_release,
                                        pager_fail};

static void free_memory(void)
{
    while (disk.memory.count > 0) {
        free(disk.memory.items[--disk.memory.count]);
    }
}

static void reopen(void)
{
    free_memory();
    costs = (struct costs){0};
    tree = tree_open(&pager, NULL, temporary_copy(buf_view(&disk.root)));
    if (allows_edits) {
        tree_allow_edits(tree);
    }
}

/* Returns the costs of the transaction, and starts the next one. */
static struct costs commit(void)
{
    buf_clear(&disk.root);
    buf_append_bytes(&disk.root, tree_save(tree));
    assert_in_range(disk.root.size, 0, TREE_ROOT_BYTES_MAX);
    assert_int_equal(tree_root_count(buf_view(&disk.root)), tree_count(tree));
    struct costs spent = costs;
    spent.stored_bytes += disk.root.size;
    reopen();
    return spent;
}

static void visit_once(void *count, struct page_id id)
{
    assert_false(live_page(id)->visited);
    live_page(id)->visited = true;
    ++*(size_t *)count;
}

/* The pages that were not released must be exactly the reachable ones. */
static struct costs commit_and_audit(void)
{
    struct costs spent = commit();
    size_t count = 0;
    tree_visit_pages(tree, visit_once, &count);
    assert_int_equal(count, disk.live_count);
    assert_int_equal(tree_has_pages(tree), count > 0);
    for (size_t i = 0; i < disk.pages.count; i++) {
        disk.pages.items[i].visited = false;
    }
    reopen();
    return spent;
}

static int failure_of(void (*run)(void))
{
    jmp_buf catcher;
    disk.catcher = &catcher;
    disk.failure = NO_FAILURE;
    if (setjmp(catcher) == 0) {
        run();
    }
    disk.catcher = NULL;
    return disk.failure;
}

static int reset(void **state)
{
    (void)state;
    while (disk.pages.count > 0) {
        buf_deinit(&disk.pages.items[--disk.pages.count].bytes);
    }
    disk.live_count = 0;
    allows_edits = false;
    buf_clear(&disk.root);
    rng_init(&rng, 1);
    reopen();
    return 0;
}

/* `padding` zeroes followed by the number. */
static struct bytes numbered(size_t padding, uint64_t number)
{
    uint8_t *data = memset(pager_alloc(NULL, padding + 4), 0, padding);
    store_u32_be(data + padding, (uint32_t)number);
    return bytes_of(data, padding + 4);
}

/* ---- the model ---- */

struct profile {
    bool sorted;
    size_t key_padding;
    size_t value_bytes_max;
};

struct model_entry {
    uint64_t key;
    struct bytes value; /* in `noise` */
};

static struct profile profile;
static ARRAY(struct model_entry) model;
static uint8_t noise[32 * 1024];

/* Keys sort as their numbers do. Groups of them share the padding as a prefix. */
static struct bytes key_of(uint64_t number)
{
    uint8_t *data = memset(pager_alloc(NULL, profile.key_padding + 8), 0, profile.key_padding + 8);
    store_u32_be(data, (uint32_t)(number / 200));
    store_u32_be(data + 4 + profile.key_padding, (uint32_t)number);
    return bytes_of(data, profile.sorted ? profile.key_padding + 8 : 0);
}

static struct bytes random_value(void)
{
    size_t size_max = rng_chance(&rng, 1, 200) ? sizeof(noise) - 256 : profile.value_bytes_max;
    const uint8_t *data = noise + rng_below(&rng, 256);
    return bytes_of(data, rng_between(&rng, 0, size_max));
}

/* Prefers both ends. */
static size_t random_rank(size_t last)
{
    return rng_chance(&rng, 1, 2) ? rng_between(&rng, 0, last) : last * rng_below(&rng, 2);
}

static void check_entry(size_t rank)
{
    struct tree_entry entry = tree_at(tree, rank);
    assert_true(bytes_equal(entry.key, key_of(model.items[rank].key)));
    assert_true(bytes_equal(entry.value, model.items[rank].value));
    if (profile.sorted) {
        struct bytes value;
        assert_true(tree_get(tree, entry.key, &value));
        assert_true(bytes_equal(value, entry.value));
    }
}

static void put_random(void)
{
    struct model_entry entry = {.value = random_value()};
    size_t rank = random_rank(model.count);
    bool is_new = true;
    if (profile.sorted) {
        uint64_t first = model.count > 0 ? model.items[0].key : MILLION;
        uint64_t low = rank > 0 ? model.items[rank - 1].key + 1 : first - 20;
        entry.key = rng_between(&rng, low, rank < model.count ? model.items[rank].key : low + 20);
        is_new = rank == model.count || entry.key != model.items[rank].key;
        struct bytes keys[] = {key_of(entry.key), key_of(low)};
        tree_prefetch_keys(tree, keys, rng_below(&rng, 3));
        assert_int_equal(tree_lower_bound(tree, keys[0]), rank);
        assert_int_equal(tree_put(tree, keys[0], entry.value), is_new);
    } else {
        tree_insert_at(tree, rank, entry.value);
    }
    if (is_new) {
        ARRAY_INSERT(&model, rank, entry);
    }
    model.items[rank] = entry;
}

static void remove_random(void)
{
    size_t count = rng_chance(&rng, 1, 400) ? rng_between(&rng, 1, model.count) : 1;
    size_t rank = random_rank(model.count - count);
    struct bytes view = tree_at(tree, rank).value;
    if (profile.sorted && count == 1) {
        assert_true(tree_remove(tree, key_of(model.items[rank].key)));
        assert_false(tree_remove(tree, key_of(model.items[rank].key)));
    } else {
        tree_remove_range(tree, rank, count);
    }
    assert_true(bytes_equal(view, model.items[rank].value));
    model.count -= count;
    memmove(model.items + rank, model.items + rank + count,
            (model.count - rank) * sizeof(*model.items));
}

static void change_randomly(bool grows)
{
    if (model.count == 0 || rng_chance(&rng, grows ? 8 : 2, 10)) {
        put_random();
    } else if (rng_chance(&rng, 3, 4)) {
        remove_random();
    } else {
        size_t rank = random_rank(model.count - 1);
        check_entry(rank);
        model.items[rank].value = random_value();
        tree_set_value(tree, rank, model.items[rank].value);
    }
    assert_int_equal(tree_count(tree), model.count);
}

static void refill(void)
{
    struct tree_record *records = pager_alloc(NULL, model.count * sizeof(*records));
    for (size_t rank = 0; rank < model.count; rank++) {
        struct tree_entry entry = tree_at(tree, rank);
        records[rank] = (struct tree_record){entry.key.data, (uint32_t)entry.key.size,
                                             (uint32_t)entry.value.size};
        assert_in_range(tree_span(tree, rank, 2), 1, model.count - rank);
    }
    tree_remove_range(tree, 0, model.count);
    tree_fill(tree, records, model.count);
}

static void run_model(void)
{
    for (size_t step = 1; step <= 16000; step++) {
        change_randomly(step % 4000 < 2500);
        if (rng_chance(&rng, 1, 40)) {
            commit_and_audit();
        }
        if (step % 6000 == 1) {
            refill();
        }
        if (step % 5000 == 0) {
            struct tree *original = tree;
            tree = tree_open(&pager, NULL, BYTES_EMPTY);
            tree_copy(tree, original);
            tree_remove_range(original, 0, model.count);
        }
        for (size_t rank = 0; step % 500 == 0 && rank < model.count; rank++) {
            check_entry(rank);
        }
    }
    tree_remove_range(tree, 0, model.count);
    commit_and_audit();
    assert_int_equal(disk.root.size, 0);
    ARRAY_DEINIT(&model);
}

static void test_tree_random_changes_match_a_model(void **state)
{
    static const struct profile profiles[] = {
        {false, 0, 2},    {false, 0, 300},  {false, 0, 3000}, {true, 0, 0},     {true, 0, 2000},
        {true, 400, 900}, {true, 504, 900}, {true, 700, 50},  {true, 4200, 10},
    };
    for (size_t i = 0; i < sizeof(noise); i++) {
        noise[i] = (uint8_t)rng_next(&rng);
    }
    for (size_t seed = 0; seed < sizeof(profiles) / sizeof(*profiles); seed++) {
        print_message("seed %zu\n", seed);
        reset(state);
        rng_init(&rng, seed);
        profile = profiles[seed];
        run_model();
    }
}

/* Few changes here split or merge, so that edits pile up and are flushed. Long keys make the tree deep. */
static void run_model_with_edits(void)
{
    while (model.count < 6000) {
        put_random();
    }
    for (size_t step = 1; step <= 20000; step++) {
        size_t rank = rng_below(&rng, model.count);
        check_entry(rank);
        model.items[rank].value = bytes_of(noise + step % 256, step % profile.value_bytes_max);
        tree_set_value(tree, rank, model.items[rank].value);
        if (step % 8 == 0) {
            put_random();
        }
        if (rng_chance(&rng, 1, 8)) {
            allows_edits = !rng_chance(&rng, 1, 50);
            (void)(rng_chance(&rng, 1, 50) ? commit_and_audit() : commit());
        }
    }
    allows_edits = true;
    run_model();
}

static void test_tree_random_edits_match_a_model(void **state)
{
    static const struct profile profiles[] = {
        {false, 0, 2}, {false, 0, 300}, {true, 0, 150}, {true, 220, 80}};
    for (size_t i = 0; i < sizeof(noise); i++) {
        noise[i] = (uint8_t)rng_next(&rng);
    }
    for (size_t seed = 0; seed < sizeof(profiles) / sizeof(*profiles); seed++) {
        reset(state);
        profile = profiles[seed];
        run_model_with_edits();
    }
}

/* ---- costs ---- */

/* It runs until each branch has been flushed several times, so no cost is merely postponed. */
static void test_tree_edits_write_little_in_the_long_run(void **state)
{
    (void)state;
    enum { COUNT = 40000, COMMITS = 10000, CHANGES = 6, ROW_BYTES = 160 };
    for (uint64_t i = 0; i < COUNT; i++) {
        tree_put(tree, numbered(14, i * 7919 % COUNT), numbered(4, 0));
    }
    allows_edits = true;
    size_t tree_bytes = commit().stored_bytes;
    size_t total_bytes = 0;
    for (uint64_t i = 1; i <= COMMITS; i++) {
        for (int k = 0; k < CHANGES; k++) {
            tree_put(tree, numbered(14, rng_below(&rng, COUNT)), numbered(4, i));
        }
        struct costs spent = commit();
        total_bytes += spent.stored_bytes + spent.stores * ROW_BYTES;
        assert_in_range(spent.stored_bytes, 1, tree_bytes / 2);
    }
    print_message("%zu bytes per change\n", total_bytes / COMMITS / CHANGES);
    assert_in_range(total_bytes / COMMITS / CHANGES, 1, 300);
    commit_and_audit();
}

static void test_tree_of_a_million_entries_loads_few_pages(void **state)
{
    (void)state;
    for (uint64_t i = 0; i < MILLION; i++) {
        uint8_t key[4];
        store_u32_be(key, (uint32_t)(i * 7919 % MILLION));
        assert_true(tree_put(tree, bytes_of(key, sizeof(key)), bytes_of(zeroes, 12)));
    }
    assert_in_range(commit_and_audit().memory_bytes, 0, 128 * (size_t)MILLION);
    for (uint64_t rank = 0; rank < MILLION; rank += 9973) {
        assert_int_equal(tree_lower_bound(tree, numbered(0, rank)), rank);
        assert_true(tree_remove(tree, tree_at(tree, rank).key));
        assert_true(tree_put(tree, numbered(0, rank), BYTES_EMPTY));
        assert_in_range(commit().loads, 2, 4);
    }
    tree_prefetch_range(tree, 5000, 20000);
    tree_prefetch_ranks(tree, (uint64_t[]){300000, 600000, 300000}, 3);
    tree_prefetch_keys(tree, (struct bytes[]){numbered(0, 700000), numbered(0, 900000)}, 2);
    static const uint32_t prefetched[] = {5000, 15000, 24999, 300000, 600000, 700000, 900000};
    for (size_t i = 0; i < sizeof(prefetched) / sizeof(*prefetched); i++) {
        assert_int_equal(load_u32_be(tree_at(tree, prefetched[i]).key.data), prefetched[i]);
    }
    assert_int_equal(commit().round_trips, 6);
    tree_remove_range(tree, 100000, 800000);
    assert_in_range(commit_and_audit().loads, 1, 10);
    tree_remove_range(tree, 0, tree_count(tree));
    assert_int_equal(commit_and_audit().loads, 0);
}

static void test_tree_as_a_queue_fills_pages_and_writes_little(void **state)
{
    (void)state;
    enum { COUNT = 100000, COMMITS = 4000, VALUE_BYTES = 128 };
    for (size_t i = 0; i < COUNT; i++) {
        tree_insert_at(tree, i % 2 * i, bytes_of(zeroes, VALUE_BYTES));
    }
    commit();
    assert_in_range(disk.live_count * 4096, 0, COUNT * VALUE_BYTES * 11 / 10);
    size_t stored_bytes = 0;
    for (size_t i = 0; i < COMMITS; i += 2) {
        tree_insert_at(tree, 0, bytes_of(zeroes, VALUE_BYTES));
        stored_bytes += commit().stored_bytes;
        tree_remove_range(tree, COUNT, 1);
        stored_bytes += commit().stored_bytes;
    }
    print_message("%zu bytes per commit\n", stored_bytes / COMMITS);
    assert_in_range(stored_bytes / COMMITS, 0, 3500);
}

static void test_tree_removals_merge_pages(void **state)
{
    (void)state;
    for (size_t i = 0; i < 30000; i++) {
        tree_insert_at(tree, i, numbered(124, i));
    }
    commit();
    for (size_t i = 0; i < 1000; i++) {
        tree_remove_range(tree, i, 29);
    }
    commit_and_audit();
    assert_in_range(disk.live_count, 1, 1000 / 7);
    tree_remove_range(tree, 2, 996);
    commit_and_audit();
    assert_false(tree_has_pages(tree));
}

static void test_tree_repeated_splits_reuse_memory(void **state)
{
    (void)state;
    while (!tree_has_pages(tree)) {
        tree_insert_at(tree, 0, BYTES_EMPTY);
    }
    for (size_t i = 0; i < 10000; i++) {
        tree_remove_range(tree, 0, 1);
        assert_false(tree_has_pages(tree));
        tree_insert_at(tree, 0, BYTES_EMPTY);
    }
    assert_in_range(commit().memory_bytes, 0, 100000);
}

/* ---- limits and corruption ---- */

static void put_too_much(void)
{
    tree_put(tree, bytes_of(zeroes, 1), bytes_of(zeroes, TREE_ENTRY_BYTES_MAX));
}

static void test_tree_huge_keys_with_one_prefix_are_stored_once(void **state)
{
    (void)state;
    enum { COUNT = 10, PADDING = TREE_ENTRY_BYTES_MAX - 4 };
    for (size_t i = 0; i < COUNT; i++) {
        assert_true(tree_put(tree, numbered(PADDING, i * 7 % COUNT), BYTES_EMPTY));
        assert_in_range(commit_and_audit().stored_bytes, PADDING, PADDING + 10000);
    }
    for (size_t i = 0; i < COUNT; i++) {
        assert_int_equal(tree_lower_bound(tree, numbered(PADDING, i)), i);
    }
    tree_remove_range(tree, 1, COUNT - 1);
    assert_in_range(commit_and_audit().stored_bytes, 1, 100);
    assert_int_equal(failure_of(put_too_much), TREE_ENTRY_TOO_LARGE);
}

static void read_everything(void)
{
    reopen();
    tree_prefetch_range(tree, 0, tree_count(tree));
    for (uint64_t rank = 0; rank < tree_count(tree); rank++) {
        (void)tree_lower_bound(tree, tree_at(tree, rank).key);
    }
}

static void check_corruption(struct buf *node)
{
    size_t size = node->size;
    put_u8(node, 0);
    for (; node->size > 0; node->size--) {
        assert_int_equal(failure_of(read_everything),
                         node->size == size ? NO_FAILURE : TREE_CORRUPT);
    }
    node->size = size;
    for (size_t bit = 0; bit < 8 * size; bit++) {
        node->data[bit / 8] ^= (uint8_t)(1 << bit % 8);
        int failure = failure_of(read_everything);
        /* After the header, a changed key or value can be valid. */
        assert_true(failure == TREE_CORRUPT || (failure == NO_FAILURE && bit >= 16));
        node->data[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }
}

static void test_tree_corrupt_nodes_fail(void **state)
{
    (void)state;
    for (size_t i = 0; i < 12; i++) {
        tree_put(tree, numbered(0, i), bytes_of(zeroes, i < 8 ? 3 : 5000));
    }
    commit();
    check_corruption(&disk.root);
    check_corruption(&disk.pages.items[0].bytes);
    /* Valid nodes in the wrong place: one with another count, and a cycle. */
    const struct buf *impostors[] = {&disk.pages.items[1].bytes, &disk.root};
    for (size_t i = 0; i < 2; i++) {
        buf_clear(&disk.pages.items[0].bytes);
        buf_append_bytes(&disk.pages.items[0].bytes, buf_view(impostors[i]));
        assert_int_equal(failure_of(read_everything), TREE_CORRUPT);
    }
}

/* A changed edit can be valid, but must never crash its reader. */
static void test_tree_corrupt_deltas_fail(void **state)
{
    (void)state;
    for (size_t i = 0; i < 100; i++) {
        tree_put(tree, numbered(0, 2 * i), bytes_of(zeroes, 100));
    }
    allows_edits = true;
    commit();
    tree_put(tree, numbered(0, 51), numbered(0, 1));
    tree_put(tree, numbered(0, 52), numbered(0, 1));
    tree_remove(tree, numbered(0, 100));
    commit();
    assert_int_equal(disk.root.data[0], DELTA_TAG);
    for (size_t bit = 0; bit < 8 * disk.root.size; bit++) {
        disk.root.data[bit / 8] ^= (uint8_t)(1 << bit % 8);
        int failure = failure_of(read_everything);
        assert_true(failure == TREE_CORRUPT || (failure == NO_FAILURE && bit >= 8 * 11));
        disk.root.data[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_tree_random_changes_match_a_model, reset),
        cmocka_unit_test_setup(test_tree_of_a_million_entries_loads_few_pages, reset),
        cmocka_unit_test_setup(test_tree_as_a_queue_fills_pages_and_writes_little, reset),
        cmocka_unit_test_setup(test_tree_removals_merge_pages, reset),
        cmocka_unit_test_setup(test_tree_repeated_splits_reuse_memory, reset),
        cmocka_unit_test_setup(test_tree_huge_keys_with_one_prefix_are_stored_once, reset),
        cmocka_unit_test_setup(test_tree_corrupt_nodes_fail, reset),
        cmocka_unit_test_setup(test_tree_random_edits_match_a_model, reset),
        cmocka_unit_test_setup(test_tree_edits_write_little_in_the_long_run, reset),
        cmocka_unit_test_setup(test_tree_corrupt_deltas_fail, reset),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
