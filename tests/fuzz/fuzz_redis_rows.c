/* What the Redis gateway stores. Any client with write permission can change these rows. The first
 * byte selects a row's key, a head, or a tree with its pages. Keys and heads survive a round trip. A
 * tree is either reported as corrupt, or can be read, changed, saved and opened again. */
#include "fuzz/fuzz.h"

#include "base/containers/array.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/legacy/intents.h"
#include "gateway/redis/storage/transaction/head.h"

#include <setjmp.h>
#include <stdlib.h>

const size_t fuzz_input_bytes_max = 16 * 1024;

enum input_kind { INPUT_KEY, INPUT_HEAD, INPUT_TREE, INPUT_KINDS };
enum { CHANGES_MAX = 8, READS_MAX = 64, LOADS_MAX = 1024, SEED_VALUE_BYTES = 900 };

static void fuzz_key(struct bytes row_key)
{
    struct row_name name;
    if (!layout_parse(row_key, &name)) {
        return;
    }
    struct buf key = {0};
    struct buf again = {0};
    layout_key_of_head(&key, name.head);
    layout_head(&again, name.db, buf_view(&key));
    ASSERT(bytes_equal(buf_view(&again), name.head));
    if (name.kind != ROW_HEAD) {
        struct row_name other;
        buf_clear(&again);
        layout_auxiliary(&again, name.head, name.kind, name.id);
        bool parsed = layout_parse(buf_view(&again), &other);
        ASSERT(parsed);
        ASSERT(other.kind == name.kind && bytes_equal(other.head, name.head));
        ASSERT(other.id.commit == name.id.commit && other.id.number == name.id.number);
    }
    buf_deinit(&key);
    buf_deinit(&again);
}

static void check_head(struct bytes value)
{
    struct head head;
    struct head again;
    if (!head_decode(value, &head)) {
        return;
    }
    struct buf encoded = {0};
    head_encode(&encoded, &head);
    buf_append_bytes(&encoded, head.claims);
    bool decoded = head_decode(buf_view(&encoded), &again);
    ASSERT(decoded);
    ASSERT(again.type == head.type && again.has_pages == head.has_pages);
    ASSERT(again.expire_at_ms == head.expire_at_ms);
    ASSERT(memcmp(&again.fields, &head.fields, sizeof(head.fields)) == 0);
    ASSERT(bytes_equal(again.data, head.data) && bytes_equal(again.claims, head.claims));
    for (size_t i = 0; i < HEAD_TREES; i++) {
        ASSERT(bytes_equal(again.roots[i], head.roots[i]));
    }
    buf_deinit(&encoded);
}

static void fuzz_head(struct bytes value)
{
    struct intent intent;
    struct head head;
    if (intent_decode(value, &intent)) {
        ASSERT(!head_decode(value, &head));
        check_head(intent.before.object);
        check_head(intent.after.object);
    }
    check_head(value);
}

/* ---- trees; page number N is pages.items[N - 1] ---- */

static struct {
    ARRAY(void *) memory;
    ARRAY(struct bytes) pages;
    size_t load_count;
    jmp_buf failed;
} store;

static void *store_alloc(void *context, size_t size)
{
    (void)context;
    void *memory = mem_alloc(size);
    ARRAY_PUSH(&store.memory, memory);
    return memory;
}

static void store_fail(void *context, enum tree_failure failure)
{
    (void)context;
    ASSERT(failure == TREE_CORRUPT);
    longjmp(store.failed, 1);
}

/* Pages that share children make a huge tree. The gateway's memory limit ends such a command. */
static void store_load(void *context, const struct page_id *ids, size_t count, struct bytes *pages)
{
    for (size_t i = 0; i < count; i++) {
        ASSERT_CMP(ids[i].number, >, 0);
        if (ids[i].number > store.pages.count || ++store.load_count > LOADS_MAX) {
            store_fail(context, TREE_CORRUPT);
        }
        pages[i] = store.pages.items[ids[i].number - 1];
    }
}

static struct page_id store_page(void *context, struct bytes page)
{
    (void)context;
    ARRAY_PUSH(&store.pages, page);
    return (struct page_id){.commit = 1, .number = (uint32_t)store.pages.count};
}

