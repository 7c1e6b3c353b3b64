package cli

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestPlanNamesTheWaivedEditThatItOverwrites(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 1)
	site.Report("h00", "web", "files/motd", `{"mode": "600"}`, model.Correction{})
	e.expect("drift waive h00 /etc/motd --for 1h --reason incident", exitDone, "muster host pause")
	e.edit("applications/web.yaml", "v1", "v2")
	plan := e.ok("apply " + e.folder + " --dry-run")
	_, overwritten, _ := strings.Cut(plan, "This overwrites waived edits")
	if !strings.Contains(overwritten, "/etc/motd, waived by admin") || !strings.Contains(overwritten, "incident") ||
		strings.Contains(plan, "Left alone") {
		t.Errorf("the plan should say only that it overwrites the edit:\n%s", plan)
	}

	e.ok("apply " + e.folder + " --detach")
	expectPrinted(e.shell, "drift list --waived", "incident")
	site.Settle()
	if waivers := e.ok("drift list --waived"); strings.Contains(waivers, "incident") {
		t.Errorf("the waiver has outlasted its edit:\n%s", waivers)
	}
}

func TestPlanNamesTheWaivedEditThatAContinuedRolloutOverwrites(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 3)
	e.ok("setting set greeting=own --host h02 --detach")
	site.Settle()
	e.edit("muster.yaml", "hello", "hi")
	site.Failing = []string{"h00"}
	e.ok("apply " + e.folder + " --detach --batch 1")
	site.Settle()
	for _, host := range []string{"h01", "h02"} {
		site.Report(host, "web", "files/motd", `{"mode": "600"}`, model.Correction{})
		e.ok("drift waive " + host + " /etc/motd --for 1h --reason incident")
	}

	plan := e.ok("plan " + e.folder)
	_, rest, _ := strings.Cut(plan, "This overwrites waived edits")
	overwritten, leftAlone, _ := strings.Cut(rest, "Left alone")
	if !strings.Contains(overwritten, "h01") || strings.Contains(overwritten, "h02") ||
		strings.Contains(leftAlone, "h01") {
		t.Errorf("the plan should overwrite only the edit on h01:\n%s", plan)
	}

	site.Failing = nil
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	if waivers := e.ok("drift list --waived"); strings.Contains(waivers, "h01") || !strings.Contains(waivers, "h02") {
		t.Errorf("only h02 should keep its waiver:\n%s", waivers)
	}
}

func TestPlanNamesTheWaivedEditThatAWithdrawalOverwrites(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 2)
	e.ok("setting set greeting=hi --detach --batch 1")
	site.Lead()
	site.Work()
	e.ok("rollout cancel --detach " + e.newestRollout())
	site.Settle()
	site.Report("h00", "web", "files/motd", `{"mode": "600"}`, model.Correction{})
	e.ok("drift waive h00 /etc/motd --for 1h --reason incident")
	e.prints("plan "+e.folder, exitDone, "was canceled", "This overwrites waived edits")
}

func TestSecondEditOfAWaivedFileDoesNotFailAnApply(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 1)
	site.Report("h00", "web", "files/motd", `{"mode": "600"}`, model.Correction{})
	e.ok("drift waive h00 /etc/motd --for 1h --reason incident")
	site.Report("h00", "web", "files/motd", `{"mode": "666"}`, model.Correction{})
	e.expect("apply "+e.folder, exitDone, "muster drift waive, or undo it with muster drift reapply")
}
