/* See etcd_access.h. */
#include "client/access/etcd_access.h"

#include "client/batching.h"
#include "client/client_internal.h"
#include "proto/etcd/rows.h"
#include "proto/methods.h"

/* A shard of the group with the next higher ID, or else with the lowest. */
static uint32_t next_group_shard(struct skv_client *client, uint32_t shard)
{
    pthread_mutex_lock(&client->mutex);
    uint64_t failed = router_server_id(client->router, shard);
    uint64_t nearest = UINT64_MAX;
    for (uint32_t i = 0; i < router_shard_count(client->router); i++) {
        uint64_t id = router_server_id(client->router, i);
        if (id != 0 && id != failed && id - failed <= nearest) {
            nearest = id - failed;
            shard = i;
        }
    }
    pthread_mutex_unlock(&client->mutex);
    return shard;
}

int client_check_etcd_access(struct skv_client *client, struct msg_etcd_access_request request,
                             uint32_t *shard, uint32_t timeout_ms, struct buf *verdicts)
{
    struct asked_group *group;
    pthread_mutex_lock(&client->mutex);
    uint32_t shard_count = router_shard_count(client->router);
    pthread_mutex_unlock(&client->mutex);
    *shard = *shard < shard_count ? *shard : 0;
    int error = client_group_use(client, *shard, shard_count, &group);
    if (error == 0) {
        char text[SKV_ERROR_TEXT_BYTES];
        struct buf encoded = {0};
        struct buf reply = {0};
        struct msg_etcd_access_response response = {0};
        request.header.cluster_id = client->cluster_id;
        msg_etcd_access_request_encode(&request, &encoded);
        error = controller_client_call_wait(group->calls, METHOD_KV_ETCD_ACCESS, &encoded,
                                            clock_now_ns(client->clock) + timeout_ms * NS_PER_MS,
                                            &reply, text, sizeof(text));
        client_group_release(client, group, *shard, error, NULL);
        client__pump(client); /* the router may want a newer config */
        error = error != 0 ? error : msg_etcd_access_response_decode(buf_view(&reply), &response);
        buf_append_bytes(verdicts, response.verdicts);
        buf_deinit(&encoded);
        buf_deinit(&reply);
    }
    if (error != 0) {
        *shard = next_group_shard(client, *shard);
    }
    return error;
}

int client_check_etcd_keyspace(struct skv_client *client, struct bytes name, uint32_t timeout_ms)
{
    struct buf prefix = {0};
    struct buf scratch = {0};
    uint32_t shard = 0;
    int error = ERR_SHARD_RANGE;
    etcd_row_prefix(name, &prefix);
    const struct shard_map *map = client_shard_map(client);
    if (shard_map_overlap(map, key_interval_of_prefix(buf_view(&prefix), &scratch), &shard) == 0) {
        const struct msg_etcd_access_request request = {.default_keyspace = name};
        shard = shard_map_find(map, buf_view(&prefix));
        error = client_check_etcd_access(client, request, &shard, timeout_ms, &scratch);
    }
    shard_map_unref(map);
    buf_deinit(&scratch);
    buf_deinit(&prefix);
    return error;
}
