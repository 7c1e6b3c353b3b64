package session

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	loginTimeout = 2 * time.Minute // a user may have to type the passphrase of a key
	maxChannels  = 64
	bufferSize   = 32 << 10

	// OpenSSH's client reports that its output is closed, as in "ssh host yes | head", only to a server whose version
	// starts with OpenSSH.
	serverVersion = "SSH-2.0-OpenSSH_compatible Muster"
)

var (
	errEnded   = errors.New("the node ended the session")
	errRevoked = errors.New("the node revoked the session")
)

// server serves one SSH connection.
type server struct {
	cfg    config
	stream net.Conn
	conn   *wire.SessionConn
	ctx    context.Context // ends with the session
	end    context.CancelCauseFunc

	active   atomic.Int64 // when a channel last had data, as a duration since began
	start    time.Time
	events   sync.Mutex    // one event at a time waits for its confirmation
	recorded chan struct{} // has the confirmation
	tracks   atomic.Uint32 // the number of the newest track
}

func newServer(ctx context.Context, stream net.Conn, cfg config) *server {
	s := &server{cfg: cfg, stream: stream, start: time.Now(), recorded: make(chan struct{}, 1)}
	s.ctx, s.end = context.WithCancelCause(ctx)
	s.conn = wire.NewSessionConn(noCloseConn{stream}, s.onFrame)
	return s
}

// serve runs the SSH server until the stream or s.ctx ends. It then closes the stream and hangs up on all
// programs. At most maxChannels channels are open at a time. It returns an error only if the login fails.
func (s *server) serve() error {
	var wg sync.WaitGroup
	defer wg.Wait()

	wg.Go(s.closeAtEnd)
	channels, err := s.login()
	if err != nil {
		s.end(err)
		return err
	}

	slots := make(chan struct{}, maxChannels)
	for {
		var c ssh.NewChannel
		select {
		case c = <-channels:
		case <-s.ctx.Done():
		}

		if c == nil { // the client has disconnected, or the session has ended
			s.end(io.EOF)
			return nil
		}

		select {
		case slots <- struct{}{}:
			wg.Go(func() {
				defer func() { <-slots }()
				s.serveChannel(c)
			})
		default:
			_ = c.Reject(ssh.ResourceShortage, "too many channels") // the connection may have ended
		}
	}
}

// noCloseConn is a stream whose Close does nothing. It keeps the SSH library from closing the stream before the node
// has been told why the session ended.
type noCloseConn struct{ net.Conn }

// Close does nothing.
func (noCloseConn) Close() error { return nil }

// closeAtEnd ends a session that is idle. At the end it sends the reason, and closes the stream.
func (s *server) closeAtEnd() {
	for s.ctx.Err() == nil {
		left := s.cfg.Idle - (time.Since(s.start) - time.Duration(s.active.Load()))
		if left <= 0 {
			s.end(fmt.Errorf("it was idle for %s", s.cfg.Idle))
		}

		sleep.For(s.ctx, left)
	}

	reason := ""
	if cause := context.Cause(s.ctx); !errors.Is(cause, io.EOF) {
		reason = cause.Error()
	}

	// Errors mean that the node is gone.
	_ = s.stream.SetWriteDeadline(time.Now().Add(time.Second))
	_ = s.conn.Send(wire.FrameEnd, []byte(reason))
	_ = s.stream.Close()
}

// onFrame handles a frame of the node.
func (s *server) onFrame(kind wire.FrameKind, _ []byte) error {
	if kind == wire.FrameRevoke {
		s.end(errRevoked)
	}

	if kind != wire.FrameRecorded {
		s.end(errEnded)
		return errEnded
	}

	sleep.Wake(s.recorded)

	return nil
}

// record adds an event to the session's recording, and waits until the node has written it. After an error, the caller
// must not do what the event describes.
func (s *server) record(format string, args ...any) error {
	return s.sendAndConfirm(wire.FrameEvent, fmt.Appendf(nil, format, args...))
}

