/* HSCAN, SSCAN and ZSCAN. The cursor is the next position (members.h) to visit, so a scan
 * returns a member that exists throughout exactly once, and can continue on another gateway. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/commands/pattern.h"

#include <stdio.h>

/* Redis's default limits for its compact encodings. */
enum { COMPACT_MEMBERS_MAX = 128, COMPACT_BYTES_MAX = 64 };

/* Redis ignores COUNT for a compact collection, and applications rely on that. */
static bool is_compact(struct tx *tx, struct object *object)
{
    uint64_t count = members_count(object);
    if (count > (object->type == OBJECT_ZSET ? COMPACT_MEMBERS_MAX : MEMBERS_ORDERED_MAX)) {
        return false;
    }
    bool needs_integers = object->type == OBJECT_SET && count > COMPACT_MEMBERS_MAX;
    /* There is no prefetch, because the members may be huge. */
    for (uint64_t rank = 0; rank < count; rank++) {
        struct member member = member_at(tx, object, rank);
        int64_t number = 0;
        if (member.name.size > COMPACT_BYTES_MAX || member.value.size > COMPACT_BYTES_MAX ||
            (needs_integers && !text_to_integer(member.name, &number))) {
            return false;
        }
    }
    return true;
}

static struct members next_members(struct tx *tx, struct object *object, uint64_t count,
                                   uint64_t *cursor)
{
    if (*cursor == 0 && is_compact(tx, object)) {
        return members_all(tx, object);
    }
    uint64_t first = members_before_position(object, *cursor);
    uint64_t end = members_count(object);
    *cursor = 0;
    if (count < end - first) {
        /* A cursor cannot separate members with the same position, so they stay together. */
        tree_prefetch_range(object_tree(object), first, count + 1);
        *cursor = member_position(member_at(tx, object, first + count - 1).name) + 1;
        end = members_before_position(object, *cursor);
        if (end < first + count) {
            members_corrupt(tx);
        }
    }
    return members_in_range(tx, object, (struct rank_range){first, end - first});
}

static void reply_page(struct call *call, enum object_type type, uint64_t cursor,
                       struct members members)
{
    reply_array(call->reply, 2);
    reply_bulk(call->reply, text_of_integer(call->tx, (int64_t)cursor));
    reply_array(call->reply, type == OBJECT_SET ? members.count : 2 * members.count);
    for (size_t i = 0; i < members.count; i++) {
        fiber_work(FIBER_ITEM_WORK + members.items[i].name.size + members.items[i].value.size);
        reply_bulk(call->reply, members.items[i].name);
        if (type == OBJECT_HASH) {
            reply_bulk(call->reply, members.items[i].value);
        } else if (type == OBJECT_ZSET) {
            char score[32]; /* a string even in RESP3 */
            (void)snprintf(score, sizeof(score), "%.17g", members.items[i].score);
            reply_text(call->reply, score);
        }
    }
}

void collection_run_scan(struct call *call, enum object_type type)
{
    uint64_t cursor = 0;
    struct object *object = call_scan_cursor(call, 2, &cursor) ? call_object(call, 1, type) : NULL;
    if (object == NULL) {
        return;
    }
    if (object->type == OBJECT_NONE) {
        reply_page(call, type, 0, (struct members){0});
        return;
    }
    struct scan_arguments options;
    if (!call_scan_arguments(call, 3, false, &options)) {
        return;
    }
    struct members members = next_members(call->tx, object, options.count, &cursor);
    struct members matches = {members.items, 0};
    bool match_all = argument_is(options.pattern, "*");
    for (size_t i = 0; i < members.count; i++) {
        if (match_all || pattern_matches(options.pattern, members.items[i].name)) {
            matches.items[matches.count++] = members.items[i];
        }
    }
    reply_page(call, type, cursor, matches);
}
