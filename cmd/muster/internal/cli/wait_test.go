package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// expectWhile is like expect, but calls work repeatedly until the command has ended. It returns the standard error.
func (sh *shell) expectWhile(work func(), line string, status int, says string) string {
	sh.t.Helper()
	var errs string
	var code int
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, errs, code = sh.run(line)
	}()

	poll.Until(sh.t, "the end of muster "+line, func() bool {
		work()
		select {
		case <-done:
			return true
		default:
			return false
		}
	})

	if code != status || !strings.Contains(errs, says) {
		sh.t.Errorf("muster %s: exit %d, %q; want %d, %q", line, code, errs, status, says)
	}

	return errs
}

// withChecks returns a function that settles the site, and ends the open health checks. They fail on the given hosts.
func withChecks(site *coretest.Site, failing ...string) func() {
	return func() {
		site.Settle()
		for _, check := range state.List[model.ExecutionRow](site.DB.Local(), model.OpenExecutions) {
			failure := ""
			if slices.Contains(failing, check.AgentID) {
				failure = "exit status 1"
			}

			endExecution(site, check, failure)
		}
	}
}

// endExecution plays the agent that runs a command. failure is "" for a success.
func endExecution(site *coretest.Site, e *model.ExecutionRow, failure string) {
	outcome := agents.ExecutionOutcome{AgentID: e.AgentID, ID: e.ID, Failure: failure}
	site.Do(func(tx *state.Tx) error { return coretest.Err(agents.ClaimExecution(tx, e.AgentID, e.ID, "t")) })
	site.Do(func(tx *state.Tx) error { return agents.RecordOutcomes(tx, []agents.ExecutionOutcome{outcome}, 1<<20) })
}

func TestWaitNamesOfflineAndPausedHosts(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]string{"together": "", "in waves": " --batch 1"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e, site := shop(t, 3)
			site.SetOnline("h01", false)
			e.ok("host pause Dev/h02 --detach")
			e.edit("muster.yaml", "hello", "hi")
			for _, line := range []string{"apply " + e.folder + flags, "apply " + e.folder} {
				got := e.expectWhile(site.Settle, line, exitWaitOver, "not applied yet on Dev/h01")
				if !strings.Contains(got, "next: muster host resume 'Dev/h02'") {
					t.Errorf("the paused host is missing in\n%s", got)
				}

				site.ExpectFiles("h00", "hi v1 80")
			}

			e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, "not all hosts have applied the site")

			site.SetOnline("h01", true)
			e.ok("host resume Dev/h02")
			e.expectWhile(site.Settle, "apply "+e.folder, exitDone, "")
			e.expect("plan --detailed-exitcode "+e.folder, exitDone, "")
		})
	}
}

func TestWaitForOneOfflineHostEnds(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1, "applications/extra.yaml", "format: 2\nfiles: [{name: x, path: /x, content: x}]")
	site.SetOnline("h00", false)
	errs := e.expectWhile(site.Settle, "app install extra Dev/h00", exitWaitOver, "not applied yet on Dev/h00")
	if !strings.Contains(errs, "agent offline") {
		t.Errorf("the reason is missing: %s", errs)
	}
}

func TestRepeatedEditWaitsForOfflineHostOnlyBriefly(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	site.SetOnline("h00", false)
	e.ok("setting set greeting hi --detach")
	e.expectWhile(site.Settle, "setting set greeting hi", exitWaitOver, "not applied yet on Dev/h00")
}

func TestWaitEndsAtClosedWindow(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	day := strings.ToLower(e.db.Local().Now().UTC().Add(72 * time.Hour).Weekday().String()[:3])
	e.edit("muster.yaml", "  Dev:\n", "  Dev:\n    gates: {windows: ["+day+" 02:00-03:00]}\n")
	e.ok("apply " + e.folder + " --detach")
	e.edit("muster.yaml", "hello", "hi")
	e.expectWhile(site.Settle, "apply "+e.folder, exitWaitOver, "the next window opens at")
	site.ExpectFiles("h00")
}

