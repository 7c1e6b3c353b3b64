package access

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Marking a value as secret takes effect immediately, in every version of the desired state, and a parameter marks its
// key throughout the organization. The value then stops reaching the hosts outside of its scope, and the fields of
// applications read a mask in its place everywhere. So a write whose revision reaches nobody, such as a new
// application, can still change hosts.

// loss is a public value that a transaction makes secret, with hosts that it then no longer reaches.
type loss struct {
	secret model.SecretRef
	to     resolve.Destination // never the organization
}

// markingReach returns the hosts and environments that read a value which a transaction marks as secret.
func markingReach(tx *state.Tx, orgID string) revision.Reach {
	keys := markedKeys(tx, orgID)
	settings := markedSettings(tx)
	if len(keys)+len(settings) == 0 {
		return revision.Reach{}
	}

	values := markedValues{orgID: orgID, alreadySecret: resolve.NewLocator(tx.Before(), orgID).SecretKeys()}
	for _, r := range revision.Versions(tx.Before(), orgID) {
		for setting := range settings {
			values.addSetting(r, setting.Owner.ID, setting.Key)
		}

		values.addKeys(r, keys)
	}

	return revision.ReadersOf(tx.Before(), orgID, values.settings, values.appIDs)
}

// markedValues collects the places of the values that a transaction marks as secret.
type markedValues struct {
	orgID         string
	alreadySecret map[string]*model.Secrecy // by key
	settings      []model.OwnerKeys
	appIDs        []string // the applications that have such a value as a default
}

// addKeys adds all settings and defaults with some keys.
func (m *markedValues) addKeys(r state.Reader, keys map[string]bool) {
	if len(keys) == 0 {
		return
	}

	for _, id := range lookup.SettingOwnerIDs(r, m.orgID) {
		for _, row := range state.List[model.SettingRow](r, model.SettingsOf(id)) {
			if keys[row.BaseKey()] {
				m.addSetting(r, id, row.Name)
			}
		}
	}

	for _, object := range lookup.TemplatedFor(r, lookup.OwnerOfOrganizationID(m.orgID)) {
		for _, param := range *object.ParameterList() {
			if keys[param.Key] && !isEmpty(param.Value) {
				m.add(r, lookup.OwnerOf(object), param.Key)
			}
		}
	}
}

// addSetting adds a setting, unless it doesn't exist in r or is completely secret already.
func (m *markedValues) addSetting(r state.Reader, ownerID, key string) {
	row, ok := state.Get[model.SettingRow](r, model.SettingKey(ownerID, key))
	if ok && !m.alreadySecret[row.BaseKey()].Or(model.ParseSecrecy(row.Schema)).Whole() {
		m.add(r, row.Owner, key)
	}
}

func (m *markedValues) add(r state.Reader, owner model.Owner, key string) {
	switch owner.Level {
	case model.LevelPlatform, model.LevelDistribution, model.LevelPlatformContext, model.LevelDistributionContext:
		owner = resolve.DestinationOf(r, owner).Recipient(m.orgID)
	case model.Level((*model.ApplicationRow)(nil).Table()):
		m.appIDs = append(m.appIDs, owner.ID)
	}

	m.settings = append(m.settings, model.OwnerKeys{Owner: owner, Keys: []string{key}})
}

// markingWarnings tells the actor which hosts and environments lose a value because a transaction marks it as secret.
func markingWarnings(tx *state.Tx, orgID string, grants Grants) (messages []string) {
	r := tx.Untracked()
	for lost := range lossesOf(tx, orgID) {
		recipient := lost.to.Recipient(orgID)
		if grants.AtOwner(r, recipient).Has(model.PermVisit) && grants.AtOwner(r, lost.secret.Owner).Has(model.PermView) {
			messages = append(messages, resolve.SecretName(r, lost.secret)+" is now secret, and no longer reaches "+
				resolve.RecipientName(r, recipient)+". If hosts there read it, run muster secret share")
		}
	}

	messages = model.Union(messages)
	return messages[:min(len(messages), maxMessages)]
}

