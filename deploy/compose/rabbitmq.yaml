# Adds RabbitMQ to compose.yaml as the bus: BUS=rabbitmq ./up
x-node: &node
  environment:
    MUSTER_BUS: amqp://orchestrator@rabbitmq:5672/
    MUSTER_BUS_PASSWORD_FILE: /run/secrets/bus-password
    MUSTER_PUBLIC_BUS_URL: amqps://${PUBLIC_HOST:-localhost}:${BROKER_PORT:-5673}/
    # Sessions do not use the broker: agents open them at the nodes, through HAProxy.
    MUSTER_PUBLIC_STREAM_URL: tls://${PUBLIC_HOST:-localhost}:${BUS_PORT:-5671}
  secrets: [bus-password]

services:
  n1: *node
  n2: *node
  n3: *node

  haproxy:
    environment: {AUTH_BIND: ":8003"}
    networks:
      default: {aliases: [muster-admin]}

  rabbitmq:
    image: ${RABBITMQ_IMAGE:-rabbitmq:3.10}
    hostname: rabbitmq # part of the name of its data
    user: rabbitmq
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    logging: {driver: local}
    ulimits: {nofile: 20000} # Erlang reserves memory for each
    tmpfs: ["/tmp:mode=1777", "/var/log/rabbitmq:mode=1777,size=64m"]
    volumes:
      - rabbitmq:/var/lib/rabbitmq
      - ../rabbitmq/rabbitmq.conf:/etc/rabbitmq/rabbitmq.conf:ro,z
      - ../rabbitmq/enabled_plugins:/etc/rabbitmq/enabled_plugins:ro,z
    secrets:
      - {source: rabbitmq-user, target: /etc/rabbitmq/conf.d/20-user.conf}
      - {source: rabbitmq-certificate, target: /etc/rabbitmq/ca.crt}
      - {source: rabbitmq-certificate, target: /etc/rabbitmq/rabbit.crt}
      - {source: rabbitmq-key, target: /etc/rabbitmq/rabbit.key}
    healthcheck:
      test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/5672"] # opened when the broker has started
      interval: 2s
      start_period: 3m
    ports:
      - ${BIND:-127.0.0.1}:${BROKER_PORT:-5673}:5671

volumes: {rabbitmq: {}}

secrets:
  bus-password: {file: secrets/bus-password}
  rabbitmq-user: {file: secrets/rabbitmq-user.conf}
  rabbitmq-certificate: {file: secrets/rabbit.crt}
  rabbitmq-key: {file: secrets/rabbit.key}
