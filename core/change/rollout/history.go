package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// maxRevisionHosts is how many hosts that have a revision, or that lack it, are named.
const maxRevisionHosts = 100

// History builds the API documents of an organization's revisions for one caller, and hides what the caller may not
// see. It is not safe for concurrent use.
type History struct {
	viewer     Viewer
	unreleased []*model.UnreleasedRow
	tracks     []*model.TrackRow
	waiting    map[model.TrackID]map[string]bool // IDs of the revisions that wait for each track, filled on first use
}

// NewHistory returns the history as the caller of a viewer may see it.
func NewHistory(v Viewer) History {
	v.index = v.revisionIndex()
	return History{
		viewer:     v,
		unreleased: revision.ListUnreleased(v.State, v.OrgID),
		tracks:     revision.ListTracks(v.State, v.OrgID),
		waiting:    map[model.TrackID]map[string]bool{},
	}
}

// Get returns the revision with a number. It returns a NotFound error if there is none, or if the caller may read
// nothing that it changes.
func (h History) Get(number int) (*model.RevisionRow, error) {
	row, err := revision.ByNumber(h.viewer.State, h.viewer.OrgID, number)
	if err == nil && !h.isVisible(row) {
		return nil, revision.NotFound(number)
	}

	return row, err
}

func (h History) rollout(id string) (*model.RolloutRow, bool) {
	return state.Get[model.RolloutRow](h.viewer.State, model.RolloutKey(h.viewer.OrgID, id))
}

func (h History) revision(id string) (*model.RevisionRow, bool) {
	return state.Get[model.RevisionRow](h.viewer.State, model.RevisionKey(h.viewer.OrgID, id))
}

// hasRows reports whether a revision has recorded rows. An action on a selection has none, and neither has the revert
// of a canceled revision.
func hasRows(row *model.RevisionRow) bool { return row.Edit.Applications || len(row.Edit.Owners) > 0 }

// visibleParts reports whether the caller may read any of the objects that a revision changes, and all of them.
func (h History) visibleParts(row *model.RevisionRow) (some, all bool) {
	visible := slicesx.Map(row.Edit.Owners, func(owner model.Owner) bool { return h.viewer.See(owner, false) })

	if row.Edit.Applications {
		visible = append(visible, h.viewer.mayRead("", ""))
	}

	return slices.Contains(visible, true), !slices.Contains(visible, false)
}

func (h History) isVisible(row *model.RevisionRow) bool {
	if hasRows(row) {
		some, _ := h.visibleParts(row)
		return some
	}

	if h.viewer.Grants.IsUniform() && h.viewer.mayRead("", "") {
		return true
	}

	// Without rows, only the rollout says which hosts the revision concerns.
	_, err := h.viewer.Get(row.Rollout)
	return err == nil
}

// RevisionFilter selects revisions. Empty fields select all.
type RevisionFilter struct {
	Site, Actor string
	HostID      string // the revision changes the host's own objects, or its rollout includes the host
}

// List returns up to limit visible revisions that match f, the newest first, and reports whether there are more. below
// is the number of the previous page's last revision, or 0 for the first page.
func (h History) List(f RevisionFilter, below, limit int) (docs []model.Revision, more bool) {
	for number, row := range revision.Newest(h.viewer.State, h.viewer.OrgID, below) {
		if (f.Actor != "" && row.Actor != f.Actor) || !h.concerns(row, f.HostID) || !h.isVisible(row) {
			continue
		}

		// The document has the site only if the caller may know it.
		doc := h.describe(number, row)
		if f.Site != "" && doc.Site != f.Site {
			continue
		}

		if len(docs) == limit {
			return docs, true
		}

		docs = append(docs, doc)
	}

	return docs, false
}

// concerns reports whether a revision matches RevisionFilter.HostID.
func (h History) concerns(row *model.RevisionRow, hostID string) bool {
	if hostID == "" || slices.ContainsFunc(row.Edit.Owners, func(owner model.Owner) bool { return owner.ID == hostID }) {
		return true
	}

	return slices.ContainsFunc(h.rolloutsOf(row), func(ro *model.RolloutRow) bool {
		// A canceled revision will never reach a host that has not had its turn.
		host, ok := state.Get[model.RolloutHostRow](h.viewer.State, model.RolloutHostKey(ro.Key(), hostID))
		return ok && (!row.Canceled || !host.Started.IsZero())
	})
}

