/* Flushes the store and reclaims disk space. Background thread. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/mutant.h"

#include <stdlib.h>

void kv__reclaim_later(struct kv_machine *machine, uint32_t shard)
{
    const enum key_space spaces[] = {KEY_SPACE_DATA, KEY_SPACE_END,     KEY_SPACE_SESSION,
                                     KEY_SPACE_TXN,  KEY_SPACE_REQUEST, KEY_SPACE_REQUEST_ID};
    for (size_t i = 0; i < sizeof(spaces) / sizeof(spaces[0]); i++) {
        struct key_span span;
        shard_copy_range(kv__copy(machine, shard), spaces[i], &span.from, &span.to);
        struct bytes from = store_key_view(&span.from);
        struct bytes to = store_key_view(&span.to);
        if (bytes_equal(from, to)) {
            continue; /* the data of a spare */
        }
        if (spaces[i] == KEY_SPACE_DATA) {
            (void)atomic_fetch_add(&machine->reclaim_bytes, machine->store.ops->approximate_bytes(
                                                                machine->store.store, from, to));
        }
        pthread_mutex_lock(&machine->state_mutex);
        put_sized(&machine->reclaim, from);
        put_sized(&machine->reclaim, to);
        pthread_mutex_unlock(&machine->state_mutex);
    }
}

uint64_t kv__freed_bytes(void *sm)
{
    struct kv_machine *machine = sm;
    return atomic_load(&machine->reclaim_bytes);
}

/* Deleted rows lie on the disk until their tables are compacted, which need not come by itself; and
 * it does nothing before the deletions are in tables too, so it is asked for after a flush. */
static void reclaim(struct kv_machine *machine, struct bytes ranges)
{
    for (struct reader reader = reader_of(ranges); reader_left(&reader) > 0;) {
        struct bytes from = get_sized(&reader, STORE_KEY_BYTES_MAX);
        machine->store.ops->reclaim(machine->store.store, from,
                                    get_sized(&reader, STORE_KEY_BYTES_MAX));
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
    struct buf dropped = machine->reclaim;
    machine->reclaim = (struct buf){0};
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
        reclaim(machine, buf_view(&dropped));
    }
    buf_deinit(&dropped);
    kv__gate_leave(machine);
    return error;
}
