#include "gateway/redis/script/vm.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/containers/array.h"
#include "base/rng.h"
#include "gateway/redis/runtime/fiber.h"
#include "gateway/redis/runtime/loop.h"
#include "gateway/redis/script/libraries.h"
#include "gateway/redis/script/script.h"

#include <inttypes.h>
#include <time.h>

enum {
    STATES_MAX = 128,
    IDLE_BYTES_MAX = 4 * 1024 * 1024, /* of a state in the pool; this bounds its compiled scripts */
    IDLE_BUFFER_BYTES_MAX = 64 * 1024,
    LARGE_SCRIPTS_MAX = 4, /* together, scripts may use this multiple of the memory limit */
    HOOK_INSTRUCTIONS_MIN = 4,
    HOOK_INSTRUCTIONS_MAX = 200,
    HOOK_STRING_BYTES = 32 * 1024 * 1024, /* that instructions may process between two hooks */
    WORK_PER_CHECK = 16 * 1024,
    SLICE_NS = 2 * 1000 * 1000,
    KILLABLE_NS = 50 * 1000 * 1000,
    /* The charge for a command that waited. It makes an endless loop of reads reach the limit. */
    WAITING_COMMAND_NS = 50 * 1000,
};

struct waiter {
    struct fiber *fiber;
    struct vm *vm;
};

static uint64_t limit_ms = 5000;
static uint64_t limit_bytes = 256 * 1024 * 1024;
static struct vm states[STATES_MAX];
static size_t state_count;
static size_t total_bytes;
static ARRAY(struct vm *) idle;
static ARRAY(struct waiter *) waiters;
static struct rng seeds;

void script_configure(uint64_t timeout_ms, uint64_t memory_bytes)
{
    limit_ms = timeout_ms;
    limit_bytes = memory_bytes;
    rng_init(&seeds, rng_seed_from_system());
}

struct vm *vm_of(lua_State *lua)
{
    void *vm = NULL;
    lua_getallocf(lua, &vm);
    return vm;
}

/* ---- time ---- */

/* A slice is a period in which a fiber keeps the loop from polling. It can span many short scripts.
 * A deferred task ends it, so a change of its number shows that the fiber has suspended. */
static uint64_t slice_number;
static uint64_t slice_started_ns;

static void end_slice(void *context)
{
    (void)context;
    slice_number++;
}

static void start_clock(struct vm *vm)
{
    static struct loop_task task = {.run = end_slice};
    static const struct fiber *owner;
    vm->checked_ns = clock_now_ns(clock_system());
    if (!task.queued || owner != fiber_current()) {
        owner = fiber_current();
        slice_started_ns = vm->checked_ns;
        loop_defer(&task);
    }
}

static uint64_t thread_cpu_ns(void)
{
    struct timespec now = {0};
    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return (uint64_t)now.tv_sec * NS_PER_S + (uint64_t)now.tv_nsec;
}

/* A busy machine must not make a script fail. The CPU clock takes a system call, so only this
 * function reads it, and refunds the time since its last call in which the thread did not run. */
static void yield(struct vm *vm)
{
    uint64_t used_ns = thread_cpu_ns() - vm->cpu_origin_ns;
    if (vm->cpu_origin_ns != 0 && used_ns < vm->used_ns) {
        vm->used_ns = used_ns;
    }
    fiber_sleep_ms(0);
    vm->cpu_origin_ns = thread_cpu_ns() - vm->used_ns;
    start_clock(vm);
}

void vm_check_time(struct vm *vm)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    vm->used_ns += now_ns - vm->checked_ns;
    vm->checked_ns = now_ns;
    vm->work = 0;
    if (now_ns - slice_started_ns >= SLICE_NS) {
        yield(vm);
    }
    if (vm->defer_abort) {
        return;
    }
    if (vm->killed) {
        tx_abort(vm->call.tx, "ERR Script killed by user with SCRIPT KILL...");
    }
    if (vm->used_ns / NS_PER_MS >= limit_ms) {
        tx_abort(vm->call.tx,
                 "ERR the script exceeded the time limit of %" PRIu64
                 " ms (--script-timeout), and had no effect",
                 limit_ms);
    }
}

