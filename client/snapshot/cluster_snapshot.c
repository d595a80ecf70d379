/* See cluster_snapshot.h.
 *
 * Keys expire by the clock of their group, and no pause can stop that. A view omits the keys
 * that had expired at its entry, and has the TTLs of that entry. If the Validate round takes
 * over a second, the client takes a pinned snapshot again, up to three times.
 *
 * shardctl renews its snapshot and releases it on a signal. Workers renew the snapshots of
 * running jobs. A task can finish only under the snapshot that it began with. */
#include "client/snapshot/cluster_snapshot.h"

#include "base/threads/semaphore.h"
#include "client/snapshot/snapshot_protocol.h"

#include <stdio.h>
#include <stdlib.h>

#define PIN_CALL_NS    (1 * NS_PER_S)
#define RENEW_EVERY_NS (60 * NS_PER_S)

static void take_part(struct cluster_snapshot *snapshot, const struct snapshot_part *part)
{
    const struct msg_numbers *shards = &part->request.shards;
    snapshot->id = part->request.id;
    if (shards->count == 0) {
        return; /* it only coordinates */
    }
    for (uint32_t i = 0; i < shards->count; i++) {
        snapshot->shards[shards->items[i]] =
            (struct snapshot_shard){.group = part->group->id,
                                    .index = part->moment,
                                    .version = part->response.versions.items[i]};
    }
    ARRAY_PUSH(&snapshot->groups,
               (struct snapshot_group){.id = part->group->id,
                                       .index = part->moment,
                                       .addresses = mem_strdup(part->group->addresses)});
}

static void take_shards(void *context, const struct shard_map *map,
                        const struct snapshot_part *parts, size_t count)
{
    struct cluster_snapshot *snapshot = context;
    snapshot->map = shard_map_ref(map);
    snapshot->shard_count = map->shard_count;
    snapshot->shards = mem_calloc(map->shard_count, sizeof(*snapshot->shards));
    for (size_t i = 0; i < count; i++) {
        take_part(snapshot, &parts[i]);
    }
}

int cluster_snapshot_take(struct skv_client *client, const struct cluster_snapshot_options *options,
                          struct cluster_snapshot *out, char *why, size_t why_size)
{
    *out = (struct cluster_snapshot){.range = options->range};
    const struct snapshot_wanted wanted = {
        .shards = options->wanted,
        .range = options->range,
        .all_shards = options->all_shards,
        .keys = options->keys,
        .key_count = options->key_count,
        .pin = options->pin,
        .linearizable = options->linearizable,
        .take_shards = take_shards,
        .context = out,
        .deadline_ns = clock_now_ns(client->clock) + options->timeout_ns,
    };
    struct snapshot_taken taken;
    int error = snapshot__take(client, &wanted, &taken, why, why_size);
    out->linearizable = taken.linearizable;
    out->instant_us = taken.instant_us;
    out->began_ms = taken.instant_us / (NS_PER_MS / NS_PER_US);
    out->ended_ms = clock_wall_ns(client->clock) / NS_PER_MS;
    if (error != 0) {
        cluster_snapshot_free(out);
    }
    return error;
}

static void tell_groups(struct skv_client *client, const struct cluster_snapshot *snapshot,
                        enum snapshot_step step)
{
    struct snapshot_part *parts = mem_calloc(snapshot->groups.count + 1, sizeof(*parts));
    uint32_t count = 0;
    for (uint32_t i = 0; i < snapshot->groups.count; i++) {
        const struct snapshot_group *group = &snapshot->groups.items[i];
        struct snapshot_part *part = &parts[count];
        if (group->index != 0 &&
            client__group_use_by_id(client, group->id, group->addresses, &part->group) == 0) {
            part->request =
                (struct msg_snapshot_request){.header = {.cluster_id = client->cluster_id},
                                              .step = step,
                                              .id = snapshot->id,
                                              .prefix = snapshot->range.prefix,
                                              .after_key = snapshot->range.after,
                                              .before_key = snapshot->range.before};
            part->pending = true;
            count++;
        }
    }
    (void)snapshot__call_all(parts, count, clock_now_ns(client->clock) + PIN_CALL_NS);
    for (uint32_t i = 0; i < count; i++) {
        snapshot__part_deinit(client, &parts[i]);
    }
    free(parts);
}

void cluster_snapshot_renew(struct skv_client *client, const struct cluster_snapshot *snapshot)
{
    tell_groups(client, snapshot, SNAPSHOT_RENEW);
}

void cluster_snapshot_unpin(struct skv_client *client, const struct cluster_snapshot *snapshot)
{
    tell_groups(client, snapshot, SNAPSHOT_UNPIN);
}

void cluster_snapshot_keep(struct skv_client *client, const struct cluster_snapshot *snapshot,
                           sem_t *stop)
{
    while (!semaphore_wait_for(stop, RENEW_EVERY_NS)) {
        cluster_snapshot_renew(client, snapshot);
    }
    cluster_snapshot_unpin(client, snapshot);
}

void cluster_snapshot_free(struct cluster_snapshot *snapshot)
{
    for (uint32_t i = 0; i < snapshot->groups.count; i++) {
        free(snapshot->groups.items[i].addresses);
    }
    ARRAY_DEINIT(&snapshot->groups);
    free(snapshot->shards);
    shard_map_unref(snapshot->map);
    *snapshot = (struct cluster_snapshot){0};
}

int cluster_snapshot_group_use(struct skv_client *client, const struct cluster_snapshot *snapshot,
                               uint32_t shard, struct asked_group **out)
{
    for (uint32_t i = 0; shard < snapshot->shard_count && i < snapshot->groups.count; i++) {
        const struct snapshot_group *group = &snapshot->groups.items[i];
        if (group->id == snapshot->shards[shard].group) {
            return client__group_use_by_id(client, group->id, group->addresses, out);
        }
    }
    return ERR_INVALID;
}

bool cluster_snapshot_is_silence(int error)
{
    return error == ERR_UNAVAILABLE || error == ERR_TIMEOUT || error == ERR_NOT_LEADER ||
           error == ERR_NO_QUORUM || error == ERR_SHUTDOWN || error == ERR_WRONG_CLUSTER;
}

bool cluster_snapshot_group_has_left(struct skv_client *client, const struct asked_group *group)
{
    pthread_mutex_lock(&client->mutex);
    bool member = router_group_is_member(client->router, group->id);
    pthread_mutex_unlock(&client->mutex);
    return !member;
}

bool cluster_snapshot_note_read(struct skv_client *client, struct asked_group *group,
                                uint64_t sent_ns, int error)
{
    pthread_mutex_lock(&client->mutex);
    if (error == 0) {
        group->view_read_ns = clock_now_ns(client->clock);
    }
    bool silent = cluster_snapshot_is_silence(error) && group->view_read_ns < sent_ns;
    pthread_mutex_unlock(&client->mutex);
    return silent && cluster_snapshot_group_has_left(client, group);
}
