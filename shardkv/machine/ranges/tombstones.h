/* A list of range tombstones or of intents (docs/internals/ordered-prefixes.md), as an immutable blob
 * that records and views share. NULL is the empty list. Pure.
 *
 * Packed, oldest first: { varint number, key interval } */
#ifndef SHARDKV_MACHINE_RANGES_TOMBSTONES_H
#define SHARDKV_MACHINE_RANGES_TOMBSTONES_H

#include "proto/ranges/key_interval.h"
#include "shardkv/machine/shard_record.h"

struct tombstone {
    uint64_t number; /* it hides lower versions; for an intent, the token */
    struct key_interval keys;
};

struct reader tombstones_reader(const struct blob *list);
/* *out borrows from the list. False: the list has ended, or reader->failed. */
bool tombstones_next(struct reader *reader, struct tombstone *out);
size_t tombstones_count(const struct blob *list);
bool tombstones_overlap(const struct blob *list, struct key_interval keys);

bool tombstones__hide(const struct blob *list, struct bytes key, uint64_t version);
static inline bool tombstones_hide(const struct blob *list, struct bytes key, uint64_t version)
{
    return list != NULL && tombstones__hide(list, key, version);
}

/* These replace *list. Their arguments may borrow from it. */
/* Ignores a tombstone without keys. */
void tombstones_add(struct blob **list, struct tombstone added);
/* Adds the parts of `other` that are within `keys`. `other` must not be *list. */
void tombstones_add_within(struct blob **list, const struct blob *other, struct key_interval keys);
/* KEY_INTERVAL_NONE removes the first one. */
void tombstones_shrink_first(struct blob **list, struct key_interval keys);
void tombstones_remove_overlapping(struct blob **list, struct key_interval keys);
void tombstones_clear(struct blob **list);

/* Whether KV_COMMAND_SWEEP has work. A frozen shard is swept too, because it cannot be copied before.
 * That includes a released suspect copy, which stays suspect until its destination has installed it. */
static inline bool shard_record_sweeps(const struct shard_record *record)
{
    return record->tombstones != NULL &&
           (!record->is_suspect || shard_record_is_released(record)) &&
           (record->state == SHARD_SERVING || record->state == SHARD_FROZEN);
}

#endif
