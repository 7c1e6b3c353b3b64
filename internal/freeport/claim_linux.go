package freeport

import (
	"errors"
	"fmt"
	"strconv"
	"syscall"
)

// claim reserves a port until this process exits. It returns false if the port is already reserved.
// The reservation is a socket in the abstract namespace (unix(7)), so it leaves no file behind.
func claim(port int) (bool, error) {
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return false, fmt.Errorf("claim port %d: %w", port, err)
	}

	err = syscall.Bind(fd, &syscall.SockaddrUnix{Name: "@muster-port-" + strconv.Itoa(port)})
	if err == nil {
		return true, nil // the socket stays open, so the port is reserved while its server is down
	}

	_ = syscall.Close(fd)
	if errors.Is(err, syscall.EADDRINUSE) {
		return false, nil
	}

	return false, fmt.Errorf("claim port %d: %w", port, err)
}

// holdForks keeps this process from starting others until release is called. A child has copies of all sockets until it
// executes its program, so a port would stay in use after its socket is closed here.
func holdForks() (release func()) {
	syscall.ForkLock.RLock()
	return syscall.ForkLock.RUnlock
}
