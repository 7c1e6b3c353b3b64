package orchestrate

import (
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateOrganization creates an organization with its settings and keys. If creatorID is not empty, that user becomes
// its administrator. If populated is set, it also creates an example environment, platform, distribution and
// application. It can fail with an Invalid error, or a Conflict error if the name is taken.
func CreateOrganization(
	tx *state.Tx, doc model.Organization, creatorID string, populated bool,
) (*model.OrganizationRow, error) {
	if err := checkOrganizationName(tx, doc.Name); err != nil {
		return nil, err
	}

	if err := doc.Validate(); err != nil {
		return nil, err
	}

	org := &model.OrganizationRow{
		ID:          model.NewID(),
		Version:     1,
		Name:        doc.Name,
		Description: doc.Description,
		AccessKey:   model.NewSecret(),
		SecretKey:   model.NewSecret(),
		Created:     tx.Now(),
		Waves:       doc.Waves,
		DriftRule:   doc.DriftRule,

		MaxKeyLifetime: doc.MaxKeyLifetime,
	}

	if err := state.Put(tx, org); err != nil {
		return nil, err
	}

	// These are the keys that the organization's agents will trust.
	if err := agents.CreateKeys(tx, org.ID); err != nil {
		return nil, err
	}

	owner := lookup.OwnerOf(org)
	if err := createSettings(tx, owner, doc.Settings); err != nil {
		return nil, err
	}

	if creatorID != "" {
		admins := &model.GroupRow{Owner: owner, Name: model.GroupAdmin, Version: 1, Users: []string{creatorID}}
		if err := state.Put(tx, admins); err != nil {
			return nil, err
		}
	}

	if populated {
		return org, populate(tx, org.ID)
	}

	return org, nil
}

// named contains the common fields that an update may change.
type named struct {
	Name        string `json:"name"`
	Description string `json:"description"`
}

// mergeDriftRule returns a rule with the fields that a patch sends. It can fail with an Invalid error.
func mergeDriftRule(old model.DriftRule, patch []byte) (model.DriftRule, error) {
	rule, err := model.Merge(old, patch)
	if err != nil {
		return rule, err
	}

	return rule, rule.CheckDrift()
}

// mergeMaxKeyLifetime returns the maximum lifetime of API keys after a patch. It can fail with an Invalid error.
func mergeMaxKeyLifetime(old string, patch []byte) (string, error) {
	doc, err := model.Merge(struct {
		Lifetime string `json:"maxKeyLifetime"`
	}{old}, patch)
	if err != nil {
		return "", err
	}

	return doc.Lifetime, model.CheckMaxKeyLifetime(doc.Lifetime)
}

// checkOrganizationName checks the name of a new or renamed organization. It can fail with an Invalid error, or a
// Conflict error if the name is taken.
func checkOrganizationName(r state.Reader, name string) error {
	if err := model.CheckName("organization", name); err != nil {
		return err
	}

	if _, taken := state.Find[model.OrganizationRow](r, model.OrganizationNamed(name)); taken {
		return model.NameTaken("organization", name)
	}

	return nil
}

// UpdateOrganization applies a JSON patch to an organization's name, description, drift rule and default waves. The
// drift rule says how to handle machines that depart from their desired state, and the waves say how many hosts change
// together. Waves are replaced as a whole. A rename also updates the links and workflows that contain the name. It can
// fail with a NotFound or Invalid error, or a Conflict error if the name is taken.
func UpdateOrganization(tx *state.Tx, orgID string, patch []byte) (*model.OrganizationRow, error) {
	org, ok := state.Edit[model.OrganizationRow](tx, orgID)
	if !ok {
		return nil, model.Errorf(model.NotFound, "organization not found")
	}

	names, err := model.Merge(named{org.Name, org.Description}, patch)
	if err != nil {
		return nil, err
	}

	if org.DriftRule, err = mergeDriftRule(org.DriftRule, patch); err != nil {
		return nil, err
	}

	if model.Sends(patch, "waves") {
		doc, err := model.Decode[struct {
			Waves model.Waves `json:"waves"`
		}](patch)
		if err != nil {
			return nil, err
		}

		if err := doc.Waves.ValidateDefault(); err != nil {
			return nil, err
		}

		org.Waves = doc.Waves
	}

	if org.MaxKeyLifetime, err = mergeMaxKeyLifetime(org.MaxKeyLifetime, patch); err != nil {
		return nil, err
	}

	renamed := names.Name != org.Name
	if renamed {
		if err := checkOrganizationName(tx, names.Name); err != nil {
			return nil, err
		}

		if err := moveLinks(tx, orgID, "organizations/"+org.Name, "organizations/"+names.Name); err != nil {
			return nil, err
		}
	}

	org.Name = names.Name
	org.Description = names.Description
	org.Version++
	if err := state.Put(tx, org); err != nil || !renamed {
		return org, err
	}

	// Templates can read the organization's name through _host, so their files may now be out of date.
	delivery.NoteRename(tx, lookup.OwnerOf(org))
	return org, nil
}

// ResetAccess replaces the secret key of an organization. It can fail with a NotFound error.
func ResetAccess(tx *state.Tx, orgID string) (model.Access, error) {
	o, ok := state.Edit[model.OrganizationRow](tx, orgID)
	if !ok {
		return model.Access{}, model.Errorf(model.NotFound, "organization not found")
	}

	o.SecretKey = model.NewSecret()
	o.Version++
	return model.Access{AccessKey: o.AccessKey, SecretKey: o.SecretKey}, state.Put(tx, o)
}

// DeleteOrganization deletes an organization with everything in it in one transaction. Its machines keep running
// as they are, and their agents lose access. It can fail with a NotFound error.
func DeleteOrganization(tx *state.Tx, orgID string) error {
	o, err := closeOrganization(tx, orgID)
	if err != nil {
		return err
	}

	deleteRow(tx, o)
	return nil
}

// CreateEnvironment creates an environment with its settings, default waves (how many hosts change together), gates
// (approvals and maintenance windows) and drift rule. It can fail with a NotFound, Invalid or Conflict error.
func CreateEnvironment(tx *state.Tx, orgID string, doc model.Environment) (*model.EnvironmentRow, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return nil, err
	}

	if err := doc.Validate(); err != nil {
		return nil, err
	}

	env := &model.EnvironmentRow{
		Object:      model.NewObject(orgID, orgID, doc.Name),
		Description: doc.Description,
		Waves:       doc.Waves,
		Gates:       doc.Gates,
		PromoteFrom: doc.PromoteFrom,
		DriftRule:   doc.DriftRule,
	}

	return env, createWithSettings(tx, env, doc.Settings)
}