func TestFailureTakesPrecedenceOverOfflineHost(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	site.SetOnline("h01", false)
	e.expectWhile(site.Settle, "setting set greeting broken", exitTasksFailed, "nginx does not start")
}

func TestWaitFollowsRolloutThatReplacesItsOwn(t *testing.T) {
	t.Parallel()
	for value, says := range map[string]string{"second": "has overwritten values of", "broken": "does not start"} {
		e, site := shop(t, 2)
		e.ok("setting set greeting first --batch 1 --detach")
		first := strings.Fields(e.ok("rollout list -o name"))[0]
		e.ok("setting set greeting " + value + " --detach")
		e.expectWhile(site.Settle, "rollout show "+first+" --follow", exitTasksFailed, says)
	}
}

func TestWaitSucceedsIfSuccessorKeepsItsValues(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2, "applications/extra.yaml", "format: 2\nfiles: [{name: x, path: /x, content: old}]")
	e.edit("muster.yaml", "hello", "hi")
	e.edit("applications/extra.yaml", "old", "new")
	e.ok("apply " + e.folder + " --batch 1 --detach")
	first := strings.Fields(e.ok("rollout list -o name"))[0]
	e.edit("applications/extra.yaml", "}]", "}, {name: other, path: /other, content: other}]")
	e.ok("apply " + e.folder + " --detach")
	e.expectWhile(site.Settle, "rollout show "+first+" --follow", exitDone, "was replaced by rollout")
}

func TestWaitForOneHostIgnoresAnotherPausedRollout(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.ok("setting set greeting held --batch 1 --detach")
	e.ok("rollout pause")
	e.expectWhile(site.Settle, "host reapply Dev/h01", exitDone, "")
	expectPrinted(e.shell, "setting set greeting urgent --dry-run", "would join a paused rollout")
}

func TestOfflineHostThatAwaitsItsTurnSaysSo(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	site.SetOnline("h01", false)
	e.ok("setting set greeting hi --batch 1 --detach")
	for _, stage := range []func(){func() {}, site.Settle} { // before and after the release
		stage()
		expectPrinted(e.shell, "host list name:h01 -o json", "agent offline")
		expectPrinted(e.shell, "rollout list --host Dev/h01 -o json --state open", "agent offline")
	}
}

func TestCorrectionSaysThatItWaitsForAnOfflineCanary(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.ok("setting set greeting broken --canary h00 --detach")
	site.Settle()
	site.SetOnline("h00", false)
	e.ok("setting set greeting corrected --detach")
	site.Settle()
	expectPrinted(e.shell, "rollout show", "the hosts that must go first are unreachable")
}

func TestCancelNamesTheHostsThatStayAhead(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	number := revise(e.shell, "setting set greeting hi --canary h00 --detach")
	site.Lead()
	site.Work()
	e.ok("rollout pause")
	expectPrinted(e.shell, "rollout cancel --detach", "): canceled\n", "  Dev/h00\n", "muster revert "+number)
	site.Settle()
	expectPrinted(e.shell, "host list name:h00 -o json", "not-applied", "canceled rollout")
	if listed := e.ok("revision list --host Dev/h01"); strings.Contains(listed, "canceled") {
		t.Errorf("the revision never reached h01: %s", listed)
	}

	e.expectWhile(site.Settle, "revert --yes "+number, exitDone, "")
	expectPrinted(e.shell, "host list name:h00 -o json", "in-sync")
}

func TestHostShowListsRoles(t *testing.T) {
	t.Parallel()
	e, _ := shopWithRole(t)
	expectPrinted(e.shell, "host show Dev/h00", "ROLES")
}

func TestRolloutIsDescribedByItsCommit(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.git("init", "-b", "main")
	e.edit("muster.yaml", "hello", "hi")
	e.commit("Shorten it")
	e.ok("apply " + e.folder + " --detach")
	expectPrinted(e.shell, "rollout list -o json", "Apply site shop (Shorten it)")
}

