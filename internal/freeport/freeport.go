// Package freeport reserves ports for test servers that are stopped and restarted on the same address.
//
// Listening on port 0 does not work for such servers. The kernel picks a port from the ephemeral range, so an outgoing
// connection can take the port while the server is down.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
)

// Take tries the ports from lowest up to the start of the ephemeral range.
const (
	lowest    = 12000
	ephemeral = 32768 // the default start of that range on Linux
	minPorts  = 1000
	rangeFile = "/proc/sys/net/ipv4/ip_local_port_range"
)

// Take returns n distinct ports of host that are free for TCP and UDP, outside the ephemeral range if possible. On
// Linux they stay reserved until this process exits: no call of Take in any process returns them again. It is safe for
// concurrent use.
func Take(host string, n int) ([]int, error) {
	first, size := searchRange()
	var ports []int
	lastErr := errors.New("no port was tried")
	for tries := 0; len(ports) < n && tries < 50*n; tries++ {
		port := first + rand.IntN(size)

		// The claim comes first: a probe of a reserved port could keep its server from listening.
		claimed, err := claim(port)
		if err != nil {
			return nil, err
		}

		if !claimed || slices.Contains(ports, port) {
			lastErr = fmt.Errorf("port %d is already reserved", port)
			continue
		}

		if err := probe(net.JoinHostPort(host, strconv.Itoa(port))); err != nil {
			lastErr = err
			continue
		}

		ports = append(ports, port)
	}

	if len(ports) < n {
		return nil, fmt.Errorf("%s does not have %d free ports: %w", host, n, lastErr)
	}

	return ports, nil
}

// probe returns an error unless an address is free for TCP and UDP.
func probe(addr string) error {
	defer holdForks()()

	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}

	u, err := net.ListenPacket("udp", addr)
	if err != nil {
		return errors.Join(err, ln.Close())
	}

	return errors.Join(u.Close(), ln.Close())
}

// searchRange returns the ports to try: those below the ephemeral range, or those above it if it starts too low.
func searchRange() (first, size int) {
	text, _ := os.ReadFile(rangeFile) // only Linux has it
	var from, to int
	if _, err := fmt.Sscan(string(text), &from, &to); err != nil {
		return outsideOf(ephemeral, 60999)
	}

	return outsideOf(from, to)
}

// outsideOf returns the ports to try, given the bounds of the ephemeral range.
func outsideOf(from, to int) (first, size int) {
	switch {
	case from-lowest >= minPorts:
		return lowest, from - lowest
	case 65536-(to+1) >= minPorts:
		return to + 1, 65536 - (to + 1)
	}

	return lowest, 65536 - lowest // the ephemeral range leaves too few ports
}
