package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// backupCommand declares "muster backup", which saves, restores and checks copies of the cluster's whole
// state.
func backupCommand() command {
	return command{
		use:    "backup",
		plural: "backups",
		short:  "Save, verify and restore backups of the whole cluster",
		long: `Save, verify and restore backups of the whole cluster.

A backup is a consistent copy of all data, including organizations, hosts, settings, users and
history. Settings and secrets are encrypted with the cluster key, which is never part of a backup.
Store a copy of that key separately: see muster cluster key export. Names and password hashes are
not encrypted, so protect a backup as you would a password.

You must be a cluster administrator to save or restore a backup. The commands verify, list and fetch
work without a server. Backups in S3 are encrypted as a whole, so you need --key-file to verify or
restore them.

Each node also saves local backups in DATA/backups. To verify or restore one, specify its file or
directory as FILE. That also works for the directories in DATA/cluster/raft/snapshots.`,
		example: "  muster backup save muster.backup\n  muster backup verify muster.backup\n" +
			"  muster backup restore muster.backup",
		sub: []command{
			{
				use:   "save FILE",
				short: "Save a backup of the running cluster to a file",
				run:   saveSnapshot,
				long: `Save a backup of the running cluster to a file. The backup includes every change that the cluster
has acknowledged. It contains secrets, so protect it as you would a password.

The file gets mode 0600, and replaces an existing file only after it is complete and verified. FILE
can also be a symbolic link, a pipe, a device, or - for standard output. For the last three, the
backup is first written to $TMPDIR, which must have enough space.`,
			},
			listBackupsCommand(), fetchBackupCommand(),
			{
				use:   "restore FILE",
				short: "Replace all data in the running cluster with a backup",
				route: "cluster.snapshot.restore",
				extra: 1,
				run:   restoreSnapshot,
				flags: func(f *pflag.FlagSet) {
					f.Bool("yes", false, "do not ask for confirmation")
					f.Bool("as-copy", false, "rehearse a restore: keep this cluster's identity, and pause agents, workflows, "+
						"webhooks, email, platforms, backups and the audit export")
					keyFileFlags(f, " on the cluster that made the backup")
				},
				long: `Replace all data in the running cluster with a backup, on all nodes at the same time. The file is
verified before anything changes. Afterward, users and passwords are the ones in the backup.

The cluster keeps its nodes, join tokens, node certificates and keys, so you can restore a backup of
three nodes into one node, five nodes or a new cluster. That cluster takes over the ID and the CA
that agents trust, so they connect to it automatically.

The secrets in a backup are encrypted with the key of the cluster that made it. To restore into a
different cluster, pass that key with --key-file, and export the new cluster's keys afterward.

Rollouts that were unfinished in the backup are paused and listed, because someone may have canceled
or reverted them later. Resume, cancel or revert each one. Cursors and ETags from before the restore
are no longer valid.`,
			},
			{
				use:    "verify FILE",
				short:  "Check that a backup is complete and undamaged",
				access: offline,
				flags: func(f *pflag.FlagSet) {
					keyFileFlags(f, " on the cluster that made the backup")
					f.Bool("tables", false, "also list the number and size of the rows in each table")
				},
				run: verifySnapshot,
				long: `Read a whole backup and verify its checksums. The exit status is 0 if the backup is intact. If it is
damaged, the command shows where and exits with status 1.

The output lists the cluster keys that encrypt the backup. To check that your exported keys can
decrypt it, pass --key-file.`,
			},
		},
	}
}

func saveSnapshot(s *session) error {
	var sum *summary
	err := s.writeOutput(s.args[0], func(f *os.File) error {
		m := s.meter(f, "received")
		err := s.cl.SaveSnapshot(s.ctx, m)
		m.end()
		if err != nil {
			return err
		}

		if sum, err = summarize(f.Name(), nil); err != nil {
			return fmt.Errorf("the backup is incomplete, and was deleted: %w", err)
		}

		return nil
	})
	if err != nil {
		return err
	}

	sum.File = s.args[0]
	return printSummary(s, sum, false)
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

	status, err := s.cl.GetClusterStatus(s.ctx)
	if err != nil {
		return err
	}

	members := slicesx.Map(status.Members, func(progress spec.ClusterMember) string { return progress.Name })

	shortID := status.Cluster[:min(8, len(status.Cluster))]
	effect := fmt.Sprintf("all data in the cluster %s (%s) with the backup from %s.",
		shortID, strings.Join(members, ", "), sum.Time.Format(time.RFC3339))
	if s.on("dry-run") {
		_, err := fmt.Fprintln(s.out.W, "This would replace "+effect)
		return err
	}

	if err := s.confirm(shortID, "This replaces "+effect); err != nil {
		return err
	}

	opts := []client.Option{client.WithAsCopy(s.on("as-copy"))}

	var keys []byte
	if keyring != nil {
		// The keys precede the snapshot in the request body, and this parameter says where they end.
		keys = keyring.Text()
		opts = append(opts, client.WithKeys(len(keys)))
	}

	f, err := openSnapshot(s.args[0], keyring)
	if err != nil {
		return err
	}

	defer f.Close() //nolint:errcheck // read only

	progress := s.meter(io.Discard, "sent")
	body := io.MultiReader(bytes.NewReader(keys), io.TeeReader(f, progress))

	// The ID makes the server refuse the request if it reaches another cluster than the one just confirmed.
	restored, err := s.cl.RestoreSnapshot(s.ctx, status.Cluster, body, int64(sum.Bytes)+int64(len(keys)), opts...)
	progress.end()
	if err != nil {
		return err
	}

	s.note("the backup was restored; users and passwords now come from the backup")
	if s.on("as-copy") {
		s.note("this cluster is now a copy: it contacts no agents or other systems, and runs no scheduled workflows")
	} else if keyring != nil && !keyring.Has(status.Key.ID) {
		s.note("%s cannot decrypt the backups that this cluster saves from now on: run muster cluster key export on one "+
			"of its nodes",
			s.text("key-file"))
	}

	err = printSummary(s, sum, false)
	s.notePausedRollouts(restored)
	return err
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
			return nil, usagef("%s is not a backup: specify a file that muster backup save wrote, "+
				"or one of the entries of DATA/backups or DATA/cluster/raft/snapshots", path)
		}

		return r, err
	}

	f, err := os.Open(path)
	if err != nil {
		return nil, usageError(fmt.Errorf("reading the backup: %w", err))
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

	if err := errors.Join(printSummary(s, sum, s.on("tables")), err); err != nil {
		return err
	}

	s.note("The backup is intact.")
	return nil
}

func printSummary(s *session, sum *summary, tables bool) error {
	err := s.out.PrintOne(model.ToJSON(sum),
		output.Columns("FILE", "file", "TIME", "time", "INDEX", "index", "TERM", "term", "EPOCH", "epoch",
			"SCHEMA", "schema", "BYTES", "bytes", "ROWS", "rows", "KEYS", "keys", "SHA256", "sha256"))
	if err != nil || !tables || !s.out.IsTabular() {
		return err
	}

	_, _ = fmt.Fprintln(s.out.W)
	return s.printTables(sum.Tables)
}

func (s *session) printTables(tables map[string]state.TableSize) error {
	var items []json.RawMessage
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		items = append(items,
			json.RawMessage(fmt.Sprintf(`{"table":%q,"rows":%d,"bytes":%d}`, name, tables[name].Rows, tables[name].Bytes)))
	}

	return s.printList(items, output.Columns("TABLE", "table", "ROWS", "rows", "BYTES", "bytes"))
}
