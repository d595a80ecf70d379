/* SORT and SORT_RO. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/merge_sort.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/strings/value.h"
#include "gateway/redis/storage/layout.h"

#include <errno.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

/* The argument of BY or GET: "#", or PREFIX "*" SUFFIX ["->" FIELD]. */
struct sort_pattern {
    bool is_element;
    bool has_star;
    struct bytes prefix;
    struct bytes suffix;
    struct bytes field;
};

struct sort_value {
    bool exists;
    struct bytes bytes;
};

struct sort_item {
    struct bytes element;
    struct sort_value weight;
    double score;
};

struct sort {
    struct sort_pattern by;
    struct sort_pattern *gets;
    size_t get_count;
    bool unsorted;
    bool alpha;
    bool descending;
    int64_t offset;
    int64_t limit;      /* negative: none */
    size_t store_index; /* 0: reply with the result */

    struct sort_item *items;
    size_t count;
};

static struct sort_pattern pattern_of(struct bytes text)
{
    const uint8_t *star = text.size > 0 ? memchr(text.data, '*', text.size) : NULL;
    struct sort_pattern pattern = {.is_element = argument_is(text, "#"), .has_star = star != NULL};
    if (star == NULL) {
        return pattern;
    }
    const uint8_t *end = text.data + text.size;
    const uint8_t *arrow = memmem(star, (size_t)(end - star), "->", 2);
    if (arrow != NULL && arrow + 2 < end) {
        pattern.field = bytes_of(arrow + 2, (size_t)(end - arrow - 2));
        end = arrow;
    }
    pattern.prefix = bytes_of(text.data, (size_t)(star - text.data));
    pattern.suffix = bytes_of(star + 1, (size_t)(end - star - 1));
    return pattern;
}

/* False: the pattern names no key, or one that is too long to exist. */
static bool substitute(const struct sort_pattern *pattern, struct bytes element,
                       uint8_t memory[LAYOUT_KEY_BYTES_MAX], struct bytes *key)
{
    const struct bytes parts[] = {pattern->prefix, element, pattern->suffix};
    *key = bytes_of(memory, 0);
    for (size_t i = 0; i < sizeof(parts) / sizeof(parts[0]); i++) {
        if (!pattern->has_star || parts[i].size > LAYOUT_KEY_BYTES_MAX - key->size) {
            return false;
        }
        if (parts[i].size > 0) {
            memcpy(memory + key->size, parts[i].data, parts[i].size);
        }
        key->size += parts[i].size;
    }
    return layout_key_fits(*key);
}

static void prefetch(struct call *call, const struct sort *sort, const struct sort_pattern *pattern)
{
    uint8_t memory[LAYOUT_KEY_BYTES_MAX];
    struct bytes key;
    for (size_t i = 0; i < sort->count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (substitute(pattern, sort->items[i].element, memory, &key)) {
            tx_prefetch(call->tx, call->db, key);
        }
    }
}

static struct sort_value look_up(struct call *call, const struct sort_pattern *pattern,
                                 struct bytes element)
{
    uint8_t memory[LAYOUT_KEY_BYTES_MAX];
    struct bytes key;
    struct bytes value;
    fiber_work(FIBER_ITEM_WORK);
    if (pattern->is_element) {
        return (struct sort_value){true, element};
    }
    if (!substitute(pattern, element, memory, &key)) {
        return (struct sort_value){0};
    }
    struct object *object = tx_get(call->tx, call->db, key);
    if (pattern->field.size == 0 && object->type == OBJECT_STRING) {
        return (struct sort_value){true, string_view(call->tx, object)};
    }
    if (pattern->field.size > 0 && object->type == OBJECT_HASH &&
        hash_field_get(call->tx, object, pattern->field, &value)) {
        return (struct sort_value){true, value};
    }
    return (struct sort_value){0};
}

