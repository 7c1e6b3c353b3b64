package orchestrate

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/allow"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// Patching holds the options for installing package updates on a host.
type Patching struct {
	Planned  time.Time     // install the updates that the host had reported at this time
	Security bool          // install only security updates
	Restart  bool          // restart stale services afterwards
	Except   string        // comma-separated patterns of the services not to restart
	Reboot   *patch.Reboot // nil means no reboot
	Scope    *PatchScope   // nil means all packages
}

// PatchScope limits a patch to the packages that a vulnerability is in.
type PatchScope struct {
	Name        string   // of the vulnerability
	Upgrade     []string // the packages whose updates are installed
	Packages    []string // the packages whose old code causes a restart or reboot; includes Upgrade
	Services    []string // that are known to run such code
	RunsOldCode bool     // a service or the kernel does so even without an upgrade
	IsKernel    bool     // the running kernel is affected
	Obstacle    string   // why the host stays affected or unknown in spite of the patch, or ""
}

// limit returns the options and the updates that remain within the scope.
func (s *PatchScope) limit(opts Patching, updates patch.Updates) (Patching, patch.Updates) {
	// Partly installed packages stay in the list, but are only completed.
	updates.Packages = slices.Clone(updates.Packages)
	hasUpgrade := false
	for i, update := range updates.Packages {
		if update.IsIn(s.Upgrade) {
			hasUpgrade = hasUpgrade || (update.IsNewer() && update.Held == "")
		} else {
			updates.Packages[i].Offered = update.Installed
			updates.Packages[i].Successor = ""
		}
	}

	updates.Restart = slices.DeleteFunc(slices.Clone(updates.Restart), func(unit string) bool {
		return !slices.Contains(s.Services, unit)
	})

	switch {
	case !hasUpgrade && !s.RunsOldCode: // neither a restart nor a reboot would help
		opts.Restart = false
		opts.Reboot = nil
	case opts.Reboot != nil && opts.Reboot.IfNeeded:
		opts.Reboot = &patch.Reboot{IfNeeded: true, Seconds: opts.Reboot.Seconds, Packages: s.Packages}
	}

	return opts, updates
}

// updatesResource is the resource of all tasks that patch, so that a later successful patch resolves a failure.
const updatesResource = "updates"

// maxOpenUpdates is how many held updates a change names.
const maxOpenUpdates = 10

// Patch queues one change that upgrades a host's packages, optionally restarts stale services and reboots, and then
// checks that the host still works. It completes partly installed packages, and names the held ones that it skips.
//
// It returns nil if there is nothing to do. It returns a Conflict error if the host has no agent, its updates are
// unknown, its machine does not allow patching, or a reboot is requested while it is locked.
func Patch(tx *state.Tx, host *model.HostRow, opts Patching) (*model.Change, error) {
	// Use the list from when the patch was requested, not a newer one. The read is untracked, so that a new inventory
	// report does not conflict with this transaction.
	updates := inventory.UpdatesAt(tx.Untracked(), host.ID, opts.Planned)

	// A host that an earlier patch has broken has nothing left to install. Skipping it would let the rollout continue,
	// and break the next host in the same way.
	isSuspect := len(updates.Broken) > 0 || hasFailedPatch(tx.Untracked(), host.ID)
	if opts.Scope != nil {
		if len(opts.Scope.Packages) == 0 && !isSuspect {
			return nil, nil
		}

		opts, updates = opts.Scope.limit(opts, updates)
	}

	if err := checkPatchable(tx, host, opts.Reboot != nil); err != nil {
		return nil, err
	}

	if updates.Error != "" {
		return nil, model.Errorf(model.Conflict, "its updates are unknown: %s; correct that, and patch again", updates.Error)
	}

	if opts.Security && updates.Unclassified != "" {
		return nil, model.Errorf(model.Conflict,
			"it cannot tell which of its updates are for security, because %s: install all updates instead",
			updates.Unclassified)
	}

	upgrades, held := selectUpdates(updates.Packages, opts.Security)
	tasks := opts.tasks(upgrades, updates.Restart)
	if len(tasks) > 0 || len(held) > 0 || isSuspect {
		tasks = append(tasks, verifyTask(held, opts.Scope))
	}

	description := "Install updates"
	if opts.Security {
		description = "Install security updates"
	} else if opts.Scope != nil {
		description = "Fix " + opts.Scope.Name
	}

	return queuePatchTasks(tx, host, description, tasks)
}

