/* The HyperLogLog commands. Each works on a copy of the key's string. */
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/hyperloglog/sketch.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/server/thresholds.h"
#include "gateway/redis/commands/strings/value.h"

#include <stdio.h>
#include <string.h>

enum { RUN_TEXT_BYTES = 16 };

static struct sketch *new_sketch(struct call *call)
{
    struct sketch *sketch = tx_scratch(call->tx, 1, sizeof(*sketch));
    sketch->sparse_bytes_max = (size_t)encoding_thresholds.hll_sparse_max_bytes;
    return sketch;
}

/* A missing key gives an empty sketch. NULL: it has replied with an error. */
static struct object *load(struct call *call, size_t index, struct sketch *sketch)
{
    struct object *string = call_object(call, index, OBJECT_STRING);
    if (string == NULL || string->type == OBJECT_NONE) {
        sketch_clear(sketch);
        return string;
    }
    sketch->size = min_of(string_length(call->tx, string), sizeof(sketch->data));
    string_read(call->tx, string, 0, sketch->size, sketch->data);
    if (!sketch_has_header(sketch)) {
        reply_error(call->reply, "WRONGTYPE Key is not a valid HyperLogLog string value.");
        return NULL;
    }
    return string;
}

static bool check_intact(struct call *call, const struct sketch *sketch)
{
    bool is_intact = sketch_is_intact(sketch);
    if (!is_intact) {
        reply_error(call->reply, "INVALIDOBJ Corrupted HLL object detected");
    }
    return is_intact;
}

static void save(struct call *call, struct object *string, const struct sketch *sketch)
{
    _Static_assert((int)SKETCH_BYTES_MAX <= (int)OBJECT_DATA_BYTES_MAX,
                   "an intact sketch is an inline string");
    string->data.size = 0;
    string_write(call->tx, string, 0, bytes_of(sketch->data, sketch->size));
}

static void run_pfadd(struct call *call)
{
    struct sketch *sketch = new_sketch(call);
    struct object *string = load(call, 1, sketch);
    if (string == NULL || (call->argc > 2 && !check_intact(call, sketch))) {
        return;
    }
    bool changed = string->type == OBJECT_NONE;
    for (size_t i = 2; i < call->argc; i++) {
        changed |= sketch_add(sketch, call->argv[i]);
    }
    if (changed) {
        save(call, string, sketch);
        notify(string, NOTIFY_STRING, "pfadd");
    }
    reply_integer(call->reply, changed);
}

struct sketch_union {
    struct sketch_registers registers;
    bool has_dense;
};

/* Of all arguments. Overwrites `sketch`. NULL: it has replied with an error. */
static const struct sketch_union *unite(struct call *call, struct sketch *sketch)
{
    struct sketch_union *all = tx_scratch(call->tx, 1, sizeof(*all));
    memset(all, 0, sizeof(*all));
    for (size_t i = 1; i < call->argc; i++) {
        if (load(call, i, sketch) == NULL || !check_intact(call, sketch)) {
            return NULL;
        }
        sketch_collect(&all->registers, sketch);
        all->has_dense |= !sketch_is_sparse(sketch);
    }
    return all;
}

static void cache_count(struct call *call, struct object *string, struct sketch *sketch,
                        int64_t count)
{
    sketch_cache_count(sketch, count);
    if (string->data_capacity == 0) {
        string->data = tx_copy(call->tx, string->data);
        string->data_capacity = string->data.size;
    }
    memcpy((uint8_t *)string->data.data, sketch->data, SKETCH_HEADER_BYTES);
    object_save_if_possible(string);
}

static void run_pfcount(struct call *call)
{
    struct sketch *sketch = new_sketch(call);
    struct object *string = load(call, 1, sketch);
    if (string == NULL) {
        return;
    }
    bool uses_cache = call->argc == 2 && string->type != OBJECT_NONE;
    if (uses_cache && sketch_cached_count(sketch) >= 0) {
        reply_integer(call->reply, sketch_cached_count(sketch));
        return;
    }
    const struct sketch_union *all = unite(call, sketch);
    if (all == NULL) {
        return;
    }
    int64_t count = sketch_estimate(&all->registers);
    if (uses_cache) {
        cache_count(call, string, sketch, count);
    }
    reply_integer(call->reply, count);
}