static bool parse_options(struct call *call, struct sort *sort)
{
    bool may_store = (call->command->flags & COMMAND_WRITE) != 0;
    sort->gets = tx_scratch(call->tx, call->argc / 2, sizeof(*sort->gets));
    for (size_t i = 2; i < call->argc; i++) {
        struct bytes word = call->argv[i];
        fiber_work(FIBER_ITEM_WORK + word.size);
        size_t left = call->argc - i - 1;
        if (argument_is(word, "asc") || argument_is(word, "desc")) {
            sort->descending = argument_is(word, "desc");
        } else if (argument_is(word, "alpha")) {
            sort->alpha = true;
        } else if (left >= 2 && argument_is(word, "limit")) {
            if (!call_integer(call, i + 1, &sort->offset) ||
                !call_integer(call, i + 2, &sort->limit)) {
                return false;
            }
            i += 2;
        } else if (left >= 1 && may_store && argument_is(word, "store")) {
            sort->store_index = ++i;
        } else if (left >= 1 && argument_is(word, "by")) {
            sort->by = pattern_of(call->argv[++i]);
            sort->unsorted |= !sort->by.has_star;
        } else if (left >= 1 && argument_is(word, "get")) {
            sort->gets[sort->get_count++] = pattern_of(call->argv[++i]);
        } else {
            reply_error(call->reply, ERROR_SYNTAX);
            return false;
        }
    }
    if (sort->get_count == 0) {
        sort->gets[sort->get_count++] = (struct sort_pattern){.is_element = true};
    }
    return true;
}

/* A set has no ranks, so `range` must cover all of it. */
static void load_items(struct tx *tx, struct sort *sort, struct object *source,
                       struct rank_range range)
{
    struct tree *tree = object_tree(source);
    bool reversed = sort->unsorted && sort->descending && source->type != OBJECT_SET;
    if (reversed) {
        range.first = tree_count(tree) - range.first - range.count;
    }
    sort->count = range.count;
    sort->items = tx_scratch(tx, sort->count, sizeof(*sort->items));
    const struct member *members = NULL;
    if (source->type == OBJECT_SET) {
        members = members_all(tx, source).items;
    } else if (source->type == OBJECT_ZSET) {
        members = zset_range(tx, source, range, false).items;
    } else {
        tree_prefetch_range(tree, range.first, range.count);
    }
    for (size_t i = 0; i < sort->count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        sort->items[reversed ? sort->count - 1 - i : i] = (struct sort_item){
            .element = members != NULL ? members[i].name : tree_at(tree, range.first + i).value};
    }
}

/* Unlike text_to_double, it accepts an empty string and leading spaces. */
static bool parse_score(struct tx *tx, struct bytes text, double *score)
{
    if (text.size == 0) {
        *score = 0;
        return true;
    }
    fiber_work(text.size);
    size_t mark = tx_scratch_mark(tx);
    char *copy = memcpy(tx_scratch(tx, text.size + 1, 1), text.data, text.size);
    char *end = NULL;
    copy[text.size] = '\0';
    errno = 0;
    *score = strtod(copy, &end);
    bool valid = *end == '\0' && errno != ERANGE && !isnan(*score);
    tx_scratch_release(tx, mark);
    return valid;
}

/* With ALPHA, all scores are 0. Otherwise the weights have been replaced with the elements. */
static int compare_ascending(const void *first, const void *second)
{
    const struct sort_item *a = first;
    const struct sort_item *b = second;
    if (a->score != b->score) {
        return a->score < b->score ? -1 : 1;
    }
    fiber_work(a->weight.bytes.size);
    return a->weight.exists != b->weight.exists ? a->weight.exists - b->weight.exists
                                                : bytes_compare(a->weight.bytes, b->weight.bytes);
}

static int compare_descending(const void *a, const void *b)
{
    return compare_ascending(b, a);
}

static bool sort_items(struct call *call, struct sort *sort)
{
    prefetch(call, sort, &sort->by);
    for (struct sort_item *item = sort->items; item < sort->items + sort->count; item++) {
        item->weight = look_up(call, &sort->by, item->element);
        if (!sort->alpha && !parse_score(call->tx, item->weight.bytes, &item->score)) {
            reply_error(call->reply, "ERR One or more scores can't be converted into double");
            return false;
        }
        if (!sort->alpha) {
            item->weight = (struct sort_value){true, item->element};
        }
    }
    merge_sort(call->tx, sort->items, sort->count, sizeof(*sort->items),
               sort->descending ? compare_descending : compare_ascending);
    return true;
}

