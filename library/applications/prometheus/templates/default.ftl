<#assign host = prometheus_address?contains(":")?then("[" + prometheus_address + "]", prometheus_address)>
# Managed by Muster.
ARGS="--web.listen-address=${host}:${prometheus_port} --storage.tsdb.retention.time=${prometheus_retention_days}d"
