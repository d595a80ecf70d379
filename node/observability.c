/* Connects the status page and the metrics endpoint to the node. The callbacks run on their threads. */
#include "node/agent_internal.h"

#include "base/metrics.h"
#include "node/web/cluster_metrics.h"
#include "node/web/metrics.h"
#include "node/web/web.h"
#include "proto/methods.h"
#include "server/api/memory.h"
#include "server/monitor/http/exporter.h"
#include "server/monitor/http_access.h"

#define REPORT_NS (2 * NS_PER_S)
/* The rate of scrapes must not determine the controllers' load. */
#define CLUSTER_METRICS_LIFETIME_NS (5 * NS_PER_S)

struct observability {
    struct web *web;
    struct exporter *exporter;
    /* Only the exporter's thread uses these. */
    struct buf cluster_metrics;
    uint64_t cluster_metrics_due_ns;
};

/* gives the result's `reply`. If that is NULL, `text` says why. */
static struct json_call request_report(struct agent *agent)
{
    struct json_call call = {.method = METHOD_CONTROLLER_REPORT,
                             .deadline_ns = clock_now_ns(clock_system()) + REPORT_NS};
    pthread_mutex_lock(&agent->mutex);
    struct controller_client *controllers = agent->controllers;
    memcpy(call.text, agent->problem, sizeof(agent->problem));
    pthread_mutex_unlock(&agent->mutex);
    if (controllers != NULL) {
        (void)!json_call(controllers, &call);
    }
    return call;
}

static void fetch_report(void *context, struct buf *json)
{
    struct json_call call = request_report(context);
    if (call.reply == NULL) {
        json_t *reasons = json_pack("[s]", "this node gets no report from the controllers");
        (void)json_array_append_new(reasons, json_string(call.text));
        call.reply = json_pack("{s:s, s:o}", "health", "unavailable", "reasons", reasons);
    }
    json_append(call.reply, json);
    json_decref(call.reply);
}

static void append_cluster_metrics(struct agent *agent, struct buf *out)
{
    struct observability *observability = agent->observability;
    if (clock_now_ns(clock_system()) >= observability->cluster_metrics_due_ns) {
        json_t *report = request_report(agent).reply;
        observability->cluster_metrics.size = 0;
        cluster_metrics_write(report, &observability->cluster_metrics);
        json_decref(report);
        observability->cluster_metrics_due_ns =
            clock_now_ns(clock_system()) + CLUSTER_METRICS_LIFETIME_NS;
    }
    buf_append_bytes(out, buf_view(&observability->cluster_metrics));
}

static void merge_metrics(void *context, struct buf *out)
{
    struct agent *agent = context;
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    struct metrics_source sources[TOPOLOGY_NODE_REPLICAS_MAX + NODE_GATEWAY_COUNT];
    size_t count = supervisor_list(agent->supervisor, replicas);
    bool has_controller = false;
    for (size_t i = 0; i < count; i++) {
        has_controller |= replicas[i].name.group_id == 0;
        sources[i] = (struct metrics_source){
            replicas[i].name.group_id, replicas[i].name.id,
            supervisor_metrics_port(agent->supervisor, replicas[i].name), NULL};
    }
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        if (agent->settings.gateways[id].listen != NULL) {
            sources[count++] = (struct metrics_source){
                .gateway = node_gateways[id].name,
                .port = supervisor_metrics_port(agent->supervisor, (struct replica_name){id, 0})};
        }
    }
    metrics_merge(sources, count, out);
    metrics_one(out, "shardkv_node_heartbeat_ok", METRIC_GAUGE,
                "1 if the controllers accepted this node's last heartbeat", agent->was_in_contact);
    metrics_one(out, "shardkv_node_memory_budget_bytes", METRIC_GAUGE,
                "memory budget of the node's own process", (double)api_process_memory());
    /* If all nodes exported the report, its cost would grow with the square of their number. */
    if (has_controller) {
        append_cluster_metrics(agent, out);
    }
}

bool agent__open_observability(struct agent *agent)
{
    const struct agent_settings *settings = &agent->settings;
    struct observability *observability = mem_calloc(1, sizeof(*observability));
    agent->observability = observability;
    const struct web_options web = {.address = settings->web,
                                    .tls = agent->tls.ca != NULL ? &agent->tls : NULL,
                                    .auth = agent__auth(agent),
                                    .report = fetch_report,
                                    .context = agent};
    if (settings->web != NULL &&
        !agent__check_listening(agent, settings->web, web_open(&web, &observability->web))) {
        return false;
    }
    const struct exporter_security security = {.tls = agent->tls,
                                               .wants_tls = settings->metrics_tls,
                                               .insecure = settings->insecure,
                                               .admit = http_access_admit,
                                               .admit_context = agent__auth(agent)};
    return settings->metrics == NULL ||
           agent__check_listening(agent, settings->metrics,
                                  exporter_open(settings->metrics, &security, merge_metrics, agent,
                                                &observability->exporter));
}

void agent__close_observability(struct agent *agent)
{
    if (agent->observability != NULL) {
        web_close(agent->observability->web);
        exporter_close(agent->observability->exporter);
        buf_deinit(&agent->observability->cluster_metrics);
        free(agent->observability);
        agent->observability = NULL;
    }
}