static struct rank_range limit_range(const struct sort *sort, uint64_t length)
{
    uint64_t skipped = sort->offset > 0 ? (uint64_t)sort->offset : 0;
    skipped = skipped < length ? skipped : length;
    struct rank_range range = {skipped, length - skipped};
    if (sort->limit >= 0 && (uint64_t)sort->limit < range.count) {
        range.count = (uint64_t)sort->limit;
    }
    return range;
}

static void store_values(struct object *target, const struct sort_value *values, size_t count)
{
    if (count == 0 && target->type == OBJECT_NONE) {
        return;
    }
    object_reset(target, OBJECT_LIST);
    for (size_t i = 0; i < count; i++) {
        tree_insert_at(object_tree(target), i, values[i].bytes);
    }
    object_changed(target);
    notify_or_del(target, NOTIFY_LIST, "sortstore");
}

/* All values are read first, because a pattern may name the key of STORE. */
static void output(struct call *call, const struct sort *sort)
{
    struct sort_value *values =
        tx_scratch(call->tx, sort->count, sort->get_count * sizeof(*values));
    size_t count = 0;
    for (size_t get = 0; get < sort->get_count; get++) {
        prefetch(call, sort, &sort->gets[get]);
    }
    for (size_t i = 0; i < sort->count; i++) {
        for (size_t get = 0; get < sort->get_count; get++) {
            values[count++] = look_up(call, &sort->gets[get], sort->items[i].element);
        }
    }
    if (sort->store_index != 0) {
        store_values(tx_get(call->tx, call->db, call->argv[sort->store_index]), values, count);
        reply_integer(call->reply, (int64_t)count);
        return;
    }
    reply_array(call->reply, count);
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK + values[i].bytes.size);
        if (values[i].exists) {
            reply_bulk(call->reply, values[i].bytes);
        } else {
            reply_null(call->reply);
        }
    }
}

static void run_sort(struct call *call)
{
    struct sort sort = {.by.is_element = true, .limit = -1};
    if (!parse_options(call, &sort)) {
        return;
    }
    struct object *source = tx_get(call->tx, call->db, call->argv[1]);
    if (source->type != OBJECT_NONE && source->type != OBJECT_LIST && source->type != OBJECT_SET &&
        source->type != OBJECT_ZSET) {
        reply_error(call->reply, ERROR_WRONG_TYPE);
        return;
    }
    if ((call->command->flags & COMMAND_WRITE) != 0) {
        notify_if_missing(source);
    }
    if (sort.unsorted && source->type == OBJECT_SET && (sort.store_index != 0 || call->nested)) {
        /* A set has no order, but Redis guarantees one to scripts and in stored results. */
        sort.by = (struct sort_pattern){.is_element = true};
        sort.unsorted = false;
        sort.alpha = true;
    }
    uint64_t length = tree_count(object_tree(source));
    struct rank_range wanted = limit_range(&sort, length);
    if (sort.unsorted && source->type != OBJECT_SET) {
        load_items(call->tx, &sort, source, wanted);
        output(call, &sort);
        return;
    }
    load_items(call->tx, &sort, source, (struct rank_range){0, length});
    if (sort.unsorted || sort_items(call, &sort)) {
        sort.items += wanted.first;
        sort.count = wanted.count;
        output(call, &sort);
    }
}

static struct key_spec find_sort_keys(size_t argc, const struct bytes *argv)
{
    struct key_spec keys = {1, 1, 1, 0};
    for (size_t i = 2; i + 1 < argc; i++) {
        if (argument_is(argv[i], "store")) {
            keys.last = (int)++i;
            keys.step = keys.last - keys.first;
        } else if (argument_is(argv[i], "by") || argument_is(argv[i], "get")) {
            i++;
        }
    }
    return keys;
}

const struct command sort_commands[] = {
    {"sort", run_sort, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .find_keys = find_sort_keys,
     .difference = "ALPHA compares bytes, as Redis does in the C locale. In MULTI, `BY nosort` "
                   "returns a set in alphabetical order."},
    {"sort_ro", run_sort, -2, COMMAND_READONLY, .keys = {1, 1, 1, 0}, .difference = "See SORT."},
    {0},
};
