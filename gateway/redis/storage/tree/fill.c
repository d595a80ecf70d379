/* Builds a tree from the leaves up. Every node but the last of each level is full. */
#include "gateway/redis/storage/tree/internal.h"

#include "base/assert.h"
#include "gateway/common/runtime/fiber.h"

/* How many of the records the next leaf takes. */
static uint32_t count_for_leaf(struct tree *tree, const struct tree_record *records, size_t count)
{
    uint32_t taken = 0;
    for (size_t weight = 0; taken < count; taken++) {
        size_t size = (size_t)records[taken].key_size + records[taken].value_size;
        if (size > TREE_ENTRY_BYTES_MAX) {
            tree__fail(tree, TREE_ENTRY_TOO_LARGE);
        }
        weight += size + ENTRY_WEIGHT;
        if (weight > NODE_WEIGHT_MAX && taken > 0) {
            break;
        }
    }
    fiber_work(FIBER_ITEM_WORK + taken * sizeof(*records));
    return taken;
}

static struct tree_node *create_leaf(struct tree *tree, const struct tree_record *records,
                                     uint32_t count)
{
    struct tree_slot slots[NODE_WEIGHT_MAX / ENTRY_WEIGHT];
    ASSERT(count > 0);
    for (uint32_t i = 0; i < count; i++) {
        slots[i] = (struct tree_slot){.data = records[i].data,
                                      .key_size = records[i].key_size,
                                      .value_size = records[i].value_size};
    }
    struct tree_node *leaf = tree__create_node(tree, 0);
    tree__insert_slots(tree, leaf, 0, slots, count);
    leaf->entry_count = count;
    return leaf;
}

/* Replaces the slots of a level's nodes with those of their new parents, and returns their number. */
static size_t add_level(struct tree *tree, struct tree_slot *level, size_t count)
{
    size_t parent_count = 0;
    struct tree_node *parent = NULL;
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        struct tree_slot slot = level[i];
        if (parent == NULL || parent->weight + slot_weight(&slot) > NODE_WEIGHT_MAX) {
            parent = tree__create_node(tree, (uint8_t)(slot.child->height + 1));
            level[parent_count] = slot;
            level[parent_count++].child = parent;
            slot.key_size = 0; /* the separator has moved up */
        }
        tree__insert_slots(tree, parent, parent->slot_count, &slot, 1);
        parent->entry_count += slot.child->entry_count;
    }
    return parent_count;
}

void tree_fill(struct tree *tree, const struct tree_record *records, size_t count)
{
    ASSERT(tree_count(tree) == 0);
    if (count == 0) {
        return;
    }
    size_t node_count = 0;
    for (size_t at = 0; at < count; node_count++) {
        at += count_for_leaf(tree, records + at, count - at);
    }
    tree__mark_changed(tree, tree->root);
    tree__recycle_node(tree, tree->root);
    struct tree_slot *level = tree->pager->alloc(tree->context, node_count * sizeof(*level));
    for (size_t at = 0, i = 0; i < node_count; i++) {
        uint32_t taken = count_for_leaf(tree, records + at, count - at);
        struct bytes key = at == 0 ? BYTES_EMPTY
                                   : tree__separator(tree_record_key(&records[at - 1]),
                                                     tree_record_key(&records[at]));
        level[i] = (struct tree_slot){.data = key.data,
                                      .key_size = (uint32_t)key.size,
                                      .child = create_leaf(tree, records + at, taken)};
        at += taken;
    }
    while (node_count > 1 || level->child->weight > NODE_WEIGHT_MAX) {
        node_count = add_level(tree, level, node_count);
    }
    tree->root = level->child;
}
