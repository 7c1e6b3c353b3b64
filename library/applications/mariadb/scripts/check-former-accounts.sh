#!/bin/sh
# Checks that the accounts that are no longer listed are locked.
found=$(echo "select concat(user, '@', host) $FORMER" | mariadb -N)
# shellcheck disable=SC2086 # splitting joins the lines
[ -z "$found" ] || { echo "not on the list, and not locked:" $found; exit 1; }
