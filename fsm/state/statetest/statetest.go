// Package statetest provides a store for tests without raft. It encodes, verifies and applies transactions as a cluster
// with one node does.
package statetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
)

// DB is a store with its own log. Like a node of a cluster, it runs transactions and returns views.
type DB struct {
	st      *state.Store
	options state.Options

	mu     sync.Mutex
	index  uint64
	clock  func() time.Time
	before func(*state.Commit)
}

// New returns an empty store with the given tables, in epoch 1 and term 1. It uses the machine's clock.
func New(t testing.TB, tables ...state.TableDef) *DB {
	t.Helper()
	return NewOptions(t, state.Options{Tables: Tables(t, tables...)})
}

// Tables returns a set of tables.
func Tables(t testing.TB, defs ...state.TableDef) *state.Tables {
	t.Helper()
	tables, err := state.NewTables(defs...)
	if err != nil {
		t.Fatalf("tables: %v", err)
	}

	return tables
}

// NewOptions returns a database for a test, with a store that has the given options and no Raft. Like a new cluster, it
// starts epoch 1 (epochs count restores) and term 1, and activates a cluster key so that encrypted tables work. It uses
// the first key in o.Keys, or generates one if o.Keys is nil. The store is closed when the test ends.
func NewOptions(t testing.TB, o state.Options) *DB {
	t.Helper()
	if o.Keys == nil {
		o.Keys = &seal.Keyring{}
		o.Keys.Add(seal.NewKey())
	}

	st, err := state.NewStore(o)
	if err != nil {
		t.Fatalf("make a store: %v", err)
	}

	t.Cleanup(func() {
		if err := st.Close(); err != nil {
			t.Error(err)
		}
	})

	st.SetGuard(failingGuard(t))
	db := &DB{st: st, options: o, clock: time.Now}
	b := st.Batch()
	db.index = 1
	b.Entry(db.index, db.clock().UnixNano())
	b.SetEpoch(1)
	b.OpenTerm(1)
	b.Publish()
	if err := db.Inject(func(tx *state.Tx) error {
		return state.PutClusterKeys(tx, state.ClusterKeys{Active: o.Keys.IDs()[0]})
	}); err != nil {
		t.Fatalf("use a key: %v", err)
	}

	return db
}

// SetClock sets the source of the leader's time. The store's time still never goes back.
func (db *DB) SetClock(now func() time.Time) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.clock = now
}

// BeforeCommit sets a function that is called with each commit before it is verified. Use Inject in it to make a
// conflicting change: Update could wait for a lock that the interrupted transaction holds.
func (db *DB) BeforeCommit(f func(*state.Commit)) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.before = f
}

// Store returns the store.
func (db *DB) Store() *state.Store { return db.st }

// Update runs fn as an optimistic transaction and retries it on conflicts.
func (db *DB) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	_, err := db.UpdateIndex(ctx, fn)
	return err
}

// UpdateIndex is like Update, but also returns the raft index at which fn took effect, or the index of the view if it
// wrote nothing.
func (db *DB) UpdateIndex(ctx context.Context, fn func(tx *state.Tx) error) (uint64, error) {
	return state.RunIndex(ctx, db.st, db, state.TxOptions{}, fn)
}

// View returns the current state.
func (db *DB) View(ctx context.Context) (*state.View, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("view: %w", err)
	}

	return db.Local(), nil
}

// Local returns the current state.
func (db *DB) Local() *state.View { return db.st.View().WithTime(db.Now()) }

// Inject runs fn as a transaction once, without BeforeCommit and without waiting for locks. It fails if the commit is
// refused.
func (db *DB) Inject(fn func(tx *state.Tx) error) error {
	c, err := db.st.Attempt(state.TxOptions{Now: db.Now()}, fn)
	if err != nil || c == nil {
		return err
	}

	res, err := db.apply(c)
	if err != nil {
		return err
	}

	if res.Outcome != state.Applied {
		return fmt.Errorf("the injected change was refused: %s", res.Outcome)
	}

	return nil
}

