#!/bin/sh
# Checks that a package source matches PATTERN.
set -f
policy=$(LC_ALL=C apt-cache policy)
printf '%s\n' "$policy" | sed -n 's/^ *release //p' | {
  IFS=,
  while read -r source; do
    for field in $PATTERN; do
      case ,$source, in *,$field,*) ;; *) continue 2;; esac
    done
    exit 0
  done
  echo "no package source matches $PATTERN, so no security update would be installed: add the source, or set automatic_updates_system"
  exit 1
}
