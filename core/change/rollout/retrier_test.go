package rollout_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const retryInterval = 20 * time.Minute

// commandApp returns the application web with one command, which reads the setting port.
func commandApp(attributes string) string {
	return `{"name": "web", "format": 2, "parameters": [{"key": "port", "value": "80"}],
		"resources": [{"collection": "commands", "name": "request",
			"attributes": {"run": "request", "environment": {"PORT": "${port}"}, ` + attributes + `}}]}`
}

// failingSite returns a site on whose hosts a command with retry fails from now on.
func failingSite(t *testing.T, hosts int) *coretest.Site {
	t.Helper()
	w := coretest.New(t)
	w.App(commandApp(`"check": "check", "retry": "20m"`))
	s := w.EnrollHosts(hosts)
	for _, name := range s.Names {
		s.Connected(name, true)
	}

	s.Failing = s.Names
	return s
}

// retriesAfter lets time pass, and returns how many changes the Retrier then queues. It doesn't run them.
func retriesAfter(s *coretest.Site, wait time.Duration) int {
	s.T.Helper()
	s.Advance(wait)
	open := func() int { return len(state.Keys[model.Change](s.DB.Local(), model.OpenChanges)) }
	before := open()
	s.Must(coretest.Err(rollout.Retrier{Store: s.DB}.Step(s.T.Context(), state.NewWatchSet())))
	return open() - before
}

func expectRetries(s *coretest.Site, wait time.Duration, want int) {
	s.T.Helper()
	if got := retriesAfter(s, wait); got != want {
		s.T.Fatalf("%d changes were retried after %s, want %d", got, wait, want)
	}

	s.Settle()
}

func expectNoSchedule(s *coretest.Site) {
	s.T.Helper()
	if state.Any[model.Change](s.DB.Local(), model.ChangesToRetry) {
		s.T.Error("a retry is still scheduled")
	}
}

func newestChange(s *coretest.Site) (newest *model.Change) {
	for newest = range agents.NewestChanges(s.DB.Local(), s.IDs["h00"], 0) {
		break
	}

	return newest
}

func TestFailedCommandIsRetriedUntilItsRolloutSucceeds(t *testing.T) {
	t.Parallel()
	s := failingSite(t, 1)
	id := s.Begin(model.Waves{}, s.SetPort("81"))
	s.Expect(id, model.RolloutFailed, model.RolloutCounts{Failed: 1})
	change, err := delivery.GetChange(s.DB.Local(), s.Org, s.IDs["h00"], newestChange(s).OrderNum, resolve.SeeAll)
	s.Must(err)
	if host := s.Viewer().Hosts(s.Rollout(id), "")[0]; host.RetryAt == "" || host.RetryAt != change.RetryAt {
		t.Errorf("the rollout announces a retry at %q, and the change at %q", host.RetryAt, change.RetryAt)
	}

	expectRetries(s, retryInterval/2, 0)
	expectRetries(s, retryInterval/2, 1)
	s.Expect(id, model.RolloutFailed, model.RolloutCounts{Failed: 1})

	s.Failing = nil
	expectRetries(s, retryInterval, 1)
	s.Expect(id, model.RolloutSucceeded, model.RolloutCounts{Succeeded: 1})
	s.ExpectSync("h00", model.InSync)
	expectNoSchedule(s)
}

func TestAutomaticRetriesAreBounded(t *testing.T) {
	t.Parallel()
	s := failingSite(t, 1)
	s.Do(s.SetPort("81")) // without a rollout, like a change that follows from facts
	s.Settle()
	for range model.MaxAutoRetries {
		expectRetries(s, retryInterval, 1)
	}

	expectNoSchedule(s)

	s.Do(s.SetPort("82"))
	s.Settle()
	s.SetOnline("h00", false)
	expectRetries(s, 15*24*time.Hour, 0)
	expectNoSchedule(s)
}

