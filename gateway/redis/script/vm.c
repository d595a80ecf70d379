#include "gateway/redis/script/vm.h"

#include "base/clock.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "gateway/common/memory/address_space.h"
#include "gateway/common/runtime/permits.h"
#include "gateway/redis/script/libraries.h"
#include "gateway/redis/script/rate_limit.h"
#include "gateway/redis/script/script.h"
#include "gateway/redis/storage/accounting.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
    /* Scripts keep their states while they wait for the cluster, so an account may have many. */
    STATES_MAX = 1024,
    MEMORY_BYTES_PER_STATE = 512 * 1024, /* a small memory budget allows fewer */
    POOL_BYTES_MAX = 128 * 1024 * 1024,
    POOL_MEMORY_DIVISOR = 8,
    CHARGE_STEP_BYTES = 64 * 1024,
    BLOCK_OVERHEAD_BYTES = 16, /* malloc's header and padding */
    /* The rest is for the guard pages, and for a command or Lua's parser at that depth. */
    STACK_BYTES_MAX = FIBER_STACK_BYTES / 8 * 5,
    SHALLOW_STACK_BYTES = 48 * 1024, /* what ordinary commands can use too */
    ATTACHED_INPUT_BYTES_MAX = 128 * 1024,
    ATTACHED_BLOCK_BYTES_MAX = 1024 * 1024,
    ATTACHED_STATE_BYTES_MAX = 64 * 1024 * 1024, /* above it, each command changes threads twice */
    IDLE_BYTES_MAX = 4 * 1024 * 1024, /* of a state in the pool; this bounds its compiled scripts */
    IDLE_WITH_LIBRARIES_BYTES_MAX = 64 * 1024 * 1024,
    IDLE_BUFFER_BYTES_MAX = 64 * 1024,
    HOOK_INSTRUCTIONS_MIN = 4,
    HOOK_INSTRUCTIONS_MAX = 200,
    HOOK_STRING_BYTES = 32 * 1024 * 1024, /* that instructions may process between two hooks */
    KILLABLE_NS = 50 * 1000 * 1000,
    /* The least charge for a command that waited. It makes an endless loop of reads reach the limit. */
    WAITING_COMMAND_NS = 50 * 1000,
};

METRIC(redis_script_wait_count, COUNTER, "commands of scripts that waited for the cluster")

static uint64_t limit_ms = 5000;
static uint64_t limit_bytes = 256 * 1024 * 1024;
static struct permits states = {.budget = BUDGET_INITIALIZER(STATES_MAX)};
TAILQ_HEAD(vm_list, vm);
static struct vm_list running = TAILQ_HEAD_INITIALIZER(running);
static struct vm_list idle = TAILQ_HEAD_INITIALIZER(idle); /* the most recently used first */
static uint64_t idle_bytes;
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

/* The fiber's guard while a script runs. */
static void check_limits(void *context)
{
    struct vm *vm = context;
    vm->used_ns = fiber_times().used_ns - vm->started.used_ns;
    if (vm->defer_abort) {
        return;
    }
    if (vm->killed) {
        tx_abort(vm->call.tx, "ERR Script killed by user with SCRIPT KILL...");
    }
    if (vm->load_limit_ns != 0 && vm->used_ns >= vm->load_limit_ns) {
        tx_abort(vm->call.tx, "ERR Error registering functions: ERR FUNCTION LOAD timeout");
    }
    if (vm->used_ns / (int64_t)NS_PER_MS >= (int64_t)limit_ms) {
        tx_abort(vm->call.tx,
                 "ERR the script exceeded the time limit of %" PRIu64
                 " ms (--script-timeout), and had no effect",
                 limit_ms);
    }
    if (vm->outer_guard.check != NULL) {
        vm->outer_guard.check(vm->outer_guard.context);
    }
}

void vm_enter_lua(struct vm *vm)
{
    vm->may_detach = true;
    if (vm->bytes > vm->attached_bytes_max) {
        fiber_detach();
    }
}

void vm_leave_lua(struct vm *vm)
{
    vm->may_detach = false;
    fiber_attach();
}

