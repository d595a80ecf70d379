#include "gateway/redis/export/library_names.h"

#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/script/functions/catalog.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/layout.h"

#include <stdio.h>
#include <stdlib.h>

enum { OVERHEAD_BYTES = 64 }; /* of an entry, in the allocator and the table */

struct origin {
    struct script_id code;
    char catalog[SCOPE_PRIVATE_KEY_BYTES + 1];
};

struct entry {
    struct origin origin;
    size_t size;
    uint8_t name[];
};

static bool has_name(const void *item, const void *name)
{
    const struct entry *entry = item;
    return bytes_equal(bytes_of(entry->name, entry->size), *(const struct bytes *)name);
}

/* Returns where the name was first seen. */
static const struct origin *add_name(struct tx *tx, struct library_names *names,
                                     struct hash_table *table, struct bytes name,
                                     const struct origin *origin)
{
    fiber_work(FIBER_ITEM_WORK + name.size);
    struct entry *entry = hash_table_find(table, layout_hash(0, name), has_name, &name);
    if (entry == NULL) {
        size_t size = sizeof(*entry) + name.size;
        if (!accounting_set(&names->charge, names->charge.amount + size + OVERHEAD_BYTES)) {
            tx_abort(tx, ERROR_NO_MEMORY);
        }
        entry = mem_calloc(1, size);
        *entry = (struct entry){.origin = *origin, .size = name.size};
        memcpy(entry->name, name.data, name.size);
        hash_table_add(table, layout_hash(0, name), entry);
    }
    return &entry->origin;
}

static bool is_taken(const struct hash_table *table, struct bytes name, const struct origin *origin)
{
    fiber_work(FIBER_ITEM_WORK + name.size);
    const struct entry *entry = hash_table_find(table, layout_hash(0, name), has_name, &name);
    return entry != NULL && strcmp(entry->origin.code.hex, origin->code.hex) != 0;
}

enum library_claim library_names_add(struct tx *tx, struct library_names *names,
                                     const struct library *library, struct bytes code)
{
    struct origin origin = {.code = script_id_of(code)}; /* a user can forge the stored ID */
    (void)snprintf(origin.catalog, sizeof(origin.catalog), "%.*s",
                   ARGUMENT_TEXT(library->catalog->key));
    bool conflicts = is_taken(&names->libraries, library->name, &origin);
    for (const struct function *at = library->functions; at != NULL && !conflicts; at = at->next) {
        conflicts = is_taken(&names->functions, catalog_lowercase(tx, at->name), &origin);
    }
    if (conflicts) {
        return LIBRARY_CONFLICT;
    }
    const struct origin *first = add_name(tx, names, &names->libraries, library->name, &origin);
    for (const struct function *at = library->functions; at != NULL; at = at->next) {
        add_name(tx, names, &names->functions, catalog_lowercase(tx, at->name), &origin);
    }
    return strcmp(first->catalog, origin.catalog) == 0 ? LIBRARY_CLAIMED : LIBRARY_DUPLICATE;
}

static void free_table(struct hash_table *table)
{
    for (size_t i = 0; i < hash_table_count(table); i++) {
        fiber_work(FIBER_ITEM_WORK);
        free(hash_table_at(table, i));
    }
    hash_table_deinit(table);
}

void library_names_deinit(struct library_names *names)
{
    free_table(&names->libraries);
    free_table(&names->functions);
    charge_release(&names->charge);
}
