package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
)

// failedPromotion returns a stagedShop whose promotion has stopped at the canary h00, for a cause that is gone. It also
// returns what the promotion has printed.
func failedPromotion(t *testing.T) (e exported, hosts *coretest.Site, printed string) {
	t.Helper()
	e, hosts, _ = stagedShop(t)
	e.edit("muster.yaml", "environments:", "roles: {web: {hosts: '*', applications: [web]}}\nenvironments:")
	e.edit("muster.yaml", "hello", "hi")
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitDone, "")

	hosts.Failing = []string{"h00"}
	printed = e.expectWhile(hosts.Settle, "promote Alpha --canary h00 --yes", exitTasksFailed, "failed on Alpha/h00")
	hosts.Failing = nil
	hosts.TakeWaves()
	return e, hosts, printed
}

// suggestedRetry returns the arguments of the retry that a command has suggested.
func suggestedRetry(t *testing.T, printed string) string {
	t.Helper()
	match := regexp.MustCompile(`muster (rollout retry [^,\n]+)`).FindStringSubmatch(printed)
	if match == nil {
		t.Fatalf("no retry is suggested in\n%s", printed)
	}

	return strings.ReplaceAll(match[1], "'", "")
}

func TestPromotingAgainRepairsExceptWithNoRepair(t *testing.T) {
	t.Parallel()
	e, hosts, _ := failedPromotion(t)
	e.expectWhile(hosts.Settle, "promote Alpha --yes --no-repair", exitTasksFailed, "failed on Alpha/h00")
	hosts.ExpectWaves()

	e.expect("promote Alpha --canary h01 --dry-run", exitDone, "keeps its own waves")
	e.expectWhile(hosts.Settle, "promote Alpha --yes", exitDone, "2 changed, 0 failed")
	hosts.ExpectWaves(1, 1)

	hosts.Report("h01", "web", "files/motd", `{"mode": "600"}`, model.Correction{})
	e.expectWhile(hosts.Settle, "promote Alpha --yes --no-repair", exitDone, "")
	hosts.ExpectWaves()

	e.ok("promote Alpha --yes --detach")
	hosts.Settle()
	hosts.ExpectFiles("h01", "hello v1 443", "hi v1 443", "hi v1 443")
}

func TestRefusedPromotionSaysHowToOnlyRepair(t *testing.T) {
	t.Parallel()
	e, hosts, _ := failedPromotion(t)
	promotion := e.newestRevision()
	e.edit("muster.yaml", "greeting: hi", "greeting: broken")
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitTasksFailed, "failed on Dev/h02")
	e.expect("promote Alpha --yes --detach", exitConflict, "To only repair Alpha, pass --to "+promotion)
	for range 2 {
		e.expectWhile(hosts.Settle, "promote Alpha --yes --to "+promotion, exitDone, "")
		hosts.ExpectFiles("h01", "hello v1 443", "hi v1 443")
	}
}

func TestRepeatingAHotfixRetriesIt(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"", " --canary h00"} {
		e, hosts, _ := stagedShop(t)
		e.edit("applications/web.yaml", "v1", "fixed")
		e.commit("Fix")
		hotfix := "apply --hotfix Alpha " + e.folder + flags
		hosts.Failing = []string{"h00"}
		for range 2 {
			e.expectWhile(hosts.Settle, hotfix, exitTasksFailed, "next: muster apply --hotfix Alpha")
		}

		hosts.Failing = nil
		e.expectWhile(hosts.Settle, hotfix+" --no-repair", exitTasksFailed, "")
		e.expectWhile(hosts.Settle, hotfix, exitDone, "0 failed")
		hosts.ExpectFiles("h01", "hello v1 443", "hello fixed 443")
	}
}

func TestEveryCommandPrintsTheSameIDForARollout(t *testing.T) {
	t.Parallel()
	e, hosts, printed := failedPromotion(t)
	id := e.newestRollout()
	if !strings.Contains(printed, "Rollout "+id) {
		t.Errorf("rollout %s is missing in\n%s", id, printed)
	}

	expectPrinted(e.shell, "status", "rollout "+id)
	out, errs, _ := e.run("host show Alpha/h00")
	retry := suggestedRetry(t, out+errs)
	if !strings.Contains(retry, id) || strings.Contains(out+errs, "--change") {
		t.Fatalf("want only rollout %s in\n%s%s", id, out, errs)
	}

	e.expectWhile(hosts.Settle, retry, exitDone, "Rollout "+id)
}

func TestRetryLeavesAFailureThatALaterCommitHasFixed(t *testing.T) {
	t.Parallel()
	e, hosts := assignedShop(t, 1)
	e.edit("muster.yaml", "hello", "broken")
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitTasksFailed, "failed on Dev/h00")
	id := e.newestRollout()
	e.edit("muster.yaml", "broken", "fixed")
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitDone, "")

	e.expectWhile(hosts.Settle, "rollout retry", exitConflict, "no recent rollout that you can retry")
	e.expectWhile(hosts.Settle, "rollout retry "+id, exitConflict, "nothing to retry")
	e.expectNames("rollout list --state failed", id)
}

func TestApplyDoesNotRepeatAScriptThatTimedOut(t *testing.T) {
	t.Parallel()
	const app = `format: 2
parameters: [{key: greeting}]
resources: [{collection: commands, name: load, attributes: {run: load-data, timeout: 5}}]
handlers: [{on: [greeting], do: [{action: execute, resource: "resource://commands/load"}]}]
`
	for _, flags := range []string{"", " --canary h00"} {
		e, hosts := assignedShop(t, 2, "applications/web.yaml", app)
		hosts.Failing = []string{"h00"}
		hosts.Fail = func(outcomes []agents.StepOutcome) {
			last := &outcomes[len(outcomes)-1]
			last.Interrupted = true
			last.Error = "it ran longer than its timeout of 5s"
		}

		apply := "apply " + e.folder + flags
		e.edit("muster.yaml", "hello", "hi")
		retry := suggestedRetry(t, e.expectWhile(hosts.Settle, apply, exitTasksFailed, "longer than its timeout"))

		hosts.Failing = nil
		hosts.TakeWaves()
		again := e.expectWhile(hosts.Settle, apply, exitTasksFailed, "with --skip-interrupted if it has finished")
		hosts.ExpectWaves()
		if suggestedRetry(t, again) != retry {
			t.Errorf("muster %s is missing in\n%s", retry, again)
		}

		e.expectWhile(hosts.Settle, retry, exitDone, "")
		e.expectWhile(hosts.Settle, apply, exitDone, "")
	}
}
