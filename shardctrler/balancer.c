/* See balancer.h. The answers of one look are written by callbacks, each its own, and read by the thread once none is
 * outstanding; the mutex orders the two. */
#include "shardctrler/balancer.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/codec.h"
#include "base/log.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"
#include "cluster/placement/topology.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "raft/runtime/node.h"
#include "base/rpc/rpc.h"
#include "shardctrler/jobs.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    LOOKS_A_PLAN = 10,
    MOVES_A_PLAN = 16, /* what they bring is seen before there are others */
};
#define LOOK_NS (30 * NS_PER_S) /* servers count operations while they are asked once a minute */
#define ASK_NS  (5 * NS_PER_S)

/* One replica in one look. */
struct answer {
    struct balancer *balancer;
    size_t group; /* index in the look's */
    char address[ADDRESS_BYTES_MAX];
    struct rpc_channel *channel;
    struct rpc_request *request;
    int error;
    struct msg_status_response status;
};

struct look {
    const struct config *config;
    size_t group_count; /* those that can take shards */
    uint64_t groups[GROUPS_MAX];
    size_t count;
    struct answer *answers;
    struct answer *leaders[GROUPS_MAX]; /* by group */
};

/* What the next plan is compared with. */
struct base {
    uint64_t config_number;
    size_t group_count;
    struct {
        uint64_t replica_id;
        uint64_t clock_ns;
    } leaders[GROUPS_MAX];
    uint64_t *operations; /* by shard */
};

struct balancer {
    struct balancer_options options;
    struct look *previous; /* keeps its connections, because TLS handshakes are costly; or NULL */
    pthread_t thread;
    pthread_mutex_t mutex; /* guards the next two */
    size_t outstanding;
    bool stopping;
    pthread_cond_t changed;
    /* The thread's: */
    uint32_t looks; /* since `base` was taken; 0: there is none */
    struct base base;
    uint32_t hot; /* the shard that was named last; UINT32_MAX: none */
};

struct balancer_options balancer_options_default(void)
{
    return (struct balancer_options){
        .look_ns = LOOK_NS,
        .least = {.bytes = 64ull * 1024 * 1024, .per_second = 100},
    };
}

/* ---- asking ---- */

static void answered(void *context, const struct rpc_result *result)
{
    struct answer *answer = context;
    struct balancer *balancer = answer->balancer;
    answer->error = result->error != 0 ? result->error
                                       : msg_status_response_decode(result->reply, &answer->status);
    if (answer->error == 0) {
        answer->error = answer->status.header.error;
    } else {
        answer->status = (struct msg_status_response){0};
    }
    pthread_mutex_lock(&balancer->mutex);
    balancer->outstanding--;
    pthread_cond_broadcast(&balancer->changed);
    pthread_mutex_unlock(&balancer->mutex);
}

static void ask(struct balancer *balancer, const char *address, bool sizes, struct answer *answer)
{
    struct buf request = {0};
    msg_status_request_encode(
        &(struct msg_status_request){.cluster_id = balancer->options.cluster_id,
                                     .without_sizes = !sizes,
                                     .with_operations = true},
        &request);
    pthread_mutex_lock(&balancer->mutex);
    balancer->outstanding++;
    pthread_mutex_unlock(&balancer->mutex);
    int error = answer->channel != NULL
                    ? 0
                    : rpc_channel_create(balancer->options.rpc, address, &answer->channel);
    if (error == 0) {
        error = rpc_call_start(answer->channel, METHOD_ADMIN_STATUS, &request,
                               clock_now_ns(balancer->options.clock) + ASK_NS, answered, answer,
                               &answer->request);
    } else {
        answer->channel = NULL;
    }
    if (error != 0) {
        buf_deinit(&request);
        answered(answer, &(struct rpc_result){.error = error, .text = ""});
    }
}

static void reuse_channel(struct look *previous, size_t index, struct answer *answer)
{
    struct answer *former =
        previous != NULL && index < previous->count ? &previous->answers[index] : NULL;
    if (former != NULL && former->error == 0 && strcmp(former->address, answer->address) == 0) {
        answer->channel = former->channel;
        former->channel = NULL;
    }
}

