package orchestrate

import (
	"maps"
	"strconv"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// CreateHost creates a host without a machine (state DEFINED), with the settings, platform, distribution and
// applications in doc. The host also joins the roles that it matches. It can fail with an Invalid error, a NotFound
// error if the environment does not exist, or a Conflict error if the name is taken.
func CreateHost(tx *state.Tx, orgID, envID string, doc model.Host) (*model.HostRow, error) {
	if _, err := lookup.EnvironmentByID(tx, orgID, envID); err != nil {
		return nil, err
	}

	host := &model.HostRow{
		Object:      model.NewObject(orgID, envID, doc.Name),
		Description: doc.Description,
		Labels:      doc.Labels,
		Observed:    doc.Observed,
		DriftRule:   doc.DriftRule,
	}

	if err := doc.Validate(); err != nil {
		return nil, err
	}

	if err := checkNameFree(tx, host); err != nil {
		return nil, err
	}

	return host, fillHost(tx, host, doc)
}

// fillHost stores a new host, and then adds its settings, roles, platform, distribution and applications, in that
// order.
func fillHost(tx *state.Tx, host *model.HostRow, doc model.Host) error {
	if err := state.Put(tx, host); err != nil {
		return err
	}

	if err := createSettings(tx, lookup.OwnerOf(host), doc.Settings); err != nil {
		return err
	}

	if err := delivery.AssignFirstRoles(tx, host.ID); err != nil {
		return err
	}

	if isSet(doc.Platform) {
		if _, err := SetPlatform(tx, host.OrgID, host.ID, model.PlatformContext{Platform: *doc.Platform}); err != nil {
			return err
		}
	}

	if isSet(doc.Distribution) {
		if _, err := SetDistribution(tx, host.OrgID, host.ID,
			model.DistributionContext{Distribution: *doc.Distribution}); err != nil {
			return err
		}
	}

	for _, app := range doc.Applications {
		if _, err := InstallApplication(tx, host.OrgID, host.ID, model.ApplicationContext{Application: app}); err != nil {
			return err
		}
	}

	return nil
}

func isSet(name *string) bool { return name != nil && *name != "" }

// UpdateHost applies a JSON patch to a host's name, description, labels and drift rule, and moves the host if the patch
// names another environment (contract section 3.3). The host's roles are reevaluated if its name, labels or environment
// change. It can fail with a NotFound or Invalid error, or a Conflict error if the name is taken in the host's
// environment.
func UpdateHost(tx *state.Tx, orgID, hostID string, patch []byte) (*model.HostRow, error) {
	old, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, err
	}

	host, _ := state.Edit[model.HostRow](tx, hostID)
	if err := patchHostFields(host, patch); err != nil {
		return nil, err
	}

	env, err := targetEnvironment(tx, old, patch)
	if err != nil {
		return nil, err
	}

	host.OwnerID = env.ID
	host.Version++

	// Templates can read the host's name and description through _host, so their files may now be out of date.
	isRelocated := host.Name != old.Name || host.EnvID() != old.EnvID()
	if isRelocated || host.Description != old.Description {
		delivery.NoteRename(tx, lookup.OwnerOf(host))
	}

	if isRelocated {
		return host, relocateHost(tx, old, host)
	}

	return host, state.Put(tx, host)
}

// patchHostFields applies the name, description, drift rule and labels in a patch to h. It can fail with an Invalid
// error.
func patchHostFields(h *model.HostRow, patch []byte) error {
	names, err := model.Merge(named{h.Name, h.Description}, patch)
	if err != nil {
		return err
	}

	if h.DriftRule, err = mergeDriftRule(h.DriftRule, patch); err != nil {
		return err
	}

	type labeled struct {
		Labels model.Labels `json:"labels"`
	}
	doc, err := model.Merge(labeled{h.Labels}, patch)
	if err != nil {
		return err
	}

	h.Name = names.Name
	h.Description = names.Description
	h.Labels = doc.Labels
	return h.Labels.Validate()
}

