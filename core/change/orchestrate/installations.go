package orchestrate

import (
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// InstallApplication adds an application to a host, with its settings (contract section 4.2). If a role assigns the
// application, or has done so before, the existing installation is updated instead. It can fail with an Invalid error,
// a NotFound error if the host does not exist, or a Conflict error if it is installed already or the host is agentless.
func InstallApplication(
	tx *state.Tx, orgID, hostID string, doc model.ApplicationContext,
) (*model.InstallationRow, error) {
	host, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, err
	}

	if doc.Application == "" {
		return nil, model.Errorf(model.Invalid, "application is missing: name the application to install")
	}

	app, err := lookup.ByName[model.ApplicationRow](tx, orgID, doc.Application)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "application %q does not exist: create it first", doc.Application)
	}

	if instances.IsAgentless(tx, host) {
		return nil, model.Errorf(model.Conflict, "application %q cannot be installed on host %q: %s",
			app.Name, host.Name, model.NoAgent)
	}

	if err := CheckContext(app, doc); err != nil {
		return nil, err
	}

	installed, exists := state.Edit[model.InstallationRow](tx, model.InstallationID(hostID, app.ID))
	switch {
	case !exists:
		installed = delivery.NewInstallation(tx, orgID, hostID, app.ID)
	case !installed.ByRole:
		return nil, model.Errorf(model.Conflict, "application %q is installed on host %q already", app.Name, host.Name)
	default:
		installed.Version++
	}

	if installed.Dormant {
		installed.Position = delivery.NextPosition(tx, hostID)
	}

	// With ByRole, the request only prepares the installation that a role assigns, perhaps in the host's next turn.
	installed.ByRole = doc.ByRole
	installed.Dormant = doc.ByRole && !slices.Contains(lookup.Membership(tx, hostID).AppIDs, app.ID)
	if len(doc.Enabled)+len(doc.Services) > 0 {
		installed.Enabled = doc.Enabled
		installed.Services = doc.Services
	}

	if err := state.Put(tx, installed); err != nil {
		return nil, err
	}

	if !exists {
		return installed, createSettings(tx, lookup.OwnerOf(installed), doc.Settings)
	}

	return installed, BulkSettings(tx, lookup.OwnerOf(installed), doc.Settings, true, delivery.Trigger{Handlers: true})
}

// CheckContext validates the document that installs an application on a host, which can override whether services are
// enabled: each service must exist in the application and appear only once, and enabled must be a boolean, a string or
// null. It can fail with an Invalid error.
func CheckContext(app *model.ApplicationRow, doc model.ApplicationContext) error {
	for i, override := range doc.Services {
		if !app.Document.MayHaveService(override.Name) {
			return model.Errorf(model.Invalid, "services names %q, which application %q does not have: correct the name",
				override.Name, app.Name)
		}

		for _, other := range doc.Services[:i] {
			if other.Name == override.Name {
				return model.Errorf(model.Invalid, "service %q is given twice: keep one", override.Name)
			}
		}
	}

	if len(doc.Enabled) == 0 {
		return nil
	}

	// The field is stored as raw JSON, so decode it to learn its type.
	var enabled any
	if err := json.Unmarshal(doc.Enabled, &enabled); err == nil {
		switch enabled.(type) {
		case nil, bool, string:
			return nil
		}
	}

	return model.Errorf(model.Invalid, "enabled must be true, false or a string")
}

// UpdateContext applies a JSON patch to the overrides of an application on a host, which enable or disable its
// services. The installation's row holds those overrides. If trigger.Force is set, the host also receives the whole
// application again, with its current facts. It can fail with a NotFound or Invalid error.
func UpdateContext(
	tx *state.Tx, orgID, hostID, appName string, patch []byte, trigger delivery.Trigger,
) (*model.InstallationRow, error) {
	old, app, err := lookup.InstallationByName(tx, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	// The patch is merged into only the fields that it may set. The application is included to detect an attempt to
	// change it.
	type changeable struct {
		Application string                `json:"application"`
		Enabled     json.RawMessage       `json:"enabled,omitempty"`
		Services    []model.ServiceSwitch `json:"services"`
	}

	doc, err := model.Merge(changeable{app.Name, old.Enabled, old.Services}, patch)
	if err != nil {
		return nil, err
	}

	if doc.Application != app.Name {
		return nil, model.Errorf(model.Invalid, "the application of a context cannot change: uninstall %q and install %q",
			app.Name, doc.Application)
	}

	if err := CheckContext(app, model.ApplicationContext{Enabled: doc.Enabled, Services: doc.Services}); err != nil {
		return nil, err
	}

	if trigger.Force {
		if err := delivery.ApplyWithNewFacts(tx, old); err != nil {
			return nil, err
		}
	}

	// InstallationByName has found the row.
	updated, _ := state.Edit[model.InstallationRow](tx, old.ID)
	updated.Enabled = doc.Enabled
	updated.Services = doc.Services
	updated.Version++
	return updated, state.Put(tx, updated)
}

// UninstallApplication removes an application from a host, with its settings. The removal from the machine starts with
// the _uninstall handlers. It can fail with a NotFound error, or a Conflict error if a role assigns the application to
// the host.
func UninstallApplication(tx *state.Tx, orgID, hostID, appName string, t delivery.Trigger) error {
	installed, _, err := lookup.InstallationByName(tx, orgID, hostID, appName)
	if err != nil {
		return err
	}

	if err := delivery.CheckNotOfRole(tx, installed); err != nil {
		if installed.ByRole || !delivery.IsApplyingSite(tx) {
			return err
		}

		// The site moves the application from the host to a role, so it stays on the role's behalf.
		kept := *installed
		kept.ByRole = true
		kept.Dormant = !slices.Contains(lookup.Membership(tx, hostID).AppIDs, kept.AppID)
		kept.Version++
		return state.Put(tx, &kept)
	}

	var options model.WriteOptions
	if t.Purge {
		options.Purged = []string{installed.ID}
	}

	if !t.Handlers {
		options.SkipHandlers = []string{installed.ID}
	}

	delivery.NoteOptions(tx, orgID, options)
	deleteRow(tx, installed)
	if !isStillAssigned(tx, installed) {
		return nil
	}

	// The host has yet to receive the revision that takes it out of a role, and has the application until then.
	assigned := delivery.NewInstallation(tx, orgID, hostID, installed.AppID)
	assigned.ByRole = true
	assigned.Position = installed.Position
	assigned.Version = installed.Version + 1
	return state.Put(tx, assigned)
}

// isStillAssigned reports whether a role that a host matches in its own view assigns an installation's application. A
// role that the host only keeps after a change of its facts does not count, because uninstalling is how to leave it.
func isStillAssigned(r state.Reader, installed *model.InstallationRow) bool {
	membership := lookup.Membership(r, installed.HostID)
	if !slices.Contains(membership.AppIDs, installed.AppID) {
		return false
	}

	return !slices.ContainsFunc(lookup.Roles(r, membership.Kept), func(role *model.RoleRow) bool {
		return slices.Contains(role.AppIDs, installed.AppID)
	})
}