void vm_work(struct vm *vm, size_t amount)
{
    vm->work += amount;
    if (vm->work >= WORK_PER_CHECK) {
        vm_check_time(vm);
    }
}

void vm_run_command(struct vm *vm)
{
    uint64_t slice = slice_number;
    command_run(&vm->call);
    if (slice == slice_number) {
        return;
    }
    uint64_t started_ns = vm->checked_ns;
    start_clock(vm);
    vm->used_ns += WAITING_COMMAND_NS;
    vm->waited_ns += vm->checked_ns - started_ns;
    uint32_t timeout_ms = store_timeout_ms(tx_store(vm->call.tx));
    if (vm->waited_ns / NS_PER_MS > timeout_ms) {
        tx_abort(vm->call.tx,
                 "TRYAGAIN the script had no effect: its commands waited for the cluster for more "
                 "than %" PRIu32 " ms (--timeout)",
                 timeout_ms);
    }
}

bool vm_kill(const struct store *store)
{
    bool found = false;
    for (size_t i = 0; i < state_count; i++) {
        struct vm *vm = &states[i];
        if (vm->call.tx != NULL && tx_store(vm->call.tx) == store && vm->used_ns >= KILLABLE_NS) {
            vm->killed = true;
            found = true;
        }
    }
    return found;
}

/* ---- memory ---- */

void vm_require_memory(struct vm *vm, size_t bytes)
{
    if (bytes > limit_bytes || vm->bytes + bytes > vm->start_bytes + limit_bytes) {
        tx_abort(vm->call.tx,
                 "ERR the script exceeded the memory limit of %" PRIu64
                 " MiB (--script-memory), and had no effect",
                 limit_bytes >> 20);
    }
    if (vm->bytes + bytes > vm->start_bytes + IDLE_BYTES_MAX &&
        total_bytes + bytes > LARGE_SCRIPTS_MAX * limit_bytes + state_count * IDLE_BYTES_MAX) {
        tx_abort(vm->call.tx,
                 "TRYAGAIN the script had no effect: other scripts are using too much memory");
    }
}

/* A command's reply is outside Lua's memory, and can be far larger than the data that it reads. */
static void on_reply_growth(void *context, size_t size)
{
    struct vm *vm = context;
    size_t bytes = vm->reply.buf.size + size;
    if (bytes <= vm->reply_bytes_charged) {
        return;
    }
    if (bytes > REPLY_BYTES_MAX) {
        tx_abort(vm->call.tx, "ERR the reply would exceed %d MiB; read the data in parts",
                 REPLY_BYTES_MAX >> 20);
    }
    vm_require_memory(vm, bytes);
    tx_charge(vm->call.tx, bytes - vm->reply_bytes_charged);
    vm->reply_bytes_charged = bytes;
}

static void on_hook(lua_State *lua, lua_Debug *event);

/* One instruction can compare or copy a whole string, so long strings need more frequent checks. The
 * call hook covers loops in C that call only C functions. */
static void set_hook(lua_State *lua, size_t string_bytes)
{
    size_t count = string_bytes > HOOK_STRING_BYTES / HOOK_INSTRUCTIONS_MAX
                       ? HOOK_STRING_BYTES / string_bytes
                       : HOOK_INSTRUCTIONS_MAX;
    count = count > HOOK_INSTRUCTIONS_MIN ? count : HOOK_INSTRUCTIONS_MIN;
    if (lua_gethookcount(lua) != (int)count) {
        lua_sethook(lua, on_hook, LUA_MASKCOUNT | LUA_MASKCALL, (int)count);
    }
}

/* It never fails, so only a script's own code needs a protected call. */
static void *allocate(void *context, void *block, size_t old_size, size_t size)
{
    struct vm *vm = context;
    if (size > old_size && vm->call.tx != NULL) {
        if (old_size == 0 && size > vm->string_bytes_max) { /* Lua never resizes a string */
            vm->string_bytes_max = size;
            set_hook(vm->lua, size);
        }
        vm_work(vm, size - old_size);
        if (!vm->defer_abort) {
            vm_require_memory(vm, size - old_size);
        }
    }
    vm->bytes = vm->bytes - old_size + size;
    total_bytes = total_bytes - old_size + size;
    if (size == 0) {
        free(block);
        return NULL;
    }
    return mem_realloc(block, size);
}

