# Managed by Muster.
<#list restic_server![] as server>
Host restic-server
  HostName ${server.address}
</#list>
Host *
  Port ${restic_port}
  BatchMode yes
  ConnectTimeout 20
  ServerAliveInterval 60
  IdentityFile /etc/muster-restic/key
  IdentitiesOnly yes
  HostKeyAlias storage
  UserKnownHostsFile /etc/muster-restic/known_hosts
  StrictHostKeyChecking yes
  UpdateHostKeys no