// rolloutsOf returns the rollout of a revision, followed by the ones that delivered it before they were replaced.
func (h History) rolloutsOf(row *model.RevisionRow) (rollouts []*model.RolloutRow) {
	for id := row.Rollout; id != ""; {
		ro, ok := h.rollout(id)
		if !ok || !slices.Contains(ro.Revisions, row.ID) {
			break
		}

		rollouts = append(rollouts, ro)
		id = ro.Replaces
	}

	return rollouts
}

func (h History) describe(number int, row *model.RevisionRow) model.Revision {
	doc := model.Revision{
		Number:      number,
		Title:       row.Title,
		State:       h.stateOf(row),
		Created:     model.FormatTime(row.Created),
		Actor:       row.Actor,
		Rollout:     row.Rollout,
		Reverts:     h.viewer.index.Number(row.Reverts),
		RevertedBy:  h.viewer.index.Number(row.RevertedBy),
		Kind:        row.Kind,
		Promotes:    h.viewer.index.Numbers(row.Promotes...),
		AwaitedBy:   h.awaitedBy(row),
		Environment: revision.TrackName(h.viewer.State, row.Track),
	}

	// The title and the messages may name any of the objects.
	_, seesAll := h.visibleParts(row)
	seesCause := h.viewer.mayRead(row.Cause.EnvID, row.Cause.HostID)
	if !seesAll {
		doc.Title = "Change several objects, including some that you may not see"
	}

	if seesAll && seesCause {
		doc.Site = row.Source.Site
		doc.Commit = row.Source.Commit
		doc.Author = row.Source.Author
		doc.Message = row.Source.Message
		if doc.Site == "" {
			doc.Message = cmp.Or(doc.Message, row.Cause.Message)
		}
	}

	return doc
}

func (h History) stateOf(row *model.RevisionRow) model.RevisionState {
	isOpen := slices.ContainsFunc(h.unreleased, func(u *model.UnreleasedRow) bool {
		return u.Open && slices.Contains(u.Revisions, row.ID)
	})
	switch {
	case row.RevertedBy != "":
		return model.RevisionReverted
	case row.Canceled:
		return model.RevisionCanceled
	case isOpen:
		return model.RevisionOpen
	case row.Before != "":
		return model.RevisionReleased
	}

	// An action on a selection writes each host's rows in its turn, so it is complete only when its rollout is.
	switch ro, ok := h.rollout(row.Rollout); {
	case ok && ro.Outcome == model.RolloutCanceled:
		return model.RevisionCanceled
	case ok && ro.Active && load(h.viewer.State, ro).state().Open():
		return model.RevisionOpen
	}

	return model.RevisionReleased
}

// Details returns the document of a revision, with its objects and hosts.
func (h History) Details(number int, row *model.RevisionRow) model.RevisionDetails {
	doc := model.RevisionDetails{Revision: h.describe(number, row)}
	doc.Objects, doc.MoreObjects = document.NewRevisionChanges(h.viewer.State, row, h.viewer.See).Objects(false)

	have := h.hostsWith(row)
	if revert, ok := h.revision(row.RevertedBy); ok && !row.Canceled {
		reverted := h.hostsWith(revert)
		maps.DeleteFunc(have, func(hostID string, _ *model.RolloutHostRow) bool { return reverted[hostID] != nil })
	}

	doc.Have = h.describeHosts(slices.Collect(maps.Values(have)), h.deliveryOf(row))
	doc.Lack = h.hostsAwaiting(row, have)

	_, hasRollout := h.rollout(row.Rollout)
	doc.MayRevert = row.RevertedBy == "" && (hasRollout || hasRows(row)) && h.MayRevert(row)
	return doc
}

// deliveryOf returns a function that describes how a host has received a revision. If a revision that joined it has
// overwritten its values, that tells the hosts which had the original values from the hosts which never did.
func (h History) deliveryOf(row *model.RevisionRow) func(*model.RolloutHostRow) model.RevisionHost {
	overwriter := h.viewer.overwriterOf(row)
	number := h.viewer.index.Number(overwriter)
	rollouts := h.rolloutsOf(row)
	return func(host *model.RolloutHostRow) model.RevisionHost {
		doc := model.RevisionHost{Failed: host.State == model.RolloutFailed}
		if overwriter == "" {
			return doc
		}

		doc.Reason = fmt.Sprintf("received it only together with revision %d, which overwrites values of it", number)
		for _, ro := range rollouts {
			turn, ok := state.Get[model.RolloutHostRow](h.viewer.State, model.RolloutHostKey(ro.Key(), host.HostID))
			if !ok || turn.Started.IsZero() || slices.Contains(ro.Revisions, overwriter) {
				continue
			}

			doc.Reason = fmt.Sprintf("had its values before revision %d overwrote them", number)
			if turn.State == model.RolloutFailed {
				doc.Reason = fmt.Sprintf("had failed with its values before revision %d overwrote them", number)
			}

			break
		}

		return doc
	}
}

