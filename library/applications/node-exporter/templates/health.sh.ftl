timeout 10 bash -ec 'exec 3<>"$0"; env printf "GET / HTTP/1.0\r\n\r\n" >&3; grep -q ^HTTP/ <&3' \
  /dev/tcp/${(node_exporter_address == '')?then('127.0.0.1', node_exporter_address)}/${node_exporter_port?c} ||
  { echo 'the exporter does not answer'; exit 1; }