func TestRepeatedApplyFailsWhileHostFailsItsCheck(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		flags   string
		failing []string
	}{
		{" --batch all", []string{"h00", "h01"}},
		{" --batch 1 --max-failures 5", []string{"h01"}}, // this one is released
	} {
		e, site := shop(t, 2)
		work := withChecks(site, c.failing...)
		e.edit("muster.yaml", "hello", "hi")
		e.expectWhile(work, "apply "+e.folder+c.flags+" --check false", exitTasksFailed, "Dev/h01")
		e.expectWhile(work, "apply "+e.folder, exitTasksFailed, "Dev/h01")
		e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, "not all hosts have applied the site")

		e.edit("muster.yaml", "greeting: hi", "greeting: corrected")
		e.expectWhile(withChecks(site), "apply "+e.folder, exitDone, "")
		e.expect("plan --detailed-exitcode "+e.folder, exitDone, "")
	}
}

func TestDiffFailsWhileHostHasFailed(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	e.edit("muster.yaml", "hello", "broken")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, "failed on Dev/h00")
}

func TestWaitFailsIfTwoApplicationsDeclareOneFile(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2, "applications/rival.yaml", "format: 2\nfiles: [{name: motd, path: /etc/motd, content: other}]")
	e.expectWhile(site.Settle, "app install rival Dev/h00", exitTasksFailed, "not in the desired state: Dev/h00")
	e.expectWhile(site.Settle, "app install rival -l name:h01",
		exitTasksFailed, "not in the desired state: Dev/h01")
}

func TestHistoryTellsWhichHostsHadAnOverwrittenValue(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	bad := revise(e.shell, "setting set greeting broken --canary h00 --detach")
	site.Settle()
	expectPrinted(e.shell, "setting set greeting corrected --dry-run", "waves: first h00")
	e.ok("setting set greeting corrected --detach")
	site.Settle()
	expectPrinted(e.shell, "revision show "+bad, "Dev/h00: had failed with its values", "Dev/h01: received it only")
}

func TestTimelineOmitsCanceledEditThatNeverArrived(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.edit("muster.yaml", "hello", "broken")
	e.ok("apply " + e.folder + " --canary h00 --detach")
	site.Settle()
	e.ok("rollout cancel --detach")
	site.Settle()
	expectPrinted(e.shell, "host timeline Dev/h00", `greeting "hello" -> "broken"`)
	if timeline := e.ok("host timeline Dev/h01"); strings.Contains(timeline, "broken") {
		t.Errorf("the edit never reached h01: %s", timeline)
	}
}

func TestRetryContinuesUntilTheRolloutHasReachedAllHosts(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	site.Failing = []string{"h00"}
	e.ok("setting set greeting hi --canary h00 --detach")
	site.Settle()
	e.expectWhile(site.Settle, "rollout retry", exitTasksFailed, "h00")
	site.ExpectFiles("h01")

	site.Failing = nil
	e.expectWhile(site.Settle, "rollout retry", exitDone, "2 changed")
	site.ExpectFiles("h00", "hi v1 80")
	site.ExpectFiles("h01", "hi v1 80")
}

func TestIDNamesTheRolloutEvenWithAHost(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	site.Failing = []string{"h00"}
	e.ok("setting set greeting hi --detach")
	id := e.newestRollout()
	site.Settle()
	site.Failing = nil

	expectPrinted(e.shell, "rollout list --host h00", id)
	expectPrinted(e.shell, "rollout show "+id+" --host h00", "ERROR")
	e.expect("rollout show --host h00 --follow", exitTasksFailed, "failed")
	e.expect("rollout show "+id+" --host h00 --follow", exitUsage, "either a rollout or a host")
	e.expect("rollout retry --skip-interrupted", exitUsage, "requires --host")
	e.expectWhile(site.Settle, "rollout retry "+id+" --host h00", exitDone, "Rollout "+id+" to 1 host")
}

func TestFollowingARevertedRolloutFails(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	e.ok("setting set greeting hi --detach")
	site.Settle()
	id := strings.Fields(e.ok("rollout list -o name"))[0]
	e.expectWhile(site.Settle, "revert --yes "+id, exitDone, "")
	e.expect("rollout show "+id+" --follow", exitTasksFailed, "was reverted")
}

