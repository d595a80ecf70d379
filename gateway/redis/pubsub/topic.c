/* Patterns are indexed by their literal prefix, the text before the first wildcard. Counting and
 * delivery compare a channel only with the patterns whose prefix it has. A subscriber needs
 * permission for that prefix, so its patterns cannot slow other channels. */
#include "gateway/redis/pubsub/topic.h"

#include "base/metrics.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/storage/layout.h"

METRIC(redis_pattern_check_count, COUNTER, "subscribed patterns that were compared with a channel")

/* ---- the index ---- */

/* Precedes an indexed item in its allocation. The index has the first link of each prefix. */
struct pattern_link {
    struct pattern_link *next;
    struct pattern_link *previous;
    struct bytes prefix;
};

/* Random, because clients choose the prefixes. */
static uint64_t empty_hash(void)
{
    static uint64_t seed;
    seed = seed != 0 ? seed : rng_seed_from_system();
    return seed;
}

static uint64_t extend_hash(uint64_t hash, uint8_t byte)
{
    hash = (hash ^ byte) * UINT64_C(0x9e3779b97f4a7c15);
    return hash ^ (hash >> 32);
}

static uint64_t hash_prefix(struct bytes prefix)
{
    uint64_t hash = empty_hash();
    for (size_t i = 0; i < prefix.size; i++) {
        hash = extend_hash(hash, prefix.data[i]);
    }
    return hash;
}

static bool has_prefix(const void *link, const void *prefix)
{
    return bytes_equal(((const struct pattern_link *)link)->prefix, *(const struct bytes *)prefix);
}

/* It goes first, so a search cannot return a pattern again that was removed and added. */
static void add_link(struct pattern_index *index, struct pattern_link *link, struct bytes pattern)
{
    link->prefix = pattern_literal_prefix(pattern);
    uint64_t hash = hash_prefix(link->prefix);
    link->next = hash_table_find(&index->prefixes, hash, has_prefix, &link->prefix);
    if (link->next != NULL) {
        link->next->previous = link;
        hash_table_remove(&index->prefixes, hash, link->next);
    }
    hash_table_add(&index->prefixes, hash, link);
    index->prefix_size_max = max_of(index->prefix_size_max, link->prefix.size);
}

/* NOLINTBEGIN(clang-analyzer-security.ArrayBound): a link precedes its topic in one allocation */
static void remove_link(struct pattern_index *index, const struct pattern_link *link)
{
    for (struct pattern_search *search = LIST_FIRST(&index->searches); search != NULL;
         search = LIST_NEXT(search, link)) {
        search->next = search->next == link ? link->next : search->next;
    }
    if (link->next != NULL) {
        link->next->previous = link->previous;
    }
    if (link->previous != NULL) {
        link->previous->next = link->next;
        return;
    }
    uint64_t hash = hash_prefix(link->prefix);
    hash_table_remove(&index->prefixes, hash, link);
    if (link->next != NULL) {
        hash_table_add(&index->prefixes, hash, link->next);
    } else if (hash_table_count(&index->prefixes) == 0) {
        hash_table_deinit(&index->prefixes);
        index->prefix_size_max = 0;
    }
}
/* NOLINTEND(clang-analyzer-security.ArrayBound) */

void pattern_search_init(struct pattern_search *search, const struct topic_table *table,
                         struct bytes channel)
{
    *search =
        (struct pattern_search){.index = table->index, .channel = channel, .hash = empty_hash()};
    LIST_INSERT_HEAD(&table->index->searches, search, link);
}

void pattern_search_deinit(struct pattern_search *search)
{
    LIST_REMOVE(search, link);
}

void *pattern_search_next(struct pattern_search *search)
{
    size_t size_max = min_of(search->channel.size, search->index->prefix_size_max);
    while (search->next == NULL && search->prefix_size <= size_max) {
        struct bytes prefix = bytes_of(search->channel.data, search->prefix_size++);
        search->next = hash_table_find(&search->index->prefixes, search->hash, has_prefix, &prefix);
        if (prefix.size < search->channel.size) {
            search->hash = extend_hash(search->hash, search->channel.data[prefix.size]);
        }
    }
    struct pattern_link *link = search->next;
    if (link == NULL) {
        return NULL;
    }
    metric_add(&redis_pattern_check_count, 1);
    search->next = link->next;
    return link + 1;
}

/* ---- tables ---- */

static bool is_indexed(const struct topic_table *table, enum topic_kind kind)
{
    return table->index != NULL && kind == TOPIC_PATTERN;
}

static void free_item(struct topic_table *table, struct topic *item)
{
    if (!is_indexed(table, item->kind)) {
        free(item);
        return;
    }
    struct pattern_link *link = (struct pattern_link *)item - 1;
    remove_link(table->index, link);
    free(link);
}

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
    size_t link_count = is_indexed(table, topic.kind);
    struct pattern_link *link =
        mem_calloc(1, link_count * sizeof(*link) + item_bytes + topic.name.size);
    struct topic *item = (struct topic *)(link + link_count);
    uint8_t *name = (uint8_t *)item + item_bytes;
    if (topic.name.size > 0) {
        memcpy(name, topic.name.data, topic.name.size);
    }
    *item = (struct topic){topic.kind, bytes_of(name, topic.name.size)};
    hash_table_add(&table->of[topic.kind], layout_hash(0, topic.name), item);
    if (link_count > 0) {
        add_link(table->index, link, item->name);
    }
    return item;
}

void topic_table_remove(struct topic_table *table, struct topic *item)
{
    hash_table_remove(&table->of[item->kind], layout_hash(0, item->name), item);
    free_item(table, item);
}

void topic_table_clear(struct topic_table *table)
{
    for (size_t kind = 0; kind < TOPIC_KINDS; kind++) {
        for (size_t i = 0; i < hash_table_count(&table->of[kind]); i++) {
            free_item(table, hash_table_at(&table->of[kind], i));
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
