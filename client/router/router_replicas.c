/* Chooses the replica for a batch of gets, and falls back to the leader.
 *
 * A replica batch is a follower read or a stale read. Only its values and NOT_FOUND results count,
 * because the replica's routes and access rules may be old. After any other result, or without a
 * prompt answer, the gets go to the leader as linearizable reads. A replica that fails a whole
 * batch is avoided for a growing time. */
#include "client/router/router_internal.h"

#include "base/backoff.h"
#include <string.h>

#define FALLBACK_MIN_NS (50 * NS_PER_MS)
#define AVOID_MIN_NS    (250 * NS_PER_MS)
#define AVOID_MAX_NS    (16 * NS_PER_S)

enum {
    /* The first batch may have to wait for a connection and a read index. */
    PROBE_BATCHES = 2,
    PROBE_INTERVAL_BATCHES = 512,
};

void router_set_read_policy(struct router *router, enum router_read_policy policy)
{
    router->read_policy = policy;
}

static void return_to_leader(struct router *router, struct command *command, uint64_t now_ns)
{
    command->batch = NULL;
    command->leader_only = true;
    router__route(router, command, true, now_ns);
}

/* ---- choosing ---- */

static bool choose_nearest(struct router *router, struct group *group, uint64_t now_ns,
                           struct read_replica **out)
{
    struct command_list *queue = &group->queues[ROUTER_STALE_READS];
    for (uint32_t i = 0; i < group->address_count; i++) {
        struct read_replica *replica = &group->replicas[(group->turn + i) % group->address_count];
        if (now_ns < replica->avoid_until_ns || replica->overdue_count > 0) {
            continue;
        }
        if (replica->probe_count < PROBE_BATCHES && replica->flying == 0) {
            *out = replica;
            return true;
        }
        /* An unmeasured latency of 0 wraps around and sorts last. */
        if (*out == NULL || replica->latency_ns - 1 < (*out)->latency_ns - 1) {
            *out = replica;
        }
    }
    while (*out == NULL && queue->last != NULL) {
        struct command *command = queue->last;
        router__list_remove(queue, command);
        return_to_leader(router, command, now_ns);
    }
    return *out != NULL && router__has_slot(router, queue, (*out)->flying);
}

/* Takes turns among those with a free slot, so that a faster replica gets more batches. */
static bool choose_next(const struct router *router, struct group *group, bool leader_is_free,
                        uint64_t now_ns, struct read_replica **out)
{
    bool uses_leader = router->read_policy != ROUTER_READ_FOLLOWERS;
    bool any_follower = false;
    for (uint32_t i = 0; i < group->address_count; i++) {
        group->read_turn = (group->read_turn + 1) % group->address_count;
        struct read_replica *replica = &group->replicas[group->read_turn];
        if (strcmp(group->addresses[group->read_turn], group->leader->address) == 0) {
            if (uses_leader && leader_is_free) {
                return true;
            }
        } else if (now_ns >= replica->avoid_until_ns && replica->overdue_count == 0) {
            any_follower = true;
            if (router__has_slot(router, &group->queues[ROUTER_READS], replica->flying)) {
                *out = replica;
                return true;
            }
        }
    }
    return leader_is_free && (uses_leader || !any_follower);
}

bool router__choose(struct router *router, struct group *group, uint32_t queue_index,
                    uint64_t now_ns, struct read_replica **out)
{
    const struct command_list *queue = &group->queues[queue_index];
    *out = NULL;
    if (queue->count == 0 || group->leader == NULL) {
        return false;
    }
    if (queue_index == ROUTER_STALE_READS) {
        return choose_nearest(router, group, now_ns, out);
    }
    if (group->resting) {
        return false;
    }
    uint32_t flying = group->flying[queue_index];
    if (flying < router->options.batches_eager &&
        router__wave_holds(router, group, queue_index, now_ns)) {
        flying = router->options.batches_eager;
    }
    bool leader_is_free = router__has_slot(router, queue, flying);
    if (queue_index == ROUTER_READS && group->pipelines_reads && queue->count >= group->reads_max) {
        leader_is_free = group->flying[ROUTER_READS] < router->options.batches_in_flight_max;
    }
    bool spread = router->read_policy == ROUTER_READ_AUTO
                      ? read_trials_spread(&router->trials)
                      : router->read_policy == ROUTER_READ_FOLLOWERS;
    if (queue_index == ROUTER_WRITES || !spread || queue->first->leader_only) {
        return leader_is_free;
    }
    return choose_next(router, group, leader_is_free, now_ns, out);
}

