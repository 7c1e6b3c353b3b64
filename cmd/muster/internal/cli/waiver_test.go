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

func TestSecondEditOfAWaivedFileDoesNotFailAnApply(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 1)
	site.Report("h00", "web", "files/motd", `{"mode": "600"}`, model.Correction{})
	e.ok("drift waive h00 /etc/motd --for 1h --reason incident")
	site.Report("h00", "web", "files/motd", `{"mode": "666"}`, model.Correction{})
	e.expect("apply "+e.folder, exitDone, "muster drift waive, or undo it with muster drift reapply")
}
