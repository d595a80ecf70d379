/* Collects what the operator has configured on this node, but does not work. The controllers put the
 * node's address before each text. */
#include "node/agent_internal.h"

#include "node/recent_logs.h"

#include <inttypes.h>

/* NULL: it is not a fault by itself. */
static const char *const kinds[SELF_FAULT_COUNT] = {
    [SELF_FAULT_TLS_FILES] = "certificate", [SELF_FAULT_LISTENER_TLS] = "certificate",
    [SELF_FAULT_RENEWAL] = "certificate",   [SELF_FAULT_AUDIT_LOG] = "audit_log",
    [SELF_FAULT_SETTINGS] = "settings",
};

/* takes `text`, which may be NULL. */
static void add(json_t *faults, const char *kind, json_t *text)
{
    if (text != NULL) {
        (void)json_array_append_new(faults, json_pack("{s:s, s:o}", "kind", kind, "text", text));
    }
}

/* The processes share their files, so only the first one with a fault is named. */
static void add_reported(json_t *faults, const char *subject, const struct self_report *report,
                         bool is_listed[SELF_FAULT_COUNT])
{
    for (enum self_fault fault = 0; fault < SELF_FAULT_COUNT; fault++) {
        if (kinds[fault] != NULL && report->faults[fault][0] != '\0' && !is_listed[fault]) {
            is_listed[fault] = true;
            add(faults, kinds[fault], json_sprintf("%s %s", subject, report->faults[fault]));
        }
    }
}

static void add_gateways(struct agent *agent, json_t *faults)
{
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        char text[2 * SELF_FAULT_BYTES];
        if (supervisor_gateway_fails(agent->supervisor, id, text, sizeof(text))) {
            add(faults, "gateway",
                json_sprintf("its %s gateway (--%s-listen=%s) %s", node_gateways[id].title,
                             node_gateways[id].name, agent->settings.gateways[id].listen, text));
        }
    }
}

static void add_processes(struct agent *agent, json_t *faults)
{
    bool is_listed[SELF_FAULT_COUNT] = {0};
    char subject[64];
    struct self_report report = self_report_get();
    add_reported(faults, "it", &report, is_listed);
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, replicas);
    for (size_t i = 0; i < count; i++) {
        uint64_t group_id = replicas[i].name.group_id;
        (void)snprintf(subject, sizeof(subject), "its replica of group %" PRIu64, group_id);
        bool is_hosted = replicas[i].is_hosted;
        report = recent_logs_report(is_hosted ? RECENT_LOGS_HOST : replicas[i].name);
        const char *name = group_id == 0 ? "its controller" : subject;
        add_reported(faults, is_hosted ? "its replica host" : name, &report, is_listed);
    }
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        (void)snprintf(subject, sizeof(subject), "its %s gateway", node_gateways[id].title);
        report = recent_logs_report((struct replica_name){.group_id = id});
        add_reported(faults, subject, &report, is_listed);
    }
}

json_t *agent__faults(struct agent *agent)
{
    json_t *faults = json_array();
    add_gateways(agent, faults);
    add_processes(agent, faults);
    add(faults, "certificate", agent__expiry_fault(agent));
    if (agent->hidden_listener != NULL) {
        add(faults, "listener",
            json_sprintf("other machines cannot connect to its %s, because that name resolves to "
                         "loopback there; use an IP address, and restart the node",
                         agent->hidden_listener));
    }
    uint64_t missing_bytes = supervisor_missing_memory(agent->supervisor);
    if (missing_bytes > 0) {
        add(faults, "memory",
            json_sprintf("its processes may use %" PRIu64 " MiB more than --memory; raise that "
                         "setting, or add a node",
                         (missing_bytes + (1 << 20) - 1) >> 20));
    }
    return faults;
}
