package revision

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Promotion is a change of a track to the released state of its source.
type Promotion struct {
	Standing
	Diff      Diff                 // from the head of the track
	Promotes  []*model.RevisionRow // the waiting revisions that it delivers, the oldest first
	Remaining []*model.RevisionRow // the waiting revisions that it does not deliver
	Commit    string               // Git commit that the track then runs
}

// PlanPromotion returns the promotion to a track, without writing anything. If upTo is not 0, the promotion omits the
// source's revisions with a higher number. It returns a Conflict error if the source has never released that state.
func PlanPromotion(r state.Reader, track *model.TrackRow, upTo int) (Promotion, error) {
	history := state.Committed(r)
	source := SourceOf(r, track.ID)
	index := NewIndex(history, track.OrgID)
	p := Promotion{Standing: StandingOf(history, track)}
	var omitted []Diff
	for _, row := range p.Waiting {
		switch {
		case IsOpen(r, row):
			p.Remaining = append(p.Remaining, row)
		case upTo > 0 && index.Number(row.ID) > upTo:
			p.Remaining = append(p.Remaining, row)
			omitted = append(omitted, LoadDiff(r, row.OrgID, row.Before, row.After))
		default:
			p.Promotes = append(p.Promotes, row)
		}
	}

	if upTo > 0 {
		if err := p.checkEndsAt(r, index, track, upTo); err != nil {
			return p, err
		}
	}

	p.Diff = promotedRows(r, track, p.withoutMovedRows(r, track, omitted))
	_, p.Commit = Running(history, track.OrgID, source, upTo)
	return p, nil
}

// withoutMovedRows removes from omitted revisions the rows that a host has brought along when it moved to the track.
// The track already has those rows, so a promotion that omits their revision must not take them away.
func (p Promotion) withoutMovedRows(r state.Reader, track *model.TrackRow, omitted []Diff) (kept []Diff) {
	isPromoted := func(name state.RowName) bool {
		return slices.ContainsFunc(p.Promotes, func(row *model.RevisionRow) bool {
			return row.Before != "" && WrittenBy(r, row)(name)
		})
	}

	for _, diff := range omitted {
		kept = append(kept, diff.Only(r, func(name state.RowName) bool {
			isOwn := diff.HostOf(r, name) != "" && diff.environmentOf(r, name) == string(track.ID)
			return !isOwn || Holds(r, track.ID, name) || isPromoted(name)
		}))
	}

	return kept
}

// promotedRows returns the diff from the head of a track to the released state of its source without some revisions,
// which are ordered from the oldest.
func promotedRows(r state.Reader, track *model.TrackRow, omitted []Diff) Diff {
	source := SourceOf(r, track.ID)
	names := namesIn(r, track.OrgID, track.ID, source)
	for _, diff := range omitted {
		// The track does not hold a row that has returned to its earlier value, or that a hotfix has made the same.
		names = append(names, diff.Names()...)
	}

	// If neither track holds one of the environment's own rows, it may have a direct edit that is not released yet.
	head := Head(r, track.ID)
	released := At(r, track.OrgID, source)
	all := DiffOf(head, released, track.OrgID, names)
	direct := all.Only(r, func(name state.RowName) bool {
		return all.environmentOf(r, name) == string(track.ID) && !Holds(r, track.ID, name) && !Holds(r, source, name)
	})

	// A row that is not as an omitted revision has left it was edited directly afterward, and keeps that value.
	rows := direct.Before
	for _, diff := range slices.Backward(omitted) {
		// Read a copy, or omitted would keep the applications of all these revisions in memory.
		diff = diff.Only(r, diff.Before.Has)
		target := state.Overlay(released, withLiveParts, rows)
		earlier := subset(r, diff.Before, func(name state.RowName) bool { return diff.isCurrent(target, name) })
		earlier.Merge(rows)
		rows = earlier
	}

	return DiffOf(head, state.Overlay(released, withLiveParts, rows), track.OrgID, names).For(r, track.ID)
}

// checkEndsAt returns a Conflict error unless the revision with a number is the last one that the promotion delivers,
// and the source has released it without any later one.
func (p Promotion) checkEndsAt(r state.Reader, index *Index, track *model.TrackRow, number int) error {
	i := slices.IndexFunc(p.Waiting, func(row *model.RevisionRow) bool { return index.Number(row.ID) == number })
	source := SourceEnvironment(r, track.ID).Name
	switch {
	case i < 0:
		return model.Errorf(model.Conflict, "revision %d is not waiting for promotion to %s: "+
			"see muster promote for the revisions that are, or use muster revert to go back", number, TrackName(r, track.ID))
	case IsOpen(r, p.Waiting[i]):
		return model.Errorf(model.Conflict, "%s has not released revision %d: finish rollout %s first",
			source, number, p.Waiting[i].Rollout)
	}

	for _, later := range p.Remaining {
		isJoined := func(row *model.RevisionRow) bool { return row.Rollout == later.Rollout && row.Rollout != "" }
		if i := slices.IndexFunc(p.Promotes, isJoined); i >= 0 {
			return model.Errorf(model.Conflict, "%s has released revision %d only together with revision %d: "+
				"promote both or neither", source, index.Number(p.Promotes[i].ID), index.Number(later.ID))
		}
	}

	return nil
}

