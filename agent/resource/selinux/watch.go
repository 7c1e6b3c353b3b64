package selinux

import (
	"context"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// policyGroup is SELNLGRP_AVC, the netlink group to which the kernel announces a new policy or a changed boolean.
const policyGroup = 1

// Watch reports all rules when the policy or a boolean changes, and the rule of a path when that file changes.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if c.sys.SELinux() == nil {
		<-ctx.Done() // enabling SELinux requires a reboot
		return nil
	}

	var paths []string
	for _, id := range ids {
		if name, ok := strings.CutPrefix(id, "path#"); ok {
			paths = append(paths, name)
		}
	}

	all := resource.ReportAll(ids, changed)
	return resource.WatchTogether(ctx,
		func(ctx context.Context) error {
			return sys.WatchNetlink(ctx, "the SELinux policy", unix.NETLINK_SELINUX, policyGroup, func([]byte) { all() })
		},
		func(ctx context.Context) error {
			return c.sys.Watch(ctx, paths, func(name string) { changed("path#" + name) })
		},
	)
}
