/* See topology.h. */
#include "cluster/placement/topology.h"

#include "base/assert.h"
#include "base/flags/flags.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

enum {
    CORES_PER_WEIGHT = 4,
    /* One port is left for a controller, and some for replicas that await deletion. */
    DATA_REPLICAS_MAX = TOPOLOGY_NODE_REPLICAS_MAX - 8,
};
#define MEMORY_PER_WEIGHT ((uint64_t)4 << 30)

void topology_init(struct topology *topology)
{
    *topology = (struct topology){.settings = {
                                      .replicas = 3,
                                      .repair_after_ms = UINT64_C(5) * 60 * 1000,
                                      .repair_bytes_per_s = UINT64_C(256) << 20,
                                      .certificate_ttl_ms = UINT64_C(365) * 24 * 3600 * 1000,
                                  }};
}

void topology_deinit(struct topology *topology)
{
    ARRAY_DEINIT(&topology->nodes);
    ARRAY_DEINIT(&topology->replicas);
    ARRAY_DEINIT(&topology->jobs);
    ARRAY_DEINIT(&topology->history);
    ARRAY_DEINIT(&topology->retired);
    ARRAY_DEINIT(&topology->removed);
    ARRAY_DEINIT(&topology->tokens);
    buf_deinit(&topology->ca_certificate);
    buf_deinit(&topology->ca_key);
    for (size_t i = 0; i < TOPOLOGY_SECTION_COUNT; i++) {
        buf_deinit(&topology->sections[i]);
    }
}

