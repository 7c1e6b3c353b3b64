package plan

import (
	"slices"
	"strconv"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ApplyResource plans to apply one resource of an application on a host.
func ApplyResource(r state.Reader, ctx *model.ContextRow, res model.Resource) Draft {
	return planTasks(r, ctx, "", func(p *planner) { p.reapply(res) })
}

// ApplyResources plans to apply those of the given resources that applications of a host declare.
func ApplyResources(r state.Reader, h *model.HostRow, resources []model.Origin) Draft {
	p := &planner{r: r, host: h, done: map[string]int{}, draft: Draft{Contents: map[int][]byte{}}}
	for _, ctx := range ContextsByPosition(r, h.ID) {
		if !p.setContext(ctx) {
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
func RestartService(r state.Reader, ctx *model.ContextRow, s *model.Service) Draft {
	return planTasks(r, ctx, "", func(p *planner) { p.add(p.serviceAction(s, "restart")) })
}

// ReloadService plans to reload one service of an application on a host.
func ReloadService(r state.Reader, ctx *model.ContextRow, s *model.Service) Draft {
	return planTasks(r, ctx, "", func(p *planner) { p.add(p.serviceAction(s, "reload")) })
}

// RunService plans to start or stop a service without changing its description. The agent expects the new state until
// the service is applied again, so enforcement does not undo it.
func RunService(r state.Reader, ctx *model.ContextRow, s *model.Service, running bool) Draft {
	wanted := ServiceOn(ctx, s)
	wanted.Running = &running
	what, want := wanted.Apply()
	return planTasks(r, ctx, "", func(p *planner) { p.want(p.taskFor(s, VerbApply, what), want) })
}

// InstallPackage plans to install or update one package of an application on a host. release is the version; "" is any
// version, or the latest for an update. Afterwards the agent watches the package as the application describes it: a
// version that was requested once is not an expectation.
func InstallPackage(r state.Reader, ctx *model.ContextRow, pkg *model.Package, release string, update bool) Draft {
	what, want := pkg.Apply()
	described := model.ToJSON(want)
	if update {
		what = "Update package " + pkg.Name
		if release == "" {
			want["ensure"] = "latest"
		}
	}

	if release != "" {
		want["version"] = release
		what += " to " + release
	}

	return planTasks(r, ctx, "", func(p *planner) {
		t := p.taskFor(pkg, VerbApply, what)
		t.Watch = described
		p.notify(&t, pkg.Ref())
		p.want(t, want)
	})
}

// RunHandler plans to run one handler of an application on a host.
func RunHandler(r state.Reader, ctx *model.ContextRow, h *model.Handler) Draft {
	return planTasks(r, ctx, "Run handler "+h.Name, func(p *planner) { p.handler(h) })
}

// planTasks returns a draft with the tasks that add creates. The default description is that of the first task.
func planTasks(r state.Reader, ctx *model.ContextRow, description string, add func(p *planner)) Draft {
	p := newPlanner(r, ctx)
	if p == nil {
		return Draft{}
	}

	add(p)
	if description == "" {
		description = p.draft.Tasks[0].Description
	}

	p.addReactions()
	p.draft.Description = description + " of application " + p.app.Name
	return p.draft
}

// Retry plans the unsuccessful tasks of a change again; skipInterrupted leaves out the interrupted one. Files are
// rendered again. A service is restarted if its files were written before the change failed. A resource that is
// declared again is not released, and one that is no longer declared is not applied.
func Retry(r state.Reader, h *model.HostRow, old *model.Change, skipInterrupted bool) Draft {
	d := Draft{
		Description: old.Description + " (retry of change " + strconv.Itoa(old.OrderNum) + ")",
		Contents:    map[int][]byte{},
		Retries:     old.ID,
	}

	now := map[int]int{} // new orderNum by old
	renderers := map[string]*Renderer{}
	_, declared := declarations(r, h.ID, "")
	obsolete := listObsolete(old, declared)
	kept := keptByFailed(r, h.ID, "")
	for i := range old.Tasks {
		t := old.Tasks[i]
		if t.Collection == collectionApplications {
			err := expansionError(r, h.ID, t.AppID)
			if err == nil { // the write that corrected it has planned the application
				continue
			}

			t.Fail = err.Error()
		}

		if obsolete[keyOfTask(&t)] || (len(obsolete) > 0 && t.Dropped) { // the edit that replaced its successor releases it
			continue
		}

		if t.Status == model.TaskOK || (skipInterrupted && t.Interrupted) {
			continue
		}

		key := sharedKey(t.Collection, t.Resource)
		if _, ok := declared[key]; (ok || kept[key]) && t.Verb == VerbRelease {
			continue
		}

		again := resetTask(t, len(d.Tasks))
		now[i] = again.OrderNum
		content, secrets, hasContent := replan(r, h, &again, renderers)
		d.Secrets = model.AddOwners(d.Secrets, secrets)
		written := false
		again.Restart = nil
		for _, from := range t.Restart {
			if n, ok := now[from]; ok {
				again.Restart = append(again.Restart, n)
			} else if from < len(old.Tasks) {
				written = written || old.Tasks[from].Changed
			}
		}

		d.Tasks = append(d.Tasks, again)
		if hasContent {
			d.Contents[again.OrderNum] = content
		}

		if written && t.Verb != VerbRelease { // the agent knows whether a released service keeps running
			d.Tasks = append(d.Tasks, restartOf(again, len(d.Tasks)))
		}
	}

	return d
}

// listObsolete returns the resources that a change has failed to apply, and that a later edit has dropped.
func listObsolete(old *model.Change, declared map[resourceKey]int) map[resourceKey]bool {
	obsolete := map[resourceKey]bool{}
	for i := range old.Tasks {
		t := &old.Tasks[i]
		if _, ok := declared[sharedKey(t.Collection, t.Resource)]; !ok && t.Verb == VerbApply &&
			t.Monitor != nil && t.Status != model.TaskOK {
			obsolete[keyOfTask(t)] = true
		} else if t.Verb == VerbRelease { // an _uninstall handler has written it
			delete(obsolete, keyOfTask(t))
		}
	}

	return obsolete
}

// resetTask returns a task as if it had never run.
func resetTask(t model.Task, num int) model.Task {
	t.OrderNum = num
	t.Status = model.TaskPending
	t.Error = ""
	t.Output = ""
	t.Interrupted = false
	t.Changed = false
	t.Reported = false
	t.Undone = false
	return t
}

// restartOf returns the restart of the service that t applies. Without a stated state, a stopped service stays stopped.
func restartOf(t model.Task, num int) model.Task {
	action := "restart"
	if string(t.Want) == "{}" {
		action = ifRunning + action
	}

	return model.Task{
		OrderNum:    num,
		Description: "Restart service " + t.Origin.Name,
		Status:      model.TaskPending,
		Collection:  t.Collection,
		Resource:    t.Resource,
		Verb:        verbAct,
		Action:      action,
		Origin:      t.Origin,
		Risky:       t.Risky,
	}
}

// replan updates a task to what its application declares now: the content of a file, and the error if planning failed.
// A task whose resource is no longer declared stays as it was. renderers keeps one for each context, so that its
// settings are resolved once.
func replan(
	r state.Reader, h *model.HostRow, t *model.Task, renderers map[string]*Renderer,
) ([]byte, []model.Owner, bool) {
	if t.Verb != VerbApply || t.Monitor == nil || !*t.Monitor {
		return nil, nil, false
	}

	ctx, app, err := Installed(r, h.OrgID, h.ID, t.Origin.Application)
	if err != nil {
		return nil, nil, false
	}

	res := app.Document.Resource(t.Origin.Type, t.Origin.Name)
	if res != nil { // its check may have been corrected
		t.Risky = inheritRisky(RiskyOf(&app.Document, res), t.Risky)
	}

	switch res.(type) {
	case *model.File, *model.UserResource, *model.Repository, *model.Entry:
	default: // does not depend on the host
		return nil, nil, false
	}

	p := newPlanner(r, ctx)
	p.data = renderers[ctx.ID]
	p.apply(res)
	renderers[ctx.ID] = p.data
	if res.Ref().Key != t.Resource {
		return nil, nil, false
	}

	is := p.draft.Tasks[0]
	t.Want = is.Want
	t.Content = is.Content
	t.Inputs = is.Inputs
	t.Fail = is.Fail
	t.Secret = is.Secret
	content, ok := p.draft.Contents[0]
	return content, p.draft.Secrets, ok
}
