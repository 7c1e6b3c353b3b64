<#assign hasStorage = restic_server?? || restic_storage != "">
<#if restic_server?? && restic_storage != "">
  <#stop "set either restic_server or restic_storage, not both">
<#elseif restic_jobs?has_content && !hasStorage>
  <#stop "restic_jobs have nowhere to go: set restic_server or restic_storage">
<#elseif hasStorage && restic_password == "">
  <#stop "set restic_password where it outlives the host, such as restic_password: !generate 32 in the site's settings">
<#elseif restic_storage?starts_with("sftp:") && !restic_host_keys?has_content>
  <#stop "set restic_host_keys to the public keys of the SFTP server, which ssh-keyscan prints">
</#if>
<#-- restic-server derives the same name and user. -->
<#assign name = _host.name?url("UTF-8") + "@" + _host.environment?url("UTF-8")>
# Managed by Muster.
<#list restic_environment as variable, value>
export ${variable}=${value?shell_quote}
</#list>
export RESTIC_PASSWORD=${restic_password?shell_quote}
<#if restic_server??>
export RESTIC_REPOSITORY=sftp:restic-${name?sha256[0..23]}@restic-server:/repository
<#elseif hasStorage>
export RESTIC_REPOSITORY=${(restic_storage?remove_ending("/") + "/" + name)?shell_quote}
<#else>
export RESTIC_REPOSITORY=
</#if>
