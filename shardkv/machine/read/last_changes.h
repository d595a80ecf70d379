/* An upper bound on the log index of each key's last change, also for absent keys. Keys share the
 * slots of a fixed table. It is neither stored nor replicated (docs/internals/transactions.md).
 *
 * Thread: the apply thread. */
#ifndef SHARDKV_MACHINE_LAST_CHANGES_H
#define SHARDKV_MACHINE_LAST_CHANGES_H

#include "shardkv/machine/kv_command.h"

struct last_changes;

/* A secret `seed` keeps a user from choosing a key that shares the slot of another user's key.
 * gives; release it with free(). */
struct last_changes *last_changes_create(uint64_t seed);
/* Any key may have changed at or before this index. */
void last_changes_raise_floor(struct last_changes *changes, uint64_t index);
/* Call it before each command of the log. */
void last_changes_begin(struct last_changes *changes, enum kv_command_kind kind, uint64_t index);
/* That command changes this key. */
void last_changes_note(struct last_changes *changes, struct bytes key);
void last_changes_note_all(struct last_changes *changes);
/* Prefetches what a note or a bound for this key needs. */
void last_changes_expect(const struct last_changes *changes, struct bytes key);
uint64_t last_changes_bound(const struct last_changes *changes, struct bytes key);

#endif
