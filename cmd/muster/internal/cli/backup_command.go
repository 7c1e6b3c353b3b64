package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
)

// backupCommand declares "muster backup", which saves, restores and checks copies of the cluster's whole
// state.
func backupCommand() command {
	return command{
		use:    "backup",
		plural: "backups",
		short:  "Save, check and restore backups of the whole cluster",
		long: `Save, restore and check snapshots of the whole cluster.

A snapshot is a consistent copy of all data: organizations, hosts, settings, users, changes. Settings and other
secrets in it are encrypted with the cluster key, which is in no snapshot: store a copy of the key separately
(muster cluster key export). Names and hashes of passwords are not encrypted, so protect a snapshot like a password.
save and restore call the first node in --server that responds, and need a cluster administrator.
FILE may also be a directory in DATA/snapshots or DATA/cluster/raft/snapshots. verify needs no server.
Neither do list and fetch, which read the backups in S3. A backup is encrypted as a whole, so restore and
verify need --key-file for it.`,
		example: "  muster backup save muster.snapshot\n  muster backup verify muster.snapshot\n" +
			"  muster backup restore muster.snapshot",
		sub: []command{
			{
				use:   "save FILE",
				short: "Write a snapshot of the running cluster to a file",
				run:   saveSnapshot,
				long: `Write a snapshot of the running cluster to a file. It contains all changes that were
acknowledged before. The file is created with mode 0600 once it is complete and checked, and replaces an existing
one. FILE may also be a link, a pipe or a device, or - for the standard output. For the last three the snapshot is
first written to $TMPDIR, which needs room for it.

It contains secrets: protect it like a password.`,
			},
			listBackupsCommand(), fetchBackupCommand(),
			{
				use:   "restore FILE",
				short: "Replace the state of the running cluster with a snapshot",
				route: "cluster.snapshot.restore",
				extra: 1,
				run:   restoreSnapshot,
				flags: func(f *pflag.FlagSet) {
					f.Bool("yes", false, "do not ask")
					f.Bool("as-copy", false, "rehearse a restore: keep this cluster's identity, and pause agents, jobs, "+
						"webhooks, mail, platforms, backups and the audit export")
					keyFileFlags(f, ", of the cluster that the snapshot is of")
				},
				long: `Replace the state of the running cluster by a snapshot, on all nodes at the same time. The
members, join tokens, node certificates and keys of the cluster remain. So a snapshot of three nodes can be restored
into one, into five, or into a new cluster. That cluster takes over the id and the CA that agents pin, so they
connect to it automatically. The secrets in the snapshot need the key of the cluster in which it was saved: for
another cluster, pass the key with --key-file, and export that cluster's own keys afterwards.

A new epoch begins, so older cursors and ETags are invalid. Rollouts that were open in the snapshot are paused and
listed, because they may have been canceled or reverted later: resume, cancel or revert each. Users and passwords
come from the snapshot. The file is checked before anything changes, here and by the node.`,
			},
			{
				use:    "verify FILE",
				short:  "Read a whole snapshot and check its checksums",
				access: offline,
				flags: func(f *pflag.FlagSet) {
					keyFileFlags(f, " that is to open it")
					f.Bool("tables", false, "also list the number and size of the rows in each table")
				},
				run: verifySnapshot,
				long: `Read a whole snapshot and check its checksums. The exit status is 0 if it is complete, and 1
if it is damaged; then it shows where. It lists the cluster keys that encrypt the snapshot. With --key-file it
checks whether that file can decrypt it.`,
			},
		},
	}
}

func saveSnapshot(s *session) error {
	var sum *summary
	err := s.writeOutput(s.args[0], func(f *os.File) error {
		m := s.meter(f, "received")
		err := s.cl.Stream(s.ctx, client.Op{Name: "cluster.snapshot.save"}, nil, 0, m)
		m.end()
		if err != nil {
			return err
		}

		if sum, err = summarize(f.Name(), nil); err != nil {
			return fmt.Errorf("the snapshot is incomplete, and was deleted: %w", err)
		}

		return nil
	})
	if err != nil {
		return err
	}

	sum.File = s.args[0]
	return s.printSummary(sum, false)
}

// restoreSnapshot replaces the running cluster's state with a snapshot. It verifies the file locally, has the user
// confirm by typing the start of the cluster's ID, and then uploads the keys from --key-file, if any, followed by the
// snapshot.
func restoreSnapshot(s *session) error {
	keyring, err := s.keyFile(s.text("key-file"))
	if err != nil {
		return err
	}

	sum, _, err := readSnapshot(s.args[0], keyring) // the cluster may have keys that the file lacks
	if err != nil {
		return err
	}

	var status spec.ClusterStatus
	if err := s.cl.Call(s.ctx, client.Op{Name: "cluster.show"}, &status); err != nil {
		return err
	}

	var members []string
	for _, progress := range status.Members {
		members = append(members, progress.Name)
	}

	shortID := status.Cluster[:min(8, len(status.Cluster))]
	if err := s.confirm(shortID, fmt.Sprintf("This replaces everything in the cluster %s (%s) by its state of %s.",
		shortID, strings.Join(members, ", "), sum.Time.Format(time.RFC3339))); err != nil {
		return err
	}

	// The ID makes the server refuse the request if it reaches another cluster than the one just confirmed.
	op := client.Op{Name: "cluster.snapshot.restore", Query: url.Values{"cluster": {status.Cluster}}}
	if s.on("as-copy") {
		op.Query.Set("as_copy", "true")
	}

	var keys []byte
	if keyring != nil {
		// The keys precede the snapshot in the request body, and this parameter says where they end.
		keys = keyring.Text()
		op.Query.Set("keys", strconv.Itoa(len(keys)))
	}

	f, err := openSnapshot(s.args[0], keyring)
	if err != nil {
		return err
	}

	defer f.Close() //nolint:errcheck // read only

	progress := s.meter(io.Discard, "sent")
	var response bytes.Buffer
	err = s.cl.Stream(s.ctx, op, io.MultiReader(bytes.NewReader(keys), io.TeeReader(f, progress)),
		int64(sum.Bytes)+int64(len(keys)), &response)
	progress.end()
	if err != nil {
		return err
	}

	s.note("the snapshot was restored; users and passwords now come from the snapshot")
	if keyring != nil && !keyring.Has(status.Key.ID) {
		s.note("%s does not open the snapshots that this cluster saves: run muster cluster key export on one of its nodes",
			s.text("key-file"))
	}

	return errors.Join(s.printSummary(sum, false), s.notePausedRollouts(response.Bytes()))
}

