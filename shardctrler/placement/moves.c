/* Changes the address of a node. The node (node/move.c) sends heartbeats with `moved_from`:
 *
 *   1. With the built-in CA, it gets a certificate for both hosts, so that it stays acceptable to
 *      servers with the old list of hosts and to those with the new one.
 *   2. It repeats the request with a certificate for the new host, and the topology changes.
 *   3. JOB_READDRESS updates each of its groups, with the help of placement__assist_moves. */
#include "shardctrler/placement/authority.h"

#include "base/log.h"
#include "cluster/control/probe.h"
#include "shardctrler/placement/moved_peers.h"

#define ASSIST_INTERVAL_NS (250 * NS_PER_MS)

static bool has_left(const struct request *request, const char *address)
{
    const json_t *former = json_object_get(request->body, "moved_from");
    for (size_t i = 0; i < json_array_size(former); i++) {
        const char *text = json_string_value(json_array_get(former, i));
        if (text != NULL && strcmp(text, address) == 0) {
            return true;
        }
    }
    return false;
}

/* Otherwise a node could obtain a certificate for any host. */
static int check_answers(struct placement *placement, struct request *request, const char *address,
                         const char *certified_address)
{
    struct probe probe = {0};
    char name[ADDRESS_BYTES_MAX];
    topology_host(certified_address, name);
    if (snprintf(probe.address, sizeof(probe.address), "%s@%s", name, address) >=
        (int)sizeof(probe.address)) {
        return placement__refuse(request, ERR_INVALID,
                                 "the old and new host names are too long; move the node to its IP "
                                 "address first");
    }
    probe_nodes(placement->options.rpc, 0, &probe, 1);
    if (probe.error != 0 || probe.run_id != json_uint(request->body, "run") ||
        strcmp(probe.node, address) != 0) {
        return placement__refuse(request, ERR_INVALID,
                                 "the controllers cannot reach this node at %s: %s", address,
                                 probe.error != 0 ? probe.text : "another process answers");
    }
    return 0;
}

static int commit_move(struct placement *placement, struct topology_node *node, const char *address)
{
    struct topology *topology = &placement->topology;
    log_event(LOG_INFO, "placement.node_moved", "from=%s to=%s", node->address, address);
    for (size_t i = 0; i < topology->nodes.count; i++) {
        struct topology_node *other = &topology->nodes.items[i];
        other->is_displaced |= strcmp(other->address, address) == 0;
    }
    (void)snprintf(node->address, sizeof(node->address), "%s", address);
    node->is_displaced = false;
    int error = placement__commit(placement);
    return error != 0 ? error : placement__update_hosts(placement);
}

static int change_address(struct placement *placement, struct request *request,
                          struct topology_node *node, const char *address)
{
    bool is_certified = placement__caller_is(request, address);
    bool wants_certificate = json_object_get(request->body, "public_key") != NULL;
    if (node_link_has_builtin_ca() && !placement__caller_is(request, node->address)) {
        return placement__refuse(request, ERR_DENIED, "the certificate is not that of node %s",
                                 node->address);
    }
    if (!is_certified && (!wants_certificate || !placement__caller_is(request, node->address))) {
        /* A node needs a moment to load a certificate that it has just received. */
        return placement__refuse(request, node_link_has_builtin_ca() ? ERR_BUSY : ERR_DENIED,
                                 "the certificate does not name the host of %s", address);
    }
    int error = authority_check_unreserved(placement, request, address);
    if (error == 0) {
        error = check_answers(placement, request, address, is_certified ? address : node->address);
    }
    if (error != 0) {
        return error;
    }
    return is_certified ? commit_move(placement, node, address)
                        : placement__certify_move(placement, request, address, node->address);
}

