package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/disk"
)

// SaveSnapshot writes a snapshot to w that contains every write that any node acknowledged before the call. It
// works on any node and delays no commit. Secrets stay encrypted and can be read only with the cluster's keys.
func (n *Node) SaveSnapshot(ctx context.Context, w io.Writer) (state.SnapshotInfo, error) {
	dctx, cancel := n.deadline(ctx)
	_, err := n.catchUp(dctx, 0)
	cancel()
	if err != nil {
		return state.SnapshotInfo{}, err
	}

	sn := n.store.Snapshot()
	if err := sn.Write(checkedStream{check: ctx.Err, w: w}); err != nil {
		return state.SnapshotInfo{}, err
	}

	return sn.Info(), nil
}

// BackupKeys returns the active cluster key, and all that this node has.
func (n *Node) BackupKeys() (active *seal.Key, all *seal.Keyring, err error) {
	all = n.keysWith(nil)
	active, err = all.Get(state.ClusterKeysOf(n.Local()).Active)
	return active, all, err
}

// checkedStream wraps a reader or a writer, and fails each call for which check returns an error.
type checkedStream struct {
	check func() error
	r     io.Reader
	w     io.Writer
}

func (c checkedStream) Read(p []byte) (int, error) {
	if err := c.check(); err != nil {
		return 0, err
	}

	return c.r.Read(p)
}

func (c checkedStream) Write(p []byte) (int, error) {
	if err := c.check(); err != nil {
		return 0, err
	}

	return c.w.Write(p)
}

// clusterRows returns a function that reports whether a row belongs to the cluster itself: members, tokens,
// certificates and keys. A restore does not change these.
func clusterRows() func(table, key string) bool {
	names := map[string]bool{}
	for _, d := range ownTables() {
		names[d.Name()] = true
	}

	return func(table, key string) bool { return names[table] || state.IsClusterKeyRow(table, key) }
}

// restoreRequest asks watchLeadership to run a restore.
type restoreRequest struct {
	ctx           context.Context
	backup        *state.Store
	releaseBackup func()        // called when backup is no longer needed; may be nil
	keys          *seal.Keyring // for reading the backup; nil: this cluster's keys
	done          chan error    // buffered

	asCopy    bool // see RestoreAsCopy
	resetTime bool // the new epoch begins at the time of this node's clock
}

// RestoreSealed replaces the state on all nodes with the snapshot read from r, and starts a new epoch. The snapshot's
// secrets are sealed, which means encrypted. keys may be nil if this cluster's own keys can read them. This node must
// be a voter, and becomes the leader. The whole snapshot is verified before anything changes. Concurrent writes are
// refused, rerun on the new state, or fail with Unknown.
//
// The cluster keeps its own members, join tokens, node certificates and keys, so the snapshot may come from a cluster
// of another size. The cluster ID and the CA that agents pin are taken from the snapshot. A snapshot from another
// cluster requires that cluster's keys, which are used only to rewrap the data keys and aren't stored.
//
// The error's code is Conflict if a key or disk space is missing, Invalid if the snapshot can't be restored,
// Unavailable if nothing was changed, and Unknown if the restore may have happened or may still happen. In the last
// case this node may stop; see Done.
func (n *Node) RestoreSealed(ctx context.Context, r io.Reader, keys *seal.Keyring) error {
	return n.restore(ctx, r, restoreRequest{keys: keys})
}

