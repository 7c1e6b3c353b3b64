#!/bin/sh
# Checks that the server responds.
listen=$(sed -nE 's/^ {8}listen ([][0-9a-fA-F:.]+)( default_server)?;$/\1/p' /etc/nginx/nginx.conf | head -n 1)
case $listen in '') exit 0;; *:*) ;; *) listen=127.0.0.1:$listen;; esac
socket=/dev/tcp/$(echo "$listen" | tr -d '[]' | sed -E 's|:([0-9]+)$|/\1|')
# shellcheck disable=SC2016 # the inner shell expands it
timeout 10 bash -ec 'exec 3<>"$0"; env printf "OPTIONS * HTTP/1.1\r\n\r\n" >&3; read -r <&3' "$socket" ||
  { echo "nginx does not answer on $listen"; exit 1; }
