package rollout

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A host leaves its host lists before the turn that removes its role, not during it. A turn cannot be taken back, and
// its change must be sent in the same commit. So when the host is chosen for a wave, it is only marked as leaving. The
// HostLister then omits it, and its turn starts once the readers of the lists have applied them. After a cancel, the
// mark means nothing, and the host returns to its lists.
//
// The same mark puts a host into the lists that it reads itself. Its turn starts as soon as those are stored.

// mustChangeLists reports whether a host has to leave or enter host lists before its turn.
func (s status) mustChangeLists(r state.Reader, row *model.RolloutHostRow) bool {
	if !s.Unreleased || row.Order == nil || len(row.Order.Leaves)+len(row.Order.Enters) == 0 {
		return false
	}

	return !slices.Contains(revision.PositionOf(r, row.HostID), s.ID)
}

// leaving returns the hosts that are on their way out of their host lists.
func (s status) leaving(r state.Reader) []*model.RolloutHostRow {
	if !s.Ordered {
		return nil
	}

	return s.where(func(row *model.RolloutHostRow) bool { return row.Leaving && s.mustChangeLists(r, row) })
}

// awaitedReaders returns the IDs of the hosts that may have to apply a list before the leaving hosts can start.
func (s status) awaitedReaders(r state.Reader) []string {
	leaving := s.leaving(r)
	if len(leaving) == 0 {
		return nil
	}

	return delivery.NewRoster(r, s.OrgID).ReadersOfLeftLists(leaving)
}

// unlisting returns how far each leaving host is, by host ID.
func (s status) unlisting(r state.Reader) map[string]delivery.Unlisting {
	leaving := s.leaving(r)
	if len(leaving) == 0 {
		return nil
	}

	progress := delivery.NewRoster(r, s.OrgID).UnlistingOf(leaving)
	for id := range progress {
		if progress[id] == delivery.UnlistingFailed && s.SkipsStuck {
			progress[id] = delivery.Unlisted
		}
	}

	return progress
}

func (s status) hasFailedUnlisting(r state.Reader) bool {
	return slices.Contains(slices.Collect(maps.Values(s.unlisting(r))), delivery.UnlistingFailed)
}

// startHosts returns the step that starts the turns of some hosts and stores ro. If any of them has yet to leave its
// host lists, the step does that instead, or omits the host until it has left.
func (w World) startHosts(r state.Reader, s status, ro *model.RolloutRow, rows []*model.RolloutHostRow) step {
	listed := slices.DeleteFunc(slices.Clone(rows), func(row *model.RolloutHostRow) bool {
		return row.Leaving || !s.mustChangeLists(r, row)
	})
	if len(listed) > 0 {
		return step{rollout: new(*s.RolloutRow), rows: listed, each: markLeaving}
	}

	progress := s.unlisting(r)
	rows = slices.DeleteFunc(rows, func(row *model.RolloutHostRow) bool {
		return progress[row.HostID] != delivery.Unlisted
	})
	if len(rows) == 0 {
		return step{}
	}

	return step{rollout: ro, rows: rows, each: w.startHost}
}

func markLeaving(tx *state.Tx, _ *model.RolloutRow, row *model.RolloutHostRow) error {
	row.Leaving = true
	return state.Put(tx, row)
}
