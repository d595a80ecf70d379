/* The observer's calls: which replicas it watches, and when it polls them. See observer.h. */
#include "shardctrler/placement/observer_internal.h"

#include "base/clock.h"
#include "base/log.h"
#include "base/min_max.h"
#include "proto/methods.h"

#include <inttypes.h>
#include <stdio.h>

#define POLL_QUIET_NS (10 * NS_PER_S)
#define POLL_IDLE_NS  (2 * NS_PER_S)
#define POLL_JOB_NS   (250 * NS_PER_MS)
#define POLL_STEP_NS  (40 * NS_PER_MS) /* most steps end within STEP_QUICK_MS */
#define UPDATE_NS     NS_PER_S
#define SIZES_NS      (5 * NS_PER_S)
#define SAME_SIZES_NS (60 * NS_PER_S) /* compactions change the estimates without a log entry */
#define CALL_NS       (3 * NS_PER_S)
#define AFTER_FAIL_NS (500 * NS_PER_MS) /* a transfer that fails holds up writes */
enum { STEP_QUICK_MS = 2000, SIZED_GROUPS = 3 /* in each SIZES_NS */ };

/* ---- what is watched ---- */

static size_t group_slot(const struct observer *observer, uint64_t id)
{
    size_t low = 0;
    for (size_t high = observer->groups.count; low < high;) {
        size_t middle = low + (high - low) / 2;
        if (observer->groups.items[middle].id < id) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

struct watched_group *observer__find_group(const struct observer *observer, uint64_t id)
{
    size_t slot = group_slot(observer, id);
    bool found = slot < observer->groups.count && observer->groups.items[slot].id == id;
    return found ? &observer->groups.items[slot] : NULL;
}

struct watched_replica *observer__find_replica(const struct watched_group *group, uint64_t id)
{
    for (size_t i = 0; group != NULL && i < group->replicas.count; i++) {
        if (group->replicas.items[i].id == id) {
            return &group->replicas.items[i];
        }
    }
    return NULL;
}

static void disconnect(struct watched_replica *replica)
{
    poller_disconnect(&replica->poll);
    traffic_meter_deinit(&replica->traffic);
}

/* The first address that an update gives for a replica applies. */
static void want_replica(struct observer *observer, uint64_t group_id, uint64_t id,
                         const char *address)
{
    if (observer__find_group(observer, group_id) == NULL) {
        ARRAY_INSERT(
            &observer->groups, group_slot(observer, group_id),
            (struct watched_group){.id = group_id, .led_ns = clock_now_ns(clock_system())});
    }
    struct watched_group *group = observer__find_group(observer, group_id);
    group->is_wanted = true;
    if (observer__find_replica(group, id) == NULL) {
        ARRAY_PUSH(
            &group->replicas,
            (struct watched_replica){.id = id, .poll = {.group_id = group_id, .replica_id = id}});
    }
    struct watched_replica *replica = observer__find_replica(group, id);
    if (!replica->is_wanted && strcmp(replica->poll.address, address) != 0) {
        disconnect(replica);
        (void)snprintf(replica->poll.address, sizeof(replica->poll.address), "%s", address);
    }
    replica->is_wanted = true;
}

static void want_members(struct observer *observer, const struct config *config, uint64_t group_id)
{
    const struct config_group *listed = config_find_group(config, group_id);
    for (uint32_t i = 0; listed != NULL && i < listed->replica_count; i++) {
        want_replica(observer, group_id, listed->replicas[i].id, listed->replicas[i].address);
    }
    struct watched_group *group = observer__find_group(observer, group_id);
    if (group == NULL) {
        return;
    }
    const struct watched_replica *leader = observer__find_replica(group, group->leader_id);
    if (leader != NULL && leader->poll.status != NULL) {
        /* A copy, because a changed address drops the status. */
        struct msg_member members[GROUP_REPLICAS_MAX];
        uint32_t count = leader->poll.status->member_count;
        memcpy(members, leader->poll.status->members, count * sizeof(members[0]));
        for (uint32_t i = 0; i < count; i++) {
            want_replica(observer, group_id, members[i].id, members[i].address);
        }
    }
    for (size_t i = 0; i < group->replicas.count; i++) {
        group->replicas.items[i].poll.instance_id = group_id == 0    ? config->foundation
                                                    : listed != NULL ? listed->foundation
                                                                     : 0;
    }
}

static void drop_unwanted(struct observer *observer)
{
    for (size_t i = observer->groups.count; i-- > 0;) {
        struct watched_group *group = &observer->groups.items[i];
        for (size_t k = group->replicas.count; k-- > 0;) {
            if (!group->replicas.items[k].is_wanted) {
                disconnect(&group->replicas.items[k]);
                ARRAY_REMOVE(&group->replicas, k);
            } else {
                group->replicas.items[k].is_wanted = false;
            }
        }
        if (!group->is_wanted) {
            poller_call_release(group->action);
            ARRAY_DEINIT(&group->replicas);
            ARRAY_DEINIT(&group->sizes);
            ARRAY_REMOVE(&observer->groups, i);
        } else {
            group->is_wanted = false;
        }
    }
}

static void choose_replicas(struct observer *observer, const struct observer_input *input)
{
    const struct topology *topology = input->topology;
    for (size_t i = 0; i < topology->replicas.count; i++) {
        const struct topology_replica *replica = &topology->replicas.items[i];
        char address[ADDRESS_BYTES_MAX];
        topology_address(topology_find_node(topology, replica->node_id)->address,
                         replica->port_offset, address);
        want_replica(observer, replica->group_id, replica->id, address);
    }
    for (uint32_t i = 0; i < input->controllers->count; i++) {
        const struct raft_member *member = &input->controllers->members[i];
        want_replica(observer, 0, member->id, member->address);
    }
    for (size_t i = 0; i < observer->groups.count; i++) {
        if (observer->groups.items[i].is_wanted) {
            want_members(observer, input->config, observer->groups.items[i].id);
        }
    }
    for (uint32_t i = 0; i < input->config->group_count; i++) {
        const struct config_group *listed = &input->config->groups[i];
        const struct watched_group *group = observer__find_group(observer, listed->id);
        if (!listed->departed && (group == NULL || !group->is_wanted)) {
            want_members(observer, input->config, listed->id);
        }
    }
    drop_unwanted(observer);
}

/* ---- calls ---- */

/* A follower without traffic that has applied everything. Its leader reports when that changes. */
static bool is_quiet(const struct watched_group *group, const struct watched_replica *replica)
{
    const struct watched_replica *leader = observer__find_replica(group, group->leader_id);
    if (group->poll_interval_ns != POLL_IDLE_NS || leader == NULL || leader == replica ||
        leader->poll.status == NULL || replica->poll.status == NULL ||
        replica->poll.status->attention[0] != '\0' ||
        replica->poll.status->term != leader->poll.status->term ||
        replica->poll.status->applied < leader->poll.status->commit) {
        return false;
    }
    if (!traffic_meter_is_idle(&replica->traffic)) {
        return false;
    }
    for (uint32_t i = 0; i < leader->poll.status->member_count; i++) {
        if (leader->poll.status->members[i].id == replica->id) {
            return leader->poll.status->members[i].active;
        }
    }
    return false;
}

/* The leader reads many rows to count them. So it is rarely asked while its state is unchanged, and
 * less often in a cluster with many groups. */
bool observer__needs_sizes(const struct observer *observer, const struct watched_group *group,
                           const struct watched_replica *leader, uint64_t now_ns)
{
    uint64_t share_ns = (observer->groups.count - 1) * SIZES_NS / SIZED_GROUPS;
    uint64_t interval_ns = min_of(max_of(share_ns, SIZES_NS), SAME_SIZES_NS / 2);
    const struct msg_status_response *status = leader->poll.status;
    bool is_unchanged = status != NULL && status->applied == group->sizes_index;
    return group->id != 0 &&
           now_ns - group->sizes_ns >= (is_unchanged ? SAME_SIZES_NS : interval_ns);
}

static void poll_group(struct observer *observer, struct watched_group *group, uint64_t now_ns)
{
    for (size_t i = 0; i < group->replicas.count; i++) {
        struct watched_replica *replica = &group->replicas.items[i];
        bool is_leader = replica->id == group->leader_id;
        uint64_t interval_ns = is_quiet(group, replica) ? POLL_QUIET_NS : group->poll_interval_ns;
        bool is_due = now_ns - replica->polled_ns >= interval_ns - NS_PER_MS * 10 ||
                      (is_leader && replica->polled_ns < group->acted_ns);
        if (replica->poll.call != NULL || !is_due) {
            continue;
        }
        bool sizes = is_leader && observer__needs_sizes(observer, group, replica, now_ns);
        const struct msg_status_request request = {.cluster_id = observer->cluster_id,
                                                   .without_sizes = !sizes,
                                                   .with_ranges = true,
                                                   .with_operations = group->id != 0};
        group->sizes_ns = sizes ? now_ns : group->sizes_ns;
        replica->polled_ns = now_ns;
        poller_ask(observer->poller, &replica->poll, &request);
    }
}

static void take_poll(struct watched_group *group, struct watched_replica *replica)
{
    const struct msg_status_response *status = replica->poll.status;
    if (status != NULL) {
        traffic_meter_update(&replica->traffic, status);
    } else if (replica->poll.error == ERR_UNAVAILABLE) {
        traffic_meter_deinit(&replica->traffic);
    }
    if (status != NULL && replica->poll.has_sizes) {
        group->sizes_index = status->applied;
        group->sizes.count = 0;
        for (uint32_t i = 0; i < status->shard_count; i++) {
            ARRAY_PUSH(&group->sizes, status->shards[i]);
        }
    }
}

static void take_action(struct watched_group *group, const struct rpc_result *result)
{
    struct msg_admin_response response = {0};
    int error =
        result->error != 0 ? result->error : msg_admin_response_decode(result->reply, &response);
    error = error != 0 ? error : response.header.error;
    poller_call_release(group->action);
    group->action = NULL;
    group->acted_ns = clock_now_ns(clock_system());
    if (error != 0 && error != ERR_BUSY) {
        group->next_action_ns = group->acted_ns + AFTER_FAIL_NS;
        log_event(LOG_INFO, "placement.action_failed", "target_group=%" PRIu64 " error=%s",
                  group->id, err_name(error));
    }
}

static void take_results(struct watched_group *group)
{
    if (group->action != NULL && poller_call_result(group->action) != NULL) {
        take_action(group, poller_call_result(group->action));
    }
    for (size_t i = 0; i < group->replicas.count; i++) {
        if (poller_collect(&group->replicas.items[i].poll)) {
            take_poll(group, &group->replicas.items[i]);
        }
    }
}

void observer_act(struct observer *observer, const struct topology *topology,
                  const struct action *action)
{
    static const enum msg_member_change changes[] = {
        [ACTION_ADD_LEARNER] = MSG_MEMBER_ADD_LEARNER,
        [ACTION_PROMOTE] = MSG_MEMBER_PROMOTE,
        [ACTION_REMOVE] = MSG_MEMBER_REMOVE,
        [ACTION_SET_ADDRESS] = MSG_MEMBER_SET_ADDRESS,
    };
    struct watched_group *group = observer__find_group(observer, action->group_id);
    struct watched_replica *leader =
        group != NULL ? observer__find_replica(group, group->leader_id) : NULL;
    if (leader == NULL || group->action != NULL ||
        clock_now_ns(clock_system()) < group->next_action_ns) {
        return;
    }
    struct buf request = {0};
    if (action->kind == ACTION_TRANSFER) {
        msg_transfer_request_encode(
            &(struct msg_transfer_request){observer->cluster_id, action->replica_id}, &request);
    } else {
        struct msg_change_member_request change = {.cluster_id = observer->cluster_id,
                                                   .kind = changes[action->kind],
                                                   .id = action->replica_id};
        const struct topology_replica *replica =
            topology_find_replica(topology, group->id, action->replica_id);
        if (replica != NULL && action->kind != ACTION_PROMOTE && action->kind != ACTION_REMOVE) {
            topology_address(topology_find_node(topology, replica->node_id)->address,
                             replica->port_offset, change.address);
        }
        msg_change_member_request_encode(&change, &request);
    }
    const char *method =
        action->kind == ACTION_TRANSFER ? METHOD_ADMIN_PLACE_LEADER : METHOD_ADMIN_PLACE_MEMBER;
    group->action = poller_call_start(observer->poller, &leader->poll, method, &request);
}

void observer_set_address(struct observer *observer, uint64_t group_id, uint64_t recipient_id,
                          uint64_t member_id, const char *address)
{
    struct watched_group *group = observer__find_group(observer, group_id);
    struct watched_replica *recipient = observer__find_replica(group, recipient_id);
    struct msg_change_member_request change = {
        .cluster_id = observer->cluster_id, .kind = MSG_MEMBER_SET_ADDRESS, .id = member_id};
    struct buf request = {0};
    if (recipient != NULL) {
        (void)snprintf(change.address, sizeof(change.address), "%s", address);
        msg_change_member_request_encode(&change, &request);
        poller_call_release(poller_call_start(observer->poller, &recipient->poll,
                                              METHOD_ADMIN_PLACE_MEMBER, &request));
    }
}

/* ---- updates ---- */

/* Returns the shortest interval. */
static uint64_t choose_intervals(struct observer *observer, const struct observer_input *input,
                                 uint64_t now_ns)
{
    const struct topology *topology = input->topology;
    uint64_t shortest_ns = UPDATE_NS;
    for (size_t i = 0; i < observer->groups.count; i++) {
        struct watched_group *group = &observer->groups.items[i];
        bool is_electing = group->leader_id == 0 && now_ns - group->led_ns < SIZES_NS;
        group->poll_interval_ns = is_electing ? POLL_STEP_NS : POLL_IDLE_NS;
        shortest_ns = is_electing ? POLL_STEP_NS : shortest_ns;
    }
    for (size_t i = 0; i < topology->jobs.count; i++) {
        const struct topology_job *job = &topology->jobs.items[i];
        struct watched_group *group = observer__find_group(observer, job->group_id);
        uint64_t interval_ns =
            input->now_ms - job->step_ms < STEP_QUICK_MS ? POLL_STEP_NS : POLL_JOB_NS;
        if (group != NULL && topology_job_runs(topology, job) &&
            interval_ns < group->poll_interval_ns) {
            group->poll_interval_ns = interval_ns;
            shortest_ns = interval_ns < shortest_ns ? interval_ns : shortest_ns;
        }
    }
    return shortest_ns;
}

uint64_t observer_update(struct observer *observer, const struct observer_input *input,
                         struct cluster_view *view)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    for (size_t i = 0; i < observer->groups.count; i++) {
        take_results(&observer->groups.items[i]);
        observer__choose_leader(&observer->groups.items[i], now_ns);
    }
    choose_replicas(observer, input);
    now_ns = clock_now_ns(clock_system());
    uint64_t interval_ns = choose_intervals(observer, input, now_ns);
    for (size_t i = 0; i < observer->groups.count; i++) {
        poll_group(observer, &observer->groups.items[i], now_ns);
    }
    observer__build_views(observer, input->config, now_ns);
    observer__sample(observer, now_ns, input->now_ms);
    view->groups = observer->views.items;
    view->group_count = observer->views.count;
    return interval_ns;
}

struct observer *observer_create(struct rpc *rpc, uint64_t cluster_id)
{
    struct observer *observer = mem_calloc(1, sizeof(*observer));
    observer->poller = poller_create(rpc, clock_system(), CALL_NS);
    observer->cluster_id = cluster_id;
    /* A rate needs two polls. An earlier sample would look like an outage. */
    observer->sample_due_ns = clock_now_ns(clock_system()) + 2 * POLL_IDLE_NS;
    return observer;
}

void observer_destroy(struct observer *observer)
{
    if (observer == NULL) {
        return;
    }
    drop_unwanted(observer); /* between updates, nothing is wanted */
    poller_destroy(observer->poller);
    ARRAY_DEINIT(&observer->groups);
    ARRAY_DEINIT(&observer->views);
    traffic_history_deinit(&observer->traffic);
    free(observer);
}
