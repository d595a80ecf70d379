/* Each record is one allocation, to which several trees point. All versions of a key are neighbours
 * in one tree, so a long history costs a read only logarithmic time.
 *
 * B+ trees order the records by position, by key and revision, and by lease. Each subtree stores
 * its number of live keys and the positions of its oldest and newest change. A count therefore
 * reads only the subtrees that changed after its revision, and a range skips runs of old
 * versions and deleted keys.
 *
 * Superseded records wait in queues. Puts leave before the deletes that follow them, so an
 * interrupted compaction never brings a key back. */
#include "gateway/etcd/index/index.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "gateway/etcd/index/entry_tree.h"
#include "gateway/etcd/index/key_changes.h"

#include <stdlib.h>
#include <string.h>

enum { STEP_ENTRIES = 8192, STEP_LEAVES = 256, ALLOCATOR_BYTES = 16, VERSION_IMPLIED = -1 };

/* Only LEASE_LOG, KEYS, LEASES and ATTACHED keep their summaries current. */
enum tree {
    KEY_LOG,   /* owns the puts and deletes */
    LEASE_LOG, /* owns the grants and revocations */
    KEYS,
    LEASES,
    ATTACHED, /* puts with a lease */
    /* The entries that are not live, in an order in which they can be deleted. */
    DEAD_LEASES,
    DEAD_PUTS,
    DELETES,
    TREE_COUNT
};

static const enum entry_order ORDERS[TREE_COUNT] = {
    [KEY_LOG] = ENTRY_BY_POSITION, [LEASE_LOG] = ENTRY_BY_POSITION, [KEYS] = ENTRY_BY_KEY,
    [LEASES] = ENTRY_BY_LEASE,     [ATTACHED] = ENTRY_BY_LEASE,     [DEAD_LEASES] = ENTRY_BY_END,
    [DEAD_PUTS] = ENTRY_BY_END,    [DELETES] = ENTRY_BY_END,
};

static const struct {
    enum tree log, versions, dead;
} TREES_OF[] = {
    [ETCD_RECORD_PUT] = {KEY_LOG, KEYS, DEAD_PUTS},
    [ETCD_RECORD_DELETE] = {KEY_LOG, KEYS, DELETES},
    [ETCD_RECORD_GRANT] = {LEASE_LOG, LEASES, DEAD_LEASES},
    [ETCD_RECORD_REVOKE] = {LEASE_LOG, LEASES, DEAD_LEASES},
};

struct etcd_index {
    struct entry_tree trees[TREE_COUNT];
    uint64_t committed; /* records from this position on are tentative */
    uint64_t retained;  /* no dropped entry is visible from this position on */
    uint64_t entry_bytes, stored_bytes, history_bytes;
};

static bool is_unbounded(struct etcd_keys keys)
{
    return keys.end.size == 1 && keys.end.data[0] == 0;
}

bool etcd_keys_contain(struct etcd_keys keys, struct bytes key)
{
    if (keys.end.size == 0) {
        return bytes_equal(keys.key, key);
    }
    return bytes_compare(key, keys.key) >= 0 &&
           (is_unbounded(keys) || bytes_compare(key, keys.end) < 0);
}

struct etcd_index *etcd_index_create(void)
{
    return mem_calloc(1, sizeof(struct etcd_index));
}

bool etcd_index_destroy_step(struct etcd_index *index)
{
    unsigned leaves = 0;
    for (enum tree tree = 0; index != NULL && tree < TREE_COUNT; tree++) {
        while (entry_tree_free_leaf(&index->trees[tree], tree == KEY_LOG || tree == LEASE_LOG)) {
            if (++leaves == STEP_LEAVES) {
                return false;
            }
        }
    }
    free(index);
    return true;
}

void etcd_index_destroy(struct etcd_index *index)
{
    while (!etcd_index_destroy_step(index)) {
    }
}

