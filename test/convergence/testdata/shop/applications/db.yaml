parameters:
  - key: disk_key
    generate: 32
defaults:
  db_password: none
  backup_key: none
packages:
  - db-server
services:
  - db
directories:
  - path: /var/lib/db
    mode: "700"
files:
  - path: /etc/db/secrets
    mode: "600"
    content: |
      password ${db_password}
      backup ${backup_key}
      disk ${disk_key}
