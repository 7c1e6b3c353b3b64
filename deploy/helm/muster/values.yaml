# docs/integrations/kubernetes.md explains these values.

# Required: a Secret with the keys join-secret and admin-password. Each of its keys is a file in /etc/muster/secrets.
existingSecret: ""

# Settings of `muster server`, by the names of its flags. A change restarts the nodes, one at a time.
settings:
  public-url: ""      # required, like https://muster.example.org/api
  public-bus-url: ""  # required, like amqps://bus.muster.example.org:5671
  drain: 5s           # how long a stopping node serves while Services and Ingresses remove it

# 3 or 5. Change nothing else in the same upgrade.
replicas: 3

image:
  repository: ghcr.io/muster-hq/muster
  tag: ""  # default: the version of the chart's release
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The volume of each node. Kubernetes cannot change these after the installation.
storage:
  size: 30Gi  # holds the default quota of one organization
  className: ""  # default: the cluster's default class

# Each node holds all hosts in memory; docs/reference/cluster.md#sizing has figures.
# The limit is required: a node adapts its garbage collection to it.
resources:
  requests:
    cpu: 250m
    memory: 2Gi
  limits:
    memory: 2Gi

# Each also takes nodePort, externalTrafficPolicy and loadBalancerSourceRanges.
services:
  api:  # the REST API and the web interface
    type: ClusterIP
    port: 8000
    annotations: {}
  bus:  # for agents; with settings.bus, only for settings.public-stream-url
    type: LoadBalancer
    port: 5671
    annotations: {}
  auth:  # only with settings.bus: RabbitMQ checks logins here. It also serves the metrics, so keep it private
    type: ClusterIP
    port: 8003
    annotations: {}

# An Ingress for the host of settings.public-url.
ingress:
  enabled: false
  className: ""
  annotations: {}
  tlsSecret: ""

# A ServiceMonitor of the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}

# Pods are spread over zones and machines. ScheduleAnyway prefers that; DoNotSchedule requires it, and needs the zone label on machines.
spread: ScheduleAnyway

clusterDomain: cluster.local
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
