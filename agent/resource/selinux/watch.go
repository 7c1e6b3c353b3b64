package selinux

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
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

	all := func() {
		for _, id := range ids {
			changed(id)
		}
	}

	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- watchPolicy(ctx, all) }()
	go func() { ended <- c.sys.Watch(ctx, paths, func(name string) { changed("path#" + name) }) }()

	err := <-ended
	cancel()
	return errors.Join(err, <-ended)
}

func watchPolicy(ctx context.Context, changed func()) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SELINUX)
	if err != nil {
		return fmt.Errorf("open a netlink socket: %w", err)
	}

	socket := os.NewFile(uintptr(fd), "netlink")
	defer socket.Close()

	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: policyGroup}); err != nil {
		return fmt.Errorf("subscribe to changes of the SELinux policy: %w", err)
	}

	// Closing the socket interrupts the Read below.
	defer context.AfterFunc(ctx, func() { socket.Close() })()

	buffer := make([]byte, 4096)
	for {
		_, err := socket.Read(buffer)
		if ctx.Err() != nil {
			return nil
		}

		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return fmt.Errorf("watch the SELinux policy: %w", err)
		}

		changed()
	}
}
