/* A fiber is entered once with setcontext. Later switches use _longjmp, because swapcontext makes a
 * system call for the signal mask. The fortified _longjmp would refuse to change stacks.
 *
 * The account that has used the least time runs next. A long computation calls
 * fiber_yield_if_due, which suspends it after 0.5 ms so that the loop can poll the sockets. Lua
 * cannot yield while it copies a string, resizes a table or runs cjson. Before a large step of
 * that kind, the fiber *detaches*: it continues on a pool thread until its next Redis command. A
 * script with more than 64 MiB detaches again after each command. Users share pool threads and
 * Lua states through runtime/permits.h, which guarantees each user at least one. */
#undef _FORTIFY_SOURCE
#include "gateway/common/runtime/fiber.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/containers/array.h"
#include "base/limits/fair_queue.h"
#include "base/min_max.h"
#include "gateway/common/memory/address_space.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/common/runtime/permits.h"

#include <event2/event.h>
#include <setjmp.h>
#include <sys/mman.h>
#include <sys/queue.h>
#include <time.h>
#include <ucontext.h>

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
#include <sanitizer/lsan_interface.h>
#define ANNOUNCE_SWITCH(saved, bottom, size) __sanitizer_start_switch_fiber(saved, bottom, size)
#define CONFIRM_SWITCH(saved, bottom, size)  __sanitizer_finish_switch_fiber(saved, bottom, size)
#define ANNOUNCE_STACK(bottom)               __lsan_register_root_region(bottom, FIBER_STACK_BYTES)
#define FORGET_STACK(bottom)                 __lsan_unregister_root_region(bottom, FIBER_STACK_BYTES)
#else
#define ANNOUNCE_SWITCH(saved, bottom, size) ((void)(saved), (void)(bottom), (void)(size))
#define CONFIRM_SWITCH(saved, bottom, size)  ((void)(saved), (void)(bottom), (void)(size))
#define ANNOUNCE_STACK(bottom)               ((void)(bottom))
#define FORGET_STACK(bottom)                 ((void)(bottom))
#endif

enum {
    GUARD_BYTES = 64 * 1024, /* a multiple of every page size */
    IDLE_FIBERS_MAX = 1024,
    STACKS_MAX = 24000, /* each takes two mappings, and Linux allows 65,530 by default */
};

enum {
    SLICE_NS = 500 * 1000,
    DETACHED_SLICE_NS = 5 * 1000 * 1000,
    ROUND_NS = 1000 * 1000, /* of all fibers between two polls */
    WORK_PER_CHECK = 16 * 1024,
};

struct fiber {
    uint64_t account;
    struct fair_item item;
    struct fiber_guard guard;
    struct fiber_times times; /* before the current slice */
    int64_t switched_ns;      /* when it last resumed or suspended */
    size_t work;              /* since it last read the clock */
    bool yielded;
    bool detached;
    struct loop_task wake;
    fiber_fn run; /* NULL once it has returned */
    void *context;
    void *stack;
    void *fake_stack; /* where the address sanitizer keeps its local variables */
    LIST_ENTRY(fiber) link;
    bool entered;
    jmp_buf registers;
    ucontext_t entry;
    /* The thread that runs it. */
    jmp_buf host_registers;
    const void *host_stack;
    size_t host_stack_bytes;
};

/* A fiber that waits for a stack. */
struct start {
    STAILQ_ENTRY(start) link;
    uint64_t account;
    fiber_fn run;
    void *context;
};

/* Compilers keep its address across calls, so a function must not read it after changing threads. */
static _Thread_local struct fiber *current __attribute__((tls_model("initial-exec")));
static LIST_HEAD(, fiber) fibers = LIST_HEAD_INITIALIZER(fibers);
static ARRAY(struct fiber *) idle;
static STAILQ_HEAD(, start) starts = STAILQ_HEAD_INITIALIZER(starts);
static size_t stack_count;
static size_t request_count_max = STACKS_MAX;
static struct permits requests = {.budget = BUDGET_INITIALIZER(STACKS_MAX)};

static void run_round(void *context);
static void start_waiting(void);

static struct fair_queue runnable;
static struct loop_task round_task = {.run = run_round};
static size_t yielded_count;
static int64_t slice_cpu_ns; /* the thread's CPU time at the start of the slice; 0: not read */

static int64_t now_ns(void)
{
    return (int64_t)clock_now_ns(clock_system());
}

