package lookup

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SecretSetting is a stored setting, and the parts of its value that are secret.
type SecretSetting struct {
	*model.SettingRow
	Secrecy *model.Secrecy
}

// SecretSettings returns the secret settings of all owners in an organization, and the set of the keys that any setting
// or parameter marks as secret. It reads every setting, so use it sparingly.
func SecretSettings(r state.Reader, orgID string) (settings []SecretSetting, keys map[string]bool) {
	keys = map[string]bool{}
	declared := SecretParameters(r, orgID)
	for key := range declared {
		keys[key] = true
	}

	for _, ownerID := range SettingOwnerIDs(r, orgID) {
		for _, row := range state.List[model.SettingRow](r, model.SettingsOf(ownerID)) {
			if secrecy := declared[row.BaseKey()].Or(model.ParseSecrecy(row.Schema)); secrecy != nil {
				settings = append(settings, SecretSetting{row, secrecy})
				keys[row.Name] = true
			}
		}
	}

	return settings, keys
}

// SettingOwnerIDs returns the IDs of all objects of an organization that can have settings.
func SettingOwnerIDs(r state.Reader, orgID string) []string {
	ids := slices.Concat([]string{orgID},
		state.Keys[model.HostgroupRow](r, model.ObjectsOf(orgID)),
		state.Keys[model.RoleRow](r, model.ObjectsOf(orgID)),
		state.Keys[model.EnvironmentRow](r, model.ObjectsOf(orgID)),
		state.Keys[model.HostRow](r, model.HostsOfOrganization(orgID)))
	for _, object := range TemplatedFor(r, OwnerOfOrganizationID(orgID)) {
		id := object.Base().ID
		ids = append(ids, id)
		ids = append(ids, state.Keys[model.InstallationRow](r, model.InstallationsOfApplication(id))...)
		ids = append(ids, state.Keys[model.PlatformContextRow](r, model.AttachmentsOf(id))...)
		ids = append(ids, state.Keys[model.DistributionContextRow](r, model.AttachmentsOf(id))...)
	}

	return ids
}
