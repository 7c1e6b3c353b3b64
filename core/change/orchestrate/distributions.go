package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateDistribution creates a distribution with its settings, files and parameters. If flavor is not empty, the
// flavor's defaults are added to the settings. It returns a NotFound error if the organization does not exist, an
// Invalid error with one message per mistake, and a Conflict error if the name is taken.
func CreateDistribution(
	tx *state.Tx, orgID string, doc model.Distribution, flavor string,
) (*model.DistributionRow, error) {
	doc, err := cloneOf(doc)
	if err != nil {
		return nil, err
	}

	settings, err := withFlavorDefaults(doc.Settings, flavor)
	if err != nil {
		return nil, err
	}

	doc.Settings = nil
	doc.ClearServerFields()
	d := &model.DistributionRow{Templated: model.Templated{Object: model.NewObject(orgID, orgID, doc.Name)}, Document: doc}
	if err := checkNew(tx, d); err != nil {
		return nil, err
	}

	return d, createWithSettings(tx, d, settings)
}

// withFlavorDefaults returns settings plus the flavor's defaults for the keys that settings lacks. It returns an
// Invalid error for an unknown flavor.
func withFlavorDefaults(settings []model.Setting, flavor string) ([]model.Setting, error) {
	if flavor == "" {
		return settings, nil
	}

	f, ok := model.FlavorNamed(flavor)
	if !ok {
		return nil, model.Errorf(model.Invalid, "there is no flavor %q: choose one of %s", flavor, model.FlavorNames())
	}

	for _, p := range f.Parameters {
		if !slices.ContainsFunc(settings, func(s model.Setting) bool {
			return slices.Contains(model.Spellings(p.Key), s.Key)
		}) {
			settings = append(settings, model.Setting{Key: p.Key, Value: p.Value, Schema: p.Schema})
		}
	}

	return settings, nil
}

// UpdateDistribution changes a distribution except its settings, files and parameters, which have their own routes
// (contract section 1.6). It can fail with a NotFound or Invalid error, or a Conflict error if the name is taken or it
// is locked.
func UpdateDistribution(tx *state.Tx, orgID, id string, patch []byte) (*model.DistributionRow, error) {
	if _, err := lookup.ByID[model.DistributionRow](tx, orgID, id); err != nil {
		return nil, err
	}

	d, _ := state.Edit[model.DistributionRow](tx, id)
	return d, updateTemplated(tx, d, func() (name string, err error) {
		d.Document, err = model.Merge(d.Document, patch)
		d.Document.ClearServerFields()
		d.Document.Settings = nil
		return d.Document.Name, err
	})
}

// DeleteDistribution deletes a distribution that no host has. It can fail with a NotFound error, or a Conflict error if
// it is locked or in use (an InUseError).
func DeleteDistribution(tx *state.Tx, orgID, id string) error {
	d, err := lookup.ByID[model.DistributionRow](tx, orgID, id)
	if err != nil {
		return err
	}

	if err := checkUnlocked(d); err != nil {
		return err
	}

	if err := checkDetached[model.DistributionContextRow](tx, d); err != nil {
		return err
	}

	deleteRow(tx, d)
	return nil
}

// CloneDistribution copies a distribution with its settings, parameters, picture and files. It can fail with a
// NotFound, Invalid or Conflict error.
func CloneDistribution(tx *state.Tx, orgID, id, name string) (*model.DistributionRow, error) {
	from, err := lookup.ByID[model.DistributionRow](tx, orgID, id)
	if err != nil {
		return nil, err
	}

	doc := from.Document
	doc.Name = name
	doc.Settings = lookup.OwnSettings(tx, lookup.OwnerOf(from))
	to, err := CreateDistribution(tx, orgID, doc, "")
	if err != nil {
		return nil, err
	}

	copyParts(&from.Templated, &to.Templated)
	if err := state.Put(tx, to); err != nil {
		return nil, err
	}

	return to, pointLinksIntoCopy(tx, from, to)
}

// LockDistribution locks a distribution with its files and parameters against changes, or unlocks it. It can fail with
// a NotFound error.
func LockDistribution(tx *state.Tx, orgID, id string, locked bool) error {
	if _, err := lookup.ByID[model.DistributionRow](tx, orgID, id); err != nil {
		return err
	}

	return lockTemplated(tx, orgID, id, locked)
}
