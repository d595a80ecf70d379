/* Fills an empty set, sorted set or hash. It collects the trees' entries in scratch memory and sorts
 * them, which is faster than inserting each one, and leaves every page full. */
#ifndef REDIS_COMMANDS_COLLECTIONS_BULK_LOAD_H
#define REDIS_COMMANDS_COLLECTIONS_BULK_LOAD_H

#include "gateway/redis/commands/collections/members.h"

/* Of all members together. */
struct bulk_size {
    size_t count;
    size_t name_bytes;
    size_t value_bytes;
    bool has_deadlines;
};

struct bulk_entries {
    struct bulk_entry *items;
    size_t count;
    uint8_t *free_at;
    size_t free_bytes;
};

struct bulk_load {
    struct tx *tx;
    struct object *object;
    struct bulk_entries members;
    struct bulk_entries index;
};

struct bulk_load bulk_load_begin(struct tx *tx, struct object *object, struct bulk_size size);
/* Copies the member, whose name must be new. Skips a field whose deadline has passed. */
void bulk_load_add(struct bulk_load *load, const struct member *member);
/* Calls object_changed. */
void bulk_load_end(struct bulk_load *load);

#endif
