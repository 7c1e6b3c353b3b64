#!/bin/sh
# Fails if the settings would end a login, turn off an option or lift a restriction.
[ ! -e /etc/ssh/sshd_config.d/00-muster.conf ] || exit 0
config=$({ sshd -G || sshd -T; } 2>/dev/null) || exit 0 # it isn't installed, or has never run
set -f
value() { printf '%s\n' "$config" | sed -n "s/^$1 //p"; }
lost=
for keyword in kbdinteractiveauthentication hostbasedauthentication gatewayports permittunnel permituserenvironment; do
  case $keyword.$(value $keyword).$(value authenticationmethods) in *.no.*|kbd*.any) continue;; esac
  case " $OPTIONS " in *" $keyword "*) ;; *) lost="$lost the option $keyword,";; esac
done
# The settings take precedence over the existing configuration, even where that is stricter.
restricts() { case " $OPTIONS " in *" $1 "*) ;; *) lost="$lost the restriction $1 $(value "$1"),";; esac; }
case $(value permitrootlogin).$ROOT in no.no|forced*.no|forced*.forced*) ;; no.*|forced*) restricts permitrootlogin;; esac
case $(value allowtcpforwarding).$FORWARDING in *.no) ;; no.*) restricts allowtcpforwarding;; esac
case $PASSWORDS.$(value authenticationmethods) in false.*password*) lost="$lost the password in authenticationmethods,";; esac
if [ "$PASSWORDS" = false ] && [ "$(value passwordauthentication)$(value kbdinteractiveauthentication)" != nono ] &&
  [ "$(value authorizedkeyscommand) $(value trustedusercakeys)" = "none none" ]; then
  while IFS=: read -r user _ uid _ _ home shell; do
    case $shell in */nologin|*/false|*/sync) continue;; esac
    case $(getent shadow "$user" | cut -d: -f2) in \$*) ;; *) continue;; esac
    [ "$uid" != 0 ] || [ "$(value permitrootlogin)" = yes ] || continue
    case " $GET_KEYS " in *" $user "*) continue;; esac
    for file in $(value authorizedkeysfile | sed "s|%h|$home|g; s|%u|$user|g; s|%U|$uid|g"); do
      case $file in /*) ;; *) file=$home/$file;; esac
      if [ -f "$file" ] && grep -qE '^[^#]*(ssh|ecdsa)-[^ ]+ AAAA' "$file"; then continue 2; fi
    done
    lost="$lost the login of $user,"
  done </etc/passwd
fi
[ -n "$lost" ] || exit 0
echo "these would stop working:${lost%,}. Add keys or settings, or set ssh_hardening_take_over"
exit 1
