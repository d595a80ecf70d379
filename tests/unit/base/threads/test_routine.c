/* Routines, and the worker on top of them. The test can refuse new threads, and skip the wait after
 * which an idle thread ends. */
#include "support/base_test.h"

#include "base/log.h"
#include "base/threads/routine.h"
#include "base/threads/scope.h"
#include "base/threads/worker.h"

#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static atomic_int starts_to_refuse;
static atomic_int started_count;
static atomic_bool skips_idle_time;

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker prescribes these names. */
int __real_pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*run)(void *),
                          void *context);
int __wrap_pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*run)(void *),
                          void *context);
int __wrap_pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*run)(void *),
                          void *context)
{
    if (starts_to_refuse > 0) {
        starts_to_refuse--;
        return EAGAIN;
    }
    started_count++;
    return __real_pthread_create(thread, attributes, run, context);
}

bool __real_condition_wait_until(pthread_cond_t *condition, pthread_mutex_t *mutex,
                                 uint64_t until_ns);
bool __wrap_condition_wait_until(pthread_cond_t *condition, pthread_mutex_t *mutex,
                                 uint64_t until_ns);
bool __wrap_condition_wait_until(pthread_cond_t *condition, pthread_mutex_t *mutex,
                                 uint64_t until_ns)
{
    return !(skips_idle_time && until_ns != UINT64_MAX) &&
           __real_condition_wait_until(condition, mutex, until_ns);
}
/* NOLINTEND(bugprone-reserved-identifier) */

static void await(sem_t *semaphore)
{
    const struct timespec deadline = {.tv_sec = time(NULL) + 60};
    assert_int_equal(sem_timedwait(semaphore, &deadline), 0);
}

struct probe {
    struct routine *routine;
    sem_t started;
    sem_t may_return;
    uint64_t first_result_ns;
    atomic_int run_count;
    /* Of the last run: */
    uint64_t started_ns;
    struct scope *scope;
    int niceness;
};

static uint64_t run_probe(void *context)
{
    struct probe *probe = context;
    probe->started_ns = clock_now_ns(clock_system());
    probe->scope = scope_current();
    probe->niceness = getpriority(PRIO_PROCESS, 0);
    bool is_first = probe->run_count++ == 0;
    sem_post(&probe->started);
    while (sem_wait(&probe->may_return) != 0) {
    }
    return is_first ? probe->first_result_ns : ROUTINE_WHEN_WOKEN;
}

static void probe_init(struct probe *probe, unsigned free_runs)
{
    *probe = (struct probe){.first_result_ns = ROUTINE_WHEN_WOKEN};
    sem_init(&probe->started, 0, 0);
    sem_init(&probe->may_return, 0, free_runs);
}

static void probe_open(struct probe *probe, unsigned free_runs, uint64_t first_run_ns)
{
    probe_init(probe, free_runs);
    const struct routine_options options = {
        .name = "probe", .run = run_probe, .context = probe, .first_run_ns = first_run_ns};
    assert_int_equal(routine_create(&options, &probe->routine), 0);
}

static bool probe_job(void *probe, bool stopping)
{
    (void)stopping;
    (void)run_probe(probe);
    return true;
}

static void test_routine_woken_during_a_run_runs_once_more(void **state)
{
    (void)state;
    struct probe probe;
    probe_open(&probe, 0, 0);
    routine_wake(probe.routine);
    await(&probe.started);
    routine_wake(probe.routine);
    routine_wake(probe.routine);
    sem_post(&probe.may_return);
    await(&probe.started);
    sem_post(&probe.may_return);
    routine_stop(probe.routine);
    routine_wake(probe.routine);
    routine_destroy(probe.routine);
    assert_int_equal(probe.run_count, 2);
}

static void test_routine_runs_at_the_time_that_it_returned(void **state)
{
    (void)state;
    struct probe probe;
    probe_open(&probe, 2, UINT64_MAX - 1); /* a wake overrides that */
    probe.first_result_ns = clock_now_ns(clock_system()) + 20 * NS_PER_MS;
    routine_wake(probe.routine);
    await(&probe.started);
    await(&probe.started);
    routine_destroy(probe.routine);
    assert_true(probe.started_ns >= probe.first_result_ns);
    assert_int_equal(routine_next_tick(1000, 250), 1250);
    assert_int_equal(routine_next_tick(1249, 250), 1250);
}