uint64_t etcd_index_memory_bytes(const struct etcd_index *index)
{
    uint64_t total = sizeof(*index) + index->entry_bytes;
    for (enum tree tree = 0; tree < TREE_COUNT; tree++) {
        total += index->trees[tree].node_bytes;
    }
    return total;
}

uint64_t etcd_index_stored_bytes(const struct etcd_index *index)
{
    return index->stored_bytes;
}

/* ---- entries ---- */

static size_t entry_size(size_t key_size)
{
    return max_of(sizeof(struct entry), offsetof(struct entry, key) + key_size);
}

static struct entry *create_entry(struct etcd_index *index, const struct etcd_record *record)
{
    bool is_grant = record->kind == ETCD_RECORD_GRANT;
    size_t key_size = TREES_OF[record->kind].log == KEY_LOG ? record->key.size : 0;
    struct entry *entry = mem_alloc(entry_size(key_size));
    *entry = (struct entry){
        .position = record->position,
        .end = is_grant || record->kind == ETCD_RECORD_PUT ? ENTRY_LIVE : record->position,
        .revision = record->revision,
        .create_revision = record->create_revision,
        .version = is_grant ? record->ttl_s : record->version,
        .lease = record->lease,
        .value_size = record->value_size,
        .key_size = (uint32_t)key_size,
        .kind = (uint8_t)record->kind,
    };
    if (key_size > 0) {
        memcpy(entry->key, record->key.data, key_size);
    }
    index->entry_bytes += entry_size(key_size) + ALLOCATOR_BYTES;
    index->stored_bytes += key_size + entry->value_size;
    return entry;
}

static struct etcd_record record_of(const struct entry *entry)
{
    bool is_grant = entry->kind == ETCD_RECORD_GRANT;
    return (struct etcd_record){
        .position = entry->position,
        .revision = entry->revision,
        .key = entry_key(entry),
        .create_revision = entry->create_revision,
        .version = entry->kind == ETCD_RECORD_PUT ? entry->version : 0,
        .lease = entry->lease,
        .ttl_s = is_grant ? entry->version : 0,
        .value_size = entry->value_size,
        .kind = entry->kind,
    };
}

static bool is_attached(const struct entry *entry)
{
    return entry->kind == ETCD_RECORD_PUT && entry->lease != 0;
}

static struct entry *seek(const struct etcd_index *index, enum tree tree, const struct entry *entry,
                          struct entry_cursor *cursor)
{
    struct entry_probe probe = {entry_key(entry), entry->lease, entry->revision,
                                entry->position,  entry->end,   ORDERS[tree]};
    return entry_tree_seek(&index->trees[tree], &probe, cursor);
}

static struct entry *last_up_to(const struct etcd_index *index, enum tree tree,
                                const struct entry_probe *probe)
{
    struct entry_cursor cursor;
    return entry_tree_seek(&index->trees[tree], probe, &cursor);
}

static void push(struct etcd_index *index, enum tree tree, struct entry *entry)
{
    struct entry_cursor cursor;
    const struct entry *last = entry_tree_seek(&index->trees[tree], NULL, &cursor);
    ASSERT(last == NULL || ORDERS[tree] == ENTRY_BY_END || last->position < entry->position);
    entry_tree_insert(&index->trees[tree], &cursor, entry);
}

static void remove_from(struct etcd_index *index, enum tree tree, const struct entry *entry)
{
    struct entry_cursor cursor;
    const struct entry *found = seek(index, tree, entry, &cursor);
    ASSERT(found == entry);
    entry_tree_remove(&index->trees[tree], &cursor);
}

static uint64_t history_bytes_of(const struct entry *entry)
{
    return TREES_OF[entry->kind].log == KEY_LOG ? entry_size(entry->key_size) + ALLOCATOR_BYTES : 0;
}

static void add_dead(struct etcd_index *index, struct entry *entry)
{
    push(index, TREES_OF[entry->kind].dead, entry);
    index->history_bytes += history_bytes_of(entry);
}

static void remove_dead(struct etcd_index *index, const struct entry *entry)
{
    remove_from(index, TREES_OF[entry->kind].dead, entry);
    index->history_bytes -= history_bytes_of(entry);
}

