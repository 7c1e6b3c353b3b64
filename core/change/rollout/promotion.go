package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// PromotionRequest says what to promote to an environment, and how.
type PromotionRequest struct {
	UpTo     int   // number of the last revision to promote, or 0 for all that the source has released
	Override []int // numbers of the revisions whose refusals the caller overrules
	Waves    model.Waves
}

// Promote delivers the released state of an environment's source to the environment. It returns the promotion's
// rollout, which is stored only if begun is true, because a promotion may change no host. The rollout is nil if
// there is nothing to promote.
//
// Besides the errors of delivery.Promote, it returns a Conflict error if the environment has no source, or if a
// revision is failing or unfinished there or on a host of an earlier role.
func Promote(tx *state.Tx, env *model.EnvironmentRow, req PromotionRequest) (_ *model.RolloutRow, begun bool, _ error) {
	track, err := delivery.OwnTrack(tx, env)
	if err != nil {
		return nil, false, err
	}

	p, err := revision.PlanPromotion(tx, track, req.UpTo)
	if err != nil {
		return nil, false, err
	}

	if len(p.Promotes) == 0 && p.Diff.IsEmpty() {
		return nil, false, nil
	}

	source := revision.SourceEnvironment(tx, track.ID)
	if err := checkProven(tx.Before(), source, p, req.Override); err != nil {
		return nil, false, err
	}

	ro := delivery.NewRollout(tx, env.OrgID)
	ro.Paced = hasSourceFailures(tx.Before(), source, p) // a host can go alone only if there are waves
	begun, err = delivery.Promote(tx, ro, track, p, req.Override, req.Waves)
	if err != nil || !begun {
		return ro, begun, err
	}

	s := load(tx, ro)
	if err := s.checkVouched(tx, env, p, req.Override); err != nil {
		return nil, false, err
	}

	return ro, true, s.checkPredecessors(tx.Untracked(), env, req.Override)
}

// LastPromoted returns the number of the newest promotion to an environment that is in effect, or 0.
func LastPromoted(r state.Reader, env *model.EnvironmentRow) int {
	if track, ok := state.Get[model.TrackRow](r, env.ID); ok {
		return revision.StandingOf(r, track).Promotion
	}

	return 0
}

// CheckNothingWaits returns a Conflict error if an environment with promoteFrom has yet to receive revisions that its
// source has not released.
func CheckNothingWaits(r state.Reader, env *model.EnvironmentRow) error {
	track, _ := state.Get[model.TrackRow](r, env.ID)
	if waiting := revision.StandingOf(r, track).Waiting; len(waiting) > 0 {
		return model.Errorf(model.Conflict, "nothing to promote: %s has not released its newest revisions: "+
			"see muster rollout show %s", env.PromoteFrom, waiting[0].Rollout)
	}

	return nil
}

// checkProven returns a Conflict error if a released revision is failing or unfinished on the hosts of an environment,
// unless override has its number. A service that is down there counts against the newest revision.
//
// A revision without waves is released before any host has tried it.
func checkProven(r state.Reader, env *model.EnvironmentRow, p revision.Promotion, override []int) error {
	d := doubtOf(r, env, p, override)
	if d.problem == "" {
		return nil
	}

	return model.Errorf(model.Conflict, "%s: see %s. To promote it anyway, add --override %d",
		d.problem, d.command, d.revision).Overridable(d.revision)
}

// doubt says why a revision may not work.
type doubt struct {
	revision int
	problem  string
	command  string // shows the details
}

// doubtOf returns what checkProven objects to, or the zero value.
func doubtOf(r state.Reader, env *model.EnvironmentRow, p revision.Promotion, override []int) doubt {
	index := revision.NewIndex(r, env.OrgID)
	passed := map[string]bool{} // hosts on which a later revision has succeeded, by ID
	checked := map[string]bool{}
	for _, row := range slices.Backward(p.Promotes) {
		ro, ok := state.Get[model.RolloutRow](r, model.RolloutKey(row.OrgID, row.Rollout))
		if !ok || checked[ro.ID] {
			continue
		}

		checked[ro.ID] = true
		number := index.Number(row.ID)
		if problem := load(r, ro).problemIn(r, env, p, passed); problem != "" && !slices.Contains(override, number) {
			return doubt{number, fmt.Sprintf("revision %d %s", number, problem), "muster rollout show " + ro.ID}
		}
	}

	if len(p.Promotes) == 0 {
		return doubt{}
	}

	newest := index.Number(p.Promotes[len(p.Promotes)-1].ID)
	if outage, command := outageIn(r, env); outage != "" && !slices.Contains(override, newest) {
		return doubt{newest, fmt.Sprintf("revision %d may not work, because %s", newest, outage), command}
	}

	return doubt{}
}