void vm_expect_work(struct vm *vm, size_t input_bytes)
{
    if (vm->may_detach && input_bytes > ATTACHED_INPUT_BYTES_MAX) {
        fiber_detach();
    }
    fiber_work(input_bytes);
}

int vm_call_unabortable(lua_State *lua, size_t input_bytes)
{
    struct vm *vm = vm_of(lua);
    vm_expect_work(vm, input_bytes);
    int64_t checked_ns = vm->used_ns;
    vm->defer_abort = true;
    int status = lua_pcall(lua, lua_gettop(lua) - 1, LUA_MULTRET, 0);
    vm->defer_abort = false;
    if (vm->used_ns != checked_ns) { /* the guard has run, but could not abort */
        vm_leave_lua(vm);
        check_limits(vm);
        vm_enter_lua(vm);
    }
    vm_require_memory(vm, 0);
    return status;
}

void vm_run_command(lua_State *lua)
{
    struct vm *vm = vm_of(lua);
    struct fiber_times before = fiber_times();
    script__read_ahead(lua);
    command_run(&vm->call);
    struct fiber_times after = fiber_times();
    if (after.waited_ns == before.waited_ns) {
        return;
    }
    metric_add(&redis_script_wait_count, 1);
    int64_t surcharge_ns = WAITING_COMMAND_NS - (after.used_ns - before.used_ns);
    vm->started.used_ns -= surcharge_ns > 0 ? surcharge_ns : 0;
    check_limits(vm);
    uint32_t timeout_ms = store_timeout_ms(tx_store(vm->call.tx));
    if ((uint64_t)(after.waited_ns - vm->started.waited_ns) / NS_PER_MS > timeout_ms) {
        tx_abort(vm->call.tx,
                 "TRYAGAIN the script had no effect: its commands waited for the cluster for more "
                 "than %" PRIu32 " ms (--timeout)",
                 timeout_ms);
    }
}

static bool is_killable(const struct vm *vm, const struct store *store, bool functions)
{
    return tx_store(vm->call.tx) == store && vm->used_ns >= KILLABLE_NS &&
           (vm->function_call != NULL) == functions;
}

const struct vm *vm_slow_function(const struct store *store)
{
    const struct vm *vm = TAILQ_FIRST(&running);
    while (vm != NULL && !is_killable(vm, store, true)) {
        vm = TAILQ_NEXT(vm, link);
    }
    return vm;
}

bool vm_kill(const struct store *store, bool functions)
{
    bool found = false;
    for (struct vm *vm = TAILQ_FIRST(&running); vm != NULL; vm = TAILQ_NEXT(vm, link)) {
        if (is_killable(vm, store, functions)) {
            vm->killed = true;
            found = true;
        }
    }
    return found;
}

/* ---- memory ---- */

static uint64_t charge_for(size_t bytes)
{
    return (bytes / CHARGE_STEP_BYTES + 1) * CHARGE_STEP_BYTES;
}

static _Noreturn void fail_out_of_memory(struct vm *vm)
{
    vm_leave_lua(vm);
    tx_abort(vm->call.tx, "OOM the script had no effect: the gateway has no memory left for this "
                          "user; try again, or raise --memory");
}

static size_t held_bytes(const struct vm *vm)
{
    return vm->bytes + vm->buffer.size + vm->stack_bytes;
}

static void charge_growth(struct vm *vm, size_t bytes)
{
    size_t total = held_bytes(vm) + bytes;
    if (total <= vm->memory.amount) {
        return;
    }
    bool was_detached = fiber_attach();
    if (!accounting_set(&vm->memory, charge_for(total))) {
        fail_out_of_memory(vm);
    }
    if (was_detached) {
        fiber_detach();
    }
}

void vm_require_memory(struct vm *vm, size_t bytes)
{
    if (bytes > limit_bytes || held_bytes(vm) + bytes > vm->start_bytes + limit_bytes) {
        vm_leave_lua(vm);
        tx_abort(vm->call.tx,
                 "ERR the script exceeded the memory limit of %" PRIu64
                 " MiB (--script-memory), and had no effect",
                 limit_bytes >> 20);
    }
    charge_growth(vm, bytes);
}