// restore loads and checks the snapshot in r, and runs the request with it.
func (n *Node) restore(ctx context.Context, r io.Reader, request restoreRequest) error {
	allTables, err := tables(n.cfg.Tables)
	if err != nil {
		return err
	}

	// Load the snapshot into a temporary store, so that a bad one never touches the state in use.
	dir := filepath.Join(n.cfg.DataDir, restoreDir, rand.Text())
	backup, err := state.NewStore(state.Options{
		Tables:      allTables,
		Dir:         dir,
		Engine:      disk.Pebble{},
		BufferBytes: n.cfg.Timing.BufferBytes,
	})
	if err != nil {
		return fmt.Errorf("creating a state for the backup: %w", err)
	}

	closeBackup := func() { _ = backup.Close() } // the next start deletes what is left
	defer closeBackup()

	// The snapshot's size isn't known in advance, so check the free space after every MiB.
	var size byteCounter
	checked := byteCounter(0)
	var diskErr error
	check := func() error {
		if size-checked > 1<<20 {
			checked = size
			diskErr = n.checkOwnRoom()
		}

		return cmp.Or(ctx.Err(), diskErr)
	}

	if err := backup.Restore(checkedStream{check: check, r: io.TeeReader(r, &size)}); err != nil {
		if diskErr != nil || errors.Is(err, state.ErrStorage) {
			return &model.Error{
				Code: model.Conflict,
				Err:  err,
				Messages: []string{"the backup does not fit on the disk of " + n.cfg.Name +
					": each node needs free space of twice its size; nothing was changed"},
			}
		}

		// Anything but a decoding error means that the upload broke off.
		if ctx.Err() != nil || !errors.Is(err, state.ErrDecode) {
			return &model.Error{
				Code:     model.Unavailable,
				Err:      err,
				Messages: []string{"the backup was not received completely; nothing was changed"},
			}
		}

		if errors.As(err, new(*state.SchemaError)) {
			return model.Errorf(model.Invalid, "the backup cannot be read by this version, and nothing was changed: %v", err)
		}

		return model.Errorf(model.Invalid, "the backup is damaged, and nothing was changed: %v", err)
	}

	if backup.Epoch() == 0 {
		return model.Errorf(model.Invalid, "the backup is from a cluster that was not initialized; nothing was changed")
	}

	if err := n.checkBackup(backup.View(), request); err != nil {
		return err
	}

	// The temporary store is deleted before the new state is loaded, which frees about the snapshot's size on this node.
	if err := n.checkRoomForRestore(ctx, int64(size), int64(size)); err != nil {
		return err
	}

	request.backup = backup
	request.releaseBackup = closeBackup
	return n.replaceState(ctx, request)
}

// checkBackup returns an error if the request can't restore the backup in this cluster.
func (n *Node) checkBackup(backup *state.View, request restoreRequest) error {
	if request.asCopy {
		if err := n.checkNotOriginal(backup); err != nil {
			return err
		}
	}

	return n.checkBackupKeys(backup, request.keys)
}

// replaceState makes this node the leader, has watchLeadership run the restore, and waits until the new epoch serves
// reads. It starts over while the restore certainly hasn't happened, for example because the node lost its leadership.
// See RestoreSealed for the error codes.
func (n *Node) replaceState(ctx context.Context, request restoreRequest) (err error) {
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	for {
		if err := n.becomeLeader(ctx); err != nil {
			return err
		}

		// Until watchLeadership accepts the request, a timeout means that nothing was done. After that, the outcome is
		// unknown, which the argument true to timeoutError reports.
		attempt := request
		attempt.ctx = ctx
		attempt.done = make(chan error, 1)
		select {
		case n.restores <- &attempt:
		case <-ctx.Done():
			return n.timeoutError(ctx.Err(), false)
		case <-n.done:
			return n.timeoutError(errors.New("this node is shutting down"), false)
		}

		select {
		case err = <-attempt.done:
		case <-ctx.Done():
			return n.timeoutError(ctx.Err(), true)
		case <-n.raftStopped:
			return n.timeoutError(raft.ErrRaftShutdown, true)
		}

		var refusal *model.Error
		switch {
		case err == nil:
			_, err := n.catchUp(ctx, 0) // waits until the term is open in the new epoch
			if err != nil {
				return n.timeoutError(err, true)
			}

			return nil
		case errors.As(err, &refusal):
			return refusal
		case !errors.Is(err, errNotDone):
			return n.timeoutError(err, true)
		}

		// The error wraps errNotDone, so nothing has changed and it is safe to try again.
		if e := n.backOff(ctx, err); e != nil {
			return n.timeoutError(e, false)
		}
	}
}

// becomeLeader makes this node the leader.
func (n *Node) becomeLeader(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Deadline)
	defer cancel()
	for !n.IsLeader() {
		if !n.isVoter(n.cfg.Name) {
			return model.Errorf(model.Conflict,
				"%s has no vote and so cannot lead the restore: ask another node; nothing was done", n.cfg.Name)
		}

		if err := n.checkClock(n.cfg.Name, n.cfg.Now()); err != nil {
			return err
		}

		err := cmp.Or(n.TransferLeadership(ctx, n.cfg.Name), errors.New("this node does not lead yet"))
		if e := n.backOff(ctx, err); e != nil {
			return n.timeoutError(e, false)
		}
	}

	return nil
}

var (
	errLogGrew        = errors.New("the log has grown")
	errRestoreUnknown = errors.New(
		"this node holds a restored state, and it is not known whether the cluster committed it: " +
			"start it again, and check whether the restore took effect")
)