/* ---- batches in flight ---- */

void router__replica_sent(struct router *router, struct batch *batch)
{
    struct group *group = batch->group;
    uint64_t wait_ns = ROUTER_PATIENCE_FACTOR * group->read_latency_ns;
    wait_ns = wait_ns > FALLBACK_MIN_NS ? wait_ns : FALLBACK_MIN_NS;
    batch->staleness_ms = UINT32_MAX;
    for (uint32_t i = 0; i < batch->count; i++) {
        const struct command *command = batch->commands[i];
        if (command->staleness_ms < batch->staleness_ms) {
            batch->staleness_ms = command->staleness_ms;
        }
        /* Half of a short timeout is left for the leader. */
        uint64_t half_ns = (command->deadline_ns - batch->sent_ns) / 2;
        if (command->deadline_ns > batch->sent_ns && half_ns < wait_ns) {
            wait_ns = half_ns;
        }
    }
    batch->fallback_timer.kind = TIMER_FALLBACK;
    timers_set(&router->timers, &batch->fallback_timer, batch->sent_ns + wait_ns);
    batch->replica->flying++;
    if (batch->staleness_ms == 0) {
        return;
    }
    batch->replica->probe_count++;
    if (++group->stale_batch_count % PROBE_INTERVAL_BATCHES == 0) {
        for (uint32_t i = 0; i < group->address_count; i++) {
            group->replicas[i].probe_count = 0;
        }
    }
}

void router__replica_failed(struct router *router, struct batch *batch, uint64_t now_ns)
{
    struct read_replica *replica = batch->replica;
    if (now_ns >= replica->avoid_until_ns) {
        replica->avoid_until_ns =
            now_ns + backoff_delay(AVOID_MIN_NS, AVOID_MAX_NS, replica->failure_count++);
    }
    for (uint32_t i = batch->count; i > 0; i--) {
        if (batch->commands[i - 1] != NULL) {
            return_to_leader(router, batch->commands[i - 1], now_ns);
            batch->commands[i - 1] = NULL;
        }
    }
    router__group_ready(router, batch->group);
}

/* The empty batch stays in flight, so that a connection that is only slow is not reset. */
void router__replica_overdue(struct router *router, struct batch *batch, uint64_t now_ns)
{
    timers_clear(&router->timers, &batch->fallback_timer);
    batch->overdue = true;
    batch->replica->overdue_count++;
    router__replica_failed(router, batch, now_ns);
}

static uint64_t smooth(uint64_t mean_ns, uint64_t sample_ns)
{
    return mean_ns == 0 ? sample_ns : mean_ns - mean_ns / 8 + sample_ns / 8;
}

void router__reads_answered(struct router *router, const struct batch *batch, uint64_t now_ns)
{
    struct group *group = batch->group;
    struct read_replica *replica = batch->replica;
    uint64_t latency_ns = now_ns - batch->sent_ns;
    const struct command *median = batch->commands[batch->count / 2];
    if (batch->staleness_ms != 0) {
        replica->latency_ns =
            latency_ns < replica->latency_ns ? latency_ns : smooth(replica->latency_ns, latency_ns);
    } else if (median != NULL) {
        read_trials_record(&router->trials, batch->count, median->submitted_ns, now_ns);
    }
    if (!batch->overdue) {
        group->read_latency_ns = smooth(group->read_latency_ns, latency_ns);
        if (replica != NULL) {
            replica->failure_count = 0;
        }
    }
}
