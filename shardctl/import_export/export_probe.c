/* See export_probe.h. */
#include "shardctl/import_export/export_probe.h"

#include "base/rng.h"
#include "client/snapshot/snapshot_protocol.h"
#include "proto/methods.h"

#define PROBE_NS (1500 * NS_PER_MS)

/* Commits that must time out in a row, each between two successful reads. A failover can cause
 * one such timeout. */
enum { FAILED_COMMITS = 2 };

enum group_state { GROUP_COMMITS, GROUP_STALLED, GROUP_UNAVAILABLE };

static struct msg_request_header header_of(const struct exporter *exporter)
{
    return (struct msg_request_header){.cluster_id = exporter->client->cluster_id,
                                       .map_version = exporter->config->map->version};
}

static bool can_read(const struct exporter *exporter, struct asked_group *group, uint32_t shard)
{
    const struct skv_client *client = exporter->client;
    const struct msg_scan_request message = {.header = header_of(exporter),
                                             .shard = shard,
                                             .prefix = exporter->prefix,
                                             .rows_max = 1,
                                             .keys_only = true};
    struct buf request = {0};
    struct buf reply = {0};
    msg_scan_request_encode(&message, &request);
    int error =
        controller_client_call_wait(group->calls, METHOD_KV_SCAN, &request,
                                    clock_now_ns(client->clock) + PROBE_NS, &reply, NULL, 0);
    buf_deinit(&request);
    buf_deinit(&reply);
    return error == 0 || error == ERR_SHARD_RANGE; /* the prefix may exceed a range */
}

/* The first step of a snapshot commits a log entry, and needs only the permission to read. */
static int try_commit(const struct exporter *exporter, struct snapshot_part *part)
{
    const struct clock *clock = exporter->client->clock;
    part->request.step = SNAPSHOT_OBSERVE;
    part->request.id = rng_seed_from_system() | 1;
    (void)snapshot__call_all(part, 1, clock_now_ns(clock) + PROBE_NS);
    int error = part->error;
    part->request.step = SNAPSHOT_CANCEL; /* best effort: the barrier also expires */
    (void)snapshot__call_all(part, 1, clock_now_ns(clock) + PROBE_NS);
    return error;
}

static enum group_state probe_group(const struct exporter *exporter, uint32_t shard)
{
    struct skv_client *client = exporter->client;
    struct snapshot_part part = {
        .request = {.header = header_of(exporter), .prefix = exporter->prefix}, .pending = true};
    /* By ID: after timeouts the router tries the shard's previous owner. */
    if (client__group_use_by_id(client, exporter->config->owners[shard], "", &part.group) != 0) {
        return GROUP_UNAVAILABLE;
    }
    msg_numbers_add(&part.request.shards, shard);
    enum group_state state =
        can_read(exporter, part.group, shard) ? GROUP_STALLED : GROUP_UNAVAILABLE;
    for (int i = 0; i < FAILED_COMMITS && state == GROUP_STALLED; i++) {
        int error = try_commit(exporter, &part);
        if (error == 0) {
            state = GROUP_COMMITS;
        } else if ((error != ERR_TIMEOUT && error != ERR_BUSY) ||
                   !can_read(exporter, part.group, shard)) {
            state = GROUP_UNAVAILABLE;
        }
    }
    snapshot__part_deinit(client, &part);
    return state;
}

bool export_find_stalled_groups(const struct exporter *exporter, bool *stalled)
{
    const struct config *config = exporter->config;
    bool found = false;
    for (uint32_t i = 0; i < config->group_count; i++) {
        uint64_t group = config->groups[i].id;
        uint32_t shard = 0;
        while (shard < config->shard_count && config->owners[shard] != group) {
            shard++;
        }
        if (shard == config->shard_count) {
            continue;
        }
        enum group_state state = probe_group(exporter, shard);
        if (state == GROUP_UNAVAILABLE) {
            return false;
        }
        for (; state == GROUP_STALLED && shard < config->shard_count; shard++) {
            stalled[shard] |= config->owners[shard] == group;
        }
        found |= state == GROUP_STALLED;
    }
    return found;
}
