package rollout

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Origin says which requests a rollout delivers, repairs or reverts.
type Origin struct {
	Sites       []string      // names of the sites that were applied
	Track       model.TrackID // the track that it changes
	IsPromotion bool
}

// OriginOf returns the origin of a rollout, as far as its revisions have not expired.
func OriginOf(r state.Reader, ro *model.RolloutRow) Origin {
	from := Origin{Sites: []string{ro.Site}, Track: ro.Repair.Track, IsPromotion: ro.Repair.Track != model.MainTrack}
	for _, id := range ro.Revisions {
		row, ok := state.Get[model.RevisionRow](r, model.RevisionKey(ro.OrgID, id))

		// A revert has no source of its own.
		for ok && row.Reverts != "" {
			row, ok = state.Get[model.RevisionRow](r, model.RevisionKey(ro.OrgID, row.Reverts))
		}

		if !ok {
			continue
		}

		from.Track = row.Track
		if row.Kind == model.RevisionPromotion {
			from.IsPromotion = true
		} else {
			from.Sites = append(from.Sites, row.Source.Site)
		}
	}

	return from
}

// Includes reports whether the rollout is for the environment with promoteFrom that has an ID. If envID is "", it
// reports whether the rollout is for a site.
func (o Origin) Includes(site, envID string) bool {
	if envID != "" {
		return o.Track == model.TrackID(envID)
	}

	return slices.Contains(o.Sites, site)
}
