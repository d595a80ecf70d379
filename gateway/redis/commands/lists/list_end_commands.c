/* The commands that push, pop and move elements at the ends of lists. A list's object_tree is the
 * sequence of its elements, from the left. */
#include "gateway/redis/commands/blocking.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/multi_pop.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/popped.h"

enum list_end { LIST_LEFT, LIST_RIGHT };

/* ---- pushing ---- */

static void push_values(struct object *list, enum list_end end, const struct bytes *values,
                        size_t count)
{
    if (list->type == OBJECT_NONE) {
        object_reset(list, OBJECT_LIST);
    }
    struct tree *tree = object_tree(list);
    for (size_t i = 0; i < count; i++) {
        tree_insert_at(tree, end == LIST_LEFT ? 0 : tree_count(tree), values[i]);
    }
    object_changed(list);
    notify(list, NOTIFY_LIST, end == LIST_LEFT ? "lpush" : "rpush");
}

static void push(struct call *call, enum list_end end, bool creates)
{
    struct object *list = call_object(call, 1, OBJECT_LIST);
    if (list == NULL) {
        return;
    }
    if (creates || list->type == OBJECT_LIST) {
        push_values(list, end, call->argv + 2, call->argc - 2);
    }
    reply_integer(call->reply, (int64_t)tree_count(object_tree(list)));
}

static void run_lpush(struct call *call)
{
    push(call, LIST_LEFT, true);
}

static void run_rpush(struct call *call)
{
    push(call, LIST_RIGHT, true);
}

static void run_lpushx(struct call *call)
{
    push(call, LIST_LEFT, false);
}

static void run_rpushx(struct call *call)
{
    push(call, LIST_RIGHT, false);
}

/* ---- popping ---- */

static void finish_pop(struct object *list, enum list_end end)
{
    object_changed(list);
    notify_removal(list, NOTIFY_LIST, end == LIST_LEFT ? "lpop" : "rpop");
}

/* The caller must call finish_pop. */
static struct bytes take_value(struct call *call, struct object *list, enum list_end end)
{
    struct tree *tree = object_tree(list);
    if (tree_count(tree) == 0) {
        tx_abort(call->tx, "ERR the list '%.*s' is corrupt; restore it, or delete it",
                 ARGUMENT_TEXT(list->key));
    }
    uint64_t rank = end == LIST_LEFT ? 0 : tree_count(tree) - 1;
    struct bytes value = tree_at(tree, rank).value;
    tree_remove_range(tree, rank, 1);
    return value;
}

static bool undo_with_push(struct call *call, const struct object *list, enum list_end end)
{
    return call_undo_with(call, end == LIST_LEFT ? "lpush" : "rpush", list);
}

static void pop_value(struct call *call, struct object *list, enum list_end end)
{
    struct bytes value = take_value(call, list, end);
    reply_bulk(call->reply, value);
    if (undo_with_push(call, list, end)) {
        call_undo_argument(call, value);
    }
    finish_pop(list, end);
}

static void pop_array(struct call *call, struct object *list, enum list_end end, uint64_t count)
{
    struct tree *tree = object_tree(list);
    uint64_t length = tree_count(tree);
    count = count < length ? count : length;
    uint64_t first = end == LIST_LEFT ? 0 : length - count;
    tree_prefetch_range(tree, first, count);
    reply_array(call->reply, count);
    for (uint64_t i = 0; i < count; i++) {
        reply_bulk(call->reply, tree_at(tree, end == LIST_LEFT ? i : length - 1 - i).value);
    }
    if (undo_with_push(call, list, end)) {
        for (uint64_t i = count; i-- > 0;) {
            call_undo_argument(call, tree_at(tree, end == LIST_LEFT ? i : length - 1 - i).value);
        }
    }
    if (count > 0) {
        tree_remove_range(tree, first, count);
        finish_pop(list, end);
    }
}

static void pop(struct call *call, enum list_end end)
{
    bool has_count = call->argc == 3;
    int64_t count = 0;
    if (call->argc > 3) {
        call_wrong_arity(call);
        return;
    }
    if (has_count && !call_integer_between(call, 2, 0, INT64_MAX,
                                           "ERR value is out of range, must be positive", &count)) {
        return;
    }
    struct object *list = call_object(call, 1, OBJECT_LIST);
    if (list == NULL) {
        return;
    }
    if (list->type == OBJECT_NONE) {
        (has_count ? reply_null_array : reply_null)(call->reply);
    } else if (has_count) {
        pop_array(call, list, end, (uint64_t)count);
    } else {
        pop_value(call, list, end);
    }
}

