/* The commands that address list elements by index or by value. A list's object_tree is the sequence
 * of its elements, from the left. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"

enum { WINDOW_ELEMENTS_MIN = 8, WINDOW_ELEMENTS_MAX = 32768, WINDOW_GROWTH = 4 };

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t magnitude(int64_t value)
{
    return value < 0 ? -(uint64_t)value : (uint64_t)value;
}

/* ---- by index ---- */

static void run_llen(struct call *call)
{
    struct object *list = call_object(call, 1, OBJECT_LIST);
    if (list != NULL) {
        reply_integer(call->reply, (int64_t)tree_count(object_tree(list)));
    }
}

/* For "COMMAND key index". As in Redis, a missing key's index is not parsed. */
static struct object *parse_index(struct call *call, struct rank_range *element)
{
    struct object *list = call_object(call, 1, OBJECT_LIST);
    int64_t index = 0;
    if (list == NULL || (list->type == OBJECT_LIST && !call_integer(call, 2, &index))) {
        return NULL;
    }
    *element = rank_range_of(index, index, tree_count(object_tree(list)));
    return list;
}

static void run_lindex(struct call *call)
{
    struct rank_range element;
    struct object *list = parse_index(call, &element);
    if (list != NULL && element.count == 0) {
        reply_null(call->reply);
    } else if (list != NULL) {
        reply_bulk(call->reply, tree_at(object_tree(list), element.first).value);
    }
}

static void run_lset(struct call *call)
{
    struct rank_range element;
    struct object *list = parse_index(call, &element);
    if (list != NULL && element.count == 0) {
        reply_error(call->reply, "ERR %s",
                    list->type == OBJECT_NONE ? "no such key" : "index out of range");
    } else if (list != NULL) {
        tree_set_value(object_tree(list), element.first, call->argv[3]);
        object_changed(list);
        notify(list, NOTIFY_LIST, "lset");
        reply_ok(call->reply);
    }
}

/* For "COMMAND key start stop". */
static struct object *parse_range(struct call *call, struct rank_range *range)
{
    int64_t start = 0;
    int64_t stop = 0;
    if (!call_integer(call, 2, &start) || !call_integer(call, 3, &stop)) {
        return NULL;
    }
    struct object *list = call_object(call, 1, OBJECT_LIST);
    if (list != NULL) {
        *range = rank_range_of(start, stop, tree_count(object_tree(list)));
    }
    return list;
}

static void run_lrange(struct call *call)
{
    struct rank_range range;
    struct object *list = parse_range(call, &range);
    if (list == NULL) {
        return;
    }
    struct tree *tree = object_tree(list);
    tree_prefetch_range(tree, range.first, range.count);
    reply_array(call->reply, range.count);
    for (uint64_t i = 0; i < range.count; i++) {
        reply_bulk(call->reply, tree_at(tree, range.first + i).value);
    }
}

static void run_ltrim(struct call *call)
{
    struct rank_range kept;
    struct object *list = parse_range(call, &kept);
    if (list == NULL) {
        return;
    }
    if (list->type == OBJECT_LIST) {
        struct tree *tree = object_tree(list);
        tree_remove_range(tree, 0, kept.first);
        tree_remove_range(tree, kept.count, tree_count(tree) - kept.count);
        object_changed(list);
        notify_removal(list, NOTIFY_LIST, "ltrim");
    }
    reply_ok(call->reply);
}

/* ---- by value ---- */

/* It prefetches in growing windows: a near match costs few pages, and a far one few round trips. */
struct search {
    struct tree *tree;
    struct bytes value;
    bool backward;
    uint64_t passed_count; /* decrement it after removing a match */
    uint64_t left_count;
    uint64_t prefetched_count;
    uint64_t window;
};

static struct search search_start(struct object *list, struct bytes value, bool backward)
{
    struct tree *tree = object_tree(list);
    return (struct search){.tree = tree,
                           .value = value,
                           .backward = backward,
                           .left_count = tree_count(tree),
                           .window = WINDOW_ELEMENTS_MIN};
}

static bool search_next(struct search *search, uint64_t *rank)
{
    uint64_t length = tree_count(search->tree);
    while (search->left_count > 0) {
        *rank = search->backward ? length - 1 - search->passed_count : search->passed_count;
        if (search->prefetched_count == 0) {
            uint64_t count = smaller(search->window, search->left_count);
            tree_prefetch_range(search->tree, search->backward ? *rank + 1 - count : *rank, count);
            search->prefetched_count = count;
            search->window = smaller(search->window * WINDOW_GROWTH, WINDOW_ELEMENTS_MAX);
        }
        search->passed_count++;
        search->left_count--;
        search->prefetched_count--;
        if (bytes_equal(tree_at(search->tree, *rank).value, search->value)) {
            return true;
        }
    }
    return false;
}

