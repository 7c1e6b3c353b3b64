// Package console records the serial output of machines in the leader's memory.
//
// A console allows one reader and costs a connection. So it is recorded only while a driver works on the machine or
// somebody reads it, and for a while afterwards. Secrets are masked before output is kept.
package console

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	maxOutput  = 256 << 10       // bytes that are kept of each machine
	maxTail    = 16 << 10        // bytes that Tail returns
	maxIdle    = 256             // finished recordings that are kept
	maxUnasked = 64              // running recordings of an organization, beyond which only readers start one
	maxRunning = 128             // running recordings of an organization
	linger     = 2 * time.Minute // of a recording after the last work or read
)

// Machines finds the driver of a machine.
type Machines interface {
	CallFor(r state.Reader, i *model.InstanceRow) (drivers.Driver, drivers.Call, error)
}

// Recorder records consoles for one term of leadership. It is safe for concurrent use.
type Recorder struct {
	local    func() *state.View
	machines Machines
	asked    chan struct{} // signals that a reader needs a recording

	mu         sync.Mutex
	recordings map[string]*recording // by instance id
}

// recording is the output of one machine. Recorder.mu guards the fields that change.
type recording struct {
	instance *model.InstanceRow // as it was at first
	id       string             // the part of cursors that tells recordings apart

	text    []byte
	dropped int       // bytes before text
	needed  time.Time // last work or read
	read    time.Time
	stop    context.CancelFunc // nil while it does not run
	failure string             // the MachineWork.Console that was last considered
	err     error              // why the console could not be opened at the last attempt
}

// New returns a Recorder. local returns the current state.
func New(local func() *state.View, machines Machines) *Recorder {
	return &Recorder{local: local, machines: machines, asked: make(chan struct{}, 1), recordings: map[string]*recording{}}
}

// Run records until ctx ends and all consoles are closed.
func (r *Recorder) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for ctx.Err() == nil {
		ws := state.NewWatchSet()
		view := r.local().Watched(ws)
		for _, w := range state.List[model.MachineWork](view, model.OpenMachineWork) {
			if i, ok := state.Get[model.InstanceRow](view, w.HostID); ok && i.ID == w.InstanceID && i.Handle != "" {
				_, _ = r.need(view, i) // not every driver has a console
			}
		}

		r.startAndStop(ctx, ws, &wg)
		changed, cancel := context.WithTimeout(ctx, linger/4)
		wg.Go(func() {
			defer cancel()
			_ = ws.Wait(changed)
		})

		select {
		case <-changed.Done():
		case <-r.asked:
		}

		cancel()
		pause(ctx, flushEvery) // many machines change the state many times a second
	}
}

// need returns the recording of a machine, and keeps it running. Error: Conflict.
func (r *Recorder) need(view state.Reader, i *model.InstanceRow) (*recording, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	rec := r.recordings[i.ID]
	if rec == nil {
		if _, _, err := r.outputter(view, i); err != nil {
			return nil, err
		}

		rec = &recording{instance: i, id: rand.Text()[:8]}
		r.recordings[i.ID] = rec
	}

	rec.needed = time.Now()
	return rec, nil
}

func (r *Recorder) outputter(view state.Reader, i *model.InstanceRow) (drivers.Outputter, drivers.Call, error) {
	driver, call, err := r.machines.CallFor(view, i)
	if err != nil {
		return nil, call, err
	}

	out, ok := driver.(drivers.Outputter)
	if !ok {
		return nil, call, model.Errorf(model.Conflict, "machines of the driver %s have no console", driver.Describe().Name)
	}

	return out, call, nil
}

