/* Allocates, loads and stores nodes. The root and the pages have the same format, in which numbers
 * are varints unless they have a type:
 *
 *   node    u8 height, slot count, slots
 *   leaf    each slot: key size, value size, key, value
 *   branch  each slot: key size, key, u64 commit, page number, entries below the child
 *
 * A branch can also be stored with deltas (delta.c). */
#include "gateway/redis/storage/tree/internal.h"

#include "base/assert.h"
#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"

#include <string.h>

#define CHILD_ENTRIES_MAX (UINT64_C(1) << 48)

enum { HEADER_BYTES_MAX = 3, NODE_SLOTS_MAX = NODE_WEIGHT_MAX / ENTRY_WEIGHT };

static_assert(EDITED_LEAF_WEIGHT_MAX / ENTRY_WEIGHT + 2 < 1 << (SLOT_ARRAY_ORDERS - 1),
              "a node overflows before it splits");
static_assert(TREE_ENTRY_BYTES_MAX < 1 << (7 * ENTRY_WEIGHT / 2), "the weight covers both sizes");
static_assert(HEADER_BYTES_MAX + NODE_WEIGHT_MAX <= TREE_ROOT_BYTES_MAX, "a full root must fit");

void tree__fail(const struct tree *tree, enum tree_failure failure)
{
    tree->pager->fail(tree->context, failure);
    UNREACHABLE();
}

static void recycle_slots(struct tree *tree, const struct tree_node *node)
{
    node->slots->next_free = tree->free_slots[node->order];
    tree->free_slots[node->order] = node->slots;
}

static void reserve_slots(struct tree *tree, struct tree_node *node, uint32_t count)
{
    if (node->slots != NULL && count <= 1U << node->order) {
        return;
    }
    uint8_t order = 0;
    while (1U << order < count) {
        order++;
    }
    ASSERT(order < SLOT_ARRAY_ORDERS);
    struct tree_slot *slots = tree->free_slots[order];
    if (slots != NULL) {
        tree->free_slots[order] = slots->next_free;
    } else {
        slots = tree->pager->alloc(tree->context, sizeof(*slots) << order);
    }
    if (node->slots != NULL) {
        memcpy(slots, node->slots, node->slot_count * sizeof(*slots));
        recycle_slots(tree, node);
    }
    node->slots = slots;
    node->order = order;
}

struct tree_node *tree__create_node(struct tree *tree, uint8_t height)
{
    struct tree_node *node = tree->free_nodes;
    if (node != NULL) {
        tree->free_nodes = node->next_free;
    } else {
        node = tree->pager->alloc(tree->context, sizeof(*node));
    }
    *node = (struct tree_node){.height = height};
    reserve_slots(tree, node, 1);
    return node;
}

void tree__recycle_node(struct tree *tree, struct tree_node *node)
{
    recycle_slots(tree, node);
    node->next_free = tree->free_nodes;
    tree->free_nodes = node;
}

void tree__insert_slots(struct tree *tree, struct tree_node *node, uint32_t index,
                        const struct tree_slot *slots, uint32_t count)
{
    reserve_slots(tree, node, node->slot_count + count);
    struct tree_slot *at = node->slots + index;
    memmove(at + count, at, (node->slot_count - index) * sizeof(*at));
    for (uint32_t i = 0; i < count; i++) {
        at[i] = slots[i];
        node->weight += slot_weight(&slots[i]);
    }
    node->slot_count += count;
}

void tree__remove_slots(struct tree_node *node, uint32_t index, uint32_t count)
{
    struct tree_slot *at = node->slots + index;
    for (uint32_t i = 0; i < count; i++) {
        node->weight -= slot_weight(&at[i]);
    }
    node->slot_count -= count;
    memmove(at, at + count, (node->slot_count - index) * sizeof(*at));
}

/* ---- loading ---- */