/* All replicas of the look's groups; leaders of the time before are also asked for sizes, if a plan is to be made. */
static void ask_all(struct balancer *balancer, bool plans, struct look *look)
{
    const struct config *config = look->config;
    for (size_t i = 0; i < look->group_count; i++) {
        look->count += config_find_group(config, look->groups[i])->replica_count;
    }
    look->answers = mem_calloc(look->count + 1, sizeof(*look->answers));
    struct answer *answer = look->answers;
    for (size_t i = 0; i < look->group_count; i++) {
        const struct config_group *group = config_find_group(config, look->groups[i]);
        for (uint32_t j = 0; j < group->replica_count; j++, answer++) {
            bool sizes = plans && group->replicas[j].id == balancer->base.leaders[i].replica_id;
            answer->balancer = balancer;
            answer->group = i;
            memcpy(answer->address, group->replicas[j].address, sizeof(answer->address));
            reuse_channel(balancer->previous, (size_t)(answer - look->answers), answer);
            ask(balancer, group->replicas[j].address, sizes, answer);
        }
    }
    pthread_mutex_lock(&balancer->mutex);
    while (balancer->outstanding > 0 && !balancer->stopping) {
        pthread_cond_wait(&balancer->changed, &balancer->mutex);
    }
    pthread_mutex_unlock(&balancer->mutex);
    for (size_t i = 0; i < look->count; i++) { /* those that have ended do not mind */
        if (look->answers[i].request != NULL) {
            rpc_request_cancel(look->answers[i].request);
            rpc_request_unref(look->answers[i].request);
        }
    }
    pthread_mutex_lock(&balancer->mutex);
    while (balancer->outstanding > 0) {
        pthread_cond_wait(&balancer->changed, &balancer->mutex);
    }
    pthread_mutex_unlock(&balancer->mutex);
}

/* takes `next`, which may be NULL */
static void replace_previous(struct balancer *balancer, struct look *next)
{
    struct look *look = balancer->previous;
    balancer->previous = next;
    if (look == NULL) {
        return;
    }
    for (size_t i = 0; i < look->count; i++) {
        msg_status_response_deinit(&look->answers[i].status);
        if (look->answers[i].channel != NULL) {
            rpc_channel_destroy(look->answers[i].channel);
        }
    }
    free(look->answers);
    free(look);
}

/* ---- judging ---- */

static size_t index_of(const struct look *look, uint64_t group_id)
{
    size_t i = 0;
    while (i < look->group_count && look->groups[i] != group_id) {
        i++;
    }
    return i;
}

/* The config leaves nothing to be done, and what is asked for would be jobs. Lists its groups. */
static bool is_quiet(const struct config *config, struct look *look)
{
    bool quiet = config->job_count == 0 && jobs_are_read_by_all(config);
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        quiet = quiet && !group->leaving;
        if (!group->departed) {
            look->groups[look->group_count++] = group->id;
        }
    }
    for (uint32_t i = 0; i < config->shard_count; i++) {
        quiet = quiet && config->owners[i] != 0;
    }
    return quiet && look->group_count > 1;
}

/* The leader of a group has what the config gives it, and nothing else. */
static bool has_its_shards(const struct look *look, const struct answer *leader)
{
    const struct config *config = look->config;
    uint32_t owned = 0;
    for (uint32_t i = 0; i < config->shard_count; i++) {
        owned += config->owners[i] == look->groups[leader->group];
    }
    for (uint32_t i = 0; i < leader->status.shard_count; i++) {
        const struct msg_shard_status *shard = &leader->status.shards[i];
        if (shard->state != SHARD_SERVING || shard->peer_group != 0 ||
            shard->shard >= config->shard_count ||
            config->owners[shard->shard] != look->groups[leader->group]) {
            return false;
        }
    }
    return leader->status.shard_count == owned;
}

static bool is_sound(struct look *look)
{
    for (size_t i = 0; i < look->count; i++) {
        struct answer *answer = &look->answers[i];
        if (answer->error != 0 || answer->status.attention[0] != '\0') {
            return false;
        }
        if (strcmp(answer->status.role, "leader") == 0) {
            if (look->leaders[answer->group] != NULL || !has_its_shards(look, answer)) {
                return false;
            }
            look->leaders[answer->group] = answer;
        }
    }
    for (size_t i = 0; i < look->group_count; i++) {
        if (look->leaders[i] == NULL) {
            return false;
        }
    }
    return true;
}

