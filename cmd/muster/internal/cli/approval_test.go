package cli

import (
	"strings"
	"testing"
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