// startAndStop runs the recordings that are needed, and deletes those of deleted machines and the oldest idle ones.
func (r *Recorder) startAndStop(ctx context.Context, ws *state.WatchSet, wg *sync.WaitGroup) {
	r.mu.Lock()
	defer r.mu.Unlock()

	view := r.local().Watched(ws)
	running := map[string]int{}
	var waiting, idle []*recording
	for id, rec := range r.recordings {
		i, ok := state.Get[model.InstanceRow](view, rec.instance.HostID)
		deleted := !ok || i.ID != id
		expired := time.Since(rec.needed) > linger
		if rec.stop != nil && (deleted || expired) {
			rec.stop()
			rec.stop = nil
			rec.err = nil
		}

		switch {
		case deleted:
			delete(r.recordings, id)
		case expired:
			idle = append(idle, rec)
		case rec.stop == nil:
			waiting = append(waiting, rec)
		default:
			running[i.OrgID]++
		}
	}

	slices.SortFunc(idle, func(a, b *recording) int { return b.needed.Compare(a.needed) })
	for _, rec := range idle[min(len(idle), maxIdle):] {
		delete(r.recordings, rec.instance.ID)
	}

	for _, rec := range waiting {
		switch n := running[rec.instance.OrgID]; {
		case n >= maxRunning:
			rec.err = fmt.Errorf("%d consoles of the organization are open already", n)
		case n < maxUnasked || time.Since(rec.read) < linger:
			running[rec.instance.OrgID]++
			ctx, cancel := context.WithCancel(ctx)
			rec.stop = cancel
			rec.err = nil
			wg.Go(func() { r.record(ctx, rec) })
		}
	}
}

// add appends text, and drops the oldest characters beyond the limit.
func (rec *recording) add(text string) {
	rec.text = append(rec.text, text...)
	kept := last(rec.text, maxOutput)
	rec.dropped += len(rec.text) - len(kept)
	rec.text = kept
}

// last returns the whole characters among the last n bytes.
func last(text []byte, n int) []byte {
	text = text[max(0, len(text)-n):]
	for len(text) > 0 && !utf8.RuneStart(text[0]) {
		text = text[1:]
	}

	return text
}

// Read returns the output of a host's machine after a cursor, and the cursor after that. For an unknown cursor, such as
// one of another leader, it returns all that is kept. Errors: NotFound, Conflict (the machine has no console).
func (r *Recorder) Read(hostID, after string) (text, cursor string, err error) {
	view := r.local()
	i, ok := state.Get[model.InstanceRow](view, hostID)
	if !ok {
		return "", "", model.Errorf(model.NotFound, "the host no longer has a machine")
	}

	w, working := state.Get[model.MachineWork](view, i.ID)
	failed := working && w.Console != ""
	rec, err := r.need(view, i)
	if err != nil && !failed {
		return "", "", err
	}

	if err != nil { // there is only the installer's log
		rec = &recording{id: "log"}
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	rec.read = time.Now()
	if rec.stop == nil {
		select {
		case r.asked <- struct{}{}:
		default:
		}
	}

	if failed && w.Console != rec.failure {
		rec.failure = w.Console
		if !bytes.Contains(rec.text, []byte(w.Console)) {
			when := "provisioning failed"
			if !w.Failed {
				when = "the installer asked"
			}

			rec.add("\n--- saved when " + when + " ---\n" + w.Console)
		}
	}

	if len(rec.text) == 0 && rec.err != nil && !working && i.State == model.InstanceRunning {
		return "", "", model.Errorf(model.Conflict, "the console of the machine cannot be read: %v", rec.err)
	}

	end := rec.dropped + len(rec.text)
	unread := rec.text
	id, number, _ := strings.Cut(after, "-")
	if at, err := strconv.Atoi(number); err == nil && id == rec.id && at >= 0 && at <= end {
		unread = last(rec.text, end-at)
	}

	return string(unread), rec.id + "-" + strconv.Itoa(end), nil
}

// Tail returns the end of the output of a machine, "" if there is none.
func (r *Recorder) Tail(instanceID string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.recordings[instanceID]; rec != nil {
		return string(last(rec.text, maxTail))
	}

	return ""
}
