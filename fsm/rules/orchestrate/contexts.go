package orchestrate

import (
	"encoding/json"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// InstallApplication adds an application to a host. If the host has an instance, it queues the installation (contract
// section 4.2). It can fail with an Invalid error, a NotFound error if the host does not exist, or a Conflict error if
// it is installed already or the host is agentless.
func InstallApplication(
	tx *state.Tx, orgID, hostID string, doc model.ApplicationContext,
) (ctx *model.ContextRow, err error) {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, err
	}

	err = withLinkHandlers(tx, lookup.OwnerOf(h), nil, func() (err error) {
		ctx, err = install(tx, orgID, hostID, doc)
		return err
	}, lookup.Path(tx, h)+"/applications/"+doc.Application)

	return ctx, err
}

// install puts an application on a host. It stores a context (the row that connects the two) with its settings, and
// queues the installation if the host has an instance, that is, a machine. If a role has already installed the
// application, install updates that context instead. Unlike InstallApplication, it does not run the handlers of
// settings that link to the new context.
func install(tx *state.Tx, orgID, hostID string, doc model.ApplicationContext) (*model.ContextRow, error) {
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

	// Run earlier deferred plans first. They predate this application, so they must not be applied to it.
	if err := CatchUp(tx, hostID); err != nil {
		return nil, err
	}

	if old, ok := state.Find[model.ContextRow](tx, model.ContextOf(hostID, app.ID)); ok && old.ByRole {
		return reinstall(tx, old, doc)
	} else if ok {
		return nil, model.Errorf(model.Conflict, "application %q is installed on host %q already", app.Name, host.Name)
	}

	if err := checkContext(app, doc); err != nil {
		return nil, err
	}

	installed := &model.ContextRow{
		ID:       model.NewID(),
		OrgID:    orgID,
		HostID:   hostID,
		AppID:    app.ID,
		Version:  1,
		Enabled:  doc.Enabled,
		Services: doc.Services,
		ByRole:   doc.ByRole,
	}

	// The new application comes after all others on the host.
	for _, other := range state.List[model.ContextRow](tx, model.ContextsOf(hostID)) {
		installed.Position = max(installed.Position, other.Position+1)
	}

	if err := state.Put(tx, installed); err != nil {
		return nil, err
	}

	if err := createSettings(tx, lookup.OwnerOf(installed), doc.Settings); err != nil {
		return nil, err
	}

	// Generate the secrets that the application's parameters ask for before its files are rendered.
	return installed, withGenerated(tx, []*model.ContextRow{installed}, func() error {
		if _, ok := state.Get[model.InstanceRow](tx, hostID); !ok {
			return nil
		}

		_, err := QueueChange(tx, hostID, plan.Install(tx, installed))
		return err
	})
}

// reinstall applies the settings and overrides in doc to a context that a role created. Unless doc.ByRole is set, the
// application now belongs to the host itself and stays when the host leaves the role.
func reinstall(tx *state.Tx, old *model.ContextRow, doc model.ApplicationContext) (*model.ContextRow, error) {
	ctx := *old
	ctx.ByRole = doc.ByRole
	ctx.Version++
	if err := state.Put(tx, &ctx); err != nil {
		return nil, err
	}

	t := Trigger{Handlers: true}
	if err := BulkSettings(tx, lookup.OwnerOf(old), doc.Settings, true, t); err != nil {
		return nil, err
	}

	if err := assignRoles(tx, ctx.HostID, roleCause{}); err != nil || len(doc.Enabled)+len(doc.Services) == 0 {
		return &ctx, err
	}

	return UpdateContext(tx, ctx.OrgID, ctx.HostID, doc.Application,
		model.ToJSON(map[string]any{"enabled": doc.Enabled, "services": doc.Services}), t)
}

// checkContext validates the document that installs an application on a host, which can override whether services are
// enabled: each service must exist in the application and appear only once, and enabled must be a boolean, a string or
// null. It can fail with an Invalid error.
func checkContext(app *model.ApplicationRow, doc model.ApplicationContext) error {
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

// UpdateContext applies a JSON patch to the overrides of an application on a host, and queues a change for the services
// that it enables or disables. A context is the row that holds those overrides. If trigger.Force is set, it reapplies
// the whole application with the host's current facts instead. It can fail with a NotFound or Invalid error.
func UpdateContext(
	tx *state.Tx, orgID, hostID, appName string, patch []byte, trigger Trigger,
) (*model.ContextRow, error) {
	old, app, err := lookup.ContextByName(tx, orgID, hostID, appName)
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

	if err := checkContext(app, model.ApplicationContext{Enabled: doc.Enabled, Services: doc.Services}); err != nil {
		return nil, err
	}

	// ContextByName has found the row.
	updated, _ := state.Edit[model.ContextRow](tx, old.ID)
	updated.Enabled = doc.Enabled
	updated.Services = doc.Services
	updated.Version++
	if err := state.Put(tx, updated); err != nil {
		return nil, err
	}

	if trigger.Force {
		return updated, applyWithNewFacts(tx, updated)
	}

	_, err = QueueChange(tx, hostID, plan.SwitchServices(tx, old, updated))
	return updated, err
}

// UninstallApplication removes an application from a host. If the host has an instance, it queues the removal, which
// starts with the _uninstall handlers. It can fail with a NotFound error, or a Conflict error if a role assigns the
// application to the host.
func UninstallApplication(tx *state.Tx, orgID, hostID, appName string, t Trigger) error {
	// An earlier edit may have dropped resources, which would not be part of the removal.
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}

	installed, _, err := lookup.ContextByName(tx, orgID, hostID, appName)
	if err != nil {
		return err
	}

	// The application cannot be removed while a role assigns it. But a site (a set of YAML files that is applied as a
	// whole) may be moving it from the host to that role, in which case it stays on the role's behalf.
	if err := checkNotOfRole(tx, installed); err != nil {
		if !installed.ByRole && collectedBy(tx).active {
			return leaveToRoles(tx, installed)
		}

		return err
	}

	if err := uninstall(tx, installed, t); err != nil || !installed.ByRole {
		return err
	}

	// This may have been the last application that kept the host in a role that it no longer matches.
	return assignRoles(tx, hostID, roleCause{})
}

// uninstall deletes a context with its settings and drift records, and queues the application's removal from the host.
func uninstall(tx *state.Tx, ctx *model.ContextRow, t Trigger) error {
	hostID := ctx.HostID
	draft := plan.Uninstall(tx, ctx, t.Handlers, t.Purge)
	owner := lookup.OwnerOf(ctx)
	return withLinkHandlers(tx, owner, nil, func() error {
		for _, c := range state.List[model.ComplianceRow](tx, model.ComplianceOf(hostID)) {
			if c.AppID != ctx.AppID {
				continue
			}

			if err := agents.Dismiss(tx, c); err != nil { // another application may share the resource
				return err
			}
		}

		agents.DeleteAnswers(tx, hostID, func(res *model.HostResource) bool { return res.AppID == ctx.AppID })
		deleteRow(tx, ctx)
		_, err := QueueChange(tx, hostID, draft)
		return err
	}, lookup.OwnerPath(tx, owner))
}

func settingKeys(r state.Reader, ownerID string) []string {
	var keys []string
	for _, s := range lookup.SettingRows(r, ownerID) {
		keys = append(keys, s.Name)
	}

	return keys
}
