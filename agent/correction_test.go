package agent

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// enforcing is an agent that enforces the files /a and /b and the service s, with three attempts and a wait of 10
// seconds.
type enforcing struct {
	*testAgent
	index    uint64
	bootID   string
	booted   time.Time
	reported int // alerts that expectAlerts has seen
}

func withEnforcement(t *testing.T, test func(s *enforcing)) {
	synctest.Test(t, func(t *testing.T) {
		s := &enforcing{testAgent: newTestAgent(t), bootID: "first", booted: time.Now()}
		s.boot = func() (string, time.Duration) { return s.bootID, time.Since(s.booted) }
		s.services.running["s"] = true
		s.start()
		s.reapply(1)
		s.deliver(s.policy(func(*wire.Rules) {}))
		advanceTime(10 * time.Second)
		test(s)
	})
}

func (s *enforcing) reapply(n int) {
	o := s.order(n, watched(apply("files", "/a", "1")), watched(apply("files", "/b", "1")),
		watched(apply("services", "s", "1")))
	s.send(o)
	s.receipt(s.sequence(o.ID))
	s.takeWork()
}

// policy returns the next policy, as a response to the agent's first heartbeat.
func (s *enforcing) policy(edit func(*wire.Rules)) wire.Policy {
	synctest.Wait()
	rule := wire.Rule{Attempts: 3, Wait: 10 * time.Second}
	rules := &wire.Rules{Applications: [][]wire.RuleGroup{{
		{Rule: rule, Type: "files", Resources: []string{"/a"}},
		{Rule: rule, Type: "files", Resources: []string{"/b"}, Restarts: true},
		{Rule: rule, Type: "services", Resources: []string{"s"}},
	}}}

	edit(rules)
	s.index++
	return wire.Policy{
		Agent:     s.id.Agent,
		Epoch:     1,
		Index:     s.index,
		Issued:    time.Now(),
		Connected: s.heartbeat().Connected,
		Digest:    fmt.Sprint(s.index),
		Rules:     rules,
	}
}

func (s *enforcing) pause(length time.Duration) wire.Policy {
	return s.policy(func(r *wire.Rules) { r.PausedUntil = time.Now().Add(length) })
}

func (s *enforcing) deliver(p wire.Policy) {
	s.must(s.agent.Deliver(s.sign(wire.KindPolicy, s.org, p)))
}

func (s *enforcing) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *enforcing) heartbeat() (last wire.Presence) {
	s.publisher.mu.Lock()
	defer s.publisher.mu.Unlock()
	for _, m := range s.publisher.all {
		if m.presence != nil {
			last = *m.presence
		}
	}

	return last
}

func (s *enforcing) restart() {
	s.stop()
	s.start()
	s.reported = 0
}

func (s *enforcing) onApply(do func(id string) error) {
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	s.files.hook = func(call, id string) error {
		if call != "apply" {
			return nil
		}

		return do(id)
	}
}

func (s *enforcing) takeWork() (work []string) {
	for _, c := range []*FakeType{s.files, s.services} {
		c.mu.Lock()
		work = slices.Concat(work, c.applies, c.acts)
		c.applies = nil
		c.acts = nil
		c.mu.Unlock()
	}

	return work
}

// expectWork lets time pass, and checks what the agent has changed since the last call.
func (s *enforcing) expectWork(within time.Duration, want ...string) {
	s.t.Helper()
	advanceTime(within)
	if got := s.takeWork(); !slices.Equal(got, want) {
		s.t.Fatalf("the agent did %q, want %q", got, want)
	}
}

// expectAlerts confirms and checks the alerts since the last call.
func (s *enforcing) expectAlerts(want ...string) {
	s.t.Helper()
	var got []string
	for ; s.reported < len(s.publisher.alerts()); s.reported++ {
		a := s.publisher.alerts()[s.reported].alert
		what := "drifted"
		switch {
		case a.Compliant && a.Correction.Attempts > 0:
			what = "corrected"
		case a.Compliant:
			what = "compliant"
		case a.Correction.GaveUp:
			what = "gave up"
		}

		got = append(got, strings.TrimSpace(what+" "+a.Correction.Error))
		s.receipt(a.Sequence)
		synctest.Wait()
	}

	if !slices.Equal(got, want) {
		s.t.Fatalf("alerts %q, want %q", got, want)
	}
}

