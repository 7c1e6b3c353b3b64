# Managed by Muster.
<#if postgresql_certificate != "">
ssl = on
ssl_cert_file = '/etc/postgresql/${postgresql_version}/main/certificate.pem'
ssl_key_file = '/etc/postgresql/${postgresql_version}/main/certificate.pem'
</#if>
<#list postgresql_options as name, value>
${name} = '<#if value?is_string>${value?replace("\\", "\\\\")?replace("'", "''")}<#else>${value?c}</#if>'
</#list>
