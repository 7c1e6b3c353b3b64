#!/bin/sh
# Checks that the group docker has exactly the MEMBERS.
found=$(getent group docker | cut -d: -f4)
[ "$(echo "$found" | tr , '\n' | sort -u)" = "$(echo "$MEMBERS" | tr , '\n' | sort -u)" ] || { echo "the group docker has: $found"; exit 1; }
