package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// expectSiteProblem checks that muster status lists a site with the given words, or no site if there are none.
func (sh *shell) expectSiteProblem(words ...string) string {
	sh.t.Helper()
	status := sh.ok("status")
	_, section, isListed := strings.Cut(status, "Sites that are not applied\n")
	section, _, _ = strings.Cut(section, "\n\n")
	if isListed != (len(words) > 0) {
		sh.t.Fatalf("want a site with %q in\n%s", words, status)
	}

	for _, word := range words {
		if !strings.Contains(section, word) {
			sh.t.Errorf("want %q in\n%s", word, section)
		}
	}

	return section
}

// writesNothing checks that a command exits with a status, and leaves the state as it is.
func (sh *shell) writesNothing(line string, status int) {
	sh.t.Helper()
	before := sh.db.Local().Index()
	sh.expect(line, status, "")
	if sh.db.Local().Index() != before {
		sh.t.Errorf("muster %s has written something", line)
	}
}

// rowsWithoutReports returns all rows except the ones that the report of an apply writes.
func (sh *shell) rowsWithoutReports() string {
	sh.t.Helper()
	ignored := []string{
		new(model.SiteProblemRow).Table(), new(model.RequestRow).Table(), new(model.RequestMark).Table(), "_log", "_events",
	}

	var rows strings.Builder
	err := state.Rows(sh.db.Local(), func(row state.RawRow) error {
		if !slices.Contains(ignored, row.Table) {
			rows.WriteString(row.Table + row.Key + string(row.Value))
		}

		return nil
	})
	if err != nil {
		sh.t.Fatal(err)
	}

	return rows.String()
}

func TestStatusShowsARefusedCommitUntilItIsReverted(t *testing.T) {
	t.Parallel()
	e, _ := shopInGit(t)
	e.ok("apply " + e.secondSite("settings: {other: 1}\n").folder)
	e.ok("notification create chat --url https://example.org/in --on failed")
	org, _ := e.ids()
	channel := state.Keys[model.NotificationRow](e.db.Local(), model.ObjectsOf(org))[0]

	apply := "apply " + e.folder
	for i, mistake := range []struct {
		commit func()
		site   string
		status int
	}{
		{func() { e.edit("applications/web.yaml", "files:", "files: [") }, "shop", exitUsage},
		{func() { e.edit("muster.yaml", "hello", "*hunter2") }, "shop", exitUsage},
		{func() { e.file("site/muster.yaml", "") }, "shop", exitUsage},
		{func() { e.remove("muster.yaml") }, "shop", exitUsage},
		{func() { e.edit("muster.yaml", "site: shop", "site: shpo") }, "shpo", exitConflict},
		{func() { e.edit("muster.yaml", "  Dev:", "  Dev:\n    promoteFrom: None") }, "shop", exitFailed},
	} {
		mistake.commit()
		commit := e.commit("Make a mistake")
		e.writesNothing(apply+" --dry-run", mistake.status)
		e.expect(apply, mistake.status, "")
		if shown := e.expectSiteProblem(mistake.site+"  refused", commit[:7]); strings.Contains(shown, "hunter2") {
			t.Errorf("the status quotes the site: %s", shown)
		}

		e.writesNothing(apply, mistake.status)
		if notices := state.Keys[model.Delivery](e.db.Local(), model.DeliveriesOf(channel)); len(notices) != i+1 {
			t.Errorf("%d mistakes have caused %d notices", i+1, len(notices))
		}

		e.git("revert", "--no-edit", "HEAD")
		e.expect(apply, exitDone, "no changes to apply")
		e.expectSiteProblem()
		e.writesNothing(apply, exitDone)
	}
}

func TestStatusShowsAnOutdatedCheckoutUntilTheWholeSiteIsApplied(t *testing.T) {
	t.Parallel()
	timer, laptop := shopInGit(t)
	laptop.edit("muster.yaml", "hello", "hi")
	laptop.commit("Try a branch")
	laptop.ok("apply " + laptop.folder)

	timer.expect("apply "+timer.folder, exitConflict, "")
	laptop.ok("apply --only applications " + laptop.folder)
	timer.expectSiteProblem("shop  refused", "which this checkout does not contain")

	timer.git("pull", laptop.folder)
	timer.ok("apply " + timer.folder)
	timer.expectSiteProblem()
}

func TestStatusShowsFailedAndBlockedApplies(t *testing.T) {
	t.Parallel()
	e, hosts := shop(t, 1)
	ci := e.newUser("ci", "users")
	apply := "apply " + e.folder
	e.edit("muster.yaml", "hello", "hi")
	hosts.Failing = []string{"h00"}
	ci.expectWhile(hosts.Settle, apply, exitTasksFailed, "")
	ci.ok(apply + " --detach --no-repair")
	e.expectSiteProblem("shop  failed", "Dev/h00")

	hosts.Failing = nil
	ci.expectWhile(hosts.Settle, apply, exitDone, "")
	e.expectSiteProblem()

	e.edit("muster.yaml", "  Dev:", "  Dev:\n    gates: {approvalAbove: 0}")
	e.ok(apply)
	e.edit("muster.yaml", "port: 80", "port: 81")
	ci.expect(apply, exitWaitOver, "")
	request := e.onlyWaitingRequest()
	e.expectSiteProblem("shop  blocked", request)

	e.ok("approval approve --detach " + request)
	e.expectSiteProblem()
}

func TestDeclinedApplyIsNotReported(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	e.edit("muster.yaml", "hello", "hi")
	e.asks = true
	if out, status := e.runWithInput(strings.NewReader("no\n"), "apply "+e.folder); status != exitUsage {
		t.Fatalf("exit %d: %s", status, out)
	}

	e.expectSiteProblem()

	// Without Git, nothing says what the site was called, but the organization has only one.
	e.file("site/muster.yaml", "")
	e.writesNothing("plan "+e.folder, exitUsage)
	e.expect("apply "+e.folder, exitUsage, "")
	e.expectSiteProblem("shop  refused", "muster.yaml:1")
}

func TestSiteProblemsRequirePermissionsAndHideSecrets(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.ok("org create other")
	e.ok("api POST organizations/acme/settings -f " +
		e.file("secret.yaml", "{key: token, value: swordfish, schema: {secret: true}}"))
	const path = " organizations/acme/site-problems/"
	const report = "api POST" + path + "_report --field site=shop"
	e.ok(report + " --field state=failed --field reason=visible-swordfish-" + strings.Repeat("x", 5000))
	if shown := e.expectSiteProblem("visible-"); strings.Contains(shown, "swordfish") || len(shown) > 800 {
		t.Errorf("the reason is not masked and shortened: %s", shown)
	}

	for _, group := range []string{"readonly", "authors"} {
		member := e.newUser("in-"+group, group)
		member.expect(report+" --field state=succeeded", exitNotAllowed, "")
		if shown := member.expectSiteProblem("shop  failed"); strings.Contains(shown, "visible") {
			t.Errorf("the group %s sees the reason: %s", group, shown)
		}
	}

	stranger := e.newUser("eve", "admin --org other")
	stranger.env["MUSTER_ORG"] = "other"
	stranger.expectSiteProblem()
	stranger.expect("api GET"+path, exitFailed, "no organization")
	stranger.expect(report+" --field state=succeeded", exitFailed, "no organization")
	stranger.ok(strings.Replace(report, "acme", "other", 1) + " --field state=succeeded")
	e.expectSiteProblem("shop  failed")
}
