package agent

import (
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
)

// withVirtualTime runs a test in virtual time with an agent that watches /a, wanted "1".
func withVirtualTime(t *testing.T, f func(t *testing.T, s *testAgent)) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestAgent(t)
		s.interval = 10 * time.Minute
		s.start()
		s.send(s.order(1, watched(apply("files", "/a", "1"))))
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if len(s.publisher.alerts()) != 0 {
			t.Fatalf("alerts before anything drifted: %+v", s.publisher.alerts())
		}

		f(t, s)
		s.stop()
	})
}

func advanceTime(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestResultWaitsUntilTheEndOfTheDriftIsConfirmed(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		s.files.set("/a", "2")
		advanceTime(time.Second)
		s.receipt(s.publisher.alerts()[0].alert.Sequence)

		hasResult := func() bool {
			return slices.ContainsFunc(s.publisher.results(), func(r wire.Result) bool { return r.Order == "order-2" })
		}

		// An order that is delivered again doesn't get its result any earlier.
		repair := s.order(2, watched(apply("files", "/a", "1")))
		for range 2 {
			s.send(repair)
			advanceTime(time.Minute)
		}

		alerts := s.publisher.alerts()
		if len(alerts) != 2 || !alerts[1].alert.Compliant || hasResult() {
			t.Fatalf("the alerts are %+v, and the result was sent: %t", alerts, hasResult())
		}

		s.receipt(alerts[1].alert.Sequence)
		synctest.Wait()
		if !hasResult() {
			t.Error("the receipt did not release the result")
		}
	})
}

func TestDriftIsReportedWithinOneSecond(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		at := time.Now()
		s.files.set("/a", "2")
		advanceTime(time.Second)
		alerts := s.publisher.alerts()
		if len(alerts) != 1 {
			t.Fatalf("%d alerts", len(alerts))
		}

		a := alerts[0].alert
		if a.Compliant || string(a.Expected) != `{"value":"1"}` || string(a.Observed) != `{"value":"2"}` ||
			a.Origin != (wire.Origin{Application: "app", Type: "files", Name: "/a"}) ||
			a.Agent != s.id.Agent || a.Sequence == 0 {
			t.Errorf("%+v", a)
		}

		if d := alerts[0].at.Sub(at); d > time.Second {
			t.Errorf("reported after %v", d)
		}

		s.receipt(a.Sequence)
		s.files.set("/a", "1")
		advanceTime(time.Second)
		alerts = s.publisher.alerts()
		if len(alerts) != 2 || !alerts[1].alert.Compliant || len(alerts[1].alert.Expected) != 0 {
			t.Errorf("the repair was not reported: %+v", alerts[1:])
		}
	})
}

func TestSameDriftIsReportedOnce(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		s.files.set("/a", "2")
		advanceTime(time.Second)
		s.receipt(s.publisher.alerts()[0].alert.Sequence)
		for range 5 {
			s.files.set("/a", "2")
			advanceTime(10 * time.Second)
		}

		if n := len(s.publisher.alerts()); n != 1 {
			t.Fatalf("reported %d times", n)
		}

		s.stop()
		s.start() // the journal remembers reported drift
		advanceTime(time.Minute)
		if n := len(s.publisher.alerts()); n != 0 {
			t.Errorf("reported again after a restart")
		}

		s.files.set("/a", "3")
		advanceTime(time.Second)
		if a := s.publisher.alerts(); len(a) != 1 || string(a[0].alert.Observed) != `{"value":"3"}` {
			t.Errorf("alerts after further drift: %+v", a)
		}
	})
}

func TestAlertsAreRateLimitedWhenValueKeepsChanging(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		for i := range 300 {
			s.files.set("/a", strings.Repeat("x", i%7+2))
			advanceTime(100 * time.Millisecond)
		}

		if n := len(s.publisher.alerts()); n < 5 || n > 11 {
			t.Errorf("30 seconds of changes gave %d alerts", n)
		}

		s.files.set("/a", "1")
		advanceTime(10 * time.Second)
		if a := s.publisher.alerts(); !a[len(a)-1].alert.Compliant {
			t.Error("the last alert does not match the file")
		}

		if n := len(s.agent.journal.Outstanding()); n > 2 {
			t.Errorf("%d messages are waiting; one alert per resource is enough", n)
		}
	})
}

