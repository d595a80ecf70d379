/* See routine.h. A **runner** is a thread of the pool. A thread cannot raise its priority again, so
 * the runners that give way form a **crew** of their own. The **dispatcher** thread keeps the time,
 * and starts and joins all runners, which thus inherit nothing from the thread that wakes a routine.
 * The pool exists from the first routine to the last.
 *
 *     ASLEEP, TIMED --woken or due--> READY --a runner takes it--> RUNNING --> ASLEEP, TIMED
 *
 * Invariant: while a crew has more ready routines than runners on their way, the dispatcher has
 * been signaled, or wakes within PATIENCE_NS. */
#include "base/threads/routine.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/log.h"
#include "base/min_max.h"
#include "base/threads/condition.h"
#include "base/threads/scope.h"
#include "base/threads/thread.h"

#include <stdlib.h>
#include <sys/queue.h>

/* For which a due routine waits behind others, and between two attempts to start a thread. */
#define PATIENCE_NS (10 * NS_PER_MS)

enum routine_state { ROUTINE_ASLEEP, ROUTINE_TIMED, ROUTINE_READY, ROUTINE_RUNNING };

struct routine {
    struct routine_options options;
    struct scope *scope;
    struct crew *crew;
    /* Under the pool's mutex: */
    enum routine_state state;
    TAILQ_ENTRY(routine) link;
    uint64_t due_ns; /* TIMED: of the run; READY: from when it needs a runner of its own */
    bool is_woken;   /* while RUNNING */
    bool is_stopped;
};
TAILQ_HEAD(routine_list, routine);

struct runner {
    struct crew *crew;
    pthread_t thread;
    const char *name; /* that the thread has; NULL: not known */
    LIST_ENTRY(runner) link;
    pthread_cond_t summoned;
    bool is_summoned;
};
LIST_HEAD(runner_list, runner);

struct crew {
    struct routine_pool *pool;
    bool gives_way;
    struct routine_list ready;
    struct runner_list idle; /* the most recent first, so that a light load lets the others end */
    uint32_t coming_count;   /* runners that are summoned or starting */
};

struct routine_pool {
    struct routine_pool **slot;
    size_t routine_count; /* under routine_slot_mutex */
    pthread_t dispatcher;
    pthread_mutex_t mutex;  /* guards the rest, and the crews and runners */
    pthread_cond_t changed; /* for the dispatcher */
    pthread_cond_t stopped; /* the last run of a routine has returned */
    struct crew crews[2];   /* by gives_way */
    struct routine_list timed;
    struct runner_list ended;
    size_t runner_count; /* not yet joined */
    uint64_t alarm_ns;   /* when the dispatcher wakes by itself */
    uint64_t retry_ns;   /* 0: the last runner was started */
    bool is_closing;
};

/* ---- states; all with the pool's mutex held ---- */

static void make_asleep(struct routine *routine)
{
    if (routine->state == ROUTINE_TIMED) {
        TAILQ_REMOVE(&routine->crew->pool->timed, routine, link);
    } else if (routine->state == ROUTINE_READY) {
        TAILQ_REMOVE(&routine->crew->ready, routine, link);
    }
    routine->state = ROUTINE_ASLEEP;
}

static void make_timed(struct routine *routine, uint64_t due_ns)
{
    struct routine_pool *pool = routine->crew->pool;
    ASSERT(routine->state == ROUTINE_ASLEEP);
    routine->state = ROUTINE_TIMED;
    routine->due_ns = due_ns;
    TAILQ_INSERT_TAIL(&pool->timed, routine, link);
    if (due_ns < pool->alarm_ns) {
        pthread_cond_signal(&pool->changed);
    }
}

/* `due_ns` 0: it was woken, and goes before those that are merely due. */
static void make_ready(struct routine *routine, uint64_t due_ns)
{
    make_asleep(routine);
    routine->state = ROUTINE_READY;
    routine->due_ns = due_ns;
    if (due_ns == 0) {
        TAILQ_INSERT_HEAD(&routine->crew->ready, routine, link);
    } else {
        TAILQ_INSERT_TAIL(&routine->crew->ready, routine, link);
    }
}

/* False: no runner is idle. */
static bool summon(struct crew *crew)
{
    struct runner *runner = LIST_FIRST(&crew->idle);
    if (runner == NULL) {
        return false;
    }
    LIST_REMOVE(runner, link);
    runner->is_summoned = true;
    crew->coming_count++;
    pthread_cond_signal(&runner->summoned);
    return true;
}

/* ---- runners ---- */