func TestRetriesOutsideARolloutHaveNoKnownConcurrency(t *testing.T) {
	t.Parallel()
	s := failingSite(t, 2)
	s.Do(s.SetPort("81"))
	s.Settle()
	expectRetries(s, retryInterval, 2)

	ro, ok := state.Get[model.RolloutRow](s.DB.Local(), newestChange(s).Rollout)
	if !ok || ro.Concurrency != 0 {
		t.Errorf("the rollout of the retry is %+v", ro)
	}
}

func TestAutomaticRetryRevivesNothing(t *testing.T) {
	t.Parallel()
	cancelNewest := func(s *coretest.Site) {
		num := newestChange(s).OrderNum
		s.Do(func(tx *state.Tx) error { return coretest.Err(delivery.CancelChange(tx, s.Org, s.IDs["h00"], num)) })
	}

	reapply := func(s *coretest.Site) {
		s.Do(func(tx *state.Tx) error { return coretest.Err(orchestrate.Reapply(tx, s.Org, s.IDs["h00"])) })
	}

	for name, c := range map[string]struct {
		waves model.Waves
		then  func(s *coretest.Site, id string)
	}{
		"its retry is canceled": {then: func(s *coretest.Site, _ string) { cancelNewest(s) }},
		"its rollout is canceled": {model.Waves{Batch: "1"}, func(s *coretest.Site, id string) {
			s.Do(s.Control(id, rollout.VerbCancel))
		}},
		"another change has failed with the canceled value": {model.Waves{Batch: "1"}, func(s *coretest.Site, id string) {
			s.Do(s.Control(id, rollout.VerbCancel))
			reapply(s)
		}},
		"it is reverted": {then: func(s *coretest.Site, id string) {
			s.Failing = nil
			s.Revert(id)
		}},
		"a later change has succeeded": {then: func(s *coretest.Site, _ string) {
			s.Failing = nil
			reapply(s)
		}},
		"a later attempt is canceled": {then: func(s *coretest.Site, _ string) {
			reapply(s)
			cancelNewest(s)
		}},
		"the change with a later value is deleted": {then: func(s *coretest.Site, _ string) {
			s.Do(s.SetPort("82"))
			num := newestChange(s).OrderNum
			s.Do(func(tx *state.Tx) error { return delivery.DeleteChange(tx, s.Org, s.IDs["h00"], num) })
		}},
		"it was an emergency that nobody approved": {then: func(s *coretest.Site, id string) {
			putGates(s, `{"approvalAbove": 0}`)
			ro := *s.Rollout(id)
			ro.Clearance.Emergency = true
			s.Do(func(tx *state.Tx) error { return state.Put(tx, &ro) })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := failingSite(t, 1)
			id := s.Begin(c.waves, s.SetPort("81"))
			s.Settle()
			if newestChange(s).RetryAt.IsZero() {
				t.Fatal("no retry is scheduled")
			}

			c.then(s, id)
			s.Settle()
			expectRetries(s, retryInterval, 0)
			expectNoSchedule(s)
		})
	}
}

func TestAutomaticRetryWaitsForWindowsAndAgents(t *testing.T) {
	t.Parallel()
	s := failingSite(t, 1)
	s.Begin(model.Waves{}, s.SetPort("81"))
	s.Settle()
	closeWindow(s)
	expectRetries(s, retryInterval, 0)

	s.SetOnline("h00", false)
	expectRetries(s, retryInterval, 0)
	s.SetOnline("h00", true)
	expectRetries(s, retryInterval, 1)
}

func TestAutomaticRetriesRespectTheLimitOfHosts(t *testing.T) {
	t.Parallel()
	s := failingSite(t, 3)
	s.Do(s.SetPort("81"))
	s.Settle()
	s.TakeWaves()
	putGates(s, `{"maxHosts": "1"}`)
	s.Failing = nil
	for range s.Names {
		retriesAfter(s, retryInterval)
		s.Settle()
	}

	s.ExpectWaves(1, 1, 1)
	expectNoSchedule(s)
}

