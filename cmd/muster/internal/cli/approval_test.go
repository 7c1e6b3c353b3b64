package cli

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

func TestDeployerOfAnEnvironmentApprovesOnlyItsOwnRollbacks(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	own := revise(e.shell, "setting set port=81 --env Dev --detach")
	site.Settle()
	shared := revise(e.shell, "setting set greeting=hi --detach")
	site.Settle()
	e.ok("env gates Dev --approval-above 0")
	ann := e.newUser("ann", "users")
	dan := e.newUser("dan", "deployers --env Dev")

	ann.expect("revert "+shared+" --detach", exitWaitOver, "")
	ann.expect("revert "+own+" --detach", exitWaitOver, "")
	visible := strings.Fields(dan.ok("approval list -o name"))
	if len(visible) != 1 {
		t.Fatalf("the deployer sees the requests %q", visible)
	}

	dan.ok("approval approve --detach " + visible[0])
	site.Settle()
	site.ExpectFiles("h00", "hello v1 81", "hi v1 81", "hi v1 80")
}

func TestApprovedRequestRunsAlthoughTheRateQuotaIsUsedUp(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.ok("env gates Dev --approval-above 0")
	e.newUser("ann", "users").expect("setting set port=81 --env Dev --detach", exitWaitOver, "")
	id := strings.TrimSpace(e.ok("approval list -o name"))

	// The approval itself uses the only request of this second.
	e.ok("org quota acme -f " + e.file("quota.yaml", "requestsPerSecond: 1"))
	expectPrinted(e.shell, "api PUT organizations/{org}/requests/"+id+"/_approve", `"done"`)
}

// gatedShop returns a site with an edit that needs approval, and the shell of a user who may request it.
func gatedShop(t *testing.T) (exported, *coretest.Site, *shell) {
	t.Helper()
	e, site := shop(t, 1)
	e.edit("muster.yaml", "  Dev:\n", "  Dev:\n    gates: {approvalAbove: 0}\n")
	e.git("init")
	e.commit("Add a gate")
	e.ok("apply --detach " + e.folder)
	e.edit("muster.yaml", "hello", "hi")
	e.commit("Shorten the greeting")
	return e, site, e.newUser("ann", "users")
}

// onlyWaitingRequest returns the ID of the one request that must be waiting for approval.
func (sh *shell) onlyWaitingRequest() string {
	sh.t.Helper()
	ids := strings.Fields(sh.ok("approval list --state waiting -o name"))
	if len(ids) != 1 {
		sh.t.Fatalf("these requests are waiting: %q", ids)
	}

	return ids[0]
}

func TestRepeatedApplyReportsItsRequestAndItsRejection(t *testing.T) {
	t.Parallel()
	e, site, ann := gatedShop(t)
	site.Report("h00", "web", "services/nginx", `{"running": false}`, model.Correction{})
	apply := "apply --detach " + e.folder
	ann.expect(apply, exitWaitOver, "waiting for approval")
	id := e.onlyWaitingRequest()
	for _, flag := range []string{"", " --no-repair", ""} {
		ann.expect(apply+flag, exitWaitOver, id)
	}

	e.ok("approval reject " + id)
	ann.expect(apply+" --no-repair", exitConflict, "request "+id+" for the same apply was rejected")
	ann.expect(apply+" --message again", exitWaitOver, "waiting for approval")
	e.ok("approval approve --detach " + e.onlyWaitingRequest())
	site.Settle()
	site.ExpectFiles("h00", "hi v1 80")
	ann.ok("apply --no-repair " + e.folder)
}

func TestNewerApplyReplacesOnlyItsCallersRequest(t *testing.T) {
	t.Parallel()
	e, site, ann := gatedShop(t)
	apply := "apply --detach --no-repair " + e.folder
	ann.expect(apply, exitWaitOver, "")
	for _, change := range []func(){
		func() { e.git("commit", "--allow-empty", "-m", "A newer commit") },
		func() { site.Do(site.Install(site.Enroll("new", "new"), "web")) }, // the old plan could no longer run
	} {
		old := e.onlyWaitingRequest()
		change()
		ann.expect(apply, exitWaitOver, "")
		e.prints("approval show "+old, exitDone, "a newer apply of the site has replaced it")
	}

	e.onlyWaitingRequest()
	e.newUser("bob", "users").expect(apply, exitWaitOver, "")
	e.edit("muster.yaml", "greeting: hi", "greeting: hello")
	e.commit("Restore the greeting, which needs no approval")
	ann.ok(apply)
	e.prints("approval list --state waiting", exitDone, e.onlyWaitingRequest(), "bob")
}
