package inventory

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonsize"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// Limits of documents.
const (
	maxDocuments    = 64 // documents per host; built-in commands are exempt
	maxDepth        = 64
	maxValue        = 4 << 20
	maxNestedValues = 1_000_000 // in one document
	maxPackagesSize = 1 << 20
	maxNativeSize   = 128 << 10 // bytes in the facts and commands documents
	maxHistorySize  = 16 << 20  // bytes in one document's earlier versions, before compression
	maxShortText    = 1 << 10
)

// Retention says which earlier versions of a document are kept. The latest one is always kept.
type Retention struct {
	Versions int           // versions per document, including the latest
	Age      time.Duration // time since the version was replaced
}

// DefaultRetention returns the retention that applies unless the server is configured otherwise.
func DefaultRetention() Retention { return Retention{Versions: 100, Age: 90 * 24 * time.Hour} }

// CheckName returns an Invalid error unless name is a valid name for a command, design document or view. what is the
// kind of object, for the error message.
func CheckName(what, name string) error {
	const alphanumeric = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	if name == "" || len(name) > 64 || !strings.Contains(alphanumeric, name[:1]) ||
		strings.Trim(name, alphanumeric+"_-.") != "" {
		return model.Errorf(model.Invalid, "%.70q is not the name of a %s: use up to 64 letters, digits, dots, "+
			"dashes and underscores, and begin with a letter or digit", name, what)
	}

	return nil
}

func isShortText(s string) bool {
	return len(s) <= maxShortText && !strings.ContainsFunc(s, unicode.IsControl)
}

// validateValue returns an error unless value, the result of an inventory command, is a single JSON value within the
// limits for size and nesting. For most built-in documents it also checks the structure, so
// that readers can decode stored values without handling errors.
func validateValue(command string, value []byte) error {
	limit := maxValue
	if command == model.DocumentPackages || command == model.DocumentUpdates || command == model.DocumentSources {
		limit = maxPackagesSize
	} else if Native(command) {
		limit = maxNativeSize
	}

	if len(value) > limit {
		return fmt.Errorf("it has %d bytes, and the limit is %d", len(value), limit)
	}

	if err := jsonsize.Check("it", value, maxNestedValues); err != nil {
		return err
	}

	// Read tokens until the first top-level value is complete.
	d := jsontext.NewDecoder(bytes.NewBuffer(value))
	for more := true; more; more = d.StackDepth() > 0 {
		if _, err := d.ReadToken(); err != nil {
			return errors.New("it is not valid JSON")
		}

		if d.StackDepth() > maxDepth {
			return fmt.Errorf("it is nested more than %d levels deep", maxDepth)
		}
	}

	if _, err := d.ReadToken(); !errors.Is(err, io.EOF) {
		return errors.New("it is more than one JSON value")
	}

	switch command {
	case model.DocumentFacts:
		return new(Facts).UnmarshalJSON(value)
	case model.DocumentPackages:
		return new(Packages).UnmarshalJSON(value)
	case model.DocumentUpdates:
		return new(updateCounts).UnmarshalJSON(value)
	case model.DocumentSources:
		_, err := patch.ParseSources(value)
		return err
	}

	return nil
}

// Put stores a JSON value as a host's document, as if its agent had sent it. It can return an Invalid error.
func Put(tx *state.Tx, h *model.HostRow, command string, value []byte) error {
	if err := errors.Join(CheckName("command", command), validateValue(command, value)); err != nil {
		return model.Errorf(model.Invalid, "document %.64q: %v", command, err)
	}

	d, _ := editDocument(tx, h.OrgID, h.ID, command)
	d.Checked = model.Execution{At: tx.Now()}
	d.Error = ""
	d.Outdated = false
	if state.Digest(value) != d.Latest.Digest {
		if err := addVersion(tx, d, "json", value, DefaultRetention()); err != nil {
			return err
		}
	}

	return putDocument(tx, d)
}

// putDocument stores a document's row.
func putDocument(tx *state.Tx, d *model.DocumentRow) error {
	if d.Command == model.DocumentUpdates {
		if err := recordMissingUpdates(tx, d); err != nil {
			return err
		}
	}

	return state.Put(tx, d)
}

// editDocument returns a copy of a document's row, or a new row.
func editDocument(tx *state.Tx, orgID, hostID, command string) (d *model.DocumentRow, exists bool) {
	d = &model.DocumentRow{OrgID: orgID, HostID: hostID, Command: command}
	old, exists := state.Get[model.DocumentRow](tx, d.Key())
	if exists {
		d.Latest = old.Latest
		d.Checked = old.Checked
		d.Error = old.Error
		d.Outdated = old.Outdated
		d.History = old.History
		d.Logged = old.Logged
	}

	return d, exists
}

// addVersion makes value, which must be valid, the latest version of the document d, which is the result of one
// inventory command on one host. It moves the previous version to the document's history, and deletes old versions that
// exceed the retention limits in keep. It also updates the data derived from facts and packages. The caller writes d.
func addVersion(tx *state.Tx, d *model.DocumentRow, format string, value []byte, keep Retention) error {
	digest, err := state.PutContent(tx, d.OrgID, value)
	if err != nil {
		return err
	}

	previous := d.Latest
	d.Latest = model.DocumentVersion{
		Execution: d.Checked,
		Version:   previous.Version + 1,
		Format:    format,
		Digest:    digest,
		Size:      len(value),
	}

	if d.Command == model.DocumentFacts {
		// Applications whose templates read facts must be planned again.
		if err := markFactsPending(tx, d, previous.Digest); err != nil {
			return err
		}

		if err := recordHypervisor(tx, d, value); err != nil {
			return err
		}
	}

	if previous.Version == 0 {
		return nil
	}

	// A document gets its history with its second version.
	history, ok := state.Edit[model.DocumentHistory](tx, d.History)
	if !ok {
		history = &model.DocumentHistory{
			ID:       model.NewID(),
			OrgID:    d.OrgID,
			Document: d.Key(),
			First:    previous.At,
			Oldest:   previous.Version,
			Latest:   previous.Version,
		}

		d.History = history.ID
		if err := state.Put(tx, history); err != nil {
			return err
		}
	}

	if err := archive(tx, history, previous); err != nil {
		return fmt.Errorf("keep version %d of document %s: %w", previous.Version, d.Key(), err)
	}

	trim(tx, history, versionsPerCommit, func() bool { return keep.exceeded(history, tx.Now()) })
	if d.Command == model.DocumentPackages {
		if err := recordPackageChanges(tx, d, history, value); err != nil {
			return fmt.Errorf("record the changed packages of host %s: %w", d.HostID, err)
		}
	}

	return state.Put(tx, history)
}
