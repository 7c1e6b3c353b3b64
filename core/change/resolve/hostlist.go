package resolve

import (
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// listedFor is the cache key of a host list's value for the readers in one environment.
type listedFor struct {
	members     *byte // identifies the stored value, which never changes
	selector    string
	environment string
}

// limitHostList removes the members of a host list that are neither in the environment of chain nor in one that the
// list's selector names. It does nothing for other values, or if chain has no environment. A link into an environment
// therefore yields the list as that environment sees it.
func (e *Effective) limitHostList(r state.Reader, chain Chain) {
	if e.selector == "" || len(e.Value) == 0 {
		return
	}

	for _, owner := range chain.Owners {
		if owner.Level != model.LevelEnvironment {
			continue
		}

		key := listedFor{members: &e.Value[0], selector: e.selector, environment: lookup.EnvironmentName(r, owner.ID)}
		e.Value = state.Cached(r, key, func() json.RawMessage {
			return visibleMembers(e.Value, key.selector, key.environment)
		})
		e.selector = ""
	}
}

func visibleMembers(value json.RawMessage, selector, environment string) json.RawMessage {
	members := []model.ListedHost{}
	_ = json.Unmarshal(value, &members) // Muster wrote the value

	isVisible := map[string]bool{environment: true}
	for _, member := range members {
		if _, known := isVisible[member.Environment]; !known {
			isVisible[member.Environment] = revision.NamesEnvironment(selector, member.Environment)
		}
	}

	isHidden := func(member model.ListedHost) bool { return !isVisible[member.Environment] }
	return model.ToJSON(slices.DeleteFunc(members, isHidden))
}