int placement__move(struct placement *placement, struct request *request)
{
    const struct topology *topology = &placement->topology;
    const json_t *body = request->body;
    struct topology_node *node = topology_find_node(topology, json_uint(body, "id"));
    char address[ADDRESS_BYTES_MAX];
    if (topology_parse_address(bytes_of_string(json_text(body, "address")), address) != 0) {
        return placement__refuse(request, ERR_INVALID, "the node's address is invalid");
    }
    if (node == NULL) {
        return placement__refuse(request, ERR_NOT_FOUND,
                                 "the node was removed, or belongs to another cluster");
    }
    request->reply = json_object();
    if (strcmp(node->address, address) == 0) {
        return placement__update_hosts(placement); /* a failover may have interrupted the move */
    }
    if (!has_left(request, node->address)) {
        return placement__refuse(request, ERR_INVALID, "this node is registered as %s",
                                 node->address);
    }
    const struct heartbeat *last = placement__find_heartbeat(placement, node->id);
    uint64_t silent_ms =
        last != NULL ? (clock_now_ns(clock_system()) - last->heard_ns) / NS_PER_MS : INT64_MAX;
    if (silent_ms + PLAN_SILENT_MS < json_uint(body, "running_ms")) {
        (void)json_object_set_new(request->reply, "is_copy", json_true());
        return 0;
    }
    if (silent_ms < PLAN_SILENT_MS) {
        return placement__refuse(request, ERR_BUSY, "node %s may still be running", node->address);
    }
    return change_address(placement, request, node, address);
}

/* ---- groups that JOB_READDRESS cannot update alone ---- */

/* Without a leader, a replica takes the request as a hint where to find its peer. */
static void introduce_peers(struct observer *observer, uint64_t group_id, uint64_t replica_id)
{
    const struct msg_status_response *status = observer_status(observer, group_id, replica_id);
    uint64_t moved[GROUP_REPLICAS_MAX] = {0};
    struct move_tally tally = {0};
    for (uint32_t i = 0; status != NULL && status->leader_id == 0 && i < status->member_count;
         i++) {
        const struct msg_member *member = &status->members[i];
        tally.voters += !member->learner;
        if (member->learner || observer_status(observer, group_id, member->id) == NULL) {
            continue;
        }
        if (strcmp(observer_address(observer, group_id, member->id), member->address) == 0) {
            tally.stayed++;
        } else {
            moved[tally.moved++] = member->id;
            tally.self_moved |= member->id == replica_id;
        }
    }
    for (uint32_t i = 0; i < tally.moved && moved_peers_may_count(tally); i++) {
        if (moved[i] != replica_id) {
            observer_set_address(observer, group_id, replica_id, moved[i],
                                 observer_address(observer, group_id, moved[i]));
        }
    }
}

/* Two members may not have the same address, so they could never swap. The member that is in the way
 * first gets another spelling of its own address, with a zero before the port. */
static void vacate_address(struct placement *placement, const struct topology_job *job)
{
    const struct group_view *group = cluster_view_group(&placement->view, job->group_id);
    const char *wanted = observer_address(placement->observer, job->group_id, job->new_id);
    for (uint32_t i = 0; group != NULL && i < group->member_count; i++) {
        const struct member_view *member = &group->members[i];
        const char *own = observer_address(placement->observer, group->id, member->id);
        const char *colon = strrchr(own, ':');
        char alias[ADDRESS_BYTES_MAX];
        if (member->is_member && member->id != job->new_id && colon != NULL &&
            strcmp(member->address, wanted) == 0 &&
            snprintf(alias, sizeof(alias), "%.*s:0%s", (int)(colon - own), own, colon + 1) <
                (int)sizeof(alias)) {
            observer_set_address(placement->observer, group->id, group->leader_id, member->id,
                                 alias);
        }
    }
}

void placement__assist_moves(struct placement *placement)
{
    const struct topology *topology = &placement->topology;
    if (placement->view_ns < placement->next_assist_ns) {
        return;
    }
    placement->next_assist_ns = placement->view_ns + ASSIST_INTERVAL_NS;
    for (size_t i = 0; i < topology->replicas.count; i++) {
        const struct topology_replica *replica = &topology->replicas.items[i];
        introduce_peers(placement->observer, replica->group_id, replica->id);
    }
    for (size_t i = 0; i < topology->jobs.count; i++) {
        const struct topology_job *job = &topology->jobs.items[i];
        if (job->kind == JOB_READDRESS && topology_job_runs(topology, job)) {
            vacate_address(placement, job);
        }
    }
}
