package plan

import (
	"reflect"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Affects reports whether a write that moves a host from one view to another may need tasks there. It lists the hosts
// of a rollout before they are planned, so it neither renders nor stores anything, and the plan may turn out to be
// empty.
func (s *Scope) Affects(was, is revision.View) bool {
	previous := InstallationsByPosition(was, was.HostID())
	current := InstallationsByPosition(is, is.HostID())
	return len(previous) != len(current) || slices.ContainsFunc(current, func(installed *model.InstallationRow) bool {
		i := slices.IndexFunc(previous, func(old *model.InstallationRow) bool { return old.ID == installed.ID })
		if i < 0 || (!s.Delta.Unsent && slices.Contains(s.editedApps(), installed.AppID)) {
			return true
		}

		old := previous[i].Services
		isSwitched := len(old)+len(installed.Services) > 0 && !reflect.DeepEqual(old, installed.Services)
		return isSwitched || s.changesValue(was, is, installed)
	})
}

// manyKeys is the number of changed settings up to which they are read one by one. That keeps the transaction from
// conflicting with requests that change other settings.
const manyKeys = 8

// changesValue reports whether a written key that an installation uses is forced, or has another effective value. A
// value that is overridden closer to the host does not change.
func (s *Scope) changesValue(was, is revision.View, installed *model.InstallationRow) bool {
	app, _ := state.Get[model.ApplicationRow](is, installed.AppID)
	var keys []string
	for _, written := range s.places {
		if usageOf(is, app).uses(written.Key) && isWithin(written.Owner, installed, is, was) {
			keys = append(keys, written.Key)
		}
	}

	if len(keys) == 0 {
		return false
	}

	chainOf := resolve.ChainOf
	if len(s.places) > manyKeys {
		chainOf = resolve.ListedChain
	}

	old := chainOf(was, lookup.OwnerOf(installed))
	current := chainOf(is, lookup.OwnerOf(installed))
	return slices.ContainsFunc(model.Union(keys), func(key string) bool {
		return s.isForcedKey(is, installed, key) ||
			resolve.Fingerprint(was, old, key) != resolve.Fingerprint(is, current, key)
	})
}

func (s *Scope) isForcedKey(view revision.View, installed *model.InstallationRow, key string) bool {
	return slices.ContainsFunc(s.Delta.ForcedKeys, func(forced model.OwnerKeys) bool {
		isKey := func(written string) bool { return forced.Owner.BaseKey(written) == key }
		return slices.ContainsFunc(forced.Keys, isKey) && isWithin(forced.Owner, installed, view)
	})
}
