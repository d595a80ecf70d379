/* The nodes of a tree in memory. node.c describes how they are stored.
 *
 * Invariants between operations:
 * 1. All leaves have height 0, and only the root can be empty.
 * 2. A node weighs at most NODE_WEIGHT_MAX, except for a leaf with one entry. The weight is an upper
 *    bound of the slots' encoded size. Edits can make a leaf heavier, until it is rewritten.
 * 3. A node has a page ID only if it is unchanged, as are all nodes below it. The root has none.
 *    An edit (delta.c) does not count as a change.
 * 4. In a branch, a slot's key is a separator: it is above the keys of the earlier children, and not
 *    above those of its own child. The first slot's key is empty.
 * 5. As an exception, a separator of SEPARATOR_BYTES_MAX may be truncated, so keys that start with it
 *    can be on both sides. They are compared with the child's first key instead.
 * 6. An unchanged node equals its stored pages plus its pending edits, which are those that its ancestors
 *    hold for it. Its entry count includes them, and so do its slots once it is loaded. A changed node
 *    has no pending edits. */
#ifndef REDIS_STORAGE_TREE_INTERNAL_H
#define REDIS_STORAGE_TREE_INTERNAL_H

#include "gateway/redis/storage/tree.h"

/* Stored nodes are validated against the weights and limits, so these are part of the format. */
enum {
    NODE_WEIGHT_MAX = 4096,
    ENTRY_WEIGHT = 8,
    /* More than a child's encoding needs, because every commit rewrites a branch at each level. */
    CHILD_WEIGHT = 32,
    SEPARATOR_BYTES_MAX = 512,
    TREE_LEVELS_MAX = 32,
    EDITED_ENTRY_WEIGHT_MAX = 320, /* an edit is written several times on its way to the leaf */
    EDITED_LEAF_WEIGHT_MAX = NODE_WEIGHT_MAX * 3 / 2, /* before an edit */
    CHAIN_PAGES_MAX = 8,
    DELTA_TAG = 0x80,
};

/* Smaller entries could leave most of such a page unused. */
enum { IN_PAGE_WEIGHT_MIN = NODE_WEIGHT_MAX / 8 };

enum { SLOT_ARRAY_ORDERS = 11, LOAD_BATCH_NODES = 512 };

struct tree_slot {
    const uint8_t *data; /* the key, followed by the value */
    uint32_t key_size;
    uint32_t value_size;
    union {
        struct tree_node *child; /* NULL in a leaf */
        struct tree_slot *next_free;
    };
};

/* These numbers are stored. */
enum edit_kind { EDIT_INSERT = 0, EDIT_REMOVE = 1, EDIT_REPLACE = 2 };

/* A branch's base page and deltas. The last ID is the node's own. */
struct tree_chain {
    uint64_t entry_count;
    uint32_t count;
    struct page_id ids[CHAIN_PAGES_MAX];
    struct bytes contents[CHAIN_PAGES_MAX]; /* the edits of each delta */
};

struct tree_node {
    struct page_id id; /* `number` is 0 if it has none */
    uint64_t entry_count;
    union {
        struct tree_slot *slots; /* NULL until it is loaded */
        struct tree_node *next_free;
    };
    /* Of a new leaf that has only been appended to: its encoding, into which the slots point. */
    uint8_t *page;
    struct tree_chain *chain;    /* NULL: it has no deltas, or is not loaded */
    struct tree_edit *last_edit; /* of the pending ones */
    uint32_t edit_bytes;         /* an upper bound of their encoded size */
    uint32_t page_weight_max;
    uint32_t slot_count;
    uint32_t weight;
    uint8_t order; /* the capacity of `slots` is 2^order */
    uint8_t height;
    bool queued; /* in a batch of loads */
};

struct tree {
    const struct tree_pager *pager;
    void *context;
    struct tree_node *root;
    struct bytes stored_root;      /* empty after a change */
    struct tree_node *recent_leaf; /* of tree_at; NULL after a change */
    uint64_t recent_rank;          /* of its first entry */
    /* The pager cannot free memory, so repeated splits and merges reuse it. */
    struct tree_node *free_nodes;
    struct tree_slot *free_slots[SLOT_ARRAY_ORDERS];
    struct tree_edit *spare_edits;
    size_t spare_edit_count;
    int64_t edit_bytes_left;
    bool allows_edits;
    bool ignores_edits; /* loads provide only the IDs of pages */
};

