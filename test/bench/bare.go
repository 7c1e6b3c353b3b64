package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/go-memdb"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"

	"github.com/muster-hq/muster/cluster/storage"
)

// bareArgs configures a node of plain Raft.
type bareArgs struct{ Name, Dir, Store string }

// bare is a node of plain Raft. It uses the log store and settings of Muster, and a state machine that only
// puts rows into go-memdb.
type bare struct {
	raft  *raft.Raft
	addr  raft.ServerAddress
	store io.Closer
	value string
}

// newBare starts a node of plain Raft, the baseline for Muster's commits, from JSON-encoded bareArgs. The node belongs
// to no cluster until one of the nodes receives the request "bootstrap".
func newBare(_ context.Context, raw json.RawMessage) (_ part, err error) {
	a, err := decode[bareArgs](raw)
	if err != nil {
		return nil, err
	}

	silent := hclog.NewNullLogger()
	store, err := openStore(a.Store, a.Dir)
	if err != nil {
		return nil, err
	}

	defer func() {
		if err != nil {
			err = errors.Join(err, store.Close())
		}
	}()

	cache, err := raft.NewLogCache(1024, store) // as in Muster
	if err != nil {
		return nil, err
	}

	trans, err := raft.NewTCPTransportWithLogger("127.0.0.1:0", nil, 3, 5*time.Second, silent)
	if err != nil {
		return nil, err
	}

	machine, err := newBareMachine()
	if err != nil {
		return nil, err
	}

	rc := timing().RaftConfig(raft.ServerID(a.Name))
	rc.Logger = silent

	// Otherwise its idle leader would take processor time from Muster.
	rc.CommitTimeout = raft.DefaultConfig().CommitTimeout
	r, err := raft.NewRaft(rc, machine, cache, store, raft.NewInmemSnapshotStore(), trans)
	return &bare{raft: r, addr: trans.LocalAddr(), store: store, value: text()}, err
}

// raftStore is a log store that also holds Raft's term and vote.
type raftStore interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

func openStore(kind, dir string) (s raftStore, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("making a directory: %w", err)
	}

	if kind == storeBolt {
		s, err = raftboltdb.New(raftboltdb.Options{
			Path:                    filepath.Join(dir, "log.db"),
			BoltOptions:             storage.BoltOptions(),
			MsgpackUseNewTimeFormat: true,
		})
	} else {
		s, err = wal.Open(dir, wal.WithSegmentSize(16<<20), wal.WithLogger(hclog.NewNullLogger())) // as in Muster
	}

	if err != nil {
		return nil, fmt.Errorf("opening the log: %w", err)
	}

	return s, nil
}

func (b *bare) do(ctx context.Context, what string, raw json.RawMessage) (any, error) {
	switch what {
	case "addr":
		return b.addr, nil
	case "bootstrap":
		c, err := decode[raft.Configuration](raw)
		if err != nil {
			return nil, err
		}

		return nil, b.raft.BootstrapCluster(c).Error()
	case "state":
		return nodeState{
			Leader: b.raft.State() == raft.Leader,
			Voters: len(b.raft.GetConfiguration().Configuration().Servers),
		}, nil
	case "load":
		a, err := decode[loadArgs](raw)
		if err != nil {
			return nil, err
		}

		return drive(ctx, a, b.commit)
	}

	return nil, fmt.Errorf("a node of plain Raft has no operation %s", what)
}

// commit commits the same row as member.commit.
func (b *bare) commit(_ context.Context, client int) (bool, error) {
	row := newRow(client, b.value)
	entry := strings.Join(append([]string{row.Key(), string(row.Value)}, row.Ranges()...), "\n")
	f := b.raft.Apply([]byte(entry), 0)
	if err := f.Error(); err != nil {
		return false, err
	}

	err, _ := f.Response().(error)
	return err == nil, err
}

func (b *bare) close() error { return errors.Join(b.raft.Shutdown().Error(), b.store.Close()) }

// bareRow is a row in the state machine of plain Raft, with the same value and indexes as in Muster.
type bareRow struct {
	Key, Value string
	Ranges     []string
}

// bareMachine is a state machine that puts rows into go-memdb.
type bareMachine struct{ db *memdb.MemDB }

func newBareMachine() (*bareMachine, error) {
	db, err := memdb.NewMemDB(&memdb.DBSchema{Tables: map[string]*memdb.TableSchema{"rows": {
		Name: "rows",
		Indexes: map[string]*memdb.IndexSchema{
			"id":     {Name: "id", Unique: true, Indexer: &memdb.StringFieldIndex{Field: "Key"}},
			"ranges": {Name: "ranges", Indexer: &memdb.StringSliceFieldIndex{Field: "Ranges"}},
		},
	}}})

	return &bareMachine{db}, err
}

// Apply implements raft.FSM.
func (m *bareMachine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM: one transaction for a batch, as in Muster.
func (m *bareMachine) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	txn := m.db.Txn(true)
	for i, l := range logs {
		if l.Type != raft.LogCommand {
			continue
		}

		lines := strings.Split(string(l.Data), "\n")
		if err := txn.Insert("rows", &bareRow{Key: lines[0], Value: lines[1], Ranges: lines[2:]}); err != nil {
			out[i] = err
		}
	}

	txn.Commit()
	return out
}

// Snapshot implements raft.FSM. The benchmark ends before a snapshot is due.
func (*bareMachine) Snapshot() (raft.FSMSnapshot, error) {
	return nil, errors.New("plain Raft writes no snapshots here")
}

// Restore implements raft.FSM.
func (*bareMachine) Restore(r io.ReadCloser) error {
	return errors.Join(errors.New("plain Raft restores no snapshots here"), r.Close())
}
