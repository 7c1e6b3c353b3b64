defaults:
  backends: []
  stats_password: none
files:
  - path: /etc/balancer/${item.name}.conf
    each: ${backends}
    mode: "600"
    content: ${item.name} ${stats_password}
