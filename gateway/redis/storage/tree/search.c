/* Finds entries by rank and by key, and loads pages in batches. */
#include "gateway/redis/storage/tree/internal.h"

#include "base/assert.h"
#include "gateway/common/runtime/fiber.h"

/* Makes `rank` relative to the child. The position after the last entry belongs to the last child. */
static uint32_t child_of_rank(const struct tree_node *node, uint64_t *rank)
{
    uint32_t last = node->slot_count - 1;
    uint64_t last_rank = node->entry_count - node->slots[last].child->entry_count;
    if (*rank >= last_rank) {
        *rank -= last_rank;
        return last;
    }
    uint32_t index = 0;
    for (; *rank >= node->slots[index].child->entry_count; index++) {
        *rank -= node->slots[index].child->entry_count;
    }
    return index;
}

static bool is_before_slot(struct tree *tree, const struct tree_node *node, uint32_t index,
                           struct bytes key)
{
    struct bytes bound = slot_key(&node->slots[index]);
    if (bound.size == SEPARATOR_BYTES_MAX && bytes_has_prefix(key, bound)) {
        for (; node->height > 0; index = 0) {
            node = tree__child(tree, node, index);
        }
        bound = slot_key(&node->slots[index]);
    }
    return bytes_compare(key, bound) < 0;
}