// lossesOf returns the losses that a transaction causes. It doesn't look at templates, because a later installation
// could read the value.
func lossesOf(tx *state.Tx, orgID string) map[loss]bool {
	keys := markedKeys(tx, orgID)
	settings := markedSettings(tx)
	if len(keys)+len(settings) == 0 {
		return nil
	}

	environments := lookup.All[model.EnvironmentRow](tx.Before(), orgID)
	losses := map[loss]bool{}
	add := func(value resolve.StoredValue, inheritedBy resolve.Destination) {
		if value.IsSecret || isEmpty(value.Value) || (!keys[value.Key] && !settings[value.SecretRef]) {
			return
		}

		for _, to := range destinationsIn(inheritedBy, environments) {
			if !resolve.Reaches(tx.Untracked(), value.SecretRef, to) {
				losses[loss{value.SecretRef, to}] = true
			}
		}
	}

	names := slices.Collect(maps.Keys(keys))
	for setting := range settings {
		names = append(names, setting.Key)
	}

	for _, r := range revision.Versions(tx.Before(), orgID) {
		locator := resolve.NewLocator(r, orgID)
		for _, chain := range organizationChains(r, orgID) {
			for _, key := range names {
				value, _ := locator.Locate(chain, key)
				add(value, resolve.Destination{})
			}
		}

		for _, link := range state.List[model.SettingRow](r, model.LinksOf(orgID)) {
			value, _ := locator.LocateLink(link)
			add(value, resolve.DestinationOf(r, link.Owner))
		}
	}

	return losses
}

// markedKeys returns the keys that the parameters of an organization mark as secret after a transaction, as far as they
// didn't before.
func markedKeys(tx *state.Tx, orgID string) map[string]bool {
	editsParameters := func(table string) bool {
		return slices.Contains([]string{"application", "platform", "distribution", "track", "unreleased"}, table)
	}

	keys := map[string]bool{}
	if len(state.WrittenSince(tx, tx.Before(), editsParameters)) == 0 {
		return keys
	}

	before := resolve.NewLocator(tx.Before(), orgID).SecretKeys()
	for key, secrecy := range resolve.NewLocator(tx.Untracked(), orgID).SecretKeys() {
		if !before[key].Covers(secrecy) {
			keys[key] = true
		}
	}

	return keys
}

// markedSettings returns the settings whose own schema a transaction makes secret.
func markedSettings(tx *state.Tx) map[model.SecretRef]bool {
	settings := map[model.SecretRef]bool{}
	for _, c := range state.Changed[model.SettingRow](tx) {
		if c.New == nil {
			continue
		}

		// A setting that is new in the latest state can still exist in an older version.
		old := &model.SettingRow{}
		if c.Old != nil {
			old = c.Old
		}

		if !model.ParseSecrecy(old.Schema).Covers(model.ParseSecrecy(c.New.Schema)) {
			settings[model.SecretRef{Owner: c.New.Owner, Key: c.New.Name}] = true
		}
	}

	return settings
}

// organizationChains returns one chain for each place that holds values of the organization: its own settings, the
// settings of its roles, host groups, platforms and distributions, and the defaults of all parameters.
func organizationChains(r state.Reader, orgID string) []resolve.Chain {
	org := lookup.OwnerOfOrganizationID(orgID)
	chains := []resolve.Chain{{Owners: []model.Owner{org}}}
	for _, role := range lookup.All[model.RoleRow](r, orgID) {
		chains = append(chains, resolve.Chain{Owners: []model.Owner{lookup.OwnerOf(role)}})
	}

	for _, group := range lookup.All[model.HostgroupRow](r, orgID) {
		chains = append(chains, resolve.Chain{Owners: []model.Owner{lookup.OwnerOf(group)}})
	}

	for _, object := range lookup.TemplatedFor(r, org) {
		chains = append(chains, resolve.Chain{Owners: []model.Owner{lookup.OwnerOf(object)}, Templated: object})
	}

	return chains
}

// destinationsIn replaces the organization by its environments, and returns any other destination unchanged.
func destinationsIn(to resolve.Destination, environments []*model.EnvironmentRow) (all []resolve.Destination) {
	if to != (resolve.Destination{}) {
		return []resolve.Destination{to}
	}

	for _, env := range environments {
		all = append(all, resolve.Destination{EnvID: env.ID})
	}

	return all
}

func isEmpty(value []byte) bool { return slices.Contains([]string{"", `""`, "null"}, string(value)) }
