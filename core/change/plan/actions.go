package plan

import (
	"slices"
	"strconv"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ApplyResource plans to apply one resource of an application on a host.
func ApplyResource(r revision.View, installation *model.InstallationRow, res model.Resource) Draft {
	return planTasks(r, installation, "", func(p *planner) { p.reapply(res) })
}

// ApplyResources plans to apply the specified resources of a host again, followed by the handlers that react to them.
// Resources that no application of the host declares are ignored.
func ApplyResources(r revision.View, host *model.HostRow, resources []model.Origin) Draft {
	p := newHostPlanner(r, host)
	p.draft.Kind = model.ChangeAction
	for _, installed := range InstallationsByPosition(r, host.ID) {
		// setInstallation makes the application the current one. It fails if the application was deleted.
		if !p.setInstallation(installed) {
			continue
		}

		for _, res := range inOrder(&p.app.Document) {
			if ref := res.Ref(); slices.Contains(resources, model.Origin{
				Application: p.app.Name,
				Type:        ref.Type,
				Name:        ref.Name,
			}) {
				p.reapply(res)
			}
		}
	}

	p.draft.Description = "Reapply " + strconv.Itoa(len(p.draft.Tasks)) + " resources"
	if len(p.draft.Tasks) == 1 {
		p.draft.Description = "Reapply " + p.draft.Tasks[0].Origin.ID()
	}

	p.addReactions()
	return p.draft
}

// RestartService plans to restart one service of an application on a host.
func RestartService(r revision.View, installation *model.InstallationRow, s *model.Service) Draft {
	return planTasks(r, installation, "", func(p *planner) { p.add(p.serviceAction(s, "restart")) })
}

// ReloadService plans to reload one service of an application on a host.
func ReloadService(r revision.View, installation *model.InstallationRow, s *model.Service) Draft {
	return planTasks(r, installation, "", func(p *planner) { p.add(p.serviceAction(s, "reload")) })
}

// RunService plans to start or stop a service without changing its desired state. The agent expects the new state until
// the service is applied again, so enforcement does not undo it.
func RunService(r revision.View, installation *model.InstallationRow, s *model.Service, running bool) Draft {
	wanted := ServiceOn(installation, s)
	wanted.Running = &running
	what, want := wanted.Apply()
	return planTasks(r, installation, "", func(p *planner) {
		task := p.taskFor(s, VerbApply, what)
		task.Watch = model.ToJSON(want) // tells a retry that a person has chosen this state
		p.want(task, want)
	})
}

// InstallPackage plans to install or update one package of an application on a host. If version is empty, an
// installation accepts any version and an update takes the latest. The version applies only to this task: afterwards
// the agent watches the package as the application declares it.
func InstallPackage(
	r revision.View, installation *model.InstallationRow, pkg *model.Package, version string, update bool,
) Draft {
	description, want := pkg.Apply()

	// Encode the declared state now, before want is modified for this one task.
	declared := model.ToJSON(want)
	if update {
		description = "Update package " + pkg.Name
		if version == "" {
			want["ensure"] = "latest"
		}
	}

	if version != "" {
		want["version"] = version
		description += " to " + version
	}

	return planTasks(r, installation, "", func(p *planner) {
		task := p.taskFor(pkg, VerbApply, description)
		task.Watch = declared
		p.notify(&task, pkg.Ref())
		p.want(task, want)
	})
}

// RunHandler plans to run one handler of an application on a host.
func RunHandler(r revision.View, installation *model.InstallationRow, h *model.Handler) Draft {
	return planTasks(r, installation, "Run handler "+h.Name, func(p *planner) {
		due := triggersOf(h, p.dueTriggers())
		for _, do := range h.Do {
			p.action(h, do, func(task *model.Task) { task.Triggers = causesOf(do, due) })
		}

		if isOnlyInstallHandler(p.app, h) && isInstallationDue(r, installation.HostID, installation.AppID) {
			p.draft.Installs = []string{installation.AppID}
		}
	})
}

// planTasks returns a draft with the tasks that add creates. If description is empty, the draft is named after its
// first task.
func planTasks(r revision.View, installation *model.InstallationRow, description string, add func(p *planner)) Draft {
	p := newPlanner(r, installation)
	if p == nil {
		return Draft{}
	}

	p.draft.Kind = model.ChangeAction
	add(p)
	if description == "" {
		description = p.draft.Tasks[0].Description
	}

	p.addReactions()
	p.draft.Description = description + " of application " + p.app.Name
	return p.draft
}

// plannerOf returns a planner for an application of a view's host, or nil if the host doesn't have it.
func plannerOf(view revision.View, appID string) *planner {
	if installed, ok := state.Find[model.InstallationRow](view, model.InstallationOf(view.HostID(), appID)); ok {
		return newPlanner(view, installed)
	}

	return nil
}

// DeclaredTask returns the task that applies the resource of another task as a view declares it, or an empty task.
func DeclaredTask(view revision.View, task *model.Task) *model.Task {
	p := plannerOf(view, task.AppID)
	if p == nil {
		return &model.Task{}
	}

	res := p.app.Document.Resource(task.Origin.Type, task.Origin.Name)
	if res == nil {
		return &model.Task{}
	}

	return new(p.plan(res))
}
