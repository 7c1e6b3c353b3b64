package orchestrate

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateHost creates a host in state DEFINED, with its settings and contexts. Errors: NotFound, Invalid, Conflict (the
// name is taken).
func CreateHost(tx *state.Tx, orgID, envID string, doc model.Host) (*model.HostRow, error) {
	if _, err := lookup.EnvironmentByID(tx, orgID, envID); err != nil {
		return nil, err
	}

	h := &model.HostRow{
		Object:      model.NewObject(orgID, envID, doc.Name),
		Description: doc.Description,
		Labels:      doc.Labels,
		DriftRule:   doc.DriftRule,
	}

	if err := cmp.Or(h.Labels.Validate(), h.CheckDrift()); err != nil {
		return nil, err
	}

	if err := checkNameFree(tx, h); err != nil {
		return nil, err
	}

	return h, withLinkHandlers(tx, lookup.OwnerOf(h), nil, func() error {
		return fillHost(tx, h, doc)
	}, lookup.Path(tx, h))
}

// fillHost stores a new host with its settings and contexts.
func fillHost(tx *state.Tx, h *model.HostRow, doc model.Host) error {
	if err := state.Put(tx, h); err != nil {
		return err
	}

	if err := createSettings(tx, lookup.OwnerOf(h), doc.Settings); err != nil {
		return err
	}

	if err := assignRoles(tx, h.ID, roleCause{}); err != nil {
		return err
	}

	if isSet(doc.Platform) {
		if _, err := SetPlatform(tx, h.OrgID, h.ID, model.PlatformContext{Platform: *doc.Platform}); err != nil {
			return err
		}
	}

	if isSet(doc.Distribution) {
		if _, err := SetDistribution(tx, h.OrgID, h.ID,
			model.DistributionContext{Distribution: *doc.Distribution}); err != nil {
			return err
		}
	}

	for _, app := range doc.Applications {
		if _, err := install(tx, h.OrgID, h.ID, model.ApplicationContext{Application: app}); err != nil {
			return err
		}
	}

	return nil
}

func isSet(name *string) bool { return name != nil && *name != "" }

// UpdateHost changes name, description and labels, and moves the host if the environment changes (contract section
// 3.3). Errors: NotFound, Invalid, Conflict (the name is taken there).
func UpdateHost(tx *state.Tx, orgID, hostID string, patch []byte) (*model.HostRow, error) {
	if _, err := lookup.ByID[model.HostRow](tx, orgID, hostID); err != nil {
		return nil, err
	}

	h, _ := state.Edit[model.HostRow](tx, hostID)
	n, err := model.Merge(named{h.Name, h.Description}, patch)
	if err != nil {
		return nil, err
	}

	if h.DriftRule, err = mergeDriftRule(h.DriftRule, patch); err != nil {
		return nil, err
	}

	type labeled struct {
		Labels model.Labels `json:"labels"`
	}
	l, err := model.Merge(labeled{h.Labels}, patch)
	if err != nil {
		return nil, err
	}

	if err := l.Labels.Validate(); err != nil {
		return nil, err
	}

	move, err := model.Decode[struct {
		Environment *string `json:"environment"`
	}](patch)
	if err != nil {
		return nil, err
	}

	env, err := lookup.EnvironmentByID(tx, orgID, h.EnvID())
	if err != nil {
		return nil, err
	}

	old := lookup.OwnerPath(tx, lookup.OwnerOf(h))
	if isSet(move.Environment) && *move.Environment != env.Name {
		if env, err = lookup.ByName[model.EnvironmentRow](tx, orgID, *move.Environment); err != nil {
			return nil, model.Errorf(model.Invalid, "environment %q does not exist: the host cannot move there",
				*move.Environment)
		}
	}

	moved := env.ID != h.EnvID()
	renamed := n.Name != h.Name
	var keys []string // keys whose values may change for the host's own applications
	if moved {
		keys = slices.Concat(settingKeys(tx, h.EnvID()), settingKeys(tx, env.ID))
	}

	relabeled := !maps.Equal(h.Labels, l.Labels)
	h.Name = n.Name
	h.Description = n.Description
	h.Labels = l.Labels
	h.OwnerID = env.ID
	h.Version++
	if renamed || moved {
		if err = checkNameFree(tx, h); err == nil {
			is := lookup.Path(tx, h)
			err = withRoles(tx, h.ID, func() error {
				return withLinkHandlers(tx, lookup.OwnerOf(h), keys, func() error {
					return moveHost(tx, h, moved, old, is)
				}, old, is)
			})
		}
	} else if relabeled {
		err = withRoles(tx, h.ID, func() error { return state.Put(tx, h) })
	} else {
		err = state.Put(tx, h)
	}

	if err != nil {
		return nil, err
	}

	return h, hostVariableChanged(tx, lookup.OwnerOf(h))
}

// moveHost stores a host with a new name or environment, and updates its agent and the links to it.
func moveHost(tx *state.Tx, h *model.HostRow, moved bool, was, is string) error {
	if err := state.Put(tx, h); err != nil {
		return err
	}

	if a, ok := state.Find[model.Agent](tx, model.AgentOfHost(h.ID)); ok && moved {
		a, _ := state.Edit[model.Agent](tx, a.ID)
		a.EnvID = h.EnvID()
		if err := state.Put(tx, a); err != nil {
			return err
		}
	}

	return moveLinks(tx, h.OrgID, was, is)
}

// DeleteHost deletes a host with its dependents. Errors: NotFound, Conflict (it has an instance).
func DeleteHost(tx *state.Tx, orgID, hostID string) error {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	if _, ok := state.Get[model.InstanceRow](tx, hostID); ok {
		return model.Errorf(model.Conflict, "host %q has an instance: delete or forget it first", h.Name)
	}

	return deleteLinked(tx, h)
}

// CloneHost copies a host within its environment under a free name. Error: NotFound.
func CloneHost(tx *state.Tx, orgID, hostID string) (*model.HostRow, error) {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, err
	}

	to, err := copyHost(tx, h, h.EnvID(), freeHostName(tx, h.EnvID(), h.Name+"-clone"))
	if err != nil {
		return nil, err
	}

	return to, pointLinksIntoCopy(tx, h, to)
}

