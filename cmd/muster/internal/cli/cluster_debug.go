package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/redact"
)

// debugCommand declares "muster cluster debug", which collects diagnostics from running nodes or reads the data
// directory of a stopped node.
func debugCommand() command {
	return command{
		use:   "debug",
		short: "Collect a debug bundle, or read the data directory of a stopped node",
		long: `Collect a debug bundle from the running nodes, or read the data directory of a stopped node.

The commands log and state read that directory, or a copy of it, without changing it. They never
show secrets. For an encrypted value, they show only its organization and key.`,
		example: "  muster cluster debug bundle bundle.tar.gz\n" +
			"  muster cluster debug log /var/lib/muster --from 1200\n" +
			"  muster cluster debug state /var/lib/muster host",
		sub: []command{
			bundleCommand(),
			{
				use:    "log DATA",
				short:  "Print the Raft log from a node's data directory",
				access: offline,
				run:    debugLog,
				long: `Print the Raft log from a node's data directory: who wrote which rows, and when. The output shows
the size of each value, but not the value itself.

If an entry is damaged, the command prints its index and exits with status 1. Entries that a
snapshot replaced, for example during a restore, are shown as absent. The last entries may never
have been committed.`,
				flags: func(f *pflag.FlagSet) {
					f.Uint64("from", 0, "first `INDEX` to print (default: the start of the log)")
					f.Uint64("to", 0, "last `INDEX` to print (default: the end of the log)")
				},
			},
			{
				use:    "state DATA [TABLE [KEY]]",
				short:  "Print the tables or rows in a node's data directory",
				access: offline,
				run:    debugState,
				long: `Print the tables in a node's data directory, the rows of one table, or a single row. The data comes
from the node's newest snapshot and the log after it.

The command skips damaged snapshots, and stops reading the log at the first damaged entry. In both
cases, it prints a warning and exits with status 1. The last entries may never have been committed.`,
			},
		},
	}
}

// openDataDir opens the cluster's directory in a data directory.
func openDataDir(data string) (*cluster.DataDir, error) {
	dir := clusterDir(data)
	if _, err := os.Stat(dir); err != nil {
		dir = data
	}

	if _, err := os.Stat(filepath.Join(dir, "raft")); err != nil {
		return nil, usageError(fmt.Errorf("%s is not the data directory of a node: %w", data, err))
	}

	return cluster.OpenDataDir(dir, orchestrate.Tables())
}

// errDamage is returned after damage was printed.
var errDamage = errors.New("damage was found in the data directory: run muster cluster status on another node, and " +
	"see docs/reference/runbooks.md#replace-a-node")

// debugLog prints the Raft log entries between --from and --to from the data directory of a stopped node. It prints
// them one at a time, because the log may not fit in memory. It returns errDamage if an entry is damaged.
func debugLog(s *session) (err error) {
	if s.out.IsJSONPath() {
		return usagef("-o jsonpath is not supported here, because the log may not fit in memory: pass -o table, json, " +
			"yaml or name")
	}

	from, fromErr := s.cmd.Flags().GetUint64("from")
	to, toErr := s.cmd.Flags().GetUint64("to")
	dataDir, err := openDataDir(s.args[0])
	if err = errors.Join(fromErr, toErr, err); err != nil {
		return err
	}

	defer func() { err = errors.Join(err, dataDir.Close()) }()

	damaged := false
	list := output.ListPrinter{W: s.out.W, IsYAML: s.out.Format == "yaml"}
	err = dataDir.Log(from, to, func(entry cluster.LogLine) error {
		damaged = damaged || entry.Damage != ""

		// Only JSON and YAML print whole documents. Other formats get plain text.
		if !s.out.IsDocument() {
			return printLogLine(s.out.W, entry)
		}

		doc, err := json.Marshal(entry)
		if err != nil {
			return fmt.Errorf("printing: %w", err)
		}

		return list.Add(doc)
	})
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		if err := list.End(); err != nil {
			return err
		}
	}

	if damaged {
		return errDamage
	}

	return nil
}

// printLogLine prints one Raft log entry as text: a heading, each commit, and the rows that the commit wrote. It shows
// the sizes of values but never the values, which may be secret.
func printLogLine(w io.Writer, l cluster.LogLine) error {
	var b strings.Builder
	timestamp := ""
	if l.Time != nil {
		timestamp = l.Time.Format(time.RFC3339Nano)
	}

	head := fmt.Sprintf("%d term %d %s %s %d bytes %s",
		l.Index, l.Term, l.Kind, timestamp, l.Bytes, strings.TrimSpace(l.Detail+" "+l.Damage))
	b.WriteString(strings.TrimRight(head, " ") + "\n")
	for _, commit := range l.Commits {
		fmt.Fprintf(&b, "    commit %s base %d by %q reads %d\n", commit.ID, commit.Base, commit.Actor, commit.Reads)
		for _, write := range commit.Writes {
			verb := "put"
			if write.Delete {
				verb = "delete"
			} else if write.Fresh {
				verb = "create"
			}

			fmt.Fprintf(&b, "        %s %s %s (%d bytes)\n", verb, write.Table, strconv.QuoteToGraphic(write.Key), write.Bytes)
		}
	}

	_, err := io.WriteString(w, b.String())
	return err
}

