package agent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

func notifying(s wire.Step) wire.Step {
	s.Notifies = []string{"n"}
	return s
}

func reloadIfNotified() wire.Step {
	s := act("services", "s", "reload")
	s.Handles = "n"
	s.IfNotified = true
	return s
}

func TestAgentKilledBetweenFileAndHandlerReloadsOnce(t *testing.T) {
	t.Parallel()
	for writes := range 4 { // up to the start of the reload
		s := newTestAgent(t)
		disk := &FakeDisk{callsLeft: 1 << 30}
		s.disk = disk
		s.start()
		s.files.hook = func(call, _ string) error {
			if call == "apply" {
				disk.mu.Lock()
				disk.callsLeft = writes
				disk.mu.Unlock()
			}

			return nil
		}

		s.send(s.order(1, notifying(apply("files", "/a", "1")), reloadIfNotified()))
		poll.Until(t, "the kill", func() bool { return journalBroken(s.agent) })
		s.stop()
		before := s.services.actCount("reload s")
		s.files.hook = nil
		s.disk = nil
		s.start()
		first := s.outcome("order-1")
		s.send(s.order(2, notifying(apply("files", "/a", "1")), reloadIfNotified()))
		second := s.outcome("order-2")
		if n := s.services.actCount("reload s"); before != 0 || n != 1 {
			t.Errorf("%d reloads before the kill, %d in all: %+v, %+v", before, n, first, second)
		}
	}
}

func TestServiceThatWasJustStartedIsNotReloaded(t *testing.T) {
	t.Parallel()
	file := notifying(apply("files", "/a", "1"))
	service := apply("services", "s", "1")
	service.Want = []byte(`{"value":"1","running":true}`)
	for name, c := range map[string]struct {
		wasRunning bool
		steps      []wire.Step
		reloads    int
	}{
		"started after its file":  {false, []wire.Step{file, service, apply("files", "/b", "1"), reloadIfNotified()}, 0},
		"started before its file": {false, []wire.Step{service, file, reloadIfNotified()}, 1},
		"already running":         {true, []wire.Step{file, service, reloadIfNotified()}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestAgent(t)
			s.services.running["s"] = c.wasRunning
			s.start()
			s.send(s.order(1, c.steps...))
			s.outcome("order-1")

			// The notification must not stay due for the next order.
			s.send(s.order(2, reloadIfNotified()))
			s.outcome("order-2")
			if n := s.services.actCount("reload s"); n != c.reloads {
				t.Errorf("%d reloads, want %d", n, c.reloads)
			}
		})
	}
}

// withReload makes corrections of /a and /b notify a reload, and restart nothing.
func withReload(r *wire.Rules) {
	groups := r.Applications[0]
	groups[0].Notifies = []string{"n"}
	groups[1].Notifies = []string{"n"}
	groups[1].Restarts = false
	r.Applications[0] = append(groups, wire.RuleGroup{
		Type:      "services",
		Resources: []string{"s"},
		Action:    "try-reload",
		Handles:   "n",
	})
}

func TestCorrectionsRunTheirHandlerOnce(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.deliver(s.policy(withReload))
		s.expectWork(10 * time.Second)
		s.files.set("/a", "2")
		s.files.set("/b", "2")
		s.expectWork(time.Minute, "/a=1", "/b=1", "try-reload s")

		s.onApply(func(string) error {
			s.cancel() // the agent stops between the file and its handler
			return nil
		})

		s.files.set("/a", "2")
		s.expectWork(time.Minute, "/a=1")
		s.onApply(func(string) error { return nil })
		s.restart()
		s.expectWork(time.Hour, "try-reload s")
	})
}

func TestHandlerThatFailsAfterCorrectionIsDriftUntilItSucceeds(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.deliver(s.policy(func(r *wire.Rules) {
			withReload(r)
			r.Applications[0][2].Rule = wire.Rule{}
		}))

		hook := func(err error) {
			s.services.mu.Lock()
			defer s.services.mu.Unlock()
			s.services.hook = func(call, _ string) error { return map[string]error{"act": err}[call] }
		}

		hook(errors.New("no"))
		s.files.set("/a", "2")
		advanceTime(time.Minute)
		if s.agent.journal.LastAlert("services", "s") == "" {
			t.Fatal("the failed reload is not reported")
		}

		hook(nil)
		s.takeWork()
		s.send(s.order(2, reloadIfNotified()))
		s.expectWork(time.Minute, "reload s")
		if s.agent.journal.LastAlert("services", "s") != "" {
			t.Error("the drift remains after a reload")
		}
	})
}

func TestHandlerOfRiskyCorrectionRunsInsideItsTrial(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.deliver(s.policy(func(r *wire.Rules) {
			withReload(r)
			r.Applications[0][1].Risky = &wire.Risky{Timeout: 3600}
		}))

		s.files.set("/b", "2")
		s.expectWork(time.Minute, "/b=1", "try-reload s")
		s.expectWork(time.Hour)
		s.expectAlerts("drifted", "corrected")

		// After the trial nothing would undo the reload.
		s.onApply(func(string) error { return Pause(s.dir, time.Hour, "root", "") })
		s.files.set("/b", "2")
		s.expectWork(time.Minute, "/b=1", "try-reload s")
		s.expectWork(2 * time.Hour)
	})
}

func TestRiskyCorrectionIsUndoneWhenItsHandlerFails(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.deliver(s.policy(func(r *wire.Rules) {
			withReload(r)
			r.Applications[0][1].Risky = &wire.Risky{Timeout: 3600}
		}))

		s.services.mu.Lock()
		s.services.hook = func(call, _ string) error { return map[string]error{"act": errFake}[call] }
		s.services.mu.Unlock()
		s.files.set("/b", "2")
		advanceTime(time.Minute)
		if trial, err := risky.ReadRecord(s.dir); err != nil || !strings.HasPrefix(trial.Report, "undone") {
			t.Fatalf("the trial ended with %+v, %v", trial, err)
		}

		s.takeWork()
		s.files.set("/b", "2") // the fake collection cannot undo
		s.expectWork(5 * time.Minute)
	})
}

func TestHandlerRunsAfterCorrectionWithoutBus(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.deliver(s.policy(withReload))
		s.expectWork(10 * time.Second)
		s.agent.link.setFailure(errFake)
		s.files.set("/a", "2")
		s.expectWork(time.Minute, "/a=1", "try-reload s")
	})
}
