#!/bin/sh
# Fails if the installation would replace Docker's options or packages, or stop containers.
! grep -qs '^# Managed by Muster' /etc/docker/proxy.env || exit 0
lost=
keys=$(grep -soE '"[a-z][a-z0-9-]*" *:' /etc/docker/daemon.json | tr -d '": ')
# shellcheck disable=SC2086,SC2116 # echo joins the lines
[ -z "$keys" ] || lost="these keys in /etc/docker/daemon.json would be replaced: $(echo $keys). "
packages=$(dpkg-query -Wf '${db:Status-Status} ${Package}\n' docker-ce containerd.io moby-engine podman-docker 2>/dev/null | sed -n 's/^installed //p')
# shellcheck disable=SC2086,SC2116 # echo joins the lines
[ -z "$packages" ] || lost="${lost}these packages would be removed: $(echo $packages). "
# Asking a stopped daemon would start it.
if systemctl -q is-active docker.service && [ "$(docker info -f '{{.LiveRestoreEnabled}}')" != true ]; then
  containers=$(docker ps --format '{{.Names}}')
  # shellcheck disable=SC2086,SC2116 # echo joins the lines
  [ -z "$containers" ] || lost="${lost}a restart would stop these containers: $(echo $containers). "
fi
[ -n "$lost" ] || exit 0
echo "${lost}Copy what you need into settings, and set docker_take_over"
exit 1
