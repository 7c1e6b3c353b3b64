#!/bin/sh
# Fails if the exporter has hand-made flags.
defaults=/etc/default/prometheus-node-exporter
[ -e $defaults ] && ! grep -q '^# Managed by Muster' $defaults || exit 0
flags=$(grep -v '^ *#' $defaults | grep -oE -e '(--|@/)[a-z][A-Za-z0-9_./-]*') || exit 0
# shellcheck disable=SC2086 # splitting joins the lines
echo "these flags in $defaults would be lost:" $flags"." 'Copy them into settings, and set node_exporter_take_over'
exit 1
