/* Stores small changes without rewriting the pages that they affect (docs/internals/redis-gateway.md).
 *
 * An edit inserts, removes or replaces one entry of a leaf, and addresses it by slot indexes. A branch
 * that holds edits is stored as a chain: a base page in node.c's format, and then deltas, oldest first.
 * Its parent refers to the last delta, which lists the rest of the chain. The root's last delta is in
 * the head. A leaf has no chain. Numbers are varints unless they have a type:
 *
 *   delta  u8 0x80, page count, for each page { u64 commit, page number }, entries after the edits, edits
 *   edit   4 * size + kind, and in that size: u8 slot for each branch down to the leaf, slot in the leaf,
 *          [key size, key] for an insertion, [value] unless it is a removal
 *
 * The entry counts in a base page exclude the edits of its chain and of its ancestors.
 *
 * Above SMALL_DELTA_BYTES, the head's delta becomes a page. It absorbs earlier deltas of a
 * similar size, which keeps the chain short. A transaction replays the edits of each branch that
 * it loads. If the chain is not cached, that takes one more round trip for each level. LLEN and
 * similar commands also load the root's chain.
 *
 * A change rewrites pages instead of adding an edit if:
 * - its entry is large, or the commit or the leaf already has many edits, so rewriting is
 *   cheaper;
 * - it adds, merges or drops a leaf, because edits cannot change a branch's slots;
 * - in the last 10 minutes, the user was throttled or a commit lacked space or memory, because a
 *   removal must then free space, and a flush might exceed the limit;
 * - the collection fits into its head. */
#include "gateway/redis/storage/tree/internal.h"

#include "base/assert.h"
#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"

#include <string.h>

enum {
    DELTA_HEADER_BYTES_MAX = 12, /* without the page IDs */
    KIND_BITS = 2,
    PAGE_ID_BYTES_MAX = 13,
    NUMBER_BYTES_MAX = 2, /* of a size or slot in an edit */
    EDIT_BYTES_MAX = TREE_LEVELS_MAX + EDITED_ENTRY_WEIGHT_MAX,
    /* About the cost of writing and deleting a row. Fewer bytes are cheaper to write again. */
    SMALL_DELTA_BYTES = 160,
};

static_assert(NODE_WEIGHT_MAX / CHILD_WEIGHT <= UINT8_MAX, "a branch's slot takes one byte");
static_assert((EDIT_BYTES_MAX + TREE_LEVELS_MAX) << KIND_BITS < 1 << 7 * NUMBER_BYTES_MAX,
              "an edit's size and kind take two bytes");

/* An item of a circular list. Its data starts with the slot in the node that owns the list. */
struct tree_edit {
    struct tree_edit *next;
    const uint8_t *data;
    uint32_t size;
    enum edit_kind kind;
};

/* With NULL, it returns the first one. */
static const struct tree_edit *next_edit(const struct tree_node *node, const struct tree_edit *edit)
{
    if (edit == node->last_edit) {
        return NULL;
    }
    return edit != NULL ? edit->next : node->last_edit->next;
}

static inline void add_pending(struct tree *tree, struct tree_node *node, struct tree_edit edit)
{
    enum { BLOCK_EDITS = 32 };
    if (tree->spare_edit_count == 0) {
        tree->spare_edits = tree->pager->alloc(tree->context, BLOCK_EDITS * sizeof(edit));
        tree->spare_edit_count = BLOCK_EDITS;
    }
    struct tree_edit *added = &tree->spare_edits[--tree->spare_edit_count];
    *added = (struct tree_edit){added, edit.data, edit.size, edit.kind};
    if (node->last_edit != NULL) {
        added->next = node->last_edit->next;
        node->last_edit->next = added;
    }
    node->last_edit = added;
    node->edit_bytes += NUMBER_BYTES_MAX + edit.size;
}

static uint8_t *append(uint8_t *at, struct bytes bytes)
{
    return bytes.size > 0 ? (uint8_t *)memcpy(at, bytes.data, bytes.size) + bytes.size : at;
}

/* Modulo 2^64. */
static uint64_t added_entries(enum edit_kind kind)
{
    return (uint64_t)(kind == EDIT_INSERT) - (uint64_t)(kind == EDIT_REMOVE);
}

uint64_t tree__stored_count(const struct tree_node *node)
{
    uint64_t count = node->entry_count;
    for (const struct tree_edit *at = next_edit(node, NULL); at != NULL; at = next_edit(node, at)) {
        count -= added_entries(at->kind);
    }
    return count;
}

