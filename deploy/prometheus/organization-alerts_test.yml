# Run with: promtool test rules organization-alerts_test.yml
rule_files:
  - organization-alerts.yml

tests:
  - name: "MusterHostsOffline: only the environment with such hosts"
    interval: 1m
    input_series:
      - {series: 'muster_hosts{job="muster-acme",instance="muster.example.com",environment="Prod",status="offline"}', values: 0 0 2x70}
      - {series: 'muster_hosts{job="muster-acme",instance="muster.example.com",environment="Dev",status="offline"}', values: 0x72}
      - {series: 'muster_hosts{job="muster-acme",instance="muster.example.com",environment="Dev",status="in-sync"}', values: 9x72}
    alert_rule_test:
      - {eval_time: 3m, alertname: MusterHostsOffline, exp_alerts: []}
      - eval_time: 65m
        alertname: MusterHostsOffline
        exp_alerts:
          - exp_labels: {severity: warning, job: muster-acme, instance: muster.example.com, environment: Prod, status: offline}
            exp_annotations:
              summary: Hosts in Prod are offline.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterhostsoffline

  - name: "MusterHostsDrifted: only the environment with such hosts"
    interval: 1m
    input_series:
      - {series: 'muster_hosts{job="muster-acme",instance="muster.example.com",environment="Prod",status="drifted"}', values: 0 0 2x70}
      - {series: 'muster_hosts{job="muster-acme",instance="muster.example.com",environment="Dev",status="drifted"}', values: 0x72}
      - {series: 'muster_hosts{job="muster-acme",instance="muster.example.com",environment="Dev",status="in-sync"}', values: 9x72}
    alert_rule_test:
      - {eval_time: 3m, alertname: MusterHostsDrifted, exp_alerts: []}
      - eval_time: 65m
        alertname: MusterHostsDrifted
        exp_alerts:
          - exp_labels: {severity: warning, job: muster-acme, instance: muster.example.com, environment: Prod, status: drifted}
            exp_annotations:
              summary: Hosts in Prod have drifted.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterhostsdrifted

  - name: "MusterHostsFailed: only the environment with such hosts"
    interval: 1m
    input_series:
      - {series: 'muster_hosts{job="muster-acme",instance="muster.example.com",environment="Prod",status="failed"}', values: 0 0 2x70}
      - {series: 'muster_hosts{job="muster-acme",instance="muster.example.com",environment="Dev",status="failed"}', values: 0x72}
      - {series: 'muster_hosts{job="muster-acme",instance="muster.example.com",environment="Dev",status="in-sync"}', values: 9x72}
    alert_rule_test:
      - {eval_time: 3m, alertname: MusterHostsFailed, exp_alerts: []}
      - eval_time: 65m
        alertname: MusterHostsFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: muster-acme, instance: muster.example.com, environment: Prod, status: failed}
            exp_annotations:
              summary: Changes have failed on hosts in Prod.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterhostsfailed

  - name: "MusterRolloutStopped: does not fire for a paused rollout"
    interval: 1m
    input_series:
      - {series: 'muster_rollouts{job="muster-acme",instance="muster.example.com",state="paused"}', values: 1x10}
      - {series: 'muster_rollouts{job="muster-acme",instance="muster.example.com",state="stopped"}', values: 0x4 1x5}
    alert_rule_test:
      - {eval_time: 4m, alertname: MusterRolloutStopped, exp_alerts: []}
      - eval_time: 8m
        alertname: MusterRolloutStopped
        exp_alerts:
          - exp_labels: {severity: warning, job: muster-acme, instance: muster.example.com, state: stopped}
            exp_annotations:
              summary: A rollout has stopped because hosts failed.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterrolloutstopped

  - name: "MusterQuotaNearlyUsed: fires at 90%, but not at 89%"
    interval: 1m
    input_series:
      - {series: 'muster_quota_used{job="muster-acme",instance="muster.example.com",resource="hosts"}', values: 89x19 90x20}
      - {series: 'muster_quota_limit{job="muster-acme",instance="muster.example.com",resource="hosts"}', values: 100x40}
    alert_rule_test:
      - {eval_time: 19m, alertname: MusterQuotaNearlyUsed, exp_alerts: []}
      - eval_time: 36m
        alertname: MusterQuotaNearlyUsed
        exp_alerts:
          - exp_labels: {severity: warning, job: muster-acme, instance: muster.example.com, resource: hosts}
            exp_annotations:
              summary: The organization uses 90 % or more of its quota for hosts.
              runbook_url: https://github.com/muster-hq/muster/blob/main/docs/reference/runbooks.md#musterquotanearlyused
