/* See cluster_clock.h. */
#include "client/cluster_clock.h"

#include "base/assert.h"
#include "client/client_internal.h"
#include "client/controller/controller_internal.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <stdlib.h>

struct poll {
    const struct clock *clock;
    uint64_t instance_id; /* 0: not known */
    uint64_t sent_ns;
    pthread_mutex_t mutex; /* guards the rest */
    pthread_cond_t changed;
    uint32_t pending;
    uint32_t member_count;
    uint32_t level; /* the highest, because a new replica reports an old one until it catches up */
    uint32_t count;
    uint64_t replica_ids[CONTROLLER_ENDPOINTS_MAX];
    int64_t lows_ns[CONTROLLER_ENDPOINTS_MAX];
    int64_t highs_ns[CONTROLLER_ENDPOINTS_MAX];
};

static bool is_new_vote(const struct poll *poll, const struct msg_status_response *status)
{
    for (uint32_t i = 0; i < poll->count; i++) {
        if (poll->replica_ids[i] == status->replica_id) {
            return false; /* it has two addresses */
        }
    }
    return status->header.error == 0 && status->group_id == 0 && status->unix_time_ns != 0 &&
           status->unix_time_ns <= INT64_MAX &&
           (poll->instance_id == 0 || status->foundation == poll->instance_id);
}

static void on_status(void *context, const struct rpc_result *result)
{
    struct poll *poll = context;
    uint64_t received_ns = clock_now_ns(poll->clock);
    struct msg_status_response *status = mem_calloc(1, sizeof(*status));
    bool decoded = result->error == 0 && msg_status_response_decode(result->reply, status) == 0;
    pthread_mutex_lock(&poll->mutex);
    if (decoded && is_new_vote(poll, status)) {
        if (status->level > poll->level) {
            poll->level = status->level;
        }
        poll->replica_ids[poll->count] = status->replica_id;
        poll->lows_ns[poll->count] = (int64_t)status->unix_time_ns - (int64_t)received_ns;
        poll->highs_ns[poll->count++] = (int64_t)status->unix_time_ns - (int64_t)poll->sent_ns;
        if (status->member_count > poll->member_count) {
            poll->member_count = status->member_count;
        }
    }
    poll->pending--;
    pthread_cond_signal(&poll->changed);
    pthread_mutex_unlock(&poll->mutex);
    if (decoded) {
        msg_status_response_deinit(status);
    }
    free(status);
}

/* poll->mutex is held. */
static void ask_all(struct controller_client *client, struct poll *poll, uint64_t deadline_ns)
{
    pthread_mutex_lock(&client->mutex);
    poll->instance_id = client->instance_id;
    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        struct rpc_channel *channel = NULL;
        struct buf request = {0};
        controller__encode_probe(client, &request);
        poll->pending += !client->endpoints[i].obsolete &&
                         controller__channel(client, i, &channel) == 0 &&
                         rpc_call_start(channel, METHOD_ADMIN_STATUS, &request, deadline_ns,
                                        on_status, poll, NULL) == 0;
        buf_deinit(&request);
    }
    pthread_mutex_unlock(&client->mutex);
}

static int compare_offsets(const void *left, const void *right)
{
    int64_t a = *(const int64_t *)left;
    int64_t b = *(const int64_t *)right;
    return (a > b) - (a < b);
}

int client_read_clock(struct skv_client *client, uint32_t timeout_ms, struct clock_offset *out,
                      uint32_t *level)
{
    struct poll poll = {.clock = client->clock, .sent_ns = clock_now_ns(client->clock)};
    int error = pthread_mutex_init(&poll.mutex, NULL) | pthread_cond_init(&poll.changed, NULL);
    ASSERT(error == 0);
    pthread_mutex_lock(&poll.mutex);
    ask_all(client->controllers, &poll, poll.sent_ns + timeout_ms * NS_PER_MS);
    while (poll.pending > 0) {
        pthread_cond_wait(&poll.changed, &poll.mutex);
    }
    pthread_mutex_unlock(&poll.mutex);
    pthread_cond_destroy(&poll.changed);
    pthread_mutex_destroy(&poll.mutex);
    if (poll.member_count == 0 || poll.count <= poll.member_count / 2) {
        return SKV_UNAVAILABLE;
    }
    qsort(poll.lows_ns, poll.count, sizeof(*poll.lows_ns), compare_offsets);
    qsort(poll.highs_ns, poll.count, sizeof(*poll.highs_ns), compare_offsets);
    *out = (struct clock_offset){poll.lows_ns[(poll.count - 1) / 2], poll.highs_ns[poll.count / 2]};
    *level = poll.level;
    return SKV_OK;
}
