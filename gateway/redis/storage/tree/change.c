/* Inserts and removes entries, and restores the invariants by splitting and merging nodes.
 *
 * Queues and streams change at their ends, so the nodes there are special. An insertion at an end
 * leaves a full node as it is and starts a new one, and a node at an end drains without merging. */
#include "gateway/redis/storage/tree/internal.h"

#include "base/assert.h"
#include "gateway/common/runtime/fiber.h"

#include <string.h>

enum { UNDERFULL_WEIGHT = NODE_WEIGHT_MAX / 4 };

/* Beyond these limits, rewriting the leaves is cheaper than edits. */
enum { COMMIT_EDIT_BYTES_MAX = 32 * 1024, LEAF_EDIT_BYTES_MAX = 2048, EDITED_RANGE_MAX = 16 };

/* Which ends of the whole tree a position or a node touches. */
struct ends {
    bool front;
    bool back;
};

static struct ends ends_of_child(struct ends ends, const struct tree_node *node, uint32_t index)
{
    return (struct ends){ends.front && index == 0, ends.back && index + 1 == node->slot_count};
}

void tree__mark_changed(struct tree *tree, struct tree_node *node)
{
    tree->stored_root = BYTES_EMPTY;
    tree->recent_leaf = NULL;
    node->page = NULL;
    node->last_edit = NULL;
    node->edit_bytes = 0;
    for (uint32_t i = 0; node->chain != NULL && i + 1 < node->chain->count; i++) {
        tree->pager->release(tree->context, node->chain->ids[i], false);
    }
    node->chain = NULL;
    if (node->id.number != 0) {
        tree->pager->release(tree->context, node->id, node->slots == NULL && node->height > 0);
        node->id.number = 0;
    }
}

static void set_first_key(struct tree_node *branch, struct bytes key)
{
    branch->weight = branch->weight - branch->slots->key_size + (uint32_t)key.size;
    branch->slots->data = key.data;
    branch->slots->key_size = (uint32_t)key.size;
}

/* ---- edits ---- */

void tree_allow_edits(struct tree *tree)
{
    tree->allows_edits = true;
    tree->edit_bytes_left = COMMIT_EDIT_BYTES_MAX;
}

static struct ends ends_of_path(const struct tree *tree, const struct tree_path *path,
                                struct ends in_leaf)
{
    for (unsigned height = 1; height <= tree->root->height; height++) {
        in_leaf = ends_of_child(in_leaf, path->nodes[height], path->indexes[height]);
    }
    return in_leaf;
}

/* Whether an edit may change an entry's weight from `before` to `after`, where 0 means no entry. An edit
 * cannot merge or drop a leaf. */
static bool may_edit(const struct tree *tree, const struct tree_path *path, size_t before,
                     size_t after)
{
    const struct tree_node *leaf = path->nodes[0];
    if (tree->edit_bytes_left <= 0 || leaf->id.number == 0 || after > EDITED_ENTRY_WEIGHT_MAX ||
        leaf->weight > EDITED_LEAF_WEIGHT_MAX || leaf->edit_bytes > LEAF_EDIT_BYTES_MAX) {
        return false;
    }
    size_t weight = leaf->weight - before + after;
    struct ends ends = ends_of_path(tree, path, (struct ends){true, true});
    bool may_join_root = tree->root->height == 1 && tree->root->slot_count <= 2;
    return after >= before || weight >= UNDERFULL_WEIGHT ||
           (weight > 0 && (ends.front || ends.back) && !may_join_root);
}

static bool remove_by_edit(struct tree *tree, uint64_t rank)
{
    struct tree_path path;
    tree__seek_rank(tree, rank, &path);
    if (!may_edit(tree, &path, slot_weight(&path.nodes[0]->slots[path.indexes[0]]), 0)) {
        return false;
    }
    tree__edit(tree, &path, EDIT_REMOVE, (struct tree_entry){0});
    return true;
}

/* ---- splitting ---- */

struct bytes tree__separator(struct bytes below, struct bytes above)
{
    size_t size_max = above.size < SEPARATOR_BYTES_MAX ? above.size : SEPARATOR_BYTES_MAX;
    size_t shared = 0;
    while (shared < size_max && shared < below.size && below.data[shared] == above.data[shared]) {
        shared++;
    }
    return bytes_of(above.data, shared < size_max ? shared + 1 : size_max);
}

static void replace_with_pair(struct tree *tree, struct tree_node *parent, uint32_t index,
                              struct tree_node *left, struct tree_node *right)
{
    struct bytes key = slot_key(right->slots);
    if (right->height == 0) {
        key = tree__separator(slot_key(&left->slots[left->slot_count - 1]), key);
    } else {
        set_first_key(right, BYTES_EMPTY);
    }
    struct tree_slot slot = {.data = key.data, .key_size = (uint32_t)key.size, .child = right};
    parent->slots[index].child = left;
    tree__insert_slots(tree, parent, index + 1, &slot, 1);
}

