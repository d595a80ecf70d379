/* See survey.h. */
#include "shardctrler/ordered/survey.h"

#include "base/clock.h"
#include "base/containers/array.h"
#include "proto/instance_id.h"
#include "proto/methods.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

struct survey {
    struct survey_options options;
    ARRAY(struct rpc_channel *) channels;
    atomic_uint references;
    pthread_mutex_t mutex; /* guards the rest, which stops changing with `is_done` */
    uint32_t outstanding;  /* calls, and survey_start itself */
    uint32_t leaders_missing;
    bool is_started;
    bool is_done;
    ARRAY(struct msg_status_response) statuses;
};

struct question {
    struct survey *survey;
    uint64_t group_id;
};

/* Ends one of the outstanding calls, or survey_start. */
static void release(struct survey *survey, bool ends_start)
{
    pthread_mutex_lock(&survey->mutex);
    survey->outstanding--;
    survey->is_started |= ends_start;
    bool finishes = !survey->is_done && survey->is_started &&
                    (survey->outstanding == 0 || survey->leaders_missing == 0);
    survey->is_done |= finishes;
    pthread_mutex_unlock(&survey->mutex);
    if (finishes) {
        for (size_t i = 0; i < survey->channels.count; i++) {
            rpc_channel_destroy(survey->channels.items[i]); /* cancels the remaining calls */
        }
        survey->options.done(survey->options.context, survey->statuses.items,
                             survey->statuses.count);
    }
    if (atomic_fetch_sub(&survey->references, 1) == 1) {
        for (size_t i = 0; i < survey->statuses.count; i++) {
            msg_status_response_deinit(&survey->statuses.items[i]);
        }
        ARRAY_DEINIT(&survey->statuses);
        ARRAY_DEINIT(&survey->channels);
        pthread_mutex_destroy(&survey->mutex);
        free(survey);
    }
}

static bool is_leader(const struct msg_status_response *status)
{
    return strcmp(status->role, "leader") == 0;
}

/* True: it took `status`. */
static bool keep(struct survey *survey, const struct msg_status_response *status)
{
    size_t at = 0;
    while (at < survey->statuses.count && survey->statuses.items[at].group_id != status->group_id) {
        at++;
    }
    if (at == survey->statuses.count) {
        ARRAY_PUSH(&survey->statuses, *status);
    } else if (is_leader(&survey->statuses.items[at])) {
        return false;
    } else {
        msg_status_response_deinit(&survey->statuses.items[at]);
        survey->statuses.items[at] = *status;
    }
    survey->leaders_missing -= is_leader(status);
    return true;
}

static void answered(void *context, const struct rpc_result *result)
{
    struct question *question = context;
    struct survey *survey = question->survey;
    struct msg_status_response status;
    if (result->error == 0 && msg_status_response_decode(result->reply, &status) == 0) {
        pthread_mutex_lock(&survey->mutex);
        bool kept = !survey->is_done && status.header.error == 0 &&
                    status.group_id == question->group_id && keep(survey, &status);
        pthread_mutex_unlock(&survey->mutex);
        if (!kept) {
            msg_status_response_deinit(&status);
        }
    }
    free(question);
    release(survey, false);
}

static void ask(struct survey *survey, const struct config_group *group, const char *address)
{
    const struct survey_options *options = &survey->options;
    struct question *question = mem_dup(&(struct question){survey, group->id}, sizeof(*question));
    struct rpc_channel *channel = NULL;
    struct buf request = {0};
    msg_status_request_encode(&(struct msg_status_request){.cluster_id = options->cluster_id,
                                                           .without_sizes = !options->with_sizes,
                                                           .with_map = true},
                              &request);
    instance_id_append(&request, group->foundation);
    int error = rpc_channel_create(options->rpc, address, &channel);
    if (error == 0) {
        ARRAY_PUSH(&survey->channels, channel);
        error = rpc_call_start(channel, METHOD_ADMIN_STATUS, &request,
                               clock_now_ns(clock_system()) + options->timeout_ns, answered,
                               question, NULL);
    }
    buf_deinit(&request);
    if (error != 0) {
        answered(question, &(struct rpc_result){.error = error, .text = ""});
    }
}

void survey_start(const struct survey_options *options, const struct config *config)
{
    struct survey *survey = mem_calloc(1, sizeof(*survey));
    survey->options = *options;
    survey->leaders_missing = config->group_count;
    survey->outstanding = 1;
    for (uint32_t i = 0; i < config->group_count; i++) {
        survey->outstanding += config->groups[i].replica_count;
    }
    atomic_init(&survey->references, survey->outstanding);
    pthread_mutex_init(&survey->mutex, NULL);
    for (uint32_t i = 0; i < config->group_count; i++) {
        for (uint32_t k = 0; k < config->groups[i].replica_count; k++) {
            ask(survey, &config->groups[i], config->groups[i].replicas[k].address);
        }
    }
    release(survey, true);
}
