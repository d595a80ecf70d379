/* See host_tracker.h. */
#include "shardctrler/host_tracker.h"

#include "base/log.h"
#include "base/rng.h"
#include "base/threads/routine.h"
#include "cluster/placement/topology.h"
#include "cluster/policy/roles.h"
#include "shardctrler/status/group_poll.h"
#include <stdlib.h>

#define TICK_NS   (200 * NS_PER_MS)
#define POLL_NS   NS_PER_S
#define STATUS_NS (2 * NS_PER_S)

/* The list depends on nothing else, except for groups that have left. */
struct inputs {
    uint64_t config_number;
    uint64_t roles_version;
    uint64_t members_index;
    uint64_t topology_version;
};

struct host_tracker {
    struct poller *poller;
    struct node *node;
    struct config_machine *machine;
    struct routine *routine;
    struct inputs checked;
    uint64_t recheck_ns; /* even with the same inputs */
};

struct cluster {
    struct node_status controllers;
    struct config *config;
    struct roles roles;
    struct topology topology;
};

/* False: no group and no node is known. Deinitialize `out` in either case. */
static bool cluster_read(struct node *node, struct config_machine *machine, struct cluster *out)
{
    struct buf bytes = {0};
    *out = (struct cluster){0};
    node_status(node, &out->controllers);
    config_machine_roles_excerpt(machine, &(struct roles_filter){0}, &out->roles);
    (void)config_machine_topology(machine, &bytes);
    int error = topology_decode(buf_view(&bytes), &out->topology);
    buf_deinit(&bytes);
    return error == 0 && config_machine_latest(machine, &out->config) == 0 &&
           (out->config->group_count > 0 || out->topology.nodes.count > 0);
}

static void cluster_deinit(struct cluster *cluster)
{
    config_free(cluster->config);
    roles_deinit(&cluster->roles);
    topology_deinit(&cluster->topology);
}

/* ---- the list ---- */

/* The group has not left, or it has the only copy of a shard without an owner. */
static bool is_needed(const struct config *config, uint64_t group_id)
{
    const struct config_group *group = config_find_group(config, group_id);
    bool needed =
        group_id == 0 || group_id == HOSTS_GROUP_NODES || (group != NULL && !group->departed);
    for (uint32_t shard = 0; shard < config->shard_count && !needed; shard++) {
        needed = config->owners[shard] == 0 && config->sources[shard] == group_id;
    }
    return needed;
}

static bool is_listed(const struct hosts *hosts, uint64_t group_id)
{
    for (uint32_t i = 0; i < hosts->count; i++) {
        if (hosts->items[i].group_id == group_id && hosts->items[i].left_version == 0) {
            return true;
        }
    }
    return false;
}

static void list_members(const struct cluster *cluster, bool with_departed, struct hosts *out)
{
    const struct raft_membership *controllers = &cluster->controllers.raft.membership;
    const struct config *config = cluster->config;
    const struct hosts *hosts = &cluster->roles.hosts;
    for (uint32_t i = 0; i < controllers->count; i++) {
        hosts_add_address(out, controllers->members[i].address, 0);
    }
    for (size_t i = 0; i < cluster->topology.nodes.count; i++) {
        hosts_add_address(out, cluster->topology.nodes.items[i].address, HOSTS_GROUP_NODES);
    }
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        bool member = is_needed(config, group->id) ||
                      (with_departed && (hosts->count == 0 || is_listed(hosts, group->id)));
        for (uint32_t k = 0; member && k < group->replica_count; k++) {
            hosts_add_address(out, group->replicas[k].address, group->id);
        }
    }
    for (uint32_t i = 0; with_departed && i < hosts->count; i++) {
        if (hosts->items[i].left_version == 0 && !is_needed(config, hosts->items[i].group_id)) {
            hosts_add(out, &hosts->items[i]); /* the config may no longer list its group */
        }
    }
}

void host_tracker_list(struct node *node, struct config_machine *machine, struct buf *out)
{
    struct cluster cluster;
    struct hosts members = {0};
    if (cluster_read(node, machine, &cluster)) {
        list_members(&cluster, true, &members);
        hosts_encode(&members, out);
    }
    hosts_deinit(&members);
    cluster_deinit(&cluster);
}

/* ---- groups that have left ---- */

/* Any replica's answer is enough, because it reports only committed state. */
static bool has_received_shards(const struct config *config, const struct polled_group *polled)
{
    bool done = false;
    for (uint32_t i = 0; i < polled->group->replica_count && !done; i++) {
        const struct msg_status_response *status = polled->replicas[i];
        done = status != NULL && status->config_number >= config->number;
        for (uint32_t k = 0; done && k < status->shard_count; k++) {
            done = status->shards[k].state != SHARD_PULLING ||
                   is_needed(config, status->shards[k].peer_group);
        }
    }
    return done;
}

