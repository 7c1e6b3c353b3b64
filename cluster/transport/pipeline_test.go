package transport

import (
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// written is a pipeline that records what is sent.
type written struct {
	raft.AppendPipeline
	sent []raft.AppendEntriesRequest
	at   []time.Time
}

type answered struct{ raft.AppendFuture }

func (w *written) AppendEntries(
	args *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	w.sent = append(w.sent, *args)
	w.at = append(w.at, time.Now())
	return answered{}, nil
}

// fakeLog is the end of a log.
type fakeLog struct {
	mu    sync.Mutex
	index uint64
}

func (l *fakeLog) moveTo(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.index = index
}

func (l *fakeLog) grows(index uint64, timeout time.Duration) bool {
	for end := time.Now().Add(timeout); ; time.Sleep(100 * time.Microsecond) { // of virtual time
		l.mu.Lock()
		grown := l.index > index
		l.mu.Unlock()
		if grown || !time.Now().Before(end) {
			return grown
		}
	}
}

// The test calls a pipeline as raft's sender does: whenever the log has grown, and every two milliseconds
// otherwise.
func TestIdleLeaderSendsFewMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var end fakeLog
		wire := &written{}
		p := &pipeline{AppendPipeline: wire, opt: RaftOptions{Stalled: func() bool { return false }, WaitForEntry: end.grows}}
		send := func(last, commit uint64, entries int) {
			t.Helper()
			args := &raft.AppendEntriesRequest{
				Term:              3,
				PrevLogEntry:      last,
				PrevLogTerm:       3,
				LeaderCommitIndex: commit,
				Entries:           slices.Repeat([]*raft.Log{{}}, entries),
			}

			if f, err := p.AppendEntries(args, &raft.AppendEntriesResponse{}); err != nil || f == nil {
				t.Fatalf("send %d: %v, %v", last, f, err)
			}
		}

		count := func(want int, what string) {
			t.Helper()
			if len(wire.sent) != want {
				t.Fatalf("%s: %d messages, want %d", what, len(wire.sent), want)
			}
		}

		end.moveTo(7)
		send(7, 7, 0)
		count(1, "the first")
		for start := time.Now(); time.Since(start) < time.Second; time.Sleep(2 * time.Millisecond) {
			send(7, 7, 0)
		}

		if n := len(wire.sent); n < 15 || n > 21 {
			t.Errorf("an idle second: %d messages, want one in %s", n, idleInterval)
		}

		wire.sent = nil
		wire.at = nil

		// An entry that arrives while the sender waits is sent at once, and so is its commit.
		var wrote time.Time
		go func() {
			time.Sleep(5 * time.Millisecond)
			wrote = time.Now()
			end.moveTo(8)
		}()

		send(7, 7, 0)
		send(7, 7, 1)
		count(1, "an entry")
		if len(wire.sent[0].Entries) != 1 || wire.at[0].Sub(wrote) > time.Millisecond {
			t.Errorf("the entry went %s after it was written", wire.at[0].Sub(wrote))
		}

		start := time.Now()
		for range 5 { // not committed yet, so raft keeps sending
			send(8, 7, 0)
		}

		count(1, "nothing new")
		send(8, 8, 0)
		count(2, "a commit")
		if !time.Now().Equal(start) {
			t.Errorf("the commit was sent after %s", time.Since(start))
		}

		// The sender does not wait for entries that already exist.
		end.moveTo(9)
		send(8, 8, 0)
		if !time.Now().Equal(start) {
			t.Errorf("an entry that was there waited %s", time.Since(start))
		}
	})
}

// The peer answers each message, but nobody reads the responses, as after raft's reader has ended.
func TestPipelineWithoutReaderDoesNotBlock(t *testing.T) {
	newTransport := func() *raft.NetworkTransport {
		tr, err := raft.NewTCPTransport("127.0.0.1:0", nil, 2, 5*time.Second, io.Discard)
		if err != nil {
			t.Fatal(err)
		}

		t.Cleanup(func() { _ = tr.Close() })
		return tr
	}

	peer := newTransport()
	stop := make(chan struct{})
	t.Cleanup(func() { close(stop) })
	go func() {
		for {
			select {
			case r := <-peer.Consumer():
				r.Respond(&raft.AppendEntriesResponse{Term: 2}, nil) // a later term, so no success
			case <-stop:
				return
			}
		}
	}()

	p, err := newRaft(newTransport(), RaftOptions{Stalled: func() bool { return false }, Done: stop}).
		AppendEntriesPipeline("peer", peer.LocalAddr())
	if err != nil {
		t.Fatal(err)
	}

	const sends = 20
	sent := make(chan error, sends)
	go func() {
		for i := range sends {
			_, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 1, PrevLogEntry: uint64(i)},
				&raft.AppendEntriesResponse{})
			sent <- err
		}
	}()

	limit := time.After(60 * time.Second)
	for i := range sends {
		select {
		case err := <-sent:
			if err != nil {
				t.Fatal(err)
			}
		case <-limit:
			t.Fatalf("the sender waits for ever at entry %d", i)
		}
	}

	for i := range sends {
		select {
		case f := <-p.Consumer():
			if f.Request().PrevLogEntry != uint64(i) || f.Response().Term != 2 {
				t.Errorf("answer %d is to %d: %+v", i, f.Request().PrevLogEntry, f.Response())
			}
		case <-limit:
			t.Fatalf("answer %d does not come", i)
		}
	}

	if err := p.Close(); err != nil {
		t.Error(err)
	}

	if err := p.Close(); err != nil {
		t.Error(err)
	}
}