// CheckKeepsHotfixes returns a Conflict error if the promotion changes something that a hotfix has changed, unless
// it delivers the merge of that hotfix or override has its number. source is the name of the environment that it
// copies.
func (p Promotion) CheckKeepsHotfixes(r state.Reader, source string, override []int) error {
	index := NewIndex(state.Committed(r), p.Diff.OrgID)
	for _, hotfix := range p.Hotfixes {
		number := index.Number(hotfix.ID)
		fix := PeekDiff(r, hotfix)
		parts := replacedParts(r, p.Diff, fix)
		if len(parts) == 0 || slices.Contains(override, number) || p.deliversMerge(r, hotfix) {
			continue
		}

		// The override applies to the whole hotfix, so the caller must see everything that it gives up.
		what := strings.Join(parts, ", ")
		if merge := p.omittedEditOf(r, fix); merge != nil {
			return model.Errorf(model.Conflict, "this would replace hotfix %d (%s). The promotion omits revision %d, "+
				"which changes the same and may be the merge of that fix: promote that revision too. "+
				"Add --override %[1]d only if the earlier revisions include the whole fix",
				number, what, index.Number(merge.ID)).Overridable(number)
		}

		return model.Errorf(model.Conflict, "this would replace hotfix %d (%s). Merge its commit, and apply that to %s "+
			"first. To give up the hotfix, or if another commit has the whole fix, add --override %[1]d",
			number, what, source).Overridable(number)
	}

	return nil
}

// MarkMerged records that a site is being applied from a commit that contains the hotfixes with some commits. Only
// the client can know that, so it counts only if the caller may deploy to the environment that will test the merge.
func MarkMerged(tx *state.Tx, orgID, site string, commits []string, mayDeploy func(envID string) bool) error {
	for _, track := range state.List[model.TrackRow](tx.Before(), model.ObjectsOf(orgID)) {
		first := track.ID
		for SourceOf(tx.Before(), first) != model.MainTrack {
			first = SourceOf(tx.Before(), first)
		}

		if source := SourceEnvironment(tx.Before(), first); source == nil || !mayDeploy(source.ID) {
			continue
		}

		for _, hotfix := range StandingOf(tx.Before(), track).Hotfixes {
			if hotfix.Source.Site != site || !slices.Contains(commits, hotfix.Source.Commit) || isMerged(tx, hotfix) {
				continue
			}

			if err := Update(tx, orgID, hotfix.ID, func(row *model.RevisionRow) { row.Merged = tx.Now() }); err != nil {
				return err
			}
		}
	}

	return nil
}

// isMerged reports whether an apply has merged a hotfix, and was neither canceled nor reverted.
func isMerged(r state.Reader, hotfix *model.RevisionRow) bool {
	isMerge := func(row *model.RevisionRow) bool { return row.Created.Equal(hotfix.Merged) }
	return !hotfix.Merged.IsZero() &&
		!slices.ContainsFunc(state.List[model.RevisionRow](r, model.UndoneRevisionsOf(hotfix.OrgID)), isMerge)
}

// deliversMerge reports whether the promotion includes everything that was applied up to the merge of a hotfix.
func (p Promotion) deliversMerge(r state.Reader, hotfix *model.RevisionRow) bool {
	omitted := p.Remaining
	for id := SourceOf(r, hotfix.Track); id != model.MainTrack; id = SourceOf(r, id) {
		track, _ := state.Get[model.TrackRow](r, string(id)) // SourceOf has found it
		omitted = slices.Concat(omitted, StandingOf(state.Committed(r), track).Waiting)
	}

	return isMerged(r, hotfix) && !slices.ContainsFunc(omitted, func(row *model.RevisionRow) bool {
		return row.Kind == model.RevisionPromotion || !row.Created.After(hotfix.Merged)
	})
}

// omittedEditOf returns the newest revision that stays waiting and changes something that a hotfix has changed, or nil.
func (p Promotion) omittedEditOf(r state.Reader, hotfix Diff) *model.RevisionRow {
	for _, row := range slices.Backward(p.Remaining) {
		if diff, ok := storedDiff(r, row.OrgID, row.ID); ok && len(replacedParts(r, diff, hotfix)) > 0 {
			return row
		}
	}

	return nil
}

// replacedParts describes everything that both diffs change.
func replacedParts(r state.Reader, diff, hotfix Diff) (parts []string) {
	for _, name := range hotfix.Names() {
		if !diff.Before.Has(name) {
			continue
		}

		changed := changedParts(r, diff, name)
		for _, part := range changedParts(r, hotfix, name) {
			if slices.Contains(changed, part) {
				parts = append(parts, part+diff.Describe(r, name))
			}
		}
	}

	return parts
}

// changedParts returns the sorted keys of partsOf in which a diff changes a row.
func changedParts(r state.Reader, diff Diff, name state.RowName) []string {
	parts := func(set *state.RowSet) map[string][]byte {
		row := withLiveParts(r, name, set.Row(r, name))
		app, isApplication := row.(*model.ApplicationRow)
		if !isApplication {
			return map[string][]byte{"": model.ToJSON(versionedPart(r, row))}
		}

		// partsOf omits what a revert cannot be mistaken for, but a hotfix may change anything.
		all := partsOf(r, app)
		secrets := slices.DeleteFunc(slices.Clone(app.Document.Parameters), func(param model.Parameter) bool {
			return model.ParseSecrecy(param.Schema) == nil
		})
		for _, param := range secrets {
			all["parameter "+param.Key+" of "] = model.ToJSON([]any{param.Value})
		}

		for tree, manifest := range app.Manifests {
			all["the content of tree "+tree+" of "] = []byte(manifest.Content)
		}

		all[""] = model.ToJSON([]string{app.Name, app.Document.Description})
		return all
	}

	old := parts(diff.Before)
	current := parts(diff.After)
	return slices.DeleteFunc(model.Union(slices.Collect(maps.Keys(old)), slices.Collect(maps.Keys(current))),
		func(part string) bool { return bytes.Equal(old[part], current[part]) })
}