// targetEnvironment returns the environment that a patch moves a host to, or the host's current environment. It can
// fail with an Invalid error, or a NotFound error if the current environment is being deleted.
func targetEnvironment(r state.Reader, h *model.HostRow, patch []byte) (*model.EnvironmentRow, error) {
	move, err := model.Decode[struct {
		Environment *string `json:"environment"`
	}](patch)
	if err != nil {
		return nil, err
	}

	current, err := lookup.EnvironmentByID(r, h.OrgID, h.EnvID())
	if err != nil {
		return nil, err
	}

	if !isSet(move.Environment) || *move.Environment == current.Name {
		return current, nil
	}

	target, err := lookup.ByName[model.EnvironmentRow](r, h.OrgID, *move.Environment)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "environment %q does not exist: the host cannot move there",
			*move.Environment)
	}

	return target, nil
}

// relocateHost stores h, which has a different name or environment than old, and updates its agent and the links to it.
// It returns a Conflict error if the name is taken.
func relocateHost(tx *state.Tx, old, h *model.HostRow) error {
	if err := checkNameFree(tx, h); err != nil {
		return err
	}

	if err := state.Put(tx, h); err != nil {
		return err
	}

	if a, ok := state.Find[model.Agent](tx, model.AgentOfHost(h.ID)); ok && h.EnvID() != old.EnvID() {
		a, _ := state.Edit[model.Agent](tx, a.ID)
		a.EnvID = h.EnvID()
		a.Ephemeral = "" // its token has passed only the permissions and gates of the old environment
		if err := state.Put(tx, a); err != nil {
			return err
		}
	}

	return moveLinks(tx, h.OrgID, lookup.Path(tx, old), lookup.Path(tx, h))
}

// DeleteHost deletes a host with its dependents. If the host's machine is being destroyed, the host is only deleted
// once the platform has confirmed that. It can fail with a NotFound error, or a Conflict error if it has a machine.
func DeleteHost(tx *state.Tx, orgID, hostID string) error {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	if machine, ok := state.Get[model.MachineRow](tx, hostID); ok {
		if work, ok := state.Edit[model.MachineWork](tx, machine.ID); ok && work.Do == model.ActionDestroy && !work.Failed {
			revision.NoteDeletion(tx, h)
			work.DeletesHost = true
			return state.Put(tx, work)
		}

		return model.Errorf(model.Conflict, "host %q still has a machine. To uninstall its applications and then "+
			"delete it, run muster host retire %s. Add --skip-cleanup if the machine is gone",
			h.Name, lookup.HostPath(tx, h))
	}

	return deleteWithHistory(tx, h)
}

// CloneHost copies a host within its environment under a free name. It can fail with a NotFound error.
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

// freeHostName returns the first of base, base-2, base-3 and so on that no host in the environment has.
func freeHostName(r state.Reader, envID, base string) string {
	name := base
	for n := 2; ; n++ {
		if _, taken := state.Find[model.HostRow](r, model.ObjectNamed(envID, name)); !taken {
			return name
		}

		name = base + "-" + strconv.Itoa(n)
	}
}

// copyHost copies a host into an environment under the given name, with its settings, platform, distribution and
// applications. The copy has no machine, changes, drift or generated secrets (contract section 4.1), and no settings
// that identify the original's hardware.
func copyHost(tx *state.Tx, from *model.HostRow, envID, name string) (*model.HostRow, error) {
	if err := revision.CheckCurrent(tx, from); err != nil {
		return nil, err
	}

	if err := revision.CheckReleased(tx, from.OrgID, from.ID); err != nil {
		return nil, err
	}

	to, err := CreateHost(tx, from.OrgID, envID, model.Host{
		Name:        name,
		Description: from.Description,
		Labels:      from.Labels,
		DriftRule:   from.DriftRule,
		Settings:    withoutHardware(copiedSettings(tx, from)),
	})
	if err != nil {
		return nil, err
	}

	if err := copyAttachments(tx, from, to); err != nil {
		return nil, err
	}

	for _, original := range lookup.Installations(tx, from.OrgID, from.ID) {
		// The copy may match different roles. Skip an application from a role unless the copy's roles installed it too.
		_, installed := state.Find[model.InstallationRow](tx, model.InstallationOf(to.ID, original.AppID))
		if original.ByRole && !installed {
			continue
		}

		doc := document.ApplicationContext(tx, original, lookup.Show{})
		doc.Settings = lookup.OwnSettings(tx, lookup.OwnerOf(original))
		if _, err := InstallApplication(tx, from.OrgID, to.ID, doc); err != nil {
			return nil, err
		}
	}

	return to, nil
}

