/* The stored topology. An accepted one survives a round trip, and its replicas are on known nodes. */
#include "fuzz/fuzz.h"

#include "cluster/placement/topology.h"

const size_t fuzz_input_bytes_max = 2048;

static void check_topology(const struct topology *topology)
{
    for (size_t i = 0; i < topology->replicas.count; i++) {
        const struct topology_replica *replica = &topology->replicas.items[i];
        const struct topology_node *node = topology_find_node(topology, replica->node_id);
        char address[ADDRESS_BYTES_MAX];
        bool bootstraps = false;
        ASSERT(node != NULL);
        ASSERT(topology_find_replica(topology, replica->group_id, replica->id) == replica);
        ASSERT_CMP(topology_node_capacity(node), <=, TOPOLOGY_NODE_REPLICAS_MAX);
        topology_address(node->address, replica->port_offset, address);
        (void)topology_replica_runs(topology, replica, &bootstraps);
    }
    for (size_t i = 0; i < topology->jobs.count; i++) {
        const struct topology_job *job = &topology->jobs.items[i];
        ASSERT(job_kind_name(job->kind) != NULL);
        ASSERT(job_step_name(job->step) != NULL);
        ASSERT(job_reason_name(job->reason) != NULL);
    }
}

void fuzz_one(struct bytes input)
{
    struct topology topology;
    int error = topology_decode(input, &topology);
    ASSERT(error == 0 || error == ERR_CORRUPT);
    if (error == 0) {
        struct topology again;
        struct buf first = {0};
        struct buf second = {0};
        check_topology(&topology);
        topology_encode(&topology, &first);
        /* Decoding sorts the nodes and replicas, so only the size must stay. */
        ASSERT(input.size == 0 || first.size == input.size);
        error = topology_decode(buf_view(&first), &again);
        ASSERT(error == 0);
        topology_encode(&again, &second);
        ASSERT(bytes_equal(buf_view(&first), buf_view(&second)));
        topology_deinit(&again);
        buf_deinit(&first);
        buf_deinit(&second);
    }
    topology_deinit(&topology);
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const struct topology_node nodes[] = {
        {.id = 5, .address = "a.test:7400", .zone = "z", .cores = 4, .memory_bytes = 1 << 30},
        {.id = 9, .address = "[::1]:7500", .mode = TOPOLOGY_DRAINED, .drained_run_id = 3}};
    static const struct topology_job job = {.id = 1,
                                            .kind = JOB_REPLACE,
                                            .step = JOB_STEP_START,
                                            .reason = JOB_BALANCE,
                                            .group_id = 1,
                                            .old_id = 1,
                                            .new_id = 2,
                                            .from = "a.test:7400",
                                            .to = "[::1]:7500"};
    if (index > 2) {
        return false;
    }
    struct topology topology;
    topology_init(&topology);
    for (uint32_t i = 0; i < index; i++) {
        (void)topology_add_node(&topology, &nodes[i]);
        topology_add_replica(
            &topology, &(struct topology_replica){1, i + 1, nodes[i].id, TOPOLOGY_PORT_FIRST});
        ARRAY_PUSH(&topology.jobs, job);
        ARRAY_PUSH(&topology.history, job);
        ARRAY_PUSH(&topology.retired, 7);
        ARRAY_PUSH(&topology.removed, 8);
        ARRAY_PUSH(&topology.tokens, (struct topology_token){.expires_ms = 1000});
        buf_printf(&topology.ca_certificate, "certificate");
        buf_printf(&topology.ca_key, "key");
    }
    topology_encode(&topology, out);
    topology_deinit(&topology);
    return true;
}