func TestCorrectionsBackOffAndEndWhenDriftKeepsComingBack(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		for _, wait := range []time.Duration{0, 8 * time.Second, 18 * time.Second} {
			s.files.set("/a", "2")
			s.expectWork(wait)
			s.expectWork(2*time.Second, "/a=1")
		}

		s.must(s.agent.journal.Compact())
		s.restart()
		s.files.set("/a", "2")
		s.expectWork(20 * time.Minute)
		if n := len(s.publisher.alerts()); n != 1 {
			s.t.Errorf("%d alerts of one resource were sent without a receipt", n)
		}

		s.expectAlerts("drifted", "corrected", "drifted", "corrected", "drifted", "corrected", "gave up")

		s.files.set("/a", "1")
		s.expectWork(attemptsResetAfter + time.Second)
		s.files.set("/a", "2")
		s.expectWork(2*time.Second, "/a=1")
		s.expectAlerts("compliant", "drifted", "corrected")
	})
}

func TestFailingCorrectionIsGivenUpUntilReapplyOrNewRule(t *testing.T) {
	t.Parallel()
	for _, rearm := range []func(s *enforcing){
		func(s *enforcing) { s.reapply(2) },
		func(s *enforcing) { s.deliver(s.policy(func(r *wire.Rules) { r.Applications[0][1].Attempts = 2 })) },
	} {
		withEnforcement(t, func(s *enforcing) {
			s.onApply(func(string) error { return errFake })
			s.files.set("/b", "2")
			s.expectWork(time.Minute) // no restart either
			s.expectAlerts("drifted", "drifted fake failure", "drifted fake failure", "gave up fake failure")
			s.onApply(func(string) error { return nil })
			s.restart()
			s.expectWork(2 * time.Minute)
			s.expectAlerts()
			rearm(s)
			s.files.set("/b", "2")
			s.expectWork(5*time.Second, "/b=1", "restart s")
		})
	}
}

func TestCorrectionsWaitForTransitionsAndKeepTheirOrder(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.files.set("/b", "2")
		s.files.set("/a", "transitional")
		s.expectWork(3 * time.Second)
		s.files.set("/a", "2")
		s.expectWork(2*time.Second, "/a=1", "/b=1", "restart s")
	})
}

func TestOnlyAnOrderKnowsItsConcurrency(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		o := s.order(2, apply("files", "/other", "1"))
		o.Concurrency = 3
		s.send(o)
		s.expectWork(time.Second, "/other=1")
		if s.files.concurrency != 3 {
			t.Errorf("the order has the concurrency %d, want 3", s.files.concurrency)
		}

		s.files.set("/a", "2")
		s.expectWork(5*time.Second, "/a=1")
		if s.files.concurrency != 0 {
			t.Errorf("the correction has the concurrency %d, want 0", s.files.concurrency)
		}
	})
}

func TestRestartAfterCorrectionSurvivesStopOfAgent(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		cancel := s.cancel
		s.onApply(func(string) error {
			cancel()
			return nil
		})

		s.files.set("/b", "2")
		s.expectWork(2*time.Second, "/b=1")
		s.restart()
		s.expectWork(time.Minute, "restart s")
		s.expectAlerts("drifted", "corrected")
	})
}

func TestNothingIsCorrectedDuringAnOrder(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.onApply(func(id string) error {
			if id == "/slow" {
				<-time.After(time.Minute)
			}

			return nil
		})

		s.send(s.order(2, apply("files", "/slow", "1")))
		s.files.set("/a", "2")
		s.expectWork(2*time.Minute, "/slow=1", "/a=1")
	})
}