// outageIn names a service that is down or unhealthy on a managed host of an environment, or returns "". command
// shows the details.
func outageIn(r state.Reader, env *model.EnvironmentRow) (outage, command string) {
	for _, host := range lookup.All[model.HostRow](r, env.ID) {
		for _, drift := range state.List[model.DriftRow](r, model.DriftOf(host.ID)) {
			if drift.IsOutage() && !host.Observed && toleranceReason(r, host, drift) == "" {
				name := env.Name + "/" + host.Name
				return drift.Title() + " is down or unhealthy on " + name, "muster drift list " + model.ShellWord(name)
			}
		}
	}

	return "", ""
}

// problemIn says why a rollout does not prove that its revisions work in an environment, or returns "". passed has the
// hosts that have succeeded in a later rollout, and gains the ones that have succeeded in this one.
func (s status) problemIn(
	r state.Reader, env *model.EnvironmentRow, p revision.Promotion, passed map[string]bool,
) (problem string) {
	if s.planning {
		return "is still being planned"
	}

	isInSource := func(role model.DependentRole) bool { return role.EnvID == env.ID }
	if s.checksDependents && slices.ContainsFunc(s.Dependents.Roles, isInSource) {
		problem = "has not finished, because " + checkingDependents
	}

	rows := s.where(func(row *model.RolloutHostRow) bool {
		return row.EnvID == env.ID && delivery.HasMachine(r, row.HostID)
	})
	isTried := slices.ContainsFunc(rows, func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutSucceeded
	})
	for _, row := range rows {
		host := env.Name + "/" + row.Name
		switch {
		case row.State == model.RolloutSucceeded:
			passed[row.HostID] = true
		case row.State == model.RolloutFailed && !s.hasPassedLater(r, row, p, passed):
			problem = "has failed on " + host
		case row.State.Open() && (!isTried || !delivery.IsUnreachable(r, row.HostID)):
			problem = cmp.Or(problem, "has not finished on "+host)
		}
	}

	return problem
}

// hasPassedLater reports whether a host that has failed a rollout is in passed, or has succeeded without the help of a
// revision that the promotion leaves behind. A site's own values for the source environment don't count as such help.
func (s status) hasPassedLater(
	r state.Reader, row *model.RolloutHostRow, p revision.Promotion, passed map[string]bool,
) bool {
	if passed[row.HostID] {
		return !hasFailures(r, row.HostID)
	}

	staysBehind := func(correction *model.RolloutRow) bool {
		isOf := func(rev *model.RevisionRow) bool { return slices.Contains(correction.Revisions, rev.ID) }
		isManual := cmp.Or(OriginOf(r, correction).Sites...) == ""
		_, isUnreleased := state.Get[model.UnreleasedRow](r, correction.Key())
		return slices.ContainsFunc(p.Remaining, isOf) || (isManual && !slices.ContainsFunc(p.Promotes, isOf)) ||
			(isUnreleased && slices.Contains(revision.PositionOf(r, row.HostID), correction.ID))
	}

	// A failed handler also stops counting without a repair, once its application is gone.
	// A dismissed change, which is deleted, proves nothing.
	isMoot := row.Reason == "" && !s.VerifiesIn(row.EnvID) && len(agents.ChangesOf(r, row)) > 0 &&
		countLaterChanges(r, row) <= maxLaterChanges && !hasFailures(r, row.HostID)
	isRepaired := s.isObsolete(r, row) && len(repairsOf(r, row)) > 0
	return (isMoot || isRepaired) && !slices.ContainsFunc(correctionsOf(r, row), staysBehind)
}

// ReturnTo restores the state that a track had released at a time, and returns the rollout that delivers it. It cancels
// the track's open rollouts. The errors are the same as for orchestrate.ReturnTo.
func ReturnTo(
	tx *state.Tx, orgID string, track model.TrackID, at time.Time, waves model.Waves,
) (*model.RolloutRow, revision.Return, error) {
	ro := delivery.NewRollout(tx, orgID)
	for _, u := range delivery.UnreleasedIn(tx, orgID, track) {
		open, ok := state.Get[model.RolloutRow](tx, u.Key())
		if !ok || !u.Open {
			continue
		}

		if err := markReverted(tx, *open, ro.ID); err != nil {
			return nil, revision.Return{}, err
		}
	}

	back, err := orchestrate.ReturnTo(tx, ro, track, at, waves)
	back.Actions = slices.DeleteFunc(back.Actions, func(action *model.RevisionRow) bool {
		hosts := state.List[model.RolloutHostRow](tx.Before(), model.ObjectsOf(model.RolloutKey(orgID, action.Rollout)))
		return action.RevertedBy != "" || !slices.ContainsFunc(hosts, func(host *model.RolloutHostRow) bool {
			return host.Undo != nil && revision.TrackOf(tx.Before(), host.EnvID) == track
		})
	})

	return ro, back, err
}

