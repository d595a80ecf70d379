/* Predicts the keys of a script's loop, so that they do not cost a round trip each.
 *
 * A loop usually builds each key from an item of an array, or from its counter. When a command needs a
 * key that the transaction lacks, this file searches the script's variables for an array and an index
 * whose item is a part of that key. It then reads the keys that the next items would give. The array may
 * come from anywhere: a reply, ARGV, cjson or the script's own code.
 *
 * A wrong prediction only wastes reads (tx_read_ahead). No Lua code or metamethod runs here.
 *
 * Nothing is predicted while the user is throttled. The commit does not depend on an unused key.
 * A denied one stops the read-ahead, and an unavailable one delays it by a second. */
#include "base/min_max.h"
#include "gateway/redis/script/libraries.h"
#include "gateway/redis/storage/layout.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

enum {
    FRAMES_MAX = 6,
    ARRAYS_MAX = 16,
    COUNTERS_MAX = 8,
    COMMAND_KEYS_MAX = 32, /* more keys share their round trip well enough */
    NUMBER_BYTES_MAX = 32,
    NEAR_ITEMS = 2, /* as in ARGV[i + 1] */
    UNPREDICTED_KEYS = 8,
    READS_PER_USED_KEY = 8,
    WINDOW_KEYS_MAX = 1024,
};

struct counter {
    int64_t value;
    int64_t step;
    int64_t left; /* iterations of a numeric loop; -1: not known */
};

/* The arrays are on Lua's stack, above `base`. */
struct variables {
    int base;
    size_t counter_count;
    struct counter counters[COUNTERS_MAX];
};

/* The key contains the item at the counter's value. */
struct prediction {
    int array; /* an index of Lua's stack; 0: the item is the value itself */
    struct counter counter;
    size_t offset;
    size_t size;
};

/* ---- the script's variables ---- */

/* Takes the top value. The second item of a SCAN reply is an array too. */
static void add_array(lua_State *lua, const struct variables *variables)
{
    for (int depth = 0;
         depth < 2 && lua_istable(lua, -1) && lua_gettop(lua) - variables->base <= ARRAYS_MAX;
         depth++) {
        lua_rawgeti(lua, -1, 2);
    }
    lua_pop(lua, 1);
}

static bool read_integer(lua_State *lua, const lua_Debug *frame, int local, int64_t *out)
{
    if (lua_getlocal(lua, frame, local) == NULL) {
        return false;
    }
    double number = lua_type(lua, -1) == LUA_TNUMBER ? lua_tonumber(lua, -1) : NAN;
    lua_pop(lua, 1);
    *out = vm_integer_of(number);
    return fabs(number) < INT32_MAX;
}

/* Lua keeps a numeric loop in four locals: its index, limit and step, and the named variable. */
static void add_locals(lua_State *lua, const lua_Debug *frame, struct variables *variables)
{
    int count = 0;
    int64_t limit = 0;
    for (; lua_getlocal(lua, frame, count + 1) != NULL; count++) {
        fiber_yield_if_due(); /* Lua searches all declarations of the function for each one */
        lua_pop(lua, 1);
    }
    for (int local = count; local > 0; local--) { /* the innermost first */
        fiber_yield_if_due();
        (void)lua_getlocal(lua, frame, local);
        add_array(lua, variables);
        struct counter counter = {.step = 1, .left = -1};
        if (variables->counter_count == COUNTERS_MAX ||
            !read_integer(lua, frame, local, &counter.value)) {
            continue;
        }
        bool is_loop = strcmp(lua_getlocal(lua, frame, local - (local > 1)), "(for step)") == 0;
        lua_pop(lua, 1);
        int64_t step = 0;
        if (is_loop && read_integer(lua, frame, local - 1, &step) && step != 0 &&
            read_integer(lua, frame, local - 2, &limit)) {
            counter.step = step;
            counter.left = (limit - counter.value) / step;
            local -= 3;
        }
        variables->counters[variables->counter_count++] = counter;
    }
}

/* ---- predictions ---- */

/* Empty: there is no such string or number. The view is valid until Lua allocates. */
static struct bytes item_at(lua_State *lua, int array, int64_t index, char text[NUMBER_BYTES_MAX])
{
    struct bytes item = BYTES_EMPTY;
    if (array == 0) {
        lua_pushnumber(lua, (double)index);
    } else {
        lua_rawgeti(lua, array, index > 0 && index <= INT32_MAX ? (int)index : 0);
    }
    if (lua_type(lua, -1) == LUA_TSTRING) {
        item = vm_check_bytes(lua, -1);
    } else if (lua_type(lua, -1) == LUA_TNUMBER) {
        (void)snprintf(text, NUMBER_BYTES_MAX, LUA_NUMBER_FMT, lua_tonumber(lua, -1));
        item = bytes_of_string(text);
    }
    lua_pop(lua, 1);
    return item;
}

