/* The keys of a run, and their values in memory. */
#include "gateway/redis/storage/transaction/internal.h"

#include "base/assert.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/edits.h"
#include "gateway/redis/storage/hold.h"
#include "gateway/redis/storage/tx_events.h"

enum {
    UNINDEXED_ENTRIES_MAX = 32,
    FULL_STEPS = SKV_STEPS_MAX * 7 / 8,
    FULL_MEMORY_BYTES = 4 * 1024 * 1024,
};

static bool has_key(const void *item, const void *key)
{
    const struct object *a = item;
    const struct object *b = key;
    return a->db == b->db && bytes_equal(a->key, b->key);
}

static struct tx_entry *find_entry(const struct tx *tx, uint64_t hash, const struct object *name)
{
    if (tx->entries.count > UNINDEXED_ENTRIES_MAX) {
        return hash_table_find(&tx->index, hash, has_key, name);
    }
    for (size_t i = 0; i < tx->entries.count; i++) {
        struct tx_entry *entry = tx->entries.items[i];
        if (entry->hash == hash && has_key(entry, name)) {
            return entry;
        }
    }
    return NULL;
}

struct tx_entry *tx__entry_of(struct tx *tx, uint32_t db, struct bytes key)
{
    fiber_work(FIBER_ITEM_WORK + key.size);
    uint64_t hash = layout_hash(db, key);
    struct tx_entry *entry = find_entry(tx, hash, &(struct object){.db = db, .key = key});
    if (entry != NULL) {
        return entry;
    }
    if (!layout_key_fits(key)) {
        tx_abort(tx, "ERR the key is too long: the limit is %d bytes", LAYOUT_KEY_BYTES_MAX);
    }
    struct buf *row_key = tx__buffer();
    layout_head(row_key, db, key);
    entry = tx_alloc(tx, sizeof(*entry));
    *entry = (struct tx_entry){.object.db = db, .tx = tx, .hash = hash};
    entry->object.key = tx_copy(tx, key);
    entry->row_key = tx_copy(tx, buf_view(row_key));
    tx__observe(tx, entry->row_key);
    tx__push(tx, &tx->entries, entry);
    while (tx->entries.count > UNINDEXED_ENTRIES_MAX &&
           hash_table_count(&tx->index) < tx->entries.count) {
        struct tx_entry *next = tx->entries.items[hash_table_count(&tx->index)];
        hash_table_add(&tx->index, next->hash, next);
    }
    return entry;
}

bool tx_has_found(const struct tx *tx, uint32_t db, struct bytes key)
{
    const struct tx_entry *entry =
        find_entry(tx, layout_hash(db, key), &(struct object){.db = db, .key = key});
    return entry != NULL && entry->span.batch_id != 0 && entry->stored.size > 0;
}

const struct object *tx_peek(const struct tx *tx, uint32_t db, struct bytes key)
{
    const struct tx_entry *entry =
        find_entry(tx, layout_hash(db, key), &(struct object){.db = db, .key = key});
    return entry != NULL && entry->opened ? &entry->object : NULL;
}

bool tx_knows_key(const struct tx *tx, uint32_t db, struct bytes key)
{
    return find_entry(tx, layout_hash(db, key), &(struct object){.db = db, .key = key}) != NULL;
}

size_t tx_read_count(const struct tx *tx)
{
    return tx->reads.count;
}

static void want(struct tx_entry *entry)
{
    if (!entry->wanted && !entry->opened && !entry->loaded) {
        entry->wanted = true;
        tx__push(entry->tx, &entry->tx->wanted, entry);
    }
}

void tx_prefetch(struct tx *tx, uint32_t db, struct bytes key)
{
    if (layout_key_fits(key)) {
        want(tx__entry_of(tx, db, key));
    }
}

bool tx_is_stored(struct tx *tx, uint32_t db, struct bytes key)
{
    struct tx_entry *entry = tx__entry_of(tx, db, key);
    ASSERT(!entry->changed);
    if (!entry->loaded) {
        want(entry);
        tx__load_wanted(tx);
    }
    if (entry->is_guess) {
        tx_retry(tx); /* the commit would not check it */
    }
    return entry->stored.size > 0;
}

