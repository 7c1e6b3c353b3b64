package fleetseed

import (
	"bytes"
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/lab/site"
)

// EditSite changes the state of a running site: it saves a snapshot, lets edit write to it, and restores it. bin is the directory
// with the built programs.
func EditSite(ctx context.Context, s *site.Site, bin string, edit func(state.Updater) error) error {
	admin, err := s.Client(0)
	if err != nil {
		return err
	}
	status, err := s.Status(ctx)
	if err != nil {
		return err
	}
	var saved bytes.Buffer
	if err := admin.Stream(ctx, client.Op{Name: "cluster.snapshot.save"}, nil, 0, &saved); err != nil {
		return err
	}
	keys, err := exportKeys(ctx, s, bin)
	if err != nil {
		return err
	}
	filled, err := editSnapshot(&saved, keys, edit)
	if err != nil {
		return err
	}
	restore := client.Op{Name: "cluster.snapshot.restore", Query: url.Values{"cluster": {status.Cluster}}}
	if err := admin.Stream(ctx, restore, bytes.NewReader(filled), int64(len(filled)), &bytes.Buffer{}); err != nil {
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
	export := exec.CommandContext(ctx, filepath.Join(bin, "muster"), "cluster", "key", "export", file, "--clear", "--data", filepath.Join(s.Nodes[0].Dir, "data"))
	if out, err := export.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("export the cluster's keys: %w: %s", err, out)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return seal.ParseKeyring(text)
}

func editSnapshot(saved *bytes.Buffer, keys *seal.Keyring, edit func(state.Updater) error) ([]byte, error) {
	tables, err := state.NewTables(orchestrate.Tables()...)
	if err != nil {
		return nil, err
	}
	st, err := state.NewStore(state.Options{Tables: tables, Keys: keys})
	if err == nil {
		err = st.Restore(saved)
	}
	if err != nil {
		return nil, err
	}
	if err := edit(offline{st}); err != nil {
		return nil, err
	}
	sn := st.Snapshot()
	var out bytes.Buffer
	err = sn.Write(&out)
	return out.Bytes(), err
}

// offline is a store outside a cluster.
type offline struct{ *state.Store }

// Update applies one transaction.
func (st offline) Update(_ context.Context, fn func(tx *state.Tx) error) error {
	c, err := st.Attempt(state.TxOptions{Now: time.Now()}, fn)
	if err != nil || c == nil {
		return err
	}
	b := st.Batch()
	b.Entry(st.View().Index()+1, time.Now().UnixNano())
	res, err := b.Commit(c)
	if err == nil && res.Outcome != state.Applied {
		err = fmt.Errorf("the commit was refused: %s", res.Outcome)
	}
	if err != nil {
		b.Abort()
		return err
	}
	b.Publish()
	return nil
}
