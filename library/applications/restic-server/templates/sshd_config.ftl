# Managed by Muster.
Port ${restic_server_port}
HostKey /etc/restic-server/key
PidFile none

AllowGroups restic-clients
AuthenticationMethods publickey
AuthorizedKeysFile /etc/restic-server/clients/%u
# Without PAM, sshd refuses accounts that have no password.
UsePAM yes
# All clients may start their backups in the same second.
MaxStartups 500
LoginGraceTime 30
ClientAliveInterval 60

ChrootDirectory %h
Subsystem sftp internal-sftp
ForceCommand internal-sftp -P symlink,hardlink
DisableForwarding yes
PermitTTY no
