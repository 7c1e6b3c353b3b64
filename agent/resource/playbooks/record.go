package playbooks

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hq/muster/internal/atomicfile"
)

// record is what the agent knows about a playbook from its last good run and its last check. A stored record is never
// modified, so it can be read without a lock. Its strings are masked.
type record struct {
	ID string `json:"id"`
	// Trees has the directories to which the playbook's tree was copied. A failed run may add a second one.
	Trees []string `json:"trees"`
	// Input is the digest of the attributes and the tree of the last good run. It is empty until then.
	Input    string    `json:"input,omitempty"`
	Observes bool      `json:"observes,omitempty"`
	Ran      time.Time `json:"ran,omitzero"`
	Boot     string    `json:"boot,omitempty"` // id of the boot in which the subjects were recorded

	Subjects []subject `json:"subjects,omitempty"`
	Coverage coverage  `json:"coverage"`
	// AlwaysChanging has the sources of the tasks that a check would change right after a good run.
	AlwaysChanging []string `json:"alwaysChanging,omitempty"`
	// Uncheckable has the sources of the tasks that failed in that check, and "" if it ended early.
	Uncheckable []string `json:"uncheckable,omitempty"`

	Checked   time.Time `json:"checked,omitzero"`
	NextCheck time.Time `json:"nextCheck,omitzero"` // zero if there are no periodic checks
	Findings  []finding `json:"findings,omitempty"`
	Failure   string    `json:"failure,omitempty"` // of the last check
	// DriftAtCheck is a digest of how the subjects differed during the last check.
	DriftAtCheck string `json:"driftAtCheck,omitempty"`
}

// finding is something that a check would change.
type finding struct {
	Source string `json:"source"`
	Task   string `json:"task"` // its label
	Path   string `json:"path,omitempty"`
	Text   string `json:"text"`
	Diff   string `json:"diff,omitempty"`
}

// coverage lists the tasks that manage something, by how their drift is found.
type coverage struct {
	Watched        taskList `json:"watched"`
	Periodic       taskList `json:"periodic"`
	AlwaysChanging taskList `json:"alwaysChanging"`
	NotChecked     taskList `json:"notChecked"`
}

// maxListBytes limits the names in one taskList, so that the whole state of a playbook fits into a query's response.
const maxListBytes = 8 << 10

// taskList counts tasks, and names as many of them as fit.
type taskList struct {
	Count int      `json:"count"`
	Tasks []string `json:"tasks,omitempty"`

	bytes int
}

func (l *taskList) add(title string) {
	l.Count++
	l.bytes += len(title)
	if l.bytes <= maxListBytes {
		l.Tasks = append(l.Tasks, title)
	}
}

func (c coverage) String() string {
	return fmt.Sprintf("%d watched, %d checked periodically, %d always changing, %d not checked",
		c.Watched.Count, c.Periodic.Count, c.AlwaysChanging.Count, c.NotChecked.Count)
}

func digestOfBytes(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// The extensions of a playbook's files in the state directory.
const (
	recordExtension = ".json"
	// The copies are the masked texts of the watched files, by the digests of their real contents. They are read only to
	// describe drift.
	copiesExtension = ".copies"
	// The callback keeps the notifications whose handlers have not run yet in this directory.
	notificationsExtension = ".notifications"
)

func (c *Type) stateDir() string { return filepath.Join(c.options.State, "playbooks") }

func (c *Type) stateFile(id, extension string) string {
	return filepath.Join(c.stateDir(), digestOfBytes([]byte(id))[:32]+extension)
}

func (c *Type) writeJSON(name string, value any) error {
	if err := os.MkdirAll(c.stateDir(), 0o700); err != nil {
		return err
	}

	return atomicfile.WriteJSON(name, value)
}

// load returns the record of a playbook. If it has never run, or its file is damaged, the record has only the id. The
// playbook is then reported as not run, and the next run replaces the file.
func (c *Type) load(id string) *record {
	c.mu.Lock()
	defer c.mu.Unlock()

	if p := c.known[id]; p != nil {
		return p.record
	}

	var stored record
	if err := atomicfile.ReadJSON(c.stateFile(id, recordExtension), &stored); err != nil || stored.ID != id {
		return &record{ID: id}
	}

	c.publish(&stored)
	return &stored
}

// save stores a record, and starts watching its subjects. The caller holds the slot.
func (c *Type) save(r *record) error {
	if err := c.writeJSON(c.stateFile(r.ID, recordExtension), r); err != nil {
		return fmt.Errorf("store what to watch: %w", err)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.publish(r)
	return nil
}

// publish makes r the current record of its playbook. The caller holds mu.
func (c *Type) publish(r *record) {
	if c.known[r.ID] == nil {
		c.known[r.ID] = &playbook{}
	}

	c.known[r.ID].record = r
	c.known[r.ID].needsCheck = false
	c.setWatched(r.ID, r.Subjects)
	c.wakeScheduler()
}

// forget deletes everything about a playbook. The caller holds the slot.
func (c *Type) forget(id string) error {
	for _, extension := range []string{notificationsExtension, copiesExtension, recordExtension} {
		if err := os.RemoveAll(c.stateFile(id, extension)); err != nil {
			return err
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	delete(c.known, id)
	c.setWatched(id, nil)
	return nil
}

// isTreeShared reports whether a playbook other than id has copied its tree to dir.
func (c *Type) isTreeShared(dir, id string) bool {
	names, _ := filepath.Glob(filepath.Join(c.stateDir(), "*"+recordExtension)) // the pattern is valid
	return slices.ContainsFunc(names, func(name string) bool {
		var other record
		return atomicfile.ReadJSON(name, &other) == nil && other.ID != id && slices.Contains(other.Trees, dir)
	})
}