/* The longest item wins, because a short one can be in the key by chance. It needs a successor. */
static void consider(lua_State *lua, struct bytes key, struct prediction candidate,
                     struct prediction *best)
{
    char text[NUMBER_BYTES_MAX];
    struct counter counter = candidate.counter;
    struct bytes item = item_at(lua, candidate.array, counter.value, text);
    if (item.size <= best->size || item.size > key.size || counter.left == 0) {
        return;
    }
    const uint8_t *found = key.data + key.size - item.size;
    if (memcmp(found, item.data, item.size) != 0) {
        found = memmem(key.data, key.size, item.data, item.size);
    }
    if (found != NULL &&
        item_at(lua, candidate.array, counter.value + counter.step, text).size > 0) {
        *best =
            (struct prediction){candidate.array, counter, (size_t)(found - key.data), item.size};
    }
    fiber_work(FIBER_ITEM_WORK + key.size);
}

/* Leaves arrays on the stack. A size of 0: there is no prediction. */
static struct prediction predict(lua_State *lua, struct bytes key)
{
    struct variables variables = {.base = lua_gettop(lua)};
    sandbox_push_global(lua, "ARGV");
    add_array(lua, &variables);
    sandbox_push_global(lua, "KEYS");
    add_array(lua, &variables);
    lua_Debug frame;
    for (int level = 1; level <= FRAMES_MAX && lua_getstack(lua, level, &frame); level++) {
        if (lua_getinfo(lua, "l", &frame) && frame.currentline > 0) { /* not C, nor a tail call */
            add_locals(lua, &frame, &variables);
        }
    }
    struct prediction best = {0};
    for (size_t i = 0; i < variables.counter_count; i++) {
        struct counter counter = variables.counters[i];
        int64_t last = counter.step < COMMAND_KEYS_MAX ? counter.step : COMMAND_KEYS_MAX;
        last = last > NEAR_ITEMS ? last : NEAR_ITEMS;
        for (int array = variables.base + 1; array <= lua_gettop(lua); array++) {
            for (int64_t shift = -NEAR_ITEMS; shift <= last; shift++) {
                struct prediction candidate = {.array = array, .counter = counter};
                candidate.counter.value += shift;
                consider(lua, key, candidate, &best);
            }
        }
        if (counter.left > 0) {
            consider(lua, key, (struct prediction){.counter = counter}, &best);
        }
    }
    return best;
}

/* Reads `key` and its successors, up to `count_max` in all. */
static void read_predicted(lua_State *lua, struct bytes key, struct prediction prediction,
                           size_t count_max)
{
    struct vm *vm = vm_of(lua);
    struct counter counter = prediction.counter;
    struct bytes *keys = tx_scratch(vm->call.tx, count_max, sizeof(*keys));
    size_t end = prediction.offset + prediction.size;
    size_t count = 0;
    keys[count++] = key;
    for (; count < count_max && counter.left != 0; counter.left--) {
        char text[NUMBER_BYTES_MAX];
        counter.value += counter.step;
        struct bytes item = item_at(lua, prediction.array, counter.value, text);
        size_t size = key.size - prediction.size + item.size;
        if (item.size == 0 || size > LAYOUT_KEY_BYTES_MAX) {
            break;
        }
        uint8_t *data = tx_scratch(vm->call.tx, size, 1);
        memcpy(data, key.data, prediction.offset);
        memcpy(data + prediction.offset, item.data, item.size);
        memcpy(data + prediction.offset + item.size, key.data + end, key.size - end);
        keys[count++] = bytes_of(data, size);
        fiber_work(FIBER_ITEM_WORK + size);
    }
    vm->predicted_count += count;
    tx_read_ahead(vm->call.tx, vm->call.db, keys, count);
}

/* Each key that the script uses pays for a few predictions, which limits the wasted reads. */
static void visit_key(void *context, struct bytes key)
{
    lua_State *lua = context;
    struct vm *vm = vm_of(lua);
    struct tx *tx = vm->call.tx;
    if (!layout_key_fits(key) || tx_knows_key(tx, vm->call.db, key)) {
        return;
    }
    size_t credit = (tx_read_count(tx) - vm->start_read_count) * READS_PER_USED_KEY;
    size_t count = min_of((credit - vm->predicted_count) / READS_PER_USED_KEY, WINDOW_KEYS_MAX);
    count = min_of(count, tx_read_ahead_limit(tx));
    int top = lua_gettop(lua);
    if (count > 1 && lua_checkstack(lua, ARRAYS_MAX + LUA_MINSTACK)) {
        struct prediction prediction = predict(lua, key);
        if (prediction.size > 0) {
            read_predicted(lua, key, prediction, count);
        }
        lua_settop(lua, top);
    }
}

static void count_key(void *count, struct bytes key)
{
    (void)key;
    ++*(size_t *)count;
}

void script__read_ahead(lua_State *lua)
{
    const struct vm *vm = vm_of(lua);
    const struct call *call = &vm->call;
    if (tx_read_count(call->tx) - vm->start_read_count < UNPREDICTED_KEYS ||
        (call->command->is_blind != NULL && call->command->is_blind(call->argc, call->argv))) {
        return;
    }
    size_t count = 0;
    command_visit_keys(call->command, call->argc, call->argv, count_key, &count);
    if (count <= COMMAND_KEYS_MAX) {
        command_visit_keys(call->command, call->argc, call->argv, visit_key, lua);
    }
}