void vm_require_address_space(struct vm *vm, size_t bytes)
{
    if (bytes > ATTACHED_BLOCK_BYTES_MAX && address_space_read().is_limited) {
        charge_growth(vm, bytes);
    }
}

bool vm_reserve_stack(struct vm *vm, size_t bytes)
{
    size_t depth = fiber_stack_depth() + bytes;
    if (depth > STACK_BYTES_MAX) {
        return false;
    }
    if (depth > SHALLOW_STACK_BYTES + vm->stack_bytes) {
        vm->stack_bytes = charge_for(depth);
        vm_require_memory(vm, 0);
    }
    return true;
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
    if (size == 0) {
        vm->bytes -= block != NULL ? old_size + BLOCK_OVERHEAD_BYTES : 0;
        free(block);
        if (vm->call.tx == NULL) {
            fiber_work(FIBER_ITEM_WORK + old_size); /* closing a large state takes long */
        }
        return NULL;
    }
    if (size > old_size && vm->call.tx != NULL) {
        if (old_size == 0 && size > vm->string_bytes_max) { /* Lua never resizes a string */
            vm->string_bytes_max = size;
            set_hook(vm->lua, size);
        }
        fiber_work(size - old_size);
        if (!vm->defer_abort) {
            vm_require_memory(vm, size - old_size);
        }
        if (vm->may_detach &&
            (size > ATTACHED_BLOCK_BYTES_MAX || vm->bytes > vm->attached_bytes_max)) {
            fiber_detach();
        }
    }
    void *resized = realloc(block, size);
    if (resized == NULL && size > old_size && vm->call.tx != NULL && !vm->defer_abort) {
        fail_out_of_memory(vm);
    }
    vm->bytes = vm->bytes - old_size + size + (old_size == 0 ? BLOCK_OVERHEAD_BYTES : 0);
    return resized != NULL ? resized : mem_realloc(block, size);
}

/* The cycle in progress may keep garbage, so it takes two. */
void vm_collect(lua_State *lua)
{
    for (int cycles = 0; cycles < 2; cycles += lua_gc(lua, LUA_GCSTEP, 0)) {
        fiber_yield_if_due();
    }
}

/* Lua 5.1 cannot collect inside an allocation, so the hook does it halfway to the limit. */
static void plan_collection(struct vm *vm)
{
    uint64_t affordable =
        vm->memory.amount + budget_available(vm->memory.budget, vm->memory.account);
    vm->collect_at_bytes = (vm->bytes + min_of(vm->start_bytes + limit_bytes, affordable)) / 2;
}

static void on_hook(lua_State *lua, lua_Debug *event)
{
    struct vm *vm = vm_of(lua);
    if (vm->call.tx == NULL) {
        return;
    }
    if (event->event == LUA_HOOKCALL && vm->on_call != NULL) {
        vm->on_call(lua, event);
    }
    if (event->event == LUA_HOOKCALL && !vm->defer_abort && !vm_reserve_stack(vm, 0)) {
        vm_leave_lua(vm); /* after a Lua error in a hook, its handler would run without hooks */
        tx_abort(vm->call.tx, "ERR the script had no effect: C stack overflow; nest fewer calls");
    }
    if (lua != vm->lua) {
        set_hook(lua, SIZE_MAX); /* `allocate` cannot reach a coroutine's hook */
    }
    fiber_yield_if_due();
    if (vm->bytes > vm->collect_at_bytes) {
        vm_collect(lua);
        plan_collection(vm);
    }
}

/* ---- the pool ---- */

static struct vm *acquire(void)
{
    uint64_t affordable = budget_limit(budget_client_memory()) / MEMORY_BYTES_PER_STATE;
    budget_set_limit(&states.budget, min_of(affordable, STATES_MAX));
    permits_acquire(&states);
    struct vm *vm = TAILQ_FIRST(&idle);
    while (vm != NULL && vm->has_libraries && vm->memory.account != fiber_account()) {
        vm = TAILQ_NEXT(vm, link);
    }
    if (vm != NULL) {
        TAILQ_REMOVE(&idle, vm, link);
        idle_bytes -= vm->memory.amount;
    } else {
        vm = mem_calloc(1, sizeof(*vm));
        vm->memory.budget = budget_client_memory();
    }
    if (vm->memory.account != fiber_account()) {
        charge_release(&vm->memory);
        vm->memory.account = fiber_account();
    }
    return vm;
}

