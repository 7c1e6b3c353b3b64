Staging/s1:
  labels:
    cache: "on"
Prod/p1:
  description: The first web server
  labels:
    tier: web
    rack: moved
  settings:
    workers: 8
    token: !generate 16
Prod/p2:
  applications:
    balancer:
      settings:
        stats_password: !generate 12
Spare/future:
  platform: kvm
  distribution: debian
  settings:
    token: !generate 16
