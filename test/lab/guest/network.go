package guest

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// Network is a bridge in a new network namespace without a route to the host's networks. The namespace has
// Address on the bridge: guests can connect to what the test runs there.
type Network struct {
	// Name is the name of the network namespace.
	Name string
	// Address is the address of the namespace on the bridge.
	Address string

	mu     sync.Mutex
	guests int
}

const (
	subnet = "10.89.0."
	// OwnAddress is the Address of every Network.
	OwnAddress = subnet + "254"
)

// NewNetwork creates a network that is removed after the test. It skips the test as Boot does.
func NewNetwork(t testing.TB) *Network {
	t.Helper()
	Require(t)
	n := &Network{Name: uniqueName("s"), Address: OwnAddress}
	t.Cleanup(func() { _ = exec.Command("ip", "netns", "del", n.Name).Run() })
	err := ip(
		"netns add "+n.Name,
		"-n "+n.Name+" link set lo up",
		"-n "+n.Name+" link add br0 type bridge forward_delay 0",
		"-n "+n.Name+" addr add "+OwnAddress+"/24 dev br0",
		"-n "+n.Name+" link set br0 up",
	)
	if err != nil {
		t.Fatalf("create a network: %v", err)
	}

	return n
}

func ip(lines ...string) error {
	for _, line := range lines {
		if out, err := exec.Command("ip", strings.Fields(line)...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", line, err, strings.TrimSpace(string(out)))
		}
	}

	return nil
}

// Host is a network namespace on a network's bridge, for programs that should run as if on separate machines.
type Host struct {
	Name    string // of the network namespace
	Address string // IPv4, without a prefix length
	Port    string // name of its interface on the bridge, in the network's namespace
}

// NewHost creates a host that is removed after the test.
func (n *Network) NewHost(t testing.TB) *Host {
	t.Helper()
	h := &Host{Name: uniqueName("h")}
	t.Cleanup(h.remove)
	if err := n.addHost(h); err != nil {
		t.Fatalf("create a host of the network: %v", err)
	}

	return h
}

// Command returns a command that runs in the host's namespace.
func (h *Host) Command(argv ...string) *exec.Cmd {
	return exec.Command("ip", append([]string{"netns", "exec", h.Name}, argv...)...)
}

func (h *Host) remove() { _ = exec.Command("ip", "netns", "del", h.Name).Run() }

// addHost creates the namespace h.Name and connects it to the bridge.
func (n *Network) addHost(h *Host) error {
	n.mu.Lock()
	n.guests++
	number := n.guests
	n.mu.Unlock()
	if number > 250 {
		return errors.New("the network is full")
	}

	h.Address = fmt.Sprintf("%s%d", subnet, number)
	h.Port = fmt.Sprintf("p%d", number)
	return ip(
		"netns add "+h.Name,
		"link add "+h.Port+" netns "+n.Name+" type veth peer name eth0 netns "+h.Name,
		"-n "+n.Name+" link set "+h.Port+" master br0 up",
		// Without a broadcast address, systemd-networkd replaces it endlessly.
		"-n "+h.Name+" addr add "+h.Address+"/24 brd + dev eth0",
		"-n "+h.Name+" link set eth0 up",
		"-n "+h.Name+" link set lo up",
		"-n "+h.Name+" route add default via "+OwnAddress,
	)
}

// attach creates a namespace for the guest, connects it to the bridge and returns its path.
func (n *Network) attach(g *Guest, outboundOnly bool) (string, error) {
	h := &Host{Name: g.Name}
	g.cleanups = append(g.cleanups, h.remove)
	err := n.addHost(h)
	g.Address = h.Address
	if err != nil {
		return "", err
	}

	if outboundOnly {
		if err := blockInbound(g.Name); err != nil {
			return "", err
		}
	}

	return "/run/netns/" + g.Name, nil
}

const outboundOnlyRules = `table inet outward {
	chain input {
		type filter hook input priority 0; policy drop;
		iif lo accept
		ct state established,related accept
		meta l4proto ipv6-icmp accept
	}
}
`

func blockInbound(namespace string) error {
	cmd := exec.Command("ip", "netns", "exec", namespace, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(outboundOnlyRules)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("block connections to the guest (package nftables): %w: %s", err, out)
	}

	return nil
}

// Command returns a command that runs on the host's file system, in the network's namespace. A nil Network
// stands for the host's own.
func (n *Network) Command(argv ...string) *exec.Cmd {
	if n == nil {
		return exec.Command(argv[0], argv[1:]...)
	}

	return exec.Command("ip", append([]string{"netns", "exec", n.Name}, argv...)...)
}

// Listen opens a TCP listener of this process in the network's namespace; port 0 selects a free one.
func (n *Network) Listen(port int) (net.Listener, error) {
	return InNamespace("/run/netns/"+n.Name, func() (net.Listener, error) {
		return net.Listen("tcp4", fmt.Sprintf("%s:%d", n.Address, port))
	})
}

// Dial connects from the network's namespace.
func (n *Network) Dial(address string) (net.Conn, error) {
	return InNamespace("/run/netns/"+n.Name, func() (net.Conn, error) { return net.Dial("tcp4", address) })
}

// Dial connects from inside the guest, for example to its own 127.0.0.1:80.
func (g *Guest) Dial(address string) (net.Conn, error) {
	return InNamespace(fmt.Sprintf("/proc/%d/ns/net", g.pid), func() (net.Conn, error) {
		return net.Dial("tcp4", address)
	})
}

// InNamespace calls do in the network namespace at path. It moves only the current thread, so do must not hand work to
// other goroutines. A socket that do creates stays in that namespace afterwards.
func InNamespace[T any](path string, do func() (T, error)) (value T, err error) {
	runtime.LockOSThread()
	original, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return value, err
	}

	defer original.Close()

	if err := enterNamespace(path); err != nil {
		runtime.UnlockOSThread()
		return value, fmt.Errorf("enter %s: %w", path, err)
	}

	value, err = do()
	if back := unix.Setns(int(original.Fd()), unix.CLONE_NEWNET); back != nil {
		// The thread stays locked, so no other goroutine gets into the wrong namespace.
		return value, errors.Join(err, fmt.Errorf("leave %s: %w", path, back))
	}

	runtime.UnlockOSThread()
	return value, err
}

// enterNamespace moves the current thread into a network namespace.
func enterNamespace(path string) error {
	target, err := os.Open(path)
	if err != nil {
		return err
	}

	defer target.Close()

	return unix.Setns(int(target.Fd()), unix.CLONE_NEWNET)
}