static void store_release(void *context, struct page_id id, bool with_descendants)
{
    (void)context;
    (void)with_descendants;
    ASSERT_CMP(id.number, >, 0);
}

static void store_clear(void)
{
    for (size_t i = 0; i < store.memory.count; i++) {
        free(store.memory.items[i]);
    }
    ARRAY_DEINIT(&store.memory);
    ARRAY_DEINIT(&store.pages);
    store.load_count = 0;
}

static const struct tree_pager PAGER = {store_alloc, store_load, store_page, store_release,
                                        store_fail};

static void change_tree(struct tree *tree, bool is_sorted, struct reader *changes)
{
    static const uint8_t filler[255 * 16];
    uint64_t count = tree_count(tree);
    uint32_t kind = fuzz_choice(changes, 4);
    const uint8_t key[] = {get_u8(changes)};
    uint8_t size = get_u8(changes);
    uint64_t rank = key[0] % (count + 1);
    struct bytes value = bytes_of(filler, (size_t)size * 16);
    if (kind == 0 && is_sorted) {
        count += tree_put(tree, bytes_of(key, 1), value);
    } else if (kind == 0) {
        tree_insert_at(tree, rank, value);
        count++;
    } else if (kind == 1 && is_sorted) {
        count -= tree_remove(tree, bytes_of(key, 1));
    } else if (kind == 2 && rank < count) {
        tree_set_value(tree, rank, value);
        ASSERT_CMP(tree_at(tree, rank).value.size, ==, value.size);
    } else if (rank < count) {
        uint64_t removed = 1 + size % (count - rank);
        tree_remove_range(tree, rank, removed);
        count -= removed;
    }
    ASSERT_CMP(tree_count(tree), ==, count);
}

static void use_tree(struct bytes root, bool is_sorted, struct reader changes)
{
    struct tree *tree = tree_open(&PAGER, NULL, root);
    if (reader_left(&changes) % 2 == 0) {
        tree_allow_edits(tree);
    }
    while (reader_left(&changes) > 0) {
        change_tree(tree, is_sorted, &changes);
    }
    uint64_t count = tree_count(tree) < READS_MAX ? tree_count(tree) : READS_MAX;
    struct tree_entry entries[READS_MAX];
    tree_prefetch_range(tree, 0, count);
    for (uint64_t rank = 0; rank < count; rank++) {
        entries[rank] = tree_at(tree, rank);
        ASSERT_CMP(tree_lower_bound(tree, entries[rank].key), <=, tree_count(tree));
    }
    struct tree *saved = tree_open(&PAGER, NULL, tree_save(tree));
    ASSERT_CMP(tree_count(saved), ==, tree_count(tree));
    for (uint64_t rank = 0; rank < count; rank++) {
        struct tree_entry entry = tree_at(saved, rank);
        ASSERT(bytes_equal(entry.key, entries[rank].key));
        ASSERT(bytes_equal(entry.value, entries[rank].value));
    }
}

/* u8 is_sorted, sized changes of three bytes each, sized root, sized pages */
static void fuzz_tree(struct reader *input)
{
    if (setjmp(store.failed) == 0) {
        bool is_sorted = fuzz_choice(input, 2) == 1;
        struct bytes changes = get_sized(input, (size_t)3 * CHANGES_MAX);
        struct bytes root = get_sized(input, TREE_ROOT_BYTES_MAX);
        while (reader_left(input) > 0) {
            (void)store_page(NULL, get_sized(input, fuzz_input_bytes_max));
        }
        use_tree(root, is_sorted, reader_of(changes));
    }
    store_clear();
}

void fuzz_one(struct bytes input)
{
    struct reader reader = reader_of(input);
    uint32_t kind = fuzz_choice(&reader, INPUT_KINDS);
    if (kind == INPUT_KEY) {
        fuzz_key(fuzz_take(&reader, input.size));
    } else if (kind == INPUT_HEAD) {
        fuzz_head(fuzz_take(&reader, input.size));
    } else {
        fuzz_tree(&reader);
    }
}

/* ---- seeds ---- */

static void seed_key(bool is_page, struct buf *out)
{
    struct buf head = {0};
    layout_head(&head, 12, bytes_of("a\0b", 3));
    put_u8(out, INPUT_KEY);
    if (is_page) {
        layout_auxiliary(out, buf_view(&head), ROW_PAGE, (struct page_id){0xabc, 2});
    } else {
        buf_append_bytes(out, buf_view(&head));
    }
    buf_deinit(&head);
}

