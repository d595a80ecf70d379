#include "gateway/redis/import/key_set.h"

#include <stdlib.h>
#include <string.h>

enum { KEY_OVERHEAD_BYTES = 64 };

static bool is_same_key(const void *item, const void *key)
{
    return bytes_equal(((const struct key_entry *)item)->key, *(const struct bytes *)key);
}

struct key_entry *key_set_find(const struct key_set *set, uint32_t db, struct bytes key)
{
    return hash_table_find(&set->tables[db], layout_hash(db, key), is_same_key, &key);
}

struct key_entry *key_set_add(struct key_set *set, uint32_t db, struct bytes key)
{
    struct key_entry *entry = key_set_find(set, db, key);
    if (entry == NULL) {
        entry = mem_calloc(1, sizeof(*entry) + key.size);
        entry->key = bytes_of(memcpy(entry + 1, key.data, key.size), key.size);
        hash_table_add(&set->tables[db], layout_hash(db, key), entry);
        set->count++;
        set->size += key.size + KEY_OVERHEAD_BYTES;
    }
    return entry;
}

void key_set_remove(struct key_set *set, uint32_t db, struct key_entry *entry)
{
    hash_table_remove(&set->tables[db], layout_hash(db, entry->key), entry);
    set->count--;
    set->size -= entry->key.size + KEY_OVERHEAD_BYTES;
    free(entry);
}

void key_set_clear(struct key_set *set)
{
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        for (size_t i = 0; i < hash_table_count(&set->tables[db]); i++) {
            free(hash_table_at(&set->tables[db], i));
        }
        hash_table_deinit(&set->tables[db]);
    }
    set->count = 0;
    set->size = 0;
}
