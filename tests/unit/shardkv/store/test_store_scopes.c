/* Several real stores in one process, each in its scope: one fails alone, and all share RocksDB's
 * threads and the memory governor. */
#include "unit/base/vfs_test.h"

#include "base/limits/budget.h"
#include "base/log.h"
#include "base/min_max.h"
#include "base/threads/cpu_count.h"
#include "fault/store/faults.h"
#include "shardkv/store/memory/memory_governor.h"
#include "shardkv/store/row_cache.h"
#include "shardkv/store/store_failure.h"
#include "shardkv/store/store_rocksdb_internal.h"
#include "shardkv/store/write_buffer.h"

#include <fcntl.h>
#include <glob.h>

#define MIB ((uint64_t)1 << 20)

struct replica {
    struct scope *scope;
    struct store tables, buffer;
    atomic_int failure_count, note_count;
};

static void count_failure(void *context)
{
    ((struct replica *)context)->failure_count++;
}

static void count_note(void *context, const char *reason)
{
    (void)reason;
    ((struct replica *)context)->note_count++;
}

/* Leaves the thread in the replica's scope. */
static void open_replica_with_cache(struct replica *replica, const struct place *place,
                                    const char *name, uint64_t row_cache_bytes)
{
    char why[512] = "";
    *replica = (struct replica){.scope = scope_open(name, count_failure, replica)};
    (void)scope_enter(replica->scope);
    store_failure_guard(count_note, replica);
    assert_int_equal(
        store_rocksdb_open(path_in(place, name), NULL, &replica->tables, why, sizeof(why)), 0);
    const struct write_buffer_options options = {.table_bytes_max = 4096,
                                                 .row_cache_bytes = row_cache_bytes};
    assert_int_equal(write_buffer_open(&replica->tables, &options, &replica->buffer), 0);
}

static void open_replica(struct replica *replica, const struct place *place, const char *name)
{
    open_replica_with_cache(replica, place, name, 4096 * MIB);
}

static void close_replica(struct replica *replica)
{
    (void)scope_enter(replica->scope);
    write_buffer_close(&replica->buffer);
    store_rocksdb_close(&replica->tables);
    store_failure_guard(NULL, NULL);
    (void)scope_enter(NULL);
    scope_close(replica->scope);
}

static int put(const struct store *store, const char *key)
{
    static const uint8_t value[1024];
    struct store_batch *batch = store->ops->batch_create(store->store);
    store->ops->batch_put(batch, bytes_of_string(key), bytes_of(value, sizeof(value)));
    int error = store->ops->write(store->store, batch);
    store->ops->batch_destroy(batch);
    return error;
}

static int get(const struct store *store, const char *key)
{
    struct store_value value;
    int error = store->ops->get(store->store, NULL, bytes_of_string(key), &value);
    if (error == 0) {
        store->ops->value_release(store->store, &value);
    }
    return error;
}

static int flush(const struct store *store)
{
    return store->ops->flush(store->store);
}

static void flip_first_byte_of_sst_file(const char *pattern)
{
    glob_t found;
    assert_int_equal(glob(pattern, 0, NULL, &found), 0);
    assert_int_equal(found.gl_pathc, 1);
    int file = open(found.gl_pathv[0], O_RDWR | O_CLOEXEC);
    uint8_t byte = 0;
    assert_int_equal(pread(file, &byte, 1, 0), 1);
    byte ^= 1;
    assert_int_equal(pwrite(file, &byte, 1, 0), 1);
    close(file);
    globfree(&found);
}

static void test_corruption_fails_one_replica_and_nothing_more_is_written(void **state)
{
    const struct place *place = *state;
    struct replica bad;
    struct replica good;
    open_replica(&bad, place, "bad");
    assert_int_equal(put(&bad.buffer, "b-durable"), 0);
    close_replica(&bad);
    flip_first_byte_of_sst_file(path_in(place, "bad/*.sst"));
    open_replica(&bad, place, "bad");
    assert_int_equal(put(&bad.tables, "x-memtable"), 0);
    assert_int_equal(put(&bad.buffer, "y-buffer"), 0);

    open_replica(&good, place, "good"); /* the reader's own scope must not matter */
    assert_int_equal(get(&bad.buffer, "b-durable"), ERR_CORRUPT);
    assert_int_equal(get(&bad.buffer, "b-durable"), ERR_CORRUPT);
    assert_int_equal(bad.failure_count, 1);
    assert_int_equal(bad.note_count, 1);
    assert_int_equal(flush(&bad.buffer), ERR_IO);
    assert_int_equal(flush(&bad.tables), ERR_IO);
    assert_int_equal(put(&bad.buffer, "z"), ERR_IO);
    assert_int_equal(put(&bad.tables, "z"), ERR_IO);
    assert_int_equal(bad.tables.ops->checkpoint(bad.tables.store, path_in(place, "copy")), ERR_IO);
    close_replica(&bad);

    assert_int_equal(put(&good.buffer, "key"), 0);
    close_replica(&good);
    assert_int_equal(good.failure_count + good.note_count, 0);
    open_replica(&good, place, "good");
    assert_int_equal(get(&good.buffer, "key"), 0);
    close_replica(&good);

    open_replica(&bad, place, "bad");
    assert_int_equal(get(&bad.buffer, "x-memtable"), ERR_NOT_FOUND);
    assert_int_equal(get(&bad.buffer, "y-buffer"), ERR_NOT_FOUND);
    close_replica(&bad);
}

