# Example alerts for the members of an organization. Each has a runbook in docs/reference/runbooks.md, and a test in organization-alerts_test.yml.
groups:
  - name: muster-organization
    rules:
      - alert: MusterHostsOffline
        expr: muster_hosts{status="offline"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Hosts in {{ $labels.environment }} are offline.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterhostsoffline

      - alert: MusterHostsDrifted
        expr: muster_hosts{status="drifted"} > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Hosts in {{ $labels.environment }} have drifted.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterhostsdrifted

      - alert: MusterHostsFailed
        expr: muster_hosts{status="failed"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Changes have failed on hosts in {{ $labels.environment }}.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterhostsfailed

      - alert: MusterRolloutStopped
        expr: muster_rollouts{state="stopped"} > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A rollout has stopped because hosts failed.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterrolloutstopped

      - alert: MusterQuotaNearlyUsed
        expr: muster_quota_used / (muster_quota_limit > 0) >= 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The organization uses 90 % or more of its quota for {{ $labels.resource }}.
          runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterquotanearlyused
