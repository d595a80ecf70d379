# Prometheus alerts. docs/operations/monitor.md says how to respond.
# A node (`shardkv node`) is one target for all of its replicas, which the label `server` distinguishes.
groups:
  - name: shardkv
    rules:
      - alert: ShardkvServerDown
        expr: up{job="shardkv",server!="redis"} == 0 or shardkv_replica_up{server!="redis"} == 0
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
      - alert: ShardkvNoLeader
        expr: max by (group) (shardkv_raft_is_leader) == 0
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
        expr: max by (group) (increase(shardkv_raft_term[15m])) > 5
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
        expr: histogram_quantile(0.99, sum by (instance, server, le) (rate(shardkv_disk_sync_seconds_bucket[5m]))) > 0.25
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
        expr: sum by (instance, server) (shardkv_shards{state="frozen"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }}: {{ $value }} shards are frozen for migration and unavailable: check the destination group"
      - alert: ShardkvMoveStandsStill
        expr: >-
          sum by (instance, server) (shardkv_shards{state="pulling"}) > 0
          unless sum by (instance, server) (rate(shardkv_move_bytes_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }}: {{ $value }} incoming migrations are stalled: run shardctl moves"
      - alert: ShardkvOperationsSlow
        expr: histogram_quantile(0.99, sum by (operation, le) (rate(shardkv_operation_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 latency of {{ $labels.operation }} is {{ $value | humanizeDuration }}"
      - alert: ShardkvConnectionsRefused
        expr: increase(shardkv_server_connections_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}{{ with $labels.server }} ({{ . }}){{ end }} refuses connections, as too many files are open: raise the limit, or reduce client connections"