func TestResultOnHiddenHostsIsUnknown(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// This is how the server answers a user who may read none of a rollout's hosts.
		if r.URL.Query().Get("rollout") == "hidden" {
			_, _ = io.WriteString(w, `{"state": "blocked", "reasons": [{"message": "the result is unknown"}]}`)
			return
		}

		if r.Method != http.MethodGet {
			w.Header().Set(spec.HeaderRollout, "hidden")
		}

		_, _ = io.WriteString(w, `{"name": "x", "count": 0, "items": []}`)
	}))
	defer server.Close()

	sh := answering(t, nil)
	sh.env["MUSTER_SERVER"] = server.URL + "/api"
	sh.expect("setting set port 81 --env e", exitWaitOver, "the result is unknown")
	sh.expect("setting set port 81 --env e --detach", exitDone, "")
}

func TestHiddenHostsDecideTheExitStatus(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.ok("env create Prod")
	e.ok("host move Dev/h01 Prod --detach")
	site.Settle()
	ray := e.newUser("ray", "readonly --env Dev")

	site.SetOnline("h01", false)
	e.ok("setting set greeting hi --detach")
	id := strings.Fields(e.ok("rollout list -o name"))[0]
	follow := "rollout show --follow " + id
	output := ray.expectWhile(site.Settle, follow, exitWaitOver, "not applied yet on a host that you may not see")

	site.SetOnline("h01", true)
	site.Failing = []string{"h01"}
	output += ray.expectWhile(site.Settle, follow, exitTasksFailed, "a host that you may not see")
	output += ray.ok("rollout show -o json " + id)
	if strings.Contains(output, "h01") || strings.Contains(output, "Prod") || strings.Contains(output, "does not start") {
		t.Errorf("the hidden host is revealed:\n%s", output)
	}

	site.Failing = nil
	e.ok("rollout retry --detach " + id)
	ray.expectWhile(site.Settle, follow, exitDone, "")
}

func TestSkippedHostFailsTheCommandUnlessItNeedsNothing(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2, "applications/nginx.yaml", nginxFile)
	e.ok("host create planned --env Dev --detach")
	e.ok("app install nginx h00 --detach")
	e.ok("workflow create again -l * --step reapply")
	site.Settle()

	const noMachine = "skipped Dev/planned: it has no machine"
	for _, line := range []string{"host reapply -l *", "workflow run again", "run -l * --script " + e.file("s", "#!/bin/sh")} {
		e.expect(line+" --dry-run", exitTasksFailed, "would skip Dev/planned: it has no machine")
	}

	e.expect("app uninstall nginx -l name:h* --dry-run", exitDone, "")
	e.expectWhile(site.Settle, "host reapply -l *", exitTasksFailed, noMachine)
	e.expect("rollout show --follow", exitTasksFailed, noMachine)
	e.expectWhile(site.Settle, "workflow run again", exitTasksFailed, noMachine)
	e.expectWhile(withChecks(site), "run -l * -- true", exitTasksFailed, noMachine)
	e.expectWhile(site.Settle, "host service restart -l name:h* nginx nginx", exitTasksFailed,
		"skipped Dev/h01: the application is not installed")

	e.expectWhile(site.Settle, "app uninstall nginx -l name:h*", exitDone, "1 skipped")
	e.expectWhile(site.Settle, "app install web -l name:h*", exitDone, "2 skipped")
	e.expectWhile(site.Settle, "setting set greeting hi --batch 1", exitDone, "")
}

func TestFollowingAChangeFailsIfItIsDismissed(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	site.SetOnline("h00", false)
	e.ok("host reapply h00 --detach")
	e.ok("host reapply h00 --detach")

	id := e.newestRollout()
	e.ok("api DELETE organizations/{org}/environments/Dev/hosts/h00/changes/2")
	site.SetOnline("h00", true)
	site.Settle()

	e.expect("rollout show "+id+" --follow", exitTasksFailed, "its change was deleted")
	e.expect("rollout show --host h00 --follow", exitDone, "")
}

