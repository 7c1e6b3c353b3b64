#!/bin/sh
# Checks the new configuration $1, and that its data directory $2 doesn't leave containers or volumes behind.
command -v dockerd >/dev/null || exit 0
# Asking a stopped daemon would start it.
if systemctl -q is-active docker.service; then
  old=$(docker info -f '{{.DockerRootDir}}')
  if [ "$(realpath -m "$old")" != "$(realpath -m "$2")" ] && [ -n "$(docker ps -aq; docker volume ls -q)" ]; then
    echo "Docker would start without its containers and volumes: stop it, move $old to $2, and apply again"
    exit 1
  fi
fi
if dockerd --help | grep -q -e --validate; then exec dockerd --validate --config-file "$1"; fi
copy=$(mktemp)
trap 'rm -f "$copy"' EXIT
cat "$1" > "$copy"
chown nobody "$copy"
said=$(timeout 20 setpriv --reuid nobody --regid nogroup --clear-groups dockerd --config-file "$copy" 2>&1) || true
case $said in *"needs to be started with root"*) ;; *) echo "$said"; exit 1;; esac
