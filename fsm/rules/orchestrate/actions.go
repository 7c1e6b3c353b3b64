// Package orchestrate has the writes: what a request means, as functions over a transaction. They run once, on the node
// that got the request, and have no effect but the rows that they write.
package orchestrate

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// provisionedContext returns an application of a host that has an agent. Errors: NotFound, Conflict (no instance, or
// its agent has not enrolled).
func provisionedContext(tx *state.Tx, orgID, hostID, appName string) (*model.ContextRow, *model.ApplicationRow, error) {
	ctx, app, err := plan.Installed(tx, orgID, hostID, appName)
	if err != nil {
		return nil, nil, err
	}

	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, nil, err
	}

	return ctx, app, instances.CheckHasAgent(tx, h)
}

// ApplyFile queues the writing of a file (contract section 2.1, live actions). Errors: NotFound, Conflict (the host has
// no instance).
func ApplyFile(tx *state.Tx, orgID, hostID, appName, file string) (*model.Change, error) {
	ctx, app, err := provisionedContext(tx, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	f := app.Document.File(file)
	if f == nil {
		return nil, model.Errorf(model.NotFound, "application %q has no file %q", appName, file)
	}

	return QueueChange(tx, hostID, plan.ApplyResource(tx, ctx, f))
}

// RunServiceAction queues an action on a service: start, stop, restart, reload, update, enable or disable. The last two
// also set the override of the application on the host, so that the next full apply does not undo them. Errors:
// NotFound, Invalid (the action), Conflict (the host has no instance).
func RunServiceAction(tx *state.Tx, orgID, hostID, appName, service, verb string) (*model.Change, error) {
	ctx, app, err := provisionedContext(tx, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	s := app.Document.Service(service)
	if s == nil {
		return nil, model.Errorf(model.NotFound, "application %q has no service %q", appName, service)
	}

	switch verb {
	case "restart":
		return QueueChange(tx, hostID, plan.RestartService(tx, ctx, s))
	case "reload":
		return QueueChange(tx, hostID, plan.ReloadService(tx, ctx, s))
	case "start", "stop":
		c, err := QueueChange(tx, hostID, plan.RunService(tx, ctx, s, verb == "start"))
		if err != nil {
			return nil, err
		}

		return c, agents.CompareApplied(tx, hostID) // afterwards the machine may differ from its description
	case "update":
	case "enable", "disable":
		ctx, _ = state.Edit[model.ContextRow](tx, ctx.ID)
		on := verb == "enable"
		if !plan.ServiceOn(ctx, s).Switched(on) {
			ctx.Services = slices.DeleteFunc(ctx.Services, func(o model.ServiceSwitch) bool { return o.Name == service })
			if !s.Switched(on) {
				ctx.Services = append(ctx.Services, model.ServiceSwitch{Name: service, Enabled: &on})
			}

			ctx.Version++
			if err := state.Put(tx, ctx); err != nil {
				return nil, err
			}
		}
	default:
		return nil, model.Errorf(model.Invalid,
			"action %q on a service: use start, stop, restart, reload, update, enable or disable", verb)
	}

	return QueueChange(tx, hostID, plan.ApplyResource(tx, ctx, s))
}

// RunPackageAction queues the installation or update of a package; verb is install or update, release a version or "".
// Errors: NotFound, Invalid (the verb), Conflict (the host has no instance).
func RunPackageAction(tx *state.Tx, orgID, hostID, appName, name, verb, release string) (*model.Change, error) {
	ctx, app, err := provisionedContext(tx, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	pkg := app.Document.Package(name)
	if pkg == nil {
		return nil, model.Errorf(model.NotFound, "application %q has no package %q", appName, name)
	}

	if verb != "install" && verb != "update" {
		return nil, model.Errorf(model.Invalid, "action %q on a package: use install or update", verb)
	}

	if pkg.Latest() && release != "" {
		return nil, model.Errorf(model.Conflict,
			"application %q keeps package %q at the latest version: state the version there", appName, name)
	}

	if pkg.Absent() {
		return nil, model.Errorf(model.Conflict,
			"application %q states that package %q is absent: change the application instead", appName, name)
	}

	if pkg.Version != "" && release != pkg.Version && (verb == "update" || release != "") {
		return nil, model.Errorf(model.Conflict,
			"application %q states version %s of package %q: change the version there instead", appName, pkg.Version, name)
	}

	return QueueChange(tx, hostID, plan.InstallPackage(tx, ctx, pkg, release, verb == "update"))
}

// RunHandler queues the actions of a handler. The change is nil if the handler has none. Errors: NotFound, Conflict
// (the host has no instance).
func RunHandler(tx *state.Tx, orgID, hostID, appName, handler string) (*model.Change, error) {
	ctx, app, err := provisionedContext(tx, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	h := app.Document.Handler(handler)
	if h == nil {
		return nil, model.Errorf(model.NotFound, "application %q has no handler %q", appName, handler)
	}

	if err := notify.Host(tx, nil, model.NoticeCustom, hostID,
		"handler "+handler+" of application "+appName+" is run"+AskedBy(tx)); err != nil {
		return nil, err
	}

	return QueueChange(tx, hostID, plan.RunHandler(tx, ctx, h))
}

// Rebuild queues the whole expected state of a host (contract section 4.4). The change is nil if the host has no
// applications. Errors: NotFound, Conflict (the host has no instance).
func Rebuild(tx *state.Tx, orgID, hostID string) (*model.Change, error) {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, err
	}

	if err := instances.CheckHasAgent(tx, h); err != nil {
		return nil, err
	}

	return QueueChange(tx, hostID, plan.Rebuild(tx, hostID))
}

// ParseResource parses the id of a resource, as compliance errors have it. Error: Invalid.
func ParseResource(id string) (model.Origin, error) {
	parts := strings.SplitN(id, "/", 4)
	if len(parts) != 4 || parts[0] != "applications" || slices.Contains(parts, "") {
		return model.Origin{}, model.Errorf(model.Invalid,
			"resource is %.200q: write it as applications/APPLICATION/COLLECTION/NAME", id)
	}

	return model.Origin{Application: parts[1], Type: parts[2], Name: parts[3]}, nil
}

// ApplyResources queues the given resources of a host. The change is nil if it has none of them. Error: Conflict (no
// instance).
func ApplyResources(tx *state.Tx, h *model.HostRow, resources []model.Origin) (*model.Change, error) {
	if err := instances.CheckHasAgent(tx, h); err != nil {
		return nil, err
	}

	return QueueChange(tx, h.ID, plan.ApplyResources(tx, h, resources))
}

// FixDrift queues the resources of a host that have compliance errors; with an id, only that one. The change is nil if
// there are none. It leaves out resources with a waiver, and answers open questions. Errors: Invalid (the id), Conflict
// (no instance).
func FixDrift(tx *state.Tx, h *model.HostRow, id string) (*model.Change, error) {
	if _, err := ParseResource(id); id != "" && err != nil {
		return nil, err
	}

	var drifted []model.Origin
	for _, c := range state.List[model.ComplianceRow](tx, model.ComplianceOf(h.ID)) {
		o := model.Origin{Application: cmp.Or(lookup.ApplicationName(tx, c.AppID), c.Application), Type: c.Type, Name: c.Name}
		if (id != "" && id != o.ID()) || agents.HasWaiver(tx, c) {
			continue
		}

		if err := agents.RecordAnswer(tx, c, model.AnswerReapply); err != nil {
			return nil, err
		}

		drifted = append(drifted, o)
	}

	return ApplyResources(tx, h, drifted)
}

// AskedBy returns ", asked by ACTOR" for log lines, or "" without an actor.
func AskedBy(tx *state.Tx) string {
	if tx.Actor() == "" {
		return ""
	}

	return ", asked by " + tx.Actor()
}
