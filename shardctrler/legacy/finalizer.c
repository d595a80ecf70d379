/* See finalizer.h. Each tick decides from a new poll, so a lost request is simply repeated. */
#include "shardctrler/legacy/finalizer.h"

#include "base/threads/routine.h"
#include "proto/methods.h"
#include "proto/node_level.h"
#include "shardctrler/status/group_poll.h"

#define TICK_NS (500 * NS_PER_MS)
#define CALL_NS (2 * NS_PER_S)

struct finalizer {
    uint64_t cluster_id;
    struct node *node;
    struct config_machine *machine;
    struct poller *poller;
    struct group_poll poll; /* keeps the connections between ticks */
    struct routine *routine;
};

/* A group that has not reported its level yet has 0. */
static bool has_unfinalized_group(const struct config *config)
{
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        if (!group->departed && group->level != 0 && group->level < NODE_LEVEL_NEWEST) {
            return true;
        }
    }
    return false;
}

static bool is_due(const struct finalizer *finalizer)
{
    bool had_old_level = node_had_old_level(finalizer->node);
    for (size_t i = 0; i < finalizer->poll.targets.count; i++) {
        const struct msg_status_response *status = finalizer->poll.targets.items[i].status;
        if (status == nullptr || status->reads_level < NODE_LEVEL_NEWEST) {
            return false;
        }
        had_old_level = had_old_level || status->had_old_level;
    }
    return had_old_level;
}

/* Replicas that do not lead refuse the request. */
static void finalize_groups(struct finalizer *finalizer)
{
    for (size_t i = 0; i < finalizer->poll.targets.count; i++) {
        struct poller_target *target = &finalizer->poll.targets.items[i];
        if (target->status->level < NODE_LEVEL_NEWEST) {
            struct buf request = {};
            msg_finish_upgrade_request_encode(
                &(struct msg_finish_upgrade_request){.cluster_id = finalizer->cluster_id},
                &request);
            poller_call_release(poller_call_start(finalizer->poller, target,
                                                  METHOD_ADMIN_FINISH_UPGRADE, &request));
        }
    }
}

static void tick(struct finalizer *finalizer)
{
    struct config *config = nullptr;
    bool is_finalized = node_members_level(finalizer->node) >= NODE_LEVEL_NEWEST;
    if (!node_is_leader(finalizer->node) ||
        config_machine_latest(finalizer->machine, &config) != 0 ||
        (is_finalized && !has_unfinalized_group(config))) {
        group_poll_deinit(&finalizer->poll);
    } else {
        group_poll_run(&finalizer->poll, finalizer->poller, config,
                       &(struct group_poll_options){.request.without_sizes = true});
        /* The controllers' own level rises only when all of them run this version. */
        if (is_due(finalizer) && node_finish_upgrade(finalizer->node) == 0 && is_finalized) {
            finalize_groups(finalizer);
        }
    }
    config_free(config);
}

static uint64_t run(void *context)
{
    tick(context);
    return routine_next_tick(clock_now_ns(clock_system()), TICK_NS);
}

int finalizer_create(struct rpc *rpc, uint64_t cluster_id, struct node *node,
                     struct config_machine *machine, struct finalizer **out)
{
    struct finalizer *finalizer = mem_calloc(1, sizeof(*finalizer));
    *finalizer = (struct finalizer){.cluster_id = cluster_id,
                                    .node = node,
                                    .machine = machine,
                                    .poller = poller_create(rpc, clock_system(), CALL_NS)};
    const struct routine_options routine = {.name = "finalizer",
                                            .run = run,
                                            .context = finalizer,
                                            .first_run_ns = clock_now_ns(clock_system()) + TICK_NS};
    int error = routine_create(&routine, &finalizer->routine);
    if (error != 0) {
        finalizer_destroy(finalizer);
        return error;
    }
    *out = finalizer;
    return 0;
}

void finalizer_destroy(struct finalizer *finalizer)
{
    if (finalizer != nullptr) {
        poller_stop(finalizer->poller);
        routine_destroy(finalizer->routine);
        group_poll_deinit(&finalizer->poll);
        poller_destroy(finalizer->poller);
        free(finalizer);
    }
}
