/* See group_poll.h. Each callback writes its own answer, which the polling thread reads once none is
 * outstanding; the mutex orders the two. */
#include "shardctrler/balance/group_poll.h"

#include "base/threads/condition.h"
#include "proto/methods.h"

#include <stdlib.h>
#include <string.h>

#define CALL_NS (5 * NS_PER_S)

struct answer {
    struct group_poller *poller;
    char address[ADDRESS_BYTES_MAX];
    struct rpc_channel *channel;
    struct rpc_request *request;
    bool has_sizes;
    int error;
    struct msg_status_response status;
};

struct answers {
    struct answer *items;
    size_t count;
};

struct group_poller {
    struct rpc *rpc;
    const struct clock *clock;
    struct answers answers;
    struct group_poll poll;
    pthread_mutex_t mutex; /* guards the next two */
    size_t outstanding;
    bool stopping;
    pthread_cond_t changed;
};

struct group_poller *group_poller_create(struct rpc *rpc, const struct clock *clock)
{
    struct group_poller *poller = mem_calloc(1, sizeof(*poller));
    poller->rpc = rpc;
    poller->clock = clock;
    pthread_mutex_init(&poller->mutex, NULL);
    condition_init(&poller->changed);
    return poller;
}

void group_poller_disconnect(struct group_poller *poller)
{
    for (size_t i = 0; i < poller->answers.count; i++) {
        msg_status_response_deinit(&poller->answers.items[i].status);
        if (poller->answers.items[i].channel != NULL) {
            rpc_channel_destroy(poller->answers.items[i].channel);
        }
    }
    free(poller->answers.items);
    free(poller->poll.groups);
    poller->answers = (struct answers){0};
    poller->poll = (struct group_poll){0};
}

void group_poller_destroy(struct group_poller *poller)
{
    group_poller_disconnect(poller);
    pthread_cond_destroy(&poller->changed);
    pthread_mutex_destroy(&poller->mutex);
    free(poller);
}

void group_poller_stop(struct group_poller *poller)
{
    pthread_mutex_lock(&poller->mutex);
    poller->stopping = true;
    pthread_cond_broadcast(&poller->changed);
    pthread_mutex_unlock(&poller->mutex);
}

bool group_poller_sleep(struct group_poller *poller, uint64_t until_ns)
{
    pthread_mutex_lock(&poller->mutex);
    while (!poller->stopping && condition_wait_until(&poller->changed, &poller->mutex, until_ns)) {
    }
    bool continues = !poller->stopping;
    pthread_mutex_unlock(&poller->mutex);
    return continues;
}

static void answered(void *context, const struct rpc_result *result)
{
    struct answer *answer = context;
    struct group_poller *poller = answer->poller;
    answer->error = result->error != 0 ? result->error
                                       : msg_status_response_decode(result->reply, &answer->status);
    if (answer->error == 0) {
        answer->error = answer->status.header.error;
    } else {
        answer->status = (struct msg_status_response){0};
    }
    pthread_mutex_lock(&poller->mutex);
    poller->outstanding--;
    pthread_cond_broadcast(&poller->changed);
    pthread_mutex_unlock(&poller->mutex);
}

static bool is_leader(const struct answer *answer)
{
    return strcmp(answer->status.role, "leader") == 0;
}

/* The previous poll's successful answer from this address, or NULL. It usually has the same index. */
static struct answer *find_previous(const struct answers *previous, size_t index,
                                    const char *address)
{
    for (size_t i = 0; i < previous->count; i++) {
        struct answer *answer = &previous->items[(index + i) % previous->count];
        if (strcmp(answer->address, address) == 0) {
            return answer->error == 0 ? answer : NULL;
        }
    }
    return NULL;
}