// AdoptHost attaches a running machine to the host with the given name, creating the host if necessary. It records the
// machine with the given properties, and queues the installation of the host's applications (contract section 3.3). It
// returns a NotFound error if the environment does not exist, an Invalid error if the name is invalid, and a Conflict
// error if the host already has a machine.
func AdoptHost(tx *state.Tx, orgID, envID, name string, props ...model.Property) (*model.HostRow, error) {
	return AdoptEnrollingHost(tx, orgID, envID, name, nil, props, nil)
}

// AdoptEnrollingHost attaches a machine that enrolls with a token to the host with the given name, creating the host if
// necessary. It records the machine with the given properties, and queues the installation of the host's applications.
// It returns a Conflict error if the host already has a machine.
//
// Before it plans the installation, it calls report (if not nil) to store the machine's facts, and adds the labels that
// the host lacks. Both can affect the host's roles and how its applications render.
func AdoptEnrollingHost(
	tx *state.Tx,
	orgID, envID, name string,
	labels model.Labels,
	props []model.Property,
	report func(*state.Tx, *model.HostRow) error,
) (*model.HostRow, error) {
	host, ok := state.Find[model.HostRow](tx, model.ObjectNamed(envID, name))
	if !ok {
		var err error
		if host, err = CreateHost(tx, orgID, envID, model.Host{Name: name, Labels: labels}); err != nil {
			return nil, err
		}
	}

	env, err := lookup.EnvironmentByID(tx, orgID, host.EnvID())
	if err != nil { // the environment may be about to be deleted
		return nil, err
	}

	if _, ok := state.Get[model.MachineRow](tx, host.ID); ok {
		return nil, model.Errorf(model.Conflict, "a host named %q has a machine already: choose another name with --name. "+
			"If it is that machine, reinstalled, enroll it with the line from: muster agent reenroll %s --org %q --env %q",
			name, name, lookup.OrganizationName(tx, orgID), env.Name)
	}

	// The host's own rows are released while it has no machine.
	if err := addDefaultLabels(tx, host.ID, labels); err != nil {
		return nil, err
	}

	if report != nil {
		if err := report(tx, host); err != nil {
			return nil, err
		}
	}

	return host, delivery.CreateMachine(tx, host,
		instances.MergeProperties([]model.Property{{Key: "hostname", Value: name}}, props))
}

// addDefaultLabels adds the labels that a host does not have yet, and updates its roles.
func addDefaultLabels(tx *state.Tx, hostID string, defaults model.Labels) error {
	h, _ := state.Edit[model.HostRow](tx, hostID)
	labels := delivery.WithDefaultLabels(h.Labels, defaults)
	if maps.Equal(labels, h.Labels) {
		return nil
	}

	if err := labels.Validate(); err != nil {
		return err
	}

	h.Labels = labels
	h.Version++
	return state.Put(tx, h)
}

// copiedSettings returns the settings of a host for its copy, without the secrets that were generated for it alone.
func copiedSettings(r state.Reader, h *model.HostRow) []model.Setting {
	return slicesx.Filter(lookup.OwnSettings(r, lookup.OwnerOf(h)), func(s model.Setting) bool { return !s.Generated })
}