// hostsWith returns the hosts to which a revision was delivered, by ID. Each has its row in the last rollout that
// reached it. For a canceled revision, it returns only the hosts that are still ahead.
func (h History) hostsWith(row *model.RevisionRow) map[string]*model.RolloutHostRow {
	r := h.viewer.State
	hosts := map[string]*model.RolloutHostRow{}
	if row.Canceled {
		for _, u := range h.unreleased {
			if slices.Contains(u.Revisions, row.ID) {
				h.addHostsAhead(hosts, u)
			}
		}

		return hosts
	}

	for _, ro := range slices.Backward(h.rolloutsOf(row)) {
		s := load(r, ro)
		for _, host := range s.rows {
			// A failed host that awaits a retry counts as pending, although it has the revision.
			hasEnded := host.State == model.RolloutSucceeded || host.State == model.RolloutFailed
			if hasEnded || h.viewer.shownState(s, host) == model.RolloutRunning {
				hosts[host.HostID] = host
			}
		}
	}

	return hosts
}

// addHostsAhead adds the hosts that have had their turn in the rollout of u.
func (h History) addHostsAhead(hosts map[string]*model.RolloutHostRow, u *model.UnreleasedRow) {
	for _, id := range state.Keys[model.PositionRow](h.viewer.State, model.AheadWith(u.Rollout)) {
		if row, ok := state.Get[model.RolloutHostRow](h.viewer.State, model.RolloutHostKey(u.Key(), id)); ok {
			hosts[id] = row
		}
	}
}

// hostsAwaiting describes the hosts that are pending in the rollout of a revision, except for the ones that have it.
func (h History) hostsAwaiting(row *model.RevisionRow, have map[string]*model.RolloutHostRow) model.RevisionHosts {
	ro, ok := h.rollout(row.Rollout)
	if !ok || ro.Outcome != "" || row.RevertedBy != "" {
		return model.RevisionHosts{Items: []model.RevisionHost{}}
	}

	s := h.viewer.load(ro)
	gates := newPacer(h.viewer.State, ro)
	pending := s.where(func(host *model.RolloutHostRow) bool {
		return have[host.HostID] == nil && h.viewer.shownState(s, host) == model.RolloutPending
	})
	return h.describeHosts(pending, func(host *model.RolloutHostRow) model.RevisionHost {
		return model.RevisionHost{Reason: h.waitReason(s, gates, host)}
	})
}

// waitReason says why a pending host has not received its change. If the host is offline or paused, it says that too
// while the rollout is halted, because resuming would not be enough.
func (h History) waitReason(s status, gates pacer, row *model.RolloutHostRow) string {
	if row.State == model.RolloutRunning {
		return h.viewer.host(s, row).Reason
	}

	reason := s.waitReason(h.viewer.State, row)
	switch halt := s.HaltIn(h.viewer.State.Epoch()); {
	case halt == "":
		return cmp.Or(gates.waitReason(row), reason, "waits for the rollout to reach it")
	case reason != "" && s.isAbsent(h.viewer.State, row):
		return "the rollout is " + string(halt) + ", and " + reason
	default:
		return "the rollout is " + string(halt)
	}
}

// describeHosts counts the existing hosts that the caller may read, and describes the first ones. details returns the
// fields besides the name.
func (h History) describeHosts(
	rows []*model.RolloutHostRow, details func(*model.RolloutHostRow) model.RevisionHost,
) model.RevisionHosts {
	type namedHost struct {
		environment, name string
		row               *model.RolloutHostRow
	}

	var hosts []namedHost
	for _, row := range rows {
		if host, ok := state.Get[model.HostRow](h.viewer.State, row.HostID); ok && h.viewer.mayRead(host.EnvID(), host.ID) {
			hosts = append(hosts, namedHost{lookup.EnvironmentName(h.viewer.State, host.EnvID()), host.Name, row})
		}
	}

	slices.SortFunc(hosts, func(a, b namedHost) int {
		return cmp.Or(cmp.Compare(a.environment, b.environment), cmp.Compare(a.name, b.name))
	})

	out := model.RevisionHosts{Count: len(hosts), Items: []model.RevisionHost{}}
	for _, host := range hosts[:min(len(hosts), maxRevisionHosts)] {
		item := details(host.row)
		item.Environment = host.environment
		item.Host = host.name
		out.Items = append(out.Items, item)
	}

	return out
}

