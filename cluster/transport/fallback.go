package transport

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"time"
)

// nameHeadStart is how long a dial by host name runs before the announced address is tried too. Waiting for it to fail
// isn't enough, because a node's old address often drops packets instead of refusing them.
const nameHeadStart = 300 * time.Millisecond

// dialEither races two dials to the same node, because DNS may return an old address until its TTL expires. It dials
// addr first. If that fails or takes longer than nameHeadStart, it also dials direct, the IP address that the node has
// announced, and accepts only a peer whose name is nodeName there. It returns the first connection that succeeds, or
// the error for addr if both fail.
func (m *Mux) dialEither(ctx context.Context, addr, nodeName, direct string, kind Kind) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, m.opt.HandshakeTimeout)
	defer cancel()

	type result struct {
		conn net.Conn
		err  error
	}

	results := make(chan result)
	returned := make(chan struct{})
	nameFailed := make(chan struct{})
	defer close(returned)

	// The loser may finish after we have returned. It then closes its own connection.
	report := func(r result) {
		select {
		case results <- r:
		case <-returned:
			if r.conn != nil {
				_ = closePlain(r.conn)
			}
		}
	}

	go func() {
		c, err := m.dialNode(ctx, addr, kind, m.opt)
		if err != nil {
			close(nameFailed)
		}

		report(result{c, err})
	}()

	go func() {
		select {
		case <-time.After(nameHeadStart):
		case <-nameFailed:
		case <-returned:
			return
		}

		// Drop this error: the one for addr is the one that an operator can act on.
		c, _ := m.dialNode(ctx, direct, kind, m.opt.restrictTo(nodeName))
		report(result{conn: c})
	}()

	var err error
	for range 2 {
		r := <-results
		if r.conn != nil {
			return r.conn, nil
		}

		err = cmp.Or(err, r.err)
	}

	return nil, err
}

// restrictTo returns options with which a dial refuses all nodes but one. An announced address may be old, or a
// loopback address.
func (o Options) restrictTo(node string) Options {
	authorize := o.AuthorizeOutbound
	o.AuthorizeOutbound = func(k Kind, p Peer) error {
		if p.Name != node {
			return fmt.Errorf("%s answers instead of %s", p.Name, node)
		}

		if authorize == nil {
			return nil
		}

		return authorize(k, p)
	}

	return o
}
