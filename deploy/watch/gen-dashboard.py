#!/usr/bin/env python3
"""Writes the Grafana dashboards. Run it again after a change:

    deploy/watch/gen-dashboard.py > deploy/watch/dashboard.json
    deploy/watch/gen-dashboard.py --nodes > deploy/watch/dashboard-nodes.json
"""
import argparse
import json

SOURCE = {"type": "prometheus", "uid": "${source}"}
WIDTH, HEIGHT = 8, 7  # three panels beside each other
PROCESS = "instance, server"  # only the merged metrics of a node have `server`


def legend_of(labels):
    return " ".join(f"{{{{{label}}}}}" for label in labels.split(", "))


def quantiles(metric, by, where=""):
    """The median and the 99th percentile of a histogram."""
    return [
        (f"histogram_quantile({q}, sum by ({by}, le) (rate({metric}_bucket{where}[$__rate_interval])))", f"{legend_of(by)} {name}")
        for q, name in ((0.5, "median"), (0.99, "99 %"))
    ]


def rate(metric, by, where=""):
    return [(f"sum by ({by}) (rate({metric}{where}[$__rate_interval]))", legend_of(by))]


def each(metric, name=None):
    return [(metric, name or legend_of(PROCESS))]


def worst_nodes(expression, pick="topk"):
    return [(f"{pick}(10, max by (node) ({expression}))", "{{node}}")]


ROWS = [
    ("Clients", [
        ("Operations per second", "ops", rate("shardkv_operations_total", "operation", '{outcome="OK"}')),
        ("Operations with a result other than OK", "ops", rate("shardkv_operations_total", "outcome", '{outcome!="OK"}')),
        ("Operation latency", "s", quantiles("shardkv_operation_seconds", "operation")),
        ("RPCs per second", "reqps", rate("shardkv_rpc_calls_total", "method")),
        ("Connections", "short", each("shardkv_connections")),
        ("Client sessions", "short", each("shardkv_sessions")),
    ]),
    ("Groups", [
        ("Leaders (1 per group; group 0: the controllers)", "short",
         [("sum by (group) (shardkv_raft_is_leader)", "group {{group}}")]),
        ("Raft term", "short", [("max by (group) (shardkv_raft_term)", "group {{group}}")]),
        ("Follower lag, in entries", "short", each("shardkv_raft_follower_lag_entries", "group {{group}}, replica {{replica}}")),
        ("Committed, not applied", "short", each("shardkv_raft_apply_lag_entries")),
        ("Disk sync latency", "s", quantiles("shardkv_disk_sync_seconds", PROCESS)),
        ("Raft log size", "bytes", each("shardkv_raft_log_bytes")),
    ]),
    ("Shards", [
        ("Migrating shards", "short",
         [('sum by (instance, server, state) (shardkv_shards{state!="serving"})', "{{instance}} {{server}} {{state}}")]),
        ("Migration throughput", "Bps", rate("shardkv_move_bytes_total", PROCESS)),
        ("The ten busiest shards: operations per second", "ops",
         [("topk(10, sum by (shard) (rate(shardkv_shard_operations_total[$__rate_interval])))", "shard {{shard}}")]),
        ("The ten largest shards", "bytes", [("topk(10, max by (shard) (shardkv_shard_bytes))", "shard {{shard}}")]),
    ]),
    ("Store", [
        ("Write stalls, as a share of time", "percentunit", rate("shardkv_store_stall_seconds_sum", PROCESS)),
        ("Pending compaction bytes", "bytes", each("shardkv_rocksdb_compaction_pending_bytes")),
        ("Compaction throughput", "Bps", rate("shardkv_rocksdb_compaction_written_bytes_total", PROCESS)),
        ("Row cache misses per second", "ops", rate("shardkv_rocksdb_reads_total", PROCESS)),
        ("Block cache hit rate", "percentunit",
         [("rate(shardkv_rocksdb_cache_hits_total[$__rate_interval]) / (rate(shardkv_rocksdb_cache_hits_total[$__rate_interval])"
           " + rate(shardkv_rocksdb_cache_misses_total[$__rate_interval]))", legend_of(PROCESS))]),
        ("Size on disk", "bytes", each("shardkv_rocksdb_tables_bytes + shardkv_rocksdb_values_bytes")),
    ]),
    ("Machines", [
        ("CPU usage", "short", rate("process_cpu_seconds_total", PROCESS, '{job="shardkv"}')),
        ("Memory", "bytes", each('process_resident_memory_bytes{job="shardkv"}')),
        ("Free disk space", "percentunit", each("shardkv_disk_free_bytes / shardkv_disk_size_bytes")),
        ("Open files", "short", each('process_open_fds{job="shardkv"}')),
        ("Versions", "short", [("count by (version) (shardkv_build_info)", "{{version}}")]),
    ]),
]

