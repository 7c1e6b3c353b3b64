package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Recovered describes the state from which a recovered node continues.
type Recovered struct {
	Node    string    `json:"node"`
	Index   uint64    `json:"index"`   // last log entry
	Epoch   uint64    `json:"epoch"`   // the new epoch
	Time    time.Time `json:"time"`    // of the last log entry
	Dropped []string  `json:"dropped"` // names of the removed members
}

// Recover makes a stopped node the only member of its cluster, for use after a majority is permanently lost.
// cfg.ClusterAdvertise is the node's new address, or "" to keep the old one.
//
// The node keeps everything in its log, acknowledged or not, and starts a new epoch. Data that only other nodes had is
// lost. The other members stop with ErrRemoved if they contact this node, and their directories must never be used
// again. Recover fails without changing anything if the directory is in use or damaged.
func Recover(ctx context.Context, cfg Config) (*Recovered, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}

	if _, err := os.Stat(filepath.Join(cfg.DataDir, "node.json")); err != nil {
		return nil, fmt.Errorf("%s is not the directory of a member of a cluster: %w", cfg.DataDir, err)
	}

	lock, err := storage.Lock(cfg.DataDir)
	if err != nil {
		return nil, err
	}

	var out *Recovered
	err = storage.Guard(cfg.DataDir, func() error {
		out, err = recoverDataDir(ctx, cfg)
		return err
	})

	return out, errors.Join(err, lock.Close())
}

// recoverDataDir does the work of Recover, with the directory locked. It has raft.RecoverCluster replay the snapshot
// and the whole log into a temporary state machine, and write a new snapshot whose configuration has only this node.
// recovery.Snapshot supplies the content of that snapshot.
func recoverDataDir(ctx context.Context, cfg Config) (_ *Recovered, err error) {
	// Recover has checked that node.json exists, so this only loads.
	ident, err := loadOrCreateIdentity(ctx, cfg, peerAddr{Name: cfg.Name})
	if err != nil {
		return nil, err
	}

	if _, err := os.Stat(filepath.Join(cfg.DataDir, "raft")); err != nil {
		return nil, fmt.Errorf("the directory has no raft log, so there is nothing to recover: %w", err)
	}

	quiet := hclog.NewNullLogger()
	rec := &recovery{name: cfg.Name, addr: cfg.ClusterAdvertise, now: cfg.Now(), keys: ident.keys}

	// Keep the first error from the disk or the state machine. recovery.Snapshot refuses to continue after one.
	onFatal := func(err error) { rec.fatalErr.CompareAndSwap(nil, &err) }
	disk, err := openStorage(cfg, quiet, onFatal)
	if err != nil {
		return nil, err
	}

	defer func() { err = errors.Join(err, disk.Close()) }()

	options := state.Options{
		Version:     cfg.Version,
		Dir:         filepath.Join(cfg.DataDir, storeDir),
		BufferBytes: cfg.Timing.BufferBytes,
	}

	if rec.FSM, rec.store, err = newMachine(cfg.Tables, options, slog.New(slog.DiscardHandler), onFatal); err != nil {
		return nil, err
	}

	defer func() { err = errors.Join(err, rec.store.Close()) }()

	addr, err := rec.address(disk, ident)
	if err != nil {
		return nil, err
	}

	id := transport.Peer{Name: cfg.Name, Instance: ident.Instance}.ServerID()
	conf := raft.Configuration{Servers: []raft.Server{{ID: id, Address: raft.ServerAddress(addr)}}}
	raftConfig := cfg.Timing.RaftConfig(id)
	raftConfig.Logger = quiet

	// RecoverCluster requires a transport, but contacts nobody.
	_, trans := raft.NewInmemTransport(raft.ServerAddress(addr))
	err = raft.RecoverCluster(raftConfig, rec, disk.Cached, disk, disk.Snapshots, trans, conf)

	// Report a problem with the keys as it is. The advice below, to empty the directory, doesn't apply.
	if rec.keyErr != nil {
		return nil, rec.keyErr
	}

	if err != nil {
		return nil, fmt.Errorf("recovering (%s): %w", storage.RepairAdvice, err)
	}

	// The operator has chosen this node's data, so what it is known to have lost no longer matters.
	if err := os.RemoveAll(storage.MarksPath(filepath.Join(cfg.DataDir, "raft"))); err != nil {
		return nil, fmt.Errorf("recovering: %w", err)
	}

	slices.Sort(rec.out.Dropped)
	return &rec.out, nil
}

// recovery is the state machine of a recovery. The snapshot that raft takes at the end starts a new epoch.
type recovery struct {
	*fsm.FSM
	store    *state.Store
	name     string
	addr     string
	now      time.Time
	keys     *keyStore
	fatalErr atomic.Pointer[error] // why the log cannot be read or applied
	keyErr   error                 // why the recovery cannot continue although nothing is damaged
	out      Recovered
}

