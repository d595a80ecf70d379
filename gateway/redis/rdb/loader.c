#include "gateway/redis/rdb/loader.h"

#include "base/assert.h"
#include "gateway/redis/commands/streams/group.h"
#include "gateway/redis/commands/strings/value.h"

struct loader {
    struct tx *tx;
    struct object *object;
    struct bulk_load members;
    struct redis_stream stream;
    struct stream_group group;
    struct stream_consumer consumer;
};

static void measure(void *context, const struct rdb_element *element)
{
    struct bulk_size *size = context;
    if (element->kind == RDB_ITEM) {
        size->count++;
        size->name_bytes += element->item.name.size;
        size->value_bytes += element->item.value.size;
        size->has_deadlines |= element->item.expire_at_ms != 0;
    }
}

bool rdb_validate(struct tx *tx, struct rdb_payload *payload, struct bulk_size *size)
{
    size_t mark = tx_scratch_mark(tx);
    *size = (struct bulk_size){0};
    payload->is_validated = rdb_payload_elements(tx, *payload, measure, size);
    tx_scratch_release(tx, mark);
    return payload->is_validated;
}

static void load_item(struct loader *loader, const struct rdb_item *item)
{
    enum object_type type = loader->object->type;
    if (type == OBJECT_STRING) {
        string_write(loader->tx, loader->object, 0, item->name);
    } else if (type == OBJECT_LIST) {
        tree_append(object_tree(loader->object), (struct tree_entry){.value = item->name});
    } else if (type == OBJECT_HASH) {
        struct member field = {item->name, item->value, .expire_at_ms = item->expire_at_ms};
        bulk_load_add(&loader->members, &field);
    } else {
        bulk_load_add(&loader->members, &(struct member){item->name, .score = item->score});
    }
}

static void load_element(void *context, const struct rdb_element *element)
{
    struct loader *loader = context;
    struct redis_stream *stream = &loader->stream;
    size_t mark = tx_scratch_mark(loader->tx);
    switch (element->kind) {
    case RDB_ITEM:
        load_item(loader, &element->item);
        break;
    case RDB_STREAM_ENTRY:
        redis_stream_append(stream, element->entry.id, element->entry.words,
                            element->entry.word_count);
        break;
    case RDB_STREAM_INFO:
        stream->last_id = element->info.last_id;
        stream->max_deleted_id = element->info.max_deleted_id;
        stream->added_count = element->info.added_count;
        break;
    case RDB_STREAM_GROUP:
        loader->group = (struct stream_group){.stream = stream,
                                              .name = element->group.name,
                                              .last_id = element->group.last_id,
                                              .read_count = element->group.read_count};
        (void)stream_group_create(&loader->group);
        break;
    case RDB_STREAM_CONSUMER:
        loader->consumer = (struct stream_consumer){element->consumer.name, NO_CONSUMER,
                                                    element->consumer.seen_at_ms};
        stream_consumer_put(&loader->group, &loader->consumer);
        break;
    case RDB_STREAM_PENDING:
        pending_put(&loader->group,
                    &(struct pending_entry){element->pending.id, loader->consumer.number,
                                            element->pending.delivered_at_ms,
                                            element->pending.delivery_count});
        break;
    }
    tx_scratch_release(loader->tx, mark);
}

void rdb_load(struct tx *tx, struct rdb_payload payload, struct bulk_size size,
              struct object *object)
{
    ASSERT(payload.is_validated);
    struct loader loader = {tx, object, .stream = {.tx = tx, .object = object}};
    bool has_members =
        object->type == OBJECT_SET || object->type == OBJECT_ZSET || object->type == OBJECT_HASH;
    if (has_members) {
        loader.members = bulk_load_begin(tx, object, size);
    }
    bool valid = rdb_payload_elements(tx, payload, load_element, &loader);
    ASSERT(valid);
    if (has_members) {
        bulk_load_end(&loader.members);
    } else if (object->type == OBJECT_STREAM) {
        redis_stream_save(&loader.stream);
    } else {
        object_changed(object);
    }
}