/* The caller frees it. */
static void unlink_entry(struct etcd_index *index, const struct entry *entry)
{
    remove_from(index, TREES_OF[entry->kind].log, entry);
    remove_from(index, TREES_OF[entry->kind].versions, entry);
    if (entry->end != ENTRY_LIVE) {
        remove_dead(index, entry);
    }
    if (is_attached(entry)) {
        remove_from(index, ATTACHED, entry);
    }
    index->entry_bytes -= entry_size(entry->key_size) + ALLOCATOR_BYTES;
    index->stored_bytes -= (uint64_t)entry->key_size + entry->value_size;
}

/* Supersedes or revives an entry, which `cursor` has found among the versions. */
static void set_end(struct etcd_index *index, struct entry *entry,
                    const struct entry_cursor *cursor, uint64_t end)
{
    if (end == ENTRY_LIVE) {
        remove_dead(index, entry);
    } else {
        add_dead(index, entry);
    }
    entry->end = end;
    entry_tree_toggled(&index->trees[TREES_OF[entry->kind].versions], cursor);
    if (is_attached(entry) || entry->kind == ETCD_RECORD_GRANT) {
        enum tree tree = is_attached(entry) ? ATTACHED : LEASE_LOG;
        struct entry_cursor other;
        seek(index, tree, entry, &other);
        entry_tree_toggled(&index->trees[tree], &other);
    }
}

void etcd_index_append(struct etcd_index *index, const struct etcd_record *record)
{
    ASSERT(record->kind != ETCD_RECORD_DELETE_ATTACHED);
    struct entry *entry = create_entry(index, record);
    enum tree versions = TREES_OF[entry->kind].versions;
    push(index, TREES_OF[entry->kind].log, entry);
    struct entry_cursor cursor;
    struct entry *previous = seek(index, versions, entry, &cursor);
    if (previous != NULL && previous->end == ENTRY_LIVE &&
        (versions == KEYS ? bytes_equal(entry_key(previous), record->key)
                          : previous->lease == record->lease)) {
        set_end(index, previous, &cursor, entry->position);
    }
    entry_tree_insert(&index->trees[versions], &cursor, entry);
    if (entry->end != ENTRY_LIVE) {
        add_dead(index, entry);
    }
    if (is_attached(entry)) {
        seek(index, ATTACHED, entry, &cursor);
        entry_tree_insert(&index->trees[ATTACHED], &cursor, entry);
    }
}

void etcd_index_commit(struct etcd_index *index, uint64_t position)
{
    index->committed = max_of(index->committed, position);
}

void etcd_index_roll_back(struct etcd_index *index, uint64_t position)
{
    position = max_of(position, index->committed);
    for (enum tree log = KEY_LOG; log <= LEASE_LOG; log++) {
        struct entry *entry;
        while ((entry = last_up_to(index, log, NULL)) != NULL && entry->position >= position) {
            unlink_entry(index, entry);
            struct entry_cursor cursor;
            struct entry *previous = seek(index, TREES_OF[entry->kind].versions, entry, &cursor);
            if (previous != NULL && previous->end == entry->position) {
                set_end(index, previous, &cursor, ENTRY_LIVE);
            }
            free(entry);
        }
    }
}

/* ---- history ---- */

static const struct entry *last_change_up_to(const struct etcd_index *index, int64_t revision)
{
    struct entry_probe probe = {
        .order = ENTRY_BY_REVISION, .revision = revision, .position = UINT64_MAX};
    return last_up_to(index, KEY_LOG, &probe);
}

bool etcd_index_is_implied(const struct etcd_index *index, int64_t revision)
{
    const struct entry *last = last_change_up_to(index, revision);
    return last != NULL && last->revision == revision && last->version == VERSION_IMPLIED;
}

/* Changes before the result have at most this revision, and all others a higher one. */
static uint64_t position_after(const struct etcd_index *index, int64_t revision)
{
    const struct entry *last = last_change_up_to(index, revision);
    return last == NULL ? 0 : last->position + 1;
}

