/* Invariants: no node is empty, and an inner node has the first entry of each child. A removal joins
 * neighbours that fit well into one node. */
#include "gateway/etcd/index/entry_tree.h"

#include "base/assert.h"
#include "base/min_max.h"

#include <stdlib.h>
#include <string.h>

enum { SLOTS = 32, JOINED_SLOTS_MAX = SLOTS * 3 / 4 };

struct child {
    struct entry_node *node;
    int64_t live_count;
    /* Bounds of its entries' positions and ends. Removals do not tighten them. */
    uint64_t oldest, newest;
};

struct entry_node {
    unsigned count, level;
    struct entry *entries[SLOTS];
    struct child children[]; /* leaves have none */
};

static int compare(const struct entry *entry, const struct entry_probe *probe)
{
    if (probe->order == ENTRY_BY_LEASE && entry->lease != probe->lease) {
        return entry->lease < probe->lease ? -1 : 1;
    }
    int order = probe->order >= ENTRY_BY_KEY ? bytes_compare(entry_key(entry), probe->key) : 0;
    if (order != 0) {
        return order;
    }
    if (probe->order >= ENTRY_BY_REVISION && entry->revision != probe->revision) {
        return entry->revision < probe->revision ? -1 : 1;
    }
    if (probe->order == ENTRY_BY_END && entry->end != probe->end) {
        return entry->end < probe->end ? -1 : 1;
    }
    return (entry->position > probe->position) - (entry->position < probe->position);
}

