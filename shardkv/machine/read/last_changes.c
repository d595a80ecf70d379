/* See last_changes.h.
 *
 * A write, a deletion or the removal of an expired row sets the key's slot. An expired row that
 * is still stored has the applied index as its bound. A restart, a Raft snapshot, and any
 * command that is not listed as harmless raise the floor, which applies to all keys. A bound
 * that is too high, as after a write to another key in the same slot, only causes a retry.
 *
 * The applied index reveals how busy the group is, as versions do for a shard. Each process
 * hashes with a secret seed, so a user cannot choose a key that tracks another user's key. */
#include "shardkv/machine/read/last_changes.h"

#include "base/min_max.h"
#include "base/mutant.h"

#include <string.h>
#include <xxhash.h>

enum { SLOT_COUNT = 32 * 1024 };

struct last_changes {
    uint64_t seed;
    uint64_t floor_index;
    uint64_t command_index;
    uint64_t slots[SLOT_COUNT];
};

/* Frequent commands that do not start to serve a shard, and that change a served key only through
 * kv__change_row. It is safe to omit a command here: it then counts as a change of every key. */
static const uint8_t tracked_kinds[] = {
    KV_COMMAND_BLOCK,
    KV_COMMAND_TIME,
    KV_COMMAND_REMOVE_ENDED,
    KV_COMMAND_PRUNE_ENDS,
    KV_COMMAND_DROP_STALE_ENDS,
    KV_COMMAND_EXPIRE,
    KV_COMMAND_KEEP,
    KV_COMMAND_EXPIRE_REQUESTS,
    KV_COMMAND_CHUNK,
    KV_COMMAND_CHUNK_SST,
    KV_COMMAND_CHANGES,
    KV_COMMAND_FORGET,
    KV_COMMAND_SHORT_STEP,
    KV_COMMAND_INHERIT,
    KV_COMMAND_SWEEP,
    KV_COMMAND_PIN,
    KV_COMMAND_RENEW,
    KV_COMMAND_UNPIN,
    KV_COMMAND_MARK,
    KV_COMMAND_JUDGE,
};

struct last_changes *last_changes_create(uint64_t seed)
{
    struct last_changes *changes = mem_calloc(1, sizeof(*changes));
    changes->seed = seed;
    return changes;
}

void last_changes_raise_floor(struct last_changes *changes, uint64_t index)
{
    changes->floor_index = max_of(changes->floor_index, index);
}

void last_changes_begin(struct last_changes *changes, enum kv_command_kind kind, uint64_t index)
{
    changes->command_index = index;
    if (memchr(tracked_kinds, (int)kind, sizeof(tracked_kinds)) == NULL &&
        !MUTANT(arrived_key_seems_unchanged)) {
        last_changes_raise_floor(changes, index);
    }
}

static size_t slot_of(const struct last_changes *changes, struct bytes key)
{
    return XXH3_64bits_withSeed(key.data, key.size, changes->seed) % SLOT_COUNT;
}

void last_changes_note(struct last_changes *changes, struct bytes key)
{
    changes->slots[slot_of(changes, key)] = changes->command_index;
}

void last_changes_note_all(struct last_changes *changes)
{
    last_changes_raise_floor(changes, changes->command_index);
}

void last_changes_expect(const struct last_changes *changes, struct bytes key)
{
    __builtin_prefetch(&changes->slots[slot_of(changes, key)]);
}

uint64_t last_changes_bound(const struct last_changes *changes, struct bytes key)
{
    return max_of(changes->slots[slot_of(changes, key)], changes->floor_index);
}
