# Managed by Muster.
CALENDAR=${restic_calendar?shell_quote}
OVERDUE_HOURS=${restic_overdue_hours}
KEEP=(--keep-daily ${restic_keep_daily} --keep-weekly ${restic_keep_weekly} --keep-monthly ${restic_keep_monthly})
<#list restic_jobs as job>
  <#if (job.paths??) == (job.command??)>
    <#stop "restic_jobs: each job needs either paths or a command">
  <#elseif restic_jobs?filter(other -> other.name == job.name)?size gt 1>
    <#stop "restic_jobs: two jobs have the same name: rename one">
  </#if>

JOBS+=(${job.name})
PATHS[${job.name}]=${(job.paths![])?join("\n")?shell_quote}
EXCLUDES[${job.name}]=${(job.exclude![])?join("\n")?shell_quote}
COMMANDS[${job.name}]=${(job.command!"")?shell_quote}
USERS[${job.name}]=${job.user!"root"}
</#list>