// runRestore performs a restore. watchLeadership calls it between two leaderships, while none of the leader's
// background tasks runs and this node serves neither reads nor writes. An error that wraps errNotDone can be retried,
// and a *model.Error is final. After any other error, the outcome is unknown.
func (n *Node) runRestore(q *restoreRequest) error {
	n.restoring.Store(true)
	defer n.restoring.Store(false)

	// A change of the voters would add a log entry, and make restoreOnce start over.
	n.votersMu.Lock()
	defer n.votersMu.Unlock()
	if q.resetTime {
		// Hold back commits, because one stamped with the old time would move the time ahead again.
		resume, err := n.commits.pause(q.ctx)
		if err != nil {
			return fmt.Errorf("%w: %w", errNotDone, err)
		}

		defer resume()
	}

	for {
		if q.ctx.Err() != nil {
			return fmt.Errorf("%w: %w", errNotDone, q.ctx.Err())
		}

		if n.raft.State() != raft.Leader {
			return errNotLeading
		}

		err := n.restoreOnce(q)
		if errors.Is(err, errLogGrew) { // a commit was still in progress
			continue
		}

		return err
	}
}

// restoreOnce makes one attempt to install a restored state. The new state combines the backup's rows with the
// cluster's own current rows, such as members and keys, in a new epoch. A commit based on an earlier epoch is refused.
//
// Those current rows must not change between being read and being installed, or an acknowledged change would be lost.
// So restoreOnce commits a barrier entry, builds the state as of that entry, and lets raft install it only if the
// barrier is still the last entry. Otherwise it returns errLogGrew, and the caller tries again.
func (n *Node) restoreOnce(q *restoreRequest) error {
	backup := q.backup
	term := n.raft.CurrentTerm()

	// Opening the current term again changes nothing, which makes it a suitable barrier.
	barrier := fsm.Entry{Kind: fsm.KindOpenTerm, Term: term, Node: n.cfg.Name, Time: n.leaderNow()}
	barrierFuture := n.raft.Apply(barrier.Encode(nil), 0)
	if err := n.waitForRaft(barrierFuture.Error); err != nil {
		return fmt.Errorf("%w: %w", errNotDone, err)
	}

	current := n.store.View()
	if current.Index() != barrierFuture.Index() || current.Term() != term {
		return errLogGrew
	}

	now := n.leaderNow()
	if q.resetTime {
		now = n.cfg.Now()
	}

	// Epochs are timestamps, but the new one must exceed both earlier ones even if the clock is behind.
	epoch := max(uint64(now.UnixMilli()), current.Epoch()+1, backup.Epoch()+1)
	omit, add := q.identityRows()
	snapshot, err := backup.NewEpoch(state.EpochOptions{
		Epoch:        epoch,
		Term:         term,
		Time:         now,
		ResetTime:    q.resetTime,
		IsClusterRow: clusterRows(),
		Current:      current,
		OmitTables:   omit,
		Add:          add,
		Rewrap:       n.rewrapper(current, q.keys),
	})
	if err != nil {
		return err
	}

	// Raft needs the size up front, so serialize the state once just to count its bytes.
	var size byteCounter
	if err := snapshot.Write(checkedStream{check: q.ctx.Err, w: &size}); err != nil {
		return stateWriteError(err)
	}

	stream := pipe(func(w io.Writer) error {
		err := snapshot.Write(w)
		if err == nil && q.releaseBackup != nil { // makes room for loading the new state
			q.releaseBackup()
		}

		return err
	})
	defer stream.Close() //nolint:errcheck // read only

	// Raft accepts no other entries while it reads the state. So if the log still ends where the current state
	// was read, the new state contains every acknowledged change of the cluster's own rows.
	var grewErr error
	var began atomic.Bool
	checkLogOnce := sync.OnceFunc(func() {
		began.Store(true)
		if n.raft.LastIndex() != barrierFuture.Index() {
			grewErr = errLogGrew
		}
	})

	guarded := checkedStream{
		check: func() error {
			checkLogOnce()
			return grewErr
		},
		r: stream,
	}

	meta := &raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax,
		Index:   snapshot.Info().Index,
		Term:    term,
		Size:    int64(size),
	}

	n.log.Warn("the cluster's state is being replaced by a backup", "epoch", epoch,
		"backup_index", backup.AppliedIndex(), "backup_time", backup.Now(),
		"reset_time", q.resetTime)
	err = n.waitForRaft(func() error { return n.raft.Restore(meta, guarded, 0) })

	// machine.Restore hides a storage error from raft and stops the node instead, so look for that error too.
	err = cmp.Or(n.Err(), err)

	// A failure is harmless as long as the new snapshot hasn't reached the disk.
	switch stored, _ := n.disk.Snapshots.Newest(); {
	case err == nil:
		n.log.Warn("the cluster's state was replaced by a backup", "epoch", epoch)
		return nil
	case grewErr != nil:
		return grewErr
	case !began.Load():
		return fmt.Errorf("%w: %w", errNotDone, err)
	case stored <= barrierFuture.Index():
		return stateWriteError(err)
	}

	// This node has the restored state, but the others may never get it. It must not serve that state.
	n.log.Error("this node stops", "error", errRestoreUnknown, "cause", err)
	n.fail(fmt.Errorf("%w (%w)", errRestoreUnknown, err))
	return fmt.Errorf("%w: %w: %w", errUnknown, errRestoreUnknown, err)
}

