package firewall

import (
	"bytes"
	"context"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// Watch implements resource.Watcher, with the kernel's notifications about the table and inotify for what loads it at
// boot.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if c.sys.Confined() {
		return resource.ErrUnavailable
	}

	all := resource.ReportAll(ids, changed)
	return resource.WatchTogether(ctx,
		func(ctx context.Context) error { return WatchRules(ctx, all, "muster\x00") },
		func(ctx context.Context) error {
			return c.sys.Watch(ctx, append(bootJob().Paths(), scriptFile), func(string) { all() })
		},
	)
}

// WatchRules subscribes to the kernel's nftables notifications until ctx ends. It calls changed only for notifications
// that contain one of the names, so that busy tables of other programs cause no checks. A complete name ends in NUL. It
// also calls changed if the socket overflows, because notifications were lost.
func WatchRules(ctx context.Context, changed func(), names ...string) error {
	return sys.WatchNetlink(ctx, "nftables", unix.NETLINK_NETFILTER, 1<<(unix.NFNLGRP_NFTABLES-1), func(message []byte) {
		isMentioned := func(name string) bool { return bytes.Contains(message, []byte(name)) }
		if len(message) == 0 || slices.ContainsFunc(names, isMentioned) {
			changed()
		}
	})
}
