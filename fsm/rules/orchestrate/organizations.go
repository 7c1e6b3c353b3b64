package orchestrate

import (
	"cmp"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/usage"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateOrganization creates an organization with its settings and its signing key. The user creatorID joins the admin
// group; "" is nobody. With populated it gets an example environment, platform, distribution and application. Errors:
// Invalid, Conflict (the name is taken).
func CreateOrganization(
	tx *state.Tx, doc model.Organization, creatorID string, populated bool,
) (*model.OrganizationRow, error) {
	if err := checkOrganizationName(tx, doc.Name); err != nil {
		return nil, err
	}

	if err := cmp.Or(checkDefaultWaves(doc.Waves), doc.CheckDrift()); err != nil {
		return nil, err
	}

	o := &model.OrganizationRow{
		ID:          model.NewID(),
		Version:     1,
		Name:        doc.Name,
		Description: doc.Description,
		AccessKey:   model.NewSecret(),
		SecretKey:   model.NewSecret(),
		Created:     tx.Now(),
		Waves:       doc.Waves,
		DriftRule:   doc.DriftRule,
	}

	if err := state.Put(tx, o); err != nil {
		return nil, err
	}

	if err := agents.CreateKeys(tx, o.ID); err != nil {
		return nil, err
	}

	owner := lookup.OwnerOf(o)
	if err := createSettings(tx, owner, doc.Settings); err != nil {
		return nil, err
	}

	if creatorID != "" {
		g := &model.GroupRow{Owner: owner, Name: model.GroupAdmin, Version: 1, Users: []string{creatorID}}
		if err := state.Put(tx, g); err != nil {
			return nil, err
		}
	}

	if populated {
		return o, populate(tx, o.ID)
	}

	return o, nil
}

// named contains the common fields that an update may change.
type named struct {
	Name        string `json:"name"`
	Description string `json:"description"`
}

// mergeDriftRule returns a rule with the fields that a patch sends. Error: Invalid.
func mergeDriftRule(old model.DriftRule, patch []byte) (model.DriftRule, error) {
	rule, err := model.Merge(old, patch)
	return rule, cmp.Or(err, rule.CheckDrift())
}

// checkOrganizationName checks the name of a new or renamed organization. Errors: Invalid, Conflict (the name is
// taken).
func checkOrganizationName(r state.Reader, name string) error {
	if err := model.CheckName("organization", name); err != nil {
		return err
	}

	if _, taken := state.Find[model.OrganizationRow](r, model.OrganizationNamed(name)); taken {
		return model.NameTaken("organization", name)
	}

	return nil
}

// UpdateOrganization changes name and description. Errors: NotFound, Invalid, Conflict (the name is taken).
func UpdateOrganization(tx *state.Tx, orgID string, patch []byte) (*model.OrganizationRow, error) {
	o, ok := state.Edit[model.OrganizationRow](tx, orgID)
	if !ok {
		return nil, model.Errorf(model.NotFound, "organization not found")
	}

	n, err := model.Merge(named{o.Name, o.Description}, patch)
	if err != nil {
		return nil, err
	}

	if o.DriftRule, err = mergeDriftRule(o.DriftRule, patch); err != nil {
		return nil, err
	}

	if model.Sends(patch, "waves") {
		doc, err := model.Decode[struct {
			Waves model.Waves `json:"waves"`
		}](patch)
		if err := cmp.Or(err, checkDefaultWaves(doc.Waves)); err != nil {
			return nil, err
		}

		o.Waves = doc.Waves
	}

	renamed := n.Name != o.Name
	if renamed {
		if err := checkOrganizationName(tx, n.Name); err != nil {
			return nil, err
		}

		if err := moveLinks(tx, orgID, "organizations/"+o.Name, "organizations/"+n.Name); err != nil {
			return nil, err
		}
	}

	o.Name = n.Name
	o.Description = n.Description
	o.Version++
	if err := state.Put(tx, o); err != nil || !renamed {
		return o, err
	}

	return o, hostVariableChanged(tx, lookup.OwnerOf(o))
}

// ResetAccess replaces the secret key of an organization. Error: NotFound.
func ResetAccess(tx *state.Tx, orgID string) (model.Access, error) {
	o, ok := state.Edit[model.OrganizationRow](tx, orgID)
	if !ok {
		return model.Access{}, model.Errorf(model.NotFound, "organization not found")
	}

	o.SecretKey = model.NewSecret()
	o.Version++
	return model.Access{AccessKey: o.AccessKey, SecretKey: o.SecretKey}, state.Put(tx, o)
}

// DeleteOrganization deletes an organization with everything in it in one transaction. Errors: NotFound, Conflict (a
// host has an instance).
func DeleteOrganization(tx *state.Tx, orgID string) error {
	o, err := lookup.OrganizationByID(tx, orgID)
	if err != nil {
		return err
	}

	if err := checkDeletable(tx, o, nil); err != nil {
		return err
	}

	if err := usage.Close(tx, o); err != nil {
		return err
	}

	deleteRow(tx, o)
	return nil
}

// CreateEnvironment creates an environment with its settings. Errors: NotFound, Invalid, Conflict.
func CreateEnvironment(tx *state.Tx, orgID string, doc model.Environment) (*model.EnvironmentRow, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return nil, err
	}

	if err := cmp.Or(checkDefaultWaves(doc.Waves), doc.Gates.Validate(), doc.CheckDrift()); err != nil {
		return nil, err
	}

	e := &model.EnvironmentRow{
		Object:      model.NewObject(orgID, orgID, doc.Name),
		Description: doc.Description,
		Waves:       doc.Waves,
		Gates:       doc.Gates,
		DriftRule:   doc.DriftRule,
	}

	return e, createLinked(tx, e, doc.Settings)
}