static bool decode_entries(struct tree_node *node, struct reader *reader)
{
    struct bytes previous = BYTES_EMPTY;
    for (struct tree_slot *slot = node->slots; slot < node->slots + node->slot_count; slot++) {
        uint64_t key_size = get_varint(reader);
        uint64_t value_size = get_varint(reader);
        if (key_size > TREE_ENTRY_BYTES_MAX || value_size > TREE_ENTRY_BYTES_MAX - key_size) {
            return false;
        }
        *slot = (struct tree_slot){
            .data = reader->at, .key_size = (uint32_t)key_size, .value_size = (uint32_t)value_size};
        (void)get_bytes(reader, key_size + value_size);
        if (reader->failed || (previous.size > 0 && bytes_compare(previous, slot_key(slot)) >= 0)) {
            return false;
        }
        previous = slot_key(slot);
        node->weight += slot_weight(slot);
    }
    node->entry_count = node->slot_count;
    return true;
}

static bool decode_children(struct tree *tree, struct tree_node *node, struct reader *reader)
{
    struct tree_node *children =
        tree->pager->alloc(tree->context, node->slot_count * sizeof(*children));
    node->entry_count = 0;
    for (uint32_t i = 0; i < node->slot_count; i++) {
        struct bytes key = get_sized(reader, i > 0 ? SEPARATOR_BYTES_MAX : 0);
        uint64_t commit = get_u64(reader);
        uint64_t number = get_varint(reader);
        uint64_t count = get_varint(reader);
        if (number == 0 || number > UINT32_MAX || count == 0 || count > CHILD_ENTRIES_MAX) {
            return false;
        }
        children[i] = (struct tree_node){.id = {commit, (uint32_t)number},
                                         .entry_count = count,
                                         .height = (uint8_t)(node->height - 1)};
        node->slots[i] = (struct tree_slot){
            .data = key.data, .key_size = (uint32_t)key.size, .child = &children[i]};
        node->weight += slot_weight(&node->slots[i]);
        node->entry_count += count;
    }
    return true;
}

static bool decode(struct tree *tree, struct tree_node *node, struct bytes page)
{
    struct reader reader = reader_of(page);
    node->height = get_u8(&reader);
    uint64_t count = get_varint(&reader);
    if (node->height >= TREE_LEVELS_MAX || count == 0 || count > NODE_SLOTS_MAX) {
        return false;
    }
    reserve_slots(tree, node, (uint32_t)count);
    node->slot_count = (uint32_t)count;
    bool valid =
        node->height == 0 ? decode_entries(node, &reader) : decode_children(tree, node, &reader);
    if (!valid || !reader_done(&reader) || (count > 1 && node->weight > NODE_WEIGHT_MAX) ||
        (node->height == 0 && node->chain != NULL)) {
        return false;
    }
    if (!tree->ignores_edits) {
        tree__replay(tree, node);
    }
    return true;
}

void tree__load(struct tree *tree, struct tree_node *const *nodes, size_t count)
{
    ASSERT(count > 0);
    ASSERT(count <= LOAD_BATCH_NODES);
    struct page_id ids[LOAD_BATCH_NODES];
    struct bytes pages[LOAD_BATCH_NODES];
    ids[0] = nodes[0]->id; /* outside the loop, or gcc warns that `ids` may be uninitialized */
    for (size_t i = 1; i < count; i++) {
        ids[i] = nodes[i]->id;
    }
    tree->pager->load(tree->context, ids, count, pages);
    tree__load_chains(tree, nodes, count, pages);
    for (size_t i = 0; i < count; i++) {
        fiber_work(pages[i].size);
        struct tree_node node = *nodes[i];
        if (!decode(tree, &node, pages[i]) || node.height != nodes[i]->height ||
            (node.entry_count != nodes[i]->entry_count && !tree->ignores_edits)) {
            tree__fail(tree, TREE_CORRUPT);
        }
        *nodes[i] = node;
    }
}

struct tree_node *tree__child(struct tree *tree, const struct tree_node *node, uint32_t index)
{
    struct tree_node *child = node->slots[index].child;
    if (child->slots == NULL) {
        tree__load(tree, &child, 1);
    }
    return child;
}