func TestAutomaticRetryKeepsTheBatchAndTheHaltOfItsRollout(t *testing.T) {
	t.Parallel()
	s := failingSite(t, 3)
	id := s.Begin(model.Waves{Batch: "1", MaxFailures: 2}, s.SetPort("81"))
	s.Lead()
	s.Work()
	s.Do(s.Control(id, rollout.VerbPause))
	expectRetries(s, retryInterval, 0)

	s.Do(s.Control(id, rollout.VerbResume))
	s.Expect(id, model.RolloutStopped, model.RolloutCounts{Failed: 2, Pending: 1})
	s.Failing = nil
	expectRetries(s, retryInterval, 1)
	expectRetries(s, retryInterval, 1)
	s.Expect(id, model.RolloutStopped, model.RolloutCounts{Succeeded: 2, Pending: 1})
}

// siteWithoutMirror returns a site on whose hosts a download fails from now on. It comes before a command with once.
func siteWithoutMirror(t *testing.T, hosts int, isUndone bool) *coretest.Site {
	t.Helper()
	w := coretest.New(t)
	w.App(`{"name": "web", "format": 2, "parameters": [{"key": "port", "value": "80"}],
		"packages": [{"name": "shop", "version": "1.${port}"}],
		"resources": [{"collection": "commands", "name": "migrate",
			"attributes": {"run": "migrate", "environment": {"PORT": "${port}"}, "once": true}}]}`)
	s := w.EnrollHosts(hosts)
	for _, name := range s.Names {
		s.Connected(name, true)
	}

	s.Failing = s.Names
	s.Fail = func(outcomes []agents.StepOutcome) {
		for i := range outcomes {
			outcomes[i] = agents.StepOutcome{Step: i, Undone: isUndone, Skipped: !isUndone}
		}

		outcomes[0] = agents.StepOutcome{Undone: isUndone, DownloadFailed: true, Error: "the mirror returned 503"}
	}

	return s
}

func TestFailedDownloadIsRetriedForADay(t *testing.T) {
	t.Parallel()
	s := siteWithoutMirror(t, 1, false)
	s.Begin(model.Waves{}, s.SetPort("81"))
	s.Settle()
	for _, minutes := range append([]time.Duration{1, 5, 15}, slices.Repeat([]time.Duration{60}, 24)...) {
		expectRetries(s, minutes*time.Minute-30*time.Second, 0)
		expectRetries(s, 30*time.Second, 1)
	}

	expectNoSchedule(s)
}

func TestRetriedDownloadFinishesItsRolloutOnlyIfNoHostIsLeft(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		waves    model.Waves
		isUndone bool
		left     int
		want     model.RolloutState
	}{
		"without waves":    {want: model.RolloutSucceeded},
		"undone":           {isUndone: true, want: model.RolloutSucceeded},
		"in the last wave": {waves: model.Waves{Batch: "1"}, want: model.RolloutSucceeded},
		"before a wave":    {waves: model.Waves{Batch: "1"}, left: 1, want: model.RolloutStopped},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := siteWithoutMirror(t, 1+c.left, c.isUndone)
			id := s.Begin(c.waves, s.SetPort("81"))
			s.Settle()
			if s.Viewer().Hosts(s.Rollout(id), model.RolloutFailed)[0].RetryAt == "" {
				t.Error("the rollout doesn't announce the retry")
			}

			if agents.UncertainCommand(s.DB.Local(), newestChange(s)) != "" {
				t.Error("a person has to decide about the command, which the change never got to")
			}

			s.Failing = nil
			expectRetries(s, time.Minute, 1)
			s.Expect(id, c.want, model.RolloutCounts{Succeeded: 1, Pending: c.left})
			s.ExpectSync("h00", model.InSync)
		})
	}
}

func TestRetryNeedsACheckAndASensibleInterval(t *testing.T) {
	t.Parallel()
	for attributes, want := range map[string]string{
		`"retry": "20m"`:                  "add a check",
		`"check": "true", "retry": "1s"`:  "10s to 24h",
		`"check": "true", "retry": "20"`:  "10s to 24h",
		`"check": "true", "retry": "25h"`: "10s to 24h",
	} {
		app, err := model.Decode[model.Application]([]byte(commandApp(attributes)))
		if err == nil {
			err = app.Validate()
		}

		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: the error is %v, want %q", attributes, err, want)
		}
	}
}
