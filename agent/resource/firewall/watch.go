package firewall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
)

// Watch implements resource.Watcher, with the kernel's notifications about the table and inotify for what loads it at
// boot.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if c.sys.Confined() {
		return resource.ErrUnavailable
	}

	all := func() {
		for _, id := range ids {
			changed(id)
		}
	}

	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- WatchRules(ctx, all, "muster\x00") }()
	go func() {
		ended <- c.sys.Watch(ctx, append(bootJob().Paths(), scriptFile), func(string) { all() })
	}()
	err := <-ended
	cancel()
	return errors.Join(err, <-ended)
}

// WatchRules subscribes to the kernel's nftables notifications until ctx ends. It calls changed only for notifications
// that contain one of the names, so that busy tables of other programs cause no checks. A complete name ends in NUL. It
// also calls changed if the socket overflows, because notifications were lost.
func WatchRules(ctx context.Context, changed func(), names ...string) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
	if err != nil {
		return fmt.Errorf("open a netlink socket: %w", err)
	}

	socket := os.NewFile(uintptr(fd), "netlink")
	defer socket.Close()

	if err := unix.Bind(fd, &unix.SockaddrNetlink{
		Family: unix.AF_NETLINK,
		Groups: 1 << (unix.NFNLGRP_NFTABLES - 1),
	}); err != nil {
		return fmt.Errorf("subscribe to nftables: %w", err)
	}

	// Closing the socket interrupts the Read below.
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	buffer := make([]byte, 64<<10)
	for {
		n, err := socket.Read(buffer)
		isMentioned := func(name string) bool { return bytes.Contains(buffer[:n], []byte(name)) }
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENOBUFS), slices.ContainsFunc(names, isMentioned):
			changed()
		case err != nil:
			return fmt.Errorf("watch nftables: %w", err)
		}
	}
}
