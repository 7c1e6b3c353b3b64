# Run with: promtool test rules alerts_test.yml
rule_files:
  - alerts.yml

tests:
  - name: "MusterNodeDown: fires for a dead node, but not for a restart"
    interval: 1m
    input_series:
      - {series: 'up{job="muster",instance="n1"}', values: 1 0 1 1 0x10}
      - {series: 'up{job="muster",instance="n2"}', values: 1x14}
      - {series: 'up{job="node",instance="other"}', values: 0x14}
    alert_rule_test:
      - {eval_time: 3m, alertname: MusterNodeDown, exp_alerts: []}
      - {eval_time: 5m, alertname: MusterNodeDown, exp_alerts: []}
      - eval_time: 7m
        alertname: MusterNodeDown
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, instance: n1}
            exp_annotations:
              summary: The node n1 does not respond.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musternodedown

  - name: "MusterNoLeader: fires for a lost majority, but not for an election"
    interval: 30s
    input_series:
      - {series: 'muster_cluster_has_leader{job="muster",instance="n1"}', values: 1 0 1 1 0x10}
    alert_rule_test:
      - {eval_time: 1m, alertname: MusterNoLeader, exp_alerts: []}
      - {eval_time: 2m30s, alertname: MusterNoLeader, exp_alerts: []}
      - eval_time: 4m
        alertname: MusterNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, instance: n1}
            exp_annotations:
              summary: The node n1 knows no leader, so it accepts no writes.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musternoleader

  - name: "MusterSeveralLeaders: fires for a second cluster, but not around an election"
    interval: 30s
    input_series:
      - {series: 'muster_cluster_is_leader{job="muster",instance="n1"}', values: 1 1 0 0 1x10}
      - {series: 'muster_cluster_is_leader{job="muster",instance="n2"}', values: 0 1x14}
    alert_rule_test:
      - {eval_time: 3m, alertname: MusterSeveralLeaders, exp_alerts: []}
      - eval_time: 5m
        alertname: MusterSeveralLeaders
        exp_alerts:
          - exp_labels: {severity: critical, job: muster}
            exp_annotations:
              summary: Several nodes lead, so they are separate clusters with different data.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterseveralleaders

  - name: "MusterMemberUnhealthy: it ignores a restart, and continues across an election"
    interval: 1m
    input_series:
      - {series: 'muster_cluster_member_healthy{job="muster",instance="n1",member="n3"}', values: 1 0 1 1 0 0 stale}
      - {series: 'muster_cluster_member_healthy{job="muster",instance="n2",member="n3"}', values: _x6 0x5}
    alert_rule_test:
      - {eval_time: 3m, alertname: MusterMemberUnhealthy, exp_alerts: []}
      - eval_time: 7m
        alertname: MusterMemberUnhealthy
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, member: n3}
            exp_annotations:
              summary: The member n3 does not work, so it does not count toward the majority.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#mustermemberunhealthy

  - name: "MusterPanicRecovered: it ends an hour after the last panic"
    interval: 1m
    input_series:
      - {series: 'muster_panics_recovered_total{job="muster",instance="n1"}', values: 0x5 1x70}
    alert_rule_test:
      - {eval_time: 4m, alertname: MusterPanicRecovered, exp_alerts: []}
      - eval_time: 10m
        alertname: MusterPanicRecovered
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, instance: n1}
            exp_annotations:
              summary: A bug has failed a request or a background task on n1.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterpanicrecovered
      - {eval_time: 70m, alertname: MusterPanicRecovered, exp_alerts: []}

  - name: "MusterLogLinesDropped: it ends ten minutes after the last dropped line"
    interval: 1m
    input_series:
      - {series: 'muster_log_lines_dropped_total{job="muster",instance="n1"}', values: 0 0 0 50x20}
    alert_rule_test:
      - {eval_time: 2m, alertname: MusterLogLinesDropped, exp_alerts: []}
      - eval_time: 4m
        alertname: MusterLogLinesDropped
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, instance: n1}
            exp_annotations:
              summary: The node n1 drops log lines, because their destination is blocked.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterloglinesdropped
      - {eval_time: 15m, alertname: MusterLogLinesDropped, exp_alerts: []}

  - name: "MusterNoFailureTolerance: it goes on under another leader"
    interval: 1m
    input_series:
      - {series: 'muster_cluster_failure_tolerance{job="muster",instance="n1"}', values: 1x4 0x4 stale}
      - {series: 'muster_cluster_failure_tolerance{job="muster",instance="n2"}', values: _x10 0x20}
    alert_rule_test:
      - {eval_time: 14m, alertname: MusterNoFailureTolerance, exp_alerts: []}
      - eval_time: 16m
        alertname: MusterNoFailureTolerance
        exp_alerts:
          - exp_labels: {severity: warning, job: muster}
            exp_annotations:
              summary: The cluster stops if one more node fails.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musternofailuretolerance

  - name: "MusterFrequentElections: a rolling restart has three, the fourth is an alert"
    interval: 1m
    input_series:
      - {series: 'muster_cluster_leader_changes_total{job="muster",instance="n1"}', values: 0x20 1 2 3 3 3 4x5}
    alert_rule_test:
      - {eval_time: 25m, alertname: MusterFrequentElections, exp_alerts: []}
      - eval_time: 27m
        alertname: MusterFrequentElections
        exp_alerts:
          - exp_labels: {severity: warning, job: muster}
            exp_annotations:
              summary: The cluster had more than 3 elections in 15 minutes.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterfrequentelections

  - name: "MusterRequestsFail: fires at 2%, but not at 0.5%"
    interval: 1m
    input_series:
      - {series: 'muster_http_requests_total{job="muster",instance="n1",group="hosts",class="2xx"}', values: 0+1000x40}
      - {series: 'muster_http_requests_total{job="muster",instance="n1",group="none",class="4xx"}', values: 0+500x40}
      - {series: 'muster_http_requests_total{job="muster",instance="n1",group="hosts",class="5xx"}', values: 0+7x20 170+30x19}
    alert_rule_test:
      - {eval_time: 20m, alertname: MusterRequestsFail, exp_alerts: []}
      - eval_time: 35m
        alertname: MusterRequestsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: muster}
            exp_annotations:
              summary: More than 1 % of the requests fail.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterrequestsfail

  - name: "MusterSlowDisk: one in ten is slow on n1, one in a thousand on n2"
    interval: 1m
    input_series:
      - {series: 'muster_raft_fsync_duration_seconds_bucket{job="muster",instance="n1",le="0.5"}', values: 0+900x20}
      - {series: 'muster_raft_fsync_duration_seconds_bucket{job="muster",instance="n1",le="1"}', values: 0+1000x20}
      - {series: 'muster_raft_fsync_duration_seconds_bucket{job="muster",instance="n1",le="+Inf"}', values: 0+1000x20}
      - {series: 'muster_raft_fsync_duration_seconds_bucket{job="muster",instance="n2",le="0.5"}', values: 0+999x20}
      - {series: 'muster_raft_fsync_duration_seconds_bucket{job="muster",instance="n2",le="1"}', values: 0+1000x20}
      - {series: 'muster_raft_fsync_duration_seconds_bucket{job="muster",instance="n2",le="+Inf"}', values: 0+1000x20}
    alert_rule_test:
      - {eval_time: 5m, alertname: MusterSlowDisk, exp_alerts: []}
      - eval_time: 15m
        alertname: MusterSlowDisk
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, instance: n1}
            exp_annotations:
              summary: The disk of n1 takes more than 0.5 s for some writes.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterslowdisk

  - name: "MusterDiskFillsUp: n1 has 20 hours left, n2 a week"
    interval: 5m
    input_series:
      - {series: 'muster_disk_free_bytes{job="muster",instance="n1"}', values: 24000000000-100000000x30}
      - {series: 'muster_disk_free_bytes{job="muster",instance="n2"}', values: 24000000000-12000000x30}
    alert_rule_test:
      - {eval_time: 30m, alertname: MusterDiskFillsUp, exp_alerts: []}
      - eval_time: 2h
        alertname: MusterDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, instance: n1}
            exp_annotations:
              summary: The disk of n1 will be full within a day.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterdiskfillsup

  - name: "MusterDiskFull: 3 % of a large disk are enough"
    interval: 1m
    input_series:
      - {series: 'muster_disk_free_bytes{job="muster",instance="n1"}', values: 900000000x4 400000000x5}
      - {series: 'muster_disk_size_bytes{job="muster",instance="n1"}', values: 10000000000x10}
      - {series: 'muster_disk_free_bytes{job="muster",instance="n2"}', values: 30000000000x10}
      - {series: 'muster_disk_size_bytes{job="muster",instance="n2"}', values: 1000000000000x10}
    alert_rule_test:
      - {eval_time: 4m, alertname: MusterDiskFull, exp_alerts: []}
      - eval_time: 7m
        alertname: MusterDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, instance: n1}
            exp_annotations:
              summary: The disk of n1 is nearly full, and the node will stop.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterdiskfull

  - name: "MusterBusDown: the broker stops and starts again"
    interval: 1m
    input_series:
      - {series: 'muster_bus_up{job="muster",instance="n1"}', values: 1 1 0 0 0 1 1}
    alert_rule_test:
      - {eval_time: 2m, alertname: MusterBusDown, exp_alerts: []}
      - eval_time: 4m
        alertname: MusterBusDown
        exp_alerts:
          - exp_labels: {severity: critical, job: muster}
            exp_annotations:
              summary: The leader cannot reach agents, since the broker does not work.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterbusdown
      - {eval_time: 6m, alertname: MusterBusDown, exp_alerts: []}

  - name: "MusterChangeOverdue: a change is due for ever longer"
    interval: 1m
    input_series:
      - {series: 'muster_change_oldest_due_seconds{job="muster",instance="n1"}', values: 0+60x10}
    alert_rule_test:
      - {eval_time: 5m, alertname: MusterChangeOverdue, exp_alerts: []}
      - eval_time: 8m
        alertname: MusterChangeOverdue
        exp_alerts:
          - exp_labels: {severity: warning, job: muster}
            exp_annotations:
              summary: A connected agent has not begun a change for more than 5 minutes.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterchangeoverdue

  - name: "MusterAgentsGone: fires for a fifth, even under a new leader, but not for a tenth"
    interval: 1m
    input_series:
      - {series: 'muster_agents{job="muster",instance="n1",state="online"}', values: 100x9 90x9 stale}
      - {series: 'muster_agents{job="muster",instance="n1",state="offline"}', values: 50x9 60x9 stale}
      - {series: 'muster_agents{job="muster",instance="n2",state="online"}', values: _x20 80x10}
      - {series: 'muster_agents{job="muster",instance="n2",state="offline"}', values: _x20 70x10}
    alert_rule_test:
      - {eval_time: 19m, alertname: MusterAgentsGone, exp_alerts: []}
      - eval_time: 27m
        alertname: MusterAgentsGone
        exp_alerts:
          - exp_labels: {severity: critical, job: muster}
            exp_annotations:
              summary: A fifth of the agents, or more, have disconnected.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musteragentsgone

  - name: "MusterAgentsGone: a cluster without agents"
    interval: 1m
    input_series:
      - {series: 'muster_agents{job="muster",instance="n1",state="online"}', values: 0x10}
      - {series: 'muster_agents{job="muster",instance="n1",state="offline"}', values: 0x10}
    alert_rule_test:
      - {eval_time: 10m, alertname: MusterAgentsGone, exp_alerts: []}

  - name: "MusterBackupFails: does not fire if a retry succeeds"
    interval: 1m
    input_series:
      - {series: 'muster_backup_failing{job="muster",instance="n1",target="s3"}', values: 0 1 0 0 1x10}
    alert_rule_test:
      - {eval_time: 6m, alertname: MusterBackupFails, exp_alerts: []}
      - eval_time: 10m
        alertname: MusterBackupFails
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, instance: n1, target: s3}
            exp_annotations:
              summary: The s3 backup fails, as n1 reports.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterbackupfails

  - name: "MusterBackupTooOld: the last one gets old"
    interval: 5m
    input_series:
      - {series: 'muster_backup_last_success_timestamp_seconds{job="muster",instance="n1",target="local"}', values: 600x60}
      - {series: 'muster_backup_interval_seconds{job="muster",instance="n1",target="local"}', values: 3600x60}
      - {series: 'process_start_time_seconds{job="muster",instance="n1"}', values: 1x60}
    alert_rule_test:
      - {eval_time: 3h10m, alertname: MusterBackupTooOld, exp_alerts: []}
      - eval_time: 3h30m
        alertname: MusterBackupTooOld
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, instance: n1, target: local}
            exp_annotations:
              summary: No local backup has succeeded for 3 intervals, as n1 reports.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterbackuptooold

  - name: "MusterBackupTooOld: there never was one"
    interval: 5m
    input_series:
      - {series: 'muster_backup_last_success_timestamp_seconds{job="muster",instance="n1",target="s3"}', values: 0x60}
      - {series: 'muster_backup_interval_seconds{job="muster",instance="n1",target="s3"}', values: 3600x60}
      - {series: 'process_start_time_seconds{job="muster",instance="n1"}', values: 3600x60}
    alert_rule_test:
      - {eval_time: 3h30m, alertname: MusterBackupTooOld, exp_alerts: []}
      - eval_time: 4h30m
        alertname: MusterBackupTooOld
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, instance: n1, target: s3}
            exp_annotations:
              summary: No s3 backup has succeeded for 3 intervals, as n1 reports.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterbackuptooold

  - name: "MusterAuditExportFails: uploads fail for a while, and later no batch is sent"
    interval: 5m
    input_series:
      - {series: 'muster_audit_export_failing{job="muster",instance="n1"}', values: 0x2 1x3 0x30}
      - {series: 'muster_audit_export_last_success_timestamp_seconds{job="muster",instance="n1"}', values: 60x37}
    alert_rule_test:
      - eval_time: 25m
        alertname: MusterAuditExportFails
        exp_alerts:
          - exp_labels: {severity: warning, job: muster}
            exp_annotations:
              summary: Audit records are not being exported.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterauditexportfails
      - {eval_time: 1h, alertname: MusterAuditExportFails, exp_alerts: []}
      - eval_time: 2h30m
        alertname: MusterAuditExportFails
        exp_alerts:
          - exp_labels: {severity: warning, job: muster}
            exp_annotations:
              summary: Audit records are not being exported.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterauditexportfails

  - name: "MusterAuditRecordsLost: a loss after an hour"
    interval: 5m
    input_series:
      - {series: 'muster_audit_export_last_loss_timestamp_seconds{job="muster",instance="n1"}', values: 0x11 3600x12}
    alert_rule_test:
      - {eval_time: 30m, alertname: MusterAuditRecordsLost, exp_alerts: []}
      - eval_time: 90m
        alertname: MusterAuditRecordsLost
        exp_alerts:
          - exp_labels: {severity: critical, job: muster}
            exp_annotations:
              summary: Audit records were dropped before they could be exported.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterauditrecordslost

  - name: "MusterKeyNotExported: fires after an hour without an export, even under a new leader"
    interval: 5m
    input_series:
      - {series: 'muster_key_export_due{job="muster",instance="n1"}', values: 1x5 0 1x5 stale}
      - {series: 'muster_key_export_due{job="muster",instance="n2"}', values: _x13 1x10}
    alert_rule_test:
      - {eval_time: 65m, alertname: MusterKeyNotExported, exp_alerts: []}
      - eval_time: 100m
        alertname: MusterKeyNotExported
        exp_alerts:
          - exp_labels: {severity: warning, job: muster}
            exp_annotations:
              summary: Backups need a cluster key that was not exported.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterkeynotexported

  - name: "MusterCertificateExpires: 14 days and an hour are left at first"
    interval: 5m
    input_series:
      - {series: 'muster_certificate_expiry_timestamp_seconds{job="muster",instance="n1",kind="api"}', values: 1213200x30}
      - {series: 'muster_certificate_expiry_timestamp_seconds{job="muster",instance="n1",kind="node"}', values: 31536000x30}
    alert_rule_test:
      - {eval_time: 1h, alertname: MusterCertificateExpires, exp_alerts: []}
      - eval_time: 1h30m
        alertname: MusterCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, instance: n1, kind: api}
            exp_annotations:
              summary: The api certificate that n1 reports expires within 14 days.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#mustercertificateexpires

  - name: "MusterMixedVersions: an upgrade stops halfway"
    interval: 5m
    input_series:
      - {series: 'muster_build_info{job="muster",instance="n1",version="1.0.0"}', values: 1x40}
      - {series: 'muster_build_info{job="muster",instance="n2",version="1.0.0"}', values: 1x17 stale}
      - {series: 'muster_build_info{job="muster",instance="n2",version="1.1.0"}', values: _x18 1x22}
    alert_rule_test:
      - {eval_time: 1h20m, alertname: MusterMixedVersions, exp_alerts: []}
      - {eval_time: 2h20m, alertname: MusterMixedVersions, exp_alerts: []}
      - eval_time: 2h40m
        alertname: MusterMixedVersions
        exp_alerts:
          - exp_labels: {severity: warning, job: muster}
            exp_annotations:
              summary: The nodes have had different versions for an hour.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#mustermixedversions