// MayRevert reports whether the caller has permission to revert a revision.
func (h History) MayRevert(row *model.RevisionRow) bool {
	ro, ok := h.rollout(row.Rollout)
	switch {
	case !hasRows(row):
		return ok && h.viewer.May(ro, VerbRevert)
	case ok && (row.Canceled || len(ro.Revisions) == 1):
		// The whole rollout is reverted. A host gives up all the revisions of a canceled rollout together.
		return h.viewer.mayEdit(&row.Edit) && h.viewer.May(ro, VerbRevert)
	}

	return h.viewer.mayEdit(&row.Edit)
}

// OfHost returns the revisions by which a host is ahead of the released state or behind it, or nil if there are none.
// The caller must be allowed to read the host.
func (h History) OfHost(hostID string) *model.HostRevisions {
	position := revision.PositionOf(h.viewer.State, hostID)
	ahead := map[string]model.HostRevision{}
	for _, u := range h.unreleased {
		if slices.Contains(position, u.Rollout) {
			h.addRevisions(ahead, u.Revisions, aheadReason)
		}
	}

	behind := map[string]model.HostRevision{}
	for _, ro := range h.rolloutsAwaitedBy(hostID) {
		row, ok := state.Get[model.RolloutHostRow](h.viewer.State, model.RolloutHostKey(ro.Key(), hostID))
		s := status{RolloutRow: ro, action: actionOf(ro)}
		if !ok || !row.State.Open() || h.viewer.shownState(s, row) != model.RolloutPending {
			continue
		}

		reason := h.waitReason(s, newPacer(h.viewer.State, ro), row)
		h.addRevisions(behind, ro.Revisions, func(model.RevisionState) string { return reason })
	}

	// After a join, a host awaits the new rollout although it has the earlier revisions.
	maps.DeleteFunc(behind, func(id string, _ model.HostRevision) bool { return ahead[id].Revision > 0 })
	if len(ahead)+len(behind) == 0 {
		return nil
	}

	return &model.HostRevisions{Ahead: byNumber(ahead), Behind: byNumber(behind)}
}

// rolloutsAwaitedBy returns the rollouts that may still deliver revisions to a host: the ones that give turns, and the
// ones of the host's open changes.
func (h History) rolloutsAwaitedBy(hostID string) (rollouts []*model.RolloutRow) {
	r := h.viewer.State
	keys := state.Keys[model.RolloutRow](r, model.ActiveRolloutsOf(h.viewer.OrgID))
	for _, u := range h.unreleased {
		keys = append(keys, u.Key())
	}

	for _, change := range state.List[model.Change](r, model.OpenChangesOf(hostID)) {
		keys = append(keys, change.Rollouts()...)
	}

	for _, key := range model.Union(keys) {
		if ro, ok := state.Get[model.RolloutRow](r, key); ok && len(ro.Revisions) > 0 && ro.Outcome == "" {
			rollouts = append(rollouts, ro)
		}
	}

	return rollouts
}

// addRevisions adds the revisions with the given IDs to a map by ID.
func (h History) addRevisions(to map[string]model.HostRevision, ids []string, reason func(model.RevisionState) string) {
	for _, id := range ids {
		if row, ok := h.revision(id); ok {
			current := h.stateOf(row)
			to[id] = model.HostRevision{
				Revision: h.viewer.index.Number(id),
				State:    current,
				Rollout:  row.Rollout,
				Reason:   reason(current),
			}
		}
	}
}

func aheadReason(current model.RevisionState) string {
	switch current {
	case model.RevisionCanceled:
		return "it was canceled after it had reached this host"
	case model.RevisionReverted:
		return "it was reverted, but the revert has not reached this host yet"
	}

	return "it is not released yet"
}

func byNumber(revisions map[string]model.HostRevision) []model.HostRevision {
	sorted := slices.AppendSeq([]model.HostRevision{}, maps.Values(revisions))
	slices.SortFunc(sorted, func(a, b model.HostRevision) int { return cmp.Compare(a.Revision, b.Revision) })
	return sorted
}
