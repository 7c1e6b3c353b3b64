// Package risky reverts a change unless the machine still works after it. The change runs as a trial, in which each
// step is recorded first. A risky change, for example to the network or the firewall, is kept only if its checks pass
// and the orchestrator is still reachable, and a separate guard process reverts it if the agent cannot. See DESIGN.md.
package risky

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// Files below the state directory.
const (
	trialDir    = "risky"
	recordFile  = "risky/trial.json"
	beforeDir   = "risky/before" // an ownership.Ledger
	entriesDir  = "risky/before/steps"
	reserveFile = "risky/before/reserve" // is deleted to make room for undoing
	guardedFile = "risky/guarded"        // the id of the trial whose guard has started
	restartFile = "risky/restart"        // asks the guard to restart the agent
)

// Machine is where risky changes are tried, one at a time.
type Machine struct {
	Log        *slog.Logger
	State      string // the state directory
	Types      resource.Set
	Guard      *Guard // nil: only the agent undoes
	Standalone bool   // there is no agent to restart
}

// Record is the state of the last trial.
type Record struct {
	ID    string `json:"id"`
	Title string `json:"title"` // "change 7"
	// Marks has the settings (timeout, check and undo command) of the risky steps that have started. If it is empty,
	// there is no deadline.
	Marks    []wire.Risky `json:"marks,omitempty"`
	Services []string     `json:"services,omitempty"` // that read the files of the change
	// AlreadyDue has the journal's keys of the restarts and notifications that were due before the change.
	AlreadyDue []string `json:"alreadyDue,omitempty"`

	Boot       string        `json:"boot"`
	PID        int           `json:"pid"`               // of the process that runs the change
	Resumed    bool          `json:"resumed,omitempty"` // another process began it
	Confirming bool          `json:"confirming,omitempty"`
	Confirmed  bool          `json:"confirmed,omitempty"` // only failed health can still revert it
	Deadline   time.Duration `json:"deadline"`            // since the boot; then the guard undoes if the process is gone
	Latest     time.Duration `json:"latest"`              // then it undoes in any case

	// Irreversible says why failed health must not revert the change, such as "it upgrades package redis".
	Irreversible string `json:"irreversible,omitempty"`

	Rejection
	Ended  time.Time      `json:"ended,omitzero"`
	Report string         `json:"report,omitempty"` // of undoing; the first line quotes no program
	Left   map[int]string `json:"left,omitempty"`   // why steps could not be undone
	// EditNotes names, by step, the copies of the manual edits that undoing has overwritten.
	EditNotes map[int]string `json:"editNotes,omitempty"`
	// RestoredAccess says whose accounts, keys, memberships or sudo rules undoing has brought back.
	RestoredAccess []string `json:"restoredAccess,omitempty"`
	// Partial is true if undoing has left something behind.
	Partial bool `json:"partial,omitempty"`
}

// Rejection says why a change is undone. The zero value keeps the change.
type Rejection struct {
	Reason string `json:"reason,omitempty"` // its first line quotes no program
	Step   int    `json:"step,omitempty"`   // that reports the rollback
	// Broken lists the services that have failed. Restart lists the ones that undoing the steps would not restart.
	Broken  []string `json:"broken,omitempty"`
	Restart []string `json:"restart,omitempty"`
	// FailedStep is the step whose failure is the reason, if any.
	FailedStep *int `json:"failedStep,omitempty"`
	// Kept lists the steps that are not undone, because that could restore revoked access.
	Kept []int `json:"kept,omitempty"`
	// Rebooted is true if the reason is that the machine was restarted.
	Rebooted bool `json:"rebooted,omitempty"`
}

// Pending reports whether the change must not stay as it is: it has an unconfirmed risky step, or is being undone.
func (r Record) Pending() bool { return r.Ended.IsZero() && (r.isGuarded() || r.Reason != "") }

func (r Record) isGuarded() bool { return len(r.Marks) > 0 && !r.Confirmed }

// String returns a human-readable status of the trial, or "" if no risky step has started.
func (r Record) String() string {
	switch at := r.Ended.Format(time.RFC3339); {
	case len(r.Marks) == 0:
		return ""
	case r.Pending() && r.Reason != "":
		return r.Title + " is being undone: " + r.Reason
	case r.Ended.IsZero():
		return r.Title + " is not confirmed yet"
	case r.Reason == "":
		return r.Title + " at " + at + " was kept"
	default:
		return r.Title + " at " + at + " was " + r.Report
	}
}

// timeout returns the longest timeout of the marks.
func (r Record) timeout() (longest time.Duration) {
	for _, mark := range r.Marks {
		longest = max(longest, time.Duration(mark.Timeout)*time.Second)
	}

	return longest
}

// ReadRecord returns the last trial of a state directory, or the zero Record.
func ReadRecord(state string) (r Record, err error) {
	if err = readJSON(filepath.Join(state, recordFile), &r); errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}

	return r, err
}

func (m *Machine) path(name string) string { return filepath.Join(m.State, name) }

// locked calls f with the record while holding a lock against other processes. A damaged record counts as none, so that
// it cannot block later changes.
func (m *Machine) locked(f func(r *Record) error) error {
	if err := os.MkdirAll(m.path(trialDir), 0o700); err != nil {
		return err
	}

	dir, err := os.Open(m.path(trialDir))
	if err != nil {
		return err
	}
	defer dir.Close()

	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", dir.Name(), err)
	}

	r, err := ReadRecord(m.State)
	if _, unreadable := errors.AsType[*fs.PathError](err); unreadable {
		return err
	}

	return f(&r)
}

func (m *Machine) save(r *Record) error { return atomicfile.WriteJSON(m.path(recordFile), r) }

// end records that a trial is over, and deletes what undoing no longer needs.
func (m *Machine) end(r *Record) error {
	r.Ended = time.Now().UTC()
	if err := m.save(r); err != nil {
		return err
	}

	if !r.HasKeptAccess() {
		m.deleteSnapshots()
	}

	if err := m.deleteBootJob(); err != nil {
		m.Log.Warn("could not clean up after a risky change", "error", err)
	}

	return nil
}

func readJSON(name string, into any) error {
	data, err := os.ReadFile(name)
	if err != nil {
		return err
	}

	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("%s is damaged: %w", name, err)
	}

	return nil
}
