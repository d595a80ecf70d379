/* A B+ tree of records that the caller owns. Each subtree has a summary, with which a walk skips or
 * counts it without reading its records. */
#ifndef GATEWAY_ETCD_INDEX_ENTRY_TREE_H
#define GATEWAY_ETCD_INDEX_ENTRY_TREE_H

#include "proto/etcd/rows.h"

#define ENTRY_LIVE UINT64_MAX

/* A record in memory. It is *visible* to a reader of the log before P if position < P <= end. */
struct entry {
    uint64_t position;
    /* The position that superseded it, or ENTRY_LIVE. A delete or revocation has its own. */
    uint64_t end;
    int64_t revision;
    int64_t create_revision;
    int64_t version; /* GRANT: the TTL; DELETE: negative if it is implied */
    int64_t lease;
    uint32_t value_size;
    uint32_t key_size;
    uint8_t kind;
    uint8_t key[];
};

static inline struct bytes entry_key(const struct entry *entry)
{
    return bytes_of(entry->key, entry->key_size);
}

enum entry_order {
    ENTRY_BY_POSITION,
    ENTRY_BY_END,      /* then by position */
    ENTRY_BY_REVISION, /* then by position */
    ENTRY_BY_KEY,      /* then by revision */
    ENTRY_BY_LEASE,    /* then by key */
};

/* What a search compares entries with. */
struct entry_probe {
    struct bytes key;
    int64_t lease, revision;
    uint64_t position, end;
    enum entry_order order;
};

/* A zeroed tree is empty. */
struct entry_tree {
    struct entry_node *root;
    uint64_t node_bytes;
    unsigned height; /* the level of the root; leaves have 0 */
};

enum { ENTRY_TREE_LEVELS_MAX = 16 };

/* A gap between two entries. An insertion or removal invalidates it. */
struct entry_cursor {
    struct entry_node *nodes[ENTRY_TREE_LEVELS_MAX];
    unsigned slots[ENTRY_TREE_LEVELS_MAX];
};

/* Finds the gap after the last entry that is not above `probe`, and returns that entry or NULL.
 * A NULL probe is above all entries. */
struct entry *entry_tree_seek(const struct entry_tree *tree, const struct entry_probe *probe,
                              struct entry_cursor *cursor);
void entry_tree_insert(struct entry_tree *tree, const struct entry_cursor *cursor,
                       struct entry *entry);
/* These apply to the entry that the seek has returned. `toggled`: it has become, or ceased to be, live. */
void entry_tree_remove(struct entry_tree *tree, const struct entry_cursor *cursor);
void entry_tree_toggled(struct entry_tree *tree, const struct entry_cursor *cursor);
/* Frees the last leaf, after which the tree allows no other call. False: the tree is empty. */
bool entry_tree_free_leaf(struct entry_tree *tree, bool frees_entries);

struct entry_walk {
    const struct entry_probe *from, *to; /* `to` is excluded; NULL: no bound */
    /* With `skips`, the walk may omit entries that are not visible before this position. */
    uint64_t position;
    int64_t *total; /* if set, it may omit visible ones too, and adds their number */
    bool (*visit)(void *context, const struct entry *entry); /* false stops the walk */
    void *context;
    bool skips;
    uint64_t changed_since; /* the walk may omit entries before this position */
};
void entry_tree_walk(const struct entry_tree *tree, const struct entry_walk *walk);

#endif
