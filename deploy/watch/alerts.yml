# Prometheus alerts. docs/operations/monitor.md says how to respond.
# A node (`shardkv node`) is one target for all of its replicas, which the label `server` distinguishes.
# If Prometheus scrapes several clusters, give their targets a label `cluster`.
groups:
  - name: shardkv
    rules:
      - alert: ShardkvServerDown
        expr: up{job="shardkv",server!~"redis|etcd"} == 0 or shardkv_replica_up{server!~"redis|etcd"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }} is down: another failure could cost its group the quorum"
      - alert: ShardkvRedisGatewayDown
        expr: up{job="shardkv",server="redis"} == 0 or shardkv_replica_up{server="redis"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the Redis gateway on {{ $labels.instance }} is down: its clients need another gateway; no data is at risk"
      - alert: ShardkvEtcdGatewayDown
        expr: up{job="shardkv",server="etcd"} == 0 or shardkv_replica_up{server="etcd"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the etcd gateway on {{ $labels.instance }} is down: its clients need another gateway; no data is at risk"
      - alert: ShardkvEtcdKeyspaceFull
        expr: shardkv_etcd_full_keyspaces > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "an etcd keyspace refuses puts on {{ $labels.instance }}: the log event etcd.full names it; delete keys, or add quota or memory"
      - alert: ShardkvNoLeader
        expr: max by (cluster, group) (shardkv_raft_is_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "group {{ $labels.group }} has no leader: its shards are unavailable (group 0 is the controllers)"
      - alert: ShardkvReplicaNotSound
        expr: shardkv_raft_is_sound == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }} is not a healthy member of group {{ $labels.group }}: run shardctl health"
      - alert: ShardkvLeaderChanges
        expr: max by (cluster, group) (increase(shardkv_raft_term[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "group {{ $labels.group }} has frequent elections: check disks, CPUs and the network"
      - alert: ShardkvFollowerLags
        expr: shardkv_raft_follower_lag_entries > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "replica {{ $labels.replica }} of group {{ $labels.group }} lags behind its leader"
      - alert: ShardkvDiskNearlyFull
        expr: shardkv_disk_free_bytes / shardkv_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }} has {{ $value | humanizePercentage }} of its disk left: below --disk-reserve writes are refused"
      - alert: ShardkvDiskSlow
        expr: histogram_quantile(0.99, sum by (cluster, instance, server, le) (rate(shardkv_disk_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }}: p99 latency of Raft log syncs is {{ $value | humanizeDuration }}"
      - alert: ShardkvWritesStall
        expr: rate(shardkv_store_stall_seconds_sum[5m]) > 0.05 or shardkv_rocksdb_write_stopped == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }} has write stalls: its disk cannot keep up"
      - alert: ShardkvShardFrozen
        expr: sum by (cluster, instance, server) (shardkv_shards{state="frozen"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }}: {{ $value }} shards are frozen for migration and unavailable: check the destination group"
      - alert: ShardkvMoveStandsStill
        expr: >-
          sum by (cluster, instance, server) (shardkv_shards{state="pulling"}) > 0
          unless sum by (cluster, instance, server) (rate(shardkv_move_bytes_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }}: {{ $value }} incoming migrations are stalled: run shardctl moves"
      - alert: ShardkvOperationsSlow
        expr: histogram_quantile(0.99, sum by (cluster, operation, le) (rate(shardkv_operation_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 latency of {{ $labels.operation }} is {{ $value | humanizeDuration }}"
      - alert: ShardkvConnectionsRefused
        expr: increase(shardkv_server_connections_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }} refuses connections, as too many files are open: raise the limit, or reduce client connections"
      - alert: ShardkvAuditLogFailing
        expr: increase(shardkv_audit_write_errors_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }} cannot write its audit log: repair the destination before a restart"
      - alert: ShardkvAuditRecordsDropped
        expr: increase(shardkv_audit_dropped_records_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }} has dropped audit records: its audit log is blocked or failing"
      - alert: ShardkvOperationsFailing
        expr: >-
          sum by (cluster) (rate(shardkv_operations_failed_total[2m]))
          > 0.01 * sum by (cluster) (rate(shardkv_operations_total[2m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} operations per second fail: see the outcomes in shardkv_operations_total"

  # Several nodes export the same cluster report, so each rule aggregates over them.
  - name: shardkv-nodes
    rules:
      # The range keeps this firing for a day when no node can be scraped.
      - alert: ShardkvControllersDown
        expr: >-
          (group by (cluster) (shardkv_node_heartbeat_ok) or group by (cluster) (last_over_time(shardkv_cluster_report_up[1d])))
          unless on (cluster) (shardkv_node_heartbeat_ok == 1 or shardkv_cluster_report_up == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no node reaches the controllers: the cluster's health is unknown, and nothing is repaired"
      - alert: ShardkvClusterReportMissing
        expr: group by (cluster) (shardkv_node_heartbeat_ok == 1) unless on (cluster) shardkv_cluster_report_up == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "no target exports the cluster report, so its alerts cannot fire: scrape every node, and run shardctl status"
      - alert: ShardkvClusterUnavailable
        expr: max by (cluster) (shardkv_cluster_health{state="unavailable"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "some shards are not served: run shardctl status"
      - alert: ShardkvClusterDegraded
        expr: min by (cluster) (shardkv_cluster_health{state="healthy"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the cluster is not healthy: run shardctl status"
      # Backups have alerts of their own.
      - alert: ShardkvConfigurationFault
        expr: max by (cluster, kind) (max_over_time(shardkv_cluster_fault{kind!="backup"}[1m])) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if eq $labels.kind "gateway" }}a node's gateway does not start, keeps exiting or hangs
            {{- else if eq $labels.kind "listener" }}a node's listener is not reachable from other machines
            {{- else if eq $labels.kind "replica_count" }}there are fewer nodes than replicas
            {{- else if eq $labels.kind "zone" }}losing one zone would stop the cluster
            {{- else if eq $labels.kind "certificate" }}a certificate cannot be renewed or loaded, or expires soon
            {{- else if eq $labels.kind "audit_log" }}an audit log cannot be written
            {{- else }}changed settings are not in effect{{ end }}: shardctl status says why, and what to do
      # The range also catches a signal that comes and goes.
      - alert: ShardkvNodeUnfit
        expr: max by (cluster, node, signal) (max_over_time(shardkv_node_problem[1m])) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.node }} is unfit ({{ $labels.signal }}): run shardctl status"
      # With the built-in CA, a node renews its certificate long before the last third of the lifetime.
      - alert: ShardkvNodeCertificateExpiring
        expr: >-
          min by (cluster, node) (shardkv_node_certificate_expiry_timestamp_seconds) - time()
          < on (cluster) group_left clamp_max(max by (cluster) (shardkv_cluster_certificate_ttl_seconds) / 3, 14 * 86400)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the certificate of node {{ $labels.node }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}: renew it, or see the node's log"
      - alert: ShardkvClientCertificateExpiring
        expr: min by (cluster) (shardkv_cluster_client_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a user's certificate {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}: run shardctl cert status"
      - alert: ShardkvCaExpiring
        expr: min by (cluster) (shardkv_cluster_ca_expiry_timestamp_seconds) - time() < 90 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the built-in CA {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}: see shardctl cert rotate"
      - alert: ShardkvBackupNotScheduled
        expr: group by (cluster) (shardkv_cluster_health) unless on (cluster) shardkv_cluster_backup_interval_seconds
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the cluster has no backup schedule: see shardctl backup --help, or silence this alert if you run backups yourself"
      - alert: ShardkvBackupFailing
        expr: max by (cluster) (max_over_time(shardkv_cluster_backup_failing[5m])) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "scheduled backups fail: shardctl status shows the error"
      - alert: ShardkvBackupOverdue
        expr: >-
          time() - max by (cluster) (shardkv_cluster_backup_timestamp_seconds)
          > 2 * max by (cluster) (shardkv_cluster_backup_interval_seconds)
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "there is no backup from the last two intervals of the schedule: run shardctl status"
      - alert: ShardkvRestorablePointOld
        expr: time() - max by (cluster) (shardkv_cluster_backup_restorable_timestamp_seconds > 0) > 15 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a restore would lose the writes of the last {{ $value | humanizeDuration }}: run shardctl status"