/* Releases the mutex while the routine runs. */
static void run(struct runner *runner, struct routine *routine)
{
    struct routine_pool *pool = runner->crew->pool;
    bool renames = runner->name != routine->options.name;
    runner->name = routine->options.name;
    make_asleep(routine);
    routine->state = ROUTINE_RUNNING;
    routine->is_woken = false;
    pthread_mutex_unlock(&pool->mutex);
    if (renames) {
        pthread_setname_np(pthread_self(), routine->options.name);
    }
    (void)scope_enter(routine->scope);
    uint64_t next_ns = routine->options.run(routine->options.context);
    (void)scope_enter(NULL);
    bool is_due = next_ns != ROUTINE_WHEN_WOKEN && next_ns <= clock_now_ns(clock_system());
    pthread_mutex_lock(&pool->mutex);
    routine->state = ROUTINE_ASLEEP;
    if (routine->is_stopped) {
        pthread_cond_broadcast(&pool->stopped);
    } else if (routine->is_woken || is_due) {
        make_ready(routine, 0); /* this runner takes it again */
    } else if (next_ns != ROUTINE_WHEN_WOKEN) {
        make_timed(routine, next_ns);
    }
}

/* False: the runner is to end. */
static bool await_summons(struct runner *runner)
{
    struct routine_pool *pool = runner->crew->pool;
    uint64_t until_ns = clock_now_ns(clock_system()) + ROUTINE_IDLE_NS;
    runner->is_summoned = false;
    LIST_INSERT_HEAD(&runner->crew->idle, runner, link);
    while (!runner->is_summoned && !pool->is_closing &&
           condition_wait_until(&runner->summoned, &pool->mutex, until_ns)) {
    }
    if (!runner->is_summoned) {
        LIST_REMOVE(runner, link);
    }
    return runner->is_summoned;
}

static void *runner_main(void *context)
{
    struct runner *runner = context;
    struct crew *crew = runner->crew;
    if (crew->gives_way) {
        thread_give_way();
    }
    pthread_mutex_lock(&crew->pool->mutex);
    do {
        crew->coming_count--;
        while (!TAILQ_EMPTY(&crew->ready)) {
            run(runner, TAILQ_FIRST(&crew->ready));
        }
    } while (await_summons(runner));
    LIST_INSERT_HEAD(&crew->pool->ended, runner, link);
    pthread_cond_signal(&crew->pool->changed);
    pthread_mutex_unlock(&crew->pool->mutex);
    return NULL;
}

/* ---- the dispatcher; all with the mutex held ---- */

static void free_runner(struct routine_pool *pool, struct runner *runner)
{
    pool->runner_count--;
    pthread_cond_destroy(&runner->summoned);
    free(runner);
}

/* Releases the mutex meanwhile. */
static void start_runner(struct crew *crew, uint64_t now_ns)
{
    struct routine_pool *pool = crew->pool;
    struct runner *runner = mem_alloc(sizeof(*runner));
    *runner = (struct runner){.crew = crew};
    condition_init(&runner->summoned);
    const char *name = TAILQ_FIRST(&crew->ready)->options.name;
    pool->runner_count++;
    crew->coming_count++;
    pthread_mutex_unlock(&pool->mutex);
    int error = thread_start(&runner->thread, name, runner_main, runner);
    if (error != 0 && pool->retry_ns == 0) {
        log_event(LOG_WARN, "thread.not_started", "name=%s", name);
    }
    pthread_mutex_lock(&pool->mutex);
    runner->name = NULL; /* thread_start may have replaced the name that the runner chose */
    pool->retry_ns = error != 0 ? now_ns + PATIENCE_NS : 0;
    if (error != 0) {
        crew->coming_count--;
        free_runner(pool, runner);
    }
}

/* Releases the mutex meanwhile. */
static void join_runner(struct routine_pool *pool, struct runner *runner)
{
    LIST_REMOVE(runner, link);
    pthread_mutex_unlock(&pool->mutex);
    int failed = pthread_join(runner->thread, NULL);
    ASSERT(failed == 0);
    pthread_mutex_lock(&pool->mutex);
    free_runner(pool, runner);
}

/* Makes the due routines ready, and sets the alarm for the others. */
static void release_due(struct routine_pool *pool, uint64_t now_ns)
{
    struct routine *next = NULL;
    pool->alarm_ns = UINT64_MAX;
    for (struct routine *at = TAILQ_FIRST(&pool->timed); at != NULL; at = next) {
        next = TAILQ_NEXT(at, link);
        if (at->due_ns <= now_ns) {
            make_ready(at, now_ns + PATIENCE_NS);
        } else {
            pool->alarm_ns = min_of(pool->alarm_ns, at->due_ns);
        }
    }
}

/* Summons a runner for each routine that may not wait, and at least one. False: too few are idle. */
static bool staff(struct crew *crew, uint64_t now_ns)
{
    uint32_t ready_count = 0;
    uint32_t urgent_count = 0;
    for (const struct routine *at = TAILQ_FIRST(&crew->ready); at != NULL;
         at = TAILQ_NEXT(at, link)) {
        ready_count++;
        urgent_count += at->due_ns <= now_ns;
    }
    uint64_t needed = max_of(urgent_count, min_of(ready_count, 1));
    while (crew->coming_count < needed && summon(crew)) {
    }
    if (crew->coming_count < ready_count) {
        crew->pool->alarm_ns = min_of(crew->pool->alarm_ns, now_ns + PATIENCE_NS);
    }
    return crew->coming_count >= needed;
}

