/* A keyspace's records in memory, without their values. It does no I/O, and never suspends.
 * Pointers to records are valid until the index changes, so callers copy them before they suspend. */
#ifndef GATEWAY_ETCD_INDEX_INDEX_H
#define GATEWAY_ETCD_INDEX_INDEX_H

#include "proto/etcd/rows.h"

struct etcd_index;

/* As in the API: an empty `end` means one key, and "\0" all keys from `key` on. */
struct etcd_keys {
    struct bytes key, end;
};
bool etcd_keys_contain(struct etcd_keys keys, struct bytes key);

struct etcd_index *etcd_index_create(void);
void etcd_index_destroy(struct etcd_index *index);
/* Frees a part, in about a millisecond. Repeat it, and call nothing else, until it returns true. */
bool etcd_index_destroy_step(struct etcd_index *index);
uint64_t etcd_index_memory_bytes(const struct etcd_index *index);
uint64_t
etcd_index_stored_bytes(const struct etcd_index *index); /* keys and values of all records */

/* Copies the record. Positions must rise, and revisions must not fall. Earlier records of its key or
 * lease may be missing. It is *tentative* until it is committed or rolled back. */
void etcd_index_append(struct etcd_index *index, const struct etcd_record *record);
/* Appends an implied delete of the first key of `record->lease`, at the record's position and revision. */
void etcd_index_append_implied(struct etcd_index *index, const struct etcd_record *record);
/* Whether the revision consists of implied deletes. Only a compaction above it frees their puts. */
bool etcd_index_is_implied(const struct etcd_index *index, int64_t revision);
/* Commits the records before `position`. */
void etcd_index_commit(struct etcd_index *index, uint64_t position);
/* Removes the tentative records from `position` on. Each takes about as long as its append. */
void etcd_index_roll_back(struct etcd_index *index, uint64_t position);

/* Gets a temporary record, whose key lives until the index changes. False stops the visit. */
typedef bool (*etcd_visit_fn)(void *context, const struct etcd_record *record);

/* ---- keys at a revision that is not compacted ---- */

bool etcd_index_get(const struct etcd_index *index, struct bytes key, int64_t revision,
                    struct etcd_record *out);
/* In key order. */
void etcd_index_range(const struct etcd_index *index, struct etcd_keys keys, int64_t revision,
                      etcd_visit_fn visit, void *context);
/* Takes logarithmic time, plus time for each change to `keys` since `revision`. */
int64_t etcd_index_count(const struct etcd_index *index, struct etcd_keys keys, int64_t revision);
/* These do about a millisecond of the same work. They return the key at which to continue, which
 * lives until the index changes. It is empty at the end, and if `visit` has returned false. */
struct bytes etcd_index_range_step(const struct etcd_index *index, struct etcd_keys keys,
                                   int64_t revision, etcd_visit_fn visit, void *context);
struct bytes etcd_index_count_step(const struct etcd_index *index, struct etcd_keys keys,
                                   int64_t revision, int64_t *total); /* adds to *total */

/* ---- history ---- */

/* Where etcd_index_changes finds the first change with at least this revision. */
uint64_t etcd_index_position_of(const struct etcd_index *index, int64_t revision);
/* The committed puts and deletes from `position` on, in their order. */
void etcd_index_changes(const struct etcd_index *index, uint64_t position, etcd_visit_fn visit,
                        void *context);

/* The memory of the superseded puts and of the deletes, without that of the trees. */
uint64_t etcd_index_history_bytes(const struct etcd_index *index);
/* The revision of the change halfway between the oldest one that made history and the newest committed
 * one. 0: there is no history. */
int64_t etcd_index_history_middle(const struct etcd_index *index);

/* ---- leases ---- */

enum etcd_view { ETCD_COMMITTED, ETCD_TENTATIVE };
/* Finds the grant of a lease that is not revoked. */
bool etcd_index_lease(const struct etcd_index *index, enum etcd_view view, int64_t id,
                      struct etcd_record *out);
void etcd_index_leases(const struct etcd_index *index, enum etcd_view view, etcd_visit_fn visit,
                       void *context);
/* In key order. */
void etcd_index_lease_keys(const struct etcd_index *index, enum etcd_view view, int64_t id,
                           etcd_visit_fn visit, void *context);
/* In the tentative view. Takes logarithmic time. */
uint64_t etcd_index_lease_key_count(const struct etcd_index *index, int64_t id);
/* For a visit in steps. Both read the state before `position`, and include `first`. Leases are in the
 * order of their IDs. */
void etcd_index_leases_from(const struct etcd_index *index, uint64_t position, int64_t first,
                            etcd_visit_fn visit, void *context);
void etcd_index_lease_keys_from(const struct etcd_index *index, uint64_t position, int64_t id,
                                struct bytes first, etcd_visit_fn visit, void *context);
/* False: etcd_index_drop may have freed a part of that state. */
bool etcd_index_retains(const struct etcd_index *index, uint64_t position);
/* The committed, unrevoked grants from `position` on, in their order. */
void etcd_index_grants(const struct etcd_index *index, uint64_t position, etcd_visit_fn visit,
                       void *context);

/* ---- garbage ---- */

/* Visits the records that no read or watch from revision `compacted` on needs: superseded puts, deletes,
 * and the records of revoked leases. Only committed records before `position` make others unnecessary.
 * Deleting any prefix of them leaves a valid log. Takes constant time for each visited record. */
void etcd_index_garbage(const struct etcd_index *index, int64_t compacted, uint64_t position,
                        etcd_visit_fn visit, void *context);
/* Frees a record that etcd_index_garbage has visited. Call it after the visit, in the same order. */
void etcd_index_drop(struct etcd_index *index, uint64_t position);

#endif
