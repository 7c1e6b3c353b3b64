package fleetseed

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/test/site"
)

// EditSite changes the state of a running site: it saves a snapshot, lets edit write to it, and restores it. bin is the
// directory with the built programs.
func EditSite(ctx context.Context, s *site.Site, bin string, edit func(state.Updater) error) error {
	o, err := Open(ctx, s, bin, state.Options{}, time.Now())
	if err != nil {
		return err
	}

	if err := edit(o); err != nil {
		return errors.Join(err, o.Close())
	}

	return errors.Join(o.RestoreTo(ctx, s), o.Close())
}

// Offline is a copy of a site's state outside its cluster. Its methods are safe for concurrent use.
type Offline struct {
	*state.Store
	Now time.Time // of its transactions; change it only between them

	mu       sync.Mutex // held while a commit is applied
	logBytes int64
}

// Open copies the state of a running cluster by saving a snapshot and restoring it into a local store. The copy's clock
// starts at now, which may be in the past. Open fills in the tables and keys of options. The caller must close the
// result.
func Open(ctx context.Context, s *site.Site, bin string, options state.Options, now time.Time) (*Offline, error) {
	admin, err := s.Client(0)
	if err != nil {
		return nil, err
	}

	var saved bytes.Buffer
	if err := admin.Stream(ctx, client.Op{Name: "cluster.snapshot.save"}, nil, 0, &saved); err != nil {
		return nil, err
	}

	if options.Keys, err = exportKeys(ctx, s, bin); err != nil {
		return nil, err
	}

	if options.Tables, err = state.NewTables(orchestrate.Tables()...); err != nil {
		return nil, err
	}

	st, err := state.NewStore(options)
	if err != nil {
		return nil, err
	}

	o := &Offline{Store: st, Now: now}
	if err := st.Restore(&saved); err != nil {
		return nil, errors.Join(err, o.Close())
	}

	if now.Before(st.View().Now()) {
		if err := o.setTimeBack(); err != nil {
			return nil, errors.Join(err, o.Close())
		}
	}

	return o, nil
}

func (o *Offline) setTimeBack() error {
	sn, err := o.NewEpoch(state.EpochOptions{Time: o.Now, ResetTime: true})
	if err != nil {
		return err
	}

	var b bytes.Buffer
	if err := sn.Write(&b); err != nil {
		return err
	}

	return o.Restore(&b)
}

// RestoreTo replaces the state of a site with this one, and waits until its nodes are ready.
func (o *Offline) RestoreTo(ctx context.Context, s *site.Site) error {
	f, err := o.Save(s.Nodes[0].Dir)
	if err != nil {
		return err
	}

	return Restore(ctx, s, f)
}

// Save writes a snapshot to a file in dir that disappears when it is closed.
func (o *Offline) Save(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "snapshot-")
	if err != nil {
		return nil, err
	}

	w := bufio.NewWriterSize(f, 1<<20)
	if err := errors.Join(os.Remove(f.Name()), o.Snapshot().Write(w), w.Flush()); err != nil {
		return nil, errors.Join(err, f.Close())
	}

	return f, nil
}

// Restore replaces a cluster's state with a snapshot from Save, and waits until all nodes are ready again. It closes
// the snapshot.
func Restore(ctx context.Context, s *site.Site, snapshot *os.File) (err error) {
	defer func() { err = errors.Join(err, snapshot.Close()) }()

	admin, err := s.Client(0)
	if err != nil {
		return err
	}

	status, err := s.Status(ctx)
	if err != nil {
		return err
	}

	info, err := snapshot.Stat()
	if err != nil {
		return err
	}

	restore := client.Op{Name: "cluster.snapshot.restore", Query: url.Values{"cluster": {status.Cluster}}}
	if err := admin.Stream(ctx, restore, io.NewSectionReader(snapshot, 0, info.Size()),
		info.Size(), io.Discard); err != nil {
		return err
	}

	for i := range s.Nodes {
		if err := s.WaitReady(ctx, i); err != nil {
			return err
		}
	}

	return nil
}

// exportKeys returns the cluster's keys, which decrypt its snapshots.
func exportKeys(ctx context.Context, s *site.Site, bin string) (*seal.Keyring, error) {
	file := filepath.Join(s.Nodes[0].Dir, "exported-keys")
	export := exec.CommandContext(ctx, filepath.Join(bin, "muster"), "cluster", "key", "export", file,
		"--clear", "--data", filepath.Join(s.Nodes[0].Dir, "data"))
	if out, err := export.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("export the cluster's keys: %w: %s", err, out)
	}

	text, err := os.ReadFile(file)
	if err = errors.Join(err, os.Remove(file)); err != nil {
		return nil, err
	}

	return seal.ParseKeyring(text)
}

// View returns the current state.
func (o *Offline) View(context.Context) (*state.View, error) {
	return o.Store.View().WithTime(o.Now), nil
}

// Update applies a transaction, and repeats it after a conflict.
func (o *Offline) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	for ctx.Err() == nil {
		c, err := o.Attempt(state.TxOptions{Now: o.Now}, fn)
		if err != nil || c == nil {
			return err
		}

		if res, err := o.apply(c); err != nil || res.Outcome == state.Applied {
			return err
		}
	}

	return context.Cause(ctx)
}

func (o *Offline) apply(c *state.Commit) (state.Result, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.logBytes += int64(c.EncodedSize())
	b := o.Batch()
	b.Entry(o.AppliedIndex()+1, o.Now.UnixNano())
	res, err := b.Commit(c)
	if err != nil {
		b.Abort()
		return res, err
	}

	b.Publish()
	return res, nil
}

// LogBytes returns the size of all commits so far.
func (o *Offline) LogBytes() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.logBytes
}
