package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
)

func debugCommand() command {
	return command{
		use:   "debug",
		short: "Collect a debug bundle, or read the data directory of a stopped node",
		long: `Collect a debug bundle from the running nodes, or read the data directory of a stopped node.

log and state read that directory, or a copy of it, without changing it. Secrets are not shown. For encrypted values,
the organization and the key are shown.`,
		example: "  muster cluster debug bundle bundle.tar.gz\n" +
			"  muster cluster debug log /var/lib/muster --from 1200\n" +
			"  muster cluster debug state /var/lib/muster host",
		sub: []command{
			bundleCommand(),
			{
				use:     "log DATA",
				short:   "Print the entries of the node's log",
				access:  offline,
				run:     debugLog,
				without: []string{"server"},
				long: `Print the entries of the node's log: who wrote which rows, and when. Values are not shown,
only their size. A damaged entry is printed with its index, and the exit status is then 1. Entries that a snapshot
replaced, as in a restore, are printed as absent. The last entries may never have been committed.`,
				flags: func(f *pflag.FlagSet) {
					f.Uint64("from", 0, "first index (default: where the log begins)")
					f.Uint64("to", 0, "last index (default: where the log ends)")
				},
			},
			{
				use:     "state DATA [TABLE [KEY]]",
				short:   "Print the tables, the rows of one, or one row",
				access:  offline,
				run:     debugState,
				without: []string{"server"},
				long: `Print the node's tables, the rows of a table, or one row, from its newest snapshot and the
log after it. Damaged snapshots are skipped, and the log is read up to the first damaged entry. Both are reported on
standard error, and the exit status is then 1. The last entries may never have been committed.`,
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
var errDamage = errors.New("damage was found: see above; muster cluster status on another node, " +
	"and the section on damaged nodes in docs/how-to/cluster.md, help further")

// debugLog prints the Raft log entries between --from and --to from the data directory of a stopped node. It prints
// them one at a time, because the log may not fit in memory. It returns errDamage if an entry is damaged.
func debugLog(s *session) (err error) {
	if s.byPath() {
		return usagef("a log may be longer than memory: pass -o table, json, yaml or name")
	}

	from, fromErr := s.cmd.Flags().GetUint64("from")
	to, toErr := s.cmd.Flags().GetUint64("to")
	f, err := openDataDir(s.args[0])
	if err = errors.Join(fromErr, toErr, err); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	damaged := false
	list := listPrinter{w: s.w, yaml: s.form == "yaml"}
	err = f.Log(from, to, func(l cluster.LogLine) error {
		damaged = damaged || l.Damage != ""
		if !s.whole() {
			return printLogLine(s.w, l)
		}

		doc, err := json.Marshal(l)
		if err != nil {
			return fmt.Errorf("printing: %w", err)
		}

		return list.add(doc)
	})
	if err == nil && s.whole() {
		err = list.end()
	}

	if err == nil && damaged {
		err = errDamage
	}

	return err
}

// printLogLine prints one Raft log entry as text: a heading, each commit, and the rows that the commit wrote. It shows
// the sizes of values but never the values, which may be secret.
func printLogLine(w io.Writer, l cluster.LogLine) error {
	var b strings.Builder
	at := ""
	if l.Time != nil {
		at = l.Time.Format(time.RFC3339Nano)
	}

	head := fmt.Sprintf("%d term %d %s %s %d bytes %s",
		l.Index, l.Term, l.Kind, at, l.Bytes, strings.TrimSpace(l.Detail+" "+l.Damage))
	b.WriteString(strings.TrimRight(head, " ") + "\n")
	for _, cm := range l.Commits {
		fmt.Fprintf(&b, "    commit %s base %d by %q reads %d\n", cm.ID, cm.Base, cm.Actor, cm.Reads)
		for _, wr := range cm.Writes {
			verb := "put"
			if wr.Delete {
				verb = "delete"
			} else if wr.Fresh {
				verb = "create"
			}

			fmt.Fprintf(&b, "        %s %s %s (%d bytes)\n", verb, wr.Table, strconv.QuoteToGraphic(wr.Key), wr.Bytes)
		}
	}

	_, err := io.WriteString(w, b.String())
	return err
}

// maskedValue replaces a secret.
const maskedValue = `"(secret)"`

// debugState implements "muster cluster debug state". It rebuilds the state from a stopped node's data directory and
// prints the requested part. If some data was damaged, it prints what it could read and returns errDamage.
func debugState(s *session) (err error) {
	f, err := openDataDir(s.args[0])
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	view, notes, err := f.State()
	if err != nil {
		return err
	}

	for _, n := range notes {
		s.note("%s", n)
	}

	if err := s.printState(f, view, s.args[1:]); err != nil {
		return err
	}

	if len(notes) > 0 {
		return errDamage
	}

	return nil
}

// printState prints part of a stopped node's state. at is empty for the list of tables, names a table for its rows, or
// names a table and a key for one row. Secrets in values are masked.
func (s *session) printState(f *cluster.DataDir, view *state.View, at []string) error {
	sizes := map[string]state.TableSize{}
	var items []json.RawMessage
	found := false
	err := state.Rows(view, func(r state.RawRow) error {
		t := sizes[r.Table]
		t.Rows++
		t.Bytes += uint64(len(r.Value))
		sizes[r.Table] = t
		if len(at) == 0 || r.Table != at[0] || (len(at) == 2 && r.Key != at[1]) {
			return nil
		}

		found = true
		row := map[string]any{"key": r.Key, "version": r.Version.String(), "bytes": len(r.Value)}
		if len(at) == 2 || !s.tabular() {
			row["value"] = json.RawMessage(maskedRow(f, r))
			row["ranges"] = r.Ranges
		}

		doc, err := json.Marshal(row)
		items = append(items, doc)
		return err
	})

	switch {
	case err != nil:
		return err
	case len(at) == 0:
		return s.printContents(view, sizes)
	case !found && len(at) == 2:
		return fmt.Errorf("there is no row %q in the table %s", at[1], at[0])
	case !found:
		return fmt.Errorf("there is no row in a table %s: muster cluster debug state DATA lists the tables", at[0])
	case len(at) == 2:
		return s.printDocument(items[0])
	}

	return s.printList(items, columns("KEY", "key", "VERSION", "version", "BYTES", "bytes"))
}

// printContents prints the index of the state, and its tables.
func (s *session) printContents(view *state.View, sizes map[string]state.TableSize) error {
	doc, err := json.Marshal(map[string]any{
		"index":  view.Index(),
		"term":   view.Term(),
		"epoch":  view.Epoch(),
		"time":   view.Now(),
		"schema": state.SchemaOf(view),
		"tables": sizes,
	})
	if err != nil {
		return fmt.Errorf("printing: %w", err)
	}

	if s.whole() {
		return s.printDocument(doc)
	}

	if s.tabular() {
		if err := s.printOne(doc,
			columns("TIME", "time", "INDEX", "index", "TERM", "term", "EPOCH", "epoch", "SCHEMA", "schema")); err != nil {
			return err
		}

		_, _ = fmt.Fprintln(s.w)
	}

	return s.printTables(sizes)
}

// maskedRow returns a row's value as JSON that is safe to print. Encrypted values are described by their key, and
// secret tables and fields are masked.
func maskedRow(f *cluster.DataDir, r state.RawRow) []byte {
	if seal.Sealed(r.Value) {
		if doc, ok := sealedValue(r.Value); ok {
			return doc
		}
	}

	if f.Secret(r.Table) {
		return []byte(maskedValue)
	}

	if !json.Valid(r.Value) {
		return []byte(`"(not text)"`)
	}

	return maskedFields(r.Value)
}

// sealedValue describes an encrypted value by its key.
func sealedValue(value []byte) ([]byte, bool) {
	h, err := seal.ParseHead(value)
	if err != nil {
		return nil, false // a table whose values may be any bytes
	}

	doc, err := json.Marshal(map[string]any{"sealed": map[string]string{"for": h.Domain, "key": h.KeyID}})
	return doc, err == nil
}

// maskedFields returns a JSON value with its secret fields masked, at any depth. If the result cannot be encoded, the
// whole value is masked.
func maskedFields(value []byte) []byte {
	var list []json.RawMessage
	var doc map[string]json.RawMessage
	var out []byte
	var err error
	switch {
	case json.Unmarshal(value, &doc) == nil && doc != nil:
		marked := marksSecret(doc)
		for name, v := range doc {
			if isSecretField(name, v, marked) {
				doc[name] = json.RawMessage(maskedValue)
			} else {
				doc[name] = maskedFields(v)
			}
		}

		out, err = json.Marshal(doc)
	case json.Unmarshal(value, &list) == nil && list != nil:
		for i := range list {
			list[i] = maskedFields(list[i])
		}

		out, err = json.Marshal(list)
	default:
		return value
	}

	if err != nil {
		return []byte(maskedValue)
	}

	return out
}

// marksSecret reports whether an object or its schema says that its value is secret.
func marksSecret(doc map[string]json.RawMessage) bool {
	var schema map[string]json.RawMessage
	if string(doc["secret"]) == "true" || string(doc["password"]) == "true" {
		return true
	}

	return json.Unmarshal(doc["schema"], &schema) == nil && marksSecret(schema)
}

func isSecretName(name string) bool {
	low := strings.ToLower(name)
	return slices.ContainsFunc([]string{"hash", "password", "private", "secret"}, func(word string) bool {
		return strings.Contains(low, word)
	})
}

// isSecretField reports whether a field of a JSON object must be masked. marked says that the object is marked as
// secret. Booleans such as "secret": true are flags and stay visible.
func isSecretField(name string, value json.RawMessage, marked bool) bool {
	if marked && (name == "value" || name == "default") {
		return true
	}

	return isSecretName(name) && string(value) != "true" && string(value) != "false"
}
