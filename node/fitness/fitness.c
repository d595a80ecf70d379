/* The node's part in the fitness verdict: it supplies the evidence, and acts when nobody can reach it. */
#include "node/agent_internal.h"

#include "node/fitness/reachability.h"
#include "node/fitness/vitals.h"

/* The main thread may be waiting for a heartbeat that the same fault blocks. */
static void reachability_changed(void *context)
{
    struct agent *agent = context;
    if (reachability_has_failed(agent->reachability)) {
        supervisor_yield_leadership(agent->supervisor);
    }
    agent__wake();
}

int agent__open_fitness(struct agent *agent, struct rpc_server *server)
{
    const struct vitals_options options = {agent->dir, agent->tls.certificate, ""};
    int error = reachability_create(agent->rpc, server, agent->address, reachability_changed, agent,
                                    &agent->reachability);
    return error != 0 ? error : vitals_create(&options, &agent->vitals);
}

json_t *agent__vitals(struct agent *agent, uint64_t disk_reserve_bytes)
{
    if (agent->vitals == NULL) {
        return NULL;
    }
    json_t *vitals = vitals_json(agent->vitals);
    (void)json_object_update_new(
        vitals, json_pack("{s:b, s:I}", "unreachable", reachability_has_failed(agent->reachability),
                          "disk_reserve_bytes", (json_int_t)disk_reserve_bytes));
    return vitals;
}

static uint64_t running_ports(struct supervisor *supervisor)
{
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(supervisor, replicas);
    uint64_t ports = 0;
    for (size_t i = 0; i < count; i++) {
        ports |= (uint64_t)replicas[i].is_running << replicas[i].port_offset;
    }
    return ports;
}

void agent__tend_fitness(struct agent *agent)
{
    if (agent->was_in_contact) {
        reachability_note_contact(agent->reachability);
    }
    reachability_set_ports(agent->reachability, running_ports(agent->supervisor));
    const json_t *live = json_object_get(agent->contact, "live_neighbors");
    reachability_set_neighbors(agent->reachability, agent->is_refused ? NULL : live);
    /* The controllers cannot repair a group whose leader they do not reach. */
    if (reachability_has_failed(agent->reachability) ||
        reachability_is_cut_off(agent->reachability) ||
        (agent->was_in_contact && json_flag(agent->contact, "yield"))) {
        supervisor_yield_leadership(agent->supervisor);
    }
}

void agent__stop_fitness(struct agent *agent)
{
    reachability_stop(agent->reachability);
}

void agent__close_fitness(struct agent *agent)
{
    reachability_destroy(agent->reachability);
    vitals_destroy(agent->vitals);
}