// selectUpdates returns the upgrades that a patch installs, and the requested updates that it can't install. Partly
// installed packages are always included, because the package manager would stumble over them anyway.
func selectUpdates(all []patch.Update, onlySecurity bool) (upgrades []patch.Upgrade, held []patch.Update) {
	for _, update := range all {
		isRequested := update.IsNewer() && (update.Security || !onlySecurity)
		if isRequested && update.Held != "" {
			held = append(held, update)
		}

		switch version := update.Installed; {
		case isRequested && update.Held == "":
			upgrades = append(upgrades, update.Upgrade())
		case update.Unfinished:
			upgrades = append(upgrades, patch.Upgrade{Name: update.Name, Before: version, After: version, Note: patch.Repair})
		}
	}

	return upgrades, held
}

// tasks returns the tasks that change the machine. stale has the services that are known to need a restart.
func (p Patching) tasks(upgrades []patch.Upgrade, stale []string) (tasks []model.Task) {
	if n := len(upgrades); n == 1 {
		tasks = append(tasks, patchTask("Upgrade 1 package", updatesResource, patch.VerbUpgrade, upgrades))
	} else if n > 1 {
		tasks = append(tasks, patchTask(fmt.Sprintf("Upgrade %d packages", n), updatesResource, patch.VerbUpgrade, upgrades))
	}

	if p.Restart {
		args := patch.Restart{Except: p.Except}
		if p.Scope != nil {
			args.Packages = p.Scope.Packages
		}

		args.Known = slices.DeleteFunc(slices.Clone(stale), args.Excludes)
		tasks = append(tasks, patchTask("Restart stale services", updatesResource, patch.VerbRestart, args))
	}

	if p.Reboot != nil {
		tasks = append(tasks, rebootTask(updatesResource, *p.Reboot))
	}

	return tasks
}

// hasFailedPatch reports whether a patch, or the check after a reboot, has failed on a host and not succeeded since.
func hasFailedPatch(r state.Reader, hostID string) bool {
	_, failed := plan.HostFailures(r, hostID)[plan.Subject{Type: patch.ResourceType, Resource: updatesResource}]
	return failed
}

// verifyTask returns the task that checks the host after a patch or a reboot. It names the held updates, starting with
// the security updates. It fails if a security update is kept back, because nobody has decided to go without that one.
// scope may be nil.
func verifyTask(held []patch.Update, scope *PatchScope) model.Task {
	var security, others, blocked []string
	for _, update := range held {
		if update.Security && update.Held == patch.KeptBack && len(blocked) < maxOpenUpdates {
			blocked = append(blocked, update.Name)
		}

		if update.Security {
			security = append(security, fmt.Sprintf("%s (security, %s)", update.Upgrade(), update.Held))
		} else {
			others = append(others, fmt.Sprintf("%s (%s)", update.Upgrade(), update.Held))
		}
	}

	open := slices.Concat(security, others)
	if more := len(open) - maxOpenUpdates; more > 0 {
		open = append(open[:maxOpenUpdates], fmt.Sprintf("%d more", more))
	}

	args := patch.Verify{Open: open, Blocked: blocked}
	if scope != nil {
		args.Fix = &patch.Fix{Obstacle: scope.Obstacle, Packages: scope.Packages, IsKernel: scope.IsKernel}
	}

	return patchTask("Check services", updatesResource, patch.VerbVerify, args)
}

func queuePatchTasks(tx *state.Tx, host *model.HostRow, description string, tasks []model.Task) (*model.Change, error) {
	for i := range tasks {
		tasks[i].OrderNum = i
	}

	return delivery.QueueChange(tx, host.ID, plan.Draft{Kind: model.ChangeAction, Description: description, Tasks: tasks})
}

// Reboot queues a reboot by the agent, and a check that the host works afterward. It returns a Conflict error if the
// host has no agent, or its machine is locked or does not allow it.
func Reboot(tx *state.Tx, h *model.HostRow, r patch.Reboot) (*model.Change, error) {
	if err := checkPatchable(tx, h, true); err != nil {
		return nil, err
	}

	return queuePatchTasks(tx, h, "Reboot", []model.Task{rebootTask("boot", r), verifyTask(nil, nil)})
}

func checkPatchable(tx *state.Tx, h *model.HostRow, reboots bool) error {
	if err := instances.CheckHasAgent(tx, h); err != nil {
		return err
	}

	if err := inventory.Allowed(tx.Untracked(), h.ID).Check(allow.Patch); err != nil {
		return model.Errorf(model.Conflict, "%v", err)
	}

	if i, ok := state.Get[model.MachineRow](tx, h.ID); ok && reboots {
		return i.Lock.CheckUnlocked("the instance")
	}

	return nil
}

func patchTask(description, resource, verb string, args any) model.Task {
	return model.Task{
		Description: description,
		Type:        patch.ResourceType,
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
