package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const hiddenHost = "a host that you may not see"

// assignedShop is like shop, but a role of the site assigns the application web.
func assignedShop(t *testing.T, hosts int, more ...string) (exported, *coretest.Site) {
	t.Helper()
	e, site := shop(t, hosts, more...)
	e.edit("muster.yaml", "environments:", "roles: {web: {hosts: '*', applications: [web]}}\nenvironments:")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	return e, site
}

func (sh *shell) newestRollout() string { return strings.Fields(sh.ok("rollout list -o name"))[0] }

// expectOutcome checks the state of the outcome for a query, and that its document contains some strings.
func (sh *shell) expectOutcome(query string, want model.OutcomeState, says ...string) string {
	sh.t.Helper()
	text := sh.ok("api GET organizations/{org}/outcome?" + query)
	var got model.Outcome
	err := json.Unmarshal([]byte(text), &got)
	isMissing := func(part string) bool { return !strings.Contains(text, part) }
	if err != nil || got.State != want || slices.ContainsFunc(says, isMissing) {
		sh.t.Errorf("the outcome of %s is %s, want %s with %q", query, text, want, says)
	}

	return text
}

// newUser returns the shell of a new user. Each membership is a group's name, followed by the flags for its level.
func (sh *shell) newUser(name string, memberships ...string) *shell {
	sh.t.Helper()
	password := sh.file(name, name+"'s password")
	sh.ok("user create " + name + " --new-password-file " + password)
	for _, membership := range memberships {
		group, level, _ := strings.Cut(membership, " --")
		args := append([]string{"group", "add", group, name}, strings.Fields(strings.TrimSuffix("--"+level, "--"))...)
		if _, errs, code := sh.runArgs(args...); code != exitDone {
			sh.t.Fatalf("muster %s: %s", args, errs)
		}
	}

	user := *sh
	user.env = maps.Clone(sh.env)
	user.env["MUSTER_USER"] = name
	user.env["MUSTER_PASSWORD_FILE"] = password
	return &user
}

func TestRepeatedEditFailsWhileAHiddenHostLacksIt(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 2)
	e.ok("role create all -l env:Dev --detach")
	e.ok("role create first -l name:h00 --detach")
	ray := e.newUser("ray", "users", model.GroupNoAccess+" --host h01")
	unchanged := []string{"setting set greeting hello", "setting set port 80 --env Dev", "setting set a 1 --role all"}
	e.ok("setting set a 1 --role all --detach")
	e.ok("setting set a 1 --role first --detach")
	site.Settle()
	for _, line := range unchanged {
		ray.expect(line, exitDone, "")
	}

	site.SetOnline("h01", false)
	e.ok("host reapply h01 --detach")
	ray.expect(unchanged[0], exitWaitOver, "not applied yet on a host that you may not see")

	site.SetOnline("h01", true)
	site.Failing = []string{"h01"}
	site.Settle()
	for _, line := range unchanged {
		_, errs, code := ray.run(line)
		if code != exitTasksFailed || !strings.Contains(errs, hiddenHost) || strings.Contains(errs, "h01") {
			t.Errorf("muster %s: exit status %d, %s", line, code, errs)
		}
	}

	ray.expect("plan --detailed-exitcode "+e.folder, exitDifferences, hiddenHost)
	ray.expect("setting set a 1 --role first", exitDone, "")

	// Neither a selector, a path nor a machine confirms the host's name.
	ray.expectOutcome("q=name:h01", model.OutcomeSucceeded)
	ray.expectOutcome("site=shop&only=environments/Dev/hosts/h01", model.OutcomeSucceeded)
	ray.expectOutcome("site=shop&machine=Dev/h01", model.OutcomeFailed, "was removed from Dev/h01")
	ray.expectOutcome("rollout="+e.newestRollout(), model.OutcomeBlocked, "the result is unknown")
	if text := ray.expectOutcome("site=shop", model.OutcomeFailed); strings.Contains(text, "nginx") {
		t.Errorf("the hidden host's failure is revealed: %s", text)
	}

	// Nobody can ask about hosts outside of the objects that they may read.
	e.ok("env create Lab")
	lab := e.newUser("lab", "users --env Lab")
	for _, query := range []string{
		"of=organization", "of=environment:Dev", "of=environment:Missing", "of=role:all", "site=shop", "environment=Dev",
		"site=shop&environment=Lab",
	} {
		lab.expect("api GET organizations/{org}/outcome?"+query, exitNotAllowed, "")
	}

	// Another organization knows nothing about the rollout.
	id := e.newestRollout()
	e.ok("org create other")
	e.expectOutcome("rollout="+id+" --org other", model.OutcomeBlocked, "the result is unknown")
}

