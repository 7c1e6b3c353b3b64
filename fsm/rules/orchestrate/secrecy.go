package orchestrate

import (
	"encoding/json"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// ExposedSetting returns the path of a setting whose value would no longer be secret after the transaction, or "" if
// there is none. A setting can be secret only because a parameter with the same key says so. Renaming or deleting that
// parameter, or changing its schema, would then reveal the value. The API calls it before committing, so that it can
// refuse such a write. Its reads cause no transaction conflicts.
func ExposedSetting(tx *state.Tx, orgID string) string {
	r := tx.Untracked()

	// lost has, by key, the parts of a value that an edited parameter no longer marks as secret. Settings on the edited
	// object, and on its use by a host, depend on that object's parameters alone.
	lost := map[string]*model.Secrecy{}
	for _, edit := range parameterEdits(tx) {
		for key, secrecy := range lostSecrets(edit.old, edit.updated) {
			lost[key] = lost[key].Or(secrecy)
			if path := exposedBelow(r, edit.old.Base().ID, key, secrecy); edit.updated != nil && path != "" {
				return path
			}
		}
	}

	if len(lost) == 0 {
		return ""
	}

	// All other settings stay secret as long as any parameter in the organization marks their key as secret.
	owners := organizationOwners(r, orgID)
	for key, secrecy := range lost {
		if lookup.ParameterSchema(r, lookup.OwnerOfOrganizationID(orgID), key).Secrecy.Covers(secrecy) {
			continue
		}

		i := slices.IndexFunc(owners, func(o model.Owner) bool { return hasPlainSetting(r, o.ID, key, secrecy) })
		if i >= 0 {
			return lookup.OwnerPath(r, owners[i]) + "/settings/" + key
		}
	}

	return ""
}

// parameterEdit is an application, platform or distribution before and after a transaction. updated is nil if the
// transaction deleted it.
type parameterEdit struct{ old, updated model.TemplatedRow }

func parameterEdits(tx *state.Tx) (out []parameterEdit) {
	return append(append(editsOf[model.ApplicationRow](tx), editsOf[model.PlatformRow](tx)...),
		editsOf[model.DistributionRow](tx)...)
}

func editsOf[T any, P interface {
	*T
	model.TemplatedRow
	state.Row
}](tx *state.Tx) (out []parameterEdit) {
	for _, e := range state.Changed[T, P](tx) {
		if e.Old == nil {
			continue
		}

		k := parameterEdit{old: P(e.Old)}
		if e.New != nil {
			k.updated = P(e.New)
		}

		out = append(out, k)
	}

	return out
}

// lostSecrets returns, by key, the secrecy (which parts of a value are secret) that an object's parameters declared
// before an edit and no longer fully declare. updated is nil if the object was deleted.
func lostSecrets(old, updated model.TemplatedRow) map[string]*model.Secrecy {
	marked := func(k model.TemplatedRow) map[string]*model.Secrecy {
		out := map[string]*model.Secrecy{}
		for _, p := range *k.ParameterList() {
			if s := model.ParseSecrecy(p.SettingSchema()); s != nil {
				out[p.Key] = out[p.Key].Or(s)
			}
		}

		return out
	}

	out := marked(old)
	if updated == nil {
		return out
	}

	for key, s := range marked(updated) {
		if s.Covers(out[key]) {
			delete(out, key)
		}
	}

	return out
}

// exposedBelow returns the path of a plain setting with the key at an application, platform or distribution, or at one
// of its contexts.
func exposedBelow(r state.Reader, ofID, key string, secrecy *model.Secrecy) string {
	if hasPlainSetting(r, ofID, key, secrecy) {
		return "settings/" + key
	}

	for _, c := range state.List[model.ContextRow](r, model.ContextsOfApplication(ofID)) {
		if hasPlainSetting(r, c.ID, key, secrecy) {
			return lookup.OwnerPath(r, lookup.OwnerOf(c)) + "/settings/" + key
		}
	}

	for _, c := range state.List[model.PlatformContextRow](r, model.AttachmentsOf(ofID)) {
		if hasPlainSetting(r, c.ID, key, secrecy) {
			return lookup.OwnerPath(r, lookup.OwnerOf(c)) + "/settings/" + key
		}
	}

	for _, c := range state.List[model.DistributionContextRow](r, model.AttachmentsOf(ofID)) {
		if hasPlainSetting(r, c.ID, key, secrecy) {
			return lookup.OwnerPath(r, lookup.OwnerOf(c)) + "/settings/" + key
		}
	}

	return ""
}

// organizationOwners returns the owners whose settings apply to all applications, platforms and distributions.
func organizationOwners(r state.Reader, orgID string) []model.Owner {
	out := []model.Owner{lookup.OwnerOfOrganizationID(orgID)}
	for _, g := range lookup.All[model.HostgroupRow](r, orgID) {
		out = append(out, lookup.OwnerOf(g))
	}

	for _, role := range lookup.AssignedRoles(r, orgID) {
		out = append(out, lookup.OwnerOf(role))
	}

	for _, e := range lookup.All[model.EnvironmentRow](r, orgID) {
		out = append(out, lookup.OwnerOf(e))
		for _, h := range lookup.Hosts(r, orgID, e.ID) {
			out = append(out, lookup.OwnerOf(h))
		}
	}

	return out
}

// hasPlainSetting reports whether an owner has a setting with this key whose own schema does not provide the given
// secrecy.
func hasPlainSetting(r state.Reader, ownerID, key string, secrecy *model.Secrecy) bool {
	row, ok := state.Get[model.SettingRow](r, model.SettingKey(ownerID, key))
	return ok && len(row.Value) > 0 && !model.ParseSecrecy(row.Schema).Covers(secrecy)
}

// sameJSON reports whether two documents are equal as JSON. Two empty ones are equal.
func sameJSON(a, b json.RawMessage) bool {
	var x, y any
	if len(a) == 0 || len(b) == 0 {
		return len(a) == len(b)
	}

	return json.Unmarshal(a, &x) == nil && json.Unmarshal(b, &y) == nil && reflect.DeepEqual(x, y)
}

// AddedLinks returns the link settings that a transaction creates or redirects.
func AddedLinks(tx *state.Tx) []state.RowChange[model.SettingRow] {
	return slices.DeleteFunc(state.Changed[model.SettingRow](tx), func(e state.RowChange[model.SettingRow]) bool {
		return e.New == nil || e.New.Kind() != model.SettingLink ||
			(e.Old != nil && e.Old.Link == e.New.Link && e.Old.Kind() == model.SettingLink)
	})
}

// AddedHostLists returns the settings whose host selector the transaction adds or changes.
func AddedHostLists(tx *state.Tx) (all []*model.SettingRow) {
	for _, e := range state.Changed[model.SettingRow](tx) {
		if e.New != nil && e.New.Hosts != "" && (e.Old == nil || e.Old.Hosts != e.New.Hosts) {
			all = append(all, e.New)
		}
	}

	return all
}
