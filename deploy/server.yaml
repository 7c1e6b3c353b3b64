# The keys are the flags in muster server --help. After a change: systemctl restart muster
data: /var/lib/muster

# How other nodes and agents reach this one:
#advertise: n1.example.org

# To join a cluster, set these before the first start:
#join: n1.example.org:8001
#token-file: /etc/muster/join-token

# HTTPS; the user muster must be able to read the files:
#http-cert: /etc/muster/api.crt
#http-key: /etc/muster/api.key