/* The index of the first slot that is above the key. In a branch, it is at least 1. */
static uint32_t upper_bound(struct tree *tree, const struct tree_node *node, struct bytes key)
{
    uint32_t low = node->height > 0;
    for (uint32_t high = node->slot_count; low < high;) {
        uint32_t middle = (low + high) / 2;
        if (is_before_slot(tree, node, middle, key)) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    return low;
}

static struct tree_node *descend(struct tree *tree, struct tree_path *path, struct tree_node *node,
                                 uint32_t index)
{
    path->nodes[node->height] = node;
    path->indexes[node->height] = index;
    return tree__child(tree, node, index);
}

void tree__seek_rank(struct tree *tree, uint64_t rank, struct tree_path *path)
{
    fiber_work(FIBER_ITEM_WORK);
    ASSERT_CMP(rank, <=, tree_count(tree));
    struct tree_node *node = tree->root;
    while (node->height > 0) {
        node = descend(tree, path, node, child_of_rank(node, &rank));
    }
    path->nodes[0] = node;
    path->indexes[0] = (uint32_t)rank;
}

bool tree__seek_key(struct tree *tree, struct bytes key, struct tree_path *path)
{
    fiber_work(FIBER_ITEM_WORK + key.size);
    struct tree_node *node = tree->root;
    while (node->height > 0) {
        node = descend(tree, path, node, upper_bound(tree, node, key) - 1);
    }
    uint32_t index = upper_bound(tree, node, key);
    bool found = index > 0 && bytes_equal(slot_key(&node->slots[index - 1]), key);
    path->nodes[0] = node;
    path->indexes[0] = index - found;
    return found;
}

uint64_t tree__rank_of(const struct tree *tree, const struct tree_path *path)
{
    uint64_t rank = path->indexes[0];
    for (unsigned height = tree->root->height; height > 0; height--) {
        for (uint32_t i = 0; i < path->indexes[height]; i++) {
            rank += path->nodes[height]->slots[i].child->entry_count;
        }
    }
    return rank;
}

uint64_t tree_count(const struct tree *tree)
{
    return tree->root->entry_count;
}

bool tree_has_pages(const struct tree *tree)
{
    return tree->root->height > 0;
}

struct tree_entry tree_at(struct tree *tree, uint64_t rank)
{
    ASSERT_CMP(rank, <, tree_count(tree));
    if (tree->recent_leaf == NULL || rank < tree->recent_rank ||
        rank - tree->recent_rank >= tree->recent_leaf->slot_count) {
        struct tree_path path;
        tree__seek_rank(tree, rank, &path);
        tree->recent_leaf = path.nodes[0];
        tree->recent_rank = rank - path.indexes[0];
    }
    const struct tree_slot *slot = &tree->recent_leaf->slots[rank - tree->recent_rank];
    fiber_work(FIBER_ITEM_WORK + slot_key(slot).size + slot_value(slot).size);
    return (struct tree_entry){slot_key(slot), slot_value(slot)};
}

uint64_t tree_lower_bound(struct tree *tree, struct bytes key)
{
    struct tree_path path = {0};
    (void)tree__seek_key(tree, key, &path);
    return tree__rank_of(tree, &path);
}

bool tree_get(struct tree *tree, struct bytes key, struct bytes *value)
{
    struct tree_path path;
    bool found = tree__seek_key(tree, key, &path);
    if (found && value != NULL) {
        *value = slot_value(&path.nodes[0]->slots[path.indexes[0]]);
    }
    return found;
}

enum { UNPREDICTED_SINGLES_MAX = 2 };

uint64_t tree_span(struct tree *tree, uint64_t rank, uint32_t leaf_count)
{
    ASSERT_CMP(rank, <=, tree_count(tree));
    struct tree_node *node = tree->root;
    if (node->height == 0) {
        return node->entry_count - rank;
    }
    while (node->height > 1) {
        node = tree__child(tree, node, child_of_rank(node, &rank));
    }
    uint32_t first = child_of_rank(node, &rank);
    uint64_t count = 0;
    /* A leaf with one entry can have megabytes. If the first is one, it predicts the others' size. */
    size_t singles_left = UNPREDICTED_SINGLES_MAX;
    if (node->slots[first].child->entry_count == 1) {
        const struct tree_slot *entry = tree__child(tree, node, first)->slots;
        singles_left = 1 + (size_t)leaf_count * NODE_WEIGHT_MAX /
                               (NODE_WEIGHT_MAX + entry->key_size + entry->value_size);
    }
    for (uint32_t i = first; i < node->slot_count && i - first < leaf_count && singles_left > 0;
         i++) {
        singles_left -= node->slots[i].child->entry_count == 1;
        count += node->slots[i].child->entry_count;
    }
    return count - rank;
}

/* ---- batches ---- */

struct load_batch {
    size_t count;
    struct tree_node *nodes[LOAD_BATCH_NODES];
};

static void batch_flush(struct tree *tree, struct load_batch *batch)
{
    /* The comparison with a truncated separator may have loaded a queued node. */
    size_t count = 0;
    for (size_t i = 0; i < batch->count; i++) {
        if (batch->nodes[i]->slots == NULL) {
            batch->nodes[count++] = batch->nodes[i];
        }
    }
    if (count > 0) {
        tree__load(tree, batch->nodes, count);
    }
    batch->count = 0;
}

static void batch_add(struct tree *tree, struct load_batch *batch, struct tree_node *node)
{
    fiber_work(FIBER_ITEM_WORK);
    if (node->slots == NULL && !node->queued) {
        node->queued = true;
        batch->nodes[batch->count++] = node;
        if (batch->count == LOAD_BATCH_NODES) {
            batch_flush(tree, batch);
        }
    }
}

/* Returns the node at this height that contains `rank`, and advances `rank` to the next such node.
 * Its ancestors must be loaded. */
static struct tree_node *next_node(const struct tree *tree, unsigned height, uint64_t *rank)
{
    uint64_t offset = *rank;
    struct tree_node *node = tree->root;
    while (node->height > height) {
        node = node->slots[child_of_rank(node, &offset)].child;
    }
    *rank += node->entry_count - offset;
    return node;
}

static void load_level(struct tree *tree, unsigned height, uint64_t first, uint64_t count)
{
    struct load_batch batch;
    batch.count = 0;
    for (uint64_t rank = first; rank - first < count && rank < tree_count(tree);) {
        batch_add(tree, &batch, next_node(tree, height, &rank));
    }
    batch_flush(tree, &batch);
}

void tree_prefetch_range(struct tree *tree, uint64_t rank, uint64_t count)
{
    for (unsigned height = tree->root->height; height-- > 0;) {
        load_level(tree, height, rank, count);
    }
}

void tree_prefetch_ranks(struct tree *tree, const uint64_t *ranks, size_t count)
{
    struct load_batch batch;
    batch.count = 0;
    for (unsigned height = tree->root->height; height-- > 0;) {
        for (size_t i = 0; i < count; i++) {
            uint64_t rank = ranks[i];
            batch_add(tree, &batch, next_node(tree, height, &rank));
        }
        batch_flush(tree, &batch);
    }
}

void tree_prefetch_keys(struct tree *tree, const struct bytes *keys, size_t count)
{
    struct load_batch batch;
    batch.count = 0;
    for (unsigned height = tree->root->height; height-- > 0;) {
        for (size_t i = 0; i < count; i++) {
            struct tree_node *node = tree->root;
            while (node->height > height) {
                node = node->slots[upper_bound(tree, node, keys[i]) - 1].child;
            }
            batch_add(tree, &batch, node);
        }
        batch_flush(tree, &batch);
    }
}

/* NOLINTNEXTLINE(misc-no-recursion): once for each level */
static void visit_below(struct tree *tree, const struct tree_node *branch,
                        void (*visit)(void *context, struct page_id id), void *context)
{
    for (uint32_t i = 0; branch->chain != NULL && i + 1 < branch->chain->count; i++) {
        visit(context, branch->chain->ids[i]);
    }
    struct load_batch batch;
    batch.count = 0;
    for (uint32_t i = 0; branch->height > 1 && i < branch->slot_count; i++) {
        batch_add(tree, &batch, branch->slots[i].child);
    }
    batch_flush(tree, &batch);
    for (uint32_t i = 0; i < branch->slot_count; i++) {
        visit(context, branch->slots[i].child->id);
        if (branch->height > 1) {
            visit_below(tree, branch->slots[i].child, visit, context);
        }
    }
}

void tree_visit_pages(struct tree *tree, void (*visit)(void *context, struct page_id id),
                      void *context)
{
    tree->ignores_edits = true;
    if (tree_has_pages(tree)) {
        visit_below(tree, tree->root, visit, context);
    }
}
