package orchestrate

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// SealKeyOf describes the keys of an organization. Error: NotFound.
func SealKeyOf(r state.Reader, orgID string) (model.SealKey, error) {
	if _, err := lookup.OrganizationByID(r, orgID); err != nil {
		return model.SealKey{}, err
	}
	d, ok := state.DataKeysOf(r, orgID)
	if !ok {
		return model.SealKey{}, nil
	}
	newest := d.Versions[len(d.Versions)-1]
	doc := model.SealKey{ID: newest.ID, Created: model.FormatTime(newest.Created), ClusterKey: newest.By, Rotating: len(d.Versions) > 1}
	if keys, ok := state.Get[model.OrgKey](r, orgID); ok {
		doc.Generation, doc.AgentsWithOldKeys = keys.Public.Generation, agents.AgentsWithOldKeys(r, orgID)
	}
	return doc, nil
}

// RotateSealKey gives an organization a new data key, and new keys for its agents. A duty seals the existing rows again.
// Errors: NotFound (the organization, or it has no key yet), Conflict (a rotation is in progress).
func RotateSealKey(tx *state.Tx, orgID string) (model.SealKey, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return model.SealKey{}, err
	}
	if err := state.RotateDataKey(tx, orgID); err != nil {
		return model.SealKey{}, err
	}
	if err := agents.RotateKeys(tx, orgID); err != nil {
		return model.SealKey{}, err
	}
	return SealKeyOf(tx, orgID)
}
