package session

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	checkInterval = 500 * time.Millisecond // between checks of the permission, the row and the agent

	// A node without a leader would not notice that a permission was revoked. Once its state is older than holdAfter, it
	// only pauses input, so that sessions survive an election. It ends them after giveUpAfter, or earlier if the user can
	// move to another node.
	holdAfter   = 4 * time.Second
	giveUpAfter = time.Minute
	drainFor    = 2 * time.Second // how long the last output of the machine may take to arrive
	maxReason   = 120             // bytes; a WebSocket has no room for more
)

// The reasons for the end of a session.
var (
	errClientLeft  = errors.New("closed")
	errMachineLost = errors.New("the connection to the machine was lost")
	errHostDeleted = revokedError("the host was deleted, or has another machine")
	errNotAllowed  = revokedError("the user lost the permission or the login")
	errTooLong     = fmt.Errorf("it lasted %.0f hours, which is the limit", maxDuration.Hours())
	errNoLeader    = errors.New("the node lost the cluster's leader, and cannot check permissions")
	errNodeStopped = errors.New("the node stopped")
	errNotRecorded = errors.New("the recording cannot be written")
)

// revokedError is a reason for the end of a session that also terminates its programs.
type revokedError string

func (e revokedError) Error() string { return string(e) }

// session is an open session. The embedded connection is the client's end of a pipe.
type session struct {
	net.Conn
	client net.Conn // the other end
	relay  *Relay
	row    model.HostSessionRow
	agent  *model.Agent

	allowed func(state.Reader) error
	ctx     context.Context // its cause is the reason
	end     context.CancelCauseFunc
	done    chan struct{} // closed once the end is stored

	machine *wire.SessionConn
	file    *file
	records *records
	caster  caster
	synced  time.Time // when the file was last flushed

	secretsRead  time.Time // when caster.secrets was last read
	secretsIndex uint64    // of the state at that time
}

func newSession(r *Relay, row model.HostSessionRow, allowed func(state.Reader) error) (s *session, err error) {
	s = &session{relay: r, row: row, allowed: allowed, done: make(chan struct{})}
	if s.records, err = newRecords(row.Secret); err != nil {
		return nil, err
	}

	s.caster.tracks = map[uint32]*track{}
	s.Conn, s.client = net.Pipe()
	s.ctx, s.end = context.WithCancelCause(context.Background())
	return s, nil
}

// HasClientLeft reports whether the client has ended the session.
func (s *session) HasClientLeft() bool { return errors.Is(context.Cause(s.ctx), errClientLeft) }

// Reason returns why the session has ended, in at most 120 printable bytes; "" while it is open.
func (s *session) Reason() string {
	if s.ctx.Err() == nil {
		return ""
	}

	text := printable(context.Cause(s.ctx).Error())
	return strings.ToValidUTF8(text[:min(len(text), maxReason)], "")
}

// Close ends the session, and waits until that is stored.
func (s *session) Close() error {
	s.end(errClientLeft)
	<-s.done
	return nil
}

// run relays SSH between the client and the machine until the session ends, and records what the machine reports. It
// then tells the machine why the session ended, closes the recording, and commits the end.
func (s *session) run(stream net.Conn) {
	defer s.relay.remove(s)

	s.caster.start = time.Now()

	// The node cannot decrypt SSH, so the machine sends what is to be recorded in separate frames, which go to s.record.
	s.machine = wire.NewSessionConn(stream, s.record)
	var wg sync.WaitGroup
	drained := make(chan struct{})
	wg.Go(func() {
		defer close(drained)
		s.endOnPanic(s.copyOutput)
	})

	wg.Go(func() { s.endOnPanic(s.copyInput) })

	// watch blocks until the session has ended.
	s.endOnPanic(s.watch)

	// The session has ended. Telling the machine may block or fail, which is harmless because closing the stream ends its
	// side too. Wait briefly, so that the machine's last output still reaches the recording.
	_ = s.client.Close()
	wg.Go(func() { _ = s.machine.Send(endFrame(context.Cause(s.ctx)), []byte(s.Reason())) })
	select {
	case <-drained:
	case <-time.After(drainFor):
	}

	_ = stream.Close() // nothing more is to be sent
	wg.Wait()
	writeErr := s.relay.guard().Try(func() error { return s.write(s.caster.lastLines()) })
	if err := errors.Join(writeErr, s.file.Close()); err != nil {
		s.relay.cfg.Log.Error("a recording may be incomplete", "session", s.row.ID, "error", err)
	}

	s.relay.markClosed(context.Background(), s.row.ID, s.Reason())
}

func (s *session) endOnPanic(work func()) {
	if !s.relay.guard().Run(work) {
		s.end(panics.ErrRecovered)
	}
}

// endFrame returns the kind of frame that tells the machine about the end of a session. Programs are only terminated if
// the user may no longer run them. A failure must not destroy their work.
func endFrame(reason error) wire.FrameKind {
	if _, isRevoked := errors.AsType[revokedError](reason); isRevoked {
		return wire.FrameRevoke
	}

	return wire.FrameEnd
}

