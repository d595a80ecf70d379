/* See balancer.h. */
#include "shardctrler/balancer.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/threads/thread.h"
#include "cluster/control/range_report.h"
#include "raft/runtime/node.h"
#include "shardctrler/balance/hash_balance.h"
#include "shardctrler/balance/range_round.h"

#include <inttypes.h>

#define LOOK_NS  (30 * NS_PER_S) /* servers count operations while they are asked once a minute */
#define RANGE_NS (2 * NS_PER_S)
#define POLL_NS  (5 * NS_PER_S)
enum { FOLLOW_UP_SPEED = 3 }; /* a split is often followed by a move, or by further splits */

struct balancer {
    struct balancer_options options;
    struct poller *poller;
    pthread_t thread;
    pthread_mutex_t mutex; /* guards the next */
    json_t *range_report;
    /* The thread's: */
    struct group_poll poll;
    struct hash_balance *hash;
    uint64_t next_look_ns;
    struct range_plan ranges;
};

struct balancer_options balancer_options_default(void)
{
    return (struct balancer_options){
        .look_ns = LOOK_NS,
        .range_ns = RANGE_NS,
        .least = {.bytes = 64ull * 1024 * 1024, .per_second = 100},
    };
}

/* ---- proposing ---- */

/* A later plan repeats what has failed. */
static void proposed(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)context;
    (void)position;
    (void)result;
    if (error != 0) {
        log_event(LOG_INFO, "balance.not_moved", "error=%s", err_name(error));
    }
}

/* takes the memory of `payload` */
static void propose(struct balancer *balancer, struct buf *payload)
{
    struct blob *owner = blob_take_buf(payload);
    int error = node_propose(balancer->options.node, blob_view(owner), owner, proposed, NULL);
    blob_unref(owner);
    if (error != 0) {
        proposed(NULL, error, (struct raft_position){0, 0}, BYTES_EMPTY);
    }
}

static void balance_hash_shards(struct balancer *balancer, const struct group_poll *poll)
{
    struct balance_move moves[HASH_BALANCE_MOVES_MAX];
    size_t count = hash_balance_look(balancer->hash, poll, moves);
    for (size_t i = 0; i < count; i++) {
        const struct msg_move_request move = {
            .header = {.cluster_id = balancer->options.cluster_id},
            .shard = moves[i].shard,
            .group_id = poll->groups[moves[i].to].group->id,
            .ahead = true,
            .balances = true};
        struct buf payload = {0};
        put_u8(&payload, CONFIG_COMMAND_MOVE);
        msg_move_request_encode(&move, &payload);
        log_event(LOG_INFO, "balance.move", "shard=%" PRIu32 " from=%" PRIu64 " to=%" PRIu64,
                  move.shard, poll->config->owners[move.shard], move.group_id);
        propose(balancer, &payload);
    }
}

static void propose_steps(struct balancer *balancer, const struct range_figures *figures)
{
    static const char *const kinds[] = {
        [RANGE_STEP_SPLIT] = "split", [RANGE_STEP_MERGE] = "merge", [RANGE_STEP_MOVE] = "move"};
    struct msg_change_ranges_request request = {
        .header = {.cluster_id = balancer->options.cluster_id}, .action = RANGE_ACTION_STEPS};
    for (size_t i = 0; i < balancer->ranges.steps.count; i++) {
        const struct range_step *step = &balancer->ranges.steps.items[i];
        uint64_t owner = figures->config->owners[step->shard];
        log_event(LOG_INFO, "balance.range",
                  "action=%s reason=%s shard=%" PRIu32 " from=%" PRIu64 " to=%" PRIu64
                  " bytes=%" PRIu64 " operations_per_second=%" PRIu64,
                  kinds[step->kind], config_job_why_name(step->why), step->shard, owner,
                  step->kind == RANGE_STEP_MOVE ? step->group : owner,
                  figures->shards[step->shard].bytes, figures->shards[step->shard].load);
        request.steps[request.step_count++] = *step;
        if (request.step_count == RANGE_STEPS_MAX || i + 1 == balancer->ranges.steps.count) {
            struct buf payload = {0};
            put_u8(&payload, CONFIG_COMMAND_CHANGE_RANGES);
            msg_change_ranges_request_encode(&request, &payload);
            propose(balancer, &payload);
            request.step_count = 0;
        }
    }
}

/* ---- rounds ---- */

/* takes `report`, which may be NULL */
static void publish(struct balancer *balancer, json_t *report)
{
    pthread_mutex_lock(&balancer->mutex);
    json_decref(balancer->range_report);
    balancer->range_report = report;
    pthread_mutex_unlock(&balancer->mutex);
}

json_t *balancer_range_report(struct balancer *balancer)
{
    pthread_mutex_lock(&balancer->mutex);
    json_t *copy = json_deep_copy(balancer->range_report);
    pthread_mutex_unlock(&balancer->mutex);
    return copy;
}