static void test_routines_that_block_do_not_hold_up_others(void **state)
{
    (void)state;
    enum { COUNT = 8 };
    struct probe probes[COUNT];
    uint64_t due_ns = clock_now_ns(clock_system()) + 5 * NS_PER_MS;
    for (size_t i = 0; i < COUNT; i++) {
        probe_open(&probes[i], 0, i % 2 == 0 ? due_ns : 0);
        if (i % 2 == 1) {
            routine_wake(probes[i].routine);
        }
    }
    for (size_t i = 0; i < COUNT; i++) {
        await(&probes[i].started);
    }
    for (size_t i = 0; i < COUNT; i++) {
        sem_post(&probes[i].may_return);
        routine_destroy(probes[i].routine);
    }
}

static void post(void *semaphore)
{
    sem_post(semaphore);
}

static pthread_key_t at_exit;

static bool post_at_thread_exit(void *semaphore, bool stopping)
{
    (void)stopping;
    return pthread_setspecific(at_exit, semaphore) == 0;
}

static void test_worker_has_threads_only_on_demand(void **state)
{
    (void)state;
    sem_t ended;
    struct worker *worker = NULL;
    sem_init(&ended, 0, 0);
    assert_int_equal(pthread_key_create(&at_exit, post), 0);
    started_count = 0;
    skips_idle_time = true;
    assert_int_equal(worker_create_pool((struct worker_pool_size){8, 1}, &worker), 0);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(started_count, 1 + i); /* with the dispatcher */
        assert_int_equal(worker_add(worker, post_at_thread_exit, &ended), 0);
        await(&ended);
    }
    worker_destroy(worker);
    skips_idle_time = false;
    assert_int_equal(pthread_key_delete(at_exit), 0);
}

static void test_worker_without_threads_keeps_its_job(void **state)
{
    (void)state;
    struct probe probe;
    struct worker *worker = NULL;
    probe_init(&probe, 1);
    starts_to_refuse = 1;
    assert_int_equal(worker_create(&worker), ERR_BUSY);
    assert_int_equal(worker_create(&worker), 0);
    starts_to_refuse = 3;
    assert_int_equal(worker_add(worker, probe_job, &probe), 0);
    worker_destroy(worker);
    assert_int_equal(starts_to_refuse, 0);
    assert_int_equal(probe.run_count, 1);
}

static struct {
    struct worker *worker;
    struct probe background, foreground;
} relay;

static bool add_from_background(void *unused, bool stopping)
{
    (void)unused;
    (void)probe_job(&relay.background, stopping);
    return worker_add(relay.worker, probe_job, &relay.foreground) == 0;
}

static void test_job_inherits_neither_scope_nor_priority_from_its_adder(void **state)
{
    (void)state;
    struct worker *background = NULL;
    struct scope *first = scope_open("first", post, NULL);
    struct scope *second = scope_open("second", post, NULL);
    probe_init(&relay.background, 1);
    probe_init(&relay.foreground, 1);
    (void)scope_enter(first);
    assert_int_equal(worker_create_background(&background), 0);
    (void)scope_enter(second);
    assert_int_equal(worker_create(&relay.worker), 0);
    (void)scope_enter(NULL);
    assert_int_equal(worker_add(background, add_from_background, NULL), 0);
    worker_destroy(background);
    worker_destroy(relay.worker);
    int own = getpriority(PRIO_PROCESS, 0);
    assert_ptr_equal(relay.background.scope, first);
    assert_ptr_equal(relay.foreground.scope, second);
    assert_int_equal(relay.background.niceness, own < 9 ? own + 10 : 19);
    assert_int_equal(relay.foreground.niceness, own);
    scope_close(first);
    scope_close(second);
}

/* The thread sanitizer does not support new threads in the child of a process with several. */
#if !__has_feature(thread_sanitizer)
static void test_child_of_a_fork_runs_its_own_routines(void **)
{
    struct probe inherited;
    probe_open(&inherited, 1, 0);
    pid_t child = fork();
    if (child == 0) {
        struct probe own;
        alarm(60);
        probe_open(&own, 1, 0);
        routine_wake(own.routine);
        _exit(sem_wait(&own.started));
    }
    int status = -1;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
    routine_destroy(inherited.routine);
}
#endif

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_routine_woken_during_a_run_runs_once_more),
        cmocka_unit_test(test_routine_runs_at_the_time_that_it_returned),
        cmocka_unit_test(test_routines_that_block_do_not_hold_up_others),
        cmocka_unit_test(test_worker_has_threads_only_on_demand),
        cmocka_unit_test(test_worker_without_threads_keeps_its_job),
        cmocka_unit_test(test_job_inherits_neither_scope_nor_priority_from_its_adder),
#if !__has_feature(thread_sanitizer)
        cmocka_unit_test(test_child_of_a_fork_runs_its_own_routines),
#endif
    };
    log_set_level(LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