static bool is_as_before(const struct base *base, const struct look *look)
{
    bool same = base->config_number == look->config->number;
    for (size_t i = 0; same && i < look->group_count; i++) {
        const struct msg_status_response *leader = &look->leaders[i]->status;
        same = base->leaders[i].replica_id == leader->replica_id &&
               base->leaders[i].clock_ns <= leader->operations.clock_ns;
    }
    return same;
}

static void take_base(struct base *base, const struct look *look)
{
    free(base->operations);
    *base = (struct base){.config_number = look->config->number, .group_count = look->group_count};
    base->operations = mem_calloc(look->config->shard_count, sizeof(*base->operations));
    for (size_t i = 0; i < look->group_count; i++) {
        const struct msg_status_response *leader = &look->leaders[i]->status;
        base->leaders[i].replica_id = leader->replica_id;
        base->leaders[i].clock_ns = leader->operations.clock_ns;
        for (uint32_t j = 0; j < leader->shard_count; j++) {
            base->operations[leader->shards[j].shard] = leader->shards[j].operations;
        }
    }
}

/* ---- moving ---- */

static void move_proposed(void *context, int error, struct raft_position position,
                          struct bytes result)
{
    (void)context;
    (void)position;
    (void)result;
    if (error != 0) {
        log_event(LOG_INFO, "balance.not_moved", "error=%s",
                  err_name(error)); /* the next plan does it */
    }
}

static void propose_move(struct balancer *balancer, uint32_t shard, uint64_t from, uint64_t to)
{
    struct buf payload = {0};
    put_u8(&payload, CONFIG_COMMAND_MOVE);
    msg_move_request_encode(
        &(struct msg_move_request){.header = {.cluster_id = balancer->options.cluster_id},
                                   .shard = shard,
                                   .group_id = to,
                                   .ahead = true,
                                   .balances = true},
        &payload);
    log_event(LOG_INFO, "balance.move", "shard=%" PRIu32 " from=%" PRIu64 " to=%" PRIu64, shard,
              from, to);
    struct blob *owner = blob_take_buf(&payload);
    int error = node_propose(balancer->options.node, blob_view(owner), owner, move_proposed, NULL);
    blob_unref(owner);
    if (error != 0) {
        move_proposed(NULL, error, (struct raft_position){0, 0}, BYTES_EMPTY);
    }
}

/* No move helps it: its keys would have to be spread. */
static void name_hot(struct balancer *balancer, const struct balance_shard *shards,
                     const struct look *look)
{
    uint32_t hot = balance_hot(shards, look->config->shard_count, look->group_count);
    double all = 0;
    for (uint32_t i = 0; i < look->config->shard_count; i++) {
        all += shards[i].per_second;
    }
    hot = all >= balancer->options.least.per_second ? hot : UINT32_MAX;
    if (hot != balancer->hot && hot != UINT32_MAX) {
        log_event(LOG_WARN, "balance.hot_shard",
                  "shard=%" PRIu32 " group=%" PRIu64 " operations_per_second=%.0f text=\"moving "
                  "this shard would not help; spread its keys over more tags\"",
                  hot, look->config->owners[hot], shards[hot].per_second);
    }
    balancer->hot = hot;
}

