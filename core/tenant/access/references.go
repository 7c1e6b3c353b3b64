package access

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// checkReferences returns a Forbidden error if a transaction makes a setting or a host group refer to something that
// the actor may not see, or links to a secret that doesn't reach the link. A hotfix needs no such check, because its
// author may read all secrets.
func checkReferences(tx *state.Tx, orgID string, grants Grants) error {
	r := tx.Untracked()
	if err := checkLinks(tx, orgID, grants); err != nil {
		return err
	}

	if err := checkSettingReferences(tx, orgID, grants); err != nil {
		return err
	}

	for _, change := range state.Changed[model.HostgroupRow](tx) {
		if err := checkHostgroup(r, change, grants); err != nil {
			return err
		}
	}

	return nil
}

func checkLinks(tx *state.Tx, orgID string, grants Grants) error {
	isWritten := map[string]bool{}
	for _, link := range orchestrate.WrittenLinks(tx) {
		isWritten[link.Key()] = true
	}

	r := tx.Untracked()
	locator := resolve.NewLocator(r, orgID)
	for _, link := range orchestrate.AuthoredLinks(tx) {
		target := linkLevel(r, orgID, link.Link)
		if !grants.At(target.EnvID, target.HostID).Has(model.PermView) {
			return model.Errorf(model.Forbidden,
				"setting %q: you may not read the target %s: link to a setting that you may read", link.Name, link.Link)
		}

		// Someone else's link must not force a reader of the secret to share it in order to revert. It stays withheld.
		value, _ := locator.LocateLink(link)
		if !isWritten[link.Key()] && grants.mayRead(r, value.SecretRef) {
			continue
		}

		if to := resolve.DestinationOf(r, link.Owner); value.IsSecret && !resolve.Reaches(r, value.SecretRef, to) {
			return resolve.WithheldError(r, "the link "+link.Name, value.SecretRef, to)
		}
	}

	return nil
}

// checkSettingReferences is like checkLinks, for the references in settings. It only sees the values that a setting's
// own level inherits. For all others, the resolver withholds secrets and masks what the viewer may not see.
func checkSettingReferences(tx *state.Tx, orgID string, grants Grants) error {
	r := tx.Untracked()
	for _, row := range orchestrate.AddedReferences(tx) {
		to := resolve.DestinationOf(r, row.Owner)
		for _, value := range resolve.NewLocator(r, orgID).LocateReferences(row) {
			if value.IsDirect && !grants.AtOwner(r, value.Owner).Has(model.PermView) {
				return model.Errorf(model.Forbidden,
					"setting %q: you may not read %q where it is set: refer to a setting that you may read", row.Name, value.Key)
			}

			if value.IsSecret && !resolve.Reaches(r, value.SecretRef, to) {
				return resolve.WithheldError(r, "the setting "+row.Name, value.SecretRef, to)
			}
		}
	}

	return nil
}

// linkLevel returns the level of a link's target. If the target doesn't exist, it returns the level around it, because
// the target may be created later.
func linkLevel(r state.Reader, orgID, link string) (level Level) {
	target, _ := model.ParseLink(link) // the write has validated it
	env, err := lookup.ByName[model.EnvironmentRow](r, orgID, target.Environment)
	if err != nil {
		return level
	}

	level.EnvID = env.ID
	if host, err := lookup.HostByName(r, orgID, env.ID, target.Host); err == nil {
		level.HostID = host.ID
	}

	return level
}

// checkHostgroup returns a Forbidden error if a host that the actor may not see joins or leaves a host group.
func checkHostgroup(r state.Reader, change state.RowChange[model.HostgroupRow], grants Grants) error {
	if change.New == nil || grants.Everywhere().Has(model.PermView) {
		return nil
	}

	joinsOrLeaves := map[string]bool{}
	for _, id := range slices.Concat(cmp.Or(change.Old, &model.HostgroupRow{}).Hosts, change.New.Hosts) {
		joinsOrLeaves[id] = !joinsOrLeaves[id]
	}

	for id, isMoved := range joinsOrLeaves {
		if !isMoved {
			continue
		}

		if host, exists := state.Get[model.HostRow](r, id); exists && !grants.OnHost(host).Has(model.PermView) {
			return model.Errorf(model.Forbidden, "this would add a host that you may not see to host group %q, "+
				"or remove one: ask an administrator of the organization", change.New.Name)
		}
	}

	return nil
}

// followsRename reports whether two selectors differ only in the environments that a transaction renames.
func followsRename(tx *state.Tx, old, current string) bool {
	for _, c := range state.Changed[model.EnvironmentRow](tx) {
		if c.Old != nil && c.New != nil && c.Old.Name != c.New.Name {
			old = revision.RenameEnvironment(old, c.Old.Name, c.New.Name)
		}
	}

	return old == current
}
