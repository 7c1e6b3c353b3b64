package access

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// Workflows act with other people's permissions on the hosts that their selectors match in the latest
// state. Whoever edits something that such a selector refers to therefore chooses those hosts, even if the edit
// delivers nothing or waits for a promotion.

// The keys with which selectors refer to what authors can edit. Some are the short form of a key.
const (
	keyRole        = "role"
	keyHostgroup   = "hostgroup"
	keyApplication = "app"
	keyEnvironment = "env"
	keySetting     = "setting"
)

// reference is a name whose meaning in selectors a transaction changes.
type reference struct {
	key, name string
	at        resolve.Destination // the hosts for which it changes
}

// storedSelector is the selector of a workflow, one of its stages, or a role.
type storedSelector struct {
	text string
	tree selector.Node // nil if the text is invalid
	role string        // the name under which other selectors can refer to it, or "" for a workflow
}

// selectorReach returns the hosts that can join or leave the selection of a workflow, because a transaction edits
// its host groups or something that its selector refers to.
func selectorReach(tx *state.Tx, orgID string) revision.Reach {
	reach := revision.Reach{Hosts: map[string]bool{}, Environments: map[string]bool{}}
	addRegroupedHosts(tx, reach)

	selectors := storedSelectors(tx.Untracked(), orgID)
	if !slices.ContainsFunc(selectors, func(s storedSelector) bool { return s.role == "" }) {
		return reach
	}

	environments := lookup.All[model.EnvironmentRow](tx.Before(), orgID)
	pending := slices.Concat(editedRoles(tx, environments), editedHostgroups(tx), lostNames(tx))
	readsSettings := func(s storedSelector) bool { return strings.Contains(strings.ToLower(s.text), keySetting) }
	if slices.ContainsFunc(selectors, readsSettings) {
		pending = append(pending, editedSettings(tx, orgID)...)
	}

	// pending grows during the loop, because roles can refer to each other.
	seen := map[reference]bool{}
	for i := 0; i < len(pending); i++ {
		ref := pending[i]
		if seen[ref] {
			continue
		}

		seen[ref] = true
		for _, s := range selectors {
			if !ref.isIn(s.tree) {
				continue
			}

			if s.role != "" {
				pending = append(pending, reference{keyRole, s.role, ref.at})
			} else {
				s.addMatches(reach, ref.at, environments)
			}
		}
	}

	return reach
}

// addRegroupedHosts adds the members of the host groups that procedures act on, if a transaction changes who is in such
// a group or in which order.
func addRegroupedHosts(tx *state.Tx, reach revision.Reach) {
	for _, change := range state.Changed[model.HostgroupRow](tx) {
		after := cmp.Or(change.New, &model.HostgroupRow{}).Hosts
		if change.Old == nil || slices.Equal(change.Old.Hosts, after) || !isUsedByWorkflow(tx.Untracked(), change.Old) {
			continue
		}

		// A host that joins or leaves concerns no other member, but a new order concerns them all.
		isRegrouped := func(id string) bool { return slices.Contains(change.Old.Hosts, id) != slices.Contains(after, id) }
		keepsOrder := slices.Equal(
			slices.DeleteFunc(slices.Clone(change.Old.Hosts), isRegrouped), slices.DeleteFunc(slices.Clone(after), isRegrouped))
		for _, id := range slices.Concat(change.Old.Hosts, after) {
			if isRegrouped(id) || !keepsOrder {
				reach.Hosts[id] = true
			}
		}
	}
}

// isUsedByWorkflow reports whether a workflow or one of its stages acts on a host group.
func isUsedByWorkflow(r state.Reader, group *model.HostgroupRow) bool {
	return state.Any[model.WorkflowRow](r, model.Naming(group.ID))
}

// addMatches adds the part of a destination in which the selector can match to a reach.
func (s storedSelector) addMatches(reach revision.Reach, at resolve.Destination, environments []*model.EnvironmentRow) {
	for _, env := range environments {
		switch {
		case at.EnvID != "" && at.EnvID != env.ID, !revision.CanMatchIn(s.text, env.Name):
		case at.HostID != "":
			reach.Hosts[at.HostID] = true
		default:
			reach.Environments[env.ID] = true
		}
	}
}

// storedSelectors returns the selectors of an organization's workflows and roles.
func storedSelectors(r state.Reader, orgID string) (all []storedSelector) {
	add := func(text, role string) {
		if text != "" {
			tree, _ := selector.Parse(text) // an invalid selector refers to nothing
			all = append(all, storedSelector{text, tree, role})
		}
	}

	for _, w := range lookup.All[model.WorkflowRow](r, orgID) {
		add(w.Selector, "")
		for _, stage := range w.Stages {
			add(stage.Selector, "")
		}
	}

	for _, role := range lookup.All[model.RoleRow](r, orgID) {
		add(role.Selector, role.Name)
	}

	return all
}

