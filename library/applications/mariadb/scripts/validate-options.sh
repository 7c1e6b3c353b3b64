#!/bin/sh
# Checks that the server accepts the options in the file $1.
empty=$(mktemp -d)
trap 'rm -rf "$empty"' EXIT
mariadbd --defaults-file="$1" --datadir="$empty" --user=root --help --verbose >/dev/null
