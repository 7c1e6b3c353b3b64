<#if haproxy_stats_port != 0>
timeout 10 bash -ec 'exec 3<>"$0"; env printf "HEAD /stats HTTP/1.0\r\n\r\n" >&3; grep -q ^HTTP/ <&3' \
  /dev/tcp/${haproxy_stats_address}/${haproxy_stats_port?c} || { echo 'HAProxy does not serve its statistics'; exit 1; }
<#else>
grep -qsE ":($(printf '%04X|%04X' ${haproxy_port?c} ${haproxy_tls_port?c})) [0:]+ 0A " /proc/net/tcp /proc/net/tcp6 ||
  { echo 'HAProxy does not listen on its port'; exit 1; }
</#if>
