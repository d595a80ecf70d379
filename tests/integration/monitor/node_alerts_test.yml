# Cases for the rules of deploy/watch/alerts.yml that read the cluster report. Time starts at 0.
rule_files: [../../../deploy/watch/alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster with short-lived node certificates
    interval: 1m
    input_series:
      - {series: 'shardkv_node_heartbeat_ok{instance="a"}', values: "1x90"}
      - {series: 'shardkv_cluster_report_up{instance="a"}', values: "1x90"}
      - {series: 'shardkv_cluster_health{instance="a",state="healthy"}', values: "1x90"}
      - {series: 'shardkv_cluster_health{instance="a",state="unavailable"}', values: "0x90"}
      - {series: 'shardkv_node_problem{instance="a",node="n",signal="disk_space"}', values: "0x90"}
      - {series: 'shardkv_cluster_certificate_ttl_seconds{instance="a"}', values: "86400x90"}
      - {series: 'shardkv_node_certificate_expiry_timestamp_seconds{instance="a",node="n"}', values: "86400x90"}
      - {series: 'shardkv_cluster_client_certificate_expiry_timestamp_seconds{instance="a"}', values: "2000000x90"}
      - {series: 'shardkv_cluster_ca_expiry_timestamp_seconds{instance="a"}', values: "9000000x90"}
      - {series: 'shardkv_cluster_fault{instance="a",kind="zone"}', values: "0x90"}
      - {series: 'shardkv_cluster_backup_failing{instance="a"}', values: "0x90"}
      - {series: 'shardkv_cluster_backup_interval_seconds{instance="a"}', values: "3600x90"}
      - {series: 'shardkv_cluster_backup_timestamp_seconds{instance="a"}', values: "1x90"}
      - {series: 'shardkv_cluster_backup_restorable_timestamp_seconds{instance="a"}', values: "0+60x90"}
      - {series: 'shardkv_operations_total{instance="a"}', values: "0+6000x90"}
      - {series: 'shardkv_operations_failed_total{instance="a"}', values: "0+6x90"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: []

  - name: each problem fires once, although two nodes export it
    interval: 1m
    input_series:
      - {series: 'shardkv_node_heartbeat_ok{instance="a"}', values: "1x90"}
      - {series: 'shardkv_node_heartbeat_ok{instance="b"}', values: "1x90"}
      - {series: 'shardkv_cluster_report_up{instance="a"}', values: "1x90"}
      - {series: 'shardkv_cluster_report_up{instance="b"}', values: "1x90"}
      - {series: 'shardkv_cluster_health{instance="a",state="healthy"}', values: "0x90"}
      - {series: 'shardkv_cluster_health{instance="b",state="healthy"}', values: "0x90"}
      - {series: 'shardkv_cluster_health{instance="a",state="unavailable"}', values: "1x90"}
      - {series: 'shardkv_cluster_health{instance="b",state="unavailable"}', values: "1x90"}
      - {series: 'shardkv_node_problem{instance="a",node="n",signal="disk_space"}', values: "1x90"}
      - {series: 'shardkv_node_problem{instance="b",node="n",signal="disk_space"}', values: "1x90"}
      - {series: 'shardkv_cluster_certificate_ttl_seconds{instance="a"}', values: "7776000x90"}
      - {series: 'shardkv_cluster_certificate_ttl_seconds{instance="b"}', values: "7776000x90"}
      - {series: 'shardkv_node_certificate_expiry_timestamp_seconds{instance="a",node="n"}', values: "91200x90"}
      - {series: 'shardkv_node_certificate_expiry_timestamp_seconds{instance="b",node="n"}', values: "91200x90"}
      - {series: 'shardkv_cluster_client_certificate_expiry_timestamp_seconds{instance="a"}', values: "60x90"}
      - {series: 'shardkv_cluster_client_certificate_expiry_timestamp_seconds{instance="b"}', values: "60x90"}
      - {series: 'shardkv_cluster_ca_expiry_timestamp_seconds{instance="a"}', values: "7000000x90"}
      - {series: 'shardkv_cluster_ca_expiry_timestamp_seconds{instance="b"}', values: "7000000x90"}
      - {series: 'shardkv_cluster_fault{instance="a",kind="zone"}', values: "1x90"}
      - {series: 'shardkv_cluster_fault{instance="b",kind="zone"}', values: "1x90"}
      - {series: 'shardkv_cluster_fault{instance="a",kind="backup"}', values: "1x90"}
      - {series: 'shardkv_cluster_backup_failing{instance="a"}', values: "1x90"}
      - {series: 'shardkv_cluster_backup_failing{instance="b"}', values: "1x90"}
      - {series: 'shardkv_cluster_backup_interval_seconds{instance="a"}', values: "300x90"}
      - {series: 'shardkv_cluster_backup_interval_seconds{instance="b"}', values: "300x90"}
      - {series: 'shardkv_cluster_backup_timestamp_seconds{instance="a"}', values: "1x90"}
      - {series: 'shardkv_cluster_backup_timestamp_seconds{instance="b"}', values: "1x90"}
      - {series: 'shardkv_cluster_backup_restorable_timestamp_seconds{instance="a"}', values: "1x90"}
      - {series: 'shardkv_cluster_backup_restorable_timestamp_seconds{instance="b"}', values: "1x90"}
      - {series: 'shardkv_operations_total{instance="a"}', values: "0+6000x90"}
      - {series: 'shardkv_operations_total{instance="b"}', values: "0+6000x90"}
      - {series: 'shardkv_operations_failed_total{instance="a"}', values: "0+600x90"}
      - {series: 'shardkv_operations_failed_total{instance="b"}', values: "0+600x90"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="ShardkvOperationsFailing"}', value: 1}
          - {labels: '{alertname="ShardkvClusterUnavailable"}', value: 1}
          - {labels: '{alertname="ShardkvClusterDegraded"}', value: 1}
          - {labels: '{alertname="ShardkvConfigurationFault"}', value: 1}
          - {labels: '{alertname="ShardkvNodeUnfit"}', value: 1}
          - {labels: '{alertname="ShardkvNodeCertificateExpiring"}', value: 1}
          - {labels: '{alertname="ShardkvClientCertificateExpiring"}', value: 1}
          - {labels: '{alertname="ShardkvCaExpiring"}', value: 1}
          - {labels: '{alertname="ShardkvBackupFailing"}', value: 1}
          - {labels: '{alertname="ShardkvBackupOverdue"}', value: 1}
          - {labels: '{alertname="ShardkvRestorablePointOld"}', value: 1}
    alert_rule_test:
      - alertname: ShardkvConfigurationFault
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, kind: zone}
            exp_annotations: {summary: "losing one zone would stop the cluster: shardctl status says why, and what to do"}
      - alertname: ShardkvNodeUnfit
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, node: "n", signal: disk_space}
            exp_annotations: {summary: "node n is unfit (disk_space): run shardctl status"}
      - alertname: ShardkvClientCertificateExpiring
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "a user's certificate has expired: run shardctl cert status"}
      - alertname: ShardkvNodeCertificateExpiring
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, node: "n"}
            exp_annotations: {summary: "the certificate of node n expires in 1d 0h 0m 0s: renew it, or see the node's log"}

  - name: the controllers have no quorum
    interval: 1m
    input_series:
      - {series: 'shardkv_node_heartbeat_ok{instance="a"}', values: "0x90"}
      - {series: 'shardkv_node_heartbeat_ok{instance="b"}', values: "0x90"}
      - {series: 'shardkv_cluster_report_up{instance="a"}', values: "0x90"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="ShardkvControllersDown"}', value: 1}

  - name: only nodes without a controller are left
    interval: 1m
    input_series:
      - {series: 'shardkv_node_heartbeat_ok{instance="a"}', values: "0x90"}
      - {series: 'shardkv_node_heartbeat_ok{instance="b"}', values: "0x90"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="ShardkvControllersDown"}', value: 1}

  - name: all nodes are gone
    interval: 1m
    input_series:
      - {series: 'shardkv_node_heartbeat_ok{instance="a"}', values: "1x5 stale"}
      - {series: 'shardkv_cluster_report_up{instance="a"}', values: "1x5 stale"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="ShardkvControllersDown"}', value: 1}

  - name: one node is cut off
    interval: 1m
    input_series:
      - {series: 'shardkv_node_heartbeat_ok{instance="a"}', values: "0x90"}
      - {series: 'shardkv_cluster_report_up{instance="a"}', values: "0x90"}
      - {series: 'shardkv_node_heartbeat_ok{instance="b"}', values: "1x90"}
      - {series: 'shardkv_cluster_report_up{instance="b"}', values: "1x90"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: []

  - name: one cluster does not hide another
    interval: 1m
    input_series:
      - {series: 'shardkv_cluster_report_up{instance="a",cluster="x"}', values: "0x90"}
      - {series: 'shardkv_cluster_report_up{instance="b",cluster="y"}', values: "1x90"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="ShardkvControllersDown"}', value: 1}

  - name: the nodes with controllers are not scraped
    interval: 1m
    input_series:
      - {series: 'shardkv_node_heartbeat_ok{instance="a"}', values: "1x90"}
      - {series: 'shardkv_node_heartbeat_ok{instance="b"}', values: "1x90"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="ShardkvClusterReportMissing"}', value: 1}

  - name: no backup has ever finished
    interval: 1m
    input_series:
      - {series: 'shardkv_cluster_backup_interval_seconds{instance="a"}', values: "300x90"}
      - {series: 'shardkv_cluster_backup_timestamp_seconds{instance="a"}', values: "0x90"}
      - {series: 'shardkv_cluster_backup_restorable_timestamp_seconds{instance="a"}', values: "0x90"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="ShardkvBackupOverdue"}', value: 1}

  - name: only one of two clusters has a backup schedule
    interval: 1m
    input_series:
      - {series: 'shardkv_cluster_health{cluster="x",state="healthy"}', values: "1x90"}
      - {series: 'shardkv_cluster_health{cluster="y",state="healthy"}', values: "1x90"}
      - {series: 'shardkv_cluster_backup_interval_seconds{cluster="y"}', values: "3600x90"}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="ShardkvBackupNotScheduled",cluster="x"}', value: 1}
