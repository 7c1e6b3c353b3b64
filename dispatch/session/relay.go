// Package session relays SSH sessions between users and managed machines, and stores their recordings. It runs on every
// node. See DESIGN.md.
package session

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of sessions.
const (
	maxPerHost         = 16
	maxPerOrganization = 256 // on one node
	maxDuration        = 12 * time.Hour
	maxRecording       = 64 << 20
	retention          = 90 * 24 * time.Hour
)

// Store is the state of the cluster, as a node has it.
type Store interface {
	// Update commits the writes of fn, which may run many times.
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
	// View returns a state that is at least as new as the call.
	View(ctx context.Context) (*state.View, error)
	// Local returns this node's state without waiting.
	Local() *state.View
	// Age returns how old the local state may be, false if that is unknown.
	Age() (time.Duration, bool)
	// IsLeader reports whether this node leads.
	IsLeader() bool
}

// Config configures a Relay. All fields except TurnAway are required.
type Config struct {
	Store Store
	Log   *slog.Logger
	Node  string // name of this node

	Dir      string      // for recordings
	Limit    int64       // bytes of recordings for each organization on this node
	DiskFull func() bool // whether recordings would take space that the state needs

	// DialAgent opens a stream to an agent. Its errors are model.Errors.
	DialAgent func(ctx context.Context, agent *model.Agent, p wire.SessionParams) (net.Conn, error)
	// DialNode connects to the listener that another node has given to Run.
	DialNode func(ctx context.Context, node string) (net.Conn, error)
	// Members returns the names of all nodes, and whether each is alive.
	Members func() map[string]bool
	// TurnAway reports whether users should move to another node, which ends their sessions. It may be nil.
	TurnAway func() bool
}

// Relay has the sessions and recordings of one node. It is safe for concurrent use.
type Relay struct {
	cfg   Config
	files *files

	mu      sync.Mutex
	open    map[string]*session // by id
	stopped bool
}

// New returns a relay. It fails if the directory cannot be read.
func New(cfg Config) (*Relay, error) {
	f, err := openFiles(cfg.Dir, cfg.Limit, cfg.DiskFull)
	if err != nil {
		return nil, err
	}

	return &Relay{cfg: cfg, files: f, open: map[string]*session{}}, nil
}

// Conn is the client's end of a session. It speaks SSH. Once Read has failed, Reason says why the session has ended.
type Conn = interface {
	net.Conn
	Reason() string
	HasClientLeft() bool
}

// Open starts a recorded SSH session with the host in row, and returns the client's end, which the caller must close.
// ctx only covers the opening.
//
// Before the agent is contacted, row is committed in one transaction with the writes of audit. allowed checks the
// user's permission, and is called repeatedly: the session ends as soon as it returns an error.
//
// Open returns Conflict if a limit is reached, and Unavailable if the node is stopping. It also passes on errors from
// the agent, audit and allowed.
func (r *Relay) Open(
	ctx context.Context,
	row model.HostSessionRow,
	audit func(*state.Tx) error,
	allowed func(state.Reader) error,
) (Conn, error) {
	row.Node = r.cfg.Node

	// This key encrypts the recording. It is only stored in the row, so deleting the row makes every copy unreadable.
	row.Secret = make([]byte, 32)
	_, _ = rand.Read(row.Secret) // never fails
	sess, err := newSession(r, row, allowed)
	if err != nil {
		return nil, err
	}

	if err := r.add(sess); err != nil {
		return nil, err
	}

	// Create the recording first, so that no session starts if there is no room for it.
	if sess.file, err = r.files.create(fileOf(&row), allowanceOf(&row, memberAllowance)); err != nil {
		r.remove(sess)
		return nil, err
	}

	stream, err := r.connect(ctx, sess, audit)
	if err != nil {
		if failed := errors.Join(sess.file.Close(), r.files.delete(fileOf(&row))); failed != nil {
			r.cfg.Log.Warn("an empty recording was not deleted", "session", row.ID, "error", failed)
		}

		r.remove(sess)
		return nil, err
	}

	go sess.run(stream)
	return sess, nil
}

