/* Gets of absent keys in their order, through a write buffer over RocksDB: few of them search there, and none is told
 * that a row is absent which is not. */
#include "unit/base/vfs_test.h"

#include "base/rng.h"
#include "shardkv/store/empty_span.h"
#include "shardkv/store/write_buffer.h"

#include <string.h>

enum { KEYS = 20000 };

/* One test at a time: the operations of a store have no place for more than the store itself. */
static struct {
    struct store rocksdb;
    struct store_ops ops;
    struct store buffer;
    uint32_t searches, questions; /* gets below, and next_key */
    bool there[KEYS];
} world;

static int counted_get(void *store, const struct store_view *view, struct bytes key,
                       struct store_value *out)
{
    world.searches++;
    return world.rocksdb.ops->get(store, view, key, out);
}

static bool counted_next_key(void *store, struct bytes key, struct buf *out)
{
    world.questions++;
    return world.rocksdb.ops->next_key(store, key, out);
}

static void world_open(const struct place *place)
{
    char why[256] = "";
    memset(&world, 0, sizeof(world));
    assert_int_equal(
        store_rocksdb_open(path_in(place, "state"), NULL, &world.rocksdb, why, sizeof(why)), 0);
    world.ops = *world.rocksdb.ops;
    world.ops.get = counted_get;
    world.ops.next_key = counted_next_key;
    const struct store below = {.ops = &world.ops, .store = world.rocksdb.store};
    const struct write_buffer_options options = {
        .table_bytes_max = 256 * 1024, .row_cache_bytes = 64 * 1024, .without_thread = true};
    assert_int_equal(write_buffer_open(&below, &options, &world.buffer), 0);
}

static void world_close(void)
{
    write_buffer_close(&world.buffer);
    store_rocksdb_close(&world.rocksdb);
}

static struct bytes key_of(uint32_t number)
{
    static char text[16];
    return bytes_of(text, (size_t)snprintf(text, sizeof(text), "k%06u", number));
}

static void set_in(const struct store *store, uint32_t number, bool there)
{
    struct store_batch *batch = store->ops->batch_create(store->store);
    if (there) {
        store->ops->batch_put(batch, key_of(number), bytes_of_string("value"));
    } else {
        store->ops->batch_delete(batch, key_of(number));
    }
    assert_int_equal(store->ops->write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
    world.there[number] = there;
}

static void set(uint32_t number, bool there)
{
    set_in(&world.buffer, number, there);
}

static void carry_down(void)
{
    const struct store *store = &world.buffer;
    assert_int_equal(store->ops->write_rows(store->store, NULL, 0), 0);
}

static void check(uint32_t from, uint32_t to)
{
    const struct store *store = &world.buffer;
    for (uint32_t number = from; number < to && number < KEYS; number++) {
        struct store_value value = {0};
        assert_int_equal(store->ops->get(store->store, NULL, key_of(number), &value),
                         world.there[number] ? 0 : ERR_NOT_FOUND);
        store->ops->value_release(store->store, &value);
    }
}

static void test_empty_span_saves_the_searches_of_new_keys(void **state)
{
    world_open(*state);
    set(KEYS - 1, true);
    for (uint32_t number = 0; number < KEYS - 1; number++) {
        check(number, number + 1);
        set(number, true);
    }
    assert_in_range(world.searches, EMPTY_SPAN_MISSES_MIN, KEYS / 10);
    check(0, KEYS);
    world_close();
}

static void test_empty_span_never_hides_a_row(void **state)
{
    struct rng rng;
    rng_init(&rng, 1);
    world_open(*state);
    for (int round = 0; round < 400; round++) {
        uint32_t from = (uint32_t)rng_below(&rng, KEYS - 400);
        check(from, from + 200); /* a span is learnt, */
        uint32_t number = from + (uint32_t)rng_below(&rng, 400);
        set(number, rng_chance(&rng, 3, 4)); /* a row comes into it, or beside it, */
        if (rng_chance(&rng, 1, 2)) {
            carry_down(); /* and gets below */
        }
        check(number, number + 1);
        check(from, from + 400);
    }
    assert_in_range(world.questions, 400, UINT32_MAX);
    world_close();
}

/* Between rows that are there a question is worth nothing. */
static void test_empty_span_is_asked_for_less_often_where_it_saves_nothing(void **state)
{
    world_open(*state);
    for (uint32_t number = 0; number < KEYS; number += 4) {
        set(number, true);
    }
    carry_down();
    check(0, KEYS);
    assert_in_range(world.questions, 1, 12);
    world_close();
}

/* To pass them all could take the apply thread seconds. */
static void test_empty_span_is_not_known_among_many_deleted_rows(void **state)
{
    struct buf next = {0};
    world_open(*state);
    for (uint32_t number = 0; number < KEYS; number++) {
        set_in(&world.rocksdb, number, number == KEYS - 1); /* so that no cache answers for it */
    }
    assert_false(world.rocksdb.ops->next_key(world.rocksdb.store, key_of(0), &next));
    assert_true(world.rocksdb.ops->next_key(world.rocksdb.store, key_of(KEYS - 9), &next));
    assert_true(bytes_equal(buf_view(&next), key_of(KEYS - 1)));
    check(0, 3 * EMPTY_SPAN_MISSES_MIN);
    assert_int_not_equal(world.questions, 0);
    check(KEYS - 1, KEYS);
    buf_deinit(&next);
    world_close();
}

#define PLACE_TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        PLACE_TEST(test_empty_span_saves_the_searches_of_new_keys),
        PLACE_TEST(test_empty_span_never_hides_a_row),
        PLACE_TEST(test_empty_span_is_asked_for_less_often_where_it_saves_nothing),
        PLACE_TEST(test_empty_span_is_not_known_among_many_deleted_rows),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