uint64_t etcd_index_position_of(const struct etcd_index *index, int64_t revision)
{
    return revision <= 0 ? 0 : position_after(index, revision - 1);
}

struct listing {
    etcd_visit_fn visit;
    void *context;
    int64_t revision_end; /* entries from this revision on are omitted */
    bool is_stopped;
};

static bool list_entry(void *context, const struct entry *entry)
{
    struct listing *listing = context;
    if (entry->revision < listing->revision_end) {
        struct etcd_record record = record_of(entry);
        listing->is_stopped = !listing->visit(listing->context, &record);
    }
    return !listing->is_stopped;
}

void etcd_index_changes(const struct etcd_index *index, uint64_t position, etcd_visit_fn visit,
                        void *context)
{
    struct entry_probe from = {.order = ENTRY_BY_POSITION, .position = position};
    struct entry_probe to = {.order = ENTRY_BY_POSITION, .position = index->committed};
    struct listing listing = {visit, context, INT64_MAX, false};
    struct entry_walk walk = {&from, &to, .visit = list_entry, .context = &listing};
    entry_tree_walk(&index->trees[KEY_LOG], &walk);
}

uint64_t etcd_index_history_bytes(const struct etcd_index *index)
{
    return index->history_bytes;
}

static bool lower_to_end(void *position, const struct entry *entry)
{
    *(uint64_t *)position = min_of(*(uint64_t *)position, entry->end);
    return false;
}

static bool take_revision(void *revision, const struct etcd_record *record)
{
    *(int64_t *)revision = record->revision;
    return false;
}

int64_t etcd_index_history_middle(const struct etcd_index *index)
{
    uint64_t oldest = UINT64_MAX;
    const struct entry_walk first = {.visit = lower_to_end, .context = &oldest};
    entry_tree_walk(&index->trees[DEAD_PUTS], &first);
    entry_tree_walk(&index->trees[DELETES], &first);
    if (oldest >= index->committed) {
        return 0;
    }
    const struct entry_probe probe = {.order = ENTRY_BY_POSITION, .position = index->committed - 1};
    const struct entry *newest = last_up_to(index, KEY_LOG, &probe);
    int64_t revision = 0;
    if (newest != NULL && newest->position >= oldest) {
        etcd_index_changes(index, oldest + (newest->position - oldest) / 2, take_revision,
                           &revision);
    }
    return revision;
}

const struct entry_tree *etcd_index__keys(const struct etcd_index *index)
{
    return &index->trees[KEYS];
}

/* ---- keys ---- */

/* Visits or counts the visible entries. */
struct reader {
    etcd_visit_fn visit;
    void *context;
    int64_t *total;
    uint64_t position;
    int64_t entries_left;
    struct bytes first_key, next_key;
};

/* A step may end only where it has not yet counted a version of the entry's key. */
static bool can_resume_at(const struct reader *reader, const struct entry *entry)
{
    return entry->position < reader->position && !bytes_equal(entry_key(entry), reader->first_key);
}

static bool read_entry(void *context, const struct entry *entry)
{
    struct reader *reader = context;
    if (--reader->entries_left < 0 && can_resume_at(reader, entry)) {
        reader->next_key = entry_key(entry);
        return false;
    }
    if (entry->position >= reader->position || entry->end < reader->position) {
        return true;
    }
    if (reader->total != NULL) {
        ++*reader->total;
        return true;
    }
    struct etcd_record record = record_of(entry);
    return reader->visit(reader->context, &record);
}

static void read_tree(const struct entry_tree *tree, const struct entry_probe *from,
                      const struct entry_probe *to, struct reader *reader)
{
    entry_tree_walk(tree, &(struct entry_walk){from, to, reader->position, reader->total,
                                               read_entry, reader, .skips = true});
}