/* Lua 5.1 cannot collect inside an allocation, so the hook does it halfway to the limit. */
static void plan_collection(struct vm *vm)
{
    vm->collect_at_bytes = (vm->bytes + vm->start_bytes + limit_bytes) / 2;
}

static void on_hook(lua_State *lua, lua_Debug *event)
{
    struct vm *vm = vm_of(lua);
    (void)event;
    if (vm->call.tx == NULL) {
        return;
    }
    if (lua != vm->lua) {
        set_hook(lua, SIZE_MAX); /* `allocate` cannot reach a coroutine's hook */
    }
    vm_check_time(vm);
    if (vm->bytes > vm->collect_at_bytes) {
        lua_gc(lua, LUA_GCCOLLECT, 0);
        plan_collection(vm);
    }
}

/* ---- the pool ---- */

static struct vm *acquire(void)
{
    if (idle.count > 0) {
        return idle.items[--idle.count];
    }
    if (state_count < STATES_MAX) {
        return &states[state_count++];
    }
    struct waiter waiter = {.fiber = fiber_current()};
    ARRAY_PUSH(&waiters, &waiter);
    fiber_suspend();
    ASSERT(waiter.vm != NULL);
    return waiter.vm;
}

static void clean(struct vm *vm)
{
    vm->call.tx = NULL;
    if (!vm->tainted) {
        lua_settop(vm->lua, 0);
        if (vm->bytes > IDLE_BYTES_MAX) {
            lua_gc(vm->lua, LUA_GCCOLLECT, 0);
            vm->tainted = vm->bytes > IDLE_BYTES_MAX / 2;
        }
    }
    if (vm->tainted || vm->buffer.capacity + vm->reply.buf.capacity > IDLE_BUFFER_BYTES_MAX) {
        buf_deinit(&vm->buffer);
        buf_deinit(&vm->reply.buf);
    }
    if (vm->tainted) {
        lua_close(vm->lua);
        total_bytes -= vm->bytes;
        *vm = (struct vm){0};
    }
}

static void release(struct vm *vm)
{
    clean(vm);
    if (waiters.count == 0) {
        ARRAY_PUSH(&idle, vm);
        return;
    }
    waiters.items[0]->vm = vm;
    fiber_wake(waiters.items[0]->fiber);
    ARRAY_REMOVE(&waiters, 0);
}

static void prepare(struct vm *vm, const struct call *call)
{
    if (vm->lua == NULL) {
        vm->lua = lua_newstate(allocate, vm);
        sandbox_open(vm->lua);
    }
    if (vm->string_bytes_max > vm->bytes) {
        vm->string_bytes_max = vm->bytes;
    }
    set_hook(vm->lua, vm->string_bytes_max);
    vm->call = (struct call){.tx = call->tx,
                             .session = call->session,
                             .reply = &vm->reply,
                             .db = call->db,
                             .nested = true};
    vm->reply.resp3 = false;
    vm->reply.grows = on_reply_growth;
    vm->reply.context = vm;
    vm->reply_bytes_charged = 0;
    uint64_t seed = rng_next(&seeds);
    memcpy(vm->random, &seed, sizeof(vm->random));
    vm->killed = false;
    vm->used_ns = 0;
    vm->waited_ns = 0;
    vm->cpu_origin_ns = 0;
    vm->start_bytes = vm->bytes;
    plan_collection(vm);
    start_clock(vm);
}

struct attempt {
    struct vm *vm;
    void (*body)(struct vm *vm, void *context);
    void *context;
};

static void run_attempt(struct tx *tx, void *context)
{
    const struct attempt *attempt = context;
    (void)tx;
    attempt->body(attempt->vm, attempt->context);
}

void vm_run(struct call *call, void (*body)(struct vm *vm, void *context), void *context)
{
    struct vm *vm = acquire();
    prepare(vm, call);
    bool returned = tx_try(call->tx, run_attempt, &(struct attempt){vm, body, context});
    vm->tainted |= !returned;
    release(vm);
    if (!returned) {
        tx_rethrow(call->tx);
    }
}