// address returns the address that the recovered node will use: the one that the operator specified, or else the node's
// last known address from the log, the snapshots or node.json, in that order.
func (r *recovery) address(disk *storage.Storage, boot *identity) (string, error) {
	if r.addr != "" {
		return r.addr, nil
	}

	// The log has the most recent configurations. Older ones survive only in snapshots.
	if addr, err := configuredAddress(disk.Cached, r.name); addr != "" || err != nil {
		return addr, err
	}

	metas, err := disk.Snapshots.List()
	if err != nil {
		return "", fmt.Errorf("reading the snapshots: %w", err)
	}

	for _, m := range metas {
		for _, s := range m.Configuration.Servers {
			if nameOf(s.ID) == r.name {
				return string(s.Address), nil
			}
		}
	}

	for _, p := range boot.Peers {
		if p.Name == r.name {
			return p.Cluster, nil
		}
	}

	return "", errors.New("the address of this node is not known: specify it with --cluster")
}

// configuredAddress searches the log backward for a raft configuration that includes the named node, and returns the
// node's address in it, or "" if there is none.
//
// A recovery uses it so that the node keeps its last known address.
func configuredAddress(logs raft.LogStore, name string) (string, error) {
	first, err1 := logs.FirstIndex()
	last, err2 := logs.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		return "", fmt.Errorf("reading the raft log: %w", err)
	}

	// Both indexes are 0 if the log is empty, and there is no entry 0.
	for i := last; i >= first && i > 0; i-- {
		var e raft.Log
		err := logs.GetLog(i, &e)
		if errors.Is(err, raft.ErrLogNotFound) {
			// In boltdb, a restored or received snapshot leaves a gap. That snapshot is newer than the remaining entries.
			break
		}

		if err != nil {
			return "", fmt.Errorf("reading the raft log: %w", err)
		}

		if e.Type != raft.LogConfiguration {
			continue
		}

		for _, s := range raft.DecodeConfiguration(e.Data).Servers {
			if nameOf(s.ID) == name {
				return string(s.Address), nil
			}
		}
	}

	return "", nil
}

// Snapshot returns the state with which a node continues alone after its cluster has lost its majority.
// raft.RecoverCluster calls it after replaying the log.
//
// The state consists of the replayed rows in a new epoch. Every other member becomes a former member, so that it is
// refused if it comes back. Snapshot also fills in r.out. It fails if the replay hit damage, the cluster was never
// initialized, or the node lacks a key that it needs.
func (r *recovery) Snapshot() (raft.FSMSnapshot, error) {
	if err := r.fatalErr.Load(); err != nil {
		return nil, *err
	}

	view := r.store.View()
	if view.Epoch() == 0 {
		return nil, errors.New("the cluster was not initialized when this node stopped: there is nothing to recover")
	}

	if r.keyErr = r.checkKeys(view); r.keyErr != nil {
		return nil, r.keyErr
	}

	var former []state.Row
	for _, m := range state.List[Member](view, allMembers) {
		if m.Name == r.name {
			continue
		}

		r.out.Dropped = append(r.out.Dropped, m.Name)
		f := newFormerMember(m, r.now.UTC())
		if _, ok := state.Get[formerMember](view, f.Key()); !ok {
			former = append(former, f)
		}
	}

	// Epochs are timestamps, but must increase even if the clock is behind.
	epoch := max(uint64(r.now.UnixMilli()), view.Epoch()+1)
	snapshot, err := r.store.NewEpoch(state.EpochOptions{
		Epoch: epoch,
		// NewEpoch deletes the rows that this function selects, which are the other members' rows.
		IsClusterRow: func(table, key string) bool {
			return table == (*Member)(nil).Table() && key != r.name
		},
		Add: former,
	})
	if err != nil {
		return nil, err
	}

	r.out.Node = r.name
	r.out.Index = view.Index()
	r.out.Epoch = epoch
	r.out.Time = view.Now()
	return fsm.NewSnapshot(snapshot), nil
}

// checkKeys returns an error if the node lacks a cluster key that its state is encrypted with, since it could
// not get the key from another node afterwards.
func (r *recovery) checkKeys(view *state.View) error {
	if missing := r.keys.missingKeyIDs(view); len(missing) > 0 {
		return model.Errorf(model.Conflict, "this node lacks the cluster key %s, which its state is encrypted with, "+
			"and after the recovery there is no other node to get it from: "+
			"put your copy there with `muster cluster key import FILE --data ...`, or the file %s of another node; "+
			"nothing was changed", strings.Join(missing, ", "), r.keys.path)
	}

	if err := TryKeys(state.AllDataKeys(view), r.keys.ring); err != nil {
		return fmt.Errorf("the keys in %s do not open the state (%s); nothing was changed: %w",
			r.keys.path, storage.RepairAdvice, err)
	}

	return nil
}