static struct bytes read_keys(const struct etcd_index *index, struct etcd_keys keys,
                              int64_t revision, struct reader reader)
{
    struct entry_probe from = {keys.key, .revision = INT64_MIN, .order = ENTRY_BY_KEY};
    struct entry_probe to = {keys.end, .revision = INT64_MIN, .order = ENTRY_BY_KEY};
    if (keys.end.size == 0) {
        to.key = keys.key;
        to.revision = INT64_MAX;
    }
    const struct entry *last = last_up_to(index, KEY_LOG, NULL);
    bool is_newest = last == NULL || last->revision <= revision;
    reader.position = is_newest ? UINT64_MAX : position_after(index, revision);
    reader.first_key = keys.key;
    read_tree(&index->trees[KEYS], &from, is_unbounded(keys) ? NULL : &to, &reader);
    return reader.next_key;
}

bool etcd_index_get(const struct etcd_index *index, struct bytes key, int64_t revision,
                    struct etcd_record *out)
{
    struct entry_probe probe = {key, .revision = revision, .position = UINT64_MAX,
                                .order = ENTRY_BY_KEY};
    const struct entry *entry = last_up_to(index, KEYS, &probe);
    if (entry == NULL || entry->kind != ETCD_RECORD_PUT || !bytes_equal(entry_key(entry), key)) {
        return false;
    }
    *out = record_of(entry);
    return true;
}

void etcd_index_range(const struct etcd_index *index, struct etcd_keys keys, int64_t revision,
                      etcd_visit_fn visit, void *context)
{
    read_keys(index, keys, revision, (struct reader){visit, context, .entries_left = INT64_MAX});
}

int64_t etcd_index_count(const struct etcd_index *index, struct etcd_keys keys, int64_t revision)
{
    int64_t total = 0;
    read_keys(index, keys, revision, (struct reader){.total = &total, .entries_left = INT64_MAX});
    return total;
}

struct bytes etcd_index_range_step(const struct etcd_index *index, struct etcd_keys keys,
                                   int64_t revision, etcd_visit_fn visit, void *context)
{
    return read_keys(index, keys, revision,
                     (struct reader){visit, context, .entries_left = STEP_ENTRIES});
}

struct bytes etcd_index_count_step(const struct etcd_index *index, struct etcd_keys keys,
                                   int64_t revision, int64_t *total)
{
    return read_keys(index, keys, revision,
                     (struct reader){.total = total, .entries_left = STEP_ENTRIES});
}

/* ---- leases ---- */

static uint64_t end_of(const struct etcd_index *index, enum etcd_view view)
{
    return view == ETCD_COMMITTED ? index->committed : UINT64_MAX;
}

static struct reader reader_of(uint64_t position, etcd_visit_fn visit, void *context)
{
    return (struct reader){visit, context, .position = position, .entries_left = INT64_MAX};
}

static void read_lease(const struct entry_tree *tree, int64_t id, struct bytes first,
                       struct reader reader)
{
    struct entry_probe from = {first, id, INT64_MIN, .order = ENTRY_BY_LEASE};
    struct entry_probe to = {BYTES_EMPTY, id + (id < INT64_MAX), INT64_MIN,
                             .order = ENTRY_BY_LEASE};
    read_tree(tree, &from, id < INT64_MAX ? &to : NULL, &reader);
}

static bool copy_record(void *context, const struct etcd_record *record)
{
    *(struct etcd_record *)context = *record;
    return false;
}

bool etcd_index_lease(const struct etcd_index *index, enum etcd_view view, int64_t id,
                      struct etcd_record *out)
{
    *out = (struct etcd_record){0};
    read_lease(&index->trees[LEASES], id, BYTES_EMPTY,
               reader_of(end_of(index, view), copy_record, out));
    return out->kind == ETCD_RECORD_GRANT;
}

void etcd_index_leases_from(const struct etcd_index *index, uint64_t position, int64_t first,
                            etcd_visit_fn visit, void *context)
{
    struct entry_probe from = {BYTES_EMPTY, first, INT64_MIN, .order = ENTRY_BY_LEASE};
    struct reader reader = reader_of(position, visit, context);
    read_tree(&index->trees[LEASES], &from, NULL, &reader);
}

