package orchestrate

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ExposedSettings returns the settings whose values would no longer be secret after the transaction. A setting can be
// secret only because a parameter with the same key says so. Renaming or deleting that parameter, or changing its
// schema, would then reveal the value. Its reads cause no transaction conflicts.
func ExposedSettings(tx *state.Tx, orgID string) (exposed []*model.SettingRow) {
	r := tx.Untracked()
	collect := func(ownerIDs []string, key string, secrecy *model.Secrecy) {
		for _, id := range ownerIDs {
			row, ok := state.Get[model.SettingRow](r, model.SettingKey(id, key))
			if ok && len(row.Value) > 0 && !model.ParseSecrecy(row.Schema).Covers(secrecy) {
				exposed = append(exposed, row)
			}
		}
	}

	// lost has, by key, the parts of a value that an edited parameter no longer marks as secret. Settings on the edited
	// object, and on its use by a host, depend on that object's parameters alone.
	lost := map[string]*model.Secrecy{}
	for _, edit := range ParameterEdits(tx) {
		for key, secrecy := range lostSecrets(tx, edit.Old, edit.New) {
			lost[key] = lost[key].Or(secrecy)
			collect(ownersBelow(r, orgID, edit.Old.Base().ID), key, secrecy)
		}
	}

	// All other settings stay secret as long as any parameter in the organization marks their key as secret.
	for key, secrecy := range lost {
		if !lookup.ParameterSchema(r, lookup.OwnerOfOrganizationID(orgID), key).Secrecy.Covers(secrecy) {
			collect(organizationOwners(r, orgID), key, secrecy)
			for _, row := range state.List[model.SettingRow](r, model.ApplicationSettingsOf(orgID)) {
				if row.BaseKey() == key {
					collect([]string{row.Owner.ID}, row.Name, secrecy)
				}
			}
		}
	}

	// A cancel restores rows without a new revision, so BeginRollout has not marked them.
	exposed = append(exposed, revision.UnmarkedRestoredSecrets(tx)...)
	slices.SortFunc(exposed, func(a, b *model.SettingRow) int { return strings.Compare(a.Key(), b.Key()) })
	return slices.CompactFunc(exposed, func(a, b *model.SettingRow) bool { return a.Key() == b.Key() })
}

// ParameterEdit is an application, platform or distribution before and after a transaction. New is nil if the
// transaction deleted it.
type ParameterEdit struct{ Old, New model.TemplatedRow }

// ParameterEdits returns the applications, platforms and distributions that a transaction edits or deletes.
func ParameterEdits(tx *state.Tx) (out []ParameterEdit) {
	return append(append(editsOf[model.ApplicationRow](tx), editsOf[model.PlatformRow](tx)...),
		editsOf[model.DistributionRow](tx)...)
}

func editsOf[T any, P interface {
	*T
	model.TemplatedRow
	state.Row
}](tx *state.Tx) (out []ParameterEdit) {
	for _, e := range state.Changed[T, P](tx) {
		if e.Old == nil {
			continue
		}

		k := ParameterEdit{Old: P(e.Old)}
		if e.New != nil {
			k.New = P(e.New)
		}

		out = append(out, k)
	}

	return out
}

// lostSecrets returns, by key, the secrecy (which parts of a value are secret) that an object's parameters declared
// before an edit and no longer fully declare. updated is nil if the object was deleted.
func lostSecrets(r state.Reader, old, updated model.TemplatedRow) map[string]*model.Secrecy {
	out := lookup.DeclaredSecrets(r, old)
	if updated == nil {
		return out
	}

	for key, s := range lookup.DeclaredSecrets(r, updated) {
		if s.Covers(out[key]) {
			delete(out, key)
		}
	}

	return out
}

// ownersBelow returns the IDs of an application, platform or distribution and of its contexts.
func ownersBelow(r state.Reader, orgID, ofID string) []string {
	// An installation's settings also exist while the host does not have the application.
	var installations []string
	for _, hostID := range state.Keys[model.HostRow](r, model.HostsOfOrganization(orgID)) {
		installations = append(installations, model.InstallationID(hostID, ofID))
	}

	return slices.Concat([]string{ofID},
		model.Union(installations, state.Keys[model.InstallationRow](r, model.InstallationsOfApplication(ofID))),
		state.Keys[model.PlatformContextRow](r, model.AttachmentsOf(ofID)),
		state.Keys[model.DistributionContextRow](r, model.AttachmentsOf(ofID)))
}

// organizationOwners returns the IDs of the owners whose settings apply to all applications, platforms and
// distributions.
func organizationOwners(r state.Reader, orgID string) []string {
	return slices.Concat([]string{orgID},
		state.Keys[model.HostgroupRow](r, model.ObjectsOf(orgID)),
		state.Keys[model.RoleRow](r, model.ObjectsOf(orgID)),
		state.Keys[model.EnvironmentRow](r, model.ObjectsOf(orgID)),
		state.Keys[model.HostRow](r, model.HostsOfOrganization(orgID)))
}

// AddedLinks returns the link settings that a transaction creates or redirects.
func AddedLinks(tx *state.Tx) []state.RowChange[model.SettingRow] {
	return slices.DeleteFunc(state.Changed[model.SettingRow](tx), func(e state.RowChange[model.SettingRow]) bool {
		return e.New == nil || e.New.Kind() != model.SettingLink ||
			(e.Old != nil && e.Old.Link == e.New.Link && e.Old.Kind() == model.SettingLink)
	})
}

// movedLink notes that a link has changed only because its target was renamed or moved.
type movedLink struct{ key, from, to string }

// Clone notes that a transaction has copied an owner of settings.
type Clone struct{ Original, Copy model.Owner }

// AuthoredLinks returns the link settings whose targets the transaction's actor has chosen. It omits links that only
// follow their target, and the links of a clone.
func AuthoredLinks(tx *state.Tx) (links []*model.SettingRow) {
	if len(state.Notes[Clone](tx)) > 0 {
		return nil
	}

	moves := map[string][]movedLink{}
	for _, move := range state.Notes[movedLink](tx) {
		moves[move.key] = append(moves[move.key], move)
	}

	for _, change := range AddedLinks(tx) {
		followed := ""
		if change.Old != nil && change.Old.Kind() == model.SettingLink {
			followed = change.Old.Link
		}

		for _, move := range moves[change.New.Key()] {
			if move.from == followed {
				followed = move.to
			}
		}

		if followed != change.New.Link {
			links = append(links, change.New)
		}
	}

	return links
}

// writtenLink is the key of a link setting whose document a request has sent.
type writtenLink string

// WrittenLinks returns the AuthoredLinks that the actor has sent. It omits the ones that a revert or a cancel restores,
// because someone else has chosen their targets.
func WrittenLinks(tx *state.Tx) []*model.SettingRow {
	isWritten := map[string]bool{}
	for _, key := range state.Notes[writtenLink](tx) {
		isWritten[string(key)] = true
	}

	return slices.DeleteFunc(AuthoredLinks(tx), func(link *model.SettingRow) bool { return !isWritten[link.Key()] })
}

// AddedHostLists returns the settings whose host selector the transaction adds or changes.
func AddedHostLists(tx *state.Tx) (all []*model.SettingRow) {
	for _, e := range state.Changed[model.SettingRow](tx) {
		if e.New != nil && e.New.Hosts != "" && (e.Old == nil || e.Old.ListSource() != e.New.ListSource()) {
			all = append(all, e.New)
		}
	}

	return all
}
