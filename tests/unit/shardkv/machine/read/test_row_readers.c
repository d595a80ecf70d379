/* Rows looked up by several threads, and reads that are gathered for it: the answers must be those
 * of one get after the other, whoever found the row, and every value must be given back. */
#include "support/kv_fixture.h"

#include "shardkv/machine/kv_machine_internal.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { SHARDS = 4, GROUP = 7, KEYS = 100, LIMIT_S = 30 };

/* ---- a store that several threads may read, over the one of the tests, which is for one ---- */

static struct {
    pthread_mutex_t mutex;
    pthread_cond_t entered;
    struct store below;
    uint32_t inside;
    uint32_t together;      /* most gets that were inside at a time */
    uint32_t together_wish; /* gets wait until there were so many */
    uint64_t gets;
    int64_t pinned;
    uint64_t now_ns; /* what the readers' clock says */
    uint64_t get_ns; /* by which each get moves it */
    int error;
} shared = {.mutex = PTHREAD_MUTEX_INITIALIZER, .entered = PTHREAD_COND_INITIALIZER};

static int shared_get(void *store, const struct store_view *view, struct bytes key,
                      struct store_value *out)
{
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += LIMIT_S;
    pthread_mutex_lock(&shared.mutex);
    shared.gets++;
    shared.now_ns += shared.get_ns;
    shared.inside++;
    if (shared.inside > shared.together) {
        shared.together = shared.inside;
        pthread_cond_broadcast(&shared.entered);
    }
    int late = 0;
    while (shared.together < shared.together_wish && late == 0) {
        late = pthread_cond_timedwait(&shared.entered, &shared.mutex, &until);
    }
    int error = shared.error != 0 ? shared.error : shared.below.ops->get(store, view, key, out);
    shared.pinned += error == 0;
    shared.inside--;
    pthread_mutex_unlock(&shared.mutex);
    return error;
}

static uint64_t shared_now_ns(void *context)
{
    (void)context;
    pthread_mutex_lock(&shared.mutex);
    uint64_t now_ns = shared.now_ns;
    pthread_mutex_unlock(&shared.mutex);
    return now_ns;
}

static const struct clock shared_clock = {.monotonic_ns = shared_now_ns};

static void shared_release(void *store, struct store_value *value)
{
    pthread_mutex_lock(&shared.mutex);
    shared.pinned -= value->bytes.data != NULL;
    shared.below.ops->value_release(store, value);
    pthread_mutex_unlock(&shared.mutex);
}

struct fixture {
    struct kv_single single; /* writes */
    struct store_ops ops;
    struct store store;
    struct row_readers *readers;
    struct kv_machine *machine; /* reads what `single` wrote */
    struct state_machine sm;
};

static void name(char *out, uint32_t key)
{
    snprintf(out, 16, "key%u", (unsigned)key);
}

/* KEYS rows, all values `value_size` bytes; shard 3 is another group's. */
static void open_fixture(struct fixture *fixture, size_t value_size, uint32_t core_count)
{
    uint64_t owners[SHARDS] = {GROUP, GROUP, GROUP, GROUP + 1};
    uint64_t sources[SHARDS] = {0};
    *fixture = (struct fixture){0};
    kv_single_open(&fixture->single, GROUP);
    assert_int_equal(kv_single_config(&fixture->single, 1, SHARDS, owners, sources), 0);
    char *value = mem_calloc(1, value_size + 1);
    memset(value, 'v', value_size);
    for (uint32_t i = 0; i < KEYS; i++) {
        char key[16];
        name(key, i);
        value[0] = (char)('a' + i % 26);
        assert_int_equal(kv_single_put(&fixture->single, i % 3, key, value).error, 0);
    }
    free(value);
    shared.below = fixture->single.replica.store;
    shared.inside = 0;
    shared.together = 0;
    shared.together_wish = 0;
    shared.gets = 0;
    shared.pinned = 0;
    shared.error = 0;
    shared.now_ns = 1;
    shared.get_ns = 0;
    fixture->ops = *shared.below.ops;
    fixture->ops.get = shared_get;
    fixture->ops.value_release = shared_release;
    fixture->store = (struct store){.ops = &fixture->ops, .store = shared.below.store};
    struct row_readers_options readers = {.clock = &shared_clock, .core_count = core_count};
    struct kv_machine_options options = {
        .group_id = GROUP, .store = &fixture->store, .reads_together = true, .readers = &readers};
    char why[256] = "";
    assert_int_equal(kv_machine_create(&options, &fixture->machine, why, sizeof(why)), 0);
    fixture->readers = fixture->machine->readers;
    fixture->sm = kv_machine_ops(fixture->machine);
}

static void close_fixture(struct fixture *fixture)
{
    kv_machine_destroy(fixture->machine);
    assert_int_equal(shared.pinned, 0);
    kv_single_close(&fixture->single);
}