static void run_lpop(struct call *call)
{
    pop(call, LIST_LEFT);
}

static void run_rpop(struct call *call)
{
    pop(call, LIST_RIGHT);
}

static void pop_or_block(struct call *call, enum list_end end)
{
    struct object *list = call_blocking_pop(call, OBJECT_LIST);
    if (list != NULL) {
        reply_array(call->reply, 2);
        reply_bulk(call->reply, list->key);
        pop_value(call, list, end);
    }
}

static void run_blpop(struct call *call)
{
    pop_or_block(call, LIST_LEFT);
}

static void run_brpop(struct call *call)
{
    pop_or_block(call, LIST_RIGHT);
}

static void run_lmpop(struct call *call)
{
    struct multi_pop found = call_multi_pop(call, OBJECT_LIST, "left", "right");
    if (found.object != NULL) {
        reply_array(call->reply, 2);
        reply_bulk(call->reply, found.object->key);
        pop_array(call, found.object, found.from_back ? LIST_RIGHT : LIST_LEFT, found.count);
    }
}

/* ---- moving ---- */

static void move(struct call *call, enum list_end from, enum list_end to)
{
    bool blocks = (call->command->flags & COMMAND_BLOCKING) != 0;
    uint64_t timeout_ms = 0;
    if (blocks && !call_timeout_ms(call, call->argc - 1, &timeout_ms)) {
        return;
    }
    struct object *source = call_was_blocked(call) ? tx_get(call->tx, call->db, call->argv[1])
                                                   : call_object(call, 1, OBJECT_LIST);
    if (source == NULL) {
        return;
    }
    if (source->type != OBJECT_LIST) {
        if (!blocks || !call_block(call, call->argv + 1, 1, timeout_ms)) {
            reply_null(call->reply);
        }
        return;
    }
    struct object *destination = call_object(call, 2, OBJECT_LIST);
    if (destination != NULL) {
        struct bytes value = take_value(call, source, from);
        push_values(destination, to, &value, 1);
        finish_pop(source, from); /* last, so that rotating a single element keeps the TTL */
        reply_bulk(call->reply, value);
    }
}

static bool parse_end(struct bytes word, enum list_end *out)
{
    *out = argument_is(word, "left") ? LIST_LEFT : LIST_RIGHT;
    return *out == LIST_LEFT || argument_is(word, "right");
}

static void run_lmove(struct call *call)
{
    enum list_end from;
    enum list_end to;
    if (parse_end(call->argv[3], &from) && parse_end(call->argv[4], &to)) {
        move(call, from, to);
    } else {
        reply_error(call->reply, ERROR_SYNTAX);
    }
}

static void run_rpoplpush(struct call *call)
{
    move(call, LIST_RIGHT, LIST_LEFT);
}

#define SIZE_LIMIT "An element is limited to 8 MB."
/* Redis 7.0 lets scripts use BLMPOP, but no other blocking list command. */
enum { CLIENT_BLOCKING = COMMAND_WRITE | COMMAND_BLOCKING | COMMAND_NO_SCRIPT };

const struct command list_end_commands[] = {
    {"blmove", run_lmove, 6, CLIENT_BLOCKING, .keys = {1, 2, 1, 0}},
    {"blmpop", run_lmpop, -5, COMMAND_WRITE | COMMAND_BLOCKING, .keys = {.count_at = 2}},
    {"blpop", run_blpop, -3, CLIENT_BLOCKING, .keys = {1, -2, 1, 0}},
    {"brpop", run_brpop, -3, CLIENT_BLOCKING, .keys = {1, -2, 1, 0}},
    {"brpoplpush", run_rpoplpush, 4, CLIENT_BLOCKING, .keys = {1, 2, 1, 0}},
    {"lmove", run_lmove, 5, COMMAND_WRITE, .keys = {1, 2, 1, 0}},
    {"lmpop", run_lmpop, -4, COMMAND_WRITE, .keys = {.count_at = 1}},
    {"lpop", run_lpop, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"lpush", run_lpush, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .difference = SIZE_LIMIT},
    {"lpushx", run_lpushx, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"rpop", run_rpop, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"rpoplpush", run_rpoplpush, 3, COMMAND_WRITE, .keys = {1, 2, 1, 0}},
    {"rpush", run_rpush, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .difference = SIZE_LIMIT},
    {"rpushx", run_rpushx, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {0},
};
