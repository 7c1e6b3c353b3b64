package session

import (
	"context"
	"io/fs"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	upkeepInterval = 2 * time.Second
	retryInterval  = time.Minute // copies that failed
	expireInterval = time.Hour
	// orphanAge is how long a file without a row is kept. Restoring a newer snapshot may bring the row back.
	orphanAge = 24 * time.Hour
)

// Run serves recordings to other nodes on ln, copies theirs, and deletes old ones. When ctx ends, it ends all sessions.
func (r *Relay) Run(ctx context.Context, ln net.Listener) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer r.stop()

	wg.Go(func() { r.serve(ctx, ln) })
	wg.Go(func() { r.repeat(ctx, r.closeAbandoned) })
	failed := map[string]time.Time{}
	purged := map[string]bool{}
	wg.Go(func() {
		// In one goroutine, a copy cannot be written while its file is deleted.
		r.repeat(ctx, func(ctx context.Context) {
			r.purgeDeleted(purged)
			r.copyMissing(ctx, failed)
		})
	})

	var expired time.Time
	r.repeat(ctx, func(ctx context.Context) {
		if time.Since(expired) > expireInterval && r.expire(ctx, time.Now()) {
			expired = time.Now()
		}
	})
}

func (r *Relay) guard() *panics.Guard { return r.cfg.Store.Local().Guard() }

// repeat calls work every upkeepInterval until ctx ends. Reading a row that cannot be decrypted panics, so repeat
// recovers from that, logs it, and continues with the next call.
func (r *Relay) repeat(ctx context.Context, work func(context.Context)) {
	once := func() (err error) {
		defer state.CatchUnreadable(&err)

		work(ctx)
		return nil
	}

	for sleep.For(ctx, upkeepInterval) {
		if err := r.guard().Try(once); err != nil {
			r.cfg.Log.Warn("a session cannot be read", "error", err)
		}
	}
}

// closeAbandoned ends the rows of sessions that a node had when it stopped, so that they do not count as open.
func (r *Relay) closeAbandoned(ctx context.Context) {
	for _, row := range state.List[model.HostSessionRow](r.cfg.Store.Local(), model.UnclosedHostSessions) {
		switch {
		case row.Node == r.cfg.Node && !r.isOpen(row.ID):
			r.markClosed(ctx, row.ID, errNodeStopped.Error())
		case row.Ended.IsZero() && r.cfg.Store.IsLeader() && !r.cfg.Members()[row.Node]:
			r.update(ctx, row.ID, func(tx *state.Tx, row *model.HostSessionRow) error {
				row.End(tx.Now(), "the cluster lost the node that relayed it")
				return state.Put(tx, row)
			})
		}
	}
}

// purgeDeleted deletes this node's files of the recordings that administrators have deleted. purged has the IDs of the
// sessions that earlier calls have dealt with.
func (r *Relay) purgeDeleted(purged map[string]bool) {
	view := r.cfg.Store.Local()
	earlier := maps.Clone(purged)
	clear(purged)
	for _, id := range state.Keys[model.HostSessionRow](view, model.DeletedRecordings) {
		purged[id] = true
		if earlier[id] {
			continue
		}

		row, _ := state.Get[model.HostSessionRow](view, id)
		if err := r.files.delete(fileOf(row)); err != nil {
			r.cfg.Log.Warn("the file of a deleted recording was not removed", "session", id, "error", err)
		}
	}
}

// copyMissing keeps a second copy of each SSH session's recording. The live nodes form a ring in the order of their
// names, and each node copies the finished recordings of its predecessor and then notes that in their rows. failed
// holds the time of each failed attempt by session id, so that it is not retried before retryInterval has passed.
func (r *Relay) copyMissing(ctx context.Context, failed map[string]time.Time) {
	members := r.cfg.Members()
	maps.DeleteFunc(members, func(_ string, alive bool) bool { return !alive })
	alive := slices.Sorted(maps.Keys(members))
	position := slices.Index(alive, r.cfg.Node)
	if position < 0 || len(alive) < 2 {
		return
	}

	// The predecessor of the first node is the last.
	source := alive[(position+len(alive)-1)%len(alive)]
	maps.DeleteFunc(failed, func(_ string, when time.Time) bool { return time.Since(when) > retryInterval })
	for _, row := range state.List[model.HostSessionRow](r.cfg.Store.Local(), model.UncopiedHostSessions) {
		if row.Node != source || !failed[row.ID].IsZero() || ctx.Err() != nil {
			continue
		}

		if err := r.copy(ctx, row); err != nil {
			r.cfg.Log.Warn("a recording was not copied", "session", row.ID, "from", source, "error", err)
			failed[row.ID] = time.Now()
			continue
		}

		r.update(ctx, row.ID, func(tx *state.Tx, row *model.HostSessionRow) error {
			row.Copy = r.cfg.Node
			return state.Put(tx, row)
		})
	}
}

// expire deletes this node's recordings of SSH sessions that no longer have a row and are older than orphanAge. The
// delay matters because restoring a snapshot may bring the row back. On the leader it also calls expireRows. It needs
// an up-to-date view, so that a lagging node cannot delete files by mistake, and returns false if none is available.
func (r *Relay) expire(ctx context.Context, now time.Time) bool {
	viewCtx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()

	view, err := r.cfg.Store.View(viewCtx)
	if err != nil {
		return false
	}

	if r.cfg.Store.IsLeader() {
		r.expireRows(ctx, view, now)
	}

	err = r.files.each(func(id fileID, file fs.FileInfo) {
		if _, ok := state.Get[model.HostSessionRow](view, id.session); ok || now.Sub(file.ModTime()) < orphanAge {
			return
		}

		if err := r.files.delete(id); err != nil {
			r.cfg.Log.Warn("an old recording was not deleted", "error", err)
		}
	})
	if err != nil {
		r.cfg.Log.Warn("old recordings were not deleted", "error", err)
	}

	return true
}

// expireRows deletes the rows of SSH sessions that ended more than retention ago. It also repairs recordings that have
// lost one of their two nodes: the remaining node becomes the primary holder, and the cleared Copy field makes
// copyMissing create a new copy.
func (r *Relay) expireRows(ctx context.Context, view *state.View, now time.Time) {
	members := r.cfg.Members()
	removed := func(node string) bool {
		_, ok := members[node]
		return !ok
	}

	for _, id := range state.Keys[model.HostSessionRow](view, model.AllHostSessions) {
		switch row, _ := state.Get[model.HostSessionRow](view, id); {
		case ctx.Err() != nil:
			return
		case !row.Ended.IsZero() && now.Sub(row.Ended) > retention:
			r.update(ctx, row.ID, func(tx *state.Tx, row *model.HostSessionRow) error {
				state.Delete[model.HostSessionRow](tx, row.ID)
				return nil
			})
		// Node and Copy name the two nodes that hold the recording, and exactly one of them has left the cluster.
		case row.Copy != "" && removed(row.Copy) != removed(row.Node):
			r.update(ctx, row.ID, func(tx *state.Tx, row *model.HostSessionRow) error {
				if removed(row.Node) {
					row.Node = row.Copy
				}

				row.Copy = ""
				return state.Put(tx, row)
			})
		}
	}
}
