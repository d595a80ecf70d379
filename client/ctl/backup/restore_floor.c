/* See restore_floor.h. */
#include "client/ctl/backup/restore_floor.h"

#include "client/client_internal.h"
#include "proto/messages.h"
#include "proto/methods.h"
#include "proto/version_floor.h"
#include <time.h>

#define ATTEMPT_NS (5 * NS_PER_S)
#define PAUSE_NS   (50 * NS_PER_MS)
#define US_PER_MS  (NS_PER_MS / NS_PER_US)

/* Before the upgrade is finalized, a concurrent write to a shard defeats an attempt to raise it. */
enum { CONFLICTS_MAX = 10 };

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
    for (size_t i = 0; pass->past != NULL && i < pass->past->count; i++) {
        known = max_of(known, pass->past->changes[i]->number);
    }
    return version_floor(known, clock_us);
}

static int ask_group(const struct pass *pass, uint32_t shard, uint64_t floor,
                     char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    struct skv_client *client = pass->client;
    struct asked_group *group;
    text[0] = '\0';
    int error = client__group_use(client, shard, pass->config->shard_count, &group);
    if (error != 0) {
        return error;
    }
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_fill_response response = {0};
    msg_fill_request_encode(&(struct msg_fill_request){.header = {.cluster_id = client->cluster_id},
                                                       .shard = shard,
                                                       .version_floor = floor},
                            &request);
    error = controller_client_call_wait(group->calls, METHOD_KV_FILL, &request,
                                        clock_now_ns(client->clock) + ATTEMPT_NS, &reply, text,
                                        RPC_ERROR_TEXT_BYTES_MAX);
    bool routed =
        msg_fill_response_decode(buf_view(&reply), &response) == 0 && response.header.has_route;
    client__group_release(client, group, shard, error, routed ? &response.header.route : NULL);
    client__pump(client); /* the router may want a newer config */
    buf_deinit(&request);
    buf_deinit(&reply);
    return error;
}

/* Servers before version 0.3 see a request without rows, which is INVALID to them. */
static bool is_refusal(int error)
{
    return error == ERR_UNSUPPORTED || error == ERR_INVALID || error == ERR_DENIED;
}

/* Retries through failovers and migrations until the command's timeout. */
static int raise_shard(const struct pass *pass, uint32_t shard, uint64_t floor,
                       char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    uint64_t deadline_ns = ctl_deadline_ns(pass->ctl);
    for (uint32_t conflicts = 0;;) {
        int error = ask_group(pass, shard, floor, text);
        bool late = clock_now_ns(pass->ctl->clock) >= deadline_ns;
        if (error == ERR_VERSION_MISMATCH && (++conflicts == CONFLICTS_MAX || late)) {
            return ERR_UNSUPPORTED;
        }
        if (error == 0 || is_refusal(error) || late) {
            return error;
        }
        (void)nanosleep(&(struct timespec){.tv_nsec = PAUSE_NS}, NULL);
    }
}

static void warn(int refusal)
{
    fprintf(stderr,
            "warning: restored keys may get lower versions than they had, and old watch tokens may "
            "skip changes; to prevent that, %s and restore again with --overwrite\n",
            refusal == ERR_DENIED ? "log in as a user who may read and write all keys"
                                  : "upgrade all servers, run 'shardctl upgrade finish'");
}

int restore_raise_floor(const struct pass *pass)
{
    const struct manifest *manifest = &pass->backup->manifest;
    const struct config *config = pass->config;
    bool same_cluster = manifest->foundation != 0 && manifest->foundation == config->foundation &&
                        manifest->shard_count == config->shard_count;
    uint64_t floor = choose_floor(pass);
    int refusal = 0;
    for (uint32_t shard = 0; shard < config->shard_count && refusal != ERR_DENIED; shard++) {
        char text[RPC_ERROR_TEXT_BYTES_MAX];
        uint64_t wanted = same_cluster ? manifest->shards[shard].change : floor;
        /* A shard without an owner gets its floor from the config that assigns it. */
        int error =
            wanted != 0 && config->owners[shard] != 0 ? raise_shard(pass, shard, wanted, text) : 0;
        if (is_refusal(error)) {
            refusal = error;
        } else if (error != 0) {
            return ctl_fail(pass->ctl, CTL_UNREACHABLE,
                            "cannot raise the versions of shard %u: %s. No rows were written; run "
                            "the same command again",
                            (unsigned)shard, text[0] != '\0' ? text : err_text(error));
        }
    }
    if (refusal != 0 && !same_cluster) {
        warn(refusal);
    }
    return CTL_DONE;
}
