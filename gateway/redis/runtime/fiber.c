/* A fiber is entered once with setcontext. Later switches use _longjmp, because swapcontext makes a
 * system call for the signal mask. The fortified _longjmp would refuse to change stacks. */
#undef _FORTIFY_SOURCE
#include "gateway/redis/runtime/fiber.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/containers/array.h"
#include "gateway/redis/runtime/loop.h"

#include <event2/event.h>
#include <setjmp.h>
#include <sys/mman.h>
#include <ucontext.h>

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/common_interface_defs.h>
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

enum { GUARD_BYTES = 64 * 1024, IDLE_FIBERS_MAX = 1024 };

struct fiber {
    struct loop_task start;
    struct loop_task wake;
    fiber_fn run; /* NULL once it has returned */
    void *context;
    void *stack;
    bool entered;
    jmp_buf registers;
    ucontext_t entry;
};

static jmp_buf loop_registers;
static const void *loop_stack;
static size_t loop_stack_bytes;
static struct fiber *current;
static ARRAY(struct fiber *) idle;

static void switch_to(struct fiber *fiber)
{
    if (_setjmp(loop_registers) != 0) {
        return;
    }
    if (fiber->entered) {
        _longjmp(fiber->registers, 1);
    }
    fiber->entered = true;
    setcontext(&fiber->entry);
}

static void resume(void *context)
{
    struct fiber *fiber = context;
    void *saved = NULL;
    ASSERT(current == NULL);
    current = fiber;
    ANNOUNCE_SWITCH(&saved, fiber->stack, FIBER_STACK_BYTES);
    switch_to(fiber);
    CONFIRM_SWITCH(saved, NULL, NULL);
    current = NULL;
    if (fiber->run == NULL && idle.count < IDLE_FIBERS_MAX) {
        ARRAY_PUSH(&idle, fiber);
    } else if (fiber->run == NULL) {
        FORGET_STACK(fiber->stack);
        munmap(fiber->stack, FIBER_STACK_BYTES);
        free(fiber);
    }
}

void fiber_suspend(void)
{
    void *saved = NULL;
    ASSERT(current != NULL);
    ANNOUNCE_SWITCH(&saved, loop_stack, loop_stack_bytes);
    if (_setjmp(current->registers) == 0) {
        _longjmp(loop_registers, 1);
    }
    CONFIRM_SWITCH(saved, NULL, NULL);
}

static void fiber_main(void)
{
    CONFIRM_SWITCH(NULL, &loop_stack, &loop_stack_bytes);
    for (;;) {
        current->run(current->context);
        current->run = NULL;
        fiber_suspend();
    }
}

static void fiber_init(struct fiber *fiber)
{
    fiber->start = (struct loop_task){.run = resume, .context = fiber};
    fiber->wake = fiber->start;
    fiber->stack = mem_reserve(FIBER_STACK_BYTES);
    (void)madvise(fiber->stack, FIBER_STACK_BYTES, MADV_NOHUGEPAGE);
    int error = mprotect(fiber->stack, GUARD_BYTES, PROT_NONE);
    ASSERT(error == 0);
    ANNOUNCE_STACK(fiber->stack);
    getcontext(&fiber->entry);
    fiber->entry.uc_stack = (stack_t){.ss_sp = fiber->stack, .ss_size = FIBER_STACK_BYTES};
    makecontext(&fiber->entry, fiber_main, 0);
}

void fiber_start(fiber_fn run, void *context)
{
    struct fiber *fiber = idle.count > 0 ? idle.items[--idle.count] : mem_calloc(1, sizeof(*fiber));
    if (fiber->stack == NULL) {
        fiber_init(fiber);
    }
    fiber->run = run;
    fiber->context = context;
    loop_defer(&fiber->start);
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
