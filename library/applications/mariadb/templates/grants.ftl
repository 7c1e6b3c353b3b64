`muster`
<#list item.grants!{} as on, privileges><#list privileges as privilege>
${privilege} ON <#if on == '*'>*.*<#elseif on?contains('.')>`${on?replace('.', '`.`')}`<#else>`${on?replace('_', '\\_')}`.*</#if>
</#list></#list>
