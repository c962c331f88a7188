# promtool test rules alerts.test.yaml
# In each test the fault begins at minute 5, beside a series that must not alert.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_silent{member="eu", instance="a"}', values: 0x4 1 stale}
      - {series: 'hanse_cluster_silent{member="eu", instance="b"}', values: _x6 1x40}
      - {series: 'hanse_cluster_silent{member="us"}', values: 0x45}
    alert_rule_test:
      - {alertname: HanseClusterSilent, eval_time: 6m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseClusterSilent", alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_ready{member="eu"}', values: 1x4 0x40}
      - {series: 'hanse_cluster_ready{member="us"}', values: 0x45}
      - {series: 'hanse_cluster_silent{member="eu"}', values: 0x45}
      - {series: 'hanse_cluster_silent{member="us"}', values: 1x45}
    alert_rule_test:
      - {alertname: HanseClusterNotReady, eval_time: 9m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseClusterNotReady", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_failed_over{member="eu"}', values: 0x4 1x40}
      - {series: 'hanse_cluster_failed_over{member="us"}', values: 0x45}
    alert_rule_test:
      - {alertname: HanseClusterFailedOver, eval_time: 4m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseClusterFailedOver", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_failover_braked{member="eu"}', values: 0x4 1x40}
      - {series: 'hanse_cluster_failover_braked{member="us"}', values: 0x45}
    alert_rule_test:
      - {alertname: HanseFailoverBraked, eval_time: 5m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseFailoverBraked", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_applications_waiting{member="eu"}', values: 0x4 1x40}
      - {series: 'hanse_cluster_applications_waiting{member="us"}', values: 0x45}
    alert_rule_test:
      - {alertname: HanseApplicationsWaitForLostCluster, eval_time: 14m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseApplicationsWaitForLostCluster", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_stand_in_replicas{member="eu"}', values: 0x4 3x40}
      - {series: 'hanse_cluster_stand_in_replicas{member="us"}', values: 3x45}
      - {series: 'hanse_cluster_stand_in_replicas_ready{member="eu"}', values: 0x4 2x40}
      - {series: 'hanse_cluster_stand_in_replicas_ready{member="us"}', values: 3x45}
    alert_rule_test:
      - {alertname: HanseStandInsNotReady, eval_time: 14m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseStandInsNotReady", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_false_alarms_total{member="eu"}', values: 0x4 1x40}
      - {series: 'hanse_cluster_false_alarms_total{member="us"}', values: 2x45}
    alert_rule_test:
      - {alertname: HanseFalseAlarm, eval_time: 4m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseFalseAlarm", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_removals_braked{member="eu"}', values: 0x4 1x40}
      - {series: 'hanse_cluster_removals_braked{member="us"}', values: 0x45}
    alert_rule_test:
      - {alertname: HanseRemovalsBraked, eval_time: 9m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseRemovalsBraked", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_move_wait_seconds{member="eu"}', values: 1560+60x45}
      - {series: 'hanse_cluster_move_wait_seconds{member="us"}', values: 300x45}
    alert_rule_test:
      - {alertname: HanseMoveStuck, eval_time: 4m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseMoveStuck", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_delivery_lag_seconds{member="eu"}', values: 0x4 61+60x40}
      - {series: 'hanse_cluster_delivery_lag_seconds{member="us"}', values: 15x45}
    alert_rule_test:
      - {alertname: HanseDeliveryLagging, eval_time: 6m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseDeliveryLagging", alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_cluster_certificate_expiry_timestamp_seconds{member="eu"}', values: 3870x45}
      - {series: 'hanse_cluster_certificate_expiry_timestamp_seconds{member="us"}', values: 86400x45}
      - {series: 'hanse_cluster_certificate_expiry_timestamp_seconds{member="joining"}', values: 0x45}
    alert_rule_test:
      - {alertname: HanseAgentCertificateExpiring, eval_time: 9m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseAgentCertificateExpiring", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_hub_leader{instance="a"}', values: 1x4 stale}
      - {series: 'hanse_hub_leader{instance="b"}', values: 0x45}
    alert_rule_test:
      - {alertname: HanseHubHasNoLeader, eval_time: 5m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="HanseHubHasNoLeader", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_hub_voters_reachable{instance="a"}', values: 3x4 2x40}
      - {series: 'hanse_hub_voters_reachable{instance="b"}', values: 3x45}
      - {series: 'hanse_hub_voters{instance="a"}', values: 3x45}
      - {series: 'hanse_hub_voters{instance="b"}', values: 3x45}
    alert_rule_test:
      - {alertname: HanseHubReplicaUnreachable, eval_time: 9m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="HanseHubReplicaUnreachable", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_hub_store_size_bytes{instance="a"}', values: 4e9x4 5e9x40}
      - {series: 'hanse_hub_store_size_bytes{instance="b"}', values: 4e9x45}
    alert_rule_test:
      - {alertname: HanseHubStoreLarge, eval_time: 19m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="HanseHubStoreLarge", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_hub_certificate_expiry_timestamp_seconds{instance="a"}', values: 1814670x45}
      - {series: 'hanse_hub_certificate_expiry_timestamp_seconds{instance="b"}', values: 2592000x45}
    alert_rule_test:
      - {alertname: HanseHubCertificateExpiring, eval_time: 4m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="HanseHubCertificateExpiring", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_placement_faults_total{instance="a"}', values: 0x4 1x40}
      - {series: 'hanse_placement_faults_total{instance="b"}', values: 1x45}
    alert_rule_test:
      - {alertname: HansePlacementFault, eval_time: 4m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="HansePlacementFault", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_agent_connected{member="eu"}', values: 1x4 0x40}
      - {series: 'hanse_agent_connected{member="us"}', values: 1x45}
      - {series: 'hanse_agent_connected{member="us", instance="standby"}', values: 0x45}
    alert_rule_test:
      - {alertname: HanseAgentDisconnected, eval_time: 9m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="HanseAgentDisconnected", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{member="eu"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_agent_ledger_failures_total{instance="a"}', values: 0x4 1+60x40}
      - {series: 'hanse_agent_ledger_failures_total{instance="b"}', values: 0x4 1x40}
    alert_rule_test:
      - {alertname: HanseAgentLedgerUnwritable, eval_time: 9m, exp_alerts: []}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="HanseAgentLedgerUnwritable", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_rollouts{phase="Halted"}', values: 0x4 1x6}
      - {series: 'hanse_rollouts{phase="Progressing"}', values: 1x11}
    alert_rule_test:
      - {alertname: HanseRolloutHalted, eval_time: 5m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="HanseRolloutHalted", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_rollouts{phase="Blocked"}', values: 0x4 1x20}
      - {series: 'hanse_rollouts{phase="Progressing"}', values: 1x25}
    alert_rule_test:
      - {alertname: HanseRolloutBlocked, eval_time: 19m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="HanseRolloutBlocked", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_rollouts{phase="AwaitingApproval"}', values: 0x4 1x1445}
      - {series: 'hanse_rollouts{phase="Progressing"}', values: 1x1450}
    alert_rule_test:
      - {alertname: HanseRolloutWaitsForUser, eval_time: 1444m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="HanseRolloutWaitsForUser", alertstate="firing"})
        eval_time: 1445m
        exp_samples: [{labels: '{}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'hanse_revisions_rejected', values: 0x4 1x10}
      - {series: 'hanse_rollouts{phase="Progressing"}', values: 1x15}
    alert_rule_test:
      - {alertname: HanseRevisionRejected, eval_time: 9m, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="HanseRevisionRejected", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
