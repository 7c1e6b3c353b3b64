#!/bin/sh
# Keeps the roles that are no longer listed from logging in.
printf '%s\n' "select format('alter role %I nologin', rolname) $FORMER \\gexec" | psql -Xq -v ON_ERROR_STOP=1 -v names="$NAMES"
