/* A worker's slots and time are shared among accounts. */
#include "support/base_test.h"

#include "base/threads/worker.h"

#include <pthread.h>
#include <semaphore.h>
#include <time.h>

enum { HEAVY = 1, LIGHT = 2 };

static pthread_mutex_t gate = PTHREAD_MUTEX_INITIALIZER;
static uint32_t finished_count;

static bool record_turn(void *context, bool stopping)
{
    (void)stopping;
    pthread_mutex_lock(&gate);
    *(uint32_t *)context = ++finished_count;
    pthread_mutex_unlock(&gate);
    return true;
}

static void test_worker_filled_by_one_account_serves_another_next(void **state)
{
    (void)state;
    struct worker *worker = NULL;
    uint32_t heavy_turn = 0;
    uint32_t light_turn = 0;
    assert_int_equal(worker_create(&worker), 0);
    pthread_mutex_lock(&gate);
    for (uint32_t i = 0; i < WORKER_JOBS_MAX; i++) {
        assert_int_equal(worker_add_for(worker, HEAVY, record_turn, &heavy_turn), 0);
    }
    assert_int_equal(worker_add_for(worker, HEAVY, record_turn, &heavy_turn), ERR_BUSY);
    assert_int_equal(worker_add_for(worker, LIGHT, record_turn, &light_turn), 0);
    pthread_mutex_unlock(&gate);
    worker_destroy(worker);
    assert_int_equal(light_turn, 2);
    assert_int_equal(heavy_turn, WORKER_JOBS_MAX + 1);
}

static void test_worker_filled_by_many_accounts_accepts_its_own_job(void **state)
{
    (void)state;
    struct worker *worker = NULL;
    uint32_t turn = 0;
    uint32_t added_count = 0;
    assert_int_equal(worker_create(&worker), 0);
    pthread_mutex_lock(&gate);
    for (uint64_t i = 0; i < (uint64_t)8 * WORKER_JOBS_MAX; i++) {
        added_count += worker_add_for(worker, HEAVY + i / WORKER_JOBS_MAX, record_turn, &turn) == 0;
    }
    int error = worker_add(worker, record_turn, &turn);
    pthread_mutex_unlock(&gate);
    worker_destroy(worker);
    finished_count = 0;
    assert_int_equal(error, 0);
    assert_int_equal(turn, added_count + 1);
}

static bool report_and_block(void *started, bool stopping)
{
    (void)stopping;
    sem_post(started);
    pthread_mutex_lock(&gate);
    pthread_mutex_unlock(&gate);
    return true;
}

static void test_pool_blocked_by_one_account_serves_another(void **state)
{
    (void)state;
    enum { JOBS = 8 };
    const struct timespec deadline = {.tv_sec = time(NULL) + 30};
    struct worker *worker = NULL;
    sem_t heavy;
    sem_t light;
    sem_init(&heavy, 0, 0);
    sem_init(&light, 0, 0);
    assert_int_equal(worker_create_pool((struct worker_pool_size){3, 2}, &worker), 0);
    pthread_mutex_lock(&gate);
    for (uint32_t i = 0; i < JOBS; i++) {
        assert_int_equal(worker_add_for(worker, HEAVY, report_and_block, &heavy), 0);
    }
    assert_int_equal(sem_timedwait(&heavy, &deadline), 0);
    assert_int_equal(sem_timedwait(&heavy, &deadline), 0);
    assert_int_equal(worker_add_for(worker, LIGHT, report_and_block, &light), 0);
    assert_int_equal(sem_timedwait(&light, &deadline), 0);
    pthread_mutex_unlock(&gate);
    worker_destroy(worker);
    int later_count = 0;
    sem_getvalue(&heavy, &later_count);
    assert_int_equal(later_count, JOBS - 2);
    sem_destroy(&heavy);
    sem_destroy(&light);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_worker_filled_by_many_accounts_accepts_its_own_job),
        cmocka_unit_test(test_worker_filled_by_one_account_serves_another_next),
        cmocka_unit_test(test_pool_blocked_by_one_account_serves_another),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
