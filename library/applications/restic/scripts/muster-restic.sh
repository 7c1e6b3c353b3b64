#!/bin/bash
# Managed by Muster. Runs this host's backup jobs, and restic with this host's repository.
set -u -o pipefail
export LC_ALL=C.UTF-8 RESTIC_CACHE_DIR=/var/cache/muster-restic
config=/etc/muster-restic
records=/var/lib/muster-restic

# jobs.conf fills these.
declare -a JOBS=() KEEP=()
declare -A PATHS EXCLUDES COMMANDS USERS

usage() {
  cat <<'END'
Usage: muster-restic COMMAND

  run      Run all jobs now.
  status   List the jobs that have failed or are overdue.
  adopt    Let this machine write to and prune the repository, or create it again if it is lost.

Other commands, such as snapshots, restore and dump, go to restic.
END
}

die() {
  echo "$*" >&2
  exit 1
}

load() {
  # shellcheck source=/dev/null
  . "$1" || exit
}

# Reads a repository.conf. The directory $state then has these records about that repository:
#
#   id            its ID, once this machine has created or adopted it
#   error         why it could not be used
#   JOB.success   an empty file from the time at which the job last succeeded
#   JOB.error     why the job's last run failed
#   JOB.digest    identifies the job's settings in its last run
load_repository() {
  load "$1"
  state=$records/$(sha256sum <<<"$RESTIC_REPOSITORY" | cut -c-16)
  restic=(restic)
  if [[ $RESTIC_REPOSITORY =~ ^sftp:([^:]+): ]]; then
    restic+=(-o "sftp.command=ssh -F $config/ssh_config ${BASH_REMATCH[1]} -s sftp")
  fi
}

# Waits for other runs, and keeps them out until the script exits.
lock() {
  install -d -m 700 "$records" "$state" || exit
  exec 9<"$records"
  flock 9 || exit
}

# restic would retry for a quarter of an hour if the storage doesn't respond.
restic_briefly() {
  timeout --verbose 60 "${restic[@]}" "$@" </dev/null
}

repository_id() {
  restic_briefly --no-lock cat config | grep -oE '[0-9a-f]{64}'
}

# Creates the repository unless it can be opened. restic never initializes a repository that exists.
create_if_missing() {
  local reason
  reason=$(repository_id 2>&1) || restic_briefly init >/dev/null || die "$reason"
}

# Exits unless this machine may write to the repository. A new machine's backups would be empty, and would push its
# predecessor's snapshots out of the retention.
claim_repository() {
  local id snapshots
  [ -n "$RESTIC_REPOSITORY" ] || die 'this host has no repository: set restic_server or restic_storage'
  if [[ $RESTIC_REPOSITORY == *@restic-server:* ]] && ! grep -q HostName "$config/ssh_config"; then
    die 'the host list restic_server is empty: check its selector'
  fi

  # Silently starting over would hide that all backups are gone.
  [ -s "$state/id" ] || create_if_missing
  id=$(repository_id) || die 'cannot open the repository. If it is permanently lost, run muster-restic adopt'
  if grep -qsx "$id" "$state/id"; then return; fi

  snapshots=$(restic_briefly --no-lock --quiet list snapshots) || exit
  [ -z "$snapshots" ] ||
    die "the repository has another machine's backups: restore what you need, and then run muster-restic adopt"
  echo "$id" >"$state/id"
}

back_up_paths() {
  local paths path
  mapfile -t paths <<<"${PATHS[$1]}"

  # On another machine, restoring our own files would adopt the repository, and replace that machine's key.
  "${restic[@]}" backup --quiet --tag "$1" --exclude "$records" --exclude "$config" \
    --exclude-file <(printf '%s\n' "${EXCLUDES[$1]}") "${paths[@]}" || return

  # restic succeeds in both cases, although it has saved no data.
  for path in "${paths[@]}"; do
    [ -e "$path" ] || die "$path does not exist"
    [ ! -L "${path%/}" ] || die "$path is a symbolic link: list its target instead"
  done
}

forget_incomplete() {
  local snapshots
  snapshots=$("${restic[@]}" snapshots --json --tag .incomplete) || return
  { grep -oP '"id":"\K\w+' <<<"$snapshots" || true; } | xargs -r "${restic[@]}" forget --quiet
}

# The command sees none of restic's credentials, and its own text stays out of the process list.
run_command() {
  # shellcheck disable=SC2016 # the inner shell expands it
  env -i -C / PATH="$PATH" LANG=C.UTF-8 runuser -u "${USERS[$1]}" -- bash -e -o pipefail -c 'eval "$(cat)"' \
    <<<"${COMMANDS[$1]}" 9<&- || die "the command exited with status $?"
}

# restic saves whatever a failing command has printed, so the snapshot gets the job's tag only afterward.
back_up_command() {
  forget_incomplete || return
  run_command "$1" | "${restic[@]}" backup --quiet --tag .incomplete --stdin --stdin-filename "$1" || return
  "${restic[@]}" tag --quiet --tag .incomplete --set "$1" || return

  # restic only warns if it can't change a tag.
  "${restic[@]}" snapshots --json --tag .incomplete | grep -qxE '\[\]|null' || die 'cannot tag the snapshot'
}