// UpdateEnvironment changes name and description. Errors: NotFound, Invalid, Conflict (the name is taken).
func UpdateEnvironment(tx *state.Tx, orgID, envID string, patch []byte) (*model.EnvironmentRow, error) {
	if _, err := lookup.EnvironmentByID(tx, orgID, envID); err != nil {
		return nil, err
	}

	e, _ := state.Edit[model.EnvironmentRow](tx, envID)
	n, err := model.Merge(named{e.Name, e.Description}, patch)
	if err != nil {
		return nil, err
	}

	if e.DriftRule, err = mergeDriftRule(e.DriftRule, patch); err != nil {
		return nil, err
	}

	paced, err := model.Merge(struct {
		Waves model.Waves `json:"waves"`
	}{e.Waves}, patch)
	if err := cmp.Or(err, checkDefaultWaves(paced.Waves)); err != nil {
		return nil, err
	}

	e.Waves = paced.Waves
	if e.Gates, err = mergeGates(e.Gates, patch); err != nil {
		return nil, err
	}

	old := lookup.Path(tx, e)
	renamed := n.Name != e.Name
	oldName := e.Name
	e.Name = n.Name
	e.Description = n.Description
	e.Version++
	if !renamed {
		return e, state.Put(tx, e)
	}

	if err := checkNameFree(tx, e); err != nil {
		return nil, err
	}

	is := lookup.Path(tx, e)
	err = withLinkHandlers(tx, lookup.OwnerOf(e), nil, func() error {
		if err := state.Put(tx, e); err != nil {
			return err
		}

		if err := moveEnvironmentJobs(tx, orgID, oldName, e.Name); err != nil {
			return err
		}

		return moveLinks(tx, orgID, old, is)
	}, is)
	if err != nil {
		return nil, err
	}

	return e, hostVariableChanged(tx, lookup.OwnerOf(e))
}

// DeleteEnvironment deletes an environment with its hosts in one transaction. Errors: NotFound, Conflict (InUseError:
// hosts with an instance).
func DeleteEnvironment(tx *state.Tx, orgID, envID string) error {
	e, err := lookup.EnvironmentByID(tx, orgID, envID)
	if err != nil {
		return err
	}

	if err := checkDeletable(tx, nil, e); err != nil {
		return err
	}

	return deleteLinked(tx, e)
}

// CloneEnvironment copies an environment and its hosts, which are DEFINED (contract section 4.1). Errors: NotFound,
// Invalid, Conflict.
func CloneEnvironment(tx *state.Tx, orgID, envID, name string) (*model.EnvironmentRow, error) {
	from, err := lookup.EnvironmentByID(tx, orgID, envID)
	if err != nil {
		return nil, err
	}

	to, err := CreateEnvironment(tx, orgID, model.Environment{
		Name:        name,
		Description: from.Description,
		Waves:       from.Waves,
		Gates:       from.Gates,
		DriftRule:   from.DriftRule,
		Settings:    lookup.OwnSettings(tx, lookup.OwnerOf(from)),
	})
	if err != nil {
		return nil, err
	}

	for _, h := range lookup.Hosts(tx, orgID, envID) {
		if _, err := copyHost(tx, h, to.ID, h.Name); err != nil {
			return nil, err
		}
	}

	return to, pointLinksIntoCopy(tx, from, to)
}