// Propose encodes, decodes, verifies and applies a commit as a log entry of its own.
func (db *DB) Propose(ctx context.Context, c *state.Commit) (state.Result, error) {
	if err := ctx.Err(); err != nil {
		return state.Result{}, fmt.Errorf("propose: %w", err)
	}

	db.mu.Lock()
	before := db.before
	db.mu.Unlock()
	if before != nil {
		before(c)
	}

	return db.apply(c)
}

func (db *DB) apply(c *state.Commit) (state.Result, error) {
	c, err := state.DecodeCommit(c.Encode(make([]byte, 0, c.EncodedSize())))
	if err != nil {
		return state.Result{}, err
	}

	db.mu.Lock()
	defer db.mu.Unlock()

	db.index++
	b := db.st.Batch()
	b.Entry(db.index, db.clock().UnixNano())
	res, err := b.Commit(c)
	if err != nil {
		b.Abort()
		return state.Result{}, errors.Join(errors.New("the store is broken"), err)
	}

	b.Publish()
	return res, nil
}

// OpenTerm opens a later term, so that commits of earlier terms are refused.
func (db *DB) OpenTerm(term uint64) {
	db.mu.Lock()
	defer db.mu.Unlock()

	db.index++
	b := db.st.Batch()
	b.Entry(db.index, db.clock().UnixNano())
	b.OpenTerm(term)
	b.Publish()
}

// Current returns the time. The store is always current.
func (db *DB) Current(context.Context, uint64) (time.Time, error) { return db.Now(), nil }

// Now returns the time of the clock.
func (db *DB) Now() time.Time {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.clock()
}

// Save returns a snapshot of the current state.
func (db *DB) Save(t testing.TB) []byte {
	t.Helper()
	return Snapshot(t, db.st)
}

// Fork returns a separate database with the same tables and keys, whose state is a snapshot from Save. Unlike Restore,
// it starts no new epoch. The new database uses the machine's clock.
func (db *DB) Fork(t testing.TB, snapshot []byte) *DB {
	t.Helper()
	fork := NewOptions(t, db.options)
	if err := fork.st.Restore(bytes.NewReader(snapshot)); err != nil {
		t.Fatalf("restore: %v", err)
	}

	fork.index = fork.st.AppliedIndex()
	return fork
}

// Snapshot returns a snapshot of a store. Stores that have applied the same log entries have the same snapshot.
func Snapshot(t testing.TB, st *state.Store) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := st.Snapshot().Write(&b); err != nil {
		t.Fatalf("write a snapshot: %v", err)
	}

	return b.Bytes()
}

// Digest returns the SHA-256 of a store's snapshot, to compare states.
func Digest(t testing.TB, st *state.Store) string {
	t.Helper()
	return state.Digest(Snapshot(t, st))
}

// Restore replaces the state with a snapshot and starts a new epoch (epochs count restores), as a cluster does when it
// restores a backup. It loads the snapshot into a temporary store, which writes a second snapshot with the new epoch,
// and restores that one. Any error fails the test.
func (db *DB) Restore(t testing.TB, snapshot []byte) {
	t.Helper()
	backup, err := state.NewStore(state.Options{})
	if err != nil {
		t.Fatalf("read a snapshot: %v", err)
	}

	if err := backup.Restore(bytes.NewReader(snapshot)); err != nil {
		t.Fatalf("read a snapshot: %v", err)
	}

	db.mu.Lock()
	defer db.mu.Unlock()

	current := db.st.View()
	sn, err := backup.NewEpoch(state.EpochOptions{Term: current.Term(), Current: current})
	if err != nil {
		t.Fatalf("prepare the restored state: %v", err)
	}

	var b bytes.Buffer
	if err := sn.Write(&b); err != nil {
		t.Fatalf("restore: %v", err)
	}

	if err := db.st.Restore(&b); err != nil {
		t.Fatalf("restore: %v", err)
	}

	db.index = sn.Info().Index
}

// PutContent stores content that no row references yet, in a transaction of its own, and returns its digest.
func PutContent(ctx context.Context, u state.Updater, domain string, content []byte) (digest string, err error) {
	err = u.Update(ctx, func(tx *state.Tx) (err error) {
		digest, err = state.PutContent(tx, domain, content)
		return err
	})

	return digest, err
}