// UpdateEnvironment applies a JSON patch to an environment's name, description, drift rule, default waves (how many
// hosts change together) and gates (approvals and maintenance windows). A rename also updates the links and workflows
// that refer to the environment. It can fail with a NotFound or Invalid error, or a Conflict error if the name is
// taken.
func UpdateEnvironment(tx *state.Tx, orgID, envID string, patch []byte) (*model.EnvironmentRow, error) {
	old, err := lookup.EnvironmentByID(tx, orgID, envID)
	if err != nil {
		return nil, err
	}

	env, _ := state.Edit[model.EnvironmentRow](tx, envID)
	if err := patchEnvironmentFields(env, patch); err != nil {
		return nil, err
	}

	env.Version++
	oldPath := lookup.Path(tx, old)
	if env.Name == old.Name {
		return env, state.Put(tx, env)
	}

	if err := checkNameFree(tx, env); err != nil {
		return nil, err
	}

	if err := state.Put(tx, env); err != nil {
		return nil, err
	}

	if err := renameSource(tx, orgID, old.Name, env.Name); err != nil {
		return nil, err
	}

	if err := renameInSelectors(tx, orgID, old.Name, env.Name); err != nil {
		return nil, err
	}

	// Templates can read the environment's name through _host, so their files may now be out of date.
	delivery.NoteRename(tx, lookup.OwnerOf(env))
	return env, moveLinks(tx, orgID, oldPath, lookup.Path(tx, env))
}

