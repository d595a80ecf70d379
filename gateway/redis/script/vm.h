/* A pool of Lua states, and the limits of the script that runs in one.
 *
 * A script may suspend, so each running script has a state to itself. A failed transaction, an
 * exceeded limit and SCRIPT KILL are not Lua errors. They longjmp past all of Lua's frames, so no
 * pcall can catch them, and the state is then closed. That happens only where Lua itself could raise
 * an error: in a C function, a hook or a growing allocation.
 *
 * Lua cannot yield while it copies a string, or resizes or traverses a table. So a script with much
 * data detaches from the loop (fiber_detach), and attaches only to use the gateway's state. */
#ifndef REDIS_SCRIPT_VM_H
#define REDIS_SCRIPT_VM_H

#include "base/limits/budget.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/command.h"

#include <lauxlib.h>
#include <lua.h>
#include <sys/queue.h>

struct vm {
    TAILQ_ENTRY(vm) link;
    lua_State *lua;
    struct charge memory;    /* to its latest user */
    size_t bytes;            /* that Lua has allocated */
    size_t live_bytes;       /* after the latest collection between scripts */
    size_t string_bytes_max; /* no string in the state is longer */
    size_t stack_bytes;      /* the deepest C stack of the current script, rounded up */
    struct buf buffer;       /* for a library function that calls no Lua code */
    bool tainted;            /* a script has changed a setting, so the state must not be reused */
    bool has_libraries;      /* loaded ones, so only the account that pays for them may use it */

    /* The current script. */
    struct call call;                 /* for its commands; `call.tx` is NULL between scripts */
    struct reply reply;               /* of its latest command */
    const struct call *function_call; /* its FCALL command, or NULL */
    struct registrar *registrar;      /* while the top level of a library runs */
    int64_t load_limit_ns;            /* of `used_ns`, in FUNCTION LOAD; 0: none */
    bool is_muted;                    /* redis.log does nothing */
    lua_Hook on_call;                 /* sees each call of a Lua or C function; may be NULL */
    bool read_only;
    bool killed;
    bool defer_abort; /* library code holds memory that a longjmp would leak */
    bool may_detach;
    size_t attached_bytes_max; /* a larger state detaches whenever it may */
    unsigned short random[3];
    size_t start_bytes;
    size_t collect_at_bytes;
    size_t start_read_count;    /* tx_read_count */
    size_t predicted_count;     /* of keys (read_ahead.c) */
    size_t reply_bytes_charged; /* to the transaction, for `reply` */
    struct fiber_guard outer_guard;
    struct fiber_times started;
    int64_t used_ns; /* at the latest check */
};

/* Suspends. Runs `body` with a state from the pool, under the limits. */
void vm_run(struct call *call, void (*body)(struct vm *vm, void *context), void *context);
struct vm *vm_of(lua_State *lua);
/* Runs vm->call for this Lua thread. Its waits for the cluster count towards the store's timeout
 * instead of the time limit. */
void vm_run_command(lua_State *lua);
/* A full garbage collection that yields. Like any yield in a script, it may abort the script. */
void vm_collect(lua_State *lua);
/* These enclose code that uses only the Lua state, and may therefore run detached. */
void vm_enter_lua(struct vm *vm);
void vm_leave_lua(struct vm *vm);
/* Precedes a library call that cannot yield. Detaches if its input is large. */
void vm_expect_work(struct vm *vm, size_t input_bytes);
/* As lua_pcall of the whole stack, for a library function that holds memory outside Lua. */
int vm_call_unabortable(lua_State *lua, size_t input_bytes);
/* Aborts the script unless it may use this much more memory. */
void vm_require_memory(struct vm *vm, size_t bytes);
/* Charges address space that a library reserves but does not use, if address space is limited. */
void vm_require_address_space(struct vm *vm, size_t bytes);
/* Charges this much more C stack. False: the fiber's stack is too small for that. */
bool vm_reserve_stack(struct vm *vm, size_t bytes);
/* Aborts this user's slow functions, or its other slow scripts. False: there is none. */
bool vm_kill(const struct store *store, bool functions);
/* One of those functions, or NULL. Valid until the fiber suspends. */
const struct vm *vm_slow_function(const struct store *store);

static inline void vm_push_bytes(lua_State *lua, struct bytes bytes)
{
    lua_pushlstring(lua, bytes.size > 0 ? (const char *)bytes.data : "", bytes.size);
}

/* Raises an error unless the value is a string or a number. The view ends before a NUL. */
static inline struct bytes vm_check_bytes(lua_State *lua, int index)
{
    size_t size = 0;
    const char *data = luaL_checklstring(lua, index, &size);
    return bytes_of(data, size);
}

/* Truncates. A number out of range gives INT64_MIN, as it does in Redis on x86-64. */
static inline int64_t vm_integer_of(double number)
{
    return number >= -0x1p63 && number < 0x1p63 ? (int64_t)number : INT64_MIN;
}

#endif