/* It takes a system call, so only long computations use it. */
static int64_t thread_cpu_ns(void)
{
    return (int64_t)clock_thread_cpu_ns();
}

static void destroy(struct fiber *fiber)
{
    LIST_REMOVE(fiber, link);
    FORGET_STACK(fiber->stack);
    munmap(fiber->stack, FIBER_STACK_BYTES);
    free(fiber);
    stack_count--;
}

static void jump_to(struct fiber *fiber)
{
    if (_setjmp(fiber->host_registers) != 0) {
        return;
    }
    if (fiber->entered) {
        _longjmp(fiber->registers, 1);
    }
    fiber->entered = true;
    setcontext(&fiber->entry);
}

static void switch_to(struct fiber *fiber)
{
    void *saved = NULL;
    ASSERT(current == NULL);
    current = fiber;
    fiber->work = 0;
    ANNOUNCE_SWITCH(&saved, fiber->stack, FIBER_STACK_BYTES);
    jump_to(fiber);
    CONFIRM_SWITCH(saved, NULL, NULL);
    current = NULL;
}

/* Returns the time at which the slice ended. */
static int64_t run_slice(struct fiber *fiber, int64_t started_ns)
{
    uint64_t lane = fiber->item.account;
    fiber->times.waited_ns += fiber->yielded ? 0 : started_ns - fiber->switched_ns;
    fiber->switched_ns = started_ns;
    slice_cpu_ns = fiber->yielded ? thread_cpu_ns() : 0;
    switch_to(fiber);
    int64_t ended_ns = now_ns();
    int64_t used_ns = slice_cpu_ns != 0 ? thread_cpu_ns() - slice_cpu_ns : ended_ns - started_ns;
    fiber->switched_ns = ended_ns;
    fiber->times.used_ns += used_ns;
    fair_queue_bill(&runnable, lane, (uint64_t)used_ns);
    if (fiber->run == NULL && idle.count < IDLE_FIBERS_MAX) {
        ARRAY_PUSH(&idle, fiber);
        start_waiting();
    } else if (fiber->run == NULL) {
        destroy(fiber);
    }
    return ended_ns;
}

static void defer_round(void *context)
{
    (void)context;
    loop_defer(&round_task);
}

/* Deferred tasks send what the fibers have produced, so they run before a long computation resumes.
 * The loop polls after each slice of such a computation. */
static void run_round(void *context)
{
    static struct loop_task after_poll = {.run = defer_round};
    static struct fiber *next;
    static uint64_t poll_count;
    static int64_t round_ns;
    if (yielded_count > 0 && loop_has_deferred()) {
        defer_round(context);
        return;
    }
    round_ns = poll_count == loop_poll_count() ? round_ns : 0;
    poll_count = loop_poll_count();
    for (int64_t time_ns = now_ns(); next != NULL || runnable.count > 0; next = NULL) {
        if (round_ns >= ROUND_NS) {
            loop_post(&after_poll);
            return;
        }
        next = next != NULL ? next : fair_queue_pop(&runnable)->context;
        bool is_long = next->yielded;
        if (is_long && loop_has_deferred()) {
            defer_round(context);
            return;
        }
        int64_t ended_ns = run_slice(next, time_ns);
        round_ns += is_long ? ROUND_NS : ended_ns - time_ns;
        time_ns = ended_ns;
    }
}

/* An account's long computations have their own lane, so that its short commands can pass them. */
static void make_runnable(void *context)
{
    struct fiber *fiber = context;
    fiber->item.account = fiber->yielded ? ~fiber->account : fiber->account;
    fair_queue_push(&runnable, &fiber->item);
    loop_defer(&round_task);
}

static void switch_from(struct fiber *fiber)
{
    ANNOUNCE_SWITCH(&fiber->fake_stack, fiber->host_stack, fiber->host_stack_bytes);
    if (_setjmp(fiber->registers) == 0) {
        _longjmp(fiber->host_registers, 1);
    }
    CONFIRM_SWITCH(fiber->fake_stack, &fiber->host_stack, &fiber->host_stack_bytes);
}

void fiber_suspend(void)
{
    ASSERT(current != NULL);
    ASSERT(!current->detached);
    switch_from(current);
}

static void fiber_main(void)
{
    CONFIRM_SWITCH(NULL, &current->host_stack, &current->host_stack_bytes);
    for (;;) {
        current->run(current->context);
        current->run = NULL;
        fiber_suspend();
    }
}

