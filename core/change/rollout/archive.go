package rollout

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// archive completes the documents of a rollout's hosts from the history, for hosts whose changes have been deleted.
// Hosts share their logs, so it reads each log once for all of them.
type archive struct {
	viewer  Viewer
	rollout *model.RolloutRow
	docs    map[string]*model.RolloutHost // by host ID
}

// restoreDeleted adds to docs what was deleted together with a host or its changes: names, failures, packages and
// reboots. docs has the documents of rows, in the same order.
func (v Viewer) restoreDeleted(s status, rows []*model.RolloutHostRow, docs []model.RolloutHost) {
	withoutHost := archive{viewer: v, rollout: s.RolloutRow, docs: map[string]*model.RolloutHost{}}
	withoutChanges := archive{viewer: v, rollout: s.RolloutRow, docs: map[string]*model.RolloutHost{}}
	for i, row := range rows {
		if _, exists := state.VersionOf[model.HostRow](v.State, row.HostID); !exists {
			withoutHost.docs[row.HostID] = &docs[i]
		}

		lacksPatching := s.mayPatch() && len(agents.ChangesOf(v.State, row)) < len(row.Changes)
		if lacksPatching || docs[i].ChangeDeleted {
			withoutChanges.docs[row.HostID] = &docs[i]
		}
	}

	withoutHost.restoreNames()
	withoutChanges.restoreResults()
	if s.mayPatch() {
		withoutChanges.restorePackages()
	}
}

// read calls each with the records of the incomplete hosts since the rollout started, newest first.
func (a archive) read(log string, each func(*model.HistoryRecord, *model.RolloutHost)) {
	if len(a.docs) == 0 {
		return
	}

	isWanted := func(hostID string) bool { return a.docs[hostID] != nil }
	since := state.LogRange{Since: a.rollout.Created}
	notify.ReadHistory(a.viewer.State, log, since, isWanted, func(rec *model.HistoryRecord) bool {
		if a.viewer.mayRead(rec.EnvID, rec.HostID) {
			each(rec, a.docs[rec.HostID])
		}

		return true
	})
}

// isOwn reports whether a record describes one of the changes that decide its host's state in the rollout.
func (a archive) isOwn(rec *model.HistoryRecord) bool {
	return rec.Change != nil && slices.Contains(a.docs[rec.HostID].Changes, *rec.Change)
}

func (a archive) restoreNames() {
	a.read(model.DeletedHostLogOf(a.rollout.OrgID), func(rec *model.HistoryRecord, doc *model.RolloutHost) {
		doc.Environment = rec.Environment
		doc.Host = rec.Host
	})
}

func (a archive) restoreResults() {
	var logs []string
	for hostID := range a.docs {
		logs = append(logs, model.HostLogOf(a.rollout.OrgID, hostID))
	}

	for _, log := range model.Union(logs) {
		a.read(log, func(rec *model.HistoryRecord, doc *model.RolloutHost) {
			if !a.isOwn(rec) {
				return
			}

			doc.Reboot = cmp.Or(doc.Reboot, rec.Reboot)
			if doc.ChangeDeleted && rec.Result == model.RolloutFailed {
				doc.Step = rec.Step
				doc.Error = rec.Error
				doc.ChangeDeleted = false
			}
		})
	}
}

func (a archive) restorePackages() {
	a.read(model.PatchLogOf(a.rollout.OrgID), func(rec *model.HistoryRecord, doc *model.RolloutHost) {
		if a.isOwn(rec) {
			doc.Packages = append(doc.Packages, rec.Packages...)
		}
	})

	// After a retry, a package appears twice. The newer record was read first, and is kept.
	for _, doc := range a.docs {
		slices.SortStableFunc(doc.Packages, func(x, y model.PackageChange) int { return strings.Compare(x.Name, y.Name) })
		doc.Packages = slices.CompactFunc(doc.Packages, func(x, y model.PackageChange) bool { return x.Name == y.Name })
	}
}
