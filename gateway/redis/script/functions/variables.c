#include "gateway/redis/script/functions/variables.h"

#include <math.h>

/* Keys in the registry, during a call: `copies`, and the set of its functions that have run. */
enum { REGISTRY_COPIES = -1, REGISTRY_CALLED = -2 };

/* A breadth-first search. All numbers but `count` are stack indexes. */
struct walk {
    lua_State *lua;
    int copies;
    int queue; /* an array of the objects found, which also has each of them as a key */
    int object;
    int copy;
    int count;
    bool is_recording;
};

static bool has_key(lua_State *lua, int table, int key)
{
    lua_pushvalue(lua, key);
    lua_rawget(lua, table);
    bool is_found = !lua_isnil(lua, -1);
    lua_pop(lua, 1);
    return is_found;
}

static bool holds_variables(lua_State *lua, int index)
{
    int type = lua_type(lua, index);
    if (type == LUA_TFUNCTION && lua_getupvalue(lua, index, 1) != NULL) {
        lua_pop(lua, 1);
        return true;
    }
    return type == LUA_TTABLE;
}

static void enqueue(struct walk *walk, int index)
{
    lua_State *lua = walk->lua;
    bool is_wanted = walk->is_recording
                         ? holds_variables(lua, index) && !has_key(lua, walk->copies, index)
                         : lua_istable(lua, index);
    if (!is_wanted || has_key(lua, walk->queue, index)) {
        return;
    }
    lua_pushvalue(lua, index);
    lua_rawseti(lua, walk->queue, ++walk->count);
    lua_pushvalue(lua, index);
    lua_pushboolean(lua, true);
    lua_rawset(lua, walk->queue);
}

static bool is_nan(lua_State *lua, int index)
{
    return lua_type(lua, index) == LUA_TNUMBER && isnan(lua_tonumber(lua, index));
}

/* Records or compares the key and the value on top of the stack, and pops the value. */
static bool visit_pair(const struct walk *walk)
{
    lua_State *lua = walk->lua;
    fiber_work(FIBER_ITEM_WORK);
    lua_pushvalue(lua, -2);
    if (walk->is_recording) {
        lua_insert(lua, -2);
        lua_rawset(lua, walk->copy);
        return true;
    }
    lua_rawget(lua, walk->copy);
    bool is_same = lua_rawequal(lua, -1, -2) || (is_nan(lua, -1) && is_nan(lua, -2));
    lua_pop(lua, 2);
    return is_same;
}

static bool visit_function(struct walk *walk)
{
    lua_State *lua = walk->lua;
    bool is_same = true;
    for (int i = 1; is_same && lua_getupvalue(lua, walk->object, i) != NULL; i++) {
        enqueue(walk, -1);
        lua_pushinteger(lua, i);
        lua_insert(lua, -2);
        is_same = visit_pair(walk);
        lua_pop(lua, 1);
    }
    return is_same;
}

/* The size and the metatable get keys that no script can have. A top level cannot set metatables, so
 * an original one belongs to the sandbox and never changes. */
static bool visit_table(struct walk *walk)
{
    lua_State *lua = walk->lua;
    lua_Integer size = 0;
    for (lua_pushnil(lua); lua_next(lua, walk->object) != 0; size++) {
        enqueue(walk, -2);
        enqueue(walk, -1);
        if (!visit_pair(walk)) {
            return false;
        }
    }
    lua_pushvalue(lua, walk->copy);
    lua_pushinteger(lua, size);
    bool has_same_size = visit_pair(walk);
    lua_pushvalue(lua, walk->copies);
    if (!lua_getmetatable(lua, walk->object)) {
        lua_pushnil(lua);
    }
    return visit_pair(walk) && has_same_size;
}

/* Pops the queue. */
static bool visit_queue(struct walk walk)
{
    lua_State *lua = walk.lua;
    walk.object = walk.queue + 1;
    walk.copy = walk.queue + 2;
    bool is_same = true;
    for (int i = 1; is_same && i <= walk.count; i++) {
        lua_rawgeti(lua, walk.queue, i);
        if (walk.is_recording) {
            lua_pushvalue(lua, walk.object);
            lua_newtable(lua);
            lua_rawset(lua, walk.copies);
        }
        lua_pushvalue(lua, walk.object);
        lua_rawget(lua, walk.copies);
        is_same = lua_istable(lua, walk.copy) &&
                  (lua_istable(lua, walk.object) ? visit_table(&walk) : visit_function(&walk));
        lua_settop(lua, walk.queue);
    }
    lua_pop(lua, 1);
    return is_same;
}

static void note_call(lua_State *lua, lua_Debug *event)
{
    int top = lua_gettop(lua);
    lua_rawgeti(lua, LUA_REGISTRYINDEX, REGISTRY_COPIES);
    lua_getinfo(lua, "f", event);
    if (has_key(lua, top + 1, top + 2)) {
        lua_rawgeti(lua, LUA_REGISTRYINDEX, REGISTRY_CALLED);
        lua_insert(lua, -2);
        lua_pushboolean(lua, true);
        lua_rawset(lua, -3);
    }
    lua_settop(lua, top);
}

void variables_watch(lua_State *lua, int copies, int callback)
{
    lua_newtable(lua);
    struct walk walk = {
        .lua = lua, .copies = copies, .queue = lua_gettop(lua), .is_recording = true};
    enqueue(&walk, callback);
    (void)visit_queue(walk);
    lua_pushvalue(lua, copies);
    lua_rawseti(lua, LUA_REGISTRYINDEX, REGISTRY_COPIES);
    lua_newtable(lua);
    lua_rawseti(lua, LUA_REGISTRYINDEX, REGISTRY_CALLED);
    vm_of(lua)->on_call = note_call;
}

bool variables_are_unchanged(lua_State *lua, int copies)
{
    vm_of(lua)->on_call = NULL;
    lua_newtable(lua);
    struct walk walk = {.lua = lua, .copies = copies, .queue = lua_gettop(lua)};
    lua_rawgeti(lua, LUA_REGISTRYINDEX, REGISTRY_CALLED);
    for (lua_pushnil(lua); lua_next(lua, walk.queue + 1) != 0; lua_pop(lua, 1)) {
        fiber_work(FIBER_ITEM_WORK);
        lua_pushvalue(lua, -2);
        lua_rawseti(lua, walk.queue, ++walk.count);
    }
    lua_pop(lua, 1);
    return visit_queue(walk);
}
