#include "gateway/redis/script/functions/call.h"

#include "gateway/redis/script/functions/catalog.h"
#include "gateway/redis/script/functions/variables.h"
#include "gateway/redis/script/invoke.h"
#include "gateway/redis/script/libraries.h"
#include "gateway/redis/storage/layout.h"

struct invocation {
    struct call *call;
    struct library *library; /* with only the called function */
    size_t key_count;
};

/* The stack has only the instance. Any abort closes the state, so no later call sees a change. */
static void call_instance(struct vm *vm, const struct invocation *invocation)
{
    enum { AT_INSTANCE = 1, AT_COPIES, AT_CALLBACKS, AT_NAME, AT_CALLBACK };
    lua_State *lua = vm->lua;
    lua_rawgeti(lua, AT_INSTANCE, INSTANCE_COPIES);
    lua_rawgeti(lua, AT_INSTANCE, INSTANCE_CALLBACKS);
    vm_push_bytes(lua, invocation->library->functions->name);
    lua_pushvalue(lua, AT_NAME);
    lua_rawget(lua, AT_CALLBACKS);
    bool is_checked = lua_istable(lua, AT_COPIES);
    vm_enter_lua(vm);
    if (is_checked) {
        variables_watch(lua, AT_COPIES, AT_CALLBACK);
    }
    lua_pushvalue(lua, AT_CALLBACK);
    invoke_push_arguments(lua, invocation->call, invocation->key_count);
    invoke_and_reply(vm, lua_tostring(lua, AT_NAME), 2, invocation->call->reply);
    lua_settop(lua, AT_CALLBACK);
    vm_enter_lua(vm);
    bool is_valid = !is_checked || variables_are_unchanged(lua, AT_COPIES);
    vm_leave_lua(vm);
    if (!is_valid) {
        tx_abort(vm->call.tx,
                 "ERR the function had no effect: it changed a variable of its library, which "
                 "gateways cannot share. Keep state in keys. If the variable is only a cache, add "
                 "the line '" LIBRARY_UNSHARED_LINE "' to the library");
    }
}

static void execute(struct vm *vm, void *context)
{
    const struct invocation *invocation = context;
    struct call *call = invocation->call;
    struct library *library = invocation->library;
    lua_State *lua = vm->lua;
    vm->function_call = call;
    vm->read_only = (library->functions->flags & SCRIPT_NO_WRITES) != 0;
    /* These may still hold the arguments of another user's EVAL. */
    lua_pushnil(lua);
    sandbox_set_global(lua, "KEYS");
    lua_pushnil(lua);
    sandbox_set_global(lua, "ARGV");
    if (!library_find_instance(vm, library)) {
        library->code = catalog_code(call->tx, library);
        if (!library_create_instance(vm, library, call->reply)) {
            return;
        }
    }
    call_instance(vm, invocation);
}

/* NULL: it has replied with an error. */
static struct library *find_function(struct call *call)
{
    struct scopes scopes = scopes_open_cached(call);
    struct library *library = catalog_find_function(&scopes, call->argv[1]);
    if (library == NULL) { /* the user may have just been given a scope */
        scopes = scopes_open(call);
        library = catalog_find_function(&scopes, call->argv[1]);
    }
    if (library == NULL && scopes.catalogs[SCOPE_SHARED] == NULL) {
        reply_error(call->reply,
                    "ERR Function not found; to call shared functions, this user needs read "
                    "permission on '%s" LAYOUT_FUNCTIONS_TAG ":" SCOPE_SHARED_KEY "'",
                    layout_prefix());
    } else if (library == NULL) {
        reply_error(call->reply, "ERR Function not found");
    }
    return library;
}

void function_call(struct call *call)
{
    struct invocation invocation = {.call = call, .library = find_function(call)};
    if (invocation.library == NULL ||
        !invoke_parse_key_count(call, "ERR Bad number of keys provided", &invocation.key_count)) {
        return;
    }
    uint32_t flags = invocation.library->functions->flags;
    if ((call->command->flags & COMMAND_READONLY) != 0 && (flags & SCRIPT_NO_WRITES) == 0) {
        reply_error(call->reply, ERROR_SCRIPT_MAY_WRITE);
    } else {
        vm_run(call, execute, &invocation);
    }
}