// copyOutput passes SSH from the machine to the client. It continues after the client has left, so that a client cannot
// keep output from the recording by not reading it.
func (s *session) copyOutput() {
	buf := make([]byte, 64<<10)
	for {
		n, err := s.machine.Read(buf)
		if n > 0 {
			if _, err := s.client.Write(buf[:n]); err != nil {
				s.end(errClientLeft)
			}
		}

		if err != nil {
			s.end(errMachineLost)
			return
		}
	}
}

// copyInput passes SSH data from the client to the machine until the session ends. While this node's state is older
// than holdAfter, for example during an election, it holds the input back, because the user's permission may have been
// revoked without the node knowing.
func (s *session) copyInput() {
	buf := make([]byte, 64<<10)
	for {
		n, err := s.client.Read(buf)
		if err != nil {
			s.end(errClientLeft)
			return
		}

		held := false
		for s.ctx.Err() == nil && s.isStateOlderThan(holdAfter) {
			sleep.For(s.ctx, checkInterval)

			held = true
		}

		if held { // the permission may have been revoked in the meantime
			s.check()
		}

		if s.ctx.Err() != nil {
			return
		}

		if _, err := s.machine.Write(buf[:n]); err != nil {
			return // copyOutput gets the reason
		}
	}
}

func (s *session) isStateOlderThan(d time.Duration) bool {
	age, known := s.relay.cfg.Store.Age()
	return !known || age > d
}

// record handles a frame from the machine that is not SSH data. Input, output, resizes and events are encrypted and
// appended to the recording, and an end frame ends the session.
//
// Events and input say what the machine is about to do, and are acknowledged once they are in the recording. If the
// recording cannot be written, the session ends, so that nothing happens unrecorded. Any returned error stops the
// reading of the stream.
func (s *session) record(kind wire.FrameKind, payload []byte) error {
	if kind == wire.FrameEnd {
		// An end frame without a reason is a normal logout.
		if len(payload) == 0 {
			s.end(errClientLeft)
		} else {
			s.end(fmt.Errorf("the machine ended it: %.200s", payload))
		}

		return io.EOF
	}

	if err := s.readSecrets(); err != nil {
		s.end(err)
		return err
	}

	lines, err := s.caster.lines(kind, payload)
	if err != nil {
		return err
	}

	err = s.write(lines)
	needsReceipt := kind == wire.FrameEvent || kind == wire.FrameInput

	// Flush events to disk, but at most once a second.
	if err == nil && needsReceipt && time.Since(s.synced) > time.Second {
		err = s.file.disk.Sync()
		s.synced = time.Now()
	}

	switch {
	case model.CodeOf(err) == model.Conflict: // a size limit, whose message is meant for the user
		s.end(err)
	case err != nil:
		s.relay.cfg.Log.Error("a recording cannot be written, so its session ends", "session", s.row.ID, "error", err)
		s.end(errNotRecorded)
	case needsReceipt && s.ctx.Err() == nil:
		return s.machine.Send(wire.FrameRecorded, nil)
	}

	return err
}

// write appends lines to the recording.
func (s *session) write(lines []byte) error {
	if len(lines) == 0 {
		return nil
	}

	_, err := s.file.Write(s.records.seal(lines))
	return err
}

// readSecrets updates the secrets that are masked in the recording, at most once a second.
func (s *session) readSecrets() (err error) {
	defer state.CatchUnreadable(&err)

	view := s.relay.cfg.Store.Local()
	if view.Index() == s.secretsIndex || time.Since(s.secretsRead) < time.Second {
		return nil
	}

	// A host that was just deleted has no secrets in the state, but its last output may still show them.
	if secrets := plan.KnownSecrets(view, s.row.HostID); secrets != nil {
		s.caster.secrets = secrets
	}

	s.secretsIndex = view.Index()
	s.secretsRead = time.Now()
	return nil
}

// watch returns when the session has ended, and ends it when it may not continue.
func (s *session) watch() {
	for range sleep.Every(s.ctx, checkInterval) {
		s.check()
	}
}

// check ends the session if it may not continue.
func (s *session) check() {
	if err := s.endReason(); err != nil {
		s.end(err)
	}
}

// endReason returns the reason why the SSH session must end, or nil if it may continue. It only reads this node's local
// state, so any node can end a session by writing its row, without sending a message.
func (s *session) endReason() (err error) {
	defer state.CatchUnreadable(&err)

	view := s.relay.cfg.Store.Local().WithTime(time.Now()) // logins expire without a write
	row, exists := state.Get[model.HostSessionRow](view, s.row.ID)
	agent, enrolled := state.Find[model.Agent](view, model.AgentOfHost(s.row.HostID))
	switch {
	case !exists || !enrolled || agent.ID != s.agent.ID:
		return errHostDeleted
	case row.IsKilled:
		return revokedError(row.Reason)
	case !row.Ended.IsZero():
		return errors.New(row.Reason)
	case s.allowed(view) != nil:
		return errNotAllowed
	case time.Since(s.caster.start) > maxDuration:
		return errTooLong
	// Without a leader, this node cannot learn that a permission was revoked.
	case s.isStateOlderThan(giveUpAfter), s.relay.cfg.TurnAway != nil && s.relay.cfg.TurnAway():
		return errNoLeader
	}

	return nil
}
