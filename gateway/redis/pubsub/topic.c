#include "gateway/redis/pubsub/topic.h"

#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/storage/layout.h"

static bool has_name(const void *item, const void *name)
{
    return bytes_equal(((const struct topic *)item)->name, *(const struct bytes *)name);
}

void *topic_table_find(const struct topic_table *table, struct topic topic)
{
    return hash_table_find(&table->of[topic.kind], layout_hash(0, topic.name), has_name,
                           &topic.name);
}

void *topic_table_add(struct topic_table *table, struct topic topic, size_t item_bytes)
{
    struct topic *item = mem_calloc(1, item_bytes + topic.name.size);
    uint8_t *name = (uint8_t *)item + item_bytes;
    if (topic.name.size > 0) {
        memcpy(name, topic.name.data, topic.name.size);
    }
    *item = (struct topic){topic.kind, bytes_of(name, topic.name.size)};
    hash_table_add(&table->of[topic.kind], layout_hash(0, topic.name), item);
    return item;
}

void topic_table_remove(struct topic_table *table, struct topic *item)
{
    hash_table_remove(&table->of[item->kind], layout_hash(0, item->name), item);
    free(item);
}

void topic_table_clear(struct topic_table *table)
{
    for (size_t kind = 0; kind < TOPIC_KINDS; kind++) {
        for (size_t i = 0; i < hash_table_count(&table->of[kind]); i++) {
            free(hash_table_at(&table->of[kind], i));
        }
        hash_table_deinit(&table->of[kind]);
    }
}

size_t topic_table_count(const struct topic_table *table)
{
    size_t count = 0;
    for (size_t kind = 0; kind < TOPIC_KINDS; kind++) {
        count += hash_table_count(&table->of[kind]);
    }
    return count;
}

void topic_tally_add(struct topic_table *table, struct topic topic, int64_t delta)
{
    struct topic_tally *tally = topic_table_find(table, topic);
    if (tally == NULL) {
        tally = topic_table_add(table, topic, sizeof(*tally));
        tally->prefix_size =
            topic.kind == TOPIC_PATTERN ? pattern_literal_prefix(topic.name).size : 0;
    }
    tally->count += delta;
    if (tally->count == 0) {
        topic_table_remove(table, &tally->topic);
    }
}

int64_t topic_tally_get(const struct topic_table *table, struct topic topic)
{
    const struct topic_tally *tally = topic_table_find(table, topic);
    return tally != NULL ? tally->count : 0;
}
