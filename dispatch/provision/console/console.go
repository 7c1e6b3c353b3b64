// Package console records the serial console output of machines in the leader's memory.
//
// A console allows only one reader and needs its own connection. It is therefore recorded only while a driver works on
// the machine or a user reads the output, and for a short time afterwards. Secrets are masked before any output is
// stored.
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
	"github.com/muster-hq/muster/internal/sleep"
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
	CallFor(r state.Reader, i *model.MachineRow) (drivers.Driver, drivers.Call, error)
}

// Recorder records consoles for one term of leadership. It is safe for concurrent use.
type Recorder struct {
	local    func() *state.View
	machines Machines
	asked    chan struct{} // signals that a reader needs a recording

	mu         sync.Mutex
	recordings map[string]*recording // by the machine's id
}

// recording is the output of one machine. Recorder.mu guards the fields that change.
type recording struct {
	machine *model.MachineRow // as it was at first
	id      string            // the part of cursors that tells recordings apart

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

// Run manages the in-memory recordings of machines' serial consoles until ctx ends and all consoles are closed. Each
// round marks the machines with open provisioning work as needed, and then starts and stops recordings accordingly. A
// round runs when the state changes or a reader asks for a console, and also periodically so that unused recordings
// stop.
func (r *Recorder) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, stop := context.WithCancel(ctx)
	defer stop() // or the wait would never end after a panic
	for ctx.Err() == nil {
		ws := state.NewWatchSet()
		view := r.local().Watched(ws)
		for _, w := range state.List[model.MachineWork](view, model.OpenMachineWork) {
			view.Guard().Visit("open console", w.MachineID, func() {
				if i, ok := state.Get[model.MachineRow](view, w.HostID); ok && i.ID == w.MachineID && i.Handle != "" {
					_, _ = r.need(view, i) // not every driver has a console
				}
			})
		}

		r.startAndStop(ctx, ws, &wg)

		// waitCtx ends when the state changes, or after the timeout.
		waitCtx, cancel := context.WithTimeout(ctx, linger/4)
		wg.Go(func() {
			defer cancel()
			_ = ws.Wait(waitCtx)
		})

		select {
		case <-waitCtx.Done():
		case <-r.asked:
		}

		cancel()
		sleep.For(ctx, flushInterval) // many machines change the state many times a second
	}
}

// need returns the recording of a machine, creating it if necessary, and keeps it running for another linger period. It
// returns Conflict if the machine has no console.
func (r *Recorder) need(view state.Reader, i *model.MachineRow) (*recording, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	rec := r.recordings[i.ID]
	if rec == nil {
		if _, _, err := r.outputter(view, i); err != nil {
			return nil, err
		}

		rec = &recording{machine: i, id: rand.Text()[:8]}
		r.recordings[i.ID] = rec
	}

	rec.needed = time.Now()
	return rec, nil
}

func (r *Recorder) outputter(view state.Reader, i *model.MachineRow) (drivers.Outputter, drivers.Call, error) {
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

// startAndStop starts recording the serial consoles that were needed (by a reader or by provisioning) within the linger
// period, and stops the others. A stopped recording keeps its output, but only the maxIdle most recent ones are
// retained. Recordings of deleted machines are discarded.
//
// Each organization may have maxRunning open consoles. Beyond maxUnasked, a console is only opened if a user is reading
// it, which reserves capacity for users during a large provisioning.
func (r *Recorder) startAndStop(ctx context.Context, ws *state.WatchSet, wg *sync.WaitGroup) {
	r.mu.Lock()
	defer r.mu.Unlock()

	view := r.local().Watched(ws)
	running := map[string]int{}
	var waiting, idle []*recording
	for id, rec := range r.recordings {
		i, ok := state.Get[model.MachineRow](view, rec.machine.HostID)
		deleted := !ok || i.ID != id
		expired := time.Since(rec.needed) > linger

		// rec.stop is set exactly while the recording runs.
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
		delete(r.recordings, rec.machine.ID)
	}

	for _, rec := range waiting {
		switch n := running[rec.machine.OrgID]; {
		case n >= maxRunning:
			rec.err = fmt.Errorf("%d consoles of the organization are open already", n)
		case n < maxUnasked || time.Since(rec.read) < linger:
			running[rec.machine.OrgID]++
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

// Read returns the console output of a host's machine that follows the position in the after cursor, and the cursor for
// the next call. With an unknown cursor, such as one from another leader, it returns all the output that it has.
// Reading also starts the recording, or keeps it running.
//
// It returns a NotFound error if the host has no machine, and a Conflict error if the machine has no console or the
// console cannot be opened.
func (r *Recorder) Read(hostID, after string) (text, cursor string, err error) {
	view := r.local()
	machine, ok := state.Get[model.MachineRow](view, hostID)
	if !ok {
		return "", "", model.Errorf(model.NotFound, "the host no longer has a machine")
	}

	// When provisioning fails, the end of the output is stored with the work, and outlives the recording.
	work, working := state.Get[model.MachineWork](view, machine.ID)
	hasSavedOutput := working && work.Console != ""
	rec, err := r.need(view, machine)
	if err != nil {
		if !hasSavedOutput {
			return "", "", err
		}

		// There is no console, but the installer's saved log can still be shown.
		rec = &recording{id: "log"}
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	rec.read = time.Now()
	if rec.stop == nil {
		// The recording is not running, so wake Run to start it.
		sleep.Wake(r.asked)
	}

	if hasSavedOutput {
		rec.addSavedOutput(work)
	}

	// A console that cannot be opened is normal while the machine is stopped or being worked on.
	if len(rec.text) == 0 && rec.err != nil && !working && machine.State == model.MachineRunning {
		return "", "", model.Errorf(model.Conflict, "the console of the machine cannot be read: %v", rec.err)
	}

	text, cursor = rec.textAfter(after)
	return text, cursor, nil
}

// addSavedOutput appends the output that was committed when provisioning failed or the installer asked a question,
// unless the recording already contains it. That output survives a change of leader, unlike the recording.
func (rec *recording) addSavedOutput(work *model.MachineWork) {
	if work.Console == rec.failure {
		return
	}

	rec.failure = work.Console
	if bytes.Contains(rec.text, []byte(work.Console)) {
		return
	}

	when := "provisioning failed"
	if !work.Failed {
		when = "the installer asked"
	}

	rec.add("\n--- saved when " + when + " ---\n" + work.Console)
}

// textAfter returns the output that follows a cursor, and the cursor for its end. A cursor consists of the recording's
// id and a byte offset. For an invalid cursor, all output is returned.
func (rec *recording) textAfter(cursor string) (text, next string) {
	end := rec.dropped + len(rec.text)
	unread := rec.text
	id, number, _ := strings.Cut(cursor, "-")
	if offset, err := strconv.Atoi(number); err == nil && id == rec.id && offset >= 0 && offset <= end {
		unread = last(rec.text, end-offset)
	}

	return string(unread), rec.id + "-" + strconv.Itoa(end)
}

// Tail returns the end of the output of a machine, "" if there is none.
func (r *Recorder) Tail(machineID string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.recordings[machineID]; rec != nil {
		return string(last(rec.text, maxTail))
	}

	return ""
}
