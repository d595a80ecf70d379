/* See kv_hash.h. */
#include "shardkv/machine/checksum/kv_hash.h"

#include "base/codec.h"
#include "shardkv/machine/kv_machine_internal.h"

#include <xxhash.h>

enum { ROWS_PER_CHECK = 256 };

static int hash_rows(struct kv_machine *machine, const struct store_view *view,
                     kv_hash_check_fn check, void *context, XXH3_state_t *state)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_iterator *iterator =
        ops->iterator_create(machine->store.store, view, BYTES_EMPTY, BYTES_EMPTY);
    int error = 0;
    for (uint64_t i = 0; error == 0 && ops->iterator_valid(iterator); i++) {
        struct bytes key = ops->iterator_key(iterator);
        struct bytes value = ops->iterator_value(iterator);
        if (!bytes_equal(key, key_applied())) { /* how batches were cut is no part of the state */
            uint8_t sizes[16];
            store_u64(sizes, key.size);
            store_u64(sizes + 8, value.size);
            XXH3_64bits_update(state, sizes, sizeof(sizes));
            XXH3_64bits_update(state, key.data, key.size);
            XXH3_64bits_update(state, value.data, value.size);
        }
        ops->iterator_next(iterator);
        if (i % ROWS_PER_CHECK == 0) {
            error = atomic_load(&machine->replacing) ? ERR_BUSY
                    : check != NULL                  ? check(context)
                                                     : 0;
        }
    }
    error = error != 0 ? error : ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    return error;
}

int kv_machine_hash(struct kv_machine *machine, kv_hash_check_fn check, void *context,
                    uint64_t *hash, struct raft_position *position)
{
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    kv__apply_lock(machine);
    error = kv__settle(machine);
    if (error != 0) {
        kv__apply_unlock(machine);
        kv__gate_leave(machine);
        return error;
    }
    struct store_view *view = machine->store.ops->view_open(machine->store.store);
    pthread_mutex_lock(&machine->state_mutex);
    *position = machine->applied;
    pthread_mutex_unlock(&machine->state_mutex);
    kv__apply_unlock(machine);
    XXH3_state_t *state = XXH3_createState();
    ASSERT(state != NULL);
    XXH3_64bits_reset(state);
    error = hash_rows(machine, view, check, context, state);
    *hash = XXH3_64bits_digest(state);
    XXH3_freeState(state);
    machine->store.ops->view_close(machine->store.store, view);
    kv__gate_leave(machine);
    return error;
}

int kv__hash(void *sm, uint64_t *hash, struct raft_position *position)
{
    return kv_machine_hash(sm, NULL, NULL, hash, position);
}