func TestPauseExpiresWithoutConnectionAcrossRestartAndReboot(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		p := s.pause(3 * time.Minute)
		s.deliver(p)
		s.files.set("/a", "2")
		s.expectWork(2 * time.Second)
		if got := s.heartbeat().Policy; got != (wire.PolicyStatus{
			Digest:      p.Digest,
			PausedUntil: p.Rules.PausedUntil.UnixNano(),
		}) {
			s.t.Errorf("the pause is not confirmed: %+v", got)
		}

		s.expectAlerts("drifted")
		s.restart()
		s.expectWork(2 * time.Minute)
		s.stop()
		advanceTime(20 * time.Second)
		s.bootID = "second"
		s.booted = time.Now()
		s.restart()
		s.restart()
		s.expectWork(37 * time.Second)
		s.expectWork(6*time.Second, "/a=1")
	})
}

func TestReplayedForeignAndForgedPoliciesDoNotEndAPause(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		old := s.policy(func(*wire.Rules) {})
		s.deliver(s.pause(time.Hour))
		s.restart()
		s.files.set("/a", "2")
		resume := s.policy(func(*wire.Rules) {})
		foreign := resume
		foreign.Agent = "other"
		s.deliver(old)
		s.deliver(foreign)
		s.must(s.agent.Deliver(s.sign(wire.KindPolicy, fakeKey(9), resume)))
		s.expectWork(time.Minute)

		// After a restore.
		resume.Epoch = 2
		resume.Index = 1
		s.deliver(resume)
		s.expectWork(3*time.Second, "/a=1")
	})
}

func TestCorrectionsAwaitCurrentPolicyAfterStart(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		queued := s.policy(func(*wire.Rules) {})
		s.restart()
		s.files.set("/a", "2")
		s.deliver(queued)
		s.expectWork(10 * time.Second)
		queued.Connected = s.heartbeat().Connected
		queued.Rules = nil
		s.deliver(queued)
		s.expectWork(time.Second, "/a=1")
	})
}

func TestSuspendedAndSharedResourcesAreLeftAlone(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.deliver(s.policy(func(r *wire.Rules) {
			r.Applications = append(r.Applications, []wire.RuleGroup{{Type: "files", Resources: []string{"/a"}}})
			r.Suspended = []wire.Suspension{
				{Type: "files", Resource: "/b", Until: time.Now().Add(time.Minute)},
				{Type: "services", Resource: "s"},
			}
		}))

		s.files.set("/a", "2")
		s.files.set("/b", "2")
		s.services.set("s", "2")
		s.expectWork(59 * time.Second)
		s.expectWork(time.Minute, "/b=1")
	})
}

func TestCoupledResourceIsNotCorrectedWhileAnExemptOneDiffers(t *testing.T) {
	t.Parallel()
	for _, exempt := range []func(r *wire.Rules){
		func(r *wire.Rules) { r.Applications[0][1].Rule = wire.Rule{} },
		func(r *wire.Rules) { r.Suspended = []wire.Suspension{{Type: "files", Resource: "/b"}} },
	} {
		withEnforcement(t, func(s *enforcing) {
			s.files.mu.Lock()
			s.files.coupled = true
			s.files.mu.Unlock()
			s.deliver(s.policy(exempt))
			s.files.set("/b", "2")
			s.expectWork(10 * time.Second)
			s.files.set("/a", "2")
			s.expectWork(2 * time.Second)
			s.expectAlerts("drifted", "drifted",
				"drifted it would also correct /b, which is not enforced: answer that drift first, or reapply")
			s.files.set("/b", "1")
			s.expectWork(15*time.Second, "/a=1")
		})
	}
}

func TestLocalPauseIsReportedAndIgnoresTheWallClock(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		p := localPause{Length: time.Minute, By: "root", Reason: "new\ndisks"}
		p.Begun.Time = time.Now().Add(-24 * time.Hour)
		p.Begun.Boot, p.Begun.Since = s.boot()
		s.must(atomicfile.WriteJSON(filepath.Join(s.dir, pauseFile), p))
		s.files.set("/a", "2")
		s.expectWork(59 * time.Second)
		if got := s.heartbeat().Policy.LocalPause; !strings.HasSuffix(got, ": new disks") {
			s.t.Errorf("the heartbeat says %q", got)
		}

		s.expectWork(4*time.Second, "/a=1")
	})
}

