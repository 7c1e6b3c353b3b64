<#function target host port>
  <#local address = host?is_hash?then(host.address, host)>
  <#return address?contains(":")?then("[" + address + "]", address) + ":" + port?c>
</#function>
<#function labelsOf host>
  <#return host?is_hash?then({"host": host.name!"", "environment": host.environment!""}, {})>
</#function>
<#function scrapeConfig job>
  <#local groups = job.hosts?flatten?map(host -> {
    "targets": [target(host, job.port)],
    "labels": labelsOf(host) + (job.labels!{})
  })>
  <#return {"job_name": job.name, "static_configs": groups} + (job.options!{})>
</#function>
<#assign itself = {"name": "prometheus", "hosts": [prometheus_address], "port": prometheus_port}>
<#assign alertmanagers = prometheus_alertmanagers?flatten?map(host -> target(host, prometheus_alertmanager_port))>
# Managed by Muster.
${{
  "global": {"scrape_interval": prometheus_interval?c + "s", "evaluation_interval": prometheus_interval?c + "s"},
  "rule_files": ["/etc/prometheus/muster-alerts.yml"],
  "alerting": {"alertmanagers": [{"static_configs": [{"targets": alertmanagers}]}]},
  "scrape_configs": ([itself] + prometheus_jobs)?map(job -> scrapeConfig(job))
}?merge(prometheus_options)?to_yaml}
