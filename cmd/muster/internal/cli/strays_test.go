package cli

import (
	"testing"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// restoreWithFile restores a backup, after which the agent of h00 reports a file and the order that it is running.
func restoreWithFile(hosts *coretest.Site, path string) {
	hosts.DB.Restore(hosts.T, hosts.DB.Save(hosts.T))
	hosts.SetOnline("h00", true)
	origin := model.Origin{Application: "web", Type: model.TypeFiles, Name: "new"}
	report := agents.SyncState{
		Epoch:     hosts.DB.Local().Epoch(),
		Resources: []plan.Stray{{Type: model.TypeFiles, Resource: path, Origin: origin}},
	}

	for _, id := range state.Keys[model.Order](hosts.DB.Local(), model.OpenOrderOf(hosts.IDs["h00"])) {
		report.Orders = append(report.Orders, agents.HeldOrder{ID: id})
	}

	for more := true; more; {
		hosts.Do(func(tx *state.Tx) (err error) {
			more, err = agents.RecordSyncState(tx, "h00", report)
			return err
		})
	}
}

func TestStrayOfAnObservedHostBlocksAppliesOnceItIsManaged(t *testing.T) {
	t.Parallel()
	e, hosts := assignedShop(t, 1)
	e.ok("host observe h00 --detach")
	hosts.Settle()
	restoreWithFile(hosts, "/new")
	e.ok("host manage h00 --detach")
	hosts.Settle()
	e.prints("apply "+e.folder, exitWaitOver, "newer than the restored backup: /new")

	e.ok("host reapply h00 --detach")
	hosts.Settle()
	e.ok("apply " + e.folder)
}

func TestSkippedResourceOfAChangeInTheBackupIsNoStray(t *testing.T) {
	t.Parallel()
	e, hosts := assignedShop(t, 1, "applications/extra.yaml", "files: [{name: new, path: /new, content: x}]")
	e.ok("app install extra h00 --detach")
	order := hosts.Order(hosts.IDs["h00"], model.NewID())
	restoreWithFile(hosts, "/new")
	hosts.Reply("h00", order.ID, agents.StepOutcome{Skipped: true})

	applied := plan.LastApplied(e.db.Local(), hosts.IDs["h00"])
	if task := applied(&model.Task{Type: model.TypeFiles, Resource: "/new"}); task != nil {
		t.Errorf("the file counts as being on the machine: %s", task.Fail)
	}
}