func TestAlertsAreRateLimitedWhenDriftComesAndGoes(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		for i := range 60 {
			s.files.set("/a", []string{"1", "2"}[i%2])
			advanceTime(500 * time.Millisecond)
		}

		if n := len(s.publisher.alerts()); n < 5 || n > 11 {
			t.Errorf("30 seconds of coming and going gave %d alerts", n)
		}

		advanceTime(10 * time.Second)
		if a := s.publisher.alerts(); a[len(a)-1].alert.Compliant {
			t.Error("the last alert does not match the file")
		}
	})
}

func TestRepairsByOrdersAreNotRateLimited(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		for i := range 10 {
			s.files.set("/a", "2")
			advanceTime(time.Second)
			s.send(s.order(i+2, watched(apply("files", "/a", "1"))))
			advanceTime(time.Second)
			a := s.publisher.alerts()
			if len(a) != 2*(i+1) || a[len(a)-2].alert.Compliant || !a[len(a)-1].alert.Compliant {
				t.Fatalf("%d alerts after %d drifts and repairs within %d s", len(a), i+1, 2*(i+1))
			}

			for _, m := range a[len(a)-2:] {
				s.receipt(m.alert.Sequence)
			}
		}
	})
}

func TestManyEventsMakeOneCheck(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		before := s.files.checks
		for range 100 {
			s.files.set("/a", "1")
		}

		advanceTime(5 * time.Second)
		if n := s.files.checks - before; n != 1 {
			t.Errorf("100 events made %d checks", n)
		}
	})
}

func TestTimerFindsDriftWithoutEvent(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		s.files.mu.Lock()
		s.files.values["/a"] = "2" // without an event
		s.files.mu.Unlock()
		advanceTime(7 * time.Minute)
		if n := len(s.publisher.alerts()); n != 0 {
			t.Fatalf("reported before the timer fired")
		}

		advanceTime(6 * time.Minute)
		if n := len(s.publisher.alerts()); n == 0 {
			t.Error("not reported after the longest interval")
		}
	})
}

func TestAlertsWaitForTheConnection(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		s.publisher.mu.Lock()
		s.publisher.fail = errFake
		s.publisher.mu.Unlock()
		s.files.set("/a", "2")
		advanceTime(time.Hour)
		s.stop()
		s.start()
		advanceTime(time.Second)
		if a := s.publisher.alerts(); len(a) != 1 || string(a[0].alert.Observed) != `{"value":"2"}` {
			t.Errorf("%+v", a)
		}
	})
}

func TestFailedWatchIsRestarted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestAgent(t)
		s.files.watchErr = errFake
		s.start()
		s.send(s.order(1, watched(apply("files", "/a", "1"))))
		advanceTime(time.Minute)
		s.files.mu.Lock()
		s.files.watchErr = nil
		s.files.mu.Unlock()
		advanceTime(2 * time.Minute)
		s.files.set("/a", "2")
		advanceTime(time.Second)
		if n := len(s.publisher.alerts()); n != 1 {
			t.Errorf("%d alerts", n)
		}

		s.stop()
	})
}

// An order may change a resource more than once. The states in between are not drift.
func TestNoAlertWhileOrderRuns(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		s.files.hook = func(call, id string) error {
			if call == "acted" {
				s.files.set("/a", "package default")
				time.Sleep(time.Minute)
			}

			return nil
		}

		s.send(s.order(2, act("files", "/install", "run"), watched(apply("files", "/a", "3"))))
		advanceTime(5 * time.Minute)
		if a := s.publisher.alerts(); len(a) != 0 {
			t.Errorf("%+v", a[0].alert)
		}

		s.files.hook = nil
		s.files.set("/a", "1")
		advanceTime(time.Second)
		if a := s.publisher.alerts(); len(a) != 1 || string(a[0].alert.Expected) != `{"value":"3"}` {
			t.Errorf("the new expectation does not hold: %+v", a)
		}
	})
}