static void test_failed_sync_fails_the_replica_and_the_store_reopens(void **state)
{
    const struct place *place = *state;
    struct replica replica;
    open_replica(&replica, place, "state");
    assert_int_equal(put(&replica.buffer, "durable"), 0);
    assert_int_equal(flush(&replica.buffer), 0);
    assert_int_equal(put(&replica.buffer, "lost"), 0);
    fault_arm(FAULT_IO_ERROR_ONCE, 2); /* the SST file's write, then its sync */
    assert_int_equal(store_failure_stop(flush(&replica.buffer), "flush"), ERR_IO);
    assert_true(fault_struck());
    assert_int_equal(replica.failure_count, 1);
    assert_int_equal(store_failure_stop(ERR_CORRUPT, "a consequence"), ERR_CORRUPT);
    assert_int_equal(replica.note_count, 0);
    for (int i = 0; i < 100; i++) { /* more than the buffer holds: the writer must not wait */
        assert_int_equal(put(&replica.buffer, "refused"), ERR_IO);
    }
    close_replica(&replica);

    open_replica(&replica, place, "state");
    assert_int_equal(get(&replica.buffer, "durable"), 0);
    assert_int_equal(get(&replica.buffer, "lost"), ERR_NOT_FOUND);
    assert_int_equal(put(&replica.buffer, "new"), 0);
    assert_int_equal(flush(&replica.buffer), 0);
    close_replica(&replica);
}

static void test_removed_guard_is_not_called(void **state)
{
    struct replica replica;
    open_replica(&replica, *state, "state");
    store_failure_guard(NULL, NULL);
    assert_int_equal(store_failure_stop(ERR_CORRUPT, "get"), ERR_CORRUPT);
    assert_int_equal(replica.note_count, 0);
    assert_int_equal(replica.failure_count, 1);
    close_replica(&replica);
}

static void assert_pool_sizes(uint64_t compactions, uint64_t flushes)
{
    rocksdb_env_t *env = rocksdb_create_default_env();
    assert_int_equal(rocksdb_env_get_background_threads(env), compactions);
    assert_int_equal(rocksdb_env_get_high_priority_background_threads(env), flushes);
    rocksdb_env_destroy(env);
}

static void test_thread_pools_follow_the_busy_stores(void **state)
{
    struct replica replicas[3];
    open_replica(&replicas[0], *state, "a");
    open_replica(&replicas[1], *state, "b");
    open_replica(&replicas[2], *state, "c");
    assert_pool_sizes(1, 1);
    const struct store_row row = {.key = bytes_of_string("key"), .value = bytes_of_string("value")};
    for (size_t i = 0; i < 3; i++) {
        assert_int_equal(
            store__write_rows(replicas[i].tables.store, (const struct store_row *[]){&row}, 1), 0);
    }
    uint64_t threads = min_of(3, cpu_count());
    assert_pool_sizes(threads, threads);
    store__update_pools(replicas[0].tables.store, true, true);
    assert_pool_sizes(1, threads);
    assert_true(store__others_are_behind(replicas[1].tables.store));
    assert_false(store__others_are_behind(replicas[0].tables.store));
    close_replica(&replicas[0]);
    assert_pool_sizes(min_of(2, threads), min_of(2, threads));
    ((struct store_rocksdb *)replicas[1].tables.store)->threads.busy_until_ns = 0;
    store__update_pools(replicas[1].tables.store, false, false);
    assert_pool_sizes(1, 1);
    close_replica(&replicas[1]);
    close_replica(&replicas[2]);
}

static struct memory_plan plan_of(uint64_t budget_bytes)
{
    const struct system_memory system = {MEMORY_UNLIMITED, MEMORY_UNLIMITED, MEMORY_UNLIMITED, 0};
    return memory_plan_make(&(struct memory_settings){.budget_bytes = budget_bytes}, &system);
}

static struct memory_governor *govern(const struct replica *replica, uint64_t budget_bytes)
{
    const struct memory_plan plan = plan_of(budget_bytes);
    struct memory_governor *governor = NULL;
    assert_int_equal(memory_governor_create(&plan, &replica->buffer, &replica->tables, &governor),
                     0);
    return governor;
}