struct tree *tree_open(const struct tree_pager *pager, void *context, struct bytes root)
{
    struct tree *tree = pager->alloc(context, sizeof(*tree));
    *tree = (struct tree){.pager = pager, .context = context, .stored_root = root};
    tree->root = tree__create_node(tree, 0);
    tree__load_chains(tree, &tree->root, 1, &root);
    if (tree->stored_root.size > 0 &&
        (!decode(tree, tree->root, root) || tree->root->weight > NODE_WEIGHT_MAX)) {
        tree__fail(tree, TREE_CORRUPT);
    }
    return tree;
}

uint64_t tree_root_count(struct bytes root)
{
    if (root.size > 0 && root.data[0] == DELTA_TAG) {
        return tree__delta_count(root);
    }
    struct reader reader = reader_of(root);
    bool is_leaf = get_u8(&reader) == 0;
    uint64_t slot_count = get_varint(&reader);
    uint64_t count = is_leaf ? slot_count : 0;
    for (uint64_t i = 0; !is_leaf && i < slot_count && !reader.failed; i++) {
        (void)get_sized(&reader, root.size);
        (void)get_u64(&reader);
        (void)get_varint(&reader);
        count += get_varint(&reader);
    }
    return count;
}

/* ---- storing ---- */

void tree__start_page(struct tree *tree, struct tree_node *leaf, uint32_t entry_weight)
{
    leaf->page_weight_max = entry_weight < NODE_WEIGHT_MAX
                                ? NODE_WEIGHT_MAX / entry_weight * entry_weight
                                : entry_weight;
    leaf->page = tree->pager->alloc(tree->context, HEADER_BYTES_MAX + leaf->page_weight_max);
    leaf->page[0] = leaf->height;
}

static size_t page_size(const struct tree_node *leaf)
{
    if (leaf->slot_count == 0) {
        return 2;
    }
    struct bytes last = slot_value(&leaf->slots[leaf->slot_count - 1]);
    return (size_t)(last.data + last.size - leaf->page);
}

uint8_t *tree__extend_page(struct tree_node *leaf, struct tree_entry entry)
{
    static_assert(NODE_WEIGHT_MAX / IN_PAGE_WEIGHT_MIN < 128, "the slot count takes one byte");
    leaf->page[1] = (uint8_t)(leaf->slot_count + 1);
    uint8_t *at = leaf->page + page_size(leaf);
    at += put_varint_at(at, entry.key.size);
    return at + put_varint_at(at, entry.value.size);
}

static uint8_t *encode_slot(uint8_t *at, const struct tree_slot *slot)
{
    at += put_varint_at(at, slot->key_size);
    if (slot->child == NULL) {
        at += put_varint_at(at, slot->value_size);
    }
    size_t size = (size_t)slot->key_size + slot->value_size;
    if (size > 0) {
        memcpy(at, slot->data, size);
        at += size;
    }
    if (slot->child != NULL) {
        store_u64(at, slot->child->id.commit);
        at += sizeof(uint64_t);
        at += put_varint_at(at, slot->child->id.number);
        at += put_varint_at(at, tree__stored_count(slot->child));
    }
    return at;
}

/* NOLINTNEXTLINE(misc-no-recursion): once for each level */
struct bytes tree__encode(struct tree *tree, const struct tree_node *node)
{
    size_t capacity = HEADER_BYTES_MAX + node->weight;
    fiber_work(capacity);
    if (node->page != NULL) {
        return bytes_of(node->page, page_size(node));
    }
    uint8_t *page = tree->pager->alloc(tree->context, capacity);
    uint8_t *at = page;
    *at++ = node->height;
    at += put_varint_at(at, node->slot_count);
    for (uint32_t i = 0; i < node->slot_count; i++) {
        struct tree_node *child = node->slots[i].child;
        if (child != NULL && child->id.number == 0) {
            child->id = tree->pager->store(tree->context, tree__encode(tree, child));
        }
        at = encode_slot(at, &node->slots[i]);
    }
    ASSERT_CMP(at - page, <=, capacity);
    return tree__encode_held(tree, node, bytes_of(page, (size_t)(at - page)));
}