// connect commits the row of an SSH session and its audit record, and then opens a stream to the host's agent. The
// transaction also checks the user's permission and the host's session limit. Committing first ensures that no session
// can exist without an audit record. If the agent cannot be reached, the row is deleted again, but the audit record
// stays.
func (r *Relay) connect(ctx context.Context, s *session, audit func(*state.Tx) error) (net.Conn, error) {
	err := r.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		var ok bool
		if s.agent, ok = state.Find[model.Agent](tx, model.AgentOfHost(s.row.HostID)); !ok {
			return model.Errorf(model.Conflict, "the machine of the host has no agent")
		}

		if len(state.Keys[model.HostSessionRow](tx, model.OpenSessionsOfHost(s.row.HostID))) >= maxPerHost {
			return model.Errorf(model.Conflict,
				"the host has %d open sessions, which is the limit: see muster session list --open", maxPerHost)
		}

		// The transaction may run several times, so it works on a copy.
		row := s.row
		row.Began = tx.Now()
		if err := s.allowed(tx); err != nil {
			return err
		}

		if err := state.Put(tx, &row); err != nil {
			return err
		}

		return audit(tx)
	})
	if err != nil {
		return nil, err
	}

	stream, err := r.dialAgent(ctx, s)
	if err != nil { // the audit log keeps the attempt
		r.update(context.WithoutCancel(ctx), s.row.ID, func(tx *state.Tx, row *model.HostSessionRow) error {
			state.Delete[model.HostSessionRow](tx, row.ID)
			return nil
		})
	}

	return stream, err
}

// dialAgent opens the stream of a session whose row was just committed.
func (r *Relay) dialAgent(ctx context.Context, s *session) (net.Conn, error) {
	// View waits until this node has applied the commit. The session ends as soon as the local state lacks its row.
	if _, err := r.cfg.Store.View(ctx); err != nil {
		return nil, err
	}

	return r.cfg.DialAgent(ctx, s.agent, wire.SessionParams{
		ID:      s.row.ID,
		User:    s.row.User,
		Account: s.row.Account,
		Address: s.row.Address,
		Browser: s.row.Client == model.ClientBrowser,
	})
}

// commitTimeout bounds writes that no request waits for.
const commitTimeout = 15 * time.Second

// update runs a transaction on the row of a session, if it exists. A failure is only logged, since Run repairs the row.
func (r *Relay) update(ctx context.Context, id string, write func(*state.Tx, *model.HostSessionRow) error) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	err := r.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		if row, ok := state.Edit[model.HostSessionRow](tx, id); ok {
			return write(tx, row)
		}

		return nil
	})
	if err != nil {
		r.cfg.Log.Warn("the state of a session was not stored", "session", id, "error", err)
	}
}

// markClosed stores that this node has closed the recording of a session.
func (r *Relay) markClosed(ctx context.Context, id, reason string) {
	r.update(ctx, id, func(tx *state.Tx, row *model.HostSessionRow) error {
		row.End(tx.Now(), reason)
		row.Closed = true
		row.Size = r.files.size(fileOf(row))
		return state.Put(tx, row)
	})
}

func (r *Relay) add(s *session) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.stopped {
		return model.Errorf(model.Unavailable, "this node is stopping: try another")
	}

	count := 0
	for _, other := range r.open {
		if other.row.OrgID == s.row.OrgID {
			count++
		}
	}

	if count >= maxPerOrganization {
		return model.Errorf(model.Conflict,
			"the organization has %d open sessions on this node, which is the limit: see muster session list --open",
			maxPerOrganization)
	}

	r.open[s.row.ID] = s
	return nil
}

func (r *Relay) remove(s *session) {
	r.mu.Lock()
	defer r.mu.Unlock()

	delete(r.open, s.row.ID)
	s.end(nil)
	close(s.done)
}

func (r *Relay) isOpen(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.open[id] != nil
}

// stop ends all sessions, and waits for them.
func (r *Relay) stop() {
	r.mu.Lock()
	r.stopped = true
	var all []*session
	for _, s := range r.open {
		s.end(errNodeStopped)
		all = append(all, s)
	}

	r.mu.Unlock()
	for _, s := range all {
		<-s.done
	}
}