func TestRetryOfAHostTakesItsOldestUnresolvedFailure(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1, "applications/extra.yaml", "format: 2\nfiles: [{name: x, path: /extra, content: x}]\n")
	site.Failing = []string{"h00"}
	e.expectWhile(site.Settle, "host service restart h00 web nginx", exitTasksFailed, "")
	e.expectWhile(site.Settle, "app install extra h00", exitTasksFailed, "")

	site.Failing = nil
	e.expectWhile(site.Settle, "rollout retry --host h00", exitDone, "restarted nginx")
	e.expect("rollout show --host h00 --follow", exitTasksFailed, "/extra")
	e.ok("rollout retry --host h00 --detach")
	e.expectWhile(site.Settle, "rollout show --host h00 --follow", exitDone, "")
}

func TestUnconfirmedPauseIsNotDone(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	site.SetOnline("h00", false)
	const says = "the agent on Dev/h00 has not confirmed the pause"
	e.expect("host pause h00 --for 1h", exitWaitOver, says)
	e.expectWhile(site.Settle, "host pause -l * --for 2h", exitWaitOver, says)
	e.expect("host pause h00 --for 3h --detach", exitDone, "")

	e.ok("host create planned --env Dev --detach")
	e.expect("host pause planned", exitDone, "")
}

func TestApplyingAgainRetriesTheCanaryAndContinues(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	site.Failing = []string{"h00"}
	e.edit("muster.yaml", "hello", "hi")
	e.expectWhile(site.Settle, "apply --canary h00 "+e.folder, exitTasksFailed, "h00")
	expectPrinted(e.shell, "plan "+e.folder, "Dev/h00  retry", "Dev/h01  continue")

	site.Failing = nil
	e.expectWhile(site.Settle, "apply --no-repair "+e.folder, exitTasksFailed, "h00")
	site.ExpectFiles("h01")

	e.expectWhile(site.Settle, "apply --canary h00 "+e.folder, exitDone, "")
	site.ExpectFiles("h01", "hi v1 80")
	e.expect("plan --detailed-exitcode "+e.folder, exitDone, "")
}

func TestRepairDoesNotWaitForAnOfflineHost(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	site.Failing = []string{"h00"}
	e.edit("muster.yaml", "hello", "hi")
	e.expectWhile(site.Settle, "apply "+e.folder, exitTasksFailed, "h00")

	site.Failing = nil
	site.SetOnline("h00", false)
	e.expectWhile(site.Settle, "apply "+e.folder, exitWaitOver, "continues when the agent reconnects")

	site.SetOnline("h00", true)
	site.Settle()
	e.ok("plan --detailed-exitcode " + e.folder)
}

func TestSummaryCountsTheHostsOfEachRollout(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	site.Failing = []string{"h00"}
	e.edit("muster.yaml", "hello", "hi")
	e.expectWhile(site.Settle, "apply --canary h00 "+e.folder, exitTasksFailed, "h00")

	e.edit("applications/web.yaml", "services:", "directories: [{path: /srv/web}]\nservices:")
	got := e.expectWhile(site.Settle, "apply "+e.folder, exitTasksFailed, "h00")
	if !regexp.MustCompile(`1 failed in rollout \w+; 0 changed, 1 failed, 1 waiting in rollout`).MatchString(got) {
		t.Errorf("the output lacks a count for each rollout:\n%s", got)
	}
}

func TestApplyDoesNotSuggestResumingWhatNoHostHasPassed(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.edit("muster.yaml", "hello", "broken")
	e.expectWhile(site.Settle, "apply --canary h00 "+e.folder, exitTasksFailed, "h00")
	id := e.newestRollout()
	e.ok("setting set greeting=hello --host h00 --detach")
	site.Settle()

	const reason = "no host has passed this revision"
	got := e.expectWhile(site.Settle, "apply "+e.folder, exitTasksFailed, reason)
	if strings.Contains(got, "resume") || !strings.Contains(got, "next: muster revert "+id) {
		t.Errorf("the output should suggest only a correction or a revert:\n%s", got)
	}

	expectPrinted(e.shell, "status", reason, "Next: muster revert "+id)
}