static uint32_t split_point(const struct tree_node *node, struct ends ends)
{
    if (ends.front || ends.back) {
        return ends.front ? 1 : node->slot_count - 1;
    }
    uint32_t count = 0;
    for (uint32_t weight = 0; weight < node->weight / 2 && count + 1 < node->slot_count; count++) {
        weight += slot_weight(&node->slots[count]);
    }
    return count;
}

/* A large entry in the middle of a leaf needs more than one split. */
static void split_if_overfull(struct tree *tree, struct tree_node *parent, uint32_t index,
                              struct ends ends)
{
    for (uint32_t last = index; index <= last;) {
        struct tree_node *left = parent->slots[index].child;
        if (left->weight <= NODE_WEIGHT_MAX || left->slot_count == 1) {
            index++;
            continue;
        }
        uint32_t kept = split_point(left, ends);
        struct tree_node *right = tree__create_node(tree, left->height);
        tree__insert_slots(tree, right, 0, left->slots + kept, left->slot_count - kept);
        tree__remove_slots(left, kept, right->slot_count);
        for (uint32_t i = 0; i < right->slot_count; i++) {
            right->entry_count += right->height > 0 ? right->slots[i].child->entry_count : 1;
        }
        left->entry_count -= right->entry_count;
        replace_with_pair(tree, parent, index, left, right);
        ends = (struct ends){0};
        last++;
    }
}

static void split_root(struct tree *tree, struct ends ends)
{
    while (tree->root->weight > NODE_WEIGHT_MAX) {
        struct tree_node *root = tree->root;
        if (root->height + 1 == TREE_LEVELS_MAX) {
            tree__fail(tree, TREE_CORRUPT);
        }
        tree->root = tree__create_node(tree, (uint8_t)(root->height + 1));
        tree->root->entry_count = root->entry_count;
        tree__insert_slots(tree, tree->root, 0, &(struct tree_slot){.child = root}, 1);
        split_if_overfull(tree, tree->root, 0, ends);
    }
}

/* Splits the overfull nodes of the path, from this height up. */
static void split_path(struct tree *tree, const struct tree_path *path, unsigned height,
                       struct ends ends)
{
    for (; height < tree->root->height; height++) {
        split_if_overfull(tree, path->nodes[height + 1], path->indexes[height + 1], ends);
    }
    split_root(tree, ends);
}

void tree__split_child(struct tree *tree, struct tree_node *parent, uint32_t index)
{
    split_if_overfull(tree, parent, index, (struct ends){0});
}

void tree__split_root(struct tree *tree)
{
    split_root(tree, (struct ends){0});
}

/* ---- merging ---- */

static bool is_underfull(const struct tree_node *parent, uint32_t index)
{
    const struct tree_node *child = parent->slots[index].child;
    return child->slots != NULL && child->weight < UNDERFULL_WEIGHT;
}

/* Moves a child's slots to the previous child, if they fit. */
/* NOLINTNEXTLINE(misc-no-recursion): once for each level */
static bool merge_with_previous(struct tree *tree, struct tree_node *parent, uint32_t index)
{
    struct tree_node *left = tree__child(tree, parent, index - 1);
    struct tree_node *right = tree__child(tree, parent, index);
    struct bytes separator = left->height > 0 ? slot_key(&parent->slots[index]) : BYTES_EMPTY;
    if (separator.size + left->weight + right->weight > NODE_WEIGHT_MAX) {
        return false;
    }
    tree__mark_changed(tree, left);
    tree__mark_changed(tree, right);
    if (left->height > 0) {
        set_first_key(right, separator);
    }
    uint32_t seam = left->slot_count;
    tree__insert_slots(tree, left, seam, right->slots, right->slot_count);
    left->entry_count += right->entry_count;
    tree__remove_slots(parent, index, 1);
    tree__recycle_node(tree, right);
    if (left->height > 0 && (is_underfull(left, seam - 1) || is_underfull(left, seam))) {
        (void)merge_with_previous(tree, left, seam);
    }
    return true;
}

/* If neither neighbor has space, the pages are well filled on average, and none is rewritten. */
static void merge_if_underfull(struct tree *tree, struct tree_node *parent, uint32_t index)
{
    if (!is_underfull(parent, index) || (index > 0 && merge_with_previous(tree, parent, index))) {
        return;
    }
    if (index + 1 < parent->slot_count) {
        (void)merge_with_previous(tree, parent, index + 1);
    }
}