run_job() {
  if [ -n "${COMMANDS[$1]}" ]; then
    back_up_command "$1" || return
  else
    back_up_paths "$1" || return
  fi

  "${restic[@]}" forget --quiet --prune --tag "$1" --group-by tags --keep-within 2d "${KEEP[@]}" >/dev/null
}

# record FILE COMMAND... runs a command in a subshell. FILE has the end of its output if it fails, and is otherwise
# removed.
record() {
  local output
  if output=$("${@:2}" 2>&1); then
    rm -f "$1"
    return
  fi

  echo "$output" >&2
  tail -n 6 <<<"$output" | paste -sd' ' >"$1"
  return 1
}

job_digest() {
  printf '%s\0' "${PATHS[$1]}" "${EXCLUDES[$1]}" "${COMMANDS[$1]}" "${USERS[$1]}" | sha256sum
}

# Runs each of the named jobs, even after another one has failed.
run_jobs() {
  local job failed=0
  record "$state/error" claim_repository || return
  record "$state/error" "${restic[@]}" unlock || return # only the locks of processes that have died

  for job; do
    if record "$state/$job.error" run_job "$job"; then
      touch "$state/$job.success"
      echo "backed up $job"
    else
      echo "the backup $job failed" >&2
      failed=1
    fi
    job_digest "$job" >"$state/$job.digest"
  done
  return "$failed"
}

# Records from before the key was installed don't count. They would fail a new installation, and the server accepts the
# key only once that has succeeded.
has_record() {
  [ "$state/$1" -nt "$config/key" ]
}

# Prints the number of seconds since a file was changed.
age() {
  echo $((EPOCHSECONDS - $(stat -c %Y "$1")))
}

# Prints the first time in the calendar after $1. Both are in seconds since 1970.
next_time() {
  local next
  next=$(systemd-analyze calendar --base-time="@$1" "$CALENDAR" |
    grep -oP '(Next elapse|\(in UTC\)): \K.* UTC$') || return
  date -d "$next" +%s
}

# Prints the time at which a job is or was due.
due_time() {
  if has_record "$1.success"; then
    next_time "$(stat -c %Y "$state/$1.success")"
  else
    stat -c %Y "$config"
  fi
}

is_due() {
  job_digest "$1" | cmp -s - "$state/$1.digest" || return 0
  if has_record "$1.error"; then
    [ "$(age "$state/$1.error")" -ge 3600 ]
  else
    has_record error || [ "$(due_time "$1")" -le "$EPOCHSECONDS" ]
  fi
}

run_due() {
  local job due=()

  # The change that added a job may still be creating its database, or authorizing this host on the server.
  [ "$(age "$config")" -ge 120 ] || return 0

  for job in "${JOBS[@]}"; do
    if is_due "$job"; then due+=("$job"); fi
  done
  [ ${#due[@]} = 0 ] || run_jobs "${due[@]}"
}

status() {
  local job due failed=0
  [ ${#JOBS[@]} != 0 ] || return 0
  if has_record error; then die "no backup can run: $(cat "$state/error")"; fi

  for job in "${JOBS[@]}"; do
    due=$(due_time "$job") || die 'restic_calendar has no more dates'
    if has_record "$job.error"; then
      echo "the backup $job failed: $(cat "$state/$job.error")"
      failed=1
    elif [ "$EPOCHSECONDS" -gt $((due + OVERDUE_HOURS * 3600)) ]; then
      echo "the backup $job is overdue: it was due at $(date -d "@$due" '+%F %R %Z')"
      failed=1
    fi
  done
  return "$failed"
}

adopt() {
  local id
  create_if_missing
  id=$(repository_id) || exit
  echo "$id" >"$state/id" || exit
  rm -f "$state/error" "$state"/*.digest
  echo 'This machine now writes to the repository. Its backups start within minutes.'
}

# Refuses a wrong password or wrong credentials, so that backups continue with the old ones.
validate_repository() {
  local reason
  if [ -s "$state/id" ] && [ -e "$config/key" ]; then
    reason=$(repository_id 2>&1) || die "the new settings don't open the repository: $reason"
  elif [[ $RESTIC_REPOSITORY == s3:* ]] && [ ! -s "$state/id" ]; then # an SFTP server doesn't know the key yet
    create_if_missing
  fi
}

case ${1:---help} in
--help | -h)
  usage
  exit
  ;;
validate-repository)
  load_repository "$2"
  validate_repository
  exit
  ;;
validate-jobs)
  load "$2"
  next_time "$EPOCHSECONDS" >/dev/null || die 'restic_calendar is invalid or has no future date: see systemd.time(7)'
  exit
  ;;
esac

load_repository "$config/repository.conf"
load "$config/jobs.conf"
case $1:$# in
run:1) lock && run_jobs "${JOBS[@]}" ;;
run-due:1) lock && run_due ;;
adopt:1) lock && adopt ;;
status:1) status ;;
run:* | run-due:* | adopt:* | status:*) die "muster-restic $1 takes no arguments" ;;
snapshots:* | restore:* | dump:* | ls:* | find:* | diff:* | stats:*) exec "${restic[@]}" --no-lock "$@" ;;
*) lock && claim_repository && exec "${restic[@]}" "$@" ;;
esac