static void run_linsert(struct call *call)
{
    bool after = argument_is(call->argv[2], "after");
    if (!after && !argument_is(call->argv[2], "before")) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    struct object *list = call_object(call, 1, OBJECT_LIST);
    if (list == NULL) {
        return;
    }
    struct search search = search_start(list, call->argv[3], false);
    uint64_t rank = 0;
    if (!search_next(&search, &rank)) {
        reply_integer(call->reply, list->type == OBJECT_NONE ? 0 : -1);
        return;
    }
    tree_insert_at(search.tree, rank + after, call->argv[4]);
    reply_integer(call->reply, (int64_t)tree_count(search.tree));
    object_changed(list);
    notify(list, NOTIFY_LIST, "linsert");
}

static void run_lrem(struct call *call)
{
    int64_t count = 0;
    struct object *list = call_integer(call, 2, &count) ? call_object(call, 1, OBJECT_LIST) : NULL;
    if (list == NULL) {
        return;
    }
    struct search search = search_start(list, call->argv[3], count < 0);
    uint64_t limit = count != 0 ? magnitude(count) : UINT64_MAX;
    uint64_t removed = 0;
    for (uint64_t rank = 0; removed < limit && search_next(&search, &rank); removed++) {
        tree_remove_range(search.tree, rank, 1);
        search.passed_count--;
    }
    if (removed > 0) {
        object_changed(list);
        notify_removal(list, NOTIFY_LIST, "lrem");
    }
    reply_integer(call->reply, (int64_t)removed);
}

struct lpos_options {
    int64_t rank;
    int64_t count;  /* -1: not given; 0: all matches */
    int64_t maxlen; /* 0: no limit */
};

static bool parse_lpos_option(struct call *call, size_t at, struct lpos_options *options)
{
    struct bytes name = at + 1 < call->argc ? call->argv[at] : bytes_of_string("");
    if (argument_is(name, "count")) {
        return call_integer_between(call, at + 1, 0, INT64_MAX, "ERR COUNT can't be negative",
                                    &options->count);
    }
    if (argument_is(name, "maxlen")) {
        return call_integer_between(call, at + 1, 0, INT64_MAX, "ERR MAXLEN can't be negative",
                                    &options->maxlen);
    }
    if (!argument_is(name, "rank")) {
        reply_error(call->reply, ERROR_SYNTAX);
        return false;
    }
    if (!call_integer(call, at + 1, &options->rank)) {
        return false;
    }
    if (options->rank == 0) {
        reply_error(call->reply,
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the "
                    "second ... or use negative to start from the end of the list");
    }
    return options->rank != 0;
}

/* Searches twice, because the array's header needs the number of matches. */
static void reply_matches(struct reply *reply, struct search *search, uint64_t limit)
{
    uint64_t rank = 0;
    uint64_t count = 0;
    for (struct search ahead = *search; count < limit && search_next(&ahead, &rank);) {
        count++;
    }
    reply_array(reply, count);
    for (; count > 0 && search_next(search, &rank); count--) {
        reply_integer(reply, (int64_t)rank);
    }
}

static void run_lpos(struct call *call)
{
    struct lpos_options options = {.rank = 1, .count = -1};
    for (size_t at = 3; at < call->argc; at += 2) {
        fiber_work(FIBER_ITEM_WORK);
        if (!parse_lpos_option(call, at, &options)) {
            return;
        }
    }
    struct object *list = call_object(call, 1, OBJECT_LIST);
    if (list == NULL) {
        return;
    }
    struct search search = search_start(list, call->argv[2], options.rank < 0);
    if (options.maxlen != 0) {
        search.left_count = smaller(search.left_count, (uint64_t)options.maxlen);
    }
    uint64_t rank = 0;
    for (uint64_t skips = magnitude(options.rank) - 1; skips > 0 && search_next(&search, &rank);) {
        skips--;
    }
    if (options.count >= 0) {
        reply_matches(call->reply, &search,
                      options.count > 0 ? (uint64_t)options.count : UINT64_MAX);
    } else if (search_next(&search, &rank)) {
        reply_integer(call->reply, (int64_t)rank);
    } else {
        reply_null(call->reply);
    }
}

const struct command list_commands[] = {
    {"lindex", run_lindex, 3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"linsert", run_linsert, 5, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"llen", run_llen, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"lpos", run_lpos, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"lrange", run_lrange, 4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"lrem", run_lrem, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"lset", run_lset, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"ltrim", run_ltrim, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {0},
};
