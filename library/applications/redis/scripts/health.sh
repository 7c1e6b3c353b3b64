#!/bin/sh
# Checks that the server responds.
socket=$(sed -n 's/^unixsocket //p' /etc/redis/redis.conf | tail -n 1 | tr -d '"')
reply=$(redis-cli -s "$socket" ping 2>&1) || true
case $reply in PONG|NOAUTH*|NOPERM*|MASTERDOWN*) ;; *) echo "$reply"; exit 1;; esac