// sendAndConfirm sends a frame for the recording, and waits until the node has written it.
func (s *server) sendAndConfirm(kind wire.FrameKind, payload []byte) error {
	s.events.Lock()
	defer s.events.Unlock()
	if err := s.conn.Send(kind, payload); err != nil {
		return err
	}

	select {
	case <-s.recorded:
		return s.ctx.Err()
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

// login performs the SSH handshake within loginTimeout, and returns the channels that the client opens. The client must
// log in as the session's account. The cluster has already authenticated the user, so the client needs a key only if
// the agent is configured with session-keys. In that case the key's fingerprint is added to the session's audit
// recording.
func (s *server) login() (<-chan ssh.NewChannel, error) {
	hostKey, err := ssh.NewSignerFromKey(s.cfg.HostKey)
	if err != nil {
		return nil, fmt.Errorf("host key: %w", err)
	}

	cfg := &ssh.ServerConfig{ServerVersion: serverVersion}
	cfg.AddHostKey(hostKey)
	if s.cfg.NeedsKey {
		cfg.PublicKeyCallback = s.checkKey
	} else {
		cfg.NoClientAuth = true
		cfg.NoClientAuthCallback = func(c ssh.ConnMetadata) (*ssh.Permissions, error) { return nil, s.checkAccount(c) }
	}

	late := time.AfterFunc(loginTimeout, func() { s.end(errors.New("the client did not log in")) })
	defer late.Stop()

	conn, channels, requests, err := ssh.NewServerConn(s.conn, cfg)
	if err != nil {
		return nil, fmt.Errorf("the client did not log in: %w", err)
	}

	go ssh.DiscardRequests(requests) // refuses remote forwarding
	if s.cfg.NeedsKey {
		err = s.record("key: %s", conn.Permissions.Extensions["key"])
	}

	return channels, err
}

func (s *server) checkAccount(c ssh.ConnMetadata) error {
	if c.User() != s.cfg.Account {
		return &ssh.BannerError{
			Err:     errors.New("another account"),
			Message: "This session is for the account " + s.cfg.Account + ".\r\n",
		}
	}

	return nil
}

// checkKey accepts a key of the machine's list. A client may also ask about keys that it does not have, so nothing is
// kept here: the library returns the permissions of the key that signed.
func (s *server) checkKey(c ssh.ConnMetadata, key ssh.PublicKey) (*ssh.Permissions, error) {
	if !slices.ContainsFunc(s.cfg.Keys, func(known []byte) bool { return bytes.Equal(known, key.Marshal()) }) {
		return nil, errors.New("the key is not in session-keys")
	}

	return &ssh.Permissions{Extensions: map[string]string{"key": ssh.FingerprintSHA256(key)}}, s.checkAccount(c)
}

func (s *server) serveChannel(c ssh.NewChannel) {
	switch c.ChannelType() {
	case "session":
		s.serveProgram(c)
	case "direct-tcpip":
		s.forward(c)
	default:
		// The connection may have ended.
		_ = c.Reject(ssh.Prohibited, "only programs and local forwarding of TCP are supported")
	}
}

// activityReader is a reader whose data keeps the session from being idle.
type activityReader struct {
	from io.Reader
	s    *server
}

// Read implements io.Reader. Once the session has ended, it drops what the client had sent ahead.
func (b activityReader) Read(p []byte) (int, error) {
	n, err := b.from.Read(p)
	if b.s.ctx.Err() != nil {
		return 0, errEnded
	}

	b.s.active.Store(int64(time.Since(b.s.start)))
	return n, err
}

// copy copies data of a channel until either side ends.
func (s *server) copy(to io.Writer, from io.Reader) {
	// An error ends it like EOF.
	_, _ = io.CopyBuffer(struct{ io.Writer }{to}, activityReader{from, s}, make([]byte, bufferSize))
}
