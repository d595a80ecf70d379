/* Applies a change of a key to a table.
 *
 * A read enters the table only when its run commits, so a change can overtake it. A fixed array of
 * recent changes reveals that. If it has lost a change, the read counts as overtaken. */
#include "gateway/redis/tracking/internal.h"

#include "gateway/redis/storage/layout.h"

enum { RECENT_SLOTS = 16 * 1024 };

struct recent_change {
    uint64_t hash; /* of the table and the key */
    uint64_t version;
    uint64_t applied_at;
    uint64_t previous_at;    /* of the change that it has replaced in the slot */
    uint64_t run_started_at; /* identifies the run that made it; 0: none */
    bool is_deletion;
};

static struct recent_change recent[RECENT_SLOTS];

static uint64_t hash_of(const struct tracking_table *table, uint32_t db, struct bytes key)
{
    return layout_hash(db, key) ^ (uintptr_t)table;
}

void tracking_table_broadcast(struct tracking_table *table, const struct key_change *change)
{
    for (size_t i = 0; i < hash_table_count(&table->broadcasters); i++) {
        struct tracker *tracker = hash_table_at(&table->broadcasters, i);
        if (tracking_find_prefix(&tracker->settings, change->key) != NULL) {
            tracker_invalidate(tracker, change);
        }
    }
}

void tracking_table_apply(struct tracking_table *table, const struct key_change *change)
{
    uint64_t hash = hash_of(table, change->db, change->key);
    struct recent_change *slot = &recent[hash % RECENT_SLOTS];
    *slot = (struct recent_change){
        .hash = hash,
        .version = change->version,
        .applied_at = tracking__now(),
        .previous_at = slot->applied_at,
        .run_started_at = change->run != NULL ? tracking_run_started_at(change->run) : 0,
        .is_deletion = change->is_deletion};
    tracked_keys_invalidate(table, change);
    tracking_table_broadcast(table, change);
}

bool tracking_table_has_overtaken(const struct tracking_table *table, uint64_t started_at,
                                  const struct object *object, struct key_state state)
{
    uint64_t hash = hash_of(table, object->db, object->key);
    const struct recent_change *slot = &recent[hash % RECENT_SLOTS];
    const struct key_change change = {.version = slot->version, .is_deletion = slot->is_deletion};
    return table->reset_at > started_at || slot->previous_at > started_at ||
           (slot->applied_at > started_at && slot->hash == hash &&
            slot->run_started_at != started_at && key_change_outdates(&change, state));
}