func TestResourceIsWatchedAsDescribedAfterExplicitVersion(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		once := apply("files", "/a", "2")
		once.Watch = apply("files", "/a", "1").Want
		s.send(s.order(2, once))
		advanceTime(5 * time.Second)
		a := s.publisher.alerts()
		if len(a) != 1 || string(a[0].alert.Expected) != `{"value":"1"}` {
			t.Errorf("alerts %+v, want one for the described value", a)
		}
	})
}

func TestUnwatchedResourceRaisesNoAlert(t *testing.T) {
	t.Parallel()
	no := false
	unwatch := apply("files", "/a", "1")
	unwatch.Monitor = &no
	for name, st := range map[string]wire.Step{
		"forget":        {Type: "files", Resource: "/a", Verb: wire.VerbForget},
		"monitor false": unwatch,
	} {
		t.Run(name, func(t *testing.T) {
			withVirtualTime(t, func(t *testing.T, s *testAgent) {
				s.send(s.order(2, st))
				advanceTime(5 * time.Second)
				s.files.set("/a", "9")
				advanceTime(time.Hour)
				if n := len(s.publisher.alerts()); n != 0 {
					t.Errorf("%d alerts of an unwatched resource", n)
				}
			})
		})
	}
}

// failChecks makes every check fail with a message, or work if it is "".
func (s *testAgent) failChecks(text string) {
	s.files.mu.Lock()
	s.files.hook = func(call, id string) error {
		if call == "check" && text != "" {
			return errors.New(text)
		}

		return nil
	}

	changed := s.files.changed
	s.files.mu.Unlock()
	changed("/a")
}

func TestFailingCheckIsReportedUntilItWorks(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		s.failChecks("it is a directory")
		advanceTime(5 * time.Second)
		s.failChecks("")
		advanceTime(time.Minute)
		if a := s.publisher.alerts(); len(a) != 0 {
			t.Fatalf("a moment's failure was reported: %+v", a)
		}

		for i, text := range []string{"it is a directory", "its owner does not exist", ""} {
			s.failChecks(text)
			advanceTime(20 * time.Second)
			alerts := s.publisher.alerts()
			if len(alerts) != i+1 {
				t.Fatalf("%d alerts after failure %q, want %d", len(alerts), text, i+1)
			}

			a := alerts[i].alert
			if want := `{"error":"` + text + `"}`; (text != "" && (a.Compliant || string(a.Observed) != want)) ||
				(text == "" && !a.Compliant) {
				t.Errorf("alert after failure %q: %+v", text, a)
			}

			s.receipt(a.Sequence)
			advanceTime(time.Hour)
			if n := len(s.publisher.alerts()); n != i+1 {
				t.Fatalf("%q was reported %d times", text, n-i)
			}
		}
	})
}

func TestFailingCheckIsReportedOnTimeDespiteEvents(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		for range 2 {
			s.failChecks("it is a directory")
			advanceTime(failureDelay/2 + time.Second)
		}

		if len(s.publisher.alerts()) == 0 {
			t.Error("the second event delayed the alert")
		}
	})
}

func TestFailedStepIsNotDrift(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		s.files.mu.Lock()
		s.files.hook = func(call, _ string) error { return map[string]error{"apply": errFake}[call] }
		s.files.mu.Unlock()
		s.send(s.order(2, watched(apply("files", "/new", "1"))))
		s.send(s.order(3, watched(apply("files", "/a", "2"))))
		advanceTime(time.Hour)
		if a := s.publisher.alerts(); len(a) != 0 {
			t.Fatalf("the machine has not changed: %+v", a[0].alert)
		}

		s.files.set("/a", "3")
		advanceTime(time.Second)
		if a := s.publisher.alerts(); len(a) != 1 || string(a[0].alert.Expected) != `{"value":"1"}` {
			t.Errorf("alerts %+v, want one for the value that was applied", a)
		}
	})
}

