#!/bin/sh
# Fails if local accounts have a key or a password, but none of them could log in.
[ -e /etc/ssh/sshd_config.d/00-muster.conf ] || exit 0 # uninstalled
mkdir -p "$DIRECTORY"
set -f
value() { printf '%s\n' "$config" | sed -n "s/^$1 //p"; }
# listed KEYWORD NAME...: a pattern of the keyword matches a name.
listed() {
  patterns=$(value "$1"); shift
  for pattern in $patterns; do
    case $pattern in *'@!*') continue;; esac # its host list is empty
    # shellcheck disable=SC2254 # it is a pattern
    for name; do case $name in ${pattern%%@*}) return 0;; esac; done
  done
  return 1
}
has_key() {
  [ "$(value authorizedkeyscommand) $(value trustedusercakeys)" = "none none" ] || return 0
  for file in $(value authorizedkeysfile | sed "s|%h|$home|g; s|%u|$user|g; s|%U|$uid|g"); do
    case $file in /*) ;; *) file=$home/$file;; esac
    [ -f "$file" ] && grep -qE '^[^#]*(ssh|ecdsa)-[^ ]+ AAAA' "$file" && return 0
  done
  return 1
}
locked=
while IFS=: read -r user _ uid _ _ home shell; do
  case $shell in */nologin|*/false|*/sync) continue;; esac
  config=$(sshd -T -C "user=$user,host=client,addr=192.0.2.1")
  key=no password=no
  if has_key; then key=yes; fi
  case $(getent shadow "$user" | cut -d: -f2) in \$*) password=yes;; esac
  [ $key$password != nono ] || continue
  locked="$locked $user"
  [ "$(value pubkeyauthentication)" = yes ] || key=no
  [ "$(value passwordauthentication)$(value kbdinteractiveauthentication)" != nono ] || password=no
  [ "$uid" != 0 ] || case $(value permitrootlogin) in yes) ;; *-password) password=no;; *) continue;; esac
  [ $key$password != nono ] || continue
  # shellcheck disable=SC2046 # id prints a list of words
  if listed denyusers "$user" || listed denygroups $(id -Gn "$user"); then continue; fi
  [ -z "$(value allowusers)" ] || listed allowusers "$user" || continue
  # shellcheck disable=SC2046 # id prints a list of words
  [ -z "$(value allowgroups)" ] || listed allowgroups $(id -Gn "$user") || continue
  exit 0
done < /etc/passwd
[ -n "$locked" ] || exit 0
echo "nobody could log in with SSH (tried:$locked): add a key for a user who is allowed, or set ssh_hardening_require_login to false"
exit 1