static void *dispatcher_main(void *context)
{
    struct routine_pool *pool = context;
    pthread_mutex_lock(&pool->mutex);
    while (!pool->is_closing || pool->runner_count > 0) {
        uint64_t now_ns = clock_now_ns(clock_system());
        release_due(pool, now_ns);
        struct crew *lacking = staff(&pool->crews[1], now_ns) ? NULL : &pool->crews[1];
        lacking = staff(&pool->crews[0], now_ns) ? lacking : &pool->crews[0];
        if (lacking != NULL && now_ns >= pool->retry_ns) {
            start_runner(lacking, now_ns);
        } else if (!LIST_EMPTY(&pool->ended)) {
            join_runner(pool, LIST_FIRST(&pool->ended));
        } else {
            (void)condition_wait_until(&pool->changed, &pool->mutex, pool->alarm_ns);
        }
    }
    pthread_mutex_unlock(&pool->mutex);
    return NULL;
}

/* ---- the pool ---- */

static void pool_free(struct routine_pool *pool)
{
    pthread_cond_destroy(&pool->stopped);
    pthread_cond_destroy(&pool->changed);
    pthread_mutex_destroy(&pool->mutex);
    free(pool);
}

static int pool_create(struct routine_pool **out)
{
    struct routine_pool *pool = mem_calloc(1, sizeof(*pool));
    pthread_mutex_init(&pool->mutex, NULL);
    condition_init(&pool->changed);
    condition_init(&pool->stopped);
    TAILQ_INIT(&pool->timed);
    for (size_t i = 0; i < 2; i++) {
        pool->crews[i] = (struct crew){.pool = pool, .gives_way = i == 1};
        TAILQ_INIT(&pool->crews[i].ready);
    }
    int error = thread_start_shared(&pool->dispatcher, "dispatcher", dispatcher_main, pool);
    if (error != 0) {
        pool_free(pool);
        return error;
    }
    pool->slot = out;
    *out = pool;
    return 0;
}

static void pool_destroy(struct routine_pool *pool)
{
    pthread_mutex_lock(&pool->mutex);
    pool->is_closing = true;
    while (summon(&pool->crews[0]) || summon(&pool->crews[1])) {
    }
    pthread_cond_signal(&pool->changed);
    pthread_mutex_unlock(&pool->mutex);
    int failed = pthread_join(pool->dispatcher, NULL);
    ASSERT(failed == 0);
    pool_free(pool);
}

/* ---- routines ---- */

int routine_create(const struct routine_options *options, struct routine **out)
{
    struct routine_pool **slot = routine_pool_slot();
    pthread_mutex_lock(&routine_slot_mutex);
    int error = *slot == NULL ? pool_create(slot) : 0;
    struct routine_pool *pool = *slot;
    if (error == 0) {
        pool->routine_count++;
    }
    pthread_mutex_unlock(&routine_slot_mutex);
    if (error != 0) {
        return error;
    }
    struct routine *routine = mem_alloc(sizeof(*routine));
    *routine = (struct routine){
        .options = *options, .scope = scope_current(), .crew = &pool->crews[options->gives_way]};
    *out = routine;
    if (options->first_run_ns != 0) {
        pthread_mutex_lock(&pool->mutex);
        make_timed(routine, options->first_run_ns);
        pthread_mutex_unlock(&pool->mutex);
    }
    return 0;
}

void routine_wake(struct routine *routine)
{
    struct routine_pool *pool = routine->crew->pool;
    pthread_mutex_lock(&pool->mutex);
    bool is_pending = routine->state == ROUTINE_READY && routine->due_ns == 0;
    if (routine->state == ROUTINE_RUNNING) {
        routine->is_woken = true;
    } else if (!routine->is_stopped && !is_pending) {
        make_ready(routine, 0);
        if (!summon(routine->crew)) {
            pthread_cond_signal(&pool->changed);
        }
    }
    pthread_mutex_unlock(&pool->mutex);
}

void routine_stop(struct routine *routine)
{
    struct routine_pool *pool = routine->crew->pool;
    pthread_mutex_lock(&pool->mutex);
    routine->is_stopped = true;
    while (routine->state == ROUTINE_RUNNING) {
        pthread_cond_wait(&pool->stopped, &pool->mutex);
    }
    make_asleep(routine);
    pthread_mutex_unlock(&pool->mutex);
}

void routine_destroy(struct routine *routine)
{
    if (routine == NULL) {
        return;
    }
    struct routine_pool *pool = routine->crew->pool;
    routine_stop(routine);
    free(routine);
    pthread_mutex_lock(&routine_slot_mutex);
    bool was_last = --pool->routine_count == 0;
    if (was_last) {
        *pool->slot = NULL;
    }
    pthread_mutex_unlock(&routine_slot_mutex);
    if (was_last) {
        pool_destroy(pool);
    }
}

uint64_t routine_next_tick(uint64_t now_ns, uint64_t interval_ns)
{
    return now_ns - now_ns % interval_ns + interval_ns;
}
