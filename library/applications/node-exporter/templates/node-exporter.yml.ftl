# Managed by Muster.
<#if node_exporter_certificate != ''>
tls_server_config: {cert_file: node-exporter.pem, key_file: node-exporter.pem}
</#if>
basic_auth_users: {<#list node_exporter_users as name, hash>"${name?json_string}": "${hash?json_string}"<#sep>, </#list>}
