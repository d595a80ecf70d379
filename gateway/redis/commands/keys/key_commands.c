/* Commands on named keys of any type. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/keys/type_name.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/commands/streams/stream.h"
#include "gateway/redis/storage/layout.h"

static struct object *object_at(struct call *call, size_t index)
{
    return tx_get(call->tx, call->db, call->argv[index]);
}

static void run_del(struct call *call)
{
    int64_t count = 0;
    for (size_t i = 1; i < call->argc; i++) {
        struct object *object = object_at(call, i);
        if (object->type != OBJECT_NONE) {
            object_reset(object, OBJECT_NONE);
            notify(object, NOTIFY_GENERIC, "del");
            count++;
        }
    }
    reply_integer(call->reply, count);
}

static void run_exists(struct call *call)
{
    int64_t count = 0;
    for (size_t i = 1; i < call->argc; i++) {
        count += object_at(call, i)->type != OBJECT_NONE;
    }
    reply_integer(call->reply, count);
}

static void run_type(struct call *call)
{
    reply_status(call->reply, object_type_name(object_at(call, 1)->type));
}

static void rename_key(struct call *call, bool replace)
{
    struct object *source = object_at(call, 1);
    if (source->type == OBJECT_NONE) {
        reply_error(call->reply, "ERR no such key");
        return;
    }
    struct object *target = object_at(call, 2);
    bool moves = target != source && (replace || target->type == OBJECT_NONE);
    if (moves) {
        object_copy(target, source);
        object_reset(source, OBJECT_NONE);
        notify_created(target);
        notify(source, NOTIFY_GENERIC, "rename_from");
        notify(target, NOTIFY_GENERIC, "rename_to");
    }
    if (replace) {
        reply_ok(call->reply);
    } else {
        reply_integer(call->reply, moves);
    }
}

static void run_rename(struct call *call)
{
    rename_key(call, true);
}

static void run_renamenx(struct call *call)
{
    rename_key(call, false);
}

static bool parse_database(struct call *call, size_t index, uint32_t *db)
{
    int64_t number = 0;
    if (!call_integer_between(call, index, INT32_MIN, INT32_MAX, NULL, &number)) {
        return false;
    }
    if (number < 0 || number >= LAYOUT_DATABASES) {
        reply_error(call->reply, "ERR DB index is out of range");
        return false;
    }
    *db = (uint32_t)number;
    return true;
}

/* Copies the first argument's key, and replies. Returns whether it has made the copy. */
static bool copy_to(struct call *call, uint32_t db, struct bytes key, bool replace)
{
    struct object *target = tx_get(call->tx, db, key);
    struct object *source = object_at(call, 1);
    if (source == target) {
        reply_error(call->reply, "ERR source and destination objects are the same");
        return false;
    }
    bool copies = source->type != OBJECT_NONE && (replace || target->type == OBJECT_NONE);
    if (copies) {
        object_copy(target, source);
        redis_stream_copied(call->tx, target);
        notify_created(target);
    }
    reply_integer(call->reply, copies);
    return copies;
}

static void run_copy(struct call *call)
{
    uint32_t db = call->db;
    bool replace = false;
    for (size_t i = 3; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (argument_is(call->argv[i], "replace")) {
            replace = true;
        } else if (!argument_is(call->argv[i], "db") || i + 1 == call->argc) {
            reply_error(call->reply, ERROR_SYNTAX);
            return;
        } else if (!parse_database(call, ++i, &db)) {
            return;
        }
    }
    if (copy_to(call, db, call->argv[2], replace)) {
        notify(tx_get(call->tx, db, call->argv[2]), NOTIFY_GENERIC, "copy_to");
    } else if (db != call->db || !bytes_equal(call->argv[1], call->argv[2])) {
        notify_if_missing(object_at(call, 1));
    }
}

static void run_move(struct call *call)
{
    uint32_t db = 0;
    if (parse_database(call, 2, &db) && copy_to(call, db, call->argv[1], false)) {
        object_reset(object_at(call, 1), OBJECT_NONE);
        notify(object_at(call, 1), NOTIFY_GENERIC, "move_from");
        notify(tx_get(call->tx, db, call->argv[1]), NOTIFY_GENERIC, "move_to");
    }
}

static void run_object_encoding(struct call *call)
{
    struct object *object = object_at(call, 2);
    if (object->type == OBJECT_NONE) {
        reply_null(call->reply);
    } else {
        reply_text(call->reply, object->type == OBJECT_STRING ? "raw" : "btree");
    }
}

static void run_object_refcount(struct call *call)
{
    if (object_at(call, 2)->type == OBJECT_NONE) {
        reply_null(call->reply);
    } else {
        reply_integer(call->reply, 1);
    }
}

static void run_object_usage(struct call *call)
{
    if (object_at(call, 2)->type == OBJECT_NONE) {
        reply_null(call->reply);
    } else {
        reply_error(call->reply, "ERR accesses are not tracked, because keys are never evicted");
    }
}

static const char copies_value[] = "It copies the value, so it takes linear time and is subject to "
                                   "the memory limit of one command.";
static const char untracked[] =
    "It returns an error for an existing key: accesses are not tracked.";

const struct command key_commands[] = {
    {"copy", run_copy, -3, COMMAND_WRITE, .keys = {1, 2, 1, 0}},
    {"del", run_del, -2, COMMAND_WRITE, .keys = {1, -1, 1, 0}},
    {"exists", run_exists, -2, COMMAND_READONLY, .keys = {1, -1, 1, 0}},
    {"move", run_move, 3, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .difference = copies_value},
    {"object", .arity = -2},
    {"object|encoding", run_object_encoding, 3, COMMAND_READONLY, .keys = {2, 2, 1, 0},
     .difference = "It returns `raw` for a string, and `btree` for every other type."},
    {"object|freq", run_object_usage, 3, COMMAND_READONLY, .keys = {2, 2, 1, 0},
     .difference = untracked},
    {"object|help", call_list_subcommands, .arity = 2},
    {"object|idletime", run_object_usage, 3, COMMAND_READONLY, .keys = {2, 2, 1, 0},
     .difference = untracked},
    {"object|refcount", run_object_refcount, 3, COMMAND_READONLY, .keys = {2, 2, 1, 0},
     .difference = "It returns 1 even for small integers: keys never share values."},
    {"rename", run_rename, 3, COMMAND_WRITE, .keys = {1, 2, 1, 0}, .difference = copies_value},
    {"renamenx", run_renamenx, 3, COMMAND_WRITE, .keys = {1, 2, 1, 0}, .difference = copies_value},
    {"touch", run_exists, -2, COMMAND_READONLY, .keys = {1, -1, 1, 0}},
    {"type", run_type, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"unlink", run_del, -2, COMMAND_WRITE, .keys = {1, -1, 1, 0}},
    {0},
};
