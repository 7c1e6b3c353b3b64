package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
)

// withSimulatedHosts enrolls the hosts h00, h01, ... with the application web. They fail if greeting is "broken".
func withSimulatedHosts(sh *shell, n int) *coretest.Site {
	sh.t.Helper()
	w := &coretest.World{T: sh.t, DB: sh.db}
	org, err := lookup.OrganizationByName(sh.db.Local(), "acme")
	w.Must(err)
	env, err := lookup.ByName[model.EnvironmentRow](sh.db.Local(), org.ID, "Dev")
	w.Must(err)
	w.Org = org.ID
	w.Env = env.ID
	return w.EnrollHosts(n)
}

// revise runs a command line that must print a new revision, and returns its number.
func revise(sh *shell, line string) string {
	sh.t.Helper()
	_, stderr, code := sh.run(line)
	match := regexp.MustCompile(`(?m)^Revision (\d+)$`).FindStringSubmatch(stderr)
	if code != exitDone || match == nil {
		sh.t.Fatalf("muster %s: exit %d, %s", line, code, stderr)
	}

	return match[1]
}

func expectPrinted(sh *shell, line string, parts ...string) {
	sh.t.Helper()
	stdout, stderr, code := sh.run(line)
	for _, part := range parts {
		if code != exitDone || !strings.Contains(stdout+stderr, part) {
			sh.t.Errorf("muster %s: exit %d, want %q in:\n%s%s", line, code, part, stdout, stderr)
		}
	}
}

func TestCanceledRevisionIsShownAndReverted(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	hosts := withSimulatedHosts(sh, 2)
	revise(sh, "setting set greeting world --env Dev --detach")
	hosts.Settle()
	expectPrinted(sh, "rollout list", "(released)")

	bad := revise(sh, "setting set greeting broken --env Dev --canary h00 --detach")
	hosts.Settle()
	expectPrinted(sh, "rollout show", "revisions: "+bad+" (not released)", "if the change is wrong, correct")
	expectPrinted(sh, "revision list --limit 1", "open", "Change setting greeting of environment Dev", "the newest 1")
	expectPrinted(sh, "revision show "+bad, "Revision "+bad+": Change setting greeting", "updated setting greeting",
		"Hosts that have it (1):\n  Dev/h00: failed", "waiting for it (1):\n  Dev/h01: the rollout is stopped")
	expectPrinted(sh, "revision diff "+bad, "  -value: world\n  +value: broken\n")
	expectPrinted(sh, "host show h01 --env Dev", "behind by revision "+bad, "the rollout is stopped")

	sh.ok("rollout cancel --detach")
	hosts.Settle()
	expectPrinted(sh, "host show h00 --env Dev", "ahead with revision "+bad, "canceled", "muster revert "+bad)
	expectPrinted(sh, "revert "+bad+" --dry-run", "Nothing was done", "hello world", "--plan ")

	sh.asks = true
	stdout, stderr, code := sh.run("revert " + bad + " --detach")
	if code != exitUsage || !strings.Contains(stderr, "hello world") || !strings.Contains(stderr, "not confirmed") {
		t.Errorf("without a confirmation: exit %d, %s%s", code, stdout, stderr)
	}

	revert := revise(sh, "revert "+bad+" --yes --org acme --detach")
	hosts.Settle()
	hosts.ExpectFiles("h00", "hello world", "hello broken", "hello world")
	hosts.ExpectFiles("h01", "hello world")
	expectPrinted(sh, "revision show "+bad, "reverted", "Reverted by: "+revert)
	if _, stderr, code := sh.run("host show h00 --env Dev"); code != exitDone || strings.Contains(stderr, "revision") {
		t.Errorf("h00 is still ahead: %s", stderr)
	}
}