/* A position in the tree. The arrays are indexed by height. */
struct tree_path {
    struct tree_node *nodes[TREE_LEVELS_MAX];
    uint32_t indexes[TREE_LEVELS_MAX];
};

static inline struct bytes slot_key(const struct tree_slot *slot)
{
    return bytes_of(slot->data, slot->key_size);
}

static inline struct bytes slot_value(const struct tree_slot *slot)
{
    return bytes_of(slot->data + slot->key_size, slot->value_size);
}

static inline uint32_t slot_weight(const struct tree_slot *slot)
{
    return slot->key_size + slot->value_size + (slot->child != NULL ? CHILD_WEIGHT : ENTRY_WEIGHT);
}

/* ---- node.c ---- */

_Noreturn void tree__fail(const struct tree *tree, enum tree_failure failure);
struct tree_node *tree__create_node(struct tree *tree, uint8_t height);
void tree__recycle_node(struct tree *tree, struct tree_node *node); /* a loaded one */
/* These two maintain the node's weight, but not its entry count. */
void tree__insert_slots(struct tree *tree, struct tree_node *node, uint32_t index,
                        const struct tree_slot *slots, uint32_t count);
void tree__remove_slots(struct tree_node *node, uint32_t index, uint32_t count);
/* Gives an empty leaf a page for entries of this weight, which saves a copy in tree_save. */
void tree__start_page(struct tree *tree, struct tree_node *leaf, uint32_t entry_weight);
/* Encodes the sizes of the leaf's next entry in that page, and returns the address for its data. */
uint8_t *tree__extend_page(struct tree_node *leaf, struct tree_entry entry);
/* 0 < count <= LOAD_BATCH_NODES. */
void tree__load(struct tree *tree, struct tree_node *const *nodes, size_t count);
/* Loads the child if necessary. */
struct tree_node *tree__child(struct tree *tree, const struct tree_node *node, uint32_t index);
/* Encodes a changed node, and stores the changed nodes below it. */
struct bytes tree__encode(struct tree *tree, const struct tree_node *node);

/* ---- change.c ---- */

/* Releases the node's pages. It must be loaded, unless it is being dropped. */
void tree__mark_changed(struct tree *tree, struct tree_node *node);
struct bytes tree__separator(struct bytes below, struct bytes above); /* the shortest one */
/* These split a changed node if it is overfull. */
void tree__split_child(struct tree *tree, struct tree_node *parent, uint32_t index);
void tree__split_root(struct tree *tree);

/* ---- delta.c ---- */

/* Applies a new edit to the path's leaf, which must be unchanged. */
void tree__edit(struct tree *tree, const struct tree_path *path, enum edit_kind kind,
                struct tree_entry entry);
/* For each node whose page is a delta, loads the chain, and replaces that page with the base page. */
void tree__load_chains(struct tree *tree, struct tree_node *const *nodes, size_t count,
                       struct bytes *pages);
uint64_t tree__delta_count(struct bytes delta); /* as tree_root_count */
/* Applies the chain and the pending edits to a node that was just decoded. */
void tree__replay(struct tree *tree, struct tree_node *node);
uint64_t tree__stored_count(const struct tree_node *node); /* without the pending edits */
size_t tree__held_bytes(const struct tree_node *node);     /* of its children's pending edits */
/* Moves an unchanged branch's pending edits to its chain, and returns the new last delta. */
struct bytes tree__encode_pending(struct tree *tree, struct tree_node *branch);
/* Returns `base`, the encoding of a changed node, or a delta on it if the node still holds edits. */
struct bytes tree__encode_held(struct tree *tree, const struct tree_node *node, struct bytes base);

/* ---- search.c ---- */

/* rank <= count. */
void tree__seek_rank(struct tree *tree, uint64_t rank, struct tree_path *path);
/* Finds the key (true), or the position where it belongs. */
bool tree__seek_key(struct tree *tree, struct bytes key, struct tree_path *path);
uint64_t tree__rank_of(const struct tree *tree, const struct tree_path *path);

#endif