// patchEnvironmentFields applies a JSON patch to an environment's name, description, drift rule, default waves (how
// many hosts change together) and gates (approvals and maintenance windows), without storing it. It can fail with an
// Invalid error.
func patchEnvironmentFields(env *model.EnvironmentRow, patch []byte) error {
	names, err := model.Merge(named{env.Name, env.Description}, patch)
	if err != nil {
		return err
	}

	if env.DriftRule, err = mergeDriftRule(env.DriftRule, patch); err != nil {
		return err
	}

	doc, err := model.Merge(struct {
		Waves       model.Waves `json:"waves"`
		PromoteFrom string      `json:"promoteFrom"`
	}{env.Waves, env.PromoteFrom}, patch)
	if err != nil {
		return err
	}

	if err := doc.Waves.ValidateDefault(); err != nil {
		return err
	}

	env.Name = names.Name
	env.Description = names.Description
	env.Waves = doc.Waves
	env.PromoteFrom = doc.PromoteFrom
	env.Gates, err = mergeGates(env.Gates, patch)
	return err
}

// DeleteEnvironment deletes an environment with its hosts in one transaction. It can fail with a NotFound error, or a
// Conflict error (an InUseError) if any of its hosts has a machine.
func DeleteEnvironment(tx *state.Tx, orgID, envID string) error {
	e, err := lookup.EnvironmentByID(tx, orgID, envID)
	if err != nil {
		return err
	}

	if err := checkEnvironmentHasNoMachines(tx, e); err != nil {
		return err
	}

	return deleteWithHistory(tx, e)
}

// CloneEnvironment copies an environment with its settings and hosts. The copied hosts have no machines (contract
// section 4.1). A copied link that pointed into the original environment points into the copy. It can fail with a
// NotFound or Invalid error, or a Conflict error if the name is taken or an open rollout changes something that would
// be copied.
func CloneEnvironment(tx *state.Tx, orgID, envID, name string) (*model.EnvironmentRow, error) {
	from, err := lookup.EnvironmentByID(tx, orgID, envID)
	if err != nil {
		return nil, err
	}

	if err := revision.CheckReleased(tx, orgID, from.ID); err != nil {
		return nil, err
	}

	if err := revision.CheckPromoted(tx, from); err != nil {
		return nil, err
	}

	to, err := CreateEnvironment(tx, orgID, model.Environment{
		Name:        name,
		Description: from.Description,
		Waves:       from.Waves,
		Gates:       from.Gates,
		PromoteFrom: from.PromoteFrom,
		DriftRule:   from.DriftRule,
		Settings:    lookup.OwnSettings(tx, lookup.OwnerOf(from)),
	})
	if err != nil {
		return nil, err
	}

	// Whoever deploys to an isolated environment has chosen what its hosts read, and so what their copies read.
	to.Isolated = from.Isolated
	if err := state.Put(tx, to); err != nil {
		return nil, err
	}

	for _, h := range lookup.Hosts(tx, orgID, envID) {
		copied, err := copyHost(tx, h, to.ID, h.Name)
		if err != nil {
			return nil, err
		}

		tx.Note(Clone{Original: lookup.OwnerOf(h), Copy: lookup.OwnerOf(copied)})
	}

	return to, pointLinksIntoCopy(tx, from, to)
}

// mergeGates returns the gates in a patch, or old if the patch has none. Gates are replaced as a whole, not merged
// field by field. It can fail with an Invalid error.
func mergeGates(old model.Gates, patch []byte) (model.Gates, error) {
	if !model.Sends(patch, "gates") {
		return old, nil
	}

	doc, err := model.Decode[struct {
		Gates model.Gates `json:"gates"`
	}](patch)
	if err != nil {
		return old, err
	}

	return doc.Gates, doc.Gates.Validate()
}

// renameSource updates the environments that are promoted from a renamed one.
func renameSource(tx *state.Tx, orgID, oldName, newName string) error {
	for _, env := range lookup.All[model.EnvironmentRow](tx, orgID) {
		if env.PromoteFrom != oldName {
			continue
		}

		renamed := *env
		renamed.PromoteFrom = newName
		renamed.Version++
		if err := state.Put(tx, &renamed); err != nil {
			return err
		}
	}

	return nil
}