// summary describes a snapshot.
type summary struct {
	File          string                     `json:"file"`
	Index         uint64                     `json:"index"`
	Term          uint64                     `json:"term"`
	Epoch         uint64                     `json:"epoch"`
	Schema        uint32                     `json:"schema"`
	SchemaVersion string                     `json:"schemaVersion,omitempty"`
	Time          time.Time                  `json:"time"`
	Bytes         uint64                     `json:"bytes"`
	SHA256        string                     `json:"sha256"`
	Rows          uint64                     `json:"rows"`
	Tables        map[string]state.TableSize `json:"tables"`
	Keys          []string                   `json:"keys"`              // ids of the cluster keys that encrypt it
	KeyFile       string                     `json:"keyFile,omitempty"` // key file that decrypts it
	Damage        string                     `json:"damage,omitempty"`
}

// openSnapshot opens the snapshot at path for reading. path may be a snapshot file, a checkpoint or Raft snapshot
// directory from a node's data directory, or an encrypted backup, which keys must decrypt.
func openSnapshot(path string, keys *seal.Keyring) (io.ReadCloser, error) {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		r, err := cluster.OpenSnapshotDir(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, usagef("%s is not a snapshot: specify a file that muster backup save wrote, "+
				"or one of the entries of DATA/snapshots or DATA/cluster/raft/snapshots", path)
		}

		return r, err
	}

	f, err := os.Open(path)
	if err != nil {
		return nil, usageError(fmt.Errorf("reading the snapshot: %w", err))
	}

	r, err := decryptBackup(f, keys)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}

	return struct {
		io.Reader
		io.Closer
	}{r, f}, nil
}

// summarize is readSnapshot, and also checks that keys, unless nil, decrypt the secrets.
func summarize(path string, keys *seal.Keyring) (*summary, error) {
	sum, sealed, err := readSnapshot(path, keys)
	if err == nil && keys != nil {
		if err := cluster.TryKeys(sealed, keys); err != nil {
			return sum, fmt.Errorf("%s: the key file does not decrypt it: %w", path, err)
		}
	}

	return sum, err
}

// readSnapshot reads a whole snapshot, and returns its summary and its encrypted data keys. keys is needed only for an
// encrypted backup. For a damaged snapshot, it returns both a summary of what could be read and an error.
func readSnapshot(path string, keys *seal.Keyring) (*summary, []*state.DataKeys, error) {
	f, err := openSnapshot(path, keys)
	if err != nil {
		return nil, nil, err
	}

	defer f.Close() //nolint:errcheck // read only

	var sealed []*state.DataKeys
	contents, err := state.Inspect(f, func(r state.RawRow) error {
		d, ok, err := state.ParseDataKeys(r)
		if ok {
			sealed = append(sealed, d)
		}

		return err
	})

	sum := &summary{
		File:          path,
		Index:         contents.Index,
		Term:          contents.Term,
		Epoch:         contents.Epoch,
		Schema:        contents.Schema,
		SchemaVersion: contents.SchemaVersion,
		Time:          contents.Time,
		Bytes:         contents.Bytes,
		SHA256:        contents.SHA256,
		Rows:          contents.Rows,
		Tables:        contents.Tables,
		Keys:          cluster.SnapshotKeys(sealed),
	}
	if err != nil {
		sum.Damage = err.Error()
		return sum, nil, fmt.Errorf("%s: %w", path, err)
	}

	return sum, sealed, nil
}

func verifySnapshot(s *session) error {
	keys, err := s.keyFile(s.text("key-file"))
	if err != nil {
		return err
	}

	sum, err := summarize(s.args[0], keys)
	if sum == nil {
		return err
	}

	if err == nil && keys != nil {
		sum.KeyFile = s.text("key-file")
	}

	return errors.Join(s.printSummary(sum, s.on("tables")), err)
}

func (s *session) printSummary(sum *summary, tables bool) error {
	doc, err := json.Marshal(sum)
	if err != nil {
		return fmt.Errorf("printing: %w", err)
	}

	err = s.printOne(doc, columns("FILE", "file", "TIME", "time", "INDEX", "index", "TERM", "term", "EPOCH", "epoch",
		"SCHEMA", "schema", "BYTES", "bytes", "ROWS", "rows", "KEYS", "keys", "SHA256", "sha256"))
	if err != nil || !tables || !s.tabular() {
		return err
	}

	_, _ = fmt.Fprintln(s.w)
	return s.printTables(sum.Tables)
}

func (s *session) printTables(tables map[string]state.TableSize) error {
	var items []json.RawMessage
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		items = append(items,
			json.RawMessage(fmt.Sprintf(`{"table":%q,"rows":%d,"bytes":%d}`, name, tables[name].Rows, tables[name].Bytes)))
	}

	return s.printList(items, columns("TABLE", "table", "ROWS", "rows", "BYTES", "bytes"))
}