static void shrink_root(struct tree *tree)
{
    while (tree->root->height > 0) {
        struct tree_node *root = tree->root;
        if (root->slot_count == 2 && (is_underfull(root, 0) || is_underfull(root, 1))) {
            (void)merge_with_previous(tree, root, 1);
        }
        if (root->slot_count > 1 || tree__child(tree, root, 0)->weight > NODE_WEIGHT_MAX) {
            return;
        }
        tree->root = root->slots->child;
        tree__mark_changed(tree, tree->root);
        tree__recycle_node(tree, root);
    }
}

/* ---- inserting and replacing ---- */

static uint32_t checked_weight(struct tree *tree, struct tree_entry entry)
{
    if (entry.key.size > TREE_ENTRY_BYTES_MAX ||
        entry.value.size > TREE_ENTRY_BYTES_MAX - entry.key.size) {
        tree__fail(tree, TREE_ENTRY_TOO_LARGE);
    }
    return (uint32_t)(entry.key.size + entry.value.size) + ENTRY_WEIGHT;
}

/* If `data` is NULL, it allocates the copy. */
static struct tree_slot copy_entry(struct tree *tree, struct tree_entry entry, uint8_t *data)
{
    size_t size = checked_weight(tree, entry) - ENTRY_WEIGHT;
    fiber_work(size);
    data = data != NULL ? data : tree->pager->alloc(tree->context, size);
    if (entry.key.size > 0) {
        memcpy(data, entry.key.data, entry.key.size);
    }
    if (entry.value.size > 0) {
        memcpy(data + entry.key.size, entry.value.data, entry.value.size);
    }
    return (struct tree_slot){.data = data,
                              .key_size = (uint32_t)entry.key.size,
                              .value_size = (uint32_t)entry.value.size};
}

static void insert_into_leaf(struct tree *tree, struct tree_node *leaf, uint32_t index,
                             struct tree_entry entry)
{
    uint32_t weight = checked_weight(tree, entry);
    bool fits_page = index == leaf->slot_count && weight >= IN_PAGE_WEIGHT_MIN &&
                     leaf->weight + weight <= leaf->page_weight_max;
    uint8_t *page = fits_page ? leaf->page : NULL;
    struct tree_slot slot =
        copy_entry(tree, entry, page != NULL ? tree__extend_page(leaf, entry) : NULL);
    tree__mark_changed(tree, leaf);
    leaf->page = page;
    tree__insert_slots(tree, leaf, index, &slot, 1);
    leaf->entry_count++;
}

static void insert(struct tree *tree, const struct tree_path *path, struct tree_entry entry)
{
    uint32_t weight = checked_weight(tree, entry);
    struct tree_node *leaf = path->nodes[0];
    bool is_first = path->indexes[0] == 0;
    struct ends ends =
        ends_of_path(tree, path, (struct ends){is_first, path->indexes[0] == leaf->slot_count});
    bool keeps_page = leaf != tree->root && leaf->weight + weight > NODE_WEIGHT_MAX &&
                      (ends.front || ends.back || leaf->slot_count == 1);
    if (!keeps_page && may_edit(tree, path, 0, weight)) {
        tree__edit(tree, path, EDIT_INSERT, entry);
        return;
    }
    for (unsigned height = 1; height <= tree->root->height; height++) {
        tree__mark_changed(tree, path->nodes[height]);
        path->nodes[height]->entry_count++;
    }
    if (!keeps_page) {
        insert_into_leaf(tree, leaf, path->indexes[0], entry);
        split_path(tree, path, 0, ends);
        return;
    }
    struct tree_node *added = tree__create_node(tree, 0);
    if (weight >= (ends.back ? IN_PAGE_WEIGHT_MIN : NODE_WEIGHT_MAX / 2 + 1)) {
        tree__start_page(tree, added, weight);
    }
    insert_into_leaf(tree, added, 0, entry);
    replace_with_pair(tree, path->nodes[1], path->indexes[1], is_first ? added : leaf,
                      is_first ? leaf : added);
    merge_if_underfull(tree, path->nodes[1], path->indexes[1] + !is_first);
    split_path(tree, path, 1, ends);
}

