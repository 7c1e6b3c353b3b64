#!/bin/sh
# Fails if the installation would replace a hand-made configuration.
found=
for file in /etc/prometheus/prometheus.yml /etc/default/prometheus; do
  if [ ! -e "$file" ] || grep -q '^# Managed by Muster' "$file"; then continue; fi
  grep -qs "^ $file $(md5sum <"$file" | cut -c-32)" /var/lib/dpkg/status || found="$found $file"
done

[ -n "$found" ] || exit 0
echo "these hand-made files would be replaced:$found." \
  'Copy the jobs, rules and retention into settings, and set prometheus_take_over'
exit 1