/* Returns how many stacks may exist. Requests leave some to the fibers that they wait for. */
static size_t fit_stacks(void)
{
    size_t count = min_of(address_space_read().stack_bytes / FIBER_STACK_BYTES, STACKS_MAX);
    budget_set_limit(&requests.budget, min_of(count / 3 * 2, request_count_max));
    return count;
}

/* NULL: no stack is left. */
static struct fiber *create(void)
{
    if (stack_count >= fit_stacks()) {
        return NULL;
    }
    void *stack = mmap(NULL, FIBER_STACK_BYTES, PROT_READ | PROT_WRITE,
                       MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (stack == MAP_FAILED) {
        return NULL;
    }
    (void)madvise(stack, FIBER_STACK_BYTES, MADV_NOHUGEPAGE);
    if (mprotect(stack, GUARD_BYTES, PROT_NONE) != 0) {
        munmap(stack, FIBER_STACK_BYTES);
        return NULL;
    }
    ANNOUNCE_STACK(stack);
    stack_count++;
    struct fiber *fiber = mem_calloc(1, sizeof(*fiber));
    fiber->item.context = fiber;
    fiber->wake = (struct loop_task){.run = make_runnable, .context = fiber};
    fiber->stack = stack;
    LIST_INSERT_HEAD(&fibers, fiber, link);
    return fiber;
}

static void prepare_entry(struct fiber *fiber)
{
    getcontext(&fiber->entry);
    fiber->entry.uc_stack = (stack_t){.ss_sp = fiber->stack, .ss_size = FIBER_STACK_BYTES};
    makecontext(&fiber->entry, fiber_main, 0);
}

static bool try_start(const struct start *start)
{
    struct fiber *fiber = idle.count > 0 ? idle.items[--idle.count] : create();
    if (fiber == NULL) {
        return false;
    }
    if (!fiber->entered) {
        prepare_entry(fiber);
    }
    fiber->run = start->run;
    fiber->context = start->context;
    fiber->account = start->account;
    fiber->guard = (struct fiber_guard){0};
    make_runnable(fiber);
    return true;
}

static void start_waiting(void)
{
    while (!STAILQ_EMPTY(&starts) && try_start(STAILQ_FIRST(&starts))) {
        struct start *started = STAILQ_FIRST(&starts);
        STAILQ_REMOVE_HEAD(&starts, link);
        free(started);
    }
}

void fiber_start_for(uint64_t account, fiber_fn run, void *context)
{
    const struct start start = {.account = account, .run = run, .context = context};
    if (!STAILQ_EMPTY(&starts) || !try_start(&start)) {
        struct start *waiting = mem_dup(&start, sizeof(start));
        STAILQ_INSERT_TAIL(&starts, waiting, link);
    }
}

void fiber_start_request(uint64_t account, fiber_fn run, void *context)
{
    permits_start(&requests, account, run, context);
}

void fiber_limit_requests(size_t count)
{
    request_count_max = count;
}

void fiber_start(fiber_fn run, void *context)
{
    fiber_start_for(ACCOUNT_CLUSTER, run, context);
}

uint64_t fiber_account(void)
{
    return current->account;
}

/* Not inlined, for the same reason as fiber_work. */
__attribute__((noinline)) size_t fiber_stack_depth(void)
{
    return (uintptr_t)current->stack + FIBER_STACK_BYTES - (uintptr_t)__builtin_frame_address(0);
}

void fiber_shrink_stack(void)
{
    size_t unused_bytes = (FIBER_STACK_BYTES - fiber_stack_depth()) / GUARD_BYTES * GUARD_BYTES;
    /* The margin is for the frame of madvise itself. */
    (void)madvise(current->stack, unused_bytes - GUARD_BYTES, MADV_DONTNEED);
}

void fiber_tick(void)
{
    if (stack_count > fit_stacks()) {
        fiber_trim_stacks();
    }
    start_waiting();
}

void fiber_trim_stacks(void)
{
    while (idle.count > 0) {
        destroy(idle.items[--idle.count]);
    }
}

#ifdef __SANITIZE_ADDRESS__
/* The leak check scans the fake stacks of threads, but not those of suspended fibers. The real stack
 * points to each frame that is in use there. */
[[gnu::no_sanitize_address]] static void announce_fake_frames(const struct fiber *fiber)
{
    void *const *words = fiber->stack;
    for (size_t i = GUARD_BYTES / sizeof(*words); i < FIBER_STACK_BYTES / sizeof(*words); i++) {
        void *begin;
        void *end;
        if (words[i] != NULL &&
            __asan_addr_is_in_fake_stack(fiber->fake_stack, words[i], &begin, &end) != NULL) {
            __lsan_register_root_region(begin, (size_t)((char *)end - (char *)begin));
        }
    }
}
#endif

void fiber_check_leaks(void)
{
#ifdef __SANITIZE_ADDRESS__
    for (const struct fiber *at = LIST_FIRST(&fibers); at != NULL; at = LIST_NEXT(at, link)) {
        if (at->run != NULL) {
            announce_fake_frames(at);
        }
    }
    __lsan_do_leak_check();
#endif
}

struct fiber *fiber_current(void)
{
    return current;
}

void fiber_wake(struct fiber *fiber)
{
    loop_post(&fiber->wake);
}

static void on_timer(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    (void)events;
    fiber_wake(context);
}

void fiber_sleep_ms(uint64_t duration_ms)
{
    if (duration_ms == 0) {
        fiber_wake(current);
    } else {
        struct timeval delay = loop_timeval(duration_ms);
        int error = event_base_once(loop_base(), -1, EV_TIMEOUT, on_timer, current, &delay);
        ASSERT(error == 0);
    }
    fiber_suspend();
}

/* ---- long computations ---- */

static void run_guard(const struct fiber *fiber)
{
    if (fiber->guard.check != NULL) {
        fiber->guard.check(fiber->guard.context);
    }
}

/* Pool thread. */
static void run_detached_slice(void *context)
{
    struct fiber *fiber = context;
    int64_t started_ns = thread_cpu_ns();
    fiber->switched_ns = now_ns();
    switch_to(fiber);
    fiber->times.used_ns += thread_cpu_ns() - started_ns;
}

/* Runs in a second fiber, which waits on the loop in place of the detached one. */
static void await_detached(void *fiber)
{
    static struct permits cores = {.budget = BUDGET_INITIALIZER(1)};
    permits_acquire(&cores);
    fiber_offload(run_detached_slice, fiber);
    permits_release(&cores);
    make_runnable(fiber);
}

static void detach(struct fiber *fiber)
{
    fiber->detached = true;
    fiber_start_for(fiber->account, await_detached, fiber);
    switch_from(fiber);
}

static void attach(struct fiber *fiber)
{
    int64_t waited_ns = fiber->times.waited_ns;
    switch_from(fiber);
    fiber->detached = false;
    fiber->times.waited_ns = waited_ns;
    run_guard(fiber);
}

void fiber_detach(void)
{
    if (!current->detached) {
        detach(current);
    }
}

bool fiber_attach(void)
{
    bool was_detached = current->detached;
    if (was_detached) {
        attach(current);
    }
    return was_detached;
}

void fiber_yield_if_due(void)
{
    struct fiber *fiber = current;
    if (fiber == NULL) {
        return;
    }
    fiber->work = 0;
    if (now_ns() - fiber->switched_ns < (fiber->detached ? DETACHED_SLICE_NS : SLICE_NS)) {
        return;
    }
    if (fiber->detached) {
        attach(fiber);
        detach(fiber);
        return;
    }
    fiber->yielded = true;
    yielded_count++;
    make_runnable(fiber);
    switch_from(fiber);
    yielded_count--;
    fiber->yielded = false;
    run_guard(fiber);
}

/* Inlined into a loop, it would read `current` after changing threads. */
__attribute__((noinline)) void fiber_work(size_t amount)
{
    if (current != NULL) {
        current->work += amount;
        if (current->work >= WORK_PER_CHECK) {
            fiber_yield_if_due();
        }
    }
}

void fiber_fill(void *memory, int byte, size_t size)
{
    for (size_t at = 0; at < size; at += WORK_PER_CHECK) {
        size_t part = size - at < WORK_PER_CHECK ? size - at : WORK_PER_CHECK;
        memset((uint8_t *)memory + at, byte, part);
        fiber_work(part);
    }
}

struct fiber_guard fiber_swap_guard(struct fiber_guard guard)
{
    struct fiber_guard previous = {0};
    if (current != NULL) {
        previous = current->guard;
        current->guard = guard;
    }
    return previous;
}

struct fiber_times fiber_times(void)
{
    struct fiber_times times = current->times;
    times.used_ns += now_ns() - current->switched_ns;
    return times;
}
