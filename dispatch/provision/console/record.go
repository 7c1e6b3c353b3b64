package console

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	flushInterval = 100 * time.Millisecond
	maxPending    = 16 << 10 // bytes that are taken from a machine between two flushes
	maxChunk      = 4 << 10

	// An unfinished line may end within a secret, so it is shown only after a pause. A prompt, which ends with a space,
	// needs a shorter one.
	promptPause = 500 * time.Millisecond
	wordPause   = 5 * time.Second

	reopenInterval = 250 * time.Millisecond
	// After this many failed attempts, a console that nobody reads is tried less often.
	eagerAttempts = 12
	lazyFactor    = 8
)

// chunks passes what is written to a channel.
type chunks chan []byte

// Write implements io.Writer.
func (c chunks) Write(p []byte) (int, error) {
	for part := range slices.Chunk(p, maxChunk) {
		c <- bytes.Clone(part)
	}

	return len(p), nil
}

// record appends a machine's console output to rec until ctx ends, with secrets masked. A secret can be split across
// chunks, so output is buffered, and every flushInterval only the part that can be masked safely is appended, which is
// usually whole lines.
func (r *Recorder) record(ctx context.Context, rec *recording) {
	output := make(chunks)
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		r.local().Guard().Supervise(ctx, func() { r.keepOpen(ctx, rec, output) })
	}()

	var pending []byte
	var received time.Time
	var flush <-chan time.Time
	for {
		// Stop reading while the buffer is full, which throttles a machine that floods its console.
		input := output
		if len(pending) >= maxPending {
			input = nil
		}

		if flush == nil && len(pending) > 0 {
			// The timer only runs while there is something to flush. A nil channel is never ready.
			flush = time.After(flushInterval)
		}

		select {
		case <-closed:
			return
		case chunk := <-input:
			pending = append(pending, chunk...)
			received = time.Now()
		case <-flush:
			flush = nil
			if n := maskableLength(pending, time.Since(received)); n > 0 {
				// Output that cannot be masked is dropped.
				var text string
				view := r.local()
				view.Guard().Visit("mask console", rec.machine.ID, func() {
					text = plan.MaskMachineOutput(view, rec.machine.HostID, string(pending[:n]))
				})

				pending = pending[n:]
				r.mu.Lock()
				rec.add(text)
				r.mu.Unlock()
			}
		}
	}
}

// maskableLength returns how many bytes of pending can be masked without seeing what follows them. That is normally
// everything up to the last line break, or all of it once the machine has been silent long enough.
func maskableLength(pending []byte, silent time.Duration) int {
	if silent >= wordPause || (silent >= promptPause && bytes.HasSuffix(pending, []byte(" "))) {
		return len(pending)
	}

	if n := bytes.LastIndexAny(pending, "\r\n") + 1; n > 0 || len(pending) < maxPending {
		return n
	}

	if n := bytes.LastIndexAny(pending, " \x1b"); n > 0 {
		return n
	}

	return len(pending)
}

// keepOpen copies a machine's console to output until ctx ends. It reopens the console whenever the machine restarts or
// the connection is lost, and waits while the machine does not exist or is stopped. After eagerAttempts quick failures
// it retries less often, unless a user is reading, and stores the error for Read.
func (r *Recorder) keepOpen(ctx context.Context, rec *recording, output chunks) {
	for attempt := 0; ctx.Err() == nil; sleep.For(ctx, reopenInterval) {
		view := r.local()
		machine, ok := state.Get[model.MachineRow](view, rec.machine.HostID)
		_, working := state.Get[model.MachineWork](view, rec.machine.ID)
		exists := ok && machine.ID == rec.machine.ID && machine.Handle != ""
		if !exists || (machine.State == model.MachineStopped && !working) {
			attempt = 0
			continue
		}

		r.mu.Lock()
		hasReader := time.Since(rec.read) < wordPause // a user has read the console in the last few seconds
		r.mu.Unlock()
		attempt++

		// From now on, try only every lazyFactor-th round.
		if attempt > eagerAttempts && attempt%lazyFactor != 0 && !hasReader {
			continue
		}

		r.setError(rec, nil)
		start := time.Now()
		err := r.copyOutput(ctx, view, machine, output)

		// A console that stayed open for a while was not a failure.
		if time.Since(start) > wordPause {
			attempt = 0
		}

		// working means that the machine is being created, started or otherwise changed. Errors are normal then, and during
		// the first attempts, so they are not shown to readers.
		if attempt > eagerAttempts && !working {
			r.setError(rec, err)
		}
	}
}

// copyOutput blocks for as long as the console stays open.
func (r *Recorder) copyOutput(ctx context.Context, view state.Reader, i *model.MachineRow, output chunks) error {
	driver, call, err := r.outputter(view, i)
	if err != nil {
		return err
	}

	return driver.Output(ctx, call, output)
}

func (r *Recorder) setError(rec *recording, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	rec.err = err
}