func TestRepeatedEditFailsWhileAVisibleHostLacksIt(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2, "applications/nginx.yaml", nginxFile)
	e.ok("role create front -l tier=web --app nginx --detach")
	e.ok("setting set greeting=own --host h00 --detach")
	site.Settle()
	site.Failing = []string{"h00"}
	e.expectWhile(site.Settle, "host label h00 tier=web", exitTasksFailed, "Dev/h00")

	for _, line := range []string{
		"host label h00 tier=web", "host label h00 tier=web -o json", "host label -l name:h00 tier=web",
		"host move h00 Dev", "role edit front -l tier=web", "app install web -l name:h*",
		"setting set greeting=own -l name:h00",
	} {
		e.expectWhile(site.Settle, line, exitTasksFailed, "failed on Dev/h00")
	}

	// These edits are new, or don't concern the failed host.
	for _, line := range []string{
		"host label -l name:h* rack=1", "role edit front --description x", "app install web -l name:h01",
	} {
		e.expectWhile(site.Settle, line, exitDone, "")
	}
}

func TestInventoryRunFailsUnlessAllHostsAnswer(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	site.SetOnline("h00", false)
	e.expect("inventory run facts -l *", exitWaitOver, "not all hosts have answered")
	e.ok("host create planned --env Dev --detach")
	e.expect("inventory run facts -l *", exitTasksFailed, "skipped 1 host without an agent")
}

func TestRunEndsWithTheSummaryOfOtherCommands(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	errs := e.expectWhile(withChecks(site, "h01"), "run -l * -- true", exitTasksFailed, ": 1 succeeded, 1 failed.\n")
	if !strings.HasPrefix(errs, "Rollout ") || !strings.Contains(errs, " to 2 hosts\nFailed after ") {
		t.Errorf("the output is\n%s", errs)
	}
}

func TestPatchDoesNotTrustTheLastReportOfAnOfflineHost(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	site.Do(func(tx *state.Tx) error {
		updates := fmt.Appendf(nil, `{"refreshed": %q, "packages": []}`, tx.Now().Format(time.RFC3339))
		return inventory.Put(tx, site.HostRow(site.IDs["h00"]), model.DocumentUpdates, updates)
	})

	site.SetOnline("h00", false)
	for _, line := range []string{"patch h00", "patch -l *"} {
		e.expectWhile(site.Settle, line, exitTasksFailed, "skipped Dev/h00 without a current list of updates")
	}
}

func TestOutcomeRefusesParametersWithoutEffect(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	for _, query := range []string{"of=host:a", "of=role:", "of=role:missing", "site=shop&q=a", "q=a&only=roles"} {
		e.expect("api GET organizations/{org}/outcome?"+query, exitFailed, "")
	}

	e.expectOutcome("of=application:web", model.OutcomeSucceeded)
}

func TestDriftFailsASiteUnlessItIsAnException(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 1)
	before := e.db.Local().Now().UTC().Format(time.RFC3339Nano)
	site.Advance(time.Minute)
	site.Report("h00", "web", "files/motd", `{"mode": "600"}`, model.Correction{})
	e.expectOutcome("site=shop", model.OutcomeFailed, "/etc/motd drifted on Dev/h00", "muster apply")
	e.expectOutcome("site=shop&only=roles/web", model.OutcomeFailed)
	e.expectOutcome("site=shop&only=roles/other", model.OutcomeSucceeded)
	e.expectOutcome("site=shop&drift_before="+before, model.OutcomeSucceeded, "not part of this change")
	e.expectOutcome("site=shop&drift_before=0s", model.OutcomeFailed)
	expectPrinted(e.shell, "status", "/etc/motd drifted on Dev/h00\n    Next: muster apply\n")

	site.SetOnline("h00", false)
	e.expectOutcome("site=shop", model.OutcomeBlocked, "offline")
	site.SetOnline("h00", true)
	e.ok("host pause h00 --detach")
	e.expectOutcome("site=shop", model.OutcomeBlocked, "muster host resume")
	e.ok("host resume h00")

	e.ok("host edit h00 --detach -f " + e.file("host.yaml", "drift: report-only"))
	site.Settle()
	e.expectOutcome("site=shop", model.OutcomeSucceeded, "(report-only)")
	e.ok("drift waive h00 /etc/motd --for 1h --reason incident")
	e.expect("apply "+e.folder, exitDone, "left alone on Dev/h00: /etc/motd drifted (waived)")
}

