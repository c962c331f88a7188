# Alert rules for one hub and its agents. docs/operations/monitoring.md has a section for each alert.
# Only the leader reports on clusters: `max by (member)` keeps an alert when another replica becomes the leader.
groups:
  - name: hanse-clusters
    rules:
      - alert: HanseClusterSilent
        expr: max by (member) (hanse_cluster_silent) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The agent of cluster {{ $labels.member }} is not heard."
      - alert: HanseClusterNotReady
        expr: max by (member) (hanse_cluster_ready) == 0 and max by (member) (hanse_cluster_silent) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.member }} is heard, but not ready."
      - alert: HanseClusterFailedOver
        expr: max by (member) (hanse_cluster_failed_over) == 1
        labels: {severity: warning}
        annotations:
          summary: "Other clusters stand in for {{ $labels.member }}. See: hanse failovers {{ $labels.member }}"
      - alert: HanseFailoverBraked
        expr: max by (member) (hanse_cluster_failover_braked) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The failover of {{ $labels.member }} waits for a user. If the cluster is lost: hanse failover {{ $labels.member }}"
      - alert: HanseApplicationsWaitForLostCluster
        expr: max by (member) (hanse_cluster_applications_waiting) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Applications of the lost cluster {{ $labels.member }} have no replacement."
      - alert: HanseStandInsNotReady
        expr: max by (member) (hanse_cluster_stand_in_replicas_ready) < max by (member) (hanse_cluster_stand_in_replicas)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Replicas that stand in for {{ $labels.member }} are not ready."
      - alert: HanseFalseAlarm
        expr: max by (member) (hanse_cluster_false_alarms_total) > min by (member) (min_over_time(hanse_cluster_false_alarms_total[1h]))
        labels: {severity: info}
        annotations:
          summary: "Cluster {{ $labels.member }} failed over although its pods kept running."
      - alert: HanseRemovalsBraked
        expr: max by (member) (hanse_cluster_removals_braked) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Removals from cluster {{ $labels.member }} wait for a confirmation."
      - alert: HanseMoveStuck
        expr: max by (member) (hanse_cluster_move_wait_seconds) > 1800
        labels: {severity: warning}
        annotations:
          summary: "Replicas have waited for 30 minutes to leave cluster {{ $labels.member }}."
      - alert: HanseDeliveryLagging
        expr: max by (member) (hanse_cluster_delivery_lag_seconds) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The agent of cluster {{ $labels.member }} does not confirm changes."
      - alert: HanseAgentCertificateExpiring
        expr: (max by (member) (hanse_cluster_certificate_expiry_timestamp_seconds) > 0) - time() < 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The agent of cluster {{ $labels.member }} does not renew its certificate."
  - name: hanse-rollouts
    rules:
      - alert: HanseRolloutHalted
        expr: max(hanse_rollouts{phase="Halted"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A revision has failed and still runs in some clusters. It waits for a user."
      - alert: HanseRolloutBlocked
        expr: max(hanse_rollouts{phase="Blocked"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Rollouts have been blocked for 15 minutes."
      - alert: HanseRolloutWaitsForUser
        expr: max(hanse_rollouts{phase=~"AwaitingApproval|Paused"}) > 0
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "Rollouts have been paused, or have waited for an approval, for a day."
      - alert: HanseRevisionRejected
        expr: max(hanse_revisions_rejected) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The newest revision of an Application is rejected, and an older one serves."
  - name: hanse-hub
    rules:
      - alert: HanseHubHasNoLeader
        expr: absent(hanse_hub_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No replica of the hub leads."
      - alert: HanseHubReplicaUnreachable
        expr: hanse_hub_voters_reachable < hanse_hub_voters
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.instance }} does not reach all voters."
      - alert: HanseHubStoreLarge
        expr: hanse_hub_store_size_bytes > 4 * 1024 ^ 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The store of replica {{ $labels.instance }} is larger than 4 GiB."
      - alert: HanseHubCertificateExpiring
        expr: hanse_hub_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.certificate }} of replica {{ $labels.instance }} expires within 21 days."
      - alert: HansePlacementFault
        expr: increase(hanse_placement_faults_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The hub discarded an invalid placement."
  - name: hanse-agent
    rules:
      - alert: HanseAgentDisconnected
        expr: max by (member) (hanse_agent_connected) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No replica of the agent {{ $labels.member }} has a session with the hub."
      - alert: HanseAgentLedgerUnwritable
        expr: increase(hanse_agent_ledger_failures_total[3m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The agent {{ $labels.instance }} cannot write its ledger."
