/* Saves a tree, and decides which edits move down a level.
 *
 * A branch that holds too many edits is flushed: it is rewritten without them. Each child branch
 * appends its share to its chain, and each leaf is rewritten. Many edits share those writes.
 *
 * A flush writes up to 128 pages. One commit flushes only a few child branches, even if all are
 * full. */
#include "gateway/redis/storage/tree/internal.h"

#include "base/min_max.h"

/* Higher limits save writes, but each transaction replays the edits of the branches that it loads. */
enum { HELD_BYTES_PER_CHILD = 256, HELD_BYTES_MIN = 1024, HELD_BYTES_MAX = 16 * 1024 };

/* A branch that is rewritten for another reason flushes only to this many children, which keeps the
 * commit small. Repeated rewrites still drain it. */
enum { PARTIAL_FLUSH_CHILDREN = 2 };

enum { BRANCH_SLOTS_MAX = NODE_WEIGHT_MAX / CHILD_WEIGHT };

static size_t held_bytes_max(const struct tree_node *branch)
{
    return min_of(HELD_BYTES_MAX, HELD_BYTES_MIN + branch->slot_count * HELD_BYTES_PER_CHILD);
}

/* Loads the children that get their edits now, and returns their number. */
static size_t choose_children(struct tree *tree, const struct tree_node *branch,
                              struct tree_node *chosen[BRANCH_SLOTS_MAX])
{
    size_t held_bytes = tree__held_bytes(branch);
    bool is_full = held_bytes > held_bytes_max(branch);
    size_t count_max = is_full ? BRANCH_SLOTS_MAX : PARTIAL_FLUSH_CHILDREN;
    size_t threshold_bytes = is_full ? 0 : held_bytes / branch->slot_count / 2;
    struct tree_node *unloaded[BRANCH_SLOTS_MAX];
    size_t unloaded_count = 0;
    size_t count = 0;
    for (uint32_t i = 0; i < branch->slot_count && count < count_max; i++) {
        struct tree_node *child = branch->slots[i].child;
        if (child->edit_bytes > threshold_bytes) {
            chosen[count++] = child;
            unloaded[unloaded_count] = child;
            unloaded_count += child->slots == NULL;
        }
    }
    if (unloaded_count > 0) {
        tree__load(tree, unloaded, unloaded_count);
    }
    return count;
}

/* Under uniform changes, all children fill up at once. Flushing them all would rewrite the whole tree in
 * one commit, so they flush only about twice as much as they receive. */
static void flush(struct tree *tree, const struct tree_node *branch)
{
    struct tree_node *chosen[BRANCH_SLOTS_MAX];
    size_t count = choose_children(tree, branch, chosen);
    size_t allowed_bytes = 2 * tree__held_bytes(branch);
    size_t flushed_bytes = 0;
    for (size_t i = 0; i < count; i++) {
        struct tree_node *child = chosen[i];
        size_t held_bytes = tree__held_bytes(child);
        size_t factor = flushed_bytes < allowed_bytes ? 1 : 2;
        if (child->height == 0 || held_bytes > factor * held_bytes_max(child)) {
            flushed_bytes += held_bytes;
            tree__mark_changed(tree, child);
        } else {
            child->id = tree->pager->store(tree->context, tree__encode_pending(tree, child));
        }
    }
}

/* Flushes a changed node and those below it, and splits the leaves that edits have made overfull. */
/* NOLINTNEXTLINE(misc-no-recursion): once for each level */
static void settle(struct tree *tree, struct tree_node *node)
{
    if (node->height == 0) {
        return;
    }
    if (tree->allows_edits) { /* a flush can need more space */
        flush(tree, node);
    }
    for (uint32_t i = node->slot_count; i-- > 0;) {
        if (node->slots[i].child->id.number == 0) {
            settle(tree, node->slots[i].child);
            tree__split_child(tree, node, i);
        }
    }
}

struct bytes tree_save(struct tree *tree)
{
    struct tree_node *root = tree->root;
    if (root->last_edit != NULL && tree__held_bytes(root) > held_bytes_max(root)) {
        tree__mark_changed(tree, root);
    }
    if (root->last_edit != NULL) {
        tree->stored_root = tree__encode_pending(tree, root);
    } else if (tree->stored_root.size == 0 && root->slot_count > 0) {
        settle(tree, root);
        tree__split_root(tree);
        tree->stored_root = tree__encode(tree, tree->root);
    }
    return tree->stored_root;
}