/* ---- rows ---- */

static void fill_lookups(struct row_lookup *lookups, char (*keys)[16], size_t count)
{
    for (size_t i = 0; i < count; i++) {
        name(keys[i], (uint32_t)i % (KEYS + 10)); /* ten of them are not there */
        lookups[i] =
            (struct row_lookup){.shard = (uint32_t)(i % (KEYS + 10)) % 3, .key = KEY(keys[i])};
    }
}

static void threads_look_at_the_same_time(void **state)
{
    (void)state;
    enum { COUNT = 1000, CORES = 9 };
    struct fixture fixture;
    open_fixture(&fixture, 10, CORES);
    shared.gets = 0;
    shared.together = 0;
    shared.together_wish = CORES;
    struct row_lookup lookups[COUNT];
    static char keys[COUNT][16];
    fill_lookups(lookups, keys, COUNT);
    row_readers_run(fixture.readers, lookups, COUNT);
    assert_int_equal(shared.together, CORES);
    assert_int_equal(shared.gets, COUNT);
    for (uint32_t i = 0; i < COUNT; i++) {
        uint32_t key = i % (KEYS + 10);
        assert_true(lookups[i].done);
        assert_int_equal(lookups[i].error, key < KEYS ? 0 : ERR_NOT_FOUND);
        if (key < KEYS) {
            assert_memory_equal(lookups[i].value.bytes.data + lookups[i].value.bytes.size - 10,
                                ((char[]){(char)('a' + key % 26), 'v'}), 2);
            fixture.ops.value_release(fixture.store.store, &lookups[i].value);
        }
    }
    close_fixture(&fixture);
}

/* What is found is in memory all at once, so with large values not everything is looked up. */
static void found_values_are_bounded(void **state)
{
    (void)state;
    enum { VALUE_BYTES = 1024 * 1024, CORES = 4 };
    struct fixture fixture;
    open_fixture(&fixture, VALUE_BYTES, CORES);
    struct row_lookup lookups[KEYS];
    static char keys[KEYS][16];
    fill_lookups(lookups, keys, KEYS);
    row_readers_run(fixture.readers, lookups, KEYS);
    uint32_t done = 0;
    for (uint32_t i = 0; i < KEYS; i++) {
        done += lookups[i].done;
        if (lookups[i].done) {
            fixture.ops.value_release(fixture.store.store, &lookups[i].value);
        }
    }
    assert_in_range(done, ROW_LOOKUP_BYTES_MAX / (VALUE_BYTES + 16),
                    ROW_LOOKUP_BYTES_MAX / VALUE_BYTES + CORES);
    close_fixture(&fixture);
}

static void many_slow_lookups_make_it_worth_it(void **state)
{
    (void)state;
    enum { QUICK_NS = 1000, SLOW_NS = 20000, LOST_CORE_NS = 3000000 };
    struct fixture fixture;
    open_fixture(&fixture, 10, 2);
    assert_false(row_readers_wanted(fixture.readers));
    for (int i = 0; i < 1000; i++) { /* a busy machine */
        row_readers_note(fixture.readers, i % 20 == 0 ? LOST_CORE_NS : QUICK_NS);
        assert_false(row_readers_wanted(fixture.readers));
    }
    for (int i = 0; i < 100; i++) { /* a cache that knows most of them */
        row_readers_note(fixture.readers, i % 5 == 0 ? SLOW_NS : QUICK_NS);
    }
    assert_true(row_readers_wanted(fixture.readers));
    for (int i = 0; i < 100; i++) {
        row_readers_note(fixture.readers, QUICK_NS);
    }
    assert_false(row_readers_wanted(fixture.readers));
    close_fixture(&fixture);
}

/* ---- reads ---- */

struct reading {
    struct kv_machine *machine;
    struct buf block;
    struct buf answer;
    bool unwilling; /* decides, when its turn comes, not to read */
    bool served;
    int error;
};

static void serve(void *context, int error)
{
    struct reading *reading = context;
    assert_int_equal(error, 0);
    assert_false(reading->served);
    reading->served = true;
    if (!reading->unwilling) {
        reading->error =
            kv_machine_read(reading->machine, buf_view(&reading->block), &reading->answer);
    }
}

/* Gets of keys from `first` on; every fifth in a shard that is another group's. */
static void fill_reading(struct fixture *fixture, struct reading *reading, uint32_t first,
                         uint32_t count)
{
    *reading = (struct reading){.machine = fixture->machine};
    block_put_header(&reading->block, &(struct block_header){.count = count});
    for (uint32_t i = first; i < first + count; i++) {
        char key[16];
        name(key, i % (KEYS + 10));
        struct op op = {
            .kind = OP_GET, .shard = i % 5 == 4 ? 3 : i % (KEYS + 10) % 3, .key = KEY(key)};
        block_put_op(&reading->block, &op);
    }
}