func TestApplicationThatWasInstalledByHandDoesNotFailASite(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 1, "applications/own.yaml", "files: [{path: /own, content: broken}]")
	e.ok("app install own h00 --detach")
	site.Settle()
	e.expect("apply "+e.folder, exitDone, "of application own failed (not assigned by the site)")
	expectPrinted(e.shell, "status", "own failed on Dev/h00: nginx does not start\n    Next: muster host reapply ")
}

func TestChangesThatNeedADecisionBlockASite(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 3)
	e.ok("setting set greeting quiet --host h00 --no-handlers --detach")
	site.Settle()
	site.Do(func(tx *state.Tx) error {
		membership, _ := state.Edit[model.MembershipRow](tx, site.IDs["h01"])
		membership.Kept = membership.Roles
		facts := &model.FactsRow{OrgID: site.Org, HostID: site.IDs["h02"], Quarantine: &model.Quarantine{}}
		return errors.Join(state.Put(tx, membership), state.Put(tx, facts))
	})

	e.expectOutcome("site=shop", model.OutcomeBlocked, "held back on Dev/h00", "muster host reapply",
		"no longer matches the facts of Dev/h01", "muster app uninstall", "not applied yet on Dev/h02", "--review")

	site.Do(func(tx *state.Tx) error {
		id := site.IDs["h00"]
		held := map[string]model.HeldFacts{model.InstallationID(id, site.AppID): {Why: "it keeps the earlier facts"}}
		return state.Put(tx, &model.FactsRow{OrgID: site.Org, HostID: id, Held: held})
	})
	e.expectOutcome("site=shop", model.OutcomeBlocked, "application web: it keeps the earlier facts")
}

func TestEarlierRolloutCountsOnlyThroughItsHosts(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 1)
	site.Failing = []string{"h00"}
	e.edit("muster.yaml", "hello", "hi")
	e.expectWhile(site.Settle, "apply "+e.folder, exitTasksFailed, "; next: muster apply\n")
	e.expectOutcome("site=shop", model.OutcomeFailed)

	site.Failing = nil
	e.ok("host reapply h00 --detach")
	e.expectOutcome("site=shop", model.OutcomeRunning)
	site.Settle()
	e.expectOutcome("site=shop", model.OutcomeSucceeded)
}

func TestObservedHostDoesNotFailASite(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 1)
	site.Report("h00", "web", "files/motd", `{"mode": "600"}`, model.Correction{})
	site.Do(func(tx *state.Tx) error {
		host, _ := state.Edit[model.HostRow](tx, site.IDs["h00"])
		host.Observed = true
		return state.Put(tx, host)
	})

	e.expect("apply "+e.folder, exitDone, "observed, so the desired state is not applied: Dev/h00")
}

func TestOnlyAPromotionAnswersForItsEnvironment(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	e.edit("muster.yaml", "environments:", "roles: {web: {hosts: '*', applications: [web]}}\nenvironments:")
	e.edit("muster.yaml", "hello", "hi")
	e.ok("apply " + e.folder + " --detach")
	hosts.Settle()
	hosts.Failing = []string{"h00"}
	e.expectWhile(hosts.Settle, "promote Alpha --yes", exitTasksFailed, "; next: muster promote Alpha\n")

	hosts.Report("h01", "web", "files/motd", `{"mode": "600"}`, model.Correction{})
	e.expectOutcome("environment=Alpha", model.OutcomeFailed, "failed on Alpha/h00", "drifted on Alpha/h01")
	e.expectOutcome("site=shop", model.OutcomeSucceeded, "left alone on Alpha/h01", "see muster promote Alpha")

	// An environment's own settings need no promotion.
	e.edit("muster.yaml", "443", "444")
	e.ok("apply " + e.folder + " --detach")
	hosts.Settle()
	e.expectOutcome("site=shop", model.OutcomeFailed, "failed on Alpha/h00")
}

