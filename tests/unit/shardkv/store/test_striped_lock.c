/* The striped lock excludes readers during a write, whether or not they have read since the last. */
#include "unit/base/vfs_test.h"

#include "shardkv/store/memory/striped_lock.h"

#include <sched.h>
#include <stdatomic.h>

enum { READER_COUNT = STRIPED_LOCK_STRIPES + 3, WRITER_COUNT = 2, TURN_COUNT = 2000 };

static struct striped_lock lock;
static uint64_t first, second; /* equal outside a write */
static atomic_uint torn_count;

static void *read_pairs(void *unused)
{
    for (int i = 0; i < TURN_COUNT; i++) {
        pthread_mutex_t *stripe = striped_lock_read(&lock);
        uint64_t seen = first;
        if (i % 64 == 0) {
            (void)sched_yield();
        }
        torn_count += seen != second;
        pthread_mutex_unlock(stripe);
    }
    return unused;
}

static void *write_pairs(void *unused)
{
    for (int i = 0; i < TURN_COUNT; i++) {
        striped_lock_write(&lock);
        first++;
        if (i % 16 == 0) {
            (void)sched_yield();
        }
        second++;
        striped_lock_end_write(&lock);
    }
    return unused;
}

static void test_striped_lock_readers_see_whole_writes(void **state)
{
    (void)state;
    pthread_t threads[READER_COUNT + WRITER_COUNT];
    striped_lock_init(&lock);
    for (size_t i = 0; i < READER_COUNT + WRITER_COUNT; i++) {
        assert_int_equal(
            pthread_create(&threads[i], NULL, i < WRITER_COUNT ? write_pairs : read_pairs, NULL),
            0);
    }
    for (size_t i = 0; i < READER_COUNT + WRITER_COUNT; i++) {
        assert_int_equal(pthread_join(threads[i], NULL), 0);
    }
    assert_int_equal(torn_count, 0);
    assert_int_equal(second, WRITER_COUNT * TURN_COUNT);
    striped_lock_deinit(&lock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_striped_lock_readers_see_whole_writes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
