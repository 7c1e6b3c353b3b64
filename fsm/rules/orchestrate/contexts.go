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
// section 4.2). Errors: NotFound (the host), Invalid, Conflict (it is installed already, the host is agentless).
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

// install creates the context that puts an application on a host, with its settings, and queues the installation if the
// host has an instance. If a role has already installed the application, install updates that context instead. Unlike
// InstallApplication, it does not run the handlers of settings that link to the new context.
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

	ctx := &model.ContextRow{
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
		ctx.Position = max(ctx.Position, other.Position+1)
	}

	if err := state.Put(tx, ctx); err != nil {
		return nil, err
	}

	if err := createSettings(tx, lookup.OwnerOf(ctx), doc.Settings); err != nil {
		return nil, err
	}

	return ctx, withGenerated(tx, []*model.ContextRow{ctx}, func() error {
		if _, ok := state.Get[model.InstanceRow](tx, hostID); !ok {
			return nil
		}

		_, err := QueueChange(tx, hostID, plan.Install(tx, ctx))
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

// checkContext validates the overrides in a context document: each service must exist in the application and appear
// only once, and enabled must be a boolean, a string or null. Error: Invalid.
func checkContext(app *model.ApplicationRow, doc model.ApplicationContext) error {
	for i, s := range doc.Services {
		if !app.Document.MayHaveService(s.Name) {
			return model.Errorf(model.Invalid, "services names %q, which application %q does not have: correct the name",
				s.Name, app.Name)
		}

		for _, other := range doc.Services[:i] {
			if other.Name == s.Name {
				return model.Errorf(model.Invalid, "service %q is given twice: keep one", s.Name)
			}
		}
	}

	if len(doc.Enabled) == 0 {
		return nil
	}

	var v any
	if err := json.Unmarshal(doc.Enabled, &v); err == nil {
		switch v.(type) {
		case nil, bool, string:
			return nil
		}
	}

	return model.Errorf(model.Invalid, "enabled must be true, false or a string")
}

// UpdateContext applies a JSON patch to the overrides of an application on a host, and queues a change for the services
// that it enables or disables. If t.Force is set, it reapplies the whole application with the host's current facts
// instead. Errors: NotFound, Invalid.
func UpdateContext(tx *state.Tx, orgID, hostID, appName string, patch []byte, t Trigger) (*model.ContextRow, error) {
	found, app, err := lookup.ContextByName(tx, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	type changeable struct {
		Application string                `json:"application"`
		Enabled     json.RawMessage       `json:"enabled,omitempty"`
		Services    []model.ServiceSwitch `json:"services"`
	}

	doc, err := model.Merge(changeable{app.Name, found.Enabled, found.Services}, patch)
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

	ctx, _ := state.Edit[model.ContextRow](tx, found.ID)
	ctx.Enabled = doc.Enabled
	ctx.Services = doc.Services
	ctx.Version++
	if err := state.Put(tx, ctx); err != nil {
		return nil, err
	}

	if t.Force {
		return ctx, applyWithNewFacts(tx, ctx)
	}

	_, err = QueueChange(tx, hostID, plan.SwitchServices(tx, found, ctx))
	return ctx, err
}

// UninstallApplication removes an application from a host. If the host has an instance, it queues the removal, which
// starts with the _uninstall handlers. Errors: NotFound, Conflict (a role assigns the application to the host).
func UninstallApplication(tx *state.Tx, orgID, hostID, appName string, t Trigger) error {
	// An earlier edit may have dropped resources, which would not be part of the removal.
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}

	ctx, _, err := lookup.ContextByName(tx, orgID, hostID, appName)
	if err != nil {
		return err
	}

	if err := checkNotOfRole(tx, ctx); err != nil {
		// A site may move an application from a host to one of its roles.
		if !ctx.ByRole && collectedBy(tx).active {
			return leaveToRoles(tx, ctx)
		}

		return err
	}

	if err := uninstall(tx, ctx, t); err != nil || !ctx.ByRole {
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
