package session

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"
)

const forwardTimeout = 10 * time.Second

var errNotForwarded = errors.New(
	"the machine forwards only to its loopback addresses and to the session-forward addresses in " +
		"/etc/muster-agent/agent.yaml")

// forward serves a channel for local port forwarding (ssh -L). It adds the target to the session's audit recording,
// connects to the target if that is allowed, and copies data in both directions until both sides are done. Errors in
// writing to the client are ignored, because they mean that it is gone.
func (s *server) forward(c ssh.NewChannel) {
	var to struct {
		Host     string
		Port     uint32
		From     string
		FromPort uint32
	}

	if ssh.Unmarshal(c.ExtraData(), &to) != nil || to.Port > 65535 || len(to.Host) > 255 {
		_ = c.Reject(ssh.ConnectionFailed, "the target is invalid")
		return
	}

	if s.record("forward: %s", net.JoinHostPort(to.Host, fmt.Sprint(to.Port))) != nil {
		return // the session has ended, and nothing may happen unrecorded
	}

	target, err := s.dial(to.Host, uint16(to.Port))
	if errors.Is(err, errNotForwarded) {
		_ = c.Reject(ssh.Prohibited, err.Error())
		return
	} else if err != nil {
		_ = c.Reject(ssh.ConnectionFailed, err.Error())
		return
	}

	defer target.Close()
	defer context.AfterFunc(s.ctx, func() { _ = target.Close() })()

	channel, requests, err := c.Accept()
	if err != nil {
		return
	}

	defer channel.Close()

	var wg sync.WaitGroup
	defer wg.Wait()

	wg.Go(func() {
		s.copy(channel, target)
		_ = channel.CloseWrite()
	})

	go func() {
		ssh.DiscardRequests(requests)
		_ = target.SetReadDeadline(time.Now()) // the client has closed the channel
	}()

	s.copy(target, channel)
	_ = target.CloseWrite()
}

// dial connects to the first allowed address of a host. It dials the address that it has checked, so a name cannot
// change in between.
func (s *server) dial(host string, port uint16) (conn *net.TCPConn, err error) {
	ctx, cancel := context.WithTimeout(s.ctx, forwardTimeout)
	defer cancel()

	addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}

	err = errNotForwarded
	for _, a := range addresses {
		a = a.Unmap()
		if !a.IsLoopback() && !slices.ContainsFunc(s.cfg.Forward, func(p netip.Prefix) bool { return p.Contains(a) }) {
			continue
		}

		if conn, err = dialAs(ctx, s.cfg.UID, netip.AddrPortFrom(a, port)); err == nil {
			break
		}
	}

	return conn, err
}

// dialAs connects with a socket that belongs to an account. Firewalls and local services would otherwise take the
// client for root.
func dialAs(ctx context.Context, uid int, to netip.AddrPort) (conn *net.TCPConn, err error) {
	err = onOwnThread(func() (err error) {
		if err := unix.Setfsuid(uid); err != nil {
			return err
		}

		conn, err = new(net.Dialer).DialTCP(ctx, "tcp", netip.AddrPort{}, to)
		return err
	})

	return conn, err
}
