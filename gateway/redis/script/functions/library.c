#include "gateway/redis/script/functions/library.h"

#include "base/metrics.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/protocol/parser.h"
#include "gateway/redis/script/libraries.h"

#include <stdlib.h>
#include <string.h>

enum { LOAD_LIMIT_NS = 500 * 1000 * 1000, CODE_BYTES_MAX = 7 * 1024 * 1024 };

METRIC(redis_library_compile_count, COUNTER, "function libraries that a Lua state has compiled")

/* ---- the first line: #!lua name=NAME ---- */

static struct bytes skip(struct bytes text, size_t size)
{
    return bytes_of(text.data + size, text.size - size);
}

static void free_words(void *words, bool committed)
{
    (void)committed;
    free(words);
}

/* The line is quoted like an inline command. NULL: it is invalid. */
static const struct request *split_first_line(struct tx *tx, struct bytes code)
{
    struct request_parser parser = {.authenticated = true};
    struct request *words = NULL;
    if (parser_next(&parser, &code, &words) != PARSER_REQUEST) {
        return NULL;
    }
    tx_cleanup(tx, free_words, words);
    tx_charge(tx, words->memory_bytes);
    return words->skipped ? NULL : words;
}

static bool find_name(struct reply *errors, const struct request *words, struct bytes *name)
{
    const size_t label_size = strlen("name=");
    for (size_t i = 1; i < words->argc; i++) {
        struct bytes word = words->argv[i];
        if (word.size < label_size || !argument_is(bytes_of(word.data, label_size), "name=")) {
            reply_error(errors, "ERR Invalid metadata value given: %.*s", ARGUMENT_TEXT(word));
            return false;
        }
        if (i > 1) {
            reply_error(errors,
                        "ERR Invalid metadata value, name argument was given multiple times");
            return false;
        }
        *name = skip(word, label_size);
    }
    if (!library__is_name(*name)) {
        reply_error(errors, "ERR %s",
                    words->argc > 1 ? LIBRARY_NAME_RULE : "Library name was not given");
        return false;
    }
    return true;
}

struct library *library_parse(struct call *call, struct bytes code)
{
    if (code.size > CODE_BYTES_MAX) {
        reply_error(call->reply, "ERR the library is larger than %d MiB; split it",
                    CODE_BYTES_MAX >> 20);
        return NULL;
    }
    bool has_shebang = bytes_has_prefix(code, bytes_of_string("#!"));
    const struct request *words = has_shebang ? split_first_line(call->tx, code) : NULL;
    if (words == NULL) {
        reply_error(call->reply, "ERR %s library metadata", has_shebang ? "Invalid" : "Missing");
        return NULL;
    }
    struct library *library = tx_alloc(call->tx, sizeof(*library));
    *library = (struct library){.id = script_id_of(code), .code = code};
    if (!find_name(call->reply, words, &library->name)) {
        return NULL;
    }
    struct bytes engine = skip(words->argv[0], strlen("#!"));
    if (!argument_is(engine, "lua")) {
        reply_error(call->reply, "ERR Engine '%.*s' not found", ARGUMENT_TEXT(engine));
        return NULL;
    }
    return library;
}

/* ---- the code ---- */

static bool push_compiled(struct vm *vm, const struct library *library, struct reply *errors)
{
    struct bytes code = library->code;
    while (code.size > 0 && code.data[0] != '\n') { /* that stays, for the line numbers */
        code = skip(code, 1);
    }
    metric_add(&redis_library_compile_count, 1);
    vm_enter_lua(vm);
    bool is_valid = sandbox_compile(vm->lua, code, "@user_function");
    vm_leave_lua(vm);
    if (!is_valid) {
        reply_error(errors, "ERR Error compiling function: %s", lua_tostring(vm->lua, -1));
    }
    return is_valid;
}

static bool run_top_level(struct vm *vm, struct registrar registrar, struct reply *errors)
{
    if (library__register(vm, &registrar)) {
        return true;
    }
    bool has_code = script__push_field(vm->lua, "err", LUA_TSTRING);
    reply_error(errors, "ERR Error registering functions: %s%s", has_code ? "" : "ERR ",
                lua_isstring(vm->lua, -1) ? lua_tostring(vm->lua, -1) : "unknown error");
    return false;
}

struct loading {
    struct library *library;
    struct reply *errors;
    bool is_valid;
};

static void load(struct vm *vm, void *context)
{
    struct loading *loading = context;
    if (push_compiled(vm, loading->library, loading->errors)) {
        vm->load_limit_ns = vm->used_ns + LOAD_LIMIT_NS;
        loading->is_valid =
            run_top_level(vm, (struct registrar){.library = loading->library}, loading->errors);
        vm->load_limit_ns = 0;
    }
}

bool library_load(struct call *call, struct library *library)
{
    struct loading loading = {.library = library, .errors = call->reply};
    vm_run(call, load, &loading);
    if (loading.is_valid && library->function_count == 0) {
        reply_error(call->reply, "ERR No functions registered");
        return false;
    }
    return loading.is_valid;
}

/* ---- instances ---- */

/* The key in the registry. */
static void push_instance_key(struct vm *vm, const struct library *library)
{
    lua_pushliteral(vm->lua, "library:");
    vm_push_bytes(vm->lua, bytes_of(&vm->call.session->user, sizeof(vm->call.session->user)));
    vm_push_bytes(vm->lua, library->name);
    lua_concat(vm->lua, 3);
}

bool library_find_instance(struct vm *vm, const struct library *library)
{
    lua_State *lua = vm->lua;
    push_instance_key(vm, library);
    lua_rawget(lua, LUA_REGISTRYINDEX);
    if (lua_isnil(lua, -1)) {
        lua_pop(lua, 1);
        return false;
    }
    lua_rawgeti(lua, -1, INSTANCE_ID);
    bool is_current = strcmp(lua_tostring(lua, -1), library->id.hex) == 0;
    lua_pop(lua, is_current ? 1 : 2);
    return is_current;
}

bool library_create_instance(struct vm *vm, const struct library *library, struct reply *errors)
{
    static const char line[] = "\n" LIBRARY_UNSHARED_LINE;
    lua_State *lua = vm->lua;
    lua_createtable(lua, INSTANCE_COPIES, 0);
    if (!push_compiled(vm, library, errors) || !run_top_level(vm, (struct registrar){0}, errors)) {
        return false;
    }
    lua_rawseti(lua, -2, INSTANCE_CALLBACKS);
    lua_pushstring(lua, library->id.hex);
    lua_rawseti(lua, -2, INSTANCE_ID);
    if (library->code.size == 0 ||
        memmem(library->code.data, library->code.size, line, strlen(line)) == NULL) {
        lua_newtable(lua);
        lua_rawseti(lua, -2, INSTANCE_COPIES);
    }
    push_instance_key(vm, library);
    lua_pushvalue(lua, -2);
    lua_rawset(lua, LUA_REGISTRYINDEX);
    vm->has_libraries = true;
    return true;
}
