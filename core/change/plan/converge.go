package plan

import (
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
)

// Converge plans to apply all resources of an application, and then to run its handlers for any of the keys.
func Converge(r revision.View, installation *model.InstallationRow, keys []string) Draft {
	p := newPlanner(r, installation)
	if p == nil {
		return Draft{}
	}

	if p.failed != nil {
		return p.failure("", p.failed)
	}

	p.applyAll()
	p.handlers(keys...)
	p.addReactions()
	return p.draft
}