static unsigned count_below(const struct entry_node *node, const struct entry_probe *probe,
                            bool or_equal)
{
    unsigned low = 0;
    unsigned high = node->count;
    while (low < high) {
        unsigned middle = (low + high) / 2;
        __builtin_prefetch(node->entries[(low + middle) / 2]->key);
        __builtin_prefetch(node->entries[(middle + high) / 2]->key);
        if (compare(node->entries[middle], probe) < (int)or_equal) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

struct entry *entry_tree_seek(const struct entry_tree *tree, const struct entry_probe *probe,
                              struct entry_cursor *cursor)
{
    for (struct entry_node *node = tree->root; node != NULL;) {
        unsigned slot = probe == NULL ? node->count : count_below(node, probe, true);
        cursor->nodes[node->level] = node;
        if (node->level == 0) {
            cursor->slots[0] = slot;
            return slot == 0 ? NULL : node->entries[slot - 1];
        }
        slot -= slot > 0;
        cursor->slots[node->level] = slot;
        node = node->children[slot].node;
    }
    return NULL;
}

/* ---- summaries ---- */

static struct child summary_of_entry(const struct entry *entry)
{
    bool is_live = entry->end == ENTRY_LIVE;
    return (struct child){NULL, is_live, entry->position, is_live ? entry->position : entry->end};
}

static void add_summary(struct child *total, struct child part)
{
    total->live_count += part.live_count;
    total->oldest = min_of(total->oldest, part.oldest);
    total->newest = max_of(total->newest, part.newest);
}

static struct child summary_of_node(struct entry_node *node)
{
    struct child total = {.node = node, .oldest = UINT64_MAX};
    for (unsigned i = 0; i < node->count; i++) {
        add_summary(&total,
                    node->level == 0 ? summary_of_entry(node->entries[i]) : node->children[i]);
    }
    return total;
}

void entry_tree_toggled(struct entry_tree *tree, const struct entry_cursor *cursor)
{
    struct child change = summary_of_entry(cursor->nodes[0]->entries[cursor->slots[0] - 1]);
    change.live_count = change.live_count > 0 ? 1 : -1;
    for (unsigned level = 1; level <= tree->height; level++) {
        add_summary(&cursor->nodes[level]->children[cursor->slots[level]], change);
    }
}

/* ---- nodes ---- */

static size_t node_bytes(unsigned level)
{
    return sizeof(struct entry_node) + (level == 0 ? 0 : SLOTS * sizeof(struct child));
}

static struct entry_node *create_node(struct entry_tree *tree, unsigned level)
{
    ASSERT(level < ENTRY_TREE_LEVELS_MAX);
    struct entry_node *node = mem_calloc(1, node_bytes(level));
    node->level = level;
    tree->node_bytes += node_bytes(level);
    return node;
}

static void destroy_node(struct entry_tree *tree, struct entry_node *node)
{
    tree->node_bytes -= node_bytes(node->level);
    free(node);
}

/* Replaces the slots of `to` from `to_slot` on with those of `from` from `from_slot` on. */
static void copy_tail(struct entry_node *to, unsigned to_slot, const struct entry_node *from,
                      unsigned from_slot)
{
    unsigned count = from->count - from_slot;
    memmove(to->entries + to_slot, from->entries + from_slot, count * sizeof(struct entry *));
    if (to->level > 0) {
        memmove(to->children + to_slot, from->children + from_slot, count * sizeof(struct child));
    }
    to->count = to_slot + count;
}

static void set_child(struct entry_node *node, unsigned slot, struct entry_node *child)
{
    node->entries[slot] = child->entries[0];
    node->children[slot] = summary_of_node(child);
}

/* Inserts an entry into a leaf, or a child into an inner node. Returns the right part of a split. */
static struct entry_node *insert_slot(struct entry_tree *tree, struct entry_node *node,
                                      unsigned slot, struct entry *entry, struct entry_node *child)
{
    struct entry_node *right = NULL;
    if (node->count == SLOTS) {
        /* Ascending insertions leave nodes nearly full. */
        unsigned kept = slot == SLOTS ? SLOTS * 7 / 8 : SLOTS / 2;
        right = create_node(tree, node->level);
        copy_tail(right, 0, node, kept);
        node->count = kept;
        if (slot > kept) {
            node = right;
            slot -= kept;
        }
    }
    copy_tail(node, slot + 1, node, slot);
    if (child != NULL) {
        set_child(node, slot, child);
    } else {
        node->entries[slot] = entry;
    }
    return right;
}

void entry_tree_insert(struct entry_tree *tree, const struct entry_cursor *cursor,
                       struct entry *entry)
{
    if (tree->root == NULL) {
        tree->root = create_node(tree, 0);
        insert_slot(tree, tree->root, 0, entry, NULL);
        return;
    }
    struct entry_node *right = insert_slot(tree, cursor->nodes[0], cursor->slots[0], entry, NULL);
    for (unsigned level = 1; level <= tree->height; level++) {
        struct entry_node *node = cursor->nodes[level];
        unsigned slot = cursor->slots[level];
        if (right != NULL) {
            set_child(node, slot, cursor->nodes[level - 1]);
            right = insert_slot(tree, node, slot + 1, NULL, right);
        } else {
            node->entries[slot] = cursor->nodes[level - 1]->entries[0];
            add_summary(&node->children[slot], summary_of_entry(entry));
        }
    }
    if (right != NULL) {
        struct entry_node *root = create_node(tree, ++tree->height);
        root->count = 2;
        set_child(root, 0, tree->root);
        set_child(root, 1, right);
        tree->root = root;
    }
}

static void remove_child(struct entry_tree *tree, struct entry_node *node, unsigned slot)
{
    struct entry_node *child = node->children[slot].node;
    copy_tail(node, slot, node, slot + 1);
    destroy_node(tree, child);
}

static void maybe_join_with_left(struct entry_tree *tree, struct entry_node *node, unsigned slot)
{
    if (slot == 0 || slot >= node->count) {
        return;
    }
    struct child *left = &node->children[slot - 1];
    struct child right = node->children[slot];
    /* NOLINTNEXTLINE(clang-analyzer-unix.Malloc): copy_tail has overwritten a removed child. */
    if (left->node->count + right.node->count <= JOINED_SLOTS_MAX) {
        copy_tail(left->node, left->node->count, right.node, 0);
        add_summary(left, right);
        remove_child(tree, node, slot);
    }
}

void entry_tree_remove(struct entry_tree *tree, const struct entry_cursor *cursor)
{
    struct entry_node *leaf = cursor->nodes[0];
    bool was_live = leaf->entries[cursor->slots[0] - 1]->end == ENTRY_LIVE;
    copy_tail(leaf, cursor->slots[0] - 1, leaf, cursor->slots[0]);
    for (unsigned level = 1; level <= tree->height; level++) {
        struct entry_node *node = cursor->nodes[level];
        unsigned slot = cursor->slots[level];
        if (cursor->nodes[level - 1]->count == 0) {
            remove_child(tree, node, slot);
        } else {
            node->entries[slot] = cursor->nodes[level - 1]->entries[0];
            node->children[slot].live_count -= was_live;
            maybe_join_with_left(tree, node, slot + 1);
        }
        maybe_join_with_left(tree, node, slot);
    }
    while (tree->height > 0 && tree->root->count == 1) {
        struct entry_node *root = tree->root;
        tree->root = root->children[0].node;
        tree->height--;
        destroy_node(tree, root);
    }
    if (tree->root->count == 0) {
        destroy_node(tree, tree->root);
        tree->root = NULL;
    }
}

bool entry_tree_free_leaf(struct entry_tree *tree, bool frees_entries)
{
    struct entry_cursor cursor = {0};
    if (entry_tree_seek(tree, NULL, &cursor) == NULL) {
        return false;
    }
    for (unsigned i = 0; frees_entries && i < cursor.nodes[0]->count; i++) {
        free(cursor.nodes[0]->entries[i]);
    }
    destroy_node(tree, cursor.nodes[0]);
    for (unsigned level = 1; level < ENTRY_TREE_LEVELS_MAX && cursor.nodes[level] != NULL;
         level++) {
        if (--cursor.nodes[level]->count > 0) {
            return true;
        }
        destroy_node(tree, cursor.nodes[level]);
    }
    *tree = (struct entry_tree){0};
    return true;
}

/* ---- walks ---- */

static bool skip_child(const struct entry_walk *walk, const struct child *child, bool is_covered)
{
    bool is_settled = child->newest < walk->position; /* exactly the live entries are visible */
    if (is_settled && is_covered && walk->total != NULL) {
        *walk->total += child->live_count;
        return true;
    }
    return child->oldest >= walk->position || (is_settled && child->live_count == 0);
}

/* NOLINTNEXTLINE(misc-no-recursion): the depth is logarithmic. */
static bool walk_node(const struct entry_node *node, const struct entry_walk *walk,
                      const struct entry_probe *from, const struct entry_probe *to)
{
    unsigned first = from == NULL ? 0 : count_below(node, from, false);
    unsigned end = to == NULL ? node->count : count_below(node, to, false);
    if (node->level == 0) {
        for (unsigned i = first; i < end; i++) {
            __builtin_prefetch(node->entries[i]);
        }
        while (first < end && walk->visit(walk->context, node->entries[first])) {
            first++;
        }
        return first >= end;
    }
    for (unsigned i = first - (first > 0); i < end; i++) {
        const struct entry_probe *low = i < first ? from : NULL;
        const struct entry_probe *high = i + 1 == end ? to : NULL;
        if (node->children[i].newest < walk->changed_since ||
            (walk->skips && skip_child(walk, &node->children[i], low == NULL && high == NULL))) {
            continue;
        }
        if (!walk_node(node->children[i].node, walk, low, high)) {
            return false;
        }
    }
    return true;
}

void entry_tree_walk(const struct entry_tree *tree, const struct entry_walk *walk)
{
    if (tree->root != NULL) {
        walk_node(tree->root, walk, walk->from, walk->to);
    }
}
