package agent

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
)

func TestOnlyARetriedCommandAtTheEndOfItsApplicationSparesARiskyOrder(t *testing.T) {
	const retried = `{"run": "false", "check": "false", "retry": "20m"}`
	of := func(application string, verb wire.Verb) wire.Step {
		return wire.Step{Verb: verb, Origin: wire.Origin{Application: application}}
	}

	for name, c := range map[string]struct {
		want    string
		risky   *wire.Risky
		skipped wire.Step
		isKept  bool
	}{
		"before another application": {retried, nil, of("shop", wire.VerbApply), true},
		"before a release":           {retried, nil, of("acme", wire.VerbRelease), true},
		"before its reload":          {retried, nil, of("acme", wire.VerbAct), false},
		"risky itself":               {retried, &wire.Risky{}, of("shop", wire.VerbApply), false},
		"without retry":              {`{"run": "false"}`, nil, of("shop", wire.VerbApply), false},
	} {
		command := of("acme", wire.VerbApply)
		command.Type = "commands"
		command.Want = json.RawMessage(c.want)
		command.Risky = c.risky
		file := of("acme", wire.VerbApply)
		file.Risky = &wire.Risky{}
		ex := &execution{
			steps: []step{{Step: file}, {Step: command, num: 1}, {Step: c.skipped, num: 2}},
			results: []wire.StepResult{
				{Status: wire.StatusOK, Changed: true},
				{Step: 1, Status: wire.StatusError},
				{Step: 2, Status: wire.StatusSkipped},
			},
		}

		if reason := ex.failure().Reason; (reason == "") != c.isKept {
			t.Errorf("%s: the reason to undo the order is %q", name, reason)
		}
	}
}

func TestRiskyStepIsCompletedAndKeptIfOnlyAnotherApplicationFails(t *testing.T) {
	t.Parallel()
	of := func(application string, s wire.Step) wire.Step {
		s.Origin.Application = application
		return s
	}

	riskyFile := of("web", notifying(apply("files", "/a", "1")))
	riskyFile.Risky = &wire.Risky{Timeout: 3600}
	failure := apply("files", "/broken", "1")
	for name, c := range map[string]struct {
		failed wire.Step
		isKept bool
	}{
		"another application":          {of("shop", failure), true},
		"its own application":          {of("web", failure), false},
		"a file that its reload needs": {of("shop", notifying(failure)), false},
	} {
		ex := &execution{
			steps:   []step{{Step: riskyFile}, {Step: c.failed, num: 1}, {Step: of("web", reloadIfNotified()), num: 2}},
			results: []wire.StepResult{{Status: wire.StatusOK, Changed: true}, {Step: 1, Status: wire.StatusError}},
			failed:  true,
		}

		reload := wire.StepResult{Step: 2, Status: wire.StatusOK}
		if ex.isSkipped(reload.Step) {
			reload.Status = wire.StatusSkipped
		}

		ex.record(reload)
		if reason := ex.failure().Reason; (reason == "") != c.isKept || (reload.Status == wire.StatusOK) != c.isKept {
			t.Errorf("%s: the reload is %s, and the reason to undo the order is %q", name, reload.Status, reason)
		}
	}
}

func TestRemovedKeyFileReturnsOnlyWithTheConfigurationOfSSH(t *testing.T) {
	removal := wire.Step{Type: filesType, Resource: "/root/.ssh/authorized_keys", Verb: wire.VerbRelease}
	for edited, staysRemoved := range map[string]bool{"/etc/motd": true, "/etc/ssh/sshd_config": false} {
		ex := &execution{
			steps:   []step{{Step: removal}, {Step: apply(filesType, edited, "1"), num: 1}},
			results: []wire.StepResult{{Status: wire.StatusOK, Changed: true}, {Step: 1, Status: wire.StatusOK, Changed: true}},
		}

		if kept := ex.keptSteps(); (len(kept) == 1) != staysRemoved {
			t.Errorf("after an edit of %s, a rollback keeps the steps %v", edited, kept)
		}
	}
}

func TestUndoneOrderMarksItsReportAndItsCause(t *testing.T) {
	ex := &execution{
		a:       &Agent{log: slog.New(slog.DiscardHandler)},
		trial:   &risky.Trial{},
		results: []wire.StepResult{{Status: wire.StatusOK}, {Step: 1, Status: wire.StatusInterrupted}},
	}

	ex.trial.Rejection = ex.failure()
	ex.markUndone("")
	result := ex.result()
	steps := result.StepResults()
	if steps[0].Remarks != (wire.Remarks{UndoReport: true}) || steps[1].Remarks != (wire.Remarks{UndoCause: true}) {
		t.Errorf("the results are %+v, want the report in the first and the cause in the second", steps)
	}
}

func TestFailedDownloadIsReportedAfterItsOrderIsUndone(t *testing.T) {
	ex := &execution{
		a:       &Agent{log: slog.New(slog.DiscardHandler)},
		trial:   &risky.Trial{},
		results: []wire.StepResult{{Status: wire.StatusOK}, {Step: 1}},
	}

	fail(&ex.results[1], fmt.Errorf("package shop: %w", resource.DownloadError(io.ErrUnexpectedEOF)))
	ex.markUndone("")
	result := ex.result()
	if steps := result.StepResults(); steps[0].DownloadFailed || !steps[1].DownloadFailed {
		t.Errorf("the results are %+v, want a failed download in the second", steps)
	}
}

func TestRollbackDropsOnlyTheRestartsThatItMakesUnnecessary(t *testing.T) {
	t.Parallel()
	file := func(value string) wire.Step { return watched(notifying(apply("files", "/a", value))) }
	riskyFile := file("bad")
	riskyFile.Risky = &wire.Risky{Timeout: 3600}
	service := apply("services", "s", "")
	service.Restart = []int{0}
	failure := apply("files", "/broken", "1")
	failure.Fail = "its template has a mistake"
	permanent := apply("files", "/new", "1") // a FakeType can't remove it

	for name, c := range map[string]struct {
		earlier, undone []wire.Step
		runs            int
	}{
		"complete":    {[]wire.Step{file("1")}, []wire.Step{riskyFile, failure}, 0},
		"partial":     {[]wire.Step{file("1")}, []wire.Step{riskyFile, permanent, failure}, 1},
		"already due": {[]wire.Step{file("1"), failure}, []wire.Step{riskyFile, failure}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestAgent(t)
			s.services.running["s"] = true

			// Each order has a new agent, which knows only what is on disk.
			run := func(n int, steps ...wire.Step) wire.StepResult {
				s.start()
				defer s.stop()
				order := s.order(n, append(steps, service, reloadIfNotified())...)
				s.send(order)
				s.receipt(s.sequence(order.ID))
				return s.outcome(order.ID)[0]
			}

			run(1, c.earlier...)
			if result := run(2, c.undone...); result.Status != wire.StatusUndone {
				t.Fatalf("the file was not restored: %+v", result)
			}

			s.services.acts = nil
			run(3, file("1"))
			if s.services.actCount("restart s") != c.runs || s.services.actCount("reload s") != c.runs {
				t.Errorf("the next order ran %q, want %d of both the restart and the reload", s.services.acts, c.runs)
			}
		})
	}
}
