/* See founding_guard.h. One query at a time is under way; its answer waits in `answer` until the node's loop
 * takes it. */
#include "shardkv/move/founding_guard.h"

#include "base/assert.h"
#include "base/log.h"
#include "client/controller/controller_client.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>

#define ANSWER_LIMIT_NS (5 * NS_PER_S)

/* No error of the table is positive. */
enum { NOT_ASKED = 1, ASKED = 2 };

struct founding_guard {
    struct controller_client *client;
    const struct clock *clock;
    uint64_t cluster_id;
    uint64_t group_id;
    atomic_int answer;  /* or one of the above */
    atomic_bool is_new; /* the operator says so, or it was not listed when this process began */
    /* when the log last said that nobody answers; rpc threads, one call at a time */
    uint64_t told_ns;
};

static int judge(const struct founding_guard *guard, const struct config *config)
{
    const struct config_group *group =
        config == NULL ? NULL : config_find_group(config, guard->group_id);
    if (group == NULL) {
        return 0;
    }
    if (group->foundation != 0 || group->members_index != 0) {
        return ERR_EXISTS;
    }
    /* It was joined before it first ran, unless the controllers are such as note no foundations. */
    return config->foundation != 0 || atomic_load(&guard->is_new) ? 0 : ERR_GROUP_EXISTS;
}

/* 0: what `judge` says is in *verdict. */
static int read_answer(const struct founding_guard *guard, struct bytes reply, int *verdict)
{
    struct msg_query_response response = {0};
    int error = msg_query_response_decode(reply, &response);
    if (error == 0) {
        *verdict = judge(guard, response.config);
        msg_query_response_deinit(&response);
    }
    return error;
}

/* A script may join the group as soon as its servers answer, which is before they have founded it. */
static void answered_first(void *context, int error, const char *text, struct bytes reply)
{
    (void)text;
    struct founding_guard *guard = context;
    int verdict = 0;
    if (error == 0 && read_answer(guard, reply, &verdict) == 0 && verdict == 0) {
        atomic_store(&guard->is_new, true);
    }
}

static void answered(void *context, int error, const char *text, struct bytes reply)
{
    struct founding_guard *guard = context;
    if (error == 0) {
        int verdict = 0;
        error = read_answer(guard, reply, &verdict);
        error = error != 0 ? error : verdict;
    } else if (log_rate_limit(&guard->told_ns, clock_now_ns(guard->clock), 30 * NS_PER_S)) {
        log_event(LOG_WARN, "founding.waits",
                  "group=%" PRIu64 " for=the_controllers error=%s text=\"%s\"", guard->group_id,
                  err_name(error), text);
    }
    atomic_store(&guard->answer, error);
}

static int ask(struct founding_guard *guard, controller_done_fn done)
{
    struct msg_query_request query = {.header = {.cluster_id = guard->cluster_id}, .latest = true};
    struct buf request = {0};
    msg_query_request_encode(&query, &request);
    int error = controller_client_call(guard->client, METHOD_CONTROLLER_QUERY, &request,
                                       clock_now_ns(guard->clock) + ANSWER_LIMIT_NS, done, guard);
    buf_deinit(&request);
    return error;
}

int founding_guard_create(const struct founding_guard_options *options, struct founding_guard **out,
                          char *why, size_t why_size)
{
    struct founding_guard *guard = mem_calloc(1, sizeof(*guard));
    guard->clock = options->clock;
    guard->cluster_id = options->cluster_id;
    guard->group_id = options->group_id;
    atomic_init(&guard->answer, NOT_ASKED);
    atomic_init(&guard->is_new, options->is_new);
    int error =
        controller_client_create(options->rpc, options->clock, options->controllers,
                                 options->cluster_id, options->seed, &guard->client, why, why_size);
    if (error != 0) {
        free(guard);
        return error;
    }
    controller_client_expect(guard->client, options->controllers_instance_id);
    controller_client_confirm_first(guard->client);
    (void)ask(guard, answered_first); /* without it the guard is only stricter */
    *out = guard;
    return 0;
}

void founding_guard_destroy(struct founding_guard *guard)
{
    if (guard != NULL) {
        controller_client_destroy(guard->client);
        free(guard);
    }
}

int founding_guard_may_found(void *context)
{
    struct founding_guard *guard = context;
    int answer = atomic_load(&guard->answer);
    if (answer == ASKED) {
        return ERR_BUSY;
    }
    if (answer != NOT_ASKED) {
        atomic_store(&guard->answer, NOT_ASKED);
        return answer;
    }
    atomic_store(&guard->answer, ASKED);
    if (ask(guard, answered) != 0) {
        atomic_store(&guard->answer, NOT_ASKED);
    }
    return ERR_BUSY;
}