static void test_client_memory_follows_the_sum_of_the_budgets(void **state)
{
    struct replica a;
    struct replica b;
    open_replica(&a, *state, "a");
    open_replica(&b, *state, "b");
    for (int round = 0; round < 2; round++) { /* the second starts the thread again */
        struct memory_governor *first = govern(&a, 128 * MIB);
        assert_int_equal(budget_limit(budget_client_memory()), 64 * MIB);
        struct memory_governor *second = govern(&b, 128 * MIB);
        assert_int_equal(budget_limit(budget_client_memory()), 64 * MIB);
        const struct memory_plan plan = plan_of(512 * MIB);
        memory_governor_set_plan(second, &plan);
        assert_int_equal(budget_limit(budget_client_memory()), 160 * MIB);
        memory_governor_destroy(first);
        assert_int_equal(budget_limit(budget_client_memory()), 128 * MIB);
        memory_governor_destroy(second);
    }
    close_replica(&a);
    close_replica(&b);
}

static uint64_t row_limit_bytes(const struct replica *replica)
{
    return row_cache_stats(write_buffer_caches(&replica->buffer).rows).limit_bytes;
}

static void test_memory_outside_the_caches_is_divided_by_budget(void **state)
{
    struct replica a;
    struct replica b;
    open_replica(&a, *state, "a");
    open_replica(&b, *state, "b");
    uint64_t before = system_memory_resident_bytes();
    uint8_t *volatile ballast = mem_alloc(128 * MIB);
    memset(ballast, 1, 128 * MIB);
    uint64_t other = system_memory_resident_bytes();
    assert_true(other - before >= 120 * MIB);

    struct memory_governor *first = govern(&a, other);
    assert_true(row_limit_bytes(&a) <= 8 * MIB); /* its whole budget is in use */
    struct memory_governor *second = govern(&b, 3 * other);
    assert_true(row_limit_bytes(&a) > other / 4);
    assert_true(row_limit_bytes(&b) > 2 * row_limit_bytes(&a));
    assert_true(row_limit_bytes(&a) + row_limit_bytes(&b) + other <= 4 * other);
    memory_governor_destroy(second);
    assert_true(row_limit_bytes(&a) <= 8 * MIB);
    assert_true(row_limit_bytes(&b) <= MIB);
    memory_governor_destroy(first);
    free(ballast);
    close_replica(&a);
    close_replica(&b);
}

/* Offers three times the replica's budget to its row cache. A new plan adjusts all caches at once. */
static uint64_t fill_rows(const struct replica *replica, struct memory_governor *governor,
                          const struct memory_plan *plan)
{
    static const uint8_t value[4096];
    struct row_cache *rows = write_buffer_caches(&replica->buffer).rows;
    for (uint64_t key = 0; key < 3 * plan->sizes.budget_bytes / sizeof(value); key++) {
        row_cache_add(rows, row_cache_epoch(rows), bytes_of(&key, sizeof(key)),
                      bytes_of(value, sizeof(value)));
        if (key % 1024 == 0) {
            memory_governor_set_plan(governor, plan);
        }
    }
    return row_cache_stats(rows).bytes;
}

static void test_row_cache_borrows_what_other_replicas_do_not_use(void **state)
{
    struct replica a;
    struct replica b;
    const struct memory_plan plan = plan_of(256 * MIB);
    const uint64_t own_bytes = memory_plan_divide(&plan, NULL).row_bytes;
    open_replica_with_cache(&a, *state, "a", own_bytes);
    open_replica_with_cache(&b, *state, "b", own_bytes);
    struct memory_governor *first = govern(&a, plan.sizes.budget_bytes);
    struct memory_governor *second = govern(&b, plan.sizes.budget_bytes);
    uint64_t share_bytes = row_limit_bytes(&a);

    assert_true(fill_rows(&a, first, &plan) > share_bytes * 5 / 4);
    assert_true(fill_rows(&b, second, &plan) <= own_bytes);
    assert_true(row_cache_stats(write_buffer_caches(&a.buffer).rows).bytes <= own_bytes);
    memory_governor_destroy(second);
    memory_governor_destroy(first);
    close_replica(&a);
    close_replica(&b);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)
    const struct CMUnitTest tests[] = {
        TEST(test_corruption_fails_one_replica_and_nothing_more_is_written),
        TEST(test_failed_sync_fails_the_replica_and_the_store_reopens),
        TEST(test_removed_guard_is_not_called),
        TEST(test_thread_pools_follow_the_busy_stores),
        TEST(test_client_memory_follows_the_sum_of_the_budgets),
        TEST(test_memory_outside_the_caches_is_divided_by_budget),
        TEST(test_row_cache_borrows_what_other_replicas_do_not_use),
    };
    log_set_level(LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
