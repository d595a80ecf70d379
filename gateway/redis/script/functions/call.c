#include "gateway/redis/script/functions/call.h"

#include "gateway/redis/script/functions/catalog.h"
#include "gateway/redis/script/invoke.h"
#include "gateway/redis/script/libraries.h"
#include "gateway/redis/storage/layout.h"

struct invocation {
    struct call *call;
    struct library *library; /* with only the called function */
    size_t key_count;
};

static void execute(struct vm *vm, void *context)
{
    const struct invocation *invocation = context;
    struct call *call = invocation->call;
    struct library *library = invocation->library;
    lua_State *lua = vm->lua;
    vm->function_call = call;
    vm->read_only = (library->functions->flags & SCRIPT_NO_WRITES) != 0;
    if (!library_is_compiled(vm, library)) {
        library->code = catalog_code(call->tx, library);
    }
    /* These may still hold the arguments of another user's EVAL. */
    lua_pushnil(lua);
    sandbox_set_global(lua, "KEYS");
    lua_pushnil(lua);
    sandbox_set_global(lua, "ARGV");
    vm_push_bytes(lua, library->functions->name);
    const char *name = lua_tostring(lua, -1);
    if (library_push_callback(vm, library, library->functions->name, call->reply)) {
        vm_enter_lua(vm);
        invoke_push_arguments(lua, call, invocation->key_count);
        invoke_and_reply(vm, name, 2, call->reply);
    }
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