/* Initializes `out`. Returns whether node jobs are paused. */
static bool load_topology(struct config_machine *machine, struct topology *out)
{
    struct buf bytes = {0};
    (void)config_machine_topology(machine, &bytes);
    bool is_paused = topology_decode(buf_view(&bytes), out) != 0 || out->settings.paused;
    buf_deinit(&bytes);
    return is_paused;
}

static void balance_ranges(struct balancer *balancer, const struct group_poll *poll)
{
    const struct balancer_options *options = &balancer->options;
    struct range_info info;
    struct topology topology;
    struct range_figures figures;
    (void)config_machine_ranges(options->machine, &info);
    info.settings.paused |= load_topology(options->machine, &topology);
    const struct range_round_input input = {poll, &topology, info.settings,
                                            clock_now_ns(options->clock) / NS_PER_MS};
    range_round_run(&input, &balancer->ranges, &figures);
    propose_steps(balancer, &figures);
    publish(balancer, range_report(&figures, &info));
    range_figures_deinit(&figures);
    topology_deinit(&topology);
}

static bool balances_hash_shards(struct config_machine *machine, const struct config *config)
{
    if (config == NULL || !config_machine_balances(machine) || !hash_balance_is_possible(config)) {
        return false;
    }
    struct topology topology;
    bool is_paused = load_topology(machine, &topology);
    topology_deinit(&topology);
    return !is_paused;
}

/* `config` is NULL unless this replica leads, and the history has room. */
static void run_round(struct balancer *balancer, const struct config *config, bool is_look_due)
{
    const struct balancer_options *options = &balancer->options;
    bool has_ranges = config != NULL && config->map->prefix_count > 0 && options->range_ns != 0;
    bool looks = is_look_due && balances_hash_shards(options->machine, config);
    if (is_look_due && !looks) {
        hash_balance_restart(balancer->hash);
    }
    if (!has_ranges) {
        range_plan_deinit(&balancer->ranges);
        publish(balancer, NULL);
    }
    if (!has_ranges && !looks) {
        if (is_look_due) {
            group_poll_deinit(&balancer->poll);
        }
        return;
    }
    const struct msg_status_request request = {
        .cluster_id = options->cluster_id,
        .without_sizes = !looks || !hash_balance_needs_sizes(balancer->hash),
        .with_operations = looks,
        .with_ranges = has_ranges,
        .with_range_stats = has_ranges,
        .split_bytes = balancer->ranges.limits.target_bytes};
    group_poll_run(&balancer->poll, balancer->poller, config,
                   &(struct group_poll_options){.request = request, .sizes_from_leaders = true});
    if (looks) {
        balance_hash_shards(balancer, &balancer->poll);
    }
    if (has_ranges) {
        balance_ranges(balancer, &balancer->poll);
    }
}

static uint64_t next_round_ns(const struct balancer *balancer)
{
    const struct balancer_options *options = &balancer->options;
    uint64_t due_ns = clock_now_ns(options->clock) +
                      options->range_ns / (balancer->ranges.steps.count > 0 ? FOLLOW_UP_SPEED : 1);
    return options->range_ns != 0 ? due_ns : balancer->next_look_ns;
}

static void *run(void *context)
{
    struct balancer *balancer = context;
    const struct balancer_options *options = &balancer->options;
    balancer->next_look_ns = clock_now_ns(options->clock) + options->look_ns;
    while (poller_sleep(balancer->poller, next_round_ns(balancer))) {
        struct config *config = NULL;
        bool leads = node_is_leader(options->node) &&
                     config_machine_has_room_for_jobs(options->machine) &&
                     config_machine_latest(options->machine, &config) == 0;
        bool is_look_due = clock_now_ns(options->clock) >= balancer->next_look_ns;
        run_round(balancer, leads ? config : NULL, is_look_due);
        config_free(config);
        if (is_look_due) {
            balancer->next_look_ns = clock_now_ns(options->clock) + options->look_ns;
        }
    }
    group_poll_deinit(&balancer->poll);
    return NULL;
}

static void release(struct balancer *balancer)
{
    range_plan_deinit(&balancer->ranges);
    json_decref(balancer->range_report);
    hash_balance_destroy(balancer->hash);
    poller_destroy(balancer->poller);
    pthread_mutex_destroy(&balancer->mutex);
    free(balancer);
}

int balancer_create(const struct balancer_options *options, struct balancer **out)
{
    struct balancer *balancer = mem_calloc(1, sizeof(*balancer));
    balancer->options = *options;
    balancer->poller = poller_create(options->rpc, options->clock, POLL_NS);
    balancer->hash = hash_balance_create(options->least);
    pthread_mutex_init(&balancer->mutex, NULL);
    int error = thread_start(&balancer->thread, "balancer", run, balancer);
    if (error != 0) {
        release(balancer);
        return error;
    }
    *out = balancer;
    return 0;
}

void balancer_destroy(struct balancer *balancer)
{
    if (balancer == NULL) {
        return;
    }
    poller_stop(balancer->poller);
    int failed = pthread_join(balancer->thread, NULL);
    ASSERT(failed == 0);
    release(balancer);
}
