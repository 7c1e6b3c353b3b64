--web.listen-address=${node_exporter_address?contains(':')?then('[' + node_exporter_address + ']', node_exporter_address)}:${node_exporter_port}
--${node_exporter_system.web_flag}=/etc/prometheus/node-exporter.yml
--collector.textfile.directory=${node_exporter_textfile_directory}
<#list node_exporter_collectors as name>
--collector.${name}
</#list>
<#list node_exporter_disabled_collectors as name>
--no-collector.${name}
</#list>
<#list node_exporter_flags as name, value>
<#if value?is_boolean>--${value?then('', 'no-')}${name}<#else>--${name}=${value}</#if>
</#list>
