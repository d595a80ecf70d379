/* A set of keys of all databases. Zeroed, it is empty. */
#ifndef REDIS_IMPORT_KEY_SET_H
#define REDIS_IMPORT_KEY_SET_H

#include "base/containers/hash_table.h"
#include "gateway/redis/storage/layout.h"

struct key_entry {
    struct bytes key; /* first, so that a table also serves as one of struct bytes */
    /* For the set's owner; zero in a new entry. */
    const char *difference;
    bool is_written;
    uint64_t offset;
};

struct key_set {
    struct hash_table tables[LAYOUT_DATABASES]; /* of struct key_entry */
    size_t count;
    size_t size; /* of its memory, roughly */
};

/* An entry is valid until it is removed. */
struct key_entry *key_set_find(const struct key_set *set, uint32_t db, struct bytes key);
struct key_entry *key_set_add(struct key_set *set, uint32_t db, struct bytes key); /* or finds */
void key_set_remove(struct key_set *set, uint32_t db, struct key_entry *entry);
void key_set_clear(struct key_set *set); /* frees all memory */

#endif