static void run_pfmerge(struct call *call)
{
    struct sketch *sketch = new_sketch(call);
    const struct sketch_union *all = unite(call, sketch);
    struct object *string = all != NULL ? load(call, 1, sketch) : NULL;
    if (string == NULL) {
        return;
    }
    for (size_t i = 1; i < call->argc; i++) {
        notify_if_missing(tx_get(call->tx, call->db, call->argv[i]));
    }
    if (all->has_dense) {
        sketch_make_dense(sketch);
    }
    sketch_merge(sketch, &all->registers);
    save(call, string, sketch);
    notify(string, NOTIFY_STRING, "pfadd");
    reply_ok(call->reply);
}

static void reply_runs(struct call *call, const struct sketch *sketch)
{
    if (!sketch_is_sparse(sketch)) {
        reply_error(call->reply, "ERR HLL encoding is not sparse");
        return;
    }
    char *text = tx_scratch(call->tx, sketch->size, RUN_TEXT_BYTES);
    char *end = text;
    for (struct sketch_run run = {0}; sketch_next_run(sketch, &run);) {
        fiber_work(FIBER_ITEM_WORK);
        if (run.value > 0) {
            end += snprintf(end, RUN_TEXT_BYTES, "v:%d,%u ", run.value, run.length);
        } else {
            end += snprintf(end, RUN_TEXT_BYTES, "%c:%u ", run.size > 1 ? 'Z' : 'z', run.length);
        }
    }
    reply_bulk(call->reply, bytes_of(text, (size_t)(end - text) - (end > text)));
}

static void reply_registers(struct reply *reply, const struct sketch *sketch)
{
    struct sketch_registers registers = {0};
    sketch_collect(&registers, sketch);
    reply_array(reply, SKETCH_REGISTERS);
    for (size_t i = 0; i < SKETCH_REGISTERS; i++) {
        fiber_work(FIBER_ITEM_WORK);
        reply_integer(reply, registers.values[i]);
    }
}

static void run_pfdebug(struct call *call)
{
    struct sketch *sketch = new_sketch(call);
    struct object *string = load(call, 2, sketch);
    if (string == NULL) {
        return;
    }
    struct bytes action = call->argv[1];
    bool was_sparse = sketch_is_sparse(sketch);
    if (string->type == OBJECT_NONE) {
        reply_error(call->reply, "ERR The specified key does not exist");
    } else if (argument_is(action, "encoding")) {
        reply_status(call->reply, was_sparse ? "sparse" : "dense");
    } else if (argument_is(action, "decode")) {
        reply_runs(call, sketch);
    } else if (!argument_is(action, "todense") && !argument_is(action, "getreg")) {
        reply_error(call->reply, "ERR Unknown PFDEBUG subcommand '%.*s'", ARGUMENT_TEXT(action));
    } else if (check_intact(call, sketch)) {
        if (was_sparse) {
            sketch_make_dense(sketch);
            save(call, string, sketch);
        }
        if (argument_is(action, "getreg")) {
            reply_registers(call->reply, sketch);
        } else {
            reply_integer(call->reply, was_sparse);
        }
    }
}

const struct command hyperloglog_commands[] = {
    {"pfadd", run_pfadd, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = "Refuses every corrupt sparse value."},
    {"pfcount", run_pfcount, -2, COMMAND_READONLY, .keys = {1, -1, 1, 0},
     .difference = "Caches the count in the value only if that write succeeds at once."},
    {"pfdebug", run_pfdebug, 3, COMMAND_WRITE, .keys = {2, 2, 1, 0}},
    {"pfmerge", run_pfmerge, -2, COMMAND_WRITE, .keys = {1, -1, 1, 0}},
    {0},
};