// editedRoles returns the roles that a transaction renames, creates or deletes, or gives other hosts.
func editedRoles(tx *state.Tx, environments []*model.EnvironmentRow) (refs []reference) {
	for _, c := range state.Changed[model.RoleRow](tx) {
		old := cmp.Or(c.Old, &model.RoleRow{})
		current := cmp.Or(c.New, &model.RoleRow{})
		if old.Name != current.Name {
			refs = append(refs, renamed(keyRole, old.Name, current.Name)...)
			continue
		}

		// A role that assigns something stands for its stored members, which follow its revisions.
		if old.Assigned == current.Assigned && (old.Assigned || followsRename(tx, old.Selector, current.Selector)) {
			continue
		}

		for _, env := range environments {
			if revision.CanMatchIn(old.Selector, env.Name) || revision.CanMatchIn(current.Selector, env.Name) {
				refs = append(refs, reference{keyRole, old.Name, resolve.Destination{EnvID: env.ID}})
			}
		}
	}

	return refs
}

// editedHostgroups returns the host groups that a transaction renames, creates or deletes, or gives other hosts.
func editedHostgroups(tx *state.Tx) (refs []reference) {
	for _, c := range state.Changed[model.HostgroupRow](tx) {
		old := cmp.Or(c.Old, &model.HostgroupRow{})
		current := cmp.Or(c.New, &model.HostgroupRow{})
		if old.Name != current.Name {
			refs = append(refs, renamed(keyHostgroup, old.Name, current.Name)...)
			continue
		}

		occurrences := map[string]int{}
		for _, id := range slices.Concat(model.Union(old.Hosts), model.Union(current.Hosts)) {
			occurrences[id]++
		}

		for id, count := range occurrences {
			if count == 1 {
				host := model.Owner{Level: model.LevelHost, ID: id}
				refs = append(refs, reference{keyHostgroup, old.Name, resolve.DestinationOf(tx.Before(), host)})
			}
		}
	}

	return refs
}

// lostNames returns the applications and environments that a transaction renames or deletes. An unknown name makes a
// selector invalid, which stops its workflow on all hosts.
func lostNames(tx *state.Tx) (refs []reference) {
	for _, c := range state.Changed[model.ApplicationRow](tx) {
		if name := cmp.Or(c.New, &model.ApplicationRow{}).Name; c.Old != nil && c.Old.Name != name {
			refs = append(refs, renamed(keyApplication, c.Old.Name, name)...)
		}
	}

	for _, c := range state.Changed[model.EnvironmentRow](tx) {
		if c.Old != nil && (c.New == nil || c.New.BeingDeleted() || c.New.Name != c.Old.Name) {
			refs = append(refs, renamed(keyEnvironment, c.Old.Name)...)
		}
	}

	return refs
}

// renamed returns the references for names that change their meaning for all hosts. It skips empty names.
func renamed(key string, names ...string) (refs []reference) {
	for _, name := range names {
		if name != "" {
			refs = append(refs, reference{key: key, name: name})
		}
	}

	return refs
}

// editedSettings returns the settings and defaults that a transaction edits, and the links that may lead to them.
func editedSettings(tx *state.Tx, orgID string) (refs []reference) {
	r := tx.Untracked()
	written := revision.DeltaOf(tx.Before(), r, orgID, state.WrittenSince(tx, tx.Before(), revision.IsInput)).Settings
	places := revision.Places(orgID, written, r)

	// Places omits defaults, which have no owner.
	for _, setting := range written {
		for _, key := range setting.Keys {
			places = append(places, revision.Place{Owner: setting.Owner, Key: key})
		}
	}

	for _, place := range places {
		refs = append(refs, reference{keySetting, place.Key, resolve.DestinationOf(r, place.Owner)})
	}

	return refs
}

// isIn reports whether a part of a selector may read the reference.
func (ref reference) isIn(node selector.Node) bool {
	switch node := node.(type) {
	case selector.And:
		return slices.ContainsFunc(node, ref.isIn)
	case selector.Or:
		return slices.ContainsFunc(node, ref.isIn)
	case selector.Not:
		return ref.isIn(node.Node)
	case selector.Term:
		return ref.isInTerm(node)
	}

	return false
}

func (ref reference) isInTerm(term selector.Term) bool {
	family, path, isDotted := strings.Cut(strings.ToLower(term.Key), ".")
	name := strings.ToLower(ref.name)

	// A selector can read a field of a setting's value.
	isName := func(text string) bool {
		return strings.EqualFold(text, name) || (ref.key == keySetting && strings.HasPrefix(text, name+"."))
	}

	switch {
	case !strings.HasPrefix(family, ref.key):
		return false
	case isDotted:
		return isName(path)
	}

	return slices.ContainsFunc(term.Values, func(value selector.Value) bool {
		text := strings.ToLower(value.Text)
		isMatch := term.Operator != selector.Equal || (value.Pattern && selector.Match(text, name))

		// A pattern stays valid without the environment, and still matches the same hosts in all others.
		return isName(text) || (isMatch && ref.key != keyEnvironment)
	})
}
