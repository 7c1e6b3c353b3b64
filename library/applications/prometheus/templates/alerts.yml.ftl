<#assign rules = prometheus_alerts?map(alert -> {
  "alert": alert.name,
  "expr": alert.expr,
  "for": alert["for"]!"0s",
  "labels": alert.labels!{},
  "annotations": alert.annotations!{}
})>
# Managed by Muster.
${{"groups": [{"name": "muster", "rules": rules}]}?to_yaml}
