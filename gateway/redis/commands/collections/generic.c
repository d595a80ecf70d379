/* See generic.h. */
#include "gateway/redis/commands/collections/generic.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/commands/notify.h"

void members_reply(struct reply *reply, struct members members, unsigned format)
{
    for (size_t i = 0; i < members.count; i++) {
        fiber_work(FIBER_ITEM_WORK + members.items[i].name.size + members.items[i].value.size);
        if ((format & MEMBER_NESTED) != 0) {
            reply_array(reply, 2);
        }
        if ((format & MEMBER_NAME) != 0) {
            reply_bulk(reply, members.items[i].name);
        }
        if ((format & MEMBER_VALUE) != 0) {
            reply_bulk(reply, members.items[i].value);
        }
        if ((format & MEMBER_SCORE) != 0) {
            reply_double(reply, members.items[i].score);
        }
    }
}

unsigned members_reply_header(struct reply *reply, size_t count, unsigned with)
{
    if (with != 0 && reply->resp3) {
        reply_array(reply, count);
        return MEMBER_NESTED | MEMBER_NAME | with;
    }
    reply_array(reply, with != 0 ? 2 * count : count);
    return MEMBER_NAME | with;
}

void members_reply_array(struct reply *reply, struct members members, unsigned with)
{
    members_reply(reply, members, members_reply_header(reply, members.count, with));
}

void members_reply_set(struct reply *reply, struct members members)
{
    reply_set(reply, members.count);
    members_reply(reply, members, MEMBER_NAME);
}

void collection_run_count(struct call *call, enum object_type type)
{
    struct object *object = call_object(call, 1, type);
    if (object != NULL) {
        reply_integer(call->reply, (int64_t)members_live_count(call->tx, object));
    }
}

static enum notify_class class_of(enum object_type type)
{
    if (type == OBJECT_HASH) {
        return NOTIFY_HASH;
    }
    return type == OBJECT_SET ? NOTIFY_SET : NOTIFY_ZSET;
}

void collection_run_remove(struct call *call, enum object_type type)
{
    struct object *object = call_object(call, 1, type);
    if (object == NULL) {
        return;
    }
    struct members members = members_alloc(call->tx, call->argc - 2);
    for (size_t i = 0; i < members.count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        members.items[i] = (struct member){.name = call->argv[2 + i]};
    }
    uint64_t removed = members_remove(call->tx, object, members);
    if (removed > 0) {
        notify_removal(object, class_of(type), call->command->name);
    }
    reply_integer(call->reply, (int64_t)removed);
}

void collection_run_lookup(struct call *call, enum object_type type, unsigned part)
{
    struct object *object = call_object(call, 1, type);
    if (object == NULL) {
        return;
    }
    const struct bytes *keys = call_member_keys(call, object, 2, 1);
    if (call->command->arity < 0) {
        reply_array(call->reply, call->argc - 2);
    }
    for (size_t i = 0; i < call->argc - 2; i++) {
        struct member member;
        bool found = member_find(call->tx, object, keys[i], &member);
        if (part == 0) {
            reply_integer(call->reply, found);
        } else if (found) {
            members_reply(call->reply, (struct members){&member, 1}, part);
        } else {
            reply_null(call->reply);
        }
    }
}

void collection_store(struct call *call, enum object_type type, struct members members)
{
    collection_store_at(call, 1, type, members, call->command->name);
}

void collection_store_at(struct call *call, size_t index, enum object_type type,
                         struct members members, const char *event)
{
    struct object *object = tx_get(call->tx, call->db, call->argv[index]);
    /* Storing nothing in a missing key is no change for WATCH. */
    if (members.count > 0 || object->type != OBJECT_NONE) {
        object_reset(object, type);
        const struct bytes *keys = members_keys(call->tx, object, members);
        for (size_t i = 0; i < members.count; i++) {
            if (type == OBJECT_ZSET) {
                zset_put(call->tx, object, keys[i], &members.items[i]);
            } else {
                tree_put(object_tree(object), keys[i], BYTES_EMPTY);
            }
        }
        object_changed(object);
        notify_or_del(object, class_of(type), event);
    }
    reply_integer(call->reply, (int64_t)members.count);
}

struct object *collection_parse_pop(struct call *call, enum object_type type, uint64_t *count)
{
    if (call->argc > 3) {
        reply_error(call->reply, ERROR_SYNTAX);
        return NULL;
    }
    int64_t value = 1;
    if (call->argc == 3 &&
        !call_integer_between(call, 2, 0, INT64_MAX, "ERR value is out of range, must be positive",
                              &value)) {
        return NULL;
    }
    *count = (uint64_t)value;
    return call_object(call, 1, type);
}
