// Package orchestrate implements the requests that change an organization's desired state, as functions over a
// transaction. They run on the node that received the request, may be repeated after a conflict, and have no effect
// other than the rows that they write.
//
// A request only validates and stores rows. Package delivery then records them as a revision and
// plans the changes for hosts.
//
// An installation is an application installed on a host. A change is a list of tasks queued for a host's agent, and a
// draft is a change that has been planned but not stored. See DESIGN.md.
package orchestrate

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// provisionedInstallation looks up an application in a host's view, and checks that the host has an agent to send
// changes to. It can fail with a NotFound error, or a Conflict error if the host has no machine, or its agent has not
// enrolled.
func provisionedInstallation(
	tx *state.Tx, orgID, hostID, appName string,
) (*model.InstallationRow, *model.ApplicationRow, error) {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, nil, err
	}

	view, err := delivery.CurrentView(tx, hostID)
	if err != nil {
		return nil, nil, err
	}

	installation, app, err := plan.Installed(view, orgID, hostID, appName)
	if err != nil {
		return nil, nil, err
	}

	return installation, app, instances.CheckHasAgent(tx, h)
}

// ApplyFile queues a change that writes one file of an application to a host (contract section 2.1, live actions). It
// can fail with a NotFound error, or a Conflict error if the host has no agent.
func ApplyFile(tx *state.Tx, orgID, hostID, appName, file string) (*model.Change, error) {
	installation, app, err := provisionedInstallation(tx, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	f := app.Document.File(file)
	if f == nil {
		return nil, model.Errorf(model.NotFound, "application %q has no file %q", appName, file)
	}

	return delivery.QueueChange(tx, hostID, plan.ApplyResource(revision.ViewOf(tx, hostID), installation, f))
}

// RunServiceAction queues a change that runs an action on one service of an application on a host. The verb is start,
// stop, restart, reload, update, enable or disable. Enable and disable are also stored as an override for this host, so
// that the next full apply does not undo them. It can fail with a NotFound error, an Invalid error for an unknown verb,
// or a Conflict error if the host has no agent.
func RunServiceAction(tx *state.Tx, orgID, hostID, appName, service, verb string) (*model.Change, error) {
	installed, app, err := provisionedInstallation(tx, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	svc := app.Document.Service(service)
	if svc == nil {
		return nil, model.Errorf(model.NotFound, "application %q has no service %q", appName, service)
	}

	switch verb {
	case "restart":
		return delivery.QueueChange(tx, hostID, plan.RestartService(revision.ViewOf(tx, hostID), installed, svc))
	case "reload":
		return delivery.QueueChange(tx, hostID, plan.ReloadService(revision.ViewOf(tx, hostID), installed, svc))
	case "start", "stop":
		draft := plan.RunService(revision.ViewOf(tx, hostID), installed, svc, verb == "start")
		change, err := delivery.QueueChange(tx, hostID, draft)
		if err != nil {
			return nil, err
		}

		// Starting or stopping is not stored, so the machine may now differ from its desired state.
		return change, agents.CompareApplied(tx, hostID)
	case "update":
		return delivery.QueueChange(tx, hostID, plan.ApplyResource(revision.ViewOf(tx, hostID), installed, svc))
	case "enable", "disable":
		// A new override is a revision, which brings its own change.
		if !plan.ServiceOn(installed, svc).Switched(verb == "enable") {
			return nil, overrideService(tx, installed.ID, svc, verb == "enable")
		}

		return delivery.QueueChange(tx, hostID, plan.ApplyResource(revision.ViewOf(tx, hostID), installed, svc))
	}

	return nil, model.Errorf(model.Invalid,
		"action %q on a service: use start, stop, restart, reload, update, enable or disable", verb)
}

// overrideService makes an installation enable or disable a service. The override is dropped if the application itself
// already declares that state.
func overrideService(tx *state.Tx, installationID string, s *model.Service, enabled bool) error {
	installation, ok := state.Edit[model.InstallationRow](tx, installationID)
	if !ok {
		return model.Errorf(model.Conflict, "an open rollout uninstalls this application: cancel that rollout first")
	}

	installation.Services = slices.DeleteFunc(installation.Services, func(o model.ServiceSwitch) bool {
		return o.Name == s.Name
	})
	if !s.Switched(enabled) {
		installation.Services = append(installation.Services, model.ServiceSwitch{Name: s.Name, Enabled: &enabled})
	}

	installation.Version++
	return state.Put(tx, installation)
}

// RunPackageAction queues a change that installs or updates one package of an application on a host. The verb is
// install or update, and version is optional. An action that contradicts what the application declares for the package
// is refused. It can fail with a NotFound error, an Invalid error for an unknown verb, or a Conflict error for such a
// contradiction or if the host has no agent.
func RunPackageAction(tx *state.Tx, orgID, hostID, appName, name, verb, version string) (*model.Change, error) {
	installed, app, err := provisionedInstallation(tx, orgID, hostID, appName)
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

	if pkg.Latest() && version != "" {
		return nil, model.Errorf(model.Conflict,
			"application %q keeps package %q at the latest version: specify the version there", appName, name)
	}

	if pkg.Absent() {
		return nil, model.Errorf(model.Conflict,
			"application %q declares that package %q is absent: change the application instead", appName, name)
	}

	// The application pins a version. Only that version may be requested, and an update must name it, because an update
	// without a version would install the latest one.
	if pkg.Version != "" && version != pkg.Version && (verb == "update" || version != "") {
		return nil, model.Errorf(model.Conflict,
			"application %q declares version %s of package %q: change the version there instead", appName, pkg.Version, name)
	}

	view := revision.ViewOf(tx, hostID)
	return delivery.QueueChange(tx, hostID, plan.InstallPackage(view, installed, pkg, version, verb == "update"))
}

// RunHandler queues the actions of a handler. The change is nil if the handler has none. It can fail with a NotFound
// error, or a Conflict error if the host has no machine.
func RunHandler(tx *state.Tx, orgID, hostID, appName, handler string) (*model.Change, error) {
	installation, app, err := provisionedInstallation(tx, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	h := app.Document.Handler(handler)
	if h == nil {
		return nil, model.Errorf(model.NotFound, "application %q has no handler %q", appName, handler)
	}

	if err := notify.Host(tx, nil, model.NoticeCustom, hostID,
		"handler "+handler+" of application "+appName+" is run"+notify.AskedBy(tx)); err != nil {
		return nil, err
	}

	return delivery.QueueChange(tx, hostID, plan.RunHandler(revision.ViewOf(tx, hostID), installation, h))
}

// QueueTeardown queues a change that uninstalls all applications from a host's machine, without editing the desired
// state. The change is nil if there is nothing to uninstall.
func QueueTeardown(tx *state.Tx, hostID string) (*model.Change, error) {
	view, err := delivery.CurrentView(tx, hostID)
	if err != nil {
		return nil, err
	}

	return delivery.QueueAs(tx, hostID, plan.Teardown(view), &model.Change{Teardown: true})
}

// Reapply queues a change that applies a host's entire desired state (contract section 4.4). The change is nil if the
// host has no applications. It can fail with a NotFound error, or a Conflict error if the host has no agent.
func Reapply(tx *state.Tx, orgID, hostID string) (*model.Change, error) {
	return ReapplyWith(tx, orgID, hostID, plan.KeepStrays)
}

// ReapplyWith is like Reapply, but can also release the resources that are newer than a restored backup.
func ReapplyWith(tx *state.Tx, orgID, hostID string, strays plan.StrayPolicy) (*model.Change, error) {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, err
	}

	if err := instances.CheckHasAgent(tx, h); err != nil {
		return nil, err
	}

	view, err := delivery.CurrentView(tx, hostID)
	if err != nil {
		return nil, err
	}

	return delivery.QueueChange(tx, hostID, plan.Reapply(view, hostID, strays))
}

// ParseResource parses a resource id of the form applications/APPLICATION/TYPE/NAME. It can fail with an Invalid error.
func ParseResource(id string) (model.Origin, error) {
	parts := strings.SplitN(id, "/", 4)
	if len(parts) != 4 || parts[0] != "applications" || slices.Contains(parts, "") {
		return model.Origin{}, model.Errorf(model.Invalid,
			"resource is %.200q: write it as applications/APPLICATION/TYPE/NAME", id)
	}

	return model.Origin{Application: parts[1], Type: parts[2], Name: parts[3]}, nil
}

// ApplyResources queues a change that applies the given resources to a host. The change is nil if the host has none of
// them. It returns a Conflict error if the host has no agent.
func ApplyResources(tx *state.Tx, h *model.HostRow, resources []model.Origin) (*model.Change, error) {
	if err := instances.CheckHasAgent(tx, h); err != nil {
		return nil, err
	}

	view, err := delivery.CurrentView(tx, h.ID)
	if err != nil {
		return nil, err
	}

	return delivery.QueueChange(tx, h.ID, plan.ApplyResources(view, h, resources))
}

// FixDrift queues a change that reapplies a host's drifted resources, or only the one with the given id. It skips
// resources whose drift is waived. The change is nil if there is nothing to fix. It returns an Invalid error if the id
// is invalid, and a Conflict error if the host has no agent.
func FixDrift(tx *state.Tx, h *model.HostRow, id string) (*model.Change, error) {
	if _, err := ParseResource(id); id != "" && err != nil {
		return nil, err
	}

	var drifted []model.Origin
	for _, c := range state.List[model.DriftRow](tx, model.DriftOf(h.ID)) {
		o := model.Origin{
			Application: cmp.Or(lookup.ApplicationName(revision.ViewOf(tx, h.ID), c.AppID), c.Application),
			Type:        c.Type,
			Name:        c.Name,
		}

		if (id != "" && id != o.ID()) || agents.HasWaiver(tx, c) {
			continue
		}

		drifted = append(drifted, o)
	}

	return ApplyResources(tx, h, drifted)
}
