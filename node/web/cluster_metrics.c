/* See cluster_metrics.h. */
#include "node/web/cluster_metrics.h"

#include "base/metrics.h"

#include <string.h>

#define COUNT_OF(array) (sizeof(array) / sizeof((array)[0]))

enum unit { PLAIN, MS, PERCENT, EXPIRY_MS /* 0: there is no certificate */ };

struct gauge {
    const char *name;
    const char *section; /* the object that contains the field; NULL: the report or node itself */
    const char *field;
    enum unit unit;
    const char *help;
};

static const struct gauge CLUSTER_GAUGES[] = {
    {"shardkv_cluster_tolerates_node_loss", NULL, "tolerates_node_loss", PLAIN,
     "1 if every group would keep its quorum without any one node"},
    {"shardkv_cluster_certificate_ttl_seconds", "settings", "certificate_ttl_ms", MS,
     "lifetime of the node certificates that the built-in CA issues"},
    {"shardkv_cluster_ca_expiry_timestamp_seconds", "certificates", "ca_expires_at_ms", EXPIRY_MS,
     "when the built-in CA expires"},
    {"shardkv_cluster_backup_interval_seconds", "backups", "every_ms", MS,
     "time between scheduled backups"},
    {"shardkv_cluster_backup_timestamp_seconds", "backups", "last_backup_at_ms", MS,
     "time of the last scheduled backup; 0 before the first"},
    {"shardkv_cluster_backup_restorable_timestamp_seconds", "backups", "restorable_at_ms", MS,
     "newest restorable point; 0 if there is none"},
    {"shardkv_cluster_backup_verified_timestamp_seconds", "backups", "verified_at_ms", MS,
     "time of the last verification of a backup; 0 before the first"},
};

static const struct gauge NODE_GAUGES[] = {
    {"shardkv_node_disk_free_bytes", NULL, "disk_free_bytes", PLAIN,
     "free space for the node's data"},
    {"shardkv_node_cpu_ratio", "vitals", "cpu_percent", PERCENT,
     "CPU usage of the whole machine, from 0 to 1"},
    {"shardkv_node_memory_used_bytes", "vitals", "memory_used_bytes", PLAIN,
     "memory in use on the whole machine"},
    {"shardkv_node_memory_stall_ratio", "vitals", "memory_stall_percent", PERCENT,
     "share of time spent waiting for memory"},
    {"shardkv_node_sync_seconds", "vitals", "sync_ms", MS,
     "latency of the node's latest test sync"},
    {"shardkv_node_clock_offset_seconds", "vitals", "clock_offset_ms", MS,
     "how far the node's clock is ahead of the cluster's"},
    {"shardkv_node_certificate_expiry_timestamp_seconds", "vitals", "certificate_expires_at_ms",
     EXPIRY_MS, "when the node's certificate expires"},
};

static const char *const HEALTH_STATES[] = {"healthy", "degraded", "unavailable"};
static const char *const FAULT_KINDS[] = {"gateway", "listener",    "replica_count", "zone",
                                          "backup",  "certificate", "audit_log",     "settings"};
static const char *const FITNESS_STATES[] = {"fit", "unfit", "recovering"};
static const char *const SIGNALS[] = {"unreachable",     "disk_space",   "sync_latency",
                                      "replication_lag", "clock_offset", "memory_pressure",
                                      "certificate"};

static const char *text_of(const json_t *object, const char *field)
{
    const char *text = json_string_value(json_object_get(object, field));
    return text != NULL ? text : "";
}

static bool has_item(const json_t *items, const char *field, const char *text)
{
    for (size_t i = 0; i < json_array_size(items); i++) {
        if (strcmp(text_of(json_array_get(items, i), field), text) == 0) {
            return true;
        }
    }
    return false;
}

static bool read_gauge(const json_t *object, const struct gauge *gauge, double *out)
{
    static const double divisors[] = {
        [PLAIN] = 1, [MS] = 1000, [PERCENT] = 100, [EXPIRY_MS] = 1000};
    const json_t *section =
        gauge->section != NULL ? json_object_get(object, gauge->section) : object;
    const json_t *value = json_object_get(section, gauge->field);
    *out = json_is_true(value) ? 1 : json_number_value(value) / divisors[gauge->unit];
    return gauge->unit == EXPIRY_MS ? *out > 0 : json_is_number(value) || json_is_boolean(value);
}

/* ---- the cluster ---- */

static void write_health(const json_t *report, struct buf *out)
{
    const char *name = "shardkv_cluster_health";
    metrics_head(out, name, METRIC_GAUGE, "1 for the cluster's current state");
    for (size_t i = 0; i < COUNT_OF(HEALTH_STATES); i++) {
        buf_printf(out, "%s{state=\"%s\"} %d\n", name, HEALTH_STATES[i],
                   strcmp(text_of(report, "health"), HEALTH_STATES[i]) == 0);
    }
}

