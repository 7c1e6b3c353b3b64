description: Drains and restores a server in the library's HAProxy
packages: [socat]
files:
  - path: /usr/local/bin/lbctl
    mode: 755
    content: |
      #!/bin/sh -eu
      # Usage: lbctl drain|ready ENVIRONMENT:HOST
      server=$2
      ask() { echo "$1" | socat -t 10 - UNIX-CONNECT:/run/haproxy/admin.sock; }
      fail() { echo "$1" >&2; exit 1; }

      # HAProxy responds with text only if it refuses.
      state() {
        refusal=$(ask "set server servers/$server state $1")
        [ -z "$refusal" ] || fail "$server: $refusal"
      }

      # Waits for a row of the statistics. Column 2 is the name, 5 the open connections, and 18 the status.
      await() {
        for _ in $(seq 120); do
          if ask "show stat" | awk -F, -v s="$server" '$1 == "servers" && $2 != "BACKEND" && '"$1" | grep -q .; then return; fi
          sleep 0.5
        done
        fail "$2"
      }

      case $1 in
      drain)
        await '$2 != s && $18 == "UP"' "no other server is up, so $server stays in the balancer"
        state drain
        await '$2 == s && $5 == 0' "$server still has connections after a minute"
        state maint
        ;;
      ready)
        state ready
        await '$2 == s && $18 == "UP"' "$server does not pass the health check of HAProxy"
        ;;
      *) fail "usage: lbctl drain|ready ENVIRONMENT:HOST" ;;
      esac
