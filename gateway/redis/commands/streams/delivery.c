#include "gateway/redis/commands/streams/delivery.h"

#include "gateway/redis/commands/popped.h"
#include "gateway/redis/commands/streams/lag.h"

#include <string.h>

void delivery_apply(struct delivery *delivery, struct stream_group *group)
{
    const struct redis_stream *stream = group->stream;
    struct rank_range entries = delivery->entries;
    tree_prefetch_range(object_tree(stream->object), entries.first, entries.count);
    delivery->time_ms = tx_now_ms(stream->tx);
    delivery->group_epoch = group->epoch;
    delivery->previous_id = group->last_id;
    delivery->previous_read_count = group->read_count;
    delivery->first_id = redis_stream_id_at(stream, entries.first);
    for (uint64_t i = 0; i < entries.count; i++) {
        struct stream_id id = redis_stream_id_at(stream, entries.first + i);
        stream_group_advance(group, id);
        if (delivery->owner != NO_CONSUMER) {
            pending_put(group, &(struct pending_entry){id, delivery->owner, delivery->time_ms, 1});
        }
    }
    delivery->last_id = group->last_id;
    stream_group_update(group);
}

/* Removes all of its pending entries, or none if one of them has changed. */
static bool remove_pending(const struct delivery *delivery, const struct stream_group *group)
{
    struct pending_cursor cursor =
        pending_between(group, delivery->owner, delivery->first_id, delivery->last_id);
    struct stream_id *ids = tx_scratch(group->stream->tx, cursor.left.count, sizeof(*ids));
    size_t count = 0;
    for (struct pending_entry entry; pending_next(&cursor, &entry);) {
        if (entry.delivery_count == 1 && entry.delivered_ms == delivery->time_ms) {
            ids[count++] = entry.id;
        }
    }
    if (count != delivery->entries.count) {
        return false;
    }
    for (size_t i = 0; i < count; i++) {
        (void)pending_remove(group, ids[i]);
    }
    return true;
}

static enum undo_result undo(const struct delivery *delivery, struct redis_stream stream,
                             struct bytes name)
{
    struct stream_group group;
    if (!stream_group_find(&stream, name, &group) || group.epoch != delivery->group_epoch) {
        return UNDO_SKIPPED;
    }
    if (stream_id_less(group.last_id, delivery->last_id) ||
        stream_id_less(delivery->last_id, group.last_id)) {
        return delivery->owner == NO_CONSUMER ? UNDO_LOST : UNDO_SKIPPED;
    }
    if (delivery->owner != NO_CONSUMER && !remove_pending(delivery, &group)) {
        return UNDO_SKIPPED;
    }
    group.last_id = delivery->previous_id;
    group.read_count = delivery->previous_read_count;
    stream_group_update(&group);
    redis_stream_wake_groups(&stream);
    redis_stream_save(&stream);
    return UNDO_DONE;
}

/* Its arguments are { key, group, struct delivery }. They never leave this process. */
static void run_undo(struct call *call)
{
    enum undo_result worst = UNDO_DONE;
    for (size_t end = call->argc; end > 1; end -= 3) {
        const struct bytes *words = call->argv + end - 3;
        struct object *object = tx_get(call->tx, call->db, words[0]);
        struct delivery delivery;
        memcpy(&delivery, words[2].data, sizeof(delivery));
        enum undo_result result =
            object->type == OBJECT_STREAM
                ? undo(&delivery, redis_stream_open(call->tx, object), words[1])
                : UNDO_SKIPPED;
        worst = result > worst ? result : worst;
    }
    call_reply_undone(call, worst);
}

void delivery_undo_if_lost(struct call *call, const struct delivery *delivery,
                           const struct stream_group *group)
{
    static const struct command command = {"xreadgroup", run_undo, -4, COMMAND_WRITE,
                                           .keys = {1, -1, 3, 0}};
    if (call_undo_with_unlisted(call, &command)) {
        call_undo_argument(call, group->stream->object->key);
        call_undo_argument(call, group->name);
        call_undo_argument(call, bytes_of(delivery, sizeof(*delivery)));
    }
}