static size_t node_slot(const struct topology *topology, uint64_t id)
{
    size_t low = 0;
    for (size_t high = topology->nodes.count; low < high;) {
        size_t middle = low + (high - low) / 2;
        if (topology->nodes.items[middle].id < id) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static size_t replica_slot(const struct topology *topology, uint64_t group_id, uint64_t id)
{
    size_t low = 0;
    for (size_t high = topology->replicas.count; low < high;) {
        size_t middle = low + (high - low) / 2;
        const struct topology_replica *replica = &topology->replicas.items[middle];
        if (replica->group_id < group_id || (replica->group_id == group_id && replica->id < id)) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

struct topology_node *topology_find_node(const struct topology *topology, uint64_t id)
{
    size_t slot = node_slot(topology, id);
    bool found = slot < topology->nodes.count && topology->nodes.items[slot].id == id;
    return found ? &topology->nodes.items[slot] : NULL;
}

struct topology_replica *topology_find_replica(const struct topology *topology, uint64_t group_id,
                                               uint64_t id)
{
    size_t slot = replica_slot(topology, group_id, id);
    if (slot == topology->replicas.count) {
        return NULL;
    }
    struct topology_replica *replica = &topology->replicas.items[slot];
    return replica->group_id == group_id && replica->id == id ? replica : NULL;
}

struct topology_replica *topology_group(const struct topology *topology, uint64_t group_id,
                                        size_t *count)
{
    size_t first = replica_slot(topology, group_id, 0);
    size_t end = first;
    while (end < topology->replicas.count && topology->replicas.items[end].group_id == group_id) {
        end++;
    }
    *count = end - first;
    return end > first ? &topology->replicas.items[first] : NULL;
}

struct topology_node *topology_add_node(struct topology *topology, const struct topology_node *node)
{
    ASSERT(topology_find_node(topology, node->id) == NULL);
    size_t slot = node_slot(topology, node->id);
    ARRAY_INSERT(&topology->nodes, slot, *node);
    return &topology->nodes.items[slot];
}

void topology_add_replica(struct topology *topology, const struct topology_replica *replica)
{
    ASSERT(topology_find_replica(topology, replica->group_id, replica->id) == NULL);
    size_t slot = replica_slot(topology, replica->group_id, replica->id);
    ARRAY_INSERT(&topology->replicas, slot, *replica);
}

void topology_remove_replica(struct topology *topology, uint64_t group_id, uint64_t id)
{
    if (topology_find_replica(topology, group_id, id) != NULL) {
        ARRAY_REMOVE(&topology->replicas, replica_slot(topology, group_id, id));
    }
}

void topology_remove_node(struct topology *topology, size_t index)
{
    if (topology->removed.count == TOPOLOGY_REMOVED_MAX) {
        ARRAY_REMOVE(&topology->removed, 0);
    }
    ARRAY_PUSH(&topology->removed, topology->nodes.items[index].id);
    ARRAY_REMOVE(&topology->nodes, index);
}

bool topology_was_removed(const struct topology *topology, uint64_t node_id)
{
    for (size_t i = 0; i < topology->removed.count; i++) {
        if (topology->removed.items[i] == node_id) {
            return true;
        }
    }
    return false;
}

bool topology_is_retired(const struct topology *topology, uint64_t group_id)
{
    for (size_t i = 0; i < topology->retired.count; i++) {
        if (topology->retired.items[i] == group_id) {
            return true;
        }
    }
    return false;
}

bool topology_job_runs(const struct topology *topology, const struct topology_job *job)
{
    return job->single_step || (!job->paused && !topology->settings.paused);
}

bool topology_replica_runs(const struct topology *topology, const struct topology_replica *replica,
                           bool *bootstraps)
{
    *bootstraps = false;
    for (size_t i = 0; i < topology->jobs.count; i++) {
        const struct topology_job *job = &topology->jobs.items[i];
        if (job->group_id == replica->group_id && job->step == JOB_STEP_START &&
            (job->kind == JOB_CREATE || job->new_id == replica->id)) {
            *bootstraps = job->kind == JOB_CREATE;
            return topology_job_runs(topology, job);
        }
    }
    return true;
}

uint32_t topology_node_weight(const struct topology_node *node, uint32_t replicas)
{
    /* In the smallest cluster that can repair itself, the survivors must have ports for all groups. */
    uint32_t most = DATA_REPLICAS_MAX / (replicas + 1);
    uint64_t weight = node->memory_bytes / MEMORY_PER_WEIGHT;
    weight = weight < node->cores / CORES_PER_WEIGHT ? weight : node->cores / CORES_PER_WEIGHT;
    return weight < 1 ? 1 : weight > most ? most : (uint32_t)weight;
}

uint32_t topology_node_capacity(const struct topology_node *node)
{
    if (node->memory_bytes < TOPOLOGY_NODE_OVERHEAD_BYTES) {
        return 0;
    }
    uint64_t fit = (node->memory_bytes - TOPOLOGY_NODE_OVERHEAD_BYTES) / TOPOLOGY_REPLICA_BYTES_MIN;
    return (uint32_t)(fit < DATA_REPLICAS_MAX ? fit : DATA_REPLICAS_MAX);
}

void topology_address(const char *node_address, uint32_t offset, char out[ADDRESS_BYTES_MAX])
{
    const char *colon = strrchr(node_address, ':');
    ASSERT(colon != NULL);
    (void)snprintf(out, ADDRESS_BYTES_MAX, "%.*s:%lu", (int)(colon - node_address), node_address,
                   strtoul(colon + 1, NULL, 10) + offset);
}

int topology_parse_address(struct bytes text, char out[ADDRESS_BYTES_MAX])
{
    if (text.size == 0 || text.size >= ADDRESS_BYTES_MAX - sizeof(":65535")) {
        return ERR_INVALID;
    }
    /* Hosts are copied into certificates and settings files, so only these characters are safe. */
    for (size_t i = 0; i < text.size; i++) {
        if (!isalnum(text.data[i]) &&
            (text.data[i] == 0 || strchr(".-_:[]", text.data[i]) == NULL)) {
            return ERR_INVALID;
        }
        out[i] = (char)tolower(text.data[i]);
    }
    out[text.size] = '\0';
    if (strchr(out, ':') == NULL || out[text.size - 1] == ']') {
        (void)snprintf(out + text.size, ADDRESS_BYTES_MAX - text.size, ":%d",
                       TOPOLOGY_PORT_DEFAULT);
    }
    if (parse_address(out) != 0) {
        return ERR_INVALID;
    }
    char *digits = strrchr(out, ':') + 1;
    unsigned long port = strtoul(digits, NULL, 10);
    /* Addresses are compared as text, so the port loses its leading zeros. */
    (void)snprintf(digits, ADDRESS_BYTES_MAX - (size_t)(digits - out), "%lu", port);
    return port + TOPOLOGY_PORTS - 1 <= UINT16_MAX ? 0 : ERR_INVALID;
}

void topology_host(const char *address, char out[ADDRESS_BYTES_MAX])
{
    const char *colon = strrchr(address, ':');
    int size = (int)(colon != NULL ? (size_t)(colon - address) : strlen(address));
    int bracket = address[0] == '[' && size >= 2 ? 1 : 0;
    (void)snprintf(out, ADDRESS_BYTES_MAX, "%.*s", size - 2 * bracket, address + bracket);
}

const char *job_kind_name(enum job_kind kind)
{
    static const char *const names[] = {
        [JOB_REPLACE] = "replace",     [JOB_ADD] = "add",       [JOB_REMOVE] = "remove",
        [JOB_CREATE] = "create",       [JOB_RETIRE] = "retire", [JOB_TRANSFER] = "transfer",
        [JOB_READDRESS] = "readdress",
    };
    return names[kind];
}

const char *job_step_name(enum job_step step)
{
    static const char *const names[] = {
        [JOB_STEP_START] = "start",
        [JOB_STEP_ADD_LEARNER] = "add_learner",
        [JOB_STEP_CATCH_UP] = "catch_up",
        [JOB_STEP_PROMOTE] = "promote",
        [JOB_STEP_REMOVE] = "remove",
        [JOB_STEP_JOIN] = "join",
        [JOB_STEP_LEAVE] = "leave",
        [JOB_STEP_TRANSFER] = "transfer",
        [JOB_STEP_SET_ADDRESS] = "set_address",
        [JOB_STEP_DONE] = "done",
        [JOB_STEP_CANCELED] = "canceled",
    };
    return names[step];
}

static const struct {
    const char *name;
    const char *text;
} reasons[] = {
    [JOB_NODE_DEAD] = {"node_dead", "the node is dead"},
    [JOB_REPLICA_FAILED] = {"replica_failed", "the replica does not respond"},
    [JOB_NODE_REMOVED] = {"node_removed", "the node is being removed"},
    [JOB_REPLICA_COUNT] = {"replica_count", "to match the replication factor"},
    [JOB_ZONES] = {"zones", "to spread the group over more zones"},
    [JOB_BALANCE] = {"balance", "to even out the nodes"},
    [JOB_CAPACITY] = {"capacity", "to match the number and size of the nodes"},
    [JOB_NODE_DRAINED] = {"node_drained", "the node is drained"},
    [JOB_ADOPTION] = {"adoption", "the replica is not run by a node"},
    [JOB_ADDRESS_CHANGED] = {"address_changed", "the node has a new address"},
    [JOB_NODE_UNFIT] = {"node_unfit", "the node is unfit"},
};

const char *job_reason_name(enum job_reason reason)
{
    return reasons[reason].name;
}

const char *job_reason_text(enum job_reason reason)
{
    return reasons[reason].text;
}

const char *job_cancel_text(enum job_cancel cancel)
{
    static const char *const texts[JOB_CANCEL_COUNT] = {
        [JOB_CANCEL_NONE] = "the cause was not stored before the upgrade to 0.4.0",
        [JOB_CANCEL_TARGET_GONE] = "the target node is silent, drained or being removed",
        [JOB_CANCEL_TARGET_FULL] = "the target node's disk is full",
        [JOB_CANCEL_TARGET_UNFIT] = "the target node is unfit",
        [JOB_CANCEL_NOT_STARTED] = "a new replica did not start, or its port is unreachable",
        [JOB_CANCEL_NO_RESPONSE] = "the new replica does not respond to its leader",
        [JOB_CANCEL_NOT_A_MEMBER] = "the replica was removed from its group",
        [JOB_CANCEL_SOURCE_RETURNED] = "the old replica is usable again",
        [JOB_CANCEL_VOTER_NEEDED] = "the group needs the old replica's vote",
        [JOB_CANCEL_GROUP_GONE] = "the group has left the cluster",
        [JOB_CANCEL_NO_LEADER] = "the group has no leader",
        [JOB_CANCEL_LEADER_CHANGED] = "another replica became the leader",
        [JOB_CANCEL_TIMED_OUT] = "the target did not take over in time",
        [JOB_CANCEL_RECOVERY] = "the controllers were recovered",
    };
    return texts[cancel];
}
