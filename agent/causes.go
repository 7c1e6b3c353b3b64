package agent

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-hq/muster/agent/cause"
	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
)

// changeTimes narrows down when a resource changed.
type changeTimes struct {
	known   time.Time // when its reported state was last seen
	checked time.Time // the start of its latest check
	// first and last are the times of the first and the last event after known.
	first, last time.Time
}

// lastActive returns when the previous agent process last wrote the journal, or the current time if there is no
// journal. Any drift that the process had seen by then has been reported.
func lastActive(stateDir string) time.Time {
	info, err := os.Stat(filepath.Join(stateDir, journal.FileName))
	if err != nil {
		return time.Now()
	}

	return info.ModTime()
}

func (w *watch) updateTimes(id string, update func(*changeTimes)) {
	w.mu.Lock()
	defer w.mu.Unlock()

	t := w.times[id]
	update(&t)
	w.times[id] = t
}

// onEvent schedules a check of a resource that may have changed.
func (w *watch) onEvent(id string) {
	w.updateTimes(id, func(t *changeTimes) {
		t.last = time.Now()
		if t.first.IsZero() {
			t.first = t.last
		}
	})

	w.scheduleCheck(id, debounce)
}

func (t *changeTimes) beginCheck() { t.checked = time.Now() }

// reported records that the outcome of the latest check needs no more alerts. Only events after that check still count.
func (t *changeTimes) reported() {
	t.known = t.checked
	t.first = time.Time{}
	if t.last.After(t.checked) {
		t.first = t.last
	}
}

// likelyCause returns the likely cause of the latest change of a resource, or "". subject is zero, or the
// resource that has changed in its place, such as a file of a playbook.
func (w *watch) likelyCause(ctx context.Context, id string, subject resource.Ref) string {
	if rival := w.a.rivalOf(ctx, subject); rival != "" {
		return rival
	}

	subject = cmp.Or(subject, resource.Ref{Type: w.c.Name(), ID: id})

	w.mu.Lock()
	t := w.times[id]
	w.mu.Unlock()
	return w.a.causes.Find(ctx, cause.Drift{
		Type:  subject.Type,
		ID:    subject.ID,
		Since: cmp.Or(t.known, w.a.lastActive),
		Event: t.first,
	})
}