struct object *tx_get(struct tx *tx, uint32_t db, struct bytes key)
{
    struct tx_entry *entry = tx__entry_of(tx, db, key);
    if (entry->opened) {
        return &entry->object;
    }
    if (!entry->loaded) {
        want(entry);
        tx__load_wanted(tx);
    }
    if (!head_decode(entry->stored, &entry->head)) {
        tx__corrupt(entry);
    }
    entry->object.type = entry->head.type;
    entry->object.expire_at_ms = entry->head.expire_at_ms;
    entry->object.data = entry->head.data;
    if (entry->head.fields.first_ms != 0) {
        tx__open_fields(entry);
    }
    entry->claims = entry->head.claims;
    entry->ttl_set = entry->is_intent; /* the row's own TTL is only the marker of an intent */
    entry->ttl_ms = entry->intent_ttl_ms;
    entry->opened = true;
    entry->read = true;
    entry->was_absent = entry->object.type == OBJECT_NONE;
    tx->events.has_absent_key |= entry->was_absent;
    tx->unused_bytes -= entry->unused_bytes;
    tx__push(tx, &tx->reads, entry);
    return &entry->object;
}

struct object *tx_replace(struct tx *tx, uint32_t db, struct bytes key, enum object_type type)
{
    struct tx_entry *entry = tx__entry_of(tx, db, key);
    entry->opened = true;
    object_reset(&entry->object, type);
    if (type == OBJECT_NONE) {
        object_add_event(&entry->object, 0, NULL); /* FLUSHDB has no events, but `new` follows */
    }
    return &entry->object;
}

size_t tx_changed_count(const struct tx *tx)
{
    return tx->changes.count;
}

struct object *tx_changed_at(const struct tx *tx, size_t index)
{
    return tx->changes.items[index];
}

bool tx_is_full(const struct tx *tx)
{
    return tx->reads.count + tx->changes.count + tx->rows.count + tx->garbage.count +
                   tx->events.expected_steps >=
               FULL_STEPS ||
           tx->memory_bytes - tx->loaded_bytes >= FULL_MEMORY_BYTES;
}

struct txn_step *tx__step(struct tx *tx, enum txn_step_kind kind, struct bytes key,
                          struct bytes value, uint64_t number)
{
    struct txn_step *step = tx_alloc(tx, sizeof(*step));
    *step = (struct txn_step){.kind = kind, .key = key, .value = value, .version = number};
    return step;
}

uint64_t object_version(struct object *object)
{
    struct tx_entry *entry = (struct tx_entry *)object;
    if (entry->is_guess) {
        tx_retry(entry->tx);
    }
    entry->watched = true;
    if (entry->changed) {
        return UINT64_MAX;
    }
    if (entry->stored.size > 0 || entry->tx->reads_as_stored) {
        return entry->version;
    }
    /* A head keeps its row's version when it becomes overdue. */
    return entry->version != 0 && !entry->is_intent ? entry->version ^ (UINT64_C(1) << 63) : 0;
}

uint64_t tx_edit_count(const struct tx *tx)
{
    return tx->edit_count;
}

uint64_t object_last_edit(const struct object *object)
{
    return ((const struct tx_entry *)object)->last_edit;
}

uint64_t object_read_version(const struct object *object)
{
    const struct tx_entry *entry = (const struct tx_entry *)object;
    return entry->read && !entry->is_guess ? entry->version : 0;
}

struct bytes object_committed_head(const struct object *object)
{
    return ((const struct tx_entry *)object)->encoded;
}

/* An edit frees no space. It can also need a flush, which a user at a limit might never complete. */
static bool allows_edits(struct tx *tx)
{
    return tx_shortage(tx) == NULL && !store_was_limited(tx->store);
}

void tx_require_cluster_time(struct tx *tx)
{
    if (!cluster_time_is_synchronized()) {
        tx_abort(tx, "TRYAGAIN the gateway has not read the controllers' clocks yet");
    }
}

static struct tree *open_tree(struct object *object, size_t index)
{
    struct tx_entry *entry = (struct tx_entry *)object;
    if (entry->trees[index] == NULL) {
        entry->trees[index] = tree_open(&tx__pager, entry, entry->head.roots[index]);
        if (allows_edits(entry->tx)) {
            tree_allow_edits(entry->trees[index]);
        }
    }
    return entry->trees[index];
}