// maskedValue replaces a secret.
const maskedValue = "(secret)"

// debugState implements "muster cluster debug state". It rebuilds the state from a stopped node's data directory and
// prints the requested part. If some data was damaged, it prints what it could read and returns errDamage.
func debugState(s *session) (err error) {
	dataDir, err := openDataDir(s.args[0])
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, dataDir.Close()) }()

	view, damageNotes, err := dataDir.State()
	if err != nil {
		return err
	}

	for _, n := range damageNotes {
		s.note("%s", n)
	}

	if err := printState(s, dataDir, view, s.args[1:]); err != nil {
		return err
	}

	if len(damageNotes) > 0 {
		return errDamage
	}

	return nil
}

// printState prints part of a stopped node's state. path is empty for the list of tables, names a table for its rows,
// or names a table and a key for one row. Secrets in values are masked.
func printState(s *session, dataDir *cluster.DataDir, view *state.View, path []string) error {
	sizes := map[string]state.TableSize{}
	var items []json.RawMessage
	found := false
	err := state.Rows(view, func(r state.RawRow) error {
		size := sizes[r.Table]
		size.Rows++
		size.Bytes += uint64(len(r.Value))
		sizes[r.Table] = size
		if len(path) == 0 || r.Table != path[0] || (len(path) == 2 && r.Key != path[1]) {
			return nil
		}

		found = true
		row := map[string]any{"key": r.Key, "version": r.Version.String(), "bytes": len(r.Value)}
		if len(path) == 2 || !s.out.IsTabular() {
			row["value"] = json.RawMessage(maskedRow(dataDir, r))
			row["ranges"] = r.Ranges
		}

		doc, err := json.Marshal(row)
		items = append(items, doc)
		return err
	})

	switch {
	case err != nil:
		return err
	case len(path) == 0:
		return printContents(s, view, sizes)
	case !found && len(path) == 2:
		return fmt.Errorf("there is no row %q in the table %s", path[1], path[0])
	case !found:
		return fmt.Errorf("the table %s has no rows or does not exist: muster cluster debug state DATA "+
			"lists the tables", path[0])
	case len(path) == 2:
		return s.out.PrintDocument(items[0])
	}

	return s.printList(items, output.Columns("KEY", "key", "VERSION", "version", "BYTES", "bytes"))
}

// printContents prints the Raft position of a stopped node's state (index, term, and the epoch, which counts restores),
// followed by the size of each table.
func printContents(s *session, view *state.View, sizes map[string]state.TableSize) error {
	doc := model.ToJSON(map[string]any{
		"index":  view.Index(),
		"term":   view.Term(),
		"epoch":  view.Epoch(),
		"time":   view.Now(),
		"schema": state.SchemaOf(view),
		"tables": sizes,
	})

	if s.out.IsDocument() {
		return s.out.PrintDocument(doc)
	}

	if s.out.IsTabular() {
		if err := s.out.PrintOne(doc,
			output.Columns("TIME", "time", "INDEX", "index", "TERM", "term", "EPOCH", "epoch", "SCHEMA", "schema")); err != nil {
			return err
		}

		_, _ = fmt.Fprintln(s.out.W)
	}

	return s.printTables(sizes)
}

// maskedRow returns a row's value as JSON that is safe to print. Encrypted values are described by their key, and
// secret tables and fields are masked.
func maskedRow(f *cluster.DataDir, r state.RawRow) []byte {
	if seal.Sealed(r.Value) {
		// In some tables, a value may be any bytes and only look encrypted.
		if h, err := seal.ParseHead(r.Value); err == nil {
			return model.ToJSON(map[string]any{"sealed": map[string]string{"for": h.Domain, "key": h.KeyID}})
		}
	}

	if f.Secret(r.Table) {
		return model.ToJSON(maskedValue)
	}

	if !json.Valid(r.Value) {
		return []byte(`"(not text)"`)
	}

	return maskedFields(r.Value)
}

// maskedFields returns a JSON value with its secret fields masked, at any depth. It goes by names, because another
// version may have written the row. Booleans such as "secret": true are flags and stay visible.
func maskedFields(value []byte) []byte {
	return model.ToJSON(redact.JSON(value, maskedValue, func(object map[string]any, key string) bool {
		_, isFlag := object[key].(bool)
		return model.IsMarkedSecret(object, key) || (!isFlag && redact.IsSuspectField(key))
	}))
}
