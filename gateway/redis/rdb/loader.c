#include "gateway/redis/rdb/loader.h"

#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/commands/streams/group.h"
#include "gateway/redis/commands/strings/value.h"

/* Of its views, only the own name of a group or a consumer is valid. */
struct rdb_kept_element {
    struct rdb_kept_element *next;
    struct rdb_element element;
};

static void stage_item(struct rdb_value *value, const struct rdb_item *item)
{
    if (value->type == OBJECT_STRING) {
        value->string = item->name;
    } else if (value->type == OBJECT_LIST) {
        staging_copy(staging_add(&value->tree, 0, item->name.size), item->name);
    } else if (value->type == OBJECT_SET) {
        member_stage(&value->tree, item->name, 0);
    } else if (value->type == OBJECT_ZSET) {
        zset_stage(&value->tree, &value->index, item->name, item->score);
    } else {
        hash_stage(&value->tree, &value->index,
                   (struct member){item->name, item->value, .expire_at_ms = item->expire_at_ms});
    }
}

static void keep(struct rdb_value *value, struct rdb_element element)
{
    struct tx *tx = value->tree.tx;
    if (element.kind == RDB_STREAM_GROUP) {
        element.group.name = tx_copy(tx, element.group.name);
    } else if (element.kind == RDB_STREAM_CONSUMER) {
        element.consumer.name = tx_copy(tx, element.consumer.name);
    }
    struct rdb_kept_element *kept = tx_alloc(tx, sizeof(*kept));
    *kept = (struct rdb_kept_element){.element = element};
    *(value->last_kept != NULL ? &value->last_kept->next : &value->first_kept) = kept;
    value->last_kept = kept;
}

static void stage_element(void *context, const struct rdb_element *element)
{
    struct rdb_value *value = context;
    if (element->kind == RDB_ITEM) {
        stage_item(value, &element->item);
    } else if (element->kind == RDB_STREAM_ENTRY) {
        redis_stream_stage(&value->tree, element->entry.id, element->entry.words,
                           element->entry.word_count);
    } else {
        keep(value, *element);
    }
}

bool rdb_value_decode(struct tx *tx, struct rdb_payload payload, struct rdb_value *out)
{
    enum object_type type = rdb_payload_type(payload);
    bool sorts = type == OBJECT_SET || type == OBJECT_ZSET || type == OBJECT_HASH;
    *out = (struct rdb_value){.type = type, .tree.tx = tx, .index.tx = tx};
    payload.skips_duplicate_check = sorts;
    return rdb_payload_elements(tx, payload, stage_element, out) &&
           (!sorts || (staging_sort(&out->tree) && staging_sort(&out->index)));
}

static void finish_stream(struct tx *tx, const struct rdb_kept_element *kept, struct object *object)
{
    struct redis_stream stream = {.tx = tx,
                                  .object = object,
                                  .last_id = kept->element.info.last_id,
                                  .max_deleted_id = kept->element.info.max_deleted_id,
                                  .added_count = kept->element.info.added_count};
    struct stream_group group = {.stream = &stream};
    struct stream_consumer consumer = {0};
    size_t mark = tx_scratch_mark(tx);
    for (kept = kept->next; kept != NULL; kept = kept->next) {
        const struct rdb_element *element = &kept->element;
        if (element->kind == RDB_STREAM_GROUP) {
            group.name = element->group.name;
            group.last_id = element->group.last_id;
            group.read_count = element->group.read_count;
            (void)stream_group_create(&group);
        } else if (element->kind == RDB_STREAM_CONSUMER) {
            consumer = (struct stream_consumer){.name = element->consumer.name,
                                                .seen_ms = element->consumer.seen_at_ms};
            stream_consumer_put(&group, &consumer);
        } else {
            pending_put(&group, &(struct pending_entry){element->pending.id, consumer.number,
                                                        element->pending.delivered_at_ms,
                                                        element->pending.delivery_count});
        }
        tx_scratch_release(tx, mark);
    }
    redis_stream_save(&stream);
}

void rdb_value_store(struct tx *tx, const struct rdb_value *value, struct object *object)
{
    if (value->type == OBJECT_STRING) {
        string_write(tx, object, 0, value->string);
        return;
    }
    tree_fill(object_tree(object), value->tree.records, value->tree.count);
    tree_fill(object_index(object), value->index.records, value->index.count);
    if (value->type == OBJECT_STREAM) {
        finish_stream(tx, value->first_kept, object);
    } else if (value->type == OBJECT_HASH) {
        hash_finish_load(tx, object);
    } else {
        object_changed(object);
    }
}