static uint64_t pool_bytes_max(void)
{
    return min_of(budget_limit(budget_client_memory()) / POOL_MEMORY_DIVISOR, POOL_BYTES_MAX);
}

static void clean(struct vm *vm)
{
    vm->call.tx = NULL;
    if (vm->stack_bytes > 0) {
        fiber_shrink_stack();
        vm->stack_bytes = 0;
    }
    if (!vm->tainted) {
        lua_settop(vm->lua, 0);
        if (vm->bytes > max_of(IDLE_BYTES_MAX, 2 * vm->live_bytes)) {
            fiber_detach();
            vm_collect(vm->lua);
            fiber_attach();
            vm->live_bytes = vm->bytes;
            vm->tainted = vm->bytes >
                          (vm->has_libraries ? IDLE_WITH_LIBRARIES_BYTES_MAX : IDLE_BYTES_MAX) / 2;
        }
    }
    vm->tainted |= vm->bytes > pool_bytes_max() / 2;
    buf_clear(&vm->buffer);
    if (vm->tainted || vm->buffer.capacity + vm->reply.buf.capacity > IDLE_BUFFER_BYTES_MAX) {
        buf_deinit(&vm->buffer);
        buf_deinit(&vm->reply.buf);
    }
}

static void destroy(struct vm *vm)
{
    if (vm->bytes > IDLE_BYTES_MAX) {
        fiber_detach();
    }
    lua_close(vm->lua);
    fiber_attach();
    buf_deinit(&vm->buffer);
    buf_deinit(&vm->reply.buf);
    charge_release(&vm->memory);
    free(vm);
}

static void release(struct vm *vm)
{
    clean(vm);
    if (vm->tainted) {
        destroy(vm);
    } else {
        charge_force(&vm->memory,
                     charge_for(vm->bytes + vm->buffer.capacity + vm->reply.buf.capacity));
        idle_bytes += vm->memory.amount;
        TAILQ_INSERT_HEAD(&idle, vm, link);
    }
    while (idle_bytes > pool_bytes_max()) {
        struct vm *oldest = TAILQ_LAST(&idle, vm_list);
        TAILQ_REMOVE(&idle, oldest, link);
        idle_bytes -= oldest->memory.amount;
        destroy(oldest);
    }
    permits_release(&states);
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
    vm->function_call = NULL;
    vm->start_read_count = tx_read_count(call->tx);
    vm->predicted_count = 0;
    vm->attached_bytes_max = ATTACHED_STATE_BYTES_MAX;
    vm->used_ns = 0;
    vm->started = fiber_times();
    vm->start_bytes = vm->bytes;
    plan_collection(vm);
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
    vm_require_memory(attempt->vm, 0);
    attempt->body(attempt->vm, attempt->context);
}

void vm_run(struct call *call, void (*body)(struct vm *vm, void *context), void *context)
{
    script_rate_admit(call->tx);
    /* Nothing may abort the transaction outside tx_try, because that would leak the state. */
    struct fiber_guard outer = fiber_swap_guard((struct fiber_guard){0});
    struct vm *vm = acquire();
    prepare(vm, call);
    vm->outer_guard = outer;
    TAILQ_INSERT_HEAD(&running, vm, link);
    fiber_swap_guard((struct fiber_guard){check_limits, vm});
    bool returned = tx_try(call->tx, run_attempt, &(struct attempt){vm, body, context});
    fiber_swap_guard((struct fiber_guard){0});
    TAILQ_REMOVE(&running, vm, link);
    if (!returned || !tx_uses_cluster(call->tx)) {
        script_rate_count(tx_store(call->tx));
    }
    vm->tainted |= !returned;
    release(vm);
    fiber_swap_guard(outer);
    if (!returned) {
        tx_rethrow(call->tx);
    }
}