/* ---- applying edits ---- */

static bool apply_to_leaf(struct tree *tree, struct tree_node *leaf, struct tree_edit edit)
{
    struct reader reader = reader_of(bytes_of(edit.data, edit.size));
    uint64_t index = get_varint(&reader);
    struct bytes key = edit.kind == EDIT_INSERT ? get_sized(&reader, edit.size) : BYTES_EMPTY;
    struct bytes value = bytes_of(reader.at, reader_left(&reader));
    if (reader.failed || index >= leaf->slot_count + (edit.kind == EDIT_INSERT) ||
        leaf->weight > EDITED_LEAF_WEIGHT_MAX) {
        return false;
    }
    if (edit.kind == EDIT_INSERT) {
        struct tree_slot slot = {.data = value.data - key.size,
                                 .key_size = (uint32_t)key.size,
                                 .value_size = (uint32_t)value.size};
        tree__insert_slots(tree, leaf, (uint32_t)index, &slot, 1);
    } else if (edit.kind == EDIT_REMOVE) {
        tree__remove_slots(leaf, (uint32_t)index, 1);
    } else {
        struct tree_slot *slot = &leaf->slots[index];
        uint8_t *data = tree->pager->alloc(tree->context, slot->key_size + value.size);
        (void)append(append(data, slot_key(slot)), value);
        leaf->weight = leaf->weight - slot->value_size + (uint32_t)value.size;
        slot->data = data;
        slot->value_size = (uint32_t)value.size;
    }
    return leaf->slot_count > 0;
}

static inline bool pass_to_child(struct tree *tree, const struct tree_node *branch,
                                 struct tree_edit edit)
{
    if (edit.size == 0 || edit.data[0] >= branch->slot_count) {
        return false;
    }
    struct tree_node *child = branch->slots[*edit.data++].child;
    edit.size--;
    add_pending(tree, child, edit);
    child->entry_count += added_entries(edit.kind);
    return child->entry_count > 0;
}

/* The node's children must not be loaded. */
static void apply(struct tree *tree, struct tree_node *node, struct tree_edit edit)
{
    if (!(node->height > 0 ? pass_to_child(tree, node, edit) : apply_to_leaf(tree, node, edit))) {
        tree__fail(tree, TREE_CORRUPT);
    }
    node->entry_count += added_entries(edit.kind);
}

/* Every transaction runs this loop for hundreds of edits, so it decodes them without a reader. */
static void apply_delta(struct tree *tree, struct tree_node *branch, struct bytes edits)
{
    fiber_work(edits.size);
    for (const uint8_t *at = edits.data, *end = at + edits.size; at < end;) {
        uint32_t header = *at++;
        if (header >= 0x80 && at < end) {
            header += ((uint32_t)*at++ << 7) - 0x80;
        }
        struct tree_edit edit = {NULL, at, header >> KIND_BITS,
                                 (enum edit_kind)(header % (1 << KIND_BITS))};
        if (edit.kind > EDIT_REPLACE || edit.size > EDIT_BYTES_MAX ||
            edit.size > (size_t)(end - at) || !pass_to_child(tree, branch, edit)) {
            tree__fail(tree, TREE_CORRUPT);
        }
        branch->entry_count += added_entries(edit.kind);
        at += edit.size;
    }
}

void tree__replay(struct tree *tree, struct tree_node *node)
{
    for (uint32_t i = 1; node->chain != NULL && i < node->chain->count; i++) {
        apply_delta(tree, node, node->chain->contents[i]);
    }
    if (node->chain != NULL && node->chain->entry_count != node->entry_count) {
        tree__fail(tree, TREE_CORRUPT);
    }
    for (const struct tree_edit *at = next_edit(node, NULL); at != NULL; at = next_edit(node, at)) {
        apply(tree, node, *at);
    }
}

