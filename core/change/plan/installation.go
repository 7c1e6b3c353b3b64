package plan

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// unfinishedInstallations returns the IDs of the applications whose installation on a host has not succeeded yet.
func unfinishedInstallations(r state.Reader, hostID string) []string {
	// Every result writes this row. The ones that matter here also write the host's failed changes, which are tracked.
	if applied, ok := state.Get[model.AppliedRow](revision.Untracked(r), hostID); ok {
		return applied.Unfinished
	}

	return nil
}

// isInstallationDue reports whether an installation has not succeeded, and no open change is going to finish it.
func isInstallationDue(r state.Reader, hostID, appID string) bool {
	installs := func(change *model.Change) bool { return slices.Contains(change.Installs, appID) }
	return slices.Contains(unfinishedInstallations(r, hostID), appID) &&
		!slices.ContainsFunc(state.List[model.Change](revision.Untracked(r), model.OpenChangesOf(hostID)), installs)
}

func isOnlyInstallHandler(app *model.ApplicationRow, handler *model.Handler) bool {
	isOther := func(h model.Handler) bool { return h.Triggers("_install") && h.Name != handler.Name }
	return handler.Triggers("_install") && !slices.ContainsFunc(app.Document.Handlers, isOther)
}

// finishInstallation adds the _install handlers of the current application, except for the actions that an earlier
// attempt has run.
func (p *planner) finishInstallation() {
	p.draft.Installs = append(p.draft.Installs, p.app.ID)
	first := len(p.draft.Tasks)
	p.handlers("_install")
	done := p.installationActionsDone()
	for num := len(p.draft.Tasks) - 1; num >= first; num-- {
		if done[doneKey(&p.draft.Tasks[num])] {
			p.removeTask(num)
		}
	}
}

// installationActionsDone returns the doneKey of each action that has succeeded in an unresolved attempt to install the
// current application.
func (p *planner) installationActionsDone() map[string]bool {
	done := map[string]bool{}
	for _, change := range UnresolvedChanges(p.r, p.host.ID) {
		// A retry has only the tasks that were left, so follow it back to the first attempt.
		for change != nil && slices.Contains(change.Installs, p.app.ID) {
			for _, task := range lookup.WithTasks(p.r, change).Tasks {
				if task.AppID == p.app.ID && task.Verb == verbAct && task.Status == model.TaskOK && !task.IfNotified {
					done[doneKey(&task)] = true
				}
			}

			change, _ = state.Get[model.Change](p.r, change.Retries)
		}
	}

	return done
}

// withDueInstallations makes each part finish the installation of its application, if that is due.
func (t *Transition) withDueInstallations(parts []part) []part {
	for i := range parts {
		own := &parts[i]
		in, _ := t.To.find(own.appID)
		_, wasSent := t.From.find(own.appID)
		if !wasSent || in.hasFailed() || !isInstallationDue(t.View, t.Host.ID, own.appID) {
			continue
		}

		// If the installation was canceled or deleted, no failure lists the resources that its handlers need.
		p := newPlanner(t.View, t.installed(own.appID))
		if !p.reachedMachine() && len(p.failedTasks()) == 0 {
			retries := own.Retries
			own.Draft = Install(t.View, p.ctx)
			own.Retries = retries
			continue
		}

		p.finishInstallation()
		planned := doneKeys(own.Tasks)
		own.append(p.draft, func(task *model.Task) bool { return !planned[doneKey(task)] })
	}

	return parts
}
