package revision

import (
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
	"github.com/muster-hq/muster/internal/slicesx"
)

// NamesEnvironment reports whether the selector of a host list asks for an environment with an env: term that is not
// negated. A reader of the list sees the members in such environments and in its own, and no others. Otherwise anyone
// who can label a host in Dev could add it to a load balancer in Prod.
func NamesEnvironment(text, environment string) bool {
	tree, err := selector.Parse(text)
	return err == nil && namesEnvironment(tree, environment)
}

func namesEnvironment(node selector.Node, environment string) bool {
	inPart := func(part selector.Node) bool { return namesEnvironment(part, environment) }
	switch node := node.(type) {
	case selector.And:
		return slices.ContainsFunc(node, inPart)
	case selector.Or:
		return slices.ContainsFunc(node, inPart)
	case selector.Term:
		matches, known := matchesEnvironment(node, environment)
		return matches && known
	}

	return false
}

// listAsSeenFrom returns the setting whose readers notice when a host list gains or loses a member in an environment.
// It returns false if nobody does.
func listAsSeenFrom(r state.Reader, list *model.SettingRow, env *model.EnvironmentRow) (model.OwnerKeys, bool) {
	setting := model.OwnerKeys{Owner: list.Owner, Keys: []string{list.Name}}
	if !CanMatchIn(list.Hosts, env.Name) {
		return setting, false
	}

	if NamesEnvironment(list.Hosts, env.Name) {
		return setting, true
	}

	if own := environmentOfOwner(r, list.Owner); own != nil {
		return setting, own.ID == env.ID
	}

	// Only the readers in the member's environment see it, as if the list were set there.
	setting.Owner = model.Owner{Level: model.LevelEnvironment, OrgID: env.OrgID, ID: env.ID}
	return setting, true
}

// environmentOfOwner returns the environment that an owner of settings is or belongs to, or nil.
func environmentOfOwner(r state.Reader, owner model.Owner) *model.EnvironmentRow {
	envID := owner.ID
	if host, ok := state.Get[model.HostRow](r, hostOfOwner(owner, r)); ok {
		envID = host.EnvID()
	}

	env, _ := state.Get[model.EnvironmentRow](r, envID)
	return env
}

// environmentsRekeying returns the track's environments in which the diff can add, replace or remove a public key of a
// host list. Those are all environments that it reaches, if it can change such a key at all.
func (b *reachBuilder) environmentsRekeying(list *model.SettingRow) []*model.EnvironmentRow {
	environments, known := b.rekeyed[list.PublicKey]
	if known || list.PublicKey == "" {
		return environments
	}

	if b.canChangeKey(list.PublicKey) {
		direct := *b
		direct.Reach = Reach{Hosts: map[string]bool{}, Environments: map[string]bool{}}
		direct.owners = nil
		direct.addDiff(nil)
		for id := range direct.Hosts {
			if host, ok := state.Get[model.HostRow](b.latest, id); ok {
				direct.Environments[host.EnvID()] = true
			}
		}

		all := lookup.All[model.EnvironmentRow](b.latest, b.orgID)
		environments = slicesx.Filter(all, func(e *model.EnvironmentRow) bool {
			return direct.Environments[e.ID] && TrackOf(b.latest, e.ID) == b.track
		})
	}

	b.rekeyed[list.PublicKey] = environments
	return environments
}

// canChangeKey reports whether the diff can change which hosts have the parameter APPLICATION:KEY, or its value there.
func (b *reachBuilder) canChangeKey(publicKey string) bool {
	application, key := model.SplitKey(publicKey)
	delta := DeltaOf(b.before, b.latest, b.orgID, b.diff.Names())

	// Roles and labels decide both which applications a host has, and which settings.
	if delta.Roles || len(delta.HostIDs) > 0 {
		return true
	}

	for _, r := range b.states {
		if slices.ContainsFunc(delta.AppIDs, func(id string) bool { return lookup.ApplicationName(r, id) == application }) {
			return true
		}
	}

	return slices.ContainsFunc(Places(b.orgID, delta.Settings, b.states...), func(p Place) bool { return p.Key == key })
}