static void seed_head(bool is_intent, struct buf *out)
{
    const struct bytes text = bytes_of_string("twelve bytes");
    struct buf head = {0};
    head_encode(&head, &(struct head){.type = OBJECT_STREAM,
                                      .has_pages = true,
                                      .expire_at_ms = 5000,
                                      .data = text,
                                      .roots = {text, text}});
    put_u8(out, INPUT_HEAD);
    if (is_intent) {
        put_u8(out, 0x0f);
        put_sized(out, text);
        for (int i = 0; i < 2; i++) {
            put_sized(out, buf_view(&head));
            put_u64(out, 1000);
        }
    } else {
        buf_append_bytes(out, buf_view(&head));
    }
    buf_append_bytes(out, text); /* a claim */
    buf_deinit(&head);
}

static void put_tree(bool is_sorted, struct bytes root, struct buf *out)
{
    static const uint8_t changes[] = {0, 3, 200, 2, 1, 250, 1, 2, 0, 3, 1, 2};
    put_u8(out, INPUT_TREE);
    put_u8(out, is_sorted);
    put_sized(out, bytes_of(changes, sizeof(changes)));
    put_sized(out, root);
    for (size_t i = 0; i < store.pages.count; i++) {
        put_sized(out, store.pages.items[i]);
    }
    store_clear();
}

static void seed_tree(bool is_sorted, size_t value_bytes, struct buf *out)
{
    static const uint8_t filler[SEED_VALUE_BYTES];
    struct tree *tree = tree_open(&PAGER, NULL, BYTES_EMPTY);
    for (uint8_t key = 0; key < 8; key++) {
        if (is_sorted) {
            (void)tree_put(tree, bytes_of(&key, 1), bytes_of(filler, value_bytes));
        } else {
            tree_insert_at(tree, key, bytes_of(filler, value_bytes));
        }
    }
    put_tree(is_sorted, tree_save(tree), out);
}

/* A real tree of three levels exceeds the input size, so this one has two slots in each node. */
/* NOLINTNEXTLINE(misc-no-recursion): once for each level */
static struct bytes sparse_node(uint8_t height, uint8_t first_key, bool is_sorted)
{
    struct buf node = {0};
    put_u8(&node, height);
    put_varint(&node, 2);
    for (int slot = 0; slot < 2; slot++) {
        uint8_t key = (uint8_t)(first_key + (slot << height));
        if (height == 0) {
            put_varint(&node, is_sorted);
            put_varint(&node, 0);
            buf_append(&node, &key, is_sorted);
            continue;
        }
        struct page_id id = store_page(NULL, sparse_node((uint8_t)(height - 1), key, is_sorted));
        put_sized(&node, bytes_of(&key, is_sorted && slot > 0));
        put_u64(&node, id.commit);
        put_varint(&node, id.number);
        put_varint(&node, UINT64_C(1) << height);
    }
    ARRAY_PUSH(&store.memory, node.data);
    return buf_view(&node);
}

static void seed_deltas(bool is_sorted, struct buf *out)
{
    static const uint8_t filler[100];
    struct bytes root = sparse_node(2, 0, is_sorted);
    for (uint64_t rank = 0; rank < 5; rank++) {
        struct tree *tree = tree_open(&PAGER, NULL, root);
        tree_allow_edits(tree);
        tree_set_value(tree, rank, bytes_of(filler, sizeof(filler)));
        if (rank == 1) {
            tree_remove_range(tree, 6, 2); /* rewrites the root, which flushes it */
        }
        root = tree_save(tree);
    }
    put_tree(is_sorted, root, out);
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    bool variant = index % 2 == 1;
    switch (index / 2) {
    case 0:
        seed_key(variant, out);
        return true;
    case 1:
        seed_head(variant, out);
        return true;
    case 2:
        seed_tree(variant, 2, out);
        return true;
    case 3:
        seed_tree(variant, SEED_VALUE_BYTES, out);
        return true;
    case 4:
        put_tree(variant, sparse_node(2, 0, variant), out);
        return true;
    case 5:
        seed_deltas(variant, out);
        return true;
    default:
        return false;
    }
}
