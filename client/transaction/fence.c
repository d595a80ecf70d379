/* Ends a write with a request ID without executing it (client/embedded.h). */

#include "client/batching.h"
#include "client/client_internal.h"
#include "client/transaction/txn_keys.h"
#include "proto/transaction.h"

#include <stdlib.h>

/* Gives the key whose shard keeps the record. It is a view into `packed`. */
static int find_home(struct skv_client *client, struct bytes packed, struct bytes *home)
{
    struct txn_step *steps = NULL;
    uint32_t count = 0;
    const struct shard_map *map = client_shard_map(client);
    int error = map != NULL ? txn_read_large(packed, &steps, &count) : ERR_UNAVAILABLE;
    if (error == 0) {
        *home = txn_request_key(map, steps, count);
    }
    shard_map_unref(map);
    free(steps);
    return error;
}

int client_start_fence(struct skv_client *client, const struct skv_command *command,
                       struct request_id id, skv_done_fn done, void *context)
{
    struct bytes home = bytes_of(command->key, command->key_size);
    uint64_t fingerprint = 0;
    if (command->op == SKV_TXN) {
        struct bytes packed = bytes_of(command->value, command->value_size);
        int error = find_home(client, packed, &home);
        if (error != 0) {
            return error;
        }
        fingerprint = request_fingerprint(0, packed);
    }
    struct buf value = {0};
    txn_part_put(&value, &(struct txn_part){.verb = TXN_RESOLVE, .failure = ERR_VERSION_MISMATCH});
    const struct skv_command resolve =
        client__part_command(home, buf_view(&value), command->timeout_ms);
    const struct request_tag tag = request_tag_of(id, fingerprint);
    const struct request_tag *tags[] = {&tag};
    atomic_uint started;
    int error = client_start_together(client, &resolve, tags, 1, 0, done, &context, &started);
    buf_deinit(&value);
    return error;
}
