/* See copies.h. A leader's log holds every acknowledged write, so the end of the log in a group's first
 * answer is the index that its replicas must reach. */
#include "client/replication/copies.h"

#include "base/min_max.h"
#include "client/batching.h"
#include "client/client_internal.h"
#include "client/controller/controller_internal.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

struct group_copies {
    uint64_t id;
    uint32_t shard; /* one that it serves */
    uint64_t index; /* 0: no leader has answered */
    uint32_t count;
    uint32_t voter_count;

    /* Of the current round: */
    struct round *round;
    struct asked_group *asked;
    bool has_answered;
};

struct round {
    pthread_mutex_t mutex; /* protects the counts, and the groups while calls are in flight */
    pthread_cond_t changed;
    size_t call_count;
    size_t silent_count; /* of groups */
    ARRAY(struct rpc_request *) calls;
};

static void add_group(struct copies *copies, uint64_t id, uint32_t shard)
{
    for (size_t i = 0; i < copies->groups.count; i++) {
        if (copies->groups.items[i].id == id) {
            return;
        }
    }
    ARRAY_PUSH(&copies->groups, (struct group_copies){.id = id, .shard = shard});
}

static void find_groups(struct skv_client *client, struct copies *copies)
{
    pthread_mutex_lock(&client->mutex);
    for (uint32_t shard = 0; shard < router_shard_count(client->router); shard++) {
        uint64_t id = router_server_id(client->router, shard);
        if (id != 0) {
            add_group(copies, id, shard);
        }
    }
    pthread_mutex_unlock(&client->mutex);
}

static void count_members(struct group_copies *group, const struct msg_status_response *leader)
{
    /* A new leader may have dropped the uncommitted end of the log. */
    if (group->index == 0 || leader->log_last < group->index) {
        group->index = leader->log_last;
    }
    group->count = 0;
    group->voter_count = 0;
    for (uint32_t i = 0; i < leader->member_count; i++) {
        const struct msg_member *member = &leader->members[i];
        group->voter_count += !member->learner;
        group->count += !member->learner && member->match >= group->index;
    }
}

static void on_status(void *context, const struct rpc_result *result)
{
    struct group_copies *group = context;
    struct round *round = group->round;
    struct msg_status_response *status = mem_calloc(1, sizeof(*status));
    bool decoded = result->error == 0 && msg_status_response_decode(result->reply, status) == 0;
    pthread_mutex_lock(&round->mutex);
    if (decoded && status->header.error == 0 && status->group_id == group->id &&
        strcmp(status->role, "leader") == 0 && !group->has_answered) {
        count_members(group, status);
        group->has_answered = true;
        round->silent_count--;
    }
    round->call_count--;
    pthread_cond_signal(&round->changed);
    pthread_mutex_unlock(&round->mutex);
    if (decoded) {
        msg_status_response_deinit(status);
    }
    free(status);
}

static uint32_t count_addresses(const char *list)
{
    uint32_t count = 1;
    for (; *list != '\0'; list++) {
        count += *list == ',';
    }
    return count;
}

/* round->mutex is held. Followers do not redirect this call, so it goes to all replicas. */
static void ask_replicas(struct group_copies *group, uint64_t deadline_ns)
{
    struct round *round = group->round;
    struct controller_client *replicas = group->asked->calls;
    if (group->index == 0) {
        group->voter_count = count_addresses(group->asked->addresses);
    }
    round->silent_count++;
    pthread_mutex_lock(&replicas->mutex);
    for (uint32_t i = 0; i < replicas->endpoint_count; i++) {
        struct rpc_channel *channel = NULL;
        struct rpc_request *call = NULL;
        struct buf request = {0};
        controller__encode_probe(replicas, &request);
        if (controller__channel(replicas, i, &channel) == 0 &&
            rpc_call_start(channel, METHOD_ADMIN_STATUS, &request, deadline_ns, on_status, group,
                           &call) == 0) {
            round->call_count++;
            ARRAY_PUSH(&round->calls, call);
        }
        buf_deinit(&request);
    }
    pthread_mutex_unlock(&replicas->mutex);
}

/* Returns once all leaders have answered, so that a stalled follower does not delay it. */
static void run_round(struct copies *copies, uint64_t deadline_ns)
{
    struct round round = {.mutex = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};
    pthread_mutex_lock(&round.mutex);
    for (size_t i = 0; i < copies->groups.count; i++) {
        struct group_copies *group = &copies->groups.items[i];
        group->round = &round;
        group->has_answered = false;
        if (group->asked != NULL) {
            ask_replicas(group, deadline_ns);
        }
    }
    while (round.call_count > 0 && round.silent_count > 0) {
        pthread_cond_wait(&round.changed, &round.mutex);
    }
    pthread_mutex_unlock(&round.mutex);
    for (size_t i = 0; i < round.calls.count; i++) {
        rpc_request_cancel(round.calls.items[i]);
        rpc_request_unref(round.calls.items[i]);
    }
    pthread_mutex_lock(&round.mutex);
    while (round.call_count > 0) {
        pthread_cond_wait(&round.changed, &round.mutex);
    }
    pthread_mutex_unlock(&round.mutex);
    for (size_t i = 0; i < copies->groups.count; i++) {
        copies->groups.items[i].round = NULL;
    }
    ARRAY_DEINIT(&round.calls);
    pthread_cond_destroy(&round.changed);
    pthread_mutex_destroy(&round.mutex);
}

void client_count_copies(struct skv_client *client, uint32_t timeout_ms, struct copies *copies)
{
    if (copies->groups.count == 0) {
        find_groups(client, copies);
    }
    for (size_t i = 0; i < copies->groups.count; i++) {
        struct group_copies *group = &copies->groups.items[i];
        if (client__group_use_by_id(client, group->id, "", &group->asked) != 0) {
            group->asked = NULL;
        }
    }
    run_round(copies, clock_now_ns(client->clock) + timeout_ms * NS_PER_MS);
    uint64_t count = GROUP_REPLICAS_MAX;
    uint64_t count_max = GROUP_REPLICAS_MAX;
    for (size_t i = 0; i < copies->groups.count; i++) {
        const struct group_copies *group = &copies->groups.items[i];
        if (group->asked != NULL) {
            client_group_release(client, group->asked, group->shard,
                                 group->has_answered ? 0 : ERR_UNAVAILABLE, NULL);
        }
        count = min_of(count, max_of(group->count, group->voter_count / 2 + 1));
        count_max = min_of(count_max, group->voter_count);
    }
    copies->count = copies->groups.count > 0 ? (uint32_t)count : 0;
    copies->is_complete = count >= count_max;
}

void copies_deinit(struct copies *copies)
{
    ARRAY_DEINIT(&copies->groups);
}