func stateWriteError(err error) error {
	return &model.Error{
		Code:     model.Unavailable,
		Err:      err,
		Messages: []string{"the new state could not be written to this node's disk; nothing was changed"},
	}
}

// checkOwnRoom returns an error if this node's disk is nearly full.
func (n *Node) checkOwnRoom() error {
	if free, total, err := n.cfg.Disk.Space(n.cfg.DataDir); err == nil &&
		storage.NearlyFull(free-int64(n.cfg.Timing.BufferBytes), total) {
		return errors.New("the disk is nearly full")
	}

	return nil
}

// checkRoomForRestore returns Conflict if a reachable member lacks the space to both store and load a snapshot of the
// given size. freed is the number of bytes that this node will release before it loads the snapshot.
func (n *Node) checkRoomForRestore(ctx context.Context, size, freed int64) (err error) {
	n.fetchInfos(ctx, n.Members(), func(m *Member, in info, fetchErr error) {
		need := 2 * size
		if m.Name == n.cfg.Name {
			need -= freed
		}

		if fetchErr == nil && in.DiskTotal > 0 && storage.NearlyFull(in.DiskFree-need, in.DiskTotal) {
			err = model.Errorf(model.Conflict,
				"the restore would fill the disk of %s, which has %d MiB free, with %d MiB: make room; nothing was changed",
				m.Name, in.DiskFree>>20, need>>20)
		}
	})

	return err
}

// checkBackupKeys checks, before a restore changes anything, that the backup can be decrypted. Its rows are encrypted
// with data keys, and those with cluster keys. The available cluster keys are this node's and the ones in given, which
// may be nil. It returns a Conflict error if a key is missing, and an Invalid error if an encrypted data key is
// damaged.
func (n *Node) checkBackupKeys(backup *state.View, given *seal.Keyring) error {
	dataKeys := state.AllDataKeys(backup)
	available := n.keysWith(given)
	missing := slices.DeleteFunc(SnapshotKeys(dataKeys), available.Has)
	if len(missing) > 0 {
		hint := "pass --key-file with the file that `muster cluster key export` wrote there"
		if given != nil {
			hint = "the key file has " + strings.Join(given.IDs(), ", ") +
				" only: pass the key file of the cluster that the backup was taken from"
		}

		return model.Errorf(model.Conflict,
			"the backup is encrypted with the cluster key %s, which this cluster does not have: %s; nothing was changed",
			strings.Join(missing, ", "), hint)
	}

	// Having the right key IDs doesn't prove that the data keys are intact, so decrypt each one.
	if err := TryKeys(dataKeys, available); err != nil {
		if errors.Is(err, seal.ErrAuth) || errors.Is(err, seal.ErrForm) {
			return model.Errorf(model.Invalid, "the backup is damaged, and nothing was changed: %v", err)
		}

		return err
	}

	return nil
}

// keysWith returns this node's keys and the given ones.
func (n *Node) keysWith(given *seal.Keyring) *seal.Keyring {
	all := &seal.Keyring{}
	all.Add(n.keys.ring.Keys()...)
	if given != nil {
		all.Add(given.Keys()...)
	}

	return all
}

// rewrapper returns the function with which a restore adopts the backup's data keys. A data key that is wrapped with a
// foreign cluster key is unwrapped using given, and wrapped again with this cluster's active key.
func (n *Node) rewrapper(
	present *state.View, given *seal.Keyring,
) func(w seal.Wrapped, domain string) (seal.Wrapped, error) {
	active := state.ClusterKeysOf(present).Active
	all := n.keysWith(given)
	return func(w seal.Wrapped, domain string) (seal.Wrapped, error) {
		if n.keys.ring.Has(w.By) {
			return w, nil
		}

		if active == "" {
			return w, model.Errorf(model.Unavailable,
				"this cluster has no key of its own yet: try again in a moment; nothing was changed")
		}

		k, err := all.Unwrap(w, domain)
		if err != nil {
			return w, err
		}

		return n.keys.ring.Wrap(k, active)
	}
}
