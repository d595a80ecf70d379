/* See shard_floor.h. */
#include "shardctl/cluster/shard_floor.h"

#include "client/controller/controller_client.h"
#include "client/embedded.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include <time.h>

#define ATTEMPT_NS (5 * NS_PER_S)
#define PAUSE_NS   (50 * NS_PER_MS)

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

bool shard_floor_is_refusal(int error)
{
    return error == ERR_UNSUPPORTED || error == ERR_INVALID || error == ERR_DENIED;
}

int shard_floor_raise(const struct floor_target *target, uint32_t shard, uint64_t floor,
                      char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    uint64_t deadline_ns = ctl_deadline_ns(target->ctl);
    for (;;) {
        int error = ask_group(target, shard, floor, text);
        bool late = clock_now_ns(target->ctl->clock) >= deadline_ns;
        if (error == 0 || shard_floor_is_refusal(error) || late) {
            return error;
        }
        (void)nanosleep(&(struct timespec){.tv_nsec = PAUSE_NS}, NULL);
    }
}
