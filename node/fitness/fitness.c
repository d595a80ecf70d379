/* The node's part in the fitness verdict: it supplies the evidence, and acts when nobody can reach it. */
#include "node/agent_internal.h"

#include "node/fitness/reachability.h"
#include "node/fitness/vitals.h"

int agent__open_fitness(struct agent *agent, struct rpc_server *server)
{
    const struct vitals_options options = {agent->dir, agent->tls.certificate, ""};
    int error =
        reachability_create(agent->rpc, server, agent->address, agent__wake, &agent->reachability);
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

void agent__tend_fitness(struct agent *agent)
{
    const json_t *live = json_object_get(agent->contact, "live_neighbors");
    live = live != NULL ? live : json_object_get(agent->contact, "neighbors"); /* from 0.3.0 */
    reachability_set_neighbors(agent->reachability, agent->is_refused ? NULL : live);
    if (reachability_has_failed(agent->reachability) ||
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
