/* See key_changes.h. It walks the subtrees of the key range that have changed, and sorts what it finds
 * into the order of the log. */
#include "gateway/etcd/index/key_changes.h"

#include "base/containers/array.h"
#include "gateway/etcd/index/entry_tree.h"

#include <stdlib.h>

/* The walk also reads the older entries that share a leaf with a change. */
enum { CHANGES_MAX = 2048, ENTRIES_MAX = 16 * 1024 };

struct search {
    uint64_t first; /* position */
    size_t entry_count;
    ARRAY(uint64_t) positions;
};

static bool is_within_limits(const struct search *search)
{
    return search->entry_count <= ENTRIES_MAX && search->positions.count <= CHANGES_MAX;
}

static bool note_entry(void *context, const struct entry *entry)
{
    struct search *search = context;
    search->entry_count++;
    if (entry->position >= search->first) {
        ARRAY_PUSH(&search->positions, entry->position);
    }
    return is_within_limits(search);
}

static int by_position(const void *left, const void *right)
{
    uint64_t a = *(const uint64_t *)left, b = *(const uint64_t *)right;
    return (a > b) - (a < b);
}

struct relay {
    etcd_visit_fn visit;
    void *context;
    bool continues;
};

static bool visit_first(void *context, const struct etcd_record *record)
{
    struct relay *relay = context;
    relay->continues = relay->visit(relay->context, record);
    return false;
}

bool etcd_index_key_changes(const struct etcd_index *index, struct etcd_keys keys,
                            uint64_t position, etcd_visit_fn visit, void *context)
{
    const struct entry_probe from = {keys.key, .revision = INT64_MIN, .order = ENTRY_BY_KEY};
    struct entry_probe to = {keys.end, .revision = INT64_MIN, .order = ENTRY_BY_KEY};
    if (keys.end.size == 0) {
        to.key = keys.key;
        to.revision = INT64_MAX;
    }
    bool is_unbounded = bytes_equal(keys.end, bytes_of("", 1));
    struct search search = {.first = position};
    entry_tree_walk(etcd_index__keys(index), &(struct entry_walk){.from = &from,
                                                                  .to = is_unbounded ? NULL : &to,
                                                                  .visit = note_entry,
                                                                  .context = &search,
                                                                  .changed_since = position});
    bool is_complete = is_within_limits(&search);
    if (is_complete && search.positions.count > 0) {
        qsort(search.positions.items, search.positions.count, sizeof(uint64_t), by_position);
        struct relay relay = {visit, context, true};
        for (size_t i = 0; i < search.positions.count && relay.continues; i++) {
            relay.continues = false; /* a tentative change is not visited */
            etcd_index_changes(index, search.positions.items[i], visit_first, &relay);
        }
    }
    ARRAY_DEINIT(&search.positions);
    return is_complete;
}
