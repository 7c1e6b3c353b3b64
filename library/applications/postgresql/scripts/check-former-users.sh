#!/bin/sh
# Checks that the roles that are no longer listed can't log in.
found=$(echo "select rolname $FORMER" | psql -XAt -v ON_ERROR_STOP=1 -v names="$NAMES")
# shellcheck disable=SC2086 # splitting joins the lines
[ -z "$found" ] || { echo "these can still log in:" $found; exit 1; }
