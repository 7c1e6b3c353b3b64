package delivery

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// OwnTrack returns the track of an environment. It returns a Conflict error if the environment has no PromoteFrom.
func OwnTrack(r state.Reader, env *model.EnvironmentRow) (*model.TrackRow, error) {
	track, ok := state.Get[model.TrackRow](r, env.ID)
	if !ok {
		return nil, model.Errorf(model.Conflict, "environment %s receives every change directly, because it has no "+
			"promoteFrom: set that to the environment in which you test changes first", env.Name)
	}

	return track, nil
}

// Promote copies the released state of a track's source to the track, and begins ro to deliver it. It returns a
// Conflict error if the promotion would replace a hotfix or restore something that was canceled or reverted in the
// track, unless override has that revision's number.
func Promote(
	tx *state.Tx, ro *model.RolloutRow, track *model.TrackRow, p revision.Promotion, override []int, waves model.Waves,
) (begun bool, err error) {
	r := tx.Untracked()
	target := revision.TrackName(r, track.ID)
	source := revision.SourceEnvironment(r, track.ID).Name
	if err := p.CheckKeepsHotfixes(r, source, override); err != nil {
		return false, err
	}

	if err := p.Diff.CheckNoUndo(tx, p.Undone, override); err != nil {
		return false, err
	}

	if err := revision.SetRows(tx, track.ID, p.Diff); err != nil {
		return false, err
	}

	for _, row := range p.Promotes {
		// The hosts get tasks even if the original request has sent none, because their template may change too.
		options := row.Options
		options.Unsent = false
		NoteOptions(tx, track.OrgID, options)
	}

	EditTrack(tx, track.ID, model.RevisionPromotion, p.Diff)
	DescribeRevision(tx, model.RevisionSource{Commit: p.Commit})
	ro.Title = fmt.Sprintf("Promote %s to %s", listRevisions(tx.Before(), p.Promotes, source), target)
	if begun, err = BeginRollout(tx, ro, waves); err != nil {
		return false, err
	}

	return begun, revision.Update(tx, ro.OrgID, ro.Revisions[len(ro.Revisions)-1], func(row *model.RevisionRow) {
		row.Promotes = revision.IDs(p.Promotes)
		row.Remaining = revision.IDs(p.Remaining)
	})
}

// listRevisions returns the numbers of some revisions for a title, as in "40, 41 and 43". Without any, it names the
// environment that they would come from.
func listRevisions(r state.Reader, rows []*model.RevisionRow, source string) string {
	const maxListed = 5
	if len(rows) == 0 {
		return "the state of " + source
	}

	numbers := slicesx.Map(revision.Numbers(r, rows[0].OrgID, revision.IDs(rows)...), strconv.Itoa)

	last := len(numbers) - 1
	switch {
	case last == 0:
		return numbers[0]
	case last >= maxListed:
		return fmt.Sprintf("%d revisions up to %s", len(numbers), numbers[last])
	}

	return strings.Join(numbers[:last], ", ") + " and " + numbers[last]
}

// Hotfix runs the writes of a site against the state of one track, and changes that track alone. It returns a
// description of each change that it omits because it belongs to another environment.
//
// It returns an Invalid error if the writes change nothing in the track, or change something that has no versions. It
// returns a Conflict error if they restore something that was canceled or reverted in the track, unless override has
// that revision's number.
func Hotfix(tx *state.Tx, track *model.TrackRow, override []int, writes func() error) (omitted []string, err error) {
	tx.AllowLarge()
	var all revision.Diff
	err = tx.Scratch(func() (err error) {
		if err := revision.CheckOut(tx, track.ID); err != nil {
			return err
		}

		all, err = runHotfix(tx, track.OrgID, writes)
		return err
	})
	if err != nil {
		return nil, err
	}

	head := revision.Head(tx.Untracked(), track.ID)
	diff := all.For(head, track.ID)
	for _, name := range all.Names() {
		if !diff.Before.Has(name) {
			omitted = append(omitted, all.Describe(head, name))
		}
	}

	if diff.IsEmpty() {
		return nil, model.Errorf(model.Invalid, "this hotfix changes nothing in %s", revision.TrackName(tx, track.ID))
	}

	undone := revision.StandingOf(tx.Before(), track).Undone
	if err := diff.CheckNoUndo(tx, undone, override); err != nil {
		return nil, err
	}

	EditTrack(tx, track.ID, model.RevisionHotfix, diff)
	return omitted, revision.SetRows(tx, track.ID, diff)
}

// runHotfix runs the writes of a site, and returns what they have changed.
func runHotfix(tx *state.Tx, orgID string, writes func() error) (revision.Diff, error) {
	w := &write{orgID: orgID, earlier: tx.Snapshot()}
	if err := ApplySite(tx, orgID, writes); err != nil {
		return revision.Diff{}, err
	}

	r := tx.Untracked()
	w.names = state.WrittenSince(tx, w.earlier, func(table string) bool { return !state.IsSystemTable(table) })
	for _, name := range w.names {
		if !revision.IsLiveChange(w.earlier, r, name) {
			continue
		}

		what := "an object of type " + name.Table
		if row, ok := state.GetRow(r, name.Table, name.Key); ok && lookup.URLPath(row, r) != "" {
			what = lookup.URLPath(row, r)
		}

		return revision.Diff{}, model.Errorf(model.Invalid, "a hotfix cannot change %s, which has no version for each "+
			"environment: change only applications, roles, host groups, settings, labels and installations", what)
	}

	return revision.DiffOf(w.earlier, r, orgID, w.names), checkRoleConflicts(tx, w)
}

// TakesOver is a note that the transaction's revision replaces all unreleased revisions of a track.
type TakesOver model.TrackID

// UnreleasedIn returns the unreleased revisions that were made for a track, which includes its direct ones.
func UnreleasedIn(r state.Reader, orgID string, track model.TrackID) []*model.UnreleasedRow {
	return slices.DeleteFunc(revision.ListUnreleased(r, orgID), func(u *model.UnreleasedRow) bool {
		if u.Track == model.MainTrack {
			return u.Direct != track
		}

		return u.Track != track
	})
}