void etcd_index_leases(const struct etcd_index *index, enum etcd_view view, etcd_visit_fn visit,
                       void *context)
{
    etcd_index_leases_from(index, end_of(index, view), INT64_MIN, visit, context);
}

void etcd_index_lease_keys_from(const struct etcd_index *index, uint64_t position, int64_t id,
                                struct bytes first, etcd_visit_fn visit, void *context)
{
    read_lease(&index->trees[ATTACHED], id, first, reader_of(position, visit, context));
}

void etcd_index_lease_keys(const struct etcd_index *index, enum etcd_view view, int64_t id,
                           etcd_visit_fn visit, void *context)
{
    etcd_index_lease_keys_from(index, end_of(index, view), id, BYTES_EMPTY, visit, context);
}

uint64_t etcd_index_lease_key_count(const struct etcd_index *index, int64_t id)
{
    int64_t total = 0;
    struct reader reader = reader_of(UINT64_MAX, NULL, NULL);
    reader.total = &total;
    read_lease(&index->trees[ATTACHED], id, BYTES_EMPTY, reader);
    return (uint64_t)total;
}

void etcd_index_append_implied(struct etcd_index *index, const struct etcd_record *record)
{
    struct etcd_record put = {0};
    etcd_index_lease_keys(index, ETCD_TENTATIVE, record->lease, copy_record, &put);
    ASSERT(put.kind == ETCD_RECORD_PUT);
    etcd_index_append(index, &(struct etcd_record){.position = record->position,
                                                   .revision = record->revision,
                                                   .key = put.key,
                                                   .version = VERSION_IMPLIED,
                                                   .kind = ETCD_RECORD_DELETE});
}

void etcd_index_grants(const struct etcd_index *index, uint64_t position, etcd_visit_fn visit,
                       void *context)
{
    struct entry_probe from = {.order = ENTRY_BY_POSITION, .position = position};
    struct reader reader = reader_of(index->committed, visit, context);
    read_tree(&index->trees[LEASE_LOG], &from, NULL, &reader);
}

/* ---- garbage ---- */

static void list_dead(const struct entry_tree *tree, uint64_t end, struct listing *listing)
{
    struct entry_probe to = {.order = ENTRY_BY_END, .end = end};
    if (!listing->is_stopped) {
        entry_tree_walk(tree,
                        &(struct entry_walk){.to = &to, .visit = list_entry, .context = listing});
    }
}

void etcd_index_garbage(const struct etcd_index *index, int64_t compacted, uint64_t position,
                        etcd_visit_fn visit, void *context)
{
    position = min_of(position, index->committed);
    struct listing listing = {visit, context, INT64_MAX, false};
    list_dead(&index->trees[DEAD_LEASES], position, &listing);
    /* A watch may start at `compacted`. Deletes go last, or the puts before them would reappear. */
    listing.revision_end = compacted;
    /* Only its put stores the key of an implied delete, so both go together. */
    int64_t superseded = compacted - etcd_index_is_implied(index, compacted);
    list_dead(&index->trees[DEAD_PUTS], min_of(position, position_after(index, superseded)),
              &listing);
    list_dead(&index->trees[DELETES], min_of(position, etcd_index_position_of(index, compacted)),
              &listing);
}

bool etcd_index_retains(const struct etcd_index *index, uint64_t position)
{
    return position >= index->retained;
}

void etcd_index_drop(struct etcd_index *index, uint64_t position)
{
    struct entry_probe probe = {.order = ENTRY_BY_POSITION, .position = position};
    for (enum tree log = KEY_LOG; log <= LEASE_LOG; log++) {
        struct entry *entry = last_up_to(index, log, &probe);
        if (entry != NULL && entry->position == position) {
            ASSERT_CMP(entry->end, <, index->committed);
            index->retained = max_of(index->retained, entry->end + 1);
            unlink_entry(index, entry);
            free(entry);
            return;
        }
    }
}