// freeHostName returns base, or base with the lowest free number from 2.
func freeHostName(r state.Reader, envID, base string) string {
	for n, name := 2, base; ; n++ {
		if _, taken := state.Find[model.HostRow](r, model.ObjectNamed(envID, name)); !taken {
			return name
		}

		name = base + "-" + strconv.Itoa(n)
	}
}

// copyHost copies a host with its settings and contexts, but without instance, changes and compliance errors (contract
// section 4.1).
func copyHost(tx *state.Tx, from *model.HostRow, envID, name string) (*model.HostRow, error) {
	to, err := CreateHost(tx, from.OrgID, envID, model.Host{
		Name:        name,
		Description: from.Description,
		Labels:      from.Labels,
		DriftRule:   from.DriftRule,
		Settings:    copiedSettings(tx, from),
	})
	if err != nil {
		return nil, err
	}

	if err := copyAttachments(tx, from, to); err != nil {
		return nil, err
	}

	for _, c := range lookup.Contexts(tx, from.OrgID, from.ID) {
		if _, given := state.Find[model.ContextRow](tx, model.ContextOf(to.ID, c.AppID)); c.ByRole && !given {
			continue
		}

		doc := document.ApplicationContext(tx, c, lookup.Show{})
		doc.Settings = lookup.OwnSettings(tx, lookup.OwnerOf(c))
		if _, err := InstallApplication(tx, from.OrgID, to.ID, doc); err != nil {
			return nil, err
		}
	}

	return to, nil
}

// AdoptHost returns the host for a machine that enrolls: the DEFINED one of that name, whose applications are then
// installed, or a new one. It gets a running instance with the given properties (contract section 3.3). Errors:
// NotFound (the environment), Invalid (the name), Conflict (a host of that name has a machine already).
func AdoptHost(tx *state.Tx, orgID, envID, name string, props ...model.Property) (*model.HostRow, error) {
	return AdoptEnrollingHost(tx, orgID, envID, name, nil, props, nil)
}

// AdoptEnrollingHost is AdoptHost. It calls report, unless that is nil, before it plans the installation.
// The host gets the labels that it lacks first, since they decide its roles.
func AdoptEnrollingHost(
	tx *state.Tx,
	orgID, envID, name string,
	labels model.Labels,
	props []model.Property,
	report func(*state.Tx, *model.HostRow) error,
) (*model.HostRow, error) {
	h, ok := state.Find[model.HostRow](tx, model.ObjectNamed(envID, name))
	if !ok {
		var err error
		if h, err = CreateHost(tx, orgID, envID, model.Host{Name: name, Labels: labels}); err != nil {
			return nil, err
		}
	}

	env, err := lookup.EnvironmentByID(tx, orgID, h.EnvID())
	if err != nil { // the environment may be about to be deleted
		return nil, err
	}

	if _, ok := state.Get[model.InstanceRow](tx, h.ID); ok {
		return nil, model.Errorf(model.Conflict, "a host named %q has a machine already: choose another name with --name. "+
			"If it is that machine, reinstalled, enroll it with the line from: muster machine reenroll %s -O %q -E %q",
			name, name, lookup.OrganizationName(tx, orgID), env.Name)
	}

	if report != nil {
		if err := report(tx, h); err != nil {
			return nil, err
		}
	}

	if err := addDefaultLabels(tx, h.ID, labels); err != nil {
		return nil, err
	}

	return h, createInstance(tx, h, instances.MergeProperties([]model.Property{{Key: "hostname", Value: name}}, props))
}

// addDefaultLabels gives a host the labels that it lacks.
func addDefaultLabels(tx *state.Tx, hostID string, defaults model.Labels) error {
	h, _ := state.Edit[model.HostRow](tx, hostID)
	labels := withDefaultLabels(h.Labels, defaults)
	if maps.Equal(labels, h.Labels) {
		return nil
	}

	if err := labels.Validate(); err != nil {
		return err
	}

	h.Labels = labels
	h.Version++
	return withRoles(tx, hostID, func() error { return state.Put(tx, h) })
}
