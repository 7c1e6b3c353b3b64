description: Backs up directories and database dumps on a schedule, over SFTP or to S3
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}

warnings:
  - when: "${restic_keep_daily lt 7 || restic_keep_weekly lt 4 || restic_keep_monthly lt 6}"
    text: restic keeps fewer snapshots than by default, and the next backup permanently deletes the others

parameters:
  - key: restic_jobs
    description: what to back up; each job has either `paths` or a `command`
    value: []
    schema:
      type: array
      items:
        type: object
        required: [name]
        additionalProperties: false
        dependentRequired: {exclude: [paths], user: [command]}
        properties:
          name: {type: string, pattern: '^\w[\w.-]{0,99}$', description: the tag of its snapshots}
          paths:
            type: array
            minItems: 1
            items: {type: string, pattern: '^/[^\x00-\x1f]*$'}
            description: files and directories, which must exist; symbolic links are not followed
          exclude:
            type: array
            items: {type: string, pattern: '^[^\x00-\x1f]+$'}
            description: patterns to skip, such as `*.tmp`
          command: {type: string, minLength: 1, description: Bash script whose output is stored as the file `/NAME`}
          user: {type: string, pattern: '^\w[\w.-]*$', default: root, description: who runs the command}
  # A secret that the application generated would be deleted with its host, just when it is needed.
  - key: restic_password
    description: password that encrypts the repository; set it on a role, an environment or the organization
    value: ""
    schema: {type: string, secret: true}
  - key: restic_server
    description: host list with the one host that has `restic-server`, and with its public key
    schema:
      type: array
      items:
        type: object
        required: [address, publicKey]
        properties:
          address: {type: string, pattern: '^[\w:][\w.:-]*$', description: its address}
          publicKey: {type: string, pattern: '^[^\x00-\x1f]+$', description: its SSH host key}
  - key: restic_storage
    description: where the repositories are without `restic_server`, as `s3:https://HOST/BUCKET` or `sftp:USER@HOST:DIRECTORY`
    value: ""
    schema: {type: string, pattern: '^(s3:[\w.:/\[\]-]+|sftp:\w[\w.-]*@\w[\w.-]*:[\w./-]+)?$'}
  - key: restic_environment
    description: variables for restic, such as `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`
    value: {}
    schema:
      type: object
      propertyNames: {pattern: '^[A-Z][A-Z0-9_]*$', not: {pattern: '^RESTIC_(PASSWORD|REPOSITORY)'}}
      additionalProperties: {type: string, secret: true}
  - key: restic_port
    description: port of the SFTP server
    value: "${(restic_storage == '')?then(restic_server_port!2223, 22)}"
    schema: {type: integer, minimum: 1, maximum: 65535}
  - key: restic_host_keys
    description: public keys of the SFTP server in `restic_storage`, such as `ssh-ed25519 AAAA…`
    value: []
    schema: {type: array, items: {type: string, pattern: '^(ssh|ecdsa)-[\w-]+ AAAA[^\x00-\x1f]+$'}}
  - key: restic_key
    description: the host's private SSH key
    generate: ssh
    schema: {type: string, secret: true}
  - key: restic_calendar
    description: when backups are due, as in systemd.time(7)
    value: "02:00"
    schema: {type: string, pattern: '^[\w*][\w *:,./~+-]*$'}
  - key: restic_overdue_hours
    description: hours after which a backup that is due must have finished
    value: 6
    schema: {type: integer, minimum: 1}
  - key: restic_keep_daily
    description: number of daily snapshots to keep for each job, in addition to all snapshots of its last two days
    value: 7
    schema: &count {type: integer, minimum: 0}
  - key: restic_keep_weekly
    description: number of weekly snapshots to keep
    value: 4
    schema: *count
  - key: restic_keep_monthly
    description: number of monthly snapshots to keep
    value: 6
    schema: *count

packages:
  - {name: restic, recommends: false}
  - {name: openssh-client, recommends: false}
  - ca-certificates

files:
  - {name: script, path: /usr/local/sbin/muster-restic, mode: 755, verbatim: true, source: scripts/muster-restic.sh}
  - name: ssh
    path: /etc/muster-restic/ssh_config
    validate: [sh, -c, {source: scripts/validate-ssh.sh}, sh, "%s"]
    source: templates/ssh_config.ftl
  - name: host-keys
    path: /etc/muster-restic/known_hosts
    content: |
      <#list (restic_server![])?map(server -> server.publicKey) + restic_host_keys as key>
      storage ${key}
      </#list>
  # This file comes before the key, because the server learns a new key only after the change has succeeded.
  - name: repository
    path: /etc/muster-restic/repository.conf
    mode: 600
    validate: [/usr/local/sbin/muster-restic, validate-repository, "%s"]
    source: templates/repository.conf.ftl
  - name: key
    path: /etc/muster-restic/key
    mode: 600
    content: |
      ${restic_key}
  - name: jobs
    path: /etc/muster-restic/jobs.conf
    mode: 600
    validate: [/usr/local/sbin/muster-restic, validate-jobs, "%s"]
    source: templates/jobs.conf.ftl

timers:
  # The script knows which jobs are due, so one timer serves for scheduled, missed, new and failed backups.
  - {name: restic, calendar: "*:0/5", command: [/usr/local/sbin/muster-restic, run-due]}

commands:
  - name: backups
    place: after-services
    # Otherwise, an outage of the storage would fail every deployment to this host.
    drift: report-only
    interval: 30
    timeout: 21600
    readOnly: true
    check: /usr/local/sbin/muster-restic status
    run: /usr/local/sbin/muster-restic run