void tree__edit(struct tree *tree, const struct tree_path *path, enum edit_kind kind,
                struct tree_entry entry)
{
    unsigned levels = tree->root->height;
    uint8_t *data = tree->pager->alloc(tree->context, levels + 2 * NUMBER_BYTES_MAX +
                                                          entry.key.size + entry.value.size);
    uint8_t *end = data + levels + put_varint_at(data + levels, path->indexes[0]);
    if (kind == EDIT_INSERT) {
        end = append(end + put_varint_at(end, entry.key.size), entry.key);
    }
    struct tree_edit edit = {NULL, data, (uint32_t)(append(end, entry.value) - data), kind};
    tree->edit_bytes_left -= edit.size;
    tree->recent_leaf = NULL;
    for (unsigned height = levels; height > 0; height--, edit.data++, edit.size--) {
        struct tree_node *branch = path->nodes[height];
        *data++ = (uint8_t)path->indexes[height];
        branch->entry_count += added_entries(kind);
        if (branch->id.number != 0 || tree->stored_root.size > 0) {
            add_pending(tree, branch, edit);
        }
    }
    add_pending(tree, path->nodes[0], edit);
    apply(tree, path->nodes[0], edit);
}

/* ---- loading chains ---- */

/* Sets the chain's IDs to those that the delta lists, and returns its edits. */
static struct bytes decode_delta(struct tree *tree, struct bytes delta, struct tree_chain *chain)
{
    struct reader reader = reader_of(delta);
    reader.failed |= get_u8(&reader) != DELTA_TAG;
    uint64_t count = get_varint(&reader);
    for (chain->count = 0; chain->count < count && count < CHAIN_PAGES_MAX; chain->count++) {
        uint64_t commit = get_u64(&reader);
        uint64_t number = get_varint(&reader);
        reader.failed |= number == 0 || number > UINT32_MAX;
        chain->ids[chain->count] = (struct page_id){commit, (uint32_t)number};
    }
    chain->entry_count = get_varint(&reader);
    if (reader.failed || chain->count == 0) {
        tree__fail(tree, TREE_CORRUPT);
    }
    return bytes_of(reader.at, reader_left(&reader));
}

uint64_t tree__delta_count(struct bytes delta)
{
    struct reader reader = reader_of(delta);
    (void)get_u8(&reader);
    for (uint64_t left = get_varint(&reader); left > 0 && !reader.failed; left--) {
        (void)get_u64(&reader);
        (void)get_varint(&reader);
    }
    return get_varint(&reader);
}

static void push_page(struct tree_chain *chain, struct page_id id, struct bytes contents)
{
    chain->ids[chain->count] = id;
    chain->contents[chain->count++] = contents;
}

static uint32_t count_to_load(const struct tree *tree, const struct tree_node *node)
{
    if (node->chain == NULL) {
        return 0;
    }
    return tree->ignores_edits ? 1 : node->chain->count - 1;
}

void tree__load_chains(struct tree *tree, struct tree_node *const *nodes, size_t count,
                       struct bytes *pages)
{
    size_t total = 0;
    for (size_t i = 0; i < count; i++) {
        if (pages[i].size > 0 && pages[i].data[0] == DELTA_TAG) {
            struct tree_chain *chain = tree->pager->alloc(tree->context, sizeof(*chain));
            push_page(chain, nodes[i]->id, decode_delta(tree, pages[i], chain));
            nodes[i]->chain = chain;
            total += count_to_load(tree, nodes[i]);
        }
    }
    if (total == 0) {
        return;
    }
    struct page_id *ids = tree->pager->alloc(tree->context, total * sizeof(*ids));
    struct bytes *loaded = tree->pager->alloc(tree->context, total * sizeof(*loaded));
    for (size_t i = 0, at = 0; i < count; i++) {
        for (uint32_t k = 0; k < count_to_load(tree, nodes[i]); k++) {
            ids[at++] = nodes[i]->chain->ids[k];
        }
    }
    tree->pager->load(tree->context, ids, total, loaded);
    for (size_t i = 0; i < count; i++) {
        pages[i] = nodes[i]->chain != NULL ? *loaded++ : pages[i];
        for (uint32_t k = 1; k < count_to_load(tree, nodes[i]); k++) {
            struct tree_chain earlier;
            nodes[i]->chain->contents[k] = decode_delta(tree, *loaded++, &earlier);
        }
    }
}

/* ---- storing chains ---- */

/* `slot` is the node's index in the delta's branch, or empty if it is that branch. */
static uint8_t *encode_pending(uint8_t *at, const struct tree_node *node, struct bytes slot)
{
    fiber_work(node->edit_bytes);
    for (const struct tree_edit *edit = next_edit(node, NULL); edit != NULL;
         edit = next_edit(node, edit)) {
        at += put_varint_at(at, (slot.size + edit->size) << KIND_BITS | edit->kind);
        at = append(append(at, slot), bytes_of(edit->data, edit->size));
    }
    return at;
}

