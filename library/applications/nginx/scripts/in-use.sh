#!/bin/sh
# Fails if hand-made sites or files would lose their effect.
main=/etc/nginx/nginx.conf
[ -e $main ] && ! grep -q '^# Managed by Muster' $main || exit 0
is_hand_made() {
  file=$(realpath -eq "$1") && [ -f "$file" ] &&
    ! grep -qs "^ $file $(md5sum <"$file" | cut -c-32)" /var/lib/dpkg/status &&
    ! rpm -qf --dump "$file" 2>/dev/null | grep -q " $(sha256sum <"$file" | cut -c-64) "
}
sites=
others=
for path in /etc/nginx/sites-enabled/*; do
  if is_hand_made "$path"; then sites="$sites $path"; fi
done
# shellcheck disable=SC2010 # any other name counts, however odd
if [ -e /etc/nginx/sites-enabled/default ] && ls /var/www/html 2>/dev/null | grep -qv '^index.nginx-'; then sites="$sites /var/www/html"; fi
# The sites in conf.d stay, but the first of them would lose the requests for unknown names.
for path in /etc/nginx/conf.d/*.conf; do
  if is_hand_made "$path" && grep -q '^[^#]*listen' "$path" && ! grep -q '^[^#]*default_server' "$path"; then sites="$sites $path"; fi
done
for path in $main /etc/nginx/default.d/*.conf $([ ! -d /etc/nginx/default.d ] || echo /usr/share/nginx/html/index.html); do
  if is_hand_made "$path"; then others="$others $path"; fi
done
[ "$KEEP" = false ] || sites=
[ -n "$sites$others" ] || exit 0
[ -z "$sites" ] || printf 'these sites would stop answering:%s. Set nginx_keep_sites to keep them. ' "$sites"
[ -z "$others" ] || printf 'these hand-made files would lose their effect:%s. Copy what you need into settings. ' "$others"
echo 'To install anyway, set nginx_take_over'
exit 1
