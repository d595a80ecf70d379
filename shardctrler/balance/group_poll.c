/* See group_poll.h. Each callback writes its own answer, and the last one evaluates them all;
 * the mutex orders the two. */
#include "shardctrler/balance/group_poll.h"

#include "base/threads/condition.h"
#include "proto/methods.h"

#include <stdlib.h>
#include <string.h>

struct answer {
    struct group_poller *poller;
    struct polled_group *polled;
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
    struct group_poller_options options;
    struct answers answers;
    struct group_poll poll;
    group_poll_fn done;
    void *context;
    pthread_mutex_t mutex; /* guards the rest, and each group's leader during a poll */
    size_t outstanding;    /* calls, and threads that start or cancel them */
    size_t awaited;        /* groups without a leader's answer, and the start of the last call */
    bool is_done;          /* the blocking poll */
    bool stopping;
    pthread_cond_t changed;
};

struct group_poller *group_poller_create(const struct group_poller_options *options)
{
    struct group_poller *poller = mem_calloc(1, sizeof(*poller));
    poller->options = *options;
    pthread_mutex_init(&poller->mutex, NULL);
    condition_init(&poller->changed);
    return poller;
}

static void free_answers(struct answers answers)
{
    for (size_t i = 0; i < answers.count; i++) {
        struct answer *answer = &answers.items[i];
        msg_status_response_deinit(&answer->status);
        if (answer->channel != NULL) {
            rpc_channel_destroy(answer->channel);
        }
    }
    free(answers.items);
}

void group_poller_disconnect(struct group_poller *poller)
{
    free_answers(poller->answers);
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

/* ---- answers ---- */

static bool is_leader(const struct answer *answer)
{
    return strcmp(answer->status.role, "leader") == 0;
}

static bool is_member(const struct answer *answer)
{
    const struct config_group *group = answer->polled->group;
    const struct msg_status_response *status = &answer->status;
    return answer->error == 0 && status->group_id == group->id &&
           (group->foundation == 0 || status->foundation == 0 ||
            status->foundation == group->foundation);
}

static void evaluate(struct polled_group *polled, const struct answer *answers)
{
    uint32_t leaders = 0;
    uint32_t healthy = 0;
    for (uint32_t i = 0; i < polled->group->replica_count; i++) {
        if (answers[i].request != NULL) {
            rpc_request_unref(answers[i].request);
        }
        if (is_member(&answers[i])) {
            polled->replicas[i] = &answers[i].status;
            healthy += answers[i].status.attention[0] == '\0';
            leaders += is_leader(&answers[i]);
        }
    }
    polled->is_healthy = leaders == 1 && healthy == polled->group->replica_count;
}

/* Ends the caller's part of `outstanding`. The poller may be gone afterwards. */
static void release(struct group_poller *poller, bool cancels)
{
    for (size_t i = 0; cancels && i < poller->answers.count; i++) {
        if (poller->answers.items[i].request != NULL) {
            rpc_request_cancel(poller->answers.items[i].request); /* a finished call ignores this */
        }
    }
    pthread_mutex_lock(&poller->mutex);
    bool is_last = --poller->outstanding == 0;
    pthread_mutex_unlock(&poller->mutex);
    if (is_last) {
        struct group_poll *poll = &poller->poll;
        for (size_t i = 0, at = 0; i < poll->group_count;
             at += poll->groups[i++].group->replica_count) {
            evaluate(&poll->groups[i], &poller->answers.items[at]);
        }
        poller->done(poller->context, poll);
    }
}

static void answered(void *context, const struct rpc_result *result)
{
    struct answer *answer = context;
    struct group_poller *poller = answer->poller;
    struct polled_group *polled = answer->polled;
    answer->error = result->error != 0 ? result->error
                                       : msg_status_response_decode(result->reply, &answer->status);
    if (answer->error == 0) {
        answer->error = answer->status.header.error;
    } else {
        answer->status = (struct msg_status_response){0};
    }
    bool has_all_leaders = false;
    pthread_mutex_lock(&poller->mutex);
    if (is_member(answer) && is_leader(answer) &&
        (polled->leader == NULL || answer->status.term > polled->leader->term)) {
        has_all_leaders = polled->leader == NULL && --poller->awaited == 0;
        polled->leader = &answer->status;
        polled->has_sizes = answer->has_sizes;
    }
    pthread_mutex_unlock(&poller->mutex);
    release(poller, has_all_leaders && poller->options.leaders_suffice);
}

/* ---- polls ---- */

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
    request.without_sizes |=
        !poller->options.leaders_suffice && (previous == NULL || !is_leader(previous));
    answer->has_sizes = !request.without_sizes;
    msg_status_request_encode(&request, &bytes);
    if (previous != NULL) {
        answer->channel = previous->channel;
        previous->channel = NULL;
    }
    int error = answer->channel != NULL
                    ? 0
                    : rpc_channel_create(poller->options.rpc, answer->address, &answer->channel);
    if (error == 0) {
        error = rpc_call_start(answer->channel, METHOD_ADMIN_STATUS, &bytes,
                               clock_now_ns(poller->options.clock) + poller->options.timeout_ns,
                               answered, answer, &answer->request);
    } else {
        answer->channel = NULL;
    }
    if (error != 0) {
        buf_deinit(&bytes);
        answered(answer, &(struct rpc_result){.error = error, .text = ""});
    }
}