static void plan(struct balancer *balancer, const struct look *look)
{
    uint32_t shard_count = look->config->shard_count;
    struct balance_shard *shards = mem_calloc(shard_count, sizeof(*shards));
    struct balance_move *moves = mem_calloc(shard_count, sizeof(*moves));
    for (uint32_t i = 0; i < shard_count; i++) {
        shards[i].group = index_of(look, look->config->owners[i]);
    }
    for (size_t i = 0; i < look->group_count; i++) {
        const struct msg_status_response *leader = &look->leaders[i]->status;
        uint64_t passed_ns = leader->operations.clock_ns - balancer->base.leaders[i].clock_ns;
        for (uint32_t j = 0; j < leader->shard_count; j++) {
            const struct msg_shard_status *status = &leader->shards[j];
            uint64_t before = balancer->base.operations[status->shard];
            bool counted = status->operations > before && passed_ns > 0; /* not since a restart */
            uint64_t more = counted ? status->operations - before : 0;
            shards[status->shard].bytes = status->bytes;
            shards[status->shard].per_second =
                counted ? (double)more * (double)NS_PER_S / (double)passed_ns : 0;
        }
    }
    name_hot(balancer, shards, look);
    size_t count =
        balance_keep(shards, shard_count, look->group_count, &balancer->options.least, moves);
    for (size_t i = 0; i < count && i < MOVES_A_PLAN; i++) {
        propose_move(balancer, moves[i].shard, look->groups[moves[i].from],
                     look->groups[moves[i].to]);
    }
    free(moves);
    free(shards);
}

/* ---- the thread ---- */

static bool is_paused(struct config_machine *machine)
{
    struct buf bytes = {0};
    struct topology topology;
    (void)config_machine_topology(machine, &bytes);
    bool paused = topology_decode(buf_view(&bytes), &topology) != 0 || topology.settings.paused;
    topology_deinit(&topology);
    buf_deinit(&bytes);
    return paused;
}

static void take_look(struct balancer *balancer)
{
    struct config *config = NULL;
    if (!node_is_leader(balancer->options.node) ||
        !config_machine_balances(balancer->options.machine) ||
        !config_machine_has_room_for_jobs(balancer->options.machine) ||
        is_paused(balancer->options.machine) ||
        config_machine_latest(balancer->options.machine, &config) != 0) {
        balancer->looks = 0;
        replace_previous(balancer, NULL);
        return;
    }
    struct look *look = mem_calloc(1, sizeof(*look));
    bool plans = balancer->looks == LOOKS_A_PLAN;
    look->config = config;
    bool sound = is_quiet(config, look);
    if (sound) {
        ask_all(balancer, plans, look);
        sound = is_sound(look);
    }
    bool goes_on = sound && balancer->looks > 0 && is_as_before(&balancer->base, look);
    if (goes_on && plans) {
        plan(balancer, look);
    }
    if (goes_on && !plans) {
        balancer->looks++;
    } else {
        balancer->looks = sound ? 1 : 0;
    }
    if (balancer->looks == 1) {
        take_base(&balancer->base, look);
    }
    replace_previous(balancer, look);
    config_free(config);
}

/* Until then, or the end. */
static bool sleep_until(struct balancer *balancer, uint64_t until_ns)
{
    pthread_mutex_lock(&balancer->mutex);
    while (!balancer->stopping &&
           condition_wait_until(&balancer->changed, &balancer->mutex, until_ns)) {
    }
    bool goes_on = !balancer->stopping;
    pthread_mutex_unlock(&balancer->mutex);
    return goes_on;
}

static void *run(void *context)
{
    struct balancer *balancer = context;
    const struct balancer_options *options = &balancer->options;
    while (sleep_until(balancer, clock_now_ns(options->clock) + options->look_ns)) {
        take_look(balancer);
    }
    replace_previous(balancer, NULL);
    return NULL;
}

int balancer_create(const struct balancer_options *options, struct balancer **out)
{
    struct balancer *balancer = mem_calloc(1, sizeof(*balancer));
    balancer->options = *options;
    balancer->hot = UINT32_MAX;
    pthread_mutex_init(&balancer->mutex, NULL);
    condition_init(&balancer->changed);
    int error = thread_start(&balancer->thread, "balancer", run, balancer);
    if (error != 0) {
        pthread_cond_destroy(&balancer->changed);
        pthread_mutex_destroy(&balancer->mutex);
        free(balancer);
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
    pthread_mutex_lock(&balancer->mutex);
    balancer->stopping = true;
    pthread_cond_broadcast(&balancer->changed);
    pthread_mutex_unlock(&balancer->mutex);
    int failed = pthread_join(balancer->thread, NULL);
    ASSERT(failed == 0);
    free(balancer->base.operations);
    pthread_cond_destroy(&balancer->changed);
    pthread_mutex_destroy(&balancer->mutex);
    free(balancer);
}
