# Alerts for the operators of a cluster. Each has a runbook in docs/reference/runbooks.md, and a test in alerts_test.yml.
groups:
  - name: muster
    rules:
      - alert: MusterNodeDown
        expr: up{job="muster"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The node {{ $labels.instance }} does not respond.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musternodedown

      - alert: MusterNoLeader
        expr: muster_cluster_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The node {{ $labels.instance }} knows no leader, so it accepts no writes.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musternoleader

      - alert: MusterSeveralLeaders
        expr: sum by (job) (muster_cluster_is_leader) > 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Several nodes lead, so they are separate clusters with different data.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterseveralleaders

      - alert: MusterMemberUnhealthy
        expr: max by (job, member) (muster_cluster_member_healthy) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The member {{ $labels.member }} does not work, so it does not count toward the majority.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#mustermemberunhealthy

      - alert: MusterPanicRecovered
        expr: increase(muster_panics_recovered_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: A bug has failed a request or a background task on {{ $labels.instance }}.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterpanicrecovered

      - alert: MusterLogLinesDropped
        expr: increase(muster_log_lines_dropped_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: The node {{ $labels.instance }} drops log lines, because their destination is blocked.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterloglinesdropped

      - alert: MusterNoFailureTolerance
        expr: max by (job) (muster_cluster_failure_tolerance) < 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The cluster stops if one more node fails.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musternofailuretolerance

      # increase() extrapolates, so 3 elections may count as 3.2.
      - alert: MusterFrequentElections
        expr: round(max by (job) (increase(muster_cluster_leader_changes_total[15m]))) > 3
        labels:
          severity: warning
        annotations:
          summary: The cluster had more than 3 elections in 15 minutes.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterfrequentelections

      - alert: MusterRequestsFail
        expr: |
          sum by (job) (rate(muster_http_requests_total{class="5xx"}[5m]))
            / sum by (job) (rate(muster_http_requests_total[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: More than 1 % of the requests fail.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterrequestsfail

      - alert: MusterSlowDisk
        expr: histogram_quantile(0.99, rate(muster_raft_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} takes more than 0.5 s for some writes.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterslowdisk

      - alert: MusterDiskFillsUp
        expr: predict_linear(muster_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a day.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterdiskfillsup

      # The cluster refuses new data, or less than 5 % and less than 1 GiB are free. A node leaves the load balancer at 2 % and 64 MiB.
      - alert: MusterDiskFull
        expr: muster_disk_free_bytes < muster_disk_needed_bytes or muster_disk_free_bytes < clamp_max(muster_disk_size_bytes * 0.05, 1024 ^ 3)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of {{ $labels.instance }} is nearly full, and the node will stop.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterdiskfull

      - alert: MusterBusDown
        expr: max by (job) (muster_bus_up) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The leader cannot reach agents, since the broker does not work.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterbusdown

      - alert: MusterChangeOverdue
        expr: max by (job) (muster_change_oldest_due_seconds) > 300
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A connected agent has not begun a change for more than 5 minutes.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterchangeoverdue

      # Machines that have been off for longer, and deleted hosts, do not count.
      - alert: MusterAgentsGone
        expr: |
          max by (job) (muster_agents{state="offline"})
            - min by (job) (min_over_time(muster_agents{state="offline"}[6h]))
            >= clamp_min(max by (job) (max_over_time(muster_agents{state="online"}[6h])) / 5, 1)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A fifth of the agents, or more, have disconnected.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musteragentsgone

      - alert: MusterBackupFails
        expr: muster_backup_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The {{ $labels.target }} backup fails, as {{ $labels.instance }} reports.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterbackupfails

      # If none has ever succeeded, the time counts from the start of the node.
      - alert: MusterBackupTooOld
        expr: |
          time() - (
            muster_backup_last_success_timestamp_seconds > 0
            or muster_backup_last_success_timestamp_seconds + on (job, instance) group_left process_start_time_seconds
          ) > 3 * muster_backup_interval_seconds
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No {{ $labels.target }} backup has succeeded for 3 intervals, as {{ $labels.instance }} reports.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterbackuptooold

      # A batch is due every hour, even without records.
      - alert: MusterAuditExportFails
        expr: |
          max by (job) (muster_audit_export_failing) == 1
          or time() - max by (job) (muster_audit_export_last_success_timestamp_seconds) > 2 * 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Audit records are not being exported.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterauditexportfails

      - alert: MusterAuditRecordsLost
        expr: time() - max by (job) (muster_audit_export_last_loss_timestamp_seconds > 0) < 24 * 3600
        labels:
          severity: critical
        annotations:
          summary: Audit records were dropped before they could be exported.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterauditrecordslost

      - alert: MusterKeyNotExported
        expr: max by (job) (muster_key_export_due) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Backups need a cluster key that was not exported.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterkeynotexported

      - alert: MusterCertificateExpires
        expr: muster_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The {{ $labels.kind }} certificate that {{ $labels.instance }} reports expires within 14 days.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#mustercertificateexpires

      - alert: MusterMixedVersions
        expr: count by (job) (count by (job, version) (muster_build_info)) > 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The nodes have had different versions for an hour.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#mustermixedversions
