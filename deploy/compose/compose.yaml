# Three nodes behind HAProxy. ./up creates the secrets and starts them; see docs/reference/cluster.md#docker-compose.
name: muster

x-confined: &confined
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  logging: {driver: local} # rotates

x-node: &node
  <<: *confined
  image: ${MUSTER_IMAGE:?run make up, or deploy/compose/up with the archive of the image}
  # Every flag of muster server is also a variable: --log-level is MUSTER_LOG_LEVEL.
  environment:
    MUSTER_BOOTSTRAP_EXPECT: "3"
    MUSTER_JOIN: n1:8001,n2:8001,n3:8001
    MUSTER_TOKEN_FILE: /run/secrets/bootstrap-secret
    MUSTER_ADMIN_PASSWORD_FILE: /run/secrets/admin-password
    MUSTER_ADMIN_LISTEN: ":8003"
    MUSTER_PUBLIC_URL: ${PUBLIC_URL:-http://${PUBLIC_HOST:-localhost}:${API_PORT:-8000}/api}
    MUSTER_PUBLIC_BUS_URL: amqps://${PUBLIC_HOST:-localhost}:${BUS_PORT:-5671}
    # Docker's networks. The nodes publish no port, and HAProxy replaces the header that names the client.
    MUSTER_TRUSTED_PROXIES: 10.0.0.0/8,172.16.0.0/12,192.168.0.0/16
  secrets: [bootstrap-secret, admin-password]
  tmpfs: ["/tmp:mode=1777"] # for commands such as muster backup save and muster cluster debug
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, muster, cluster, health]
    interval: 2s
    timeout: 10s
    retries: 5
    start_period: 3m

services:
  n1:
    <<: *node
    command: [server, --name, n1, --advertise, n1]
    volumes: ["n1:/var/lib/muster"]
  n2:
    <<: *node
    command: [server, --name, n2, --advertise, n2]
    volumes: ["n2:/var/lib/muster"]
  n3:
    <<: *node
    command: [server, --name, n3, --advertise, n3]
    volumes: ["n3:/var/lib/muster"]

  haproxy:
    <<: *confined
    image: ${HAPROXY_IMAGE:-haproxy:2.6}
    user: haproxy
    command: [haproxy, -W, -db, -f, /usr/local/etc/haproxy/haproxy.cfg]
    environment: {NODE1: n1, NODE2: n2, NODE3: n3}
    volumes: ["../haproxy/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro,z"]
    sysctls: {net.ipv4.ip_unprivileged_port_start: 0}
    stop_signal: SIGTERM # a soft stop would wait for the agents to disconnect
    ports:
      - ${BIND:-127.0.0.1}:${API_PORT:-8000}:80
      - ${BIND:-127.0.0.1}:${BUS_PORT:-5671}:5671

volumes: {n1: {}, n2: {}, n3: {}}

secrets:
  bootstrap-secret: {file: secrets/bootstrap-secret}
  admin-password: {file: secrets/admin-password}
