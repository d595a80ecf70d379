/* Flushes the store and reclaims disk space. Background thread. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/mutant.h"

#include <stdlib.h>

void kv__reclaim_later(struct kv_machine *machine, uint32_t shard)
{
    struct store_key from;
    struct store_key to;
    key_range(KEY_SPACE_DATA, shard, &from, &to);
    (void)atomic_fetch_add(&machine->reclaim_bytes,
                           machine->store.ops->approximate_bytes(
                               machine->store.store, store_key_view(&from), store_key_view(&to)));
    pthread_mutex_lock(&machine->state_mutex);
    if (machine->reclaim_count == machine->reclaim_capacity) {
        machine->reclaim_capacity =
            machine->reclaim_capacity == 0 ? 16 : machine->reclaim_capacity * 2;
        machine->reclaim =
            mem_realloc(machine->reclaim, machine->reclaim_capacity * sizeof(*machine->reclaim));
    }
    machine->reclaim[machine->reclaim_count] = shard;
    machine->reclaim_count++;
    pthread_mutex_unlock(&machine->state_mutex);
}

uint64_t kv__freed_bytes(void *sm)
{
    struct kv_machine *machine = sm;
    return atomic_load(&machine->reclaim_bytes);
}

/* Deleted rows lie on the disk until their tables are compacted, which need not come by itself; and
 * it does nothing before the deletions are in tables too, so it is asked for after a flush. */
static void reclaim(struct kv_machine *machine, const uint32_t *shards, uint32_t count)
{
    const enum key_space spaces[] = {KEY_SPACE_DATA, KEY_SPACE_END, KEY_SPACE_SESSION,
                                     KEY_SPACE_TXN, KEY_SPACE_REQUEST, KEY_SPACE_REQUEST_ID};
    for (uint32_t i = 0; i < count; i++) {
        for (size_t j = 0; j < sizeof(spaces) / sizeof(spaces[0]); j++) {
            struct store_key from;
            struct store_key to;
            key_range(spaces[j], shards[i], &from, &to);
            machine->store.ops->reclaim(machine->store.store, store_key_view(&from),
                                        store_key_view(&to));
        }
    }
}

int kv__flush(void *sm)
{
    struct kv_machine *machine = sm;
    kv__gate_wait(machine);
    kv__apply_lock(machine);
    int error = MUTANT(flush_omits_deferred_state) ? 0 : kv__settle(machine);
    pthread_mutex_lock(&machine->state_mutex);
    struct raft_position position = machine->applied;
    uint32_t *dropped = machine->reclaim;
    uint32_t dropped_count = machine->reclaim_count;
    machine->reclaim = NULL;
    machine->reclaim_count = 0;
    machine->reclaim_capacity = 0;
    atomic_store(&machine->reclaim_bytes, 0);
    pthread_mutex_unlock(&machine->state_mutex);
    kv__apply_unlock(machine);
    error = error != 0 ? error : machine->store.ops->flush(machine->store.store);
    if (error == 0) {
        pthread_mutex_lock(&machine->state_mutex);
        if (position.index > machine->durable.index) {
            machine->durable = position;
        }
        pthread_mutex_unlock(&machine->state_mutex);
        reclaim(machine, dropped, dropped_count);
    }
    free(dropped);
    kv__gate_leave(machine);
    return error;
}
