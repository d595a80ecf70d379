/* See shard_floor.h. */
#include "shardctl/cluster/shard_floor.h"

#include "client/controller/controller_client.h"
#include "client/embedded.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/version_floor.h"
#include <time.h>

#define ATTEMPT_NS (5 * NS_PER_S)
#define PAUSE_NS   (50 * NS_PER_MS)

/* Before the upgrade is finalized, a concurrent write to a shard defeats an attempt to raise it. */
enum { CONFLICTS_MAX = 10 };

static int ask_group(const struct floor_target *target, uint32_t shard, uint64_t floor,
                     char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    struct skv_client *client = target->client;
    struct asked_group *group;
    text[0] = '\0';
    int error = client_group_use(client, shard, target->shard_count, &group);
    if (error != 0) {
        return error;
    }
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_fill_response response = {0};
    msg_fill_request_encode(
        &(struct msg_fill_request){.header = {.cluster_id = client_cluster_id(client)},
                                   .shard = shard,
                                   .version_floor = floor},
        &request);
    error = controller_client_call_wait(client_group_calls(group), METHOD_KV_FILL, &request,
                                        clock_now_ns(client_clock(client)) + ATTEMPT_NS, &reply,
                                        text, RPC_ERROR_TEXT_BYTES_MAX);
    bool routed =
        msg_fill_response_decode(buf_view(&reply), &response) == 0 && response.header.has_route;
    client_group_release(client, group, shard, error, routed ? &response.header.route : NULL);
    client_flush(client); /* the router may want a newer config */
    buf_deinit(&request);
    buf_deinit(&reply);
    return error;
}

/* Servers before version 0.3 see a request without rows, which is INVALID to them. */
bool shard_floor_is_refusal(int error)
{
    return error == ERR_UNSUPPORTED || error == ERR_INVALID || error == ERR_DENIED;
}

int shard_floor_raise(const struct floor_target *target, uint32_t shard, uint64_t floor,
                      char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    uint64_t deadline_ns = ctl_deadline_ns(target->ctl);
    for (uint32_t conflicts = 0;;) {
        int error = ask_group(target, shard, floor, text);
        bool late = clock_now_ns(target->ctl->clock) >= deadline_ns;
        if (error == ERR_VERSION_MISMATCH && (++conflicts == CONFLICTS_MAX || late)) {
            return ERR_UNSUPPORTED;
        }
        if (error == 0 || shard_floor_is_refusal(error) || late) {
            return error;
        }
        (void)nanosleep(&(struct timespec){.tv_nsec = PAUSE_NS}, NULL);
    }
}

/* ---- shards that restart empty ---- */

/* gives; NULL: no answer. Prints nothing, because the command itself has succeeded. */
static struct config *query(struct ctl *ctl, uint64_t number)
{
    const struct msg_query_request message = {.header = {.cluster_id = ctl->cluster_id},
                                              .number = number};
    struct msg_query_response response = {0};
    struct buf request = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    struct config *config = NULL;
    msg_query_request_encode(&message, &request);
    if (ctl_call(ctl, METHOD_CONTROLLER_QUERY, &request, &reply, text, sizeof(text)) == 0 &&
        msg_query_response_decode(buf_view(&reply), &response) == 0) {
        config = response.config != NULL ? config_clone(response.config) : NULL;
    }
    msg_query_response_deinit(&response);
    buf_deinit(&request);
    buf_deinit(&reply);
    return config;
}

/* The first shard from `shard` on that `config` restarts empty; shard_count: there is none. */
static uint32_t next_lost(const struct config *before, const struct config *config, uint32_t shard)
{
    while (
        shard < config->shard_count &&
        (before->owners[shard] != 0 || config->owners[shard] == 0 || config->sources[shard] != 0)) {
        shard++;
    }
    return shard;
}

static void raise_lost(const struct ctl *ctl, const struct config *before,
                       const struct config *config)
{
    struct ctl plain = *ctl;
    plain.json = false; /* standard output belongs to the command's result */
    struct floor_target target = {.ctl = &plain, .shard_count = config->shard_count};
    char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
    int error = ctl_open(&plain, 0, &target.client) == CTL_DONE ? 0 : ERR_UNAVAILABLE;
    bool opened = error == 0;
    for (uint32_t shard = next_lost(before, config, 0); shard < config->shard_count;
         shard = next_lost(before, config, shard + 1)) {
        /* The leader raises it to its own clock, unless the shard has a floor already. */
        if (error == 0 || shard_floor_is_refusal(error)) {
            error = shard_floor_raise(&target, shard, VERSION_CLOCK_MIN_US, text);
        }
        if (error != 0) {
            fprintf(stderr,
                    "warning: shard %u restarts empty, and a version floor was not confirmed (%s). "
                    "Unless the upgrade of its group is finalized, its versions start at 1 and "
                    "old watch tokens may skip changes: reset fencing tokens and watches\n",
                    (unsigned)shard, text[0] != '\0' ? text : err_text(error));
        }
    }
    if (opened) {
        skv_close(target.client);
    }
}

void shard_floor_raise_lost(struct ctl *ctl, uint64_t number)
{
    /* The first config assigns every shard, and all of them are new. */
    struct config *config = number > 1 ? query(ctl, number) : NULL;
    struct config *before = config != NULL ? query(ctl, number - 1) : NULL;
    if (before != NULL && before->shard_count == config->shard_count &&
        next_lost(before, config, 0) < config->shard_count) {
        raise_lost(ctl, before, config);
    }
    config_free(before);
    config_free(config);
}
