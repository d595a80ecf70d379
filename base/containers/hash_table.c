/* See hash_table.h. Entries are stored densely, and those of one bucket form a chain. A link in a
 * chain is 1 + the index of an entry, or 0 at the end. There are never more entries than buckets. */
#include "base/containers/hash_table.h"

#include "base/assert.h"
#include "base/bytes.h"

enum { BUCKETS_MIN = 16 };

struct hash_table_entry {
    void *item;
    uint32_t mixed_hash;
    uint32_t next;
};

void hash_table_deinit(struct hash_table *table)
{
    ARRAY_DEINIT(&table->entries);
    free(table->buckets);
    *table = (struct hash_table){0};
}

/* The finalizer of splitmix64: every bit of the result depends on every bit of `hash`. */
static uint32_t mix(uint64_t hash)
{
    hash = (hash ^ (hash >> 30)) * UINT64_C(0xbf58476d1ce4e5b9);
    hash = (hash ^ (hash >> 27)) * UINT64_C(0x94d049bb133111eb);
    return (uint32_t)(hash ^ (hash >> 31));
}

static uint32_t *bucket_of(const struct hash_table *table, uint32_t mixed_hash)
{
    return &table->buckets[mixed_hash & (table->bucket_count - 1)];
}

static void link_entry(struct hash_table *table, size_t index)
{
    struct hash_table_entry *entry = &table->entries.items[index];
    uint32_t *bucket = bucket_of(table, entry->mixed_hash);
    entry->next = *bucket;
    *bucket = (uint32_t)index + 1;
}

static void grow(struct hash_table *table)
{
    free(table->buckets);
    table->bucket_count = table->bucket_count == 0 ? BUCKETS_MIN : 2 * table->bucket_count;
    table->buckets = mem_calloc(table->bucket_count, sizeof(*table->buckets));
    for (size_t i = 0; i < table->entries.count; i++) {
        link_entry(table, i);
    }
}

void hash_table_add(struct hash_table *table, uint64_t hash, void *item)
{
    ASSERT(item != NULL);
    ASSERT_CMP(table->entries.count, <, UINT32_MAX);
    if (table->entries.count == table->bucket_count) {
        grow(table);
    }
    ARRAY_PUSH(&table->entries, (struct hash_table_entry){.item = item, .mixed_hash = mix(hash)});
    link_entry(table, table->entries.count - 1);
}

void *hash_table_find(const struct hash_table *table, uint64_t hash, hash_table_match_fn match,
                      const void *key)
{
    uint32_t mixed_hash = mix(hash);
    uint32_t link = table->entries.count > 0 ? *bucket_of(table, mixed_hash) : 0;
    while (link != 0) {
        const struct hash_table_entry *entry = &table->entries.items[link - 1];
        if (entry->mixed_hash == mixed_hash && match(entry->item, key)) {
            return entry->item;
        }
        link = entry->next;
    }
    return NULL;
}

void hash_table_remove(struct hash_table *table, uint64_t hash, const void *item)
{
    ASSERT(table->entries.count > 0);
    struct hash_table_entry *entries = table->entries.items;
    uint32_t *link = bucket_of(table, mix(hash));
    while (*link != 0 && entries[*link - 1].item != item) {
        link = &entries[*link - 1].next;
    }
    ASSERT(*link != 0);
    uint32_t index = *link - 1;
    *link = entries[index].next;

    size_t last = --table->entries.count;
    if (index < last) {
        link = bucket_of(table, entries[last].mixed_hash);
        while (*link != last + 1) {
            link = &entries[*link - 1].next;
        }
        *link = index + 1;
        entries[index] = entries[last];
    }
}

size_t hash_table_count(const struct hash_table *table)
{
    return table->entries.count;
}

void *hash_table_at(const struct hash_table *table, size_t index)
{
    ASSERT_CMP(index, <, table->entries.count);
    return table->entries.items[index].item;
}