void group_poller_start(struct group_poller *poller, const struct config *config,
                        struct msg_status_request request, group_poll_fn done, void *context)
{
    const struct answers previous = poller->answers;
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
    free(poller->poll.groups);
    poller->poll = poll;
    poller->answers = answers;
    poller->done = done;
    poller->context = context;
    pthread_mutex_lock(&poller->mutex);
    poller->outstanding = answers.count + 1;
    poller->awaited = poll.group_count + 1;
    poller->is_done = false;
    pthread_mutex_unlock(&poller->mutex);
    for (size_t i = 0, at = 0; i < poll.group_count; i++) {
        for (uint32_t k = 0; k < poll.groups[i].group->replica_count; k++, at++) {
            struct answer *answer = &answers.items[at];
            answer->poller = poller;
            answer->polled = &poll.groups[i];
            memcpy(answer->address, poll.groups[i].group->replicas[k].address,
                   sizeof(answer->address));
            ask(answer, find_previous(&previous, at, answer->address), request);
        }
    }
    free_answers(previous);
    pthread_mutex_lock(&poller->mutex);
    bool has_all_leaders = --poller->awaited == 0;
    pthread_mutex_unlock(&poller->mutex);
    release(poller, has_all_leaders && poller->options.leaders_suffice);
}

static void wake(void *context, const struct group_poll *poll)
{
    (void)poll;
    struct group_poller *poller = context;
    pthread_mutex_lock(&poller->mutex);
    poller->is_done = true;
    pthread_cond_broadcast(&poller->changed);
    pthread_mutex_unlock(&poller->mutex);
}

const struct group_poll *group_poller_poll(struct group_poller *poller, const struct config *config,
                                           struct msg_status_request request)
{
    group_poller_start(poller, config, request, wake, poller);
    pthread_mutex_lock(&poller->mutex);
    while (!poller->is_done && !poller->stopping) {
        pthread_cond_wait(&poller->changed, &poller->mutex);
    }
    if (poller->outstanding > 0) {
        poller->outstanding++;
        pthread_mutex_unlock(&poller->mutex);
        release(poller, true);
        pthread_mutex_lock(&poller->mutex);
    }
    while (!poller->is_done) {
        pthread_cond_wait(&poller->changed, &poller->mutex);
    }
    pthread_mutex_unlock(&poller->mutex);
    return &poller->poll;
}

const struct msg_status_response *polled_group_status(const struct polled_group *polled)
{
    const struct msg_status_response *status = polled->leader;
    for (uint32_t i = 0; status == NULL && i < polled->group->replica_count; i++) {
        status = polled->replicas[i];
    }
    return status;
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
