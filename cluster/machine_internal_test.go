package cluster

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"

	"github.com/muster-hq/muster/fsm/state"
)

// signaled is a snapshot as raft passes it. Its first read yields one byte, and calls signal.
type signaled struct {
	io.Reader
	signal func()
}

func (s signaled) Read(p []byte) (int, error) {
	s.signal()
	return s.Reader.Read(p[:1])
}
func (signaled) Close() error                       { return nil }
func (s signaled) WrappedReadCloser() io.ReadCloser { return s }

func TestSignalEndsTheLoadingOfSnapshotsAtTheStart(t *testing.T) {
	inner, store, err := newMachine(nil, state.Options{Dir: t.TempDir()},
		slog.New(slog.DiscardHandler), func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()

	var saved bytes.Buffer
	if err := store.Snapshot().Write(&saved); err != nil {
		t.Fatal(err)
	}

	ctx, signal := context.WithCancel(t.Context())
	defer signal()

	m := &machine{FSM: inner, interrupted: ctx.Err}
	if err := m.Restore(signaled{bytes.NewReader(saved.Bytes()), func() {}}); err != nil {
		t.Fatalf("without a signal: %v", err)
	}

	if err := m.Restore(signaled{bytes.NewReader(saved.Bytes()), signal}); err == nil {
		t.Error("a snapshot was loaded to its end after the signal")
	}

	if err := m.Restore(signaled{&saved, func() {
		t.Error("an older snapshot is read after the signal")
	}}); !errors.Is(err, context.Canceled) {
		t.Errorf("an older snapshot: %v", err)
	}
}

func TestLogMayGrowAsLargeAsTheStateThatIsSent(t *testing.T) {
	small := sendingLimit(128, 10, false)
	large := sendingLimit(128, 7000, false)
	low := sendingLimit(128, 7000, true)
	if small != 512 || large != 7000 || low != 512 {
		t.Errorf("the limit is %d for a small state, %d for a large one, and %d with a low disk", small, large, low)
	}
}
