#include "client/batching.h"

#include "client/client_internal.h"

int client_start_deferred(struct skv_client *client, const struct skv_command *commands,
                          uint32_t count, uint32_t manner, skv_done_fn done, void *const *contexts,
                          uint32_t *started)
{
    uint32_t single_key_count = 0;
    while (single_key_count < count && commands[single_key_count].op != SKV_TXN) {
        single_key_count++;
    }
    if (single_key_count == 0) {
        int error =
            client_start_group_txn(client, commands, manner | CLIENT_DEFERS, done, contexts[0]);
        *started = error == 0;
        return client_code(error);
    }
    atomic_uint taken = 0;
    int error = client_start_together(client, commands, NULL, single_key_count,
                                      manner | CLIENT_DEFERS, done, contexts, &taken);
    *started = taken;
    return client_code(error);
}

uint32_t client_shard_count(struct skv_client *client)
{
    pthread_mutex_lock(&client->mutex);
    uint32_t count = router_shard_count(client->router);
    pthread_mutex_unlock(&client->mutex);
    return count;
}

const struct shard_map *client_shard_map(struct skv_client *client)
{
    pthread_mutex_lock(&client->mutex);
    const struct shard_map *map = shard_map_ref(router_map(client->router));
    pthread_mutex_unlock(&client->mutex);
    return map;
}

void client_shard_groups(struct skv_client *client, uint64_t *group_ids, uint32_t count)
{
    pthread_mutex_lock(&client->mutex);
    for (uint32_t shard = 0; shard < count; shard++) {
        group_ids[shard] = router_server_id(client->router, shard);
    }
    pthread_mutex_unlock(&client->mutex);
}

static struct router_stats stats_of(struct skv_client *client)
{
    struct router_stats stats;
    pthread_mutex_lock(&client->mutex);
    router_stats(client->router, &stats);
    pthread_mutex_unlock(&client->mutex);
    return stats;
}

uint64_t client_throttled_count(struct skv_client *client)
{
    return stats_of(client).throttled;
}

uint64_t client_no_space_count(struct skv_client *client)
{
    return stats_of(client).no_space;
}