struct tree *object_tree(struct object *object)
{
    return open_tree(object, 0);
}

struct tree *object_index(struct object *object)
{
    return open_tree(object, 1);
}

struct tx_entry *tx__mark_changed(struct object *object)
{
    struct tx_entry *entry = (struct tx_entry *)object;
    entry->last_edit = ++entry->tx->edit_count;
    if (!entry->changed) {
        entry->changed = true;
        tx__push(entry->tx, &entry->tx->changes, entry);
    }
    return entry;
}

static void set_expiry(struct object *object, int64_t expire_at_ms, int64_t ttl_ms)
{
    struct tx_entry *entry = tx__mark_changed(object);
    object->expire_at_ms = expire_at_ms;
    entry->ttl_set = true;
    entry->ttl_ms = ttl_ms;
}

void object_reset(struct object *object, enum object_type type)
{
    struct tx_entry *entry = (struct tx_entry *)object;
    entry->needs_sweep |= entry->head.has_pages;
    entry->head = (struct head){0};
    memset(entry->trees, 0, sizeof(entry->trees));
    *object = (struct object){.db = object->db, .key = object->key, .type = type};
    object_persist(object);
}

void object_changed(struct object *object)
{
    tx__mark_changed(object);
    if (object->type != OBJECT_STRING && object->type != OBJECT_STREAM &&
        tree_count(object_tree(object)) == 0) {
        object_reset(object, OBJECT_NONE);
    }
}

void object_copy(struct object *to, struct object *from)
{
    ASSERT(to != from);
    object_reset(to, from->type);
    to->fields = from->fields;
    to->data = tx_copy(((struct tx_entry *)to)->tx, from->data);
    for (size_t i = 0; i < HEAD_TREES; i++) {
        tree_copy(open_tree(to, i), open_tree(from, i));
    }
    if (from->expire_at_ms != 0) {
        set_expiry(to, from->expire_at_ms, object_ttl_ms(from));
    }
}

void object_swap(struct object *one, struct object *other)
{
    fiber_work(FIBER_ITEM_WORK + one->data.size + other->data.size);
    for (size_t i = 0; i < HEAD_TREES; i++) {
        (void)open_tree(one, i); /* their pager must not refer to the copy below */
    }
    struct tx_entry former = *(struct tx_entry *)one;
    object_copy(one, other);
    object_copy(other, &former.object);
    object_add_event(one, 0, NULL); /* a swap has no events, but decides whether `new` follows */
    object_add_event(other, 0, NULL);
}

void object_expire_at(struct object *object, int64_t unix_ms)
{
    struct tx *tx = ((struct tx_entry *)object)->tx;
    if (tx_deadline_has_passed(tx, unix_ms)) {
        object_reset(object, OBJECT_NONE);
    } else {
        set_expiry(object, unix_ms, unix_ms - tx_now_ms(tx));
    }
}

void object_persist(struct object *object)
{
    set_expiry(object, 0, 0);
}

int64_t object_ttl_ms(struct object *object)
{
    struct tx_entry *entry = (struct tx_entry *)object;
    if (object->expire_at_ms == 0) {
        return -1;
    }
    int64_t left_ms = object->expire_at_ms - tx_now_ms(entry->tx);
    return left_ms > 0 ? left_ms : 1;
}

void tx__encode(struct tx_entry *entry)
{
    fiber_work(FIBER_ITEM_WORK + entry->object.data.size);
    struct head *head = &entry->head;
    ASSERT_CMP(entry->object.data.size, <=, OBJECT_DATA_BYTES_MAX);
    head->type = entry->object.type;
    head->expire_at_ms = entry->object.expire_at_ms;
    head->data = entry->object.data;
    tx__encode_fields(entry);
    tx__encode_hold(entry);
    if (head->type != OBJECT_NONE && (entry->trees[0] != NULL || entry->trees[1] != NULL)) {
        head->has_pages = false;
        for (size_t i = 0; i < HEAD_TREES; i++) {
            struct tree *tree = open_tree(&entry->object, i);
            head->roots[i] = tree_save(tree);
            head->has_pages |= entry->has_new_pages || tree_has_pages(tree);
        }
    }
    struct buf *value = tx__buffer();
    head_encode(value, head);
    entry->encoded = tx_copy(entry->tx, buf_view(value));
}
