package orchestrate

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/inventory"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/allow"
	"github.com/muster-hq/muster/internal/collection/patch"
)

// Patching holds the options for installing package updates on a host.
type Patching struct {
	Planned  time.Time     // install the updates that the host had reported at this time
	Security bool          // install only security updates
	Restart  bool          // restart stale services afterwards
	Reboot   *patch.Reboot // nil means no reboot
}

// Patch queues one change that upgrades a host's packages, and then optionally restarts stale services and reboots.
// Held packages are skipped. It returns nil if there is nothing to do. It returns a Conflict error if the host has no
// agent, its updates are unknown, its machine does not allow patching, or a reboot is requested while it is locked.
func Patch(tx *state.Tx, host *model.HostRow, opts Patching) (*model.Change, error) {
	if err := checkPatchable(tx, host, opts.Reboot != nil); err != nil {
		return nil, err
	}

	// Use the list from when the patch was requested, not a newer one. The read is untracked, so that a new inventory
	// report does not conflict with this transaction.
	updates := inventory.UpdatesAt(tx.Untracked(), host.ID, opts.Planned)
	if updates.Error != "" {
		return nil, model.Errorf(model.Conflict, "its updates are unknown: %s; correct that, and patch again", updates.Error)
	}

	var upgrades []patch.Upgrade
	for _, update := range updates.Packages {
		if update.Held == "" && (update.Security || !opts.Security) {
			upgrades = append(upgrades, patch.Upgrade{Name: update.Name, Before: update.Installed, After: update.Offered})
		}
	}

	// All tasks use the same resource name, so that any later successful patch run resolves a failure.
	const resource = "updates"
	draft := plan.Draft{Description: "Install updates"}
	if opts.Security {
		draft.Description = "Install security updates"
	}

	add := func(t model.Task) {
		t.OrderNum = len(draft.Tasks)
		draft.Tasks = append(draft.Tasks, t)
	}

	if n := len(upgrades); n == 1 {
		add(patchTask("Upgrade 1 package", resource, patch.VerbUpgrade, upgrades))
	} else if n > 1 {
		add(patchTask(fmt.Sprintf("Upgrade %d packages", n), resource, patch.VerbUpgrade, upgrades))
	}

	if opts.Restart {
		add(patchTask("Restart stale services", resource, patch.VerbRestart, struct{}{}))
	}

	if opts.Reboot != nil {
		add(rebootTask(resource, *opts.Reboot))
	}

	return QueueChange(tx, host.ID, draft)
}

// Reboot queues a reboot by the agent. It returns a Conflict error if the host has no agent, or its machine is locked
// or does not allow it.
func Reboot(tx *state.Tx, h *model.HostRow, r patch.Reboot) (*model.Change, error) {
	if err := checkPatchable(tx, h, true); err != nil {
		return nil, err
	}

	return QueueChange(tx, h.ID, plan.Draft{Description: "Reboot", Tasks: []model.Task{rebootTask("boot", r)}})
}

func checkPatchable(tx *state.Tx, h *model.HostRow, reboots bool) error {
	if err := instances.CheckHasAgent(tx, h); err != nil {
		return err
	}

	if err := inventory.Allowed(tx.Untracked(), h.ID).Check(allow.Patch); err != nil {
		return model.Errorf(model.Conflict, "%v", err)
	}

	if i, ok := state.Get[model.InstanceRow](tx, h.ID); ok && reboots {
		return i.Lock.CheckUnlocked("the instance")
	}

	return nil
}

func patchTask(description, resource, verb string, args any) model.Task {
	return model.Task{
		Description: description,
		Status:      model.TaskPending,
		Collection:  patch.Collection,
		Resource:    resource,
		Verb:        verb,
		Args:        model.ToJSON(args),
	}
}

func rebootTask(resource string, r patch.Reboot) model.Task {
	if r.IfNeeded {
		return patchTask("Reboot if needed", resource, patch.VerbReboot, r)
	}

	return patchTask("Reboot", resource, patch.VerbReboot, r)
}