static void ask(struct answer *answer, struct answer *previous, struct msg_status_request request)
{
    struct group_poller *poller = answer->poller;
    struct buf bytes = {0};
    request.without_sizes |= previous == NULL || !is_leader(previous);
    answer->has_sizes = !request.without_sizes;
    msg_status_request_encode(&request, &bytes);
    if (previous != NULL) {
        answer->channel = previous->channel;
        previous->channel = NULL;
    }
    pthread_mutex_lock(&poller->mutex);
    poller->outstanding++;
    pthread_mutex_unlock(&poller->mutex);
    int error = answer->channel != NULL
                    ? 0
                    : rpc_channel_create(poller->rpc, answer->address, &answer->channel);
    if (error == 0) {
        error = rpc_call_start(answer->channel, METHOD_ADMIN_STATUS, &bytes,
                               clock_now_ns(poller->clock) + CALL_NS, answered, answer,
                               &answer->request);
    } else {
        answer->channel = NULL;
    }
    if (error != 0) {
        buf_deinit(&bytes);
        answered(answer, &(struct rpc_result){.error = error, .text = ""});
    }
}

static void await_answers(struct group_poller *poller, const struct answers *answers)
{
    pthread_mutex_lock(&poller->mutex);
    while (poller->outstanding > 0 && !poller->stopping) {
        pthread_cond_wait(&poller->changed, &poller->mutex);
    }
    pthread_mutex_unlock(&poller->mutex);
    for (size_t i = 0; i < answers->count; i++) {
        if (answers->items[i].request != NULL) {
            rpc_request_cancel(answers->items[i].request); /* a finished call ignores this */
            rpc_request_unref(answers->items[i].request);
        }
    }
    pthread_mutex_lock(&poller->mutex);
    while (poller->outstanding > 0) {
        pthread_cond_wait(&poller->changed, &poller->mutex);
    }
    pthread_mutex_unlock(&poller->mutex);
}

static void evaluate(struct polled_group *polled, const struct answer *answers)
{
    const struct config_group *group = polled->group;
    uint32_t leaders = 0;
    uint32_t healthy = 0;
    for (uint32_t i = 0; i < group->replica_count; i++) {
        const struct msg_status_response *status = &answers[i].status;
        if (answers[i].error != 0 || status->group_id != group->id ||
            (group->foundation != 0 && status->foundation != 0 &&
             status->foundation != group->foundation)) {
            continue;
        }
        polled->replicas[i] = status;
        healthy += status->attention[0] == '\0';
        leaders += is_leader(&answers[i]);
        if (is_leader(&answers[i]) &&
            (polled->leader == NULL || status->term > polled->leader->term)) {
            polled->leader = status;
            polled->has_sizes = answers[i].has_sizes;
        }
    }
    polled->is_healthy = leaders == 1 && healthy == group->replica_count;
}

const struct group_poll *group_poller_poll(struct group_poller *poller, const struct config *config,
                                           struct msg_status_request request)
{
    struct group_poll poll = {.config = config,
                              .groups = mem_calloc(config->group_count + 1, sizeof(*poll.groups))};
    struct answers answers = {0};
    for (uint32_t i = 0; i < config->group_count; i++) {
        if (!config->groups[i].departed) {
            poll.groups[poll.group_count++].group = &config->groups[i];
            answers.count += config->groups[i].replica_count;
        }
    }
    answers.items = mem_calloc(answers.count + 1, sizeof(*answers.items));
    for (size_t i = 0, at = 0; i < poll.group_count; i++) {
        for (uint32_t k = 0; k < poll.groups[i].group->replica_count; k++, at++) {
            struct answer *answer = &answers.items[at];
            answer->poller = poller;
            memcpy(answer->address, poll.groups[i].group->replicas[k].address,
                   sizeof(answer->address));
            ask(answer, find_previous(&poller->answers, at, answer->address), request);
        }
    }
    await_answers(poller, &answers);
    for (size_t i = 0, at = 0; i < poll.group_count; at += poll.groups[i++].group->replica_count) {
        evaluate(&poll.groups[i], &answers.items[at]);
    }
    group_poller_disconnect(poller);
    poller->answers = answers;
    poller->poll = poll;
    return &poller->poll;
}

static int compare_group(const void *key, const void *element)
{
    uint64_t wanted = *(const uint64_t *)key;
    uint64_t id = ((const struct polled_group *)element)->group->id;
    return (wanted > id) - (wanted < id);
}

size_t group_poll_index(const struct group_poll *poll, uint64_t group_id)
{
    const struct polled_group *found =
        bsearch(&group_id, poll->groups, poll->group_count, sizeof(*found), compare_group);
    return found != NULL ? (size_t)(found - poll->groups) : poll->group_count;
}