func TestEmergencyIsReportedApartFromTheRolloutThatWaits(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 2, "applications/extra.yaml", "files: [{path: /x, content: old}]")
	e.edit("muster.yaml", "[web]", "[web, extra]")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	day := strings.ToLower(e.db.Local().Now().UTC().Add(72 * time.Hour).Weekday().String()[:3])
	e.edit("muster.yaml", "  Dev:\n", "  Dev:\n    gates: {windows: ["+day+" 02:00-03:00]}\n")
	e.ok("apply " + e.folder + " --detach")
	e.edit("applications/web.yaml", "v1", "v2")
	e.ok("apply " + e.folder + " --detach")
	older := e.newestRollout()

	e.edit("applications/extra.yaml", "old", "new")
	line := "apply " + e.folder + " --emergency fix"
	if _, errs, _ := e.run(line + " --dry-run"); strings.Contains(errs, "no effect") {
		t.Errorf("the dry run prints %s", errs)
	}

	got := e.expectWhile(site.Settle, line, exitWaitOver, "Dev/h00, Dev/h01 (rollout "+older+"): the next window")
	if !strings.Contains(got, "  h00  updated /x\n") || !strings.Contains(got, ": 2 changed, 0 failed.\n") {
		t.Errorf("the emergency prints\n%s", got)
	}
}

func TestEachRolloutOfARequestIsReportedSeparately(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.ok("setting set greeting hi --detach")
	first := e.newestRollout()
	site.Settle()
	site.Failing = []string{"h01"}
	e.ok("host reapply h01 --detach")
	second := e.newestRollout()
	site.Settle()

	e.run("setting set other 1 --at 02:00 --detach")
	id := strings.TrimSpace(e.ok("approval list -o name"))
	site.Do(func(tx *state.Tx) error {
		request, _ := state.Edit[model.StoredRequestRow](tx, (&model.StoredRequestRow{OrgID: site.Org, ID: id}).Key())
		request.State = model.RequestDone
		request.Rollouts = []string{first, second}
		return state.Put(tx, request)
	})

	summary := ": 2 changed, 0 failed in rollout " + first + "; 0 changed, 1 failed in rollout " + second + ".\n"
	got := e.expectWhile(site.Settle, "approval show --follow "+id, exitTasksFailed, summary)
	want := first + " to 2 hosts\n  h00  updated.*\n  h01  updated.*\nRollout " + second + " to 1 host\n  h01  .* failed"
	if !regexp.MustCompile(want).MatchString(got) {
		t.Errorf("the output is\n%s", got)
	}
}

func TestStatusListsAnOfflineHostOnce(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	site.SetOnline("h01", false)
	for _, assignment := range []string{"greeting=hi", "port=81 --env Dev"} {
		e.ok("setting set --detach " + assignment)
		site.Settle()
	}

	expectPrinted(e.shell, "status", "offline  1", "agent offline; it lacks 2 revisions")
	if got := e.ok("status"); strings.Count(got, "Dev/h01") != 1 || strings.Contains(got, "running") {
		t.Errorf("the status is\n%s", got)
	}
}

func TestStatusNamesTheCommandThatContinuesAStoppedRollout(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	got := e.expectWhile(site.Settle, "setting set greeting broken --canary h00", exitTasksFailed, "")
	next := "\n    Next: muster rollout retry " + regexp.MustCompile(`Rollout (\w+)`).FindStringSubmatch(got)[1] + "\n"
	expectPrinted(e.shell, "status", "failed on Dev/h00: nginx does not start"+next,
		"before reaching Dev/h01: the canary failed"+next)
}

func TestDryRunFailsIfAStepWouldFail(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1, "applications/needy.yaml", "parameters: [{key: size}]\nfiles: [{path: /x, content: '${size}'}]")
	e.ok("role create needy -l x=y --app needy --detach")
	e.expect("host label h00 x=y --dry-run", exitTasksFailed, "would fail on Dev/h00")
}

func TestRefusalDoesNotSuggestApplyingAgain(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 1)
	site.Failing = []string{"h00"}
	e.edit("applications/web.yaml", "services:", "commands: [{name: free, guard: true, run: 'false'}]\nservices:")
	printed := e.expectWhile(site.Settle, "apply "+e.folder, exitTasksFailed, "command free")
	if strings.Contains(printed, "next:") {
		t.Errorf("the refusal suggests a command:\n%s", printed)
	}
}

func TestPlanAndTimelineUsePlainWords(t *testing.T) {
	t.Parallel()
	e, _ := assignedShop(t, 1)
	e.edit("applications/web.yaml", "services:",
		"users: [{name: ann}]\ncommands: [{name: seed, check: 'true', run: 'true'}]\nservices:")
	expectPrinted(e.shell, "plan "+e.folder, "Configure user ann", "Run command seed, if its check fails")
	e.ok("host reapply h00 --detach")
	expectPrinted(e.shell, "host timeline h00", "reapplied host h00")
}
