/* See restore_floor.h.
 *
 * The floor is the latest of this clock, the leader's clock and the end of the newest backup. A
 * clock before 2025, after 2219 or behind a known version counts as wrong. The floor is then the
 * highest known version (at least 2025-01-01) plus 2^36. So restoring the same backup twice with a
 * wrong clock can repeat versions. */
#include "shardctl/backup/restore_floor.h"

#include "proto/version_floor.h"
#include "shardctl/cluster/shard_floor.h"

#define US_PER_MS (NS_PER_MS / NS_PER_US)

static uint64_t max_of(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* Newer backups than the restored one count too: they show later versions and a later time. */
static uint64_t choose_floor(const struct pass *pass)
{
    uint64_t known = 0;
    uint64_t clock_us = clock_wall_ns(pass->ctl->clock) / NS_PER_US;
    clock_us = version_clock_is_plausible(clock_us) ? clock_us : 0;
    for (size_t i = 0; i < pass->catalog->count; i++) {
        const struct catalog_entry *entry = &pass->catalog->entries[i];
        if (entry->error != 0) {
            continue;
        }
        for (uint32_t shard = 0; shard < entry->manifest.shard_count; shard++) {
            known = max_of(known, entry->manifest.shards[shard].change);
        }
        if (entry->manifest.ended_ms <= VERSION_FLOOR_MAX / US_PER_MS) {
            clock_us = max_of(clock_us, entry->manifest.ended_ms * US_PER_MS);
        }
    }
    for (size_t i = 0; pass->past != NULL && i < pass->past->changes.count; i++) {
        known = max_of(known, pass->past->changes.items[i]->number);
    }
    return version_floor(known, clock_us);
}

static int refuse(const struct ctl *ctl, int refusal)
{
    return ctl_fail(ctl, CTL_NOT_DONE,
                    "cannot raise the cluster's versions above those of the backup, so fencing "
                    "tokens could repeat; %s. No rows were written",
                    refusal == ERR_DENIED
                        ? "log in as a user who may read and write all keys"
                        : "upgrade all servers, and run 'shardctl upgrade finish'");
}

/* Raises the shards of `config` from `first` on. */
static int raise_shards(const struct pass *pass, const struct config *config, uint32_t first,
                        uint64_t floor, int *refusal)
{
    const struct manifest *manifest = &pass->backup->manifest;
    const struct floor_target target = {pass->ctl, pass->client, config->map->hash_count};
    for (uint32_t shard = first; shard < config->shard_count && *refusal != ERR_DENIED; shard++) {
        char text[RPC_ERROR_TEXT_BYTES_MAX];
        uint64_t wanted = pass->same_cluster ? manifest_change(manifest, shard) : floor;
        /* A shard without an owner gets its floor when it is assigned. */
        int error = wanted != 0 && config->owners[shard] != 0
                        ? shard_floor_raise(&target, shard, wanted, text)
                        : 0;
        if (shard_floor_is_refusal(error)) {
            *refusal = error;
        } else if (error != 0) {
            return ctl_fail(pass->ctl, CTL_UNREACHABLE,
                            "cannot raise the versions of shard %u: %s. No rows were written; run "
                            "the same command again",
                            (unsigned)shard, text[0] != '\0' ? text : err_text(error));
        }
    }
    return CTL_DONE;
}

/* A shard that was not yet raised may split meanwhile, so this repeats until there is no new shard. */
int restore_raise_floor(const struct pass *pass)
{
    uint64_t floor = choose_floor(pass);
    uint32_t raised_count = pass->config->shard_count;
    int refusal = 0;
    int code = raise_shards(pass, pass->config, 0, floor, &refusal);
    for (bool grown = !pass->same_cluster; grown && code == CTL_DONE;) {
        struct config *config = NULL;
        code = ctl_query(pass->ctl, UINT64_MAX, &config);
        grown = code == CTL_DONE && config->shard_count > raised_count;
        if (grown) {
            code = raise_shards(pass, config, raised_count, floor, &refusal);
            raised_count = config->shard_count;
        }
        config_free(config);
    }
    return code == CTL_DONE && refusal != 0 && !pass->same_cluster ? refuse(pass->ctl, refusal)
                                                                   : code;
}