func TestDamagedStateStopsCorrections(t *testing.T) {
	t.Parallel()
	for _, name := range []string{policyFile, correctionsFile, pauseFile} {
		withEnforcement(t, func(s *enforcing) {
			s.stop()
			s.must(os.WriteFile(filepath.Join(s.dir, name), []byte("{"), 0o600))
			s.restart()
			s.files.set("/a", "2")
			s.expectWork(time.Minute)
			s.must(Resume(s.dir))
			s.deliver(s.policy(func(*wire.Rules) {}))
			s.expectWork(3*time.Second, "/a=1")
		})
	}
}

func TestFailedRestartIsDriftUntilTheServiceRestarts(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		var repaired atomic.Bool
		s.services.mu.Lock()
		s.services.hook = func(call, _ string) error {
			if call == "acted" && !repaired.Load() {
				return errFake
			}

			return nil
		}

		s.services.mu.Unlock()
		s.files.set("/b", "2")
		advanceTime(time.Minute)
		const failed = " restart s: fake failure"
		s.expectAlerts("drifted", "drifted", "corrected", "drifted"+failed, "drifted"+failed, "gave up"+failed)
		repaired.Store(true)
		s.reapply(2)
		advanceTime(time.Second)
		s.expectAlerts("compliant")
	})
}

func TestBreakingConnectionsDoNotStopCorrections(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.files.set("/a", "2")
		for range 12 {
			s.agent.enforcer.awaitPolicy(time.Now())
			advanceTime(5 * time.Second)
		}

		s.expectWork(0, "/a=1")
	})
}

// markRisky makes corrections of /b risky.
func (s *enforcing) markRisky() {
	s.deliver(s.policy(func(r *wire.Rules) { r.Applications[0][1].Risky = &wire.Risky{Timeout: 3600} }))
}

func TestPauseDoesNotMoveRestartOutOfItsTrial(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.markRisky()
		s.onApply(func(string) error { return Pause(s.dir, time.Hour, "root", "") })
		s.files.set("/b", "2")
		s.expectWork(time.Minute, "/b=1", "restart s")
	})
}

func TestRiskyCorrectionThatStopsTheAgentIsNotRepeated(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.markRisky()
		cancel := s.cancel
		s.onApply(func(string) error {
			cancel()
			return nil
		})

		s.files.set("/b", "2")
		s.expectWork(time.Minute, "/b=1")
		s.files.set("/b", "2") // the fake collection cannot undo
		s.restart()
		s.expectWork(5 * time.Minute)
		s.expectAlerts("drifted", "gave up undone in part: the agent stopped before the change was confirmed")
	})
}

func TestSharedResourceHasMarkAndRestartsOfEachApplication(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.deliver(s.policy(func(r *wire.Rules) {
			plain := wire.RuleGroup{Rule: r.Applications[0][1].Rule, Type: "files", Resources: []string{"/b"}}
			r.Applications[0][1].Risky = &wire.Risky{Timeout: 3600}
			r.Applications = slices.Insert(r.Applications, 0, []wire.RuleGroup{plain})
		}))

		s.files.set("/b", "2")
		s.expectWork(time.Minute, "/b=1", "restart s")
		if trial, err := risky.ReadRecord(s.dir); err != nil || len(trial.Marks) == 0 {
			s.t.Errorf("the correction was not risky: %+v, %v", trial, err)
		}
	})
}

func TestBusTestDoesNotWaitForBackOff(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		start := time.Now()
		s.agent.link.setFailure(errFake)
		if err := s.agent.pingOrchestrator(s.t.Context(), time.Minute); err == nil || time.Since(start) > reachRepeat {
			s.t.Errorf("%v after %s of virtual time", err, time.Since(start))
		}
	})
}

func FuzzPolicy(f *testing.F) {
	f.Add([]byte(
		`{"applications":[[{"attempts":1,"wait":-1,"collection":"files","resources":["/a"],"restarts":true}],null]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		var rules wire.Rules
		if json.Unmarshal(data, &rules) != nil {
			return
		}

		withEnforcement(t, func(s *enforcing) {
			s.deliver(s.policy(func(r *wire.Rules) { *r = rules }))
			s.expectWork(5 * time.Second) // nothing has drifted
		})
	})
}