func TestFailedCheckIsRetried(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		s.files.mu.Lock()
		s.files.hook = func(call, id string) error {
			if call == "check" {
				panic("boom")
			}

			return nil
		}

		s.files.mu.Unlock()
		s.files.set("/a", "2")
		advanceTime(time.Minute)
		s.files.mu.Lock()
		s.files.hook = nil
		s.files.mu.Unlock()
		advanceTime(2 * time.Minute)
		if a := s.publisher.alerts(); len(a) == 0 || string(a[len(a)-1].alert.Observed) != `{"value":"2"}` {
			t.Errorf("alerts after the check works again: %+v", a)
		}
	})
}

func TestRepliesAreRepeatedUntilReceipt(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		advanceTime(time.Hour)
		n := len(s.publisher.results())
		if n < 20 || n > 90 {
			t.Errorf("an hour without a receipt: sent %d times; it should back off to a minute or two", n)
		}

		first := s.publisher.results()[0]
		for _, r := range s.publisher.results() {
			if r.Sequence != first.Sequence || !r.At.Equal(first.At) {
				t.Errorf("a repeat differs: %+v", r)
			}
		}

		s.receipt(first.Sequence)
		advanceTime(time.Hour)
		if got := len(s.publisher.results()); got != n {
			t.Errorf("sent %d times after the receipt", got-n)
		}
	})
}

func TestHeartbeat(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		advanceTime(time.Minute)
		s.stop()
		var beats, byes int
		for _, m := range s.publisher.all {
			if m.presence == nil {
				continue
			}

			if m.presence.Stopping {
				byes++
			} else {
				beats++
			}

			if m.presence.Agent != s.id.Agent || m.presence.Version != "test" || m.presence.Started.IsZero() {
				t.Errorf("%+v", m.presence)
			}
		}

		if beats < 7 || beats > 9 || byes != 1 {
			t.Errorf("%d heartbeats in 70 seconds, %d goodbyes", beats, byes)
		}

		if last := s.publisher.all[len(s.publisher.all)-1]; last.presence == nil || !last.presence.Stopping {
			t.Error("the goodbye is not the last message")
		}
	})
}

func TestStoreReload(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "expected.json")
	silent := slog.New(slog.DiscardHandler)
	st, err := openStore(path, silent)
	if err != nil {
		t.Fatal(err)
	}

	want := json.RawMessage(`{"content":"<&> \u00e9","mode":"0644"}`)
	for _, id := range []string{"/a", "/b"} {
		st.put(expectation{Type: "files", Resource: id, Want: want})
	}

	if err := st.save(); err != nil {
		t.Fatal(err)
	}

	if st, err = openStore(path, silent); err != nil {
		t.Fatal(err)
	}

	x, ok := st.get("files", "/a")
	var a, b any
	if json.Unmarshal(x.Want, &a) != nil || json.Unmarshal(want, &b) != nil ||
		a.(map[string]any)["content"] != b.(map[string]any)["content"] || !ok {
		t.Errorf("%v %s", ok, x.Want)
	}

	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("wants may hold secrets: %v %v", info.Mode(), err)
	}

	if !st.remove("files", "/a") || st.remove("files", "/a") {
		t.Error("removing twice")
	}

	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(path, []byte(strings.Replace(string(data), "0644", "0666", 1)), 0o600); err != nil {
		t.Fatal(err)
	}

	if st, err = openStore(path, silent); err != nil {
		t.Fatal(err)
	}

	if _, ok := st.get("files", "/b"); ok {
		t.Error("a damaged expectation was used")
	}

	if _, err := os.Stat(path + ".damaged"); err != nil {
		t.Error("the damaged file was not renamed")
	}
}

func FuzzExpectation(f *testing.F) {
	f.Add([]byte(`{"sha256":"x","body":{"expectations":[{"collection":"files"}]}}`))
	f.Add([]byte(`{`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if body, err := decodeStored(data); err == nil {
			_ = body.Catalogs
		}
	})
}

var _ resource.Watcher = (*FakeType)(nil)