static void write_faults(const json_t *faults, struct buf *out)
{
    const char *name = "shardkv_cluster_fault";
    metrics_head(out, name, METRIC_GAUGE,
                 "1 while something of this kind is configured, but fails");
    for (size_t i = 0; faults != NULL && i < COUNT_OF(FAULT_KINDS); i++) {
        buf_printf(out, "%s{kind=\"%s\"} %d\n", name, FAULT_KINDS[i],
                   has_item(faults, "kind", FAULT_KINDS[i]));
    }
}

static void write_client_expiry(const json_t *report, struct buf *out)
{
    const json_t *issued = json_object_get(json_object_get(report, "certificates"), "issued");
    double first_ms = 0;
    for (size_t i = 0; i < json_array_size(issued); i++) {
        double ms = json_number_value(json_object_get(json_array_get(issued, i), "expires_at_ms"));
        first_ms = i == 0 || ms < first_ms ? ms : first_ms;
    }
    if (first_ms > 0) {
        metrics_one(out, "shardkv_cluster_client_certificate_expiry_timestamp_seconds",
                    METRIC_GAUGE, "earliest expiry among the certificates issued to users",
                    first_ms / 1000);
    }
}

static void write_cluster(const json_t *report, struct buf *out)
{
    write_health(report, out);
    write_faults(json_object_get(report, "faults"), out);
    for (size_t i = 0; i < COUNT_OF(CLUSTER_GAUGES); i++) {
        double value = 0;
        if (read_gauge(report, &CLUSTER_GAUGES[i], &value)) {
            metrics_one(out, CLUSTER_GAUGES[i].name, METRIC_GAUGE, CLUSTER_GAUGES[i].help, value);
        }
    }
    write_client_expiry(report, out);
    const json_t *backups = json_object_get(report, "backups");
    if (json_is_object(backups)) {
        metrics_one(out, "shardkv_cluster_backup_failing", METRIC_GAUGE,
                    "1 while scheduled backups report an error",
                    text_of(backups, "error")[0] != '\0');
    }
}

/* ---- nodes ---- */

/* Leaves the list of labels open. */
static void begin_sample(const char *name, const json_t *node, struct buf *out)
{
    buf_printf(out, "%s{node=\"", name);
    for (const char *at = text_of(node, "name"); *at != '\0'; at++) {
        if (*at == '"' || *at == '\\' || *at == '\n') {
            buf_append(out, "\\", 1);
        }
        buf_append(out, *at == '\n' ? "n" : at, 1);
    }
    buf_append(out, "\"", 1);
}

static void write_fitness(const json_t *nodes, struct buf *out)
{
    const char *name = "shardkv_node_fitness";
    metrics_head(out, name, METRIC_GAUGE, "1 for the node's current verdict");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        const char *verdict = text_of(node, "fitness");
        for (size_t k = 0; verdict[0] != '\0' && k < COUNT_OF(FITNESS_STATES); k++) {
            begin_sample(name, node, out);
            buf_printf(out, ",state=\"%s\"} %d\n", FITNESS_STATES[k],
                       strcmp(verdict, FITNESS_STATES[k]) == 0);
        }
    }
}

static void write_problems(const json_t *nodes, struct buf *out)
{
    const char *name = "shardkv_node_problem";
    metrics_head(out, name, METRIC_GAUGE, "1 if this signal makes the node unfit");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        const json_t *problems = json_object_get(node, "problems");
        for (size_t k = 0; problems != NULL && k < COUNT_OF(SIGNALS); k++) {
            begin_sample(name, node, out);
            buf_printf(out, ",signal=\"%s\"} %d\n", SIGNALS[k],
                       has_item(problems, "signal", SIGNALS[k]));
        }
    }
}

/* The measurements of a silent node are outdated, or zero after a controller failover. */
static void write_measurement(const json_t *nodes, const struct gauge *gauge, struct buf *out)
{
    metrics_head(out, gauge->name, METRIC_GAUGE, gauge->help);
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        double value = 0;
        if (json_is_object(json_object_get(node, "vitals")) && read_gauge(node, gauge, &value)) {
            begin_sample(gauge->name, node, out);
            buf_printf(out, "} %.15g\n", value);
        }
    }
}

void cluster_metrics_write(const json_t *report, struct buf *out)
{
    metrics_one(out, "shardkv_cluster_report_up", METRIC_GAUGE,
                "1 if this node could read the cluster report", report != NULL);
    if (report == NULL) {
        return;
    }
    write_cluster(report, out);
    const json_t *nodes = json_object_get(report, "nodes");
    write_fitness(nodes, out);
    write_problems(nodes, out);
    for (size_t i = 0; i < COUNT_OF(NODE_GAUGES); i++) {
        write_measurement(nodes, &NODE_GAUGES[i], out);
    }
}