static void replace_value(struct tree *tree, const struct tree_path *path, struct bytes value)
{
    struct tree_node *leaf = path->nodes[0];
    struct tree_slot *slot = &leaf->slots[path->indexes[0]];
    uint32_t old_size = slot->value_size;
    if (bytes_equal(slot_value(slot), value)) {
        return;
    }
    if (may_edit(tree, path, slot_weight(slot), slot_weight(slot) - old_size + value.size)) {
        tree__edit(tree, path, EDIT_REPLACE, (struct tree_entry){.value = value});
        return;
    }
    *slot = copy_entry(tree, (struct tree_entry){slot_key(slot), value}, NULL);
    leaf->weight = leaf->weight - old_size + slot->value_size;
    for (unsigned height = 0; height <= tree->root->height; height++) {
        tree__mark_changed(tree, path->nodes[height]);
    }
    if (value.size >= old_size) {
        split_path(tree, path, 0, (struct ends){0});
        return;
    }
    for (unsigned height = 1; height <= tree->root->height; height++) {
        merge_if_underfull(tree, path->nodes[height], path->indexes[height]);
    }
    shrink_root(tree);
}

void tree_insert_at(struct tree *tree, uint64_t rank, struct bytes value)
{
    struct tree_path path;
    tree__seek_rank(tree, rank, &path);
    insert(tree, &path, (struct tree_entry){.value = value});
}

void tree_set_value(struct tree *tree, uint64_t rank, struct bytes value)
{
    ASSERT_CMP(rank, <, tree_count(tree));
    struct tree_path path;
    tree__seek_rank(tree, rank, &path);
    replace_value(tree, &path, value);
}

bool tree_put(struct tree *tree, struct bytes key, struct bytes value)
{
    struct tree_path path;
    if (tree__seek_key(tree, key, &path)) {
        replace_value(tree, &path, value);
        return false;
    }
    insert(tree, &path, (struct tree_entry){key, value});
    return true;
}

void tree_copy(struct tree *to, struct tree *from)
{
    ASSERT(tree_count(to) == 0);
    tree_prefetch_range(from, 0, tree_count(from));
    for (uint64_t rank = 0; rank < tree_count(from); rank++) {
        struct tree_path path;
        tree__seek_rank(to, rank, &path);
        insert(to, &path, tree_at(from, rank));
    }
}

/* ---- removing ---- */

/* NOLINTNEXTLINE(misc-no-recursion): once for each level */
static void drop_subtree(struct tree *tree, struct tree_node *node)
{
    tree__mark_changed(tree, node);
    if (node->slots != NULL) {
        for (uint32_t i = 0; node->height > 0 && i < node->slot_count; i++) {
            drop_subtree(tree, node->slots[i].child);
        }
        tree__recycle_node(tree, node);
    }
}

/* Removes some of the node's entries, but not all. */
/* NOLINTNEXTLINE(misc-no-recursion): once for each level */
static void remove_part(struct tree *tree, struct tree_node *node, uint64_t rank, uint64_t count,
                        struct ends ends)
{
    tree__mark_changed(tree, node);
    node->entry_count -= count;
    if (node->height == 0) {
        tree__remove_slots(node, (uint32_t)rank, (uint32_t)count);
        return;
    }
    uint32_t first = 0;
    for (; rank >= node->slots[first].child->entry_count; first++) {
        rank -= node->slots[first].child->entry_count;
    }
    uint32_t index = first;
    for (; count > 0; rank = 0) {
        struct tree_node *child = node->slots[index].child;
        uint64_t part = count < child->entry_count - rank ? count : child->entry_count - rank;
        count -= part;
        if (part == child->entry_count) {
            drop_subtree(tree, child);
            tree__remove_slots(node, index, 1);
        } else {
            remove_part(tree, tree__child(tree, node, index), rank, part,
                        ends_of_child(ends, node, index));
            index++;
        }
    }
    set_first_key(node, BYTES_EMPTY);
    while (index-- > first) {
        struct ends child_ends = ends_of_child(ends, node, index);
        if (!child_ends.front && !child_ends.back) {
            merge_if_underfull(tree, node, index);
        }
    }
}

void tree_remove_range(struct tree *tree, uint64_t rank, uint64_t count)
{
    if (count == 0) {
        return;
    }
    ASSERT_CMP(rank, <, tree_count(tree));
    ASSERT_CMP(count, <=, tree_count(tree) - rank);
    if (count == tree_count(tree)) {
        drop_subtree(tree, tree->root);
        tree->root = tree__create_node(tree, 0);
        return;
    }
    while (count > 0 && count <= EDITED_RANGE_MAX && tree->edit_bytes_left > 0 &&
           remove_by_edit(tree, rank)) {
        count--;
    }
    if (count > 0) {
        remove_part(tree, tree->root, rank, count, (struct ends){true, true});
        shrink_root(tree);
    }
}

bool tree_remove(struct tree *tree, struct bytes key)
{
    struct tree_path path;
    bool found = tree__seek_key(tree, key, &path);
    if (found) {
        tree_remove_range(tree, tree__rank_of(tree, &path), 1);
    }
    return found;
}
