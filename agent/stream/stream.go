// Package stream is the agent's end of a stream: a second outbound connection to a node, for traffic such as SSH
// sessions that would delay orders on the bus. See dispatch/stream/DESIGN.md.
package stream

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/dispatch/wire/framed"
)

const (
	dialTimeout = 10 * time.Second
	nextAddress = 300 * time.Millisecond // after which the next address is tried beside one that does not respond
)

// Call is all that Dial needs. It can be passed to another process as JSON, but contains secrets: use a pipe, not an
// argument.
type Call struct {
	Request wire.StreamRequest `json:"request"`
	Proxy   string             `json:"proxy,omitempty"` // as in bus.Config
}

// Handler serves the streams of one purpose. It returns once the stream is dialed, and ctx ends then. Its error is the
// response to the request.
type Handler func(ctx context.Context, call Call) error

// Refusal is an error of a Handler with one of the codes of wire.Answer. Other errors have wire.RefusedFailed.
type Refusal struct{ Code, Text string }

// Error returns the text.
func (r *Refusal) Error() string { return r.Text }

// Dial opens a stream, a dedicated connection for an SSH session or libvirt, to the first server node that accepts it.
// It tries the addresses in order, and starts the next attempt in parallel whenever one fails or takes longer than
// nextAddress. It takes at most 10 seconds, and ctx limits only the dialing.
func Dial(ctx context.Context, call Call) (*framed.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()

	results := make(chan dialResult)
	addresses := call.Request.Addresses
	var failures []string
	for started := 0; len(failures) < len(addresses); {
		var tryNext <-chan time.Time
		if started < len(addresses) {
			address := addresses[started]
			started++
			tryNext = time.After(nextAddress)
			go func() {
				conn, err := connect(ctx, call, address)
				results <- dialResult{conn, err}
			}()
		}

		var result dialResult
		select {
		case <-tryNext:
			continue
		case result = <-results:
		}

		// The hello identifies the stream and carries its secret. It is sent here instead of in the goroutines, so that only
		// one node at a time gets it.
		if result.err == nil {
			result.err = present(ctx, result.conn, call.Request.StreamHello)
		}

		if result.err == nil {
			go closeUnused(results, started-len(failures)-1)
			return framed.New(result.conn, call.Request.SilenceTimeout()), nil
		}

		failures = append(failures, result.err.Error())
	}

	return nil, fmt.Errorf(
		"it reaches no node for a stream (%s): allow outgoing connections from the machine to these addresses",
		strings.Join(failures, "; "))
}

// dialResult is the outcome of connecting to one address.
type dialResult struct {
	conn net.Conn
	err  error
}

// closeUnused waits for the attempts that are still pending after another one has won, and closes their connections.
func closeUnused(results <-chan dialResult, pending int) {
	for range pending {
		if result := <-results; result.err == nil {
			_ = result.conn.Close()
		}
	}
}

// connect opens a TLS connection to a node.
func connect(ctx context.Context, call Call, address string) (net.Conn, error) {
	raw, err := bus.DialTCP(ctx, call.Proxy, address)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", address, err)
	}

	config := (&bus.Pin{Digest: call.Request.CA}).Config()
	config.ServerName, _, _ = net.SplitHostPort(address) // it was dialed
	config.NextProtos = []string{bus.Protocol, wire.StreamProtocol}
	conn := tls.Client(raw, config)
	if err := negotiate(ctx, conn); err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("%s: %w", address, err)
	}

	return conn, nil
}

// negotiate completes the TLS handshake, and checks that the server speaks the protocol of streams.
func negotiate(ctx context.Context, conn *tls.Conn) error {
	if err := conn.HandshakeContext(ctx); err != nil {
		return err
	}

	if conn.ConnectionState().NegotiatedProtocol != wire.StreamProtocol {
		return errors.New("the server accepts no streams")
	}

	return nil
}

// present sends the hello. It closes the connection if that fails.
func present(ctx context.Context, conn net.Conn, hello wire.StreamHello) error {
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline) // writing returns the error
	if err := hello.Present(conn); err != nil {
		_ = conn.Close()
		return fmt.Errorf("%s: %w", conn.RemoteAddr(), err)
	}

	_ = conn.SetDeadline(time.Time{})
	return nil
}