// maxWaiting is how many waiting revisions the document of a track lists.
const maxWaiting = 100

// Tracks describes the environments that the caller may read, each after its source. The result is empty if no
// environment has PromoteFrom.
func (h History) Tracks() (docs []model.Track) {
	r := h.viewer.State
	if len(h.tracks) == 0 {
		return nil
	}

	depth := func(env *model.EnvironmentRow) (n int) {
		for ; env != nil && n <= revision.MaxTracks; n++ {
			env = revision.SourceEnvironment(r, model.TrackID(env.ID))
		}

		return n
	}

	envs := slices.SortedFunc(slices.Values(lookup.All[model.EnvironmentRow](r, h.viewer.OrgID)),
		func(a, b *model.EnvironmentRow) int {
			return cmp.Or(cmp.Compare(depth(a), depth(b)), cmp.Compare(a.Name, b.Name))
		})

	for _, env := range envs {
		if h.viewer.mayRead(env.ID, "") {
			docs = append(docs, h.describeTrack(env))
		}
	}

	return docs
}

func (h History) describeTrack(env *model.EnvironmentRow) model.Track {
	r := h.viewer.State
	id := revision.TrackOf(r, env.ID)
	doc := model.Track{
		Environment: env.Name,
		PromoteFrom: env.PromoteFrom,
		Waiting:     []model.Revision{},
		Hotfixes:    []model.Revision{},
	}

	last, commit := revision.Running(r, env.OrgID, id, 0)
	doc.Commit = commit
	if last != nil && h.isVisible(last) {
		doc.Revision = new(h.describe(h.viewer.index.Number(last.ID), last))
	}

	track, hasOwn := state.Get[model.TrackRow](r, env.ID)
	if !hasOwn {
		return doc
	}

	for _, u := range h.unreleased {
		if u.Open && u.Track == id {
			doc.Rollout = u.Rollout
		}
	}

	p, _ := revision.PlanPromotion(r, track, 0) // only a number can be wrong
	doc.Waiting = h.describeVisible(p.Waiting[max(len(p.Waiting)-maxWaiting, 0):])
	doc.MoreWaiting = len(p.Waiting) - len(doc.Waiting)
	doc.Hotfixes = h.describeVisible(p.Hotfixes)
	doc.Differences = len(p.Diff.Names())
	doc.MayPromote = h.viewer.Grants.Throughout(env.ID).Has(model.PermEdit) && (len(p.Promotes) > 0 || doc.Differences > 0)
	if source := revision.SourceEnvironment(r, id); source != nil && h.viewer.mayRead(source.ID, "") {
		doc.Blocked = doubtOf(r, source, p, nil).problem
	}

	return doc
}

// describeVisible returns the documents of the revisions that the caller may see. The result is not nil.
func (h History) describeVisible(rows []*model.RevisionRow) []model.Revision {
	docs := []model.Revision{}
	for _, row := range rows {
		if h.isVisible(row) {
			docs = append(docs, h.describe(h.viewer.index.Number(row.ID), row))
		}
	}

	return docs
}

// awaitedBy returns the names of the readable environments to which a revision has yet to be promoted.
func (h History) awaitedBy(row *model.RevisionRow) (names []string) {
	for _, track := range revision.NextTracks(h.viewer.State, row) {
		if h.waiting[track.ID] == nil {
			h.waiting[track.ID] = map[string]bool{}
			for _, waiting := range revision.StandingOf(h.viewer.State, track).Waiting {
				h.waiting[track.ID][waiting.ID] = true
			}
		}

		if h.waiting[track.ID][row.ID] && h.viewer.mayRead(track.Key(), "") {
			names = append(names, revision.TrackName(h.viewer.State, track.ID))
		}
	}

	slices.Sort(names)
	return names
}

// PromotionDiff shows how promoting up to a revision, or everything for 0, would change an environment. The diff is
// empty if the environment has no source. It returns a Conflict error if that revision cannot be promoted.
func (h History) PromotionDiff(env *model.EnvironmentRow, upTo int) (doc model.PromotionDiff, err error) {
	r := h.viewer.State
	track, hasOwn := state.Get[model.TrackRow](r, env.ID)
	if !hasOwn {
		return model.PromotionDiff{Revisions: []int{}, Objects: []model.RevisionObject{}}, nil
	}

	p, err := revision.PlanPromotion(r, track, upTo)
	if err != nil {
		return doc, err
	}

	doc.Revisions = append([]int{}, h.viewer.index.Numbers(revision.IDs(p.Promotes)...)...)
	doc.Objects, doc.MoreObjects = document.NewPromotionChanges(r, track, p, h.viewer.See).Objects(true)
	return doc, nil
}
