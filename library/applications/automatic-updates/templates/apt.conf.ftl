// Managed by Muster.
APT::Periodic::Enable "1";
// The timers decide when.
APT::Periodic::Update-Package-Lists "always";
APT::Periodic::Unattended-Upgrade "always";
APT::Periodic::AutocleanInterval "${automatic_updates_clean_days}";
#clear Unattended-Upgrade::Allowed-Origins;
#clear Unattended-Upgrade::Origins-Pattern;
Unattended-Upgrade::Origins-Pattern {
<#assign system = automatic_updates_system>
<#list [system.security] + (system.always![]) + (automatic_updates_scope == 'security')?then([], system.stable![])
  + automatic_updates_origins + (automatic_updates_scope == 'all')?then(['origin=*'], []) as pattern>
  "${pattern}";
</#list>
};
Unattended-Upgrade::Package-Blacklist {
<#list automatic_updates_excluded as pattern>
  "${pattern}";
</#list>
};
Unattended-Upgrade::Automatic-Reboot "${automatic_updates_reboot?c}";
Unattended-Upgrade::Automatic-Reboot-Time "${automatic_updates_reboot_time}";
Unattended-Upgrade::Automatic-Reboot-WithUsers "${automatic_updates_reboot_with_users?c}";
Unattended-Upgrade::Mail "${automatic_updates_mail}";
Unattended-Upgrade::MailReport "${automatic_updates_mail_report}";
Unattended-Upgrade::Remove-Unused-Dependencies "${automatic_updates_remove_unused?c}";
Unattended-Upgrade::Remove-Unused-Kernel-Packages "${automatic_updates_remove_old_kernels?c}";
