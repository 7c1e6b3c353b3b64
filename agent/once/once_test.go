package once

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// fakeExecutor counts its calls.
type fakeExecutor struct{ calls atomic.Int32 }

func (f *fakeExecutor) Execute(context.Context, Work) wire.ExecutionResult {
	return wire.ExecutionResult{Output: fmt.Sprint("call ", f.calls.Add(1))}
}

func startFakeRunner(t *testing.T, dir string, f *fakeExecutor) *Runner {
	boot := time.Now()
	r := New(Options{
		Log:       slog.New(slog.DiscardHandler),
		Dir:       dir,
		Executors: map[string]Executor{"fake": f},
		Check:     func(wire.Execution) error { return nil },
		SinceBoot: func() time.Duration { return time.Since(boot) },
	})

	go r.Run(t.Context())
	return r
}

func TestFakeExecutorRunsOnlyWithItsOwnFreshGrant(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		f := &fakeExecutor{}
		offer := wire.Execution{ID: "A1", Kind: "fake", Limit: time.Minute}
		r := startFakeRunner(t, dir, f)
		r.Offer(offer)
		first := (<-r.Messages()).Body.(wire.Claim)
		r.Grant(wire.Grant{Claim: wire.Claim{ID: first.ID, Token: "of an earlier boot", At: first.At}})
		last := first
		for last.At-first.At <= grantAge {
			r.Offer(offer)
			last = (<-r.Messages()).Body.(wire.Claim)
		}

		r.Grant(wire.Grant{Claim: first})
		synctest.Wait()
		if f.calls.Load() != 0 || last.Token != first.Token {
			t.Fatalf("%d calls without a fresh grant; the claims are %v and %v", f.calls.Load(), first, last)
		}

		r.Grant(wire.Grant{Claim: (<-r.Messages()).Body.(wire.Claim)})
		synctest.Wait()
		restarted := startFakeRunner(t, dir, f)
		restarted.Offer(offer)
		for _, m := range []Message{<-r.Messages(), <-restarted.Messages()} {
			if got, _ := m.Body.(wire.ExecutionResult); got.ID != "A1" || got.Output != "call 1" {
				t.Errorf("got %+v", m)
			}
		}
	})
}

func TestOnlyTheNewestOutcomesAreKept(t *testing.T) {
	t.Parallel()
	s := outcomes{t.TempDir()}
	for i := range maxOutcomes + 5 {
		if err := s.put(wire.ExecutionResult{ID: fmt.Sprint(i)}); err != nil {
			t.Fatal(err)
		}
	}

	s.deleteOld()
	if files, _ := os.ReadDir(s.dir); len(files) != maxOutcomes || isValidID("../key") || isValidID("A/B") {
		t.Errorf("%d files are kept, or a path is a valid id", len(files))
	}
}

// FuzzLines checks that each line is sent whole or not at all, however the output is divided, and that messages are
// bounded.
func FuzzLines(f *testing.F) {
	f.Add([]byte{1, 2, 3, 0, 200, 255, 0, 7})
	f.Add([]byte{255, 255, 0, 255, 0, 3, 0, 100, 0})
	f.Fuzz(func(t *testing.T, sizes []byte) {
		var all []byte
		for i := range 300 {
			all = fmt.Appendf(all, "<%s>\n", strings.Repeat("x", i*i*i%40_000%(1+i%7*7_000)))
		}

		l := newLines(func(text string) bool {
			for line := range strings.Lines(text) {
				whole := strings.Trim(line, "x<") == ">\n" && strings.HasPrefix(line, "<") && strings.Count(line, "<") == 1
				if (!whole && !strings.HasSuffix(line, " bytes left out]\n")) || len(text) > wire.MaxLines+64 {
					t.Errorf("a message of %d bytes has the line %.80q", len(text), line)
				}
			}

			return true
		})
		defer l.close()
		for _, size := range sizes {
			n := min(int(size)*int(size), len(all))
			_, _ = l.Write(all[:n])
			all = all[n:]
			if n == 0 {
				l.flush()
			}
		}
	})
}