/* Returns a delta that follows the first `kept` pages, and replaces the others. */
static struct bytes encode_delta(struct tree *tree, struct tree_chain *chain, uint32_t kept,
                                 struct bytes edits)
{
    size_t capacity = DELTA_HEADER_BYTES_MAX + kept * PAGE_ID_BYTES_MAX + edits.size;
    for (uint32_t i = kept; i < chain->count; i++) {
        capacity += chain->contents[i].size;
    }
    uint8_t *delta = tree->pager->alloc(tree->context, capacity);
    uint8_t *at = delta;
    *at++ = DELTA_TAG;
    at += put_varint_at(at, kept);
    for (uint32_t i = 0; i < kept; i++) {
        store_u64(at, chain->ids[i].commit);
        at += sizeof(uint64_t);
        at += put_varint_at(at, chain->ids[i].number);
    }
    at += put_varint_at(at, chain->entry_count);
    for (uint32_t i = kept; i < chain->count; i++) {
        at = append(at, chain->contents[i]);
        if (chain->ids[i].number != 0) {
            tree->pager->release(tree->context, chain->ids[i], false);
        }
    }
    chain->count = kept;
    return bytes_of(delta, (size_t)(append(at, edits) - delta));
}

/* A new delta absorbs the earlier ones of a similar size. A chain thus has O(log n) pages, and each
 * edit is written O(log n) times. */
static struct bytes extend_chain(struct tree *tree, struct tree_chain chain, struct bytes edits,
                                 const struct tree_node *branch)
{
    bool is_root = branch == tree->root;
    chain.entry_count = branch->entry_count;
    uint32_t kept = chain.count;
    size_t size = edits.size;
    if (chain.ids[kept - 1].number == 0) {
        size += chain.contents[--kept].size;
    }
    if (is_root && size <= SMALL_DELTA_BYTES) {
        return encode_delta(tree, &chain, kept, edits);
    }
    while (kept > 1 && (kept + 2 > CHAIN_PAGES_MAX ||
                        chain.contents[kept - 1].size <= size + SMALL_DELTA_BYTES / 2)) {
        size += chain.contents[--kept].size;
    }
    struct bytes delta = encode_delta(tree, &chain, kept, edits);
    if (!is_root) {
        return delta;
    }
    push_page(&chain, tree->pager->store(tree->context, delta), BYTES_EMPTY);
    return encode_delta(tree, &chain, chain.count, BYTES_EMPTY);
}

struct bytes tree__encode_pending(struct tree *tree, struct tree_node *branch)
{
    struct tree_chain chain = {.count = 1, .ids = {branch->id}};
    if (branch->chain != NULL) {
        chain = *branch->chain;
    } else if (branch == tree->root) {
        chain.ids[0] = tree->pager->store(tree->context, tree->stored_root);
    }
    uint8_t *edits = tree->pager->alloc(tree->context, branch->edit_bytes);
    size_t size = (size_t)(encode_pending(edits, branch, BYTES_EMPTY) - edits);
    branch->last_edit = NULL;
    branch->edit_bytes = 0;
    return extend_chain(tree, chain, bytes_of(edits, size), branch);
}

size_t tree__held_bytes(const struct tree_node *node)
{
    size_t size = 0;
    for (uint32_t i = 0; node->height > 0 && i < node->slot_count; i++) {
        size += node->slots[i].child->edit_bytes;
    }
    return size;
}

struct bytes tree__encode_held(struct tree *tree, const struct tree_node *node, struct bytes base)
{
    size_t held_bytes = tree__held_bytes(node);
    if (held_bytes == 0) {
        return base;
    }
    /* Each edit grows by one byte, for its slot. */
    uint8_t *edits = tree->pager->alloc(tree->context, held_bytes + held_bytes / NUMBER_BYTES_MAX);
    uint8_t *at = edits;
    for (uint32_t i = 0; i < node->slot_count; i++) {
        at = encode_pending(at, node->slots[i].child, bytes_of(&(uint8_t){(uint8_t)i}, 1));
    }
    struct tree_chain chain = {.count = 1, .ids = {tree->pager->store(tree->context, base)}};
    return extend_chain(tree, chain, bytes_of(edits, (size_t)(at - edits)), node);
}