static bool handovers_are_complete(struct host_tracker *tracker, const struct config *config)
{
    const struct group_poll_options options = {
        .request = {.without_sizes = true, .with_ranges = true}, .suffices = has_received_shards};
    struct group_poll poll = {0};
    bool complete = true;
    group_poll_run(&poll, tracker->poller, config, &options);
    for (size_t i = 0; i < poll.group_count && complete; i++) {
        complete = has_received_shards(config, &poll.groups[i]);
    }
    group_poll_deinit(&poll);
    return complete && config_machine_latest_number(tracker->machine) == config->number;
}

/* ---- the thread ---- */

static void proposed(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)context;
    (void)position;
    (void)result;
    LOG_DBG("hosts.proposed", "error=%s", err_name(error));
}

static void propose(struct host_tracker *tracker, const struct hosts *members)
{
    struct buf hosts = {0};
    struct buf command = {0};
    hosts_encode(members, &hosts);
    const struct msg_change_roles_request request = {
        .change = {.kind = ROLES_SET_HOSTS,
                   .hosts = buf_view(&hosts),
                   .secret = rng_seed_from_system(),
                   .at_ms = clock_wall_ns(clock_system()) / NS_PER_MS,
                   .foundation = node_foundation(tracker->node)}};
    put_u8(&command, (uint8_t)config_command_for_roles(node_members_level(tracker->node)));
    msg_change_roles_request_encode(&request, &command);
    struct blob *owner = blob_take_buf(&command);
    /* The next check finds out whether it was applied. */
    (void)!node_propose(tracker->node, blob_view(owner), owner, proposed, NULL);
    blob_unref(owner);
    buf_deinit(&hosts);
}

/* True: the list is final for this state of the cluster. */
static bool update(struct host_tracker *tracker, const struct cluster *cluster)
{
    struct hosts all = {0};
    struct hosts needed = {0};
    list_members(cluster, true, &all);
    list_members(cluster, false, &needed);
    bool final = hosts_have_members(&cluster->roles.hosts, &needed);
    if (!hosts_have_members(&cluster->roles.hosts, &all)) {
        propose(tracker, &all);
    } else if (!final && handovers_are_complete(tracker, cluster->config)) {
        propose(tracker, &needed);
    }
    hosts_deinit(&all);
    hosts_deinit(&needed);
    return final;
}

static void tick(struct host_tracker *tracker)
{
    struct node_status status;
    node_status(tracker->node, &status);
    if (status.role != NODE_LEADER || status.raft.applied < status.raft.last.index) {
        return;
    }
    const struct inputs inputs = {config_machine_latest_number(tracker->machine),
                                  config_machine_roles_version(tracker->machine),
                                  status.raft.membership.position.index,
                                  config_machine_topology(tracker->machine, NULL)};
    if (inputs.config_number == tracker->checked.config_number &&
        inputs.roles_version == tracker->checked.roles_version &&
        inputs.members_index == tracker->checked.members_index &&
        inputs.topology_version == tracker->checked.topology_version &&
        clock_now_ns(clock_system()) < tracker->recheck_ns) {
        return;
    }
    struct cluster cluster;
    bool tracks = cluster_read(tracker->node, tracker->machine, &cluster) &&
                  (cluster.roles.enabled || cluster.roles.hosts.count > 0);
    bool final = !tracks || update(tracker, &cluster);
    tracker->checked = inputs;
    tracker->recheck_ns = final ? UINT64_MAX : clock_now_ns(clock_system()) + POLL_NS;
    cluster_deinit(&cluster);
}

static uint64_t run(void *context)
{
    tick(context);
    return routine_next_tick(clock_now_ns(clock_system()), TICK_NS);
}

int host_tracker_create(struct rpc *rpc, struct node *node, struct config_machine *machine,
                        struct host_tracker **out)
{
    struct host_tracker *tracker = mem_calloc(1, sizeof(*tracker));
    tracker->poller = poller_create(rpc, clock_system(), STATUS_NS);
    tracker->node = node;
    tracker->machine = machine;
    const struct routine_options routine = {.name = "hosts",
                                            .run = run,
                                            .context = tracker,
                                            .first_run_ns = clock_now_ns(clock_system()) + TICK_NS};
    int error = routine_create(&routine, &tracker->routine);
    if (error != 0) {
        host_tracker_destroy(tracker);
        return error;
    }
    *out = tracker;
    return 0;
}

void host_tracker_destroy(struct host_tracker *tracker)
{
    if (tracker != NULL) {
        poller_stop(tracker->poller);
        routine_destroy(tracker->routine);
        poller_destroy(tracker->poller);
        free(tracker);
    }
}
