package sys

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// WatchNetlink passes the kernel's messages for a mask of netlink groups to receive, until ctx ends. An empty message
// means that the socket has overflowed, so messages were lost. subject names their source in errors.
func WatchNetlink(ctx context.Context, subject string, protocol int, groups uint32, receive func([]byte)) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, protocol)
	if err != nil {
		return fmt.Errorf("open a netlink socket: %w", err)
	}

	socket := os.NewFile(uintptr(fd), "netlink")
	defer socket.Close()
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups}); err != nil {
		return fmt.Errorf("subscribe to %s: %w", subject, err)
	}

	// Closing the socket interrupts the Read below.
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	buffer := make([]byte, 64<<10)
	for {
		n, err := socket.Read(buffer)
		if ctx.Err() != nil {
			return nil
		}

		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return fmt.Errorf("watch %s: %w", subject, err)
		}

		receive(buffer[:n])
	}
}
