<#assign insecure = docker_insecure_registries?flatten?map(host ->
  host?is_hash?then(host.address + host.address?contains(':')?then('/128', '/32'), host))>
<#assign configured = {
  'data-root': docker_data_root, 'live-restore': docker_live_restore, 'log-driver': docker_log_driver, 'log-opts': docker_log_options,
  'ip': docker_publish_address, 'bip': docker_bridge_address, 'default-address-pools': docker_address_pools,
  'registry-mirrors': docker_registry_mirrors, 'insecure-registries': insecure
} + docker_options>
{
<#list configured?keys?filter(key -> configured[key]?has_content) as key>
  ${key?to_json}: ${configured[key]?to_json}<#sep>,</#sep>
</#list>
}