# From the cluster report, which several nodes export.
NODE_ROWS = [
    ("Cluster", [
        ("Health", "short", [("max by (state) (shardkv_cluster_health)", "{{state}}"),
                             ("1 - (max(shardkv_cluster_report_up) or vector(0))", "unknown")]),
        ("Nodes by fitness", "short", each("sum by (state) (max by (node, state) (shardkv_node_fitness))", "{{state}}")),
        ("Why nodes are unfit", "short", each("max by (node, signal) (shardkv_node_problem) == 1", "{{node}} {{signal}}")),
        ("Failed operations per second", "ops", each("sum(rate(shardkv_operations_failed_total[$__rate_interval]))", "failed")),
        ("Time until the first certificate expires", "s",
         [("min(shardkv_node_certificate_expiry_timestamp_seconds) - time()", "nodes"),
          ("min(shardkv_cluster_client_certificate_expiry_timestamp_seconds) - time()", "users"),
          ("min(shardkv_cluster_ca_expiry_timestamp_seconds) - time()", "CA")]),
        ("Age of backups", "s",
         [("time() - max(shardkv_cluster_backup_restorable_timestamp_seconds > 0)", "newest restorable point"),
          ("time() - max(shardkv_cluster_backup_timestamp_seconds > 0)", "last backup"),
          ("time() - max(shardkv_cluster_backup_verified_timestamp_seconds > 0)", "last verification")]),
    ]),
    ("Machines (the ten worst in each panel)", [
        ("CPU usage", "percentunit", worst_nodes("shardkv_node_cpu_ratio")),
        ("Memory in use", "bytes", worst_nodes("shardkv_node_memory_used_bytes")),
        ("Time spent waiting for memory", "percentunit", worst_nodes("shardkv_node_memory_stall_ratio")),
        ("Free disk space", "bytes", worst_nodes("shardkv_node_disk_free_bytes", "bottomk")),
        ("Sync latency", "s", worst_nodes("shardkv_node_sync_seconds")),
        ("Clock offset", "s", worst_nodes("abs(shardkv_node_clock_offset_seconds)")),
    ]),
]


def panel(number, title, unit, queries, x, y):
    return {
        "id": number,
        "type": "timeseries",
        "title": title,
        "datasource": SOURCE,
        "gridPos": {"x": x, "y": y, "w": WIDTH, "h": HEIGHT},
        "fieldConfig": {"defaults": {"unit": unit, "min": 0}, "overrides": []},
        "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}},
        "targets": [
            {"refId": chr(ord("A") + i), "datasource": SOURCE, "expr": expression, "legendFormat": legend}
            for i, (expression, legend) in enumerate(queries)
        ],
    }


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", action="store_true", help="the dashboard of the cluster report")
    uid, rows = ("shardkv-nodes", NODE_ROWS) if parser.parse_args().nodes else ("shardkv", ROWS)
    panels = []
    y = 0
    for title, row in rows:
        panels.append({"id": len(panels) + 1, "type": "row", "title": title, "collapsed": False, "panels": [],
                       "gridPos": {"x": 0, "y": y, "w": 24, "h": 1}})
        y += 1
        for i, (name, unit, queries) in enumerate(row):
            panels.append(panel(len(panels) + 1, name, unit, queries, i % 3 * WIDTH, y + i // 3 * HEIGHT))
        y += (len(row) + 2) // 3 * HEIGHT
    print(json.dumps({
        "uid": uid,
        "title": uid,
        "tags": ["shardkv"],
        "schemaVersion": 37,
        "refresh": "10s",
        "time": {"from": "now-30m", "to": "now"},
        "templating": {"list": [{"name": "source", "label": "Prometheus", "type": "datasource", "query": "prometheus"}]},
        "panels": panels,
    }, indent=1))


if __name__ == "__main__":
    main()