static void free_reading(struct reading *reading)
{
    buf_deinit(&reading->block);
    buf_deinit(&reading->answer);
}

static void want_readers(struct fixture *fixture)
{
    for (int i = 0; i < 100; i++) {
        row_readers_note(fixture->readers, 1000000);
    }
    assert_true(row_readers_wanted(fixture->readers));
}

/* A slow store is noticed by reading from it, quick ones again by the runs. */
static void reads_find_out_by_themselves(void **state)
{
    (void)state;
    struct fixture fixture;
    open_fixture(&fixture, 10, 2);
    struct reading reading;
    for (uint32_t i = 0; i < 100 && !row_readers_wanted(fixture.readers); i++) {
        shared.get_ns = 50000;
        fill_reading(&fixture, &reading, 0, 3);
        kv_machine_read_soon(fixture.machine, buf_view(&reading.block), serve, &reading);
        fixture.sm.ops->reads_end(fixture.sm.sm);
        free_reading(&reading);
    }
    assert_true(row_readers_wanted(fixture.readers));
    shared.get_ns = 100;
    for (uint32_t i = 0; i < 100 && row_readers_wanted(fixture.readers); i++) {
        fill_reading(&fixture, &reading, 0, 3);
        kv_machine_read_soon(fixture.machine, buf_view(&reading.block), serve, &reading);
        fixture.sm.ops->reads_end(fixture.sm.sm);
        free_reading(&reading);
    }
    assert_false(row_readers_wanted(fixture.readers));
    close_fixture(&fixture);
}

static void gathered_reads_answer_as_single_ones(void **state)
{
    (void)state;
    enum { READINGS = 20 };
    const uint32_t sizes[] = {1, 7, 300, 1, ROW_LOOKUPS_MAX + 100};
    struct fixture fixture;
    open_fixture(&fixture, 10, 3);
    struct reading readings[READINGS];
    struct buf expected[READINGS] = {0};
    for (uint32_t i = 0; i < READINGS; i++) {
        fill_reading(&fixture, &readings[i], i * 13, sizes[i % 5]);
        readings[i].unwilling = i % 6 == 2;
        assert_int_equal(
            kv_machine_read(fixture.machine, buf_view(&readings[i].block), &expected[i]), 0);
    }
    want_readers(&fixture);
    kv_machine_read_soon(fixture.machine, buf_view(&readings[0].block), serve, &readings[0]);
    assert_false(readings[0].served); /* it waits for company */
    for (uint32_t i = 1; i < READINGS; i++) {
        kv_machine_read_soon(fixture.machine, buf_view(&readings[i].block), serve, &readings[i]);
    }
    fixture.sm.ops->reads_end(fixture.sm.sm);
    for (uint32_t i = 0; i < READINGS; i++) {
        assert_true(readings[i].served);
        assert_int_equal(readings[i].error, 0);
        if (readings[i].unwilling) {
            assert_int_equal(readings[i].answer.size, 0);
        } else {
            assert_int_equal(readings[i].answer.size, expected[i].size);
            assert_memory_equal(readings[i].answer.data, expected[i].data, expected[i].size);
        }
        buf_deinit(&expected[i]);
        free_reading(&readings[i]);
    }
    close_fixture(&fixture);
}

static void quick_reads_are_served_at_once(void **state)
{
    (void)state;
    struct fixture fixture;
    open_fixture(&fixture, 10, 3);
    struct reading reading;
    fill_reading(&fixture, &reading, 0, 5);
    assert_false(row_readers_wanted(fixture.readers));
    kv_machine_read_soon(fixture.machine, buf_view(&reading.block), serve, &reading);
    assert_true(reading.served);
    fixture.sm.ops->reads_end(fixture.sm.sm);
    free_reading(&reading);
    close_fixture(&fixture);
}

/* A disk that fails a thread fails the read: it is no missing row. */
static void errors_of_the_store_are_told(void **state)
{
    (void)state;
    struct fixture fixture;
    open_fixture(&fixture, 10, 3);
    struct reading reading;
    fill_reading(&fixture, &reading, 0, 50);
    want_readers(&fixture);
    kv_machine_read_soon(fixture.machine, buf_view(&reading.block), serve, &reading);
    shared.error = ERR_CORRUPT;
    fixture.sm.ops->reads_end(fixture.sm.sm);
    assert_true(reading.served);
    assert_int_equal(reading.error, ERR_CORRUPT);
    free_reading(&reading);
    close_fixture(&fixture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(threads_look_at_the_same_time),
        cmocka_unit_test(found_values_are_bounded),
        cmocka_unit_test(many_slow_lookups_make_it_worth_it),
        cmocka_unit_test(reads_find_out_by_themselves),
        cmocka_unit_test(gathered_reads_answer_as_single_ones),
        cmocka_unit_test(quick_reads_are_served_at_once),
        cmocka_unit_test(errors_of_the_store_are_told),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
