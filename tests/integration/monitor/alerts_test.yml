# Cases for deploy/watch/alerts.yml: each rule speaks when it should, and is silent when all is well.
#   promtool test rules tests/integration/monitor/alerts_test.yml
rule_files: [../../../deploy/watch/alerts.yml]
evaluation_interval: 10s
tests:
  - name: a sound group of three
    interval: 10s
    input_series:
      - {series: 'up{job="shardkv",instance="a"}', values: "1x180"}
      - {series: 'shardkv_raft_is_leader{instance="a",group="1"}', values: "1x180"}
      - {series: 'shardkv_raft_is_leader{instance="b",group="1"}', values: "0x180"}
      - {series: 'shardkv_raft_is_sound{instance="a",group="1"}', values: "1x180"}
      - {series: 'shardkv_raft_term{instance="a",group="1"}', values: "7x180"}
      - {series: 'shardkv_raft_follower_lag_entries{instance="a",group="1",replica="2"}', values: "3x180"}
      - {series: 'shardkv_disk_free_bytes{instance="a"}', values: "50x180"}
      - {series: 'shardkv_disk_size_bytes{instance="a"}', values: "100x180"}
      - {series: 'shardkv_disk_sync_seconds_bucket{instance="a",le="0.005"}', values: "0+100x180"}
      - {series: 'shardkv_disk_sync_seconds_bucket{instance="a",le="+Inf"}', values: "0+100x180"}
      - {series: 'shardkv_store_stall_seconds_sum{instance="a"}', values: "0x180"}
      - {series: 'shardkv_rocksdb_write_stopped{instance="a"}', values: "0x180"}
      - {series: 'shardkv_shards{instance="a",state="frozen"}', values: "0x180"}
      - {series: 'shardkv_shards{instance="a",state="pulling"}', values: "1x180"}  # for long, as it is large
      - {series: 'shardkv_move_bytes_total{instance="a"}', values: "0+1000x180"}
      - {series: 'shardkv_operation_seconds_bucket{instance="a",operation="put",le="0.005"}', values: "0+100x180"}
      - {series: 'shardkv_operation_seconds_bucket{instance="a",operation="put",le="+Inf"}', values: "0+100x180"}
      - {series: 'shardkv_server_connections_refused_total{instance="a"}', values: "4x180"}
    promql_expr_test:
      - {expr: "count(ALERTS) or vector(0)", eval_time: 29m, exp_samples: [{labels: "{}", value: 0}]}

  - name: everything is wrong
    interval: 10s
    input_series:
      - {series: 'up{job="shardkv",instance="a"}', values: "0x180"}
      - {series: 'shardkv_raft_is_leader{instance="a",group="1"}', values: "0x180"}
      - {series: 'shardkv_raft_is_leader{instance="b",group="1"}', values: "0x180"}
      - {series: 'shardkv_raft_is_sound{instance="a",group="1"}', values: "0x180"}
      - {series: 'shardkv_raft_term{instance="a",group="1"}', values: "0+1x180"}
      - {series: 'shardkv_raft_follower_lag_entries{instance="a",group="1",replica="2"}', values: "20000x180"}
      - {series: 'shardkv_disk_free_bytes{instance="a"}', values: "5x180"}
      - {series: 'shardkv_disk_size_bytes{instance="a"}', values: "100x180"}
      - {series: 'shardkv_disk_sync_seconds_bucket{instance="a",le="0.25"}', values: "0+90x180"}
      - {series: 'shardkv_disk_sync_seconds_bucket{instance="a",le="0.5"}', values: "0+100x180"}
      - {series: 'shardkv_disk_sync_seconds_bucket{instance="a",le="+Inf"}', values: "0+100x180"}
      - {series: 'shardkv_store_stall_seconds_sum{instance="a"}', values: "0+1x180"}
      - {series: 'shardkv_rocksdb_write_stopped{instance="b"}', values: "1x180"}
      - {series: 'shardkv_shards{instance="a",state="frozen"}', values: "2x180"}
      - {series: 'shardkv_shards{instance="a",state="pulling"}', values: "1x180"}
      - {series: 'shardkv_move_bytes_total{instance="a"}', values: "7x180"}
      - {series: 'shardkv_operation_seconds_bucket{instance="a",operation="put",le="0.5"}', values: "0+90x180"}
      - {series: 'shardkv_operation_seconds_bucket{instance="a",operation="put",le="1"}', values: "0+100x180"}
      - {series: 'shardkv_operation_seconds_bucket{instance="a",operation="put",le="+Inf"}', values: "0+100x180"}
      - {series: 'shardkv_server_connections_refused_total{instance="a"}', values: "0+1x180"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="ShardkvServerDown"}', value: 1}
          - {labels: '{alertname="ShardkvNoLeader"}', value: 1}
          - {labels: '{alertname="ShardkvReplicaNotSound"}', value: 1}
          - {labels: '{alertname="ShardkvLeaderChanges"}', value: 1}
          - {labels: '{alertname="ShardkvFollowerLags"}', value: 1}
          - {labels: '{alertname="ShardkvDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="ShardkvDiskSlow"}', value: 1}
          - {labels: '{alertname="ShardkvWritesStall"}', value: 2}
          - {labels: '{alertname="ShardkvShardFrozen"}', value: 1}
          - {labels: '{alertname="ShardkvMoveStandsStill"}', value: 1}
          - {labels: '{alertname="ShardkvOperationsSlow"}', value: 1}
          - {labels: '{alertname="ShardkvConnectionsRefused"}', value: 1}

  - name: one replica of a node does not hide another
    interval: 10s
    input_series:
      - {series: 'up{job="shardkv",instance="a"}', values: "1x180"}
      - {series: 'shardkv_replica_up{instance="a",group="1",server="g1-1"}', values: "1x180"}
      - {series: 'shardkv_replica_up{instance="a",group="0",server="c1"}', values: "0x180"}
      - {series: 'shardkv_shards{instance="a",group="1",server="g1-1",state="pulling"}', values: "1x180"}
      - {series: 'shardkv_move_bytes_total{instance="a",group="1",server="g1-1"}', values: "7x180"}
      - {series: 'shardkv_move_bytes_total{instance="a",group="2",server="g2-1"}', values: "0+1000x180"}
    alert_rule_test:
      - alertname: ShardkvServerDown
        eval_time: 29m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, group: "0", server: c1}
            exp_annotations: {summary: "a (c1) is down: another failure could cost its group the quorum"}
      - alertname: ShardkvMoveStandsStill
        eval_time: 29m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, server: g1-1}
            exp_annotations: {summary: "a (g1-1): 1 incoming migrations are stalled: run shardctl moves"}

  - name: a Redis gateway is not a replica
    interval: 10s
    input_series:
      - {series: 'shardkv_replica_up{instance="a",group="redis",server="redis"}', values: "0x18"}
      - {series: 'up{job="shardkv",instance="b",server="redis"}', values: "0x18"}
    alert_rule_test:
      - {alertname: ShardkvServerDown, eval_time: 2m, exp_alerts: []}
      - alertname: ShardkvRedisGatewayDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, group: redis, server: redis}
            exp_annotations: {summary: "the Redis gateway on a is down: its clients need another gateway; no data is at risk"}
          - exp_labels: {severity: warning, instance: b, job: shardkv, server: redis}
            exp_annotations: {summary: "the Redis gateway on b is down: its clients need another gateway; no data is at risk"}

  - name: a full etcd keyspace
    interval: 10s
    input_series:
      - {series: 'shardkv_etcd_full_keyspaces{instance="a",server="etcd"}', values: "1x18"}
      - {series: 'shardkv_etcd_full_keyspaces{instance="b",server="etcd"}', values: "0x10 1 1 0x5"}
    alert_rule_test:
      - alertname: ShardkvEtcdKeyspaceFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, server: etcd}
            exp_annotations: {summary: "an etcd keyspace refuses puts on a: the log event etcd.full names it; delete keys, or add quota or memory"}

  - name: one cluster does not hide another
    interval: 1m
    input_series:
      - {series: 'shardkv_raft_is_leader{cluster="x",group="1"}', values: "0x9"}
      - {series: 'shardkv_raft_is_leader{cluster="y",group="1"}', values: "1x9"}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="ShardkvNoLeader",cluster="x"}', value: 1}

  - name: the audit log fails now, or failed long ago
    interval: 1m
    input_series:
      - {series: 'shardkv_audit_write_errors_total{cluster="x"}', values: "0+1x9"}
      - {series: 'shardkv_audit_write_errors_total{cluster="y"}', values: "7x9"}
      - {series: 'shardkv_audit_dropped_records_total{cluster="x"}', values: "0+1x9"}
      - {series: 'shardkv_audit_dropped_records_total{cluster="y"}', values: "7x9"}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="ShardkvAuditLogFailing",cluster="x"}', value: 1}
          - {labels: '{alertname="ShardkvAuditRecordsDropped",cluster="x"}', value: 1}
