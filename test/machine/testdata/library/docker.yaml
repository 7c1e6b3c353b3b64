optIn: true
packages: [docker.io, apparmor, busybox-static]
debian13: [docker-cli]
prepare: add busybox-static; useradd -m deploy
settings:
  docker_bridge_address: 10.199.0.1/24
answers: |
  docker info | grep 'Live Restore Enabled: true'
  ip address show docker0 | grep 10.199.0.1/24
steps:
  - run: docker volume create data; tar -C / -c "$(command -v busybox)" | docker import - tiny
    drift: systemctl stop docker.socket docker
  - set: {docker_data_root: /srv/docker}
    fails: would start without its containers and volumes
  - set: {docker_data_root: /var/lib/docker, docker_options: {nonsense: 1}}
    fails: "don't match any configuration option"
  - set:
      docker_options: {labels: ['note=a "b"'], max-concurrent-downloads: 2}
      docker_address_pools: [{base: 10.200.0.0/16, size: 24}]
      docker_proxy: http://192.0.2.1:3128
      docker_users: [deploy]
      docker_prune_calendar: Sun 04:00
    check: |
      runuser -u deploy -- docker info | grep 'note=a "b"'
      docker info | grep 'HTTPS Proxy: http://192.0.2.1:3128'
      docker network inspect net || docker network create net
      docker network inspect net | grep 10.200.0.0/24
      docker inspect $(docker create tiny busybox) | grep '"max-size": "10m"'
      systemctl start muster-timer-docker-prune.service
  - set: {docker_users: []}
    check: runuser -u deploy -- docker ps 2>&1 | grep 'permission denied'
uninstalled: test ! -e /usr/sbin/dockerd -a ! -e /usr/bin/dockerd -a ! -e /etc/docker/daemon.json -a -d /var/lib/docker/volumes/data
