package agents

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

func isPatchTask(t model.Task) bool { return patch.IsVerb(t.Verb) }

// PatchResult returns the package upgrades that tasks have made, sorted by name, and the outcome of their reboot.
func PatchResult(tasks []model.Task) (packages []model.PackageChange, reboot model.RebootOutcome) {
	versions := map[string]patch.Upgrade{}
	for i := range tasks {
		switch t := &tasks[i]; t.Verb {
		case patch.VerbReboot:
			reboot = cmp.Or(rebootOutcome(t), reboot)
		case patch.VerbUpgrade:
			addUpgrades(versions, t)
			if t.Remarks.RebootPending {
				reboot = model.RebootPending
			} else if t.Status() == model.TaskOK {
				reboot = model.RebootNotNeeded
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(versions)) {
		packages = append(packages, model.PackageChange(versions[name]))
	}

	return packages, reboot
}

// OpenUpdates describes the held updates that the last patch among tasks has not installed.
func OpenUpdates(tasks []model.Task) []string {
	for _, t := range slices.Backward(tasks) {
		if t.Verb == patch.VerbVerify {
			args, _ := patch.ParseVerify(t.Args) // the server has written them
			return args.Open
		}
	}

	return nil
}

// UnfixedReason returns why a host may still have the vulnerability that the last patch among tasks was for, or "".
func UnfixedReason(tasks []model.Task) string {
	for _, t := range slices.Backward(tasks) {
		if t.Verb != patch.VerbVerify {
			continue
		}

		args, _ := patch.ParseVerify(t.Args) // the server has written them
		if args.Fix == nil {
			return ""
		}

		if args.Fix.Obstacle != "" || t.Remarks.Unfixed {
			_, found, _ := strings.Cut(t.Output, "\n") // the first line is about the services
			found = strings.TrimPrefix(found, patch.NotFixed)
			reason := cmp.Or(args.Fix.Obstacle, strings.Join(strings.Fields(found), " "))
			return fmt.Sprintf("%s%.200s", patch.NotFixed, reason)
		}

		break
	}

	return ""
}

// HasUncheckedServices reports whether the agent could not check the services after a patch or reboot among tasks.
func HasUncheckedServices(tasks []model.Task) bool {
	return slices.ContainsFunc(tasks, func(t model.Task) bool {
		return t.Verb == patch.VerbVerify && t.Remarks.ServicesUnchecked
	})
}

// addUpgrades adds the upgrades that a task made to versions, by package name. A long output omits upgrades that went
// as planned, so the plan of a successful task fills the gaps.
func addUpgrades(versions map[string]patch.Upgrade, t *model.Task) {
	var planned []patch.Upgrade
	if t.Status() == model.TaskOK {
		planned, _ = patch.ParseUpgrades(t.Args) // the agent has accepted them
	}

	for _, u := range append(planned, patch.ParseOutput(t.Output)...) {
		versions[u.Name] = u
	}
}

// rebootOutcome returns the outcome of a reboot task, or "" if the task has not ended or was skipped.
func rebootOutcome(t *model.Task) model.RebootOutcome {
	switch {
	case t.Status() == model.TaskOK && t.Remarks.RebootPending:
		return model.RebootPending
	case t.Status() == model.TaskOK && t.Changed:
		return model.RebootDone
	case t.Status() == model.TaskOK:
		return model.RebootNotNeeded
	case t.Status() == model.TaskError && (t.Reported || t.HasExpired()):
		return model.RebootFailed
	}

	return ""
}
