/* A counted, copy-on-write B+tree. It holds every collection, and the chunks of a large string.
 *
 * The root is encoded into the key's head row, so a small tree has no pages. Other nodes are
 * immutable pages: a change stores new pages and releases the ones that they replace. The head
 * row's version therefore covers the whole tree, and pages can be cached without validation.
 * With tree_allow_edits, a small change only adds a few bytes to the root (tree/delta.c).
 *
 * A tree is either sorted by unique keys (bytes_compare), or a sequence whose keys are all empty.
 * An entry's rank is its position, from 0. Operations on one entry cost O(log n).
 *
 * All memory comes from the pager and is freed with it. Arguments are copied. Returned views stay
 * valid until then, even if the tree changes. Any function may suspend or abort in the pager. */
#ifndef REDIS_STORAGE_TREE_H
#define REDIS_STORAGE_TREE_H

#include "base/bytes.h"

enum {
    TREE_ENTRY_BYTES_MAX = 8 * 1000 * 1000, /* key plus value; its page must fit into a row */
    TREE_ROOT_BYTES_MAX = 16 * 1024,        /* what tree_save appends at most */
};

struct page_id {
    uint64_t commit; /* random; shared by the pages that one commit writes */
    uint32_t number; /* from 1 */
};

enum tree_failure { TREE_CORRUPT, TREE_ENTRY_TOO_LARGE };

struct tree_pager {
    void *(*alloc)(void *context, size_t size); /* aligned, not zeroed */
    /* Reads the pages in parallel. */
    void (*load)(void *context, const struct page_id *ids, size_t count, struct bytes *pages);
    /* Only tree_save calls it. `page` lives as long as the tree, and is not copied. */
    struct page_id (*store)(void *context, struct bytes page);
    /* The tree no longer uses this page. `with_descendants`: nor the pages below it, which the tree
     * has not loaded and will not release one by one. */
    void (*release)(void *context, struct page_id id, bool with_descendants);
    void (*fail)(void *context, enum tree_failure failure); /* does not return */
};

struct tree;
struct tree_entry {
    struct bytes key;
    struct bytes value;
};

/* `root` is a result of tree_save and must outlive the tree. If it is empty, so is the tree. */
struct tree *tree_open(const struct tree_pager *pager, void *context, struct bytes root);
/* Lets changes use a format in which a removal frees space later. */
void tree_allow_edits(struct tree *tree);
/* Stores the changed pages, and returns the root: empty for an empty tree. Call it once, last. */
struct bytes tree_save(struct tree *tree);

uint64_t tree_count(const struct tree *tree);
/* The same without opening the tree. For a corrupt root, the result is arbitrary. */
uint64_t tree_root_count(struct bytes root);
/* rank < count. Visiting neighboring ranks in either direction costs O(1) each. */
struct tree_entry tree_at(struct tree *tree, uint64_t rank);
void tree_set_value(struct tree *tree, uint64_t rank, struct bytes value);
/* Loads O(log n) pages for any count, and none to remove all entries. */
void tree_remove_range(struct tree *tree, uint64_t rank, uint64_t count);

/* For sequences. rank <= count. */
void tree_insert_at(struct tree *tree, uint64_t rank, struct bytes value);

/* For sorted trees. */
uint64_t tree_lower_bound(struct tree *tree, struct bytes key); /* the number of smaller keys */
bool tree_get(struct tree *tree, struct bytes key, struct bytes *value); /* value may be NULL */
bool tree_put(struct tree *tree, struct bytes key, struct bytes value);  /* true: a new key */
bool tree_remove(struct tree *tree, struct bytes key);                   /* true: it existed */

/* Optimizations: these load the entries' pages with one round trip for each level of the tree. */
void tree_prefetch_range(struct tree *tree, uint64_t rank, uint64_t count);
void tree_prefetch_ranks(struct tree *tree, const uint64_t *ranks, size_t count);
void tree_prefetch_keys(struct tree *tree, const struct bytes *keys, size_t count);
/* The number of entries from `rank` that are in at most this many leaves; 0 only at the end. It lets a
 * reader bound its memory without knowing the sizes of the entries. */
uint64_t tree_span(struct tree *tree, uint64_t rank, uint32_t leaf_count);

struct tree_record {
    const uint8_t *data; /* the key, followed by the value */
    uint32_t key_size;
    uint32_t value_size;
};

static inline struct bytes tree_record_key(const struct tree_record *record)
{
    return bytes_of(record->data, record->key_size);
}

/* Gives an empty tree these entries, which are in order. Their data is not copied, and must live as long
 * as the pager's memory. */
void tree_fill(struct tree *tree, const struct tree_record *records, size_t count);
/* Copies all entries into an empty tree. */
void tree_copy(struct tree *to, struct tree *from);
bool tree_has_pages(const struct tree *tree);
/* Visits every page of an unchanged tree, without loading the leaves. Call it last. */
void tree_visit_pages(struct tree *tree, void (*visit)(void *context, struct page_id id),
                      void *context);

#endif
