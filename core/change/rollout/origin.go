package rollout

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Origin says which requests a rollout delivers, repairs or reverts.
type Origin struct {
	Sites       []string      // names of the sites that were applied
	Track       model.TrackID // the track that it changes
	IsPromotion bool
	IsHotfix    bool
	Created     time.Time
}

// OriginOf returns the origin of a rollout, as far as its revisions have not expired.
func OriginOf(r state.Reader, ro *model.RolloutRow) Origin {
	from := Origin{
		Sites:       []string{ro.Site},
		Track:       ro.Repair.Track,
		IsPromotion: ro.Repair.Track != model.MainTrack && ro.Site == "",
		IsHotfix:    ro.Repair.Track != model.MainTrack && ro.Site != "",
		Created:     ro.Created,
	}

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
		from.IsHotfix = row.Kind == model.RevisionHotfix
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
func (o Origin) Includes(site, envID string, handover Handover) bool {
	if envID != "" {
		return o.Track == model.TrackID(envID)
	}

	return slices.Contains(o.Sites, site) && !handover.Covers(o.Track, o.Created)
}

// Handover has, for each environment with promoteFrom, the time of the newest revision that has yet to be promoted to
// it. An apply leaves its earlier work there to that promotion. The revision may correct a failure, and an apply that
// kept failing would keep a CI workflow from ever promoting it.
type Handover map[model.TrackID]time.Time

// HandoverOf returns an organization's Handover. If isAdding is set, a transaction is creating such a revision.
func HandoverOf(r state.Reader, orgID string, isAdding bool) Handover {
	handover := Handover{}
	committed := state.Committed(r)
	for _, track := range state.List[model.TrackRow](committed, model.ObjectsOf(orgID)) {
		for id := track.ID; id != model.MainTrack; id = revision.SourceOf(committed, id) {
			earlier, _ := state.Get[model.TrackRow](committed, string(id)) // SourceOf has found it
			for _, row := range revision.StandingOf(committed, earlier).Waiting {
				handover[track.ID] = slices.MaxFunc([]time.Time{handover[track.ID], row.Created}, time.Time.Compare)
			}
		}

		if isAdding {
			handover[track.ID] = r.Now()
		}
	}

	return handover
}

// Covers reports whether work that began in a track at some time is left to a promotion.
func (h Handover) Covers(track model.TrackID, began time.Time) bool { return h[track].After(began) }
