/* Merges sorted runs by key, for external sorts. Equal keys come in the order of their runs' ranks.
 * The caller reads the runs, whatever their format. Not thread-safe. */
#ifndef BASE_KEY_MERGE_H
#define BASE_KEY_MERGE_H

#include "base/bytes.h"
#include "base/containers/heap.h"

/* The first member of the caller's cursor. */
struct key_cursor {
    struct bytes key;
    size_t rank;
};

struct key_merge {
    struct heap heap;
};

void key_merge_init(struct key_merge *merge);
void key_merge_deinit(struct key_merge *merge); /* also of a zeroed one */
/* Borrows a cursor that is at its first key. */
void key_merge_add(struct key_merge *merge, struct key_cursor *cursor);
/* The caller's cursor with the smallest key, or NULL when all runs have ended. */
void *key_merge_first(const struct key_merge *merge);
/* Call it after moving that cursor to its next key, or to the end of its run. */
void key_merge_advanced(struct key_merge *merge, bool has_key);

#endif
