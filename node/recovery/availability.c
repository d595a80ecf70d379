/* The last step of a recovery: waits until the groups serve every shard. A recovered group must first
 * check its copies (shardkv/move/mover_recovery.c), and may have lost a shard that it had received.
 * Placement jobs run meanwhile, so the groups come from the newest config, not from the survey. */
#include "node/recovery/procedure.h"

#include "base/rng.h"
#include "base/threads/thread.h"
#include "client/controller/controller_client.h"
#include "proto/methods.h"

#include <inttypes.h>

/* How long to wait without progress. The second applies if all remaining shards are lost. */
#define STALLED_NS (60 * NS_PER_S)
#define LOST_NS    (5 * NS_PER_S)

/* If groups differ, the highest value counts. */
enum availability { UNREPORTED, LOST, UNASSIGNED, WAITING, SERVED };

struct shards {
    uint32_t count;
    enum availability states[SHARD_COUNT_MAX];
    uint64_t copied_bytes; /* of those that are not served */
    struct buf problems;   /* a line for each group that has one */
};

static enum availability classify(const struct msg_shard_status *shard)
{
    switch (shard->state) {
    case SHARD_SERVING:
        return (shard->delays & MSG_DELAY_SUSPECT) == 0 ? SERVED : WAITING;
    case SHARD_PULLING:
        return shard->peer_group == 0 ? LOST : WAITING;
    case SHARD_FROZEN:
        return WAITING;
    case SHARD_ABSENT:
    case SHARD_DROPPING:
        break;
    }
    return UNREPORTED;
}

static void poll_group(const struct survey *survey, const struct config_group *group,
                       struct shards *shards)
{
    struct msg_status_response *status = survey_ask_leader(survey, group);
    if (status == NULL) {
        if (!group->departed) {
            buf_printf(&shards->problems,
                       "group %" PRIu64 " has no leader. If it is permanently lost, run 'shardctl "
                       "config rebuild --force --without=%" PRIu64 "'.\n",
                       group->id, group->id);
        }
        return;
    }
    for (uint32_t i = 0; i < status->shard_count; i++) {
        const struct msg_shard_status *shard = &status->shards[i];
        if (shard->shard < shards->count && classify(shard) >= shards->states[shard->shard]) {
            shards->states[shard->shard] = classify(shard);
            shards->copied_bytes += shard->state == SHARD_PULLING ? shard->moved_bytes : 0;
        }
    }
    if (status->attention[0] != '\0') {
        buf_printf(&shards->problems, "group %" PRIu64 ": %s\n", group->id, status->attention);
    }
    msg_status_response_deinit(status);
    free(status);
}

/* A shard stays SERVED, so that later migrations do not prolong the wait. */
static void poll_groups(const struct survey *survey, const struct config *config,
                        struct shards *shards)
{
    shards->count = config->shard_count;
    shards->copied_bytes = 0;
    buf_clear(&shards->problems);
    for (uint32_t i = 0; i < shards->count; i++) {
        if (shards->states[i] != SERVED) {
            shards->states[i] = config->owners[i] == 0 ? UNASSIGNED : UNREPORTED;
        }
    }
    for (uint32_t i = 0; i < config->group_count; i++) {
        poll_group(survey, &config->groups[i], shards);
    }
}

/* False: it has printed an error. */
static bool poll_cluster(const struct survey *survey, struct shards *shards)
{
    struct controller_client *client = NULL;
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_query_response response = {0};
    char why[TEXT_BYTES_MAX] = "";
    msg_query_request_encode(&(struct msg_query_request){.latest = true}, &request);
    int error =
        controller_client_create(survey->rpc, clock_system(), json_text(survey->state, "address"),
                                 0, rng_seed_from_system(), &client, why, sizeof(why));
    if (error == 0) {
        error = controller_client_call_wait(client, METHOD_CONTROLLER_QUERY, &request,
                                            clock_now_ns(clock_system()) + STALLED_NS, &reply, why,
                                            sizeof(why));
    }
    error = error != 0 ? error : msg_query_response_decode(buf_view(&reply), &response);
    error = error == 0 && response.config == NULL ? ERR_PROTOCOL : error;
    if (error == 0) {
        poll_groups(survey, response.config, shards);
    } else {
        server_main_complain("cannot read the shard map: %s; repeat this command",
                             why[0] != '\0' ? why : err_text(error));
    }
    msg_query_response_deinit(&response);
    controller_client_destroy(client);
    buf_deinit(&request);
    buf_deinit(&reply);
    return error == 0;
}

static uint32_t count_shards(const struct shards *shards, enum availability state)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < shards->count; i++) {
        count += shards->states[i] == state;
    }
    return count;
}

static void explain(const struct shards *shards)
{
    static const struct {
        const char *title;
        const char *advice;
    } texts[SERVED] = {
        [UNREPORTED] = {"shards that no leader reports", "See 'shardctl status'."},
        [LOST] = {"lost shards",
                  "Give them up with 'shardctl config rebuild --force', and repeat this command."},
        [UNASSIGNED] = {"unassigned shards", "Assign each with 'shardctl move SHARD GROUP'. It "
                                             "restarts empty; restore its rows from a backup. "
                                             "'shardctl ordered list' shows the keys of a range."},
        [WAITING] = {"shards that wait for another group", "Repeat this command to keep waiting."},
    };
    server_main_complain("some shards are still unavailable");
    for (enum availability state = UNREPORTED; state < SERVED; state++) {
        if (count_shards(shards, state) == 0) {
            continue;
        }
        fprintf(stderr, "%s:", texts[state].title);
        for (uint32_t i = 0; i < shards->count; i++) {
            if (shards->states[i] == state) {
                fprintf(stderr, " %" PRIu32, i);
            }
        }
        fprintf(stderr, "\n  %s\n", texts[state].advice);
    }
    if (shards->problems.size > 0) {
        (void)fwrite(shards->problems.data, 1, shards->problems.size, stderr);
    }
}

bool procedure_await_shards(const struct survey *survey, bool abandons_shards)
{
    struct shards shards = {0};
    uint32_t served = 0;
    uint64_t copied_bytes = 0;
    uint64_t progress_ns = clock_now_ns(clock_system());
    bool is_done = false;
    printf("waiting until all shards are served\n");
    while (poll_cluster(survey, &shards)) {
        uint64_t now_ns = clock_now_ns(clock_system());
        if (count_shards(&shards, SERVED) > served || shards.copied_bytes > copied_bytes) {
            served = count_shards(&shards, SERVED);
            copied_bytes = shards.copied_bytes;
            progress_ns = now_ns;
        }
        if (served == shards.count) {
            is_done = true;
            break;
        }
        bool may_improve = count_shards(&shards, UNREPORTED) + count_shards(&shards, WAITING) > 0;
        if (now_ns - progress_ns > (may_improve ? STALLED_NS : LOST_NS)) {
            explain(&shards);
            is_done = abandons_shards && served + count_shards(&shards, UNASSIGNED) == shards.count;
            break;
        }
        thread_sleep_ns(300 * NS_PER_MS);
    }
    buf_deinit(&shards.problems);
    return is_done;
}
