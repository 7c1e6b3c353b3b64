package revision

import (
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Standing is what has happened since the last promotion to a track. It is derived from the history, so that cancels
// and reverts have nothing to keep up to date. Each list starts with the oldest revision.
type Standing struct {
	Promotion int // number of the last promotion that is in effect, or 0

	Waiting  []*model.RevisionRow // revisions of the source that have not been promoted, including open ones
	Hotfixes []*model.RevisionRow // hotfixes that are in effect
	Undone   []*model.RevisionRow // canceled or reverted revisions of the track that a promotion could bring back
}

// StandingOf reads the history back to the last promotion that is in effect in a track.
func StandingOf(r state.Reader, track *model.TrackRow) (s Standing) {
	source := SourceOf(r, track.ID)
	undone := map[string]bool{}
	var older []string // IDs of waiting revisions from before the last promotion
	for number, row := range Newest(r, track.OrgID, 0) {
		if row.ID == track.Since {
			break
		}

		if row.Track == source && isPromotable(row) {
			s.Waiting = append(s.Waiting, row)
		}

		if row.Track == track.ID && s.addOwn(row, undone) {
			older = row.Remaining
			s.Promotion = number
			break
		}
	}

	// The remaining revisions in undone are older than the last promotion, and were reverted one by one.
	for _, row := range rowsByID(r, track.OrgID, slices.Sorted(maps.Keys(undone))) {
		s.Undone = append(s.Undone, row)
		older = slices.Concat(older, row.Promotes)
	}

	s.Waiting = append(s.Waiting, slices.DeleteFunc(rowsByID(r, track.OrgID, older), func(row *model.RevisionRow) bool {
		return row.Canceled
	})...)

	if s.Promotion > 0 {
		s.addEarlierUndone(r, track, s.Promotion)
	}

	index := NewIndex(r, track.OrgID)
	for _, rows := range [][]*model.RevisionRow{s.Waiting, s.Hotfixes, s.Undone} {
		slices.SortFunc(rows, func(a, b *model.RevisionRow) int { return index.Number(a.ID) - index.Number(b.ID) })
	}

	return s
}

// addOwn adds a revision of the track itself, and reports whether it is a promotion that is in effect. undone has the
// IDs of the revisions that later ones revert, and is updated.
func (s *Standing) addOwn(row *model.RevisionRow, undone map[string]bool) bool {
	if row.Canceled || undone[row.ID] {
		delete(undone, row.ID)
		s.Undone = append(s.Undone, row)
		return false
	}

	for _, id := range row.Undoes {
		undone[id] = true
	}

	if row.Kind == model.RevisionHotfix {
		s.Hotfixes = append(s.Hotfixes, row)
	}

	return row.Kind == model.RevisionPromotion
}

// addEarlierUndone adds the revisions that were undone before the promotion with the number last, as far back as the
// promotions have omitted something that is still waiting. Nobody has decided yet whether that part may come back.
func (s *Standing) addEarlierUndone(r state.Reader, track *model.TrackRow, last int) {
	waiting := IDs(s.Waiting)
	isWaiting := func(id string) bool { return slices.Contains(waiting, id) }
	for _, row := range Newest(r, track.OrgID, last+1) {
		switch {
		case row.ID == track.Since:
			return
		case row.Track != track.ID:
		case row.Canceled || row.RevertedBy != "":
			if !slices.Contains(IDs(s.Undone), row.ID) {
				s.Undone = append(s.Undone, row)
			}
		case row.Kind == model.RevisionPromotion && !slices.ContainsFunc(row.Remaining, isWaiting):
			return
		}
	}
}

// isPromotable reports whether the tracks that are promoted from a revision's track need a promotion to get it.
func isPromotable(row *model.RevisionRow) bool {
	return (row.Waits || row.EditsTrack()) && !row.Canceled && !row.Withdraws
}

// NextTracks returns the tracks that need a promotion to get a revision. They may have had one already.
func NextTracks(r state.Reader, row *model.RevisionRow) []*model.TrackRow {
	if !isPromotable(row) {
		return nil
	}

	return slices.DeleteFunc(ListTracks(r, row.OrgID), func(track *model.TrackRow) bool {
		return SourceOf(r, track.ID) != row.Track
	})
}

// rowsByID returns the revisions with the given IDs that have not expired.
func rowsByID(r state.Reader, orgID string, ids []string) (rows []*model.RevisionRow) {
	for _, id := range ids {
		if row, ok := state.Get[model.RevisionRow](r, model.RevisionKey(orgID, id)); ok {
			rows = append(rows, row)
		}
	}

	return rows
}

// IDs returns the IDs of some revisions.
func IDs(rows []*model.RevisionRow) (ids []string) {
	for _, row := range rows {
		ids = append(ids, row.ID)
	}

	return ids
}

// IsOpen reports whether a revision belongs to an open rollout.
func IsOpen(r state.Reader, row *model.RevisionRow) bool {
	u, ok := state.Get[model.UnreleasedRow](r, model.RolloutKey(row.OrgID, row.Rollout))
	return ok && u.Open
}

// Running returns the last revision that a track has released, or nil, and the Git commit that it runs, or "". If upTo
// is not 0, it ignores the revisions with a higher number.
func Running(r state.Reader, orgID string, track model.TrackID, upTo int) (last *model.RevisionRow, commit string) {
	const maxSearched = 1000 // an organization without a site has no commit at all
	start := &model.TrackRow{}
	if row, ok := state.Get[model.TrackRow](r, string(track)); ok {
		start = row
	}

	below := 0
	if upTo > 0 {
		below = upTo + 1
	}

	searched := 0
	undone := map[string]bool{}
	for _, row := range Newest(r, orgID, below) {
		if row.ID == start.Since {
			return cmp.Or(last, row), start.Commit
		}

		searched++
		if last != nil && searched > maxSearched {
			break
		}

		if row.Track != track || row.Canceled || undone[row.ID] || IsOpen(r, row) {
			continue
		}

		last = cmp.Or(last, row)
		for _, id := range row.Undoes {
			undone[id] = true
		}

		// The commit of a direct revision may include others that are still waiting.
		if row.Kind == model.RevisionPromotion || (row.Source.Commit != "" && row.Kind != model.RevisionDirect) {
			return last, row.Source.Commit
		}
	}

	return last, ""
}
