# Managed by Muster. The first value of a keyword counts.
<#-- An empty list must match nobody, whereas omitting it would match everyone. -->
<#function addresses hosts>
<#return hosts?flatten?map(host -> host?is_hash?then(host.address, host))?join(',', '!*')>
</#function>
<#function users entries>
<#return entries?map(entry -> entry?is_hash?then(entry.user + '@' + addresses(entry.hosts), entry))?join(' ')>
</#function>
<#macro option keyword value><#if value?is_boolean>${keyword} ${value?then('yes', 'no')}
<#elseif value?has_content>${keyword} ${value}
</#if></#macro>
<#list ssh_hardening_options as keyword, value><@option keyword value/></#list>
<#list ssh_hardening_ports as port><@option 'Port' port/></#list>
<#list ssh_hardening_listen_addresses as address><@option 'ListenAddress' address/></#list>
<@option 'PermitRootLogin' ssh_hardening_permit_root_login/>
<@option 'PasswordAuthentication' ssh_hardening_password_authentication/>
<@option 'AllowUsers' users(ssh_hardening_allow_users)/>
<@option 'AllowGroups' ssh_hardening_allow_groups?join(' ')/>
<@option 'DenyUsers' users(ssh_hardening_deny_users)/>
<@option 'DenyGroups' ssh_hardening_deny_groups?join(' ')/>
<@option 'MaxAuthTries' ssh_hardening_max_auth_tries/>
<@option 'LoginGraceTime' ssh_hardening_login_grace_time/>
<@option 'ClientAliveInterval' ssh_hardening_client_alive_interval/>
<@option 'AllowTcpForwarding' ssh_hardening_tcp_forwarding/>
<@option 'AllowStreamLocalForwarding' ssh_hardening_tcp_forwarding/>
<@option 'AllowAgentForwarding' ssh_hardening_agent_forwarding/>
<@option 'X11Forwarding' ssh_hardening_x11_forwarding/>
<@option 'Ciphers' ssh_hardening_ciphers?join(',')/>
<@option 'KexAlgorithms' ssh_hardening_kex_algorithms?join(',')/>
<@option 'MACs' ssh_hardening_macs?join(',')/>
<@option 'Banner' ssh_hardening_banner?has_content?then('/etc/ssh/banner', '')/>
KbdInteractiveAuthentication no
PermitEmptyPasswords no
HostbasedAuthentication no
PermitUserEnvironment no
PermitTunnel no
GatewayPorts no
StrictModes yes
LogLevel VERBOSE
<#list ssh_hardening_matches as match>
Match ${match.criteria}<#if match.hosts??> Address ${addresses(match.hosts)}</#if>
<#list match.options as keyword, value><@option keyword value/></#list>
</#list>
