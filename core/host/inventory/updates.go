package inventory

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// updateCounts is the summary of an "updates" document that its row caches. Caching whole documents would take too much
// memory.
type updateCounts struct {
	model.HostUpdates
	refreshed time.Time
}

// UnmarshalJSON parses an "updates" document, counts its updates, and derives the host's update state.
func (c *updateCounts) UnmarshalJSON(data []byte) error {
	u, err := patch.ParseUpdates(data)
	*c = updateCounts{
		refreshed: u.Refreshed,
		HostUpdates: model.HostUpdates{
			State:        model.UpdatesNone,
			Reboot:       len(u.Reboot) > 0,
			Unfinished:   len(u.Broken),
			Unclassified: u.Unclassified != "",
		},
	}

	for _, p := range u.Packages {
		c.count(p)
	}

	switch {
	case u.Error != "":
		c.State = model.UpdatesUnknown
	case c.Unfinished > 0:
		c.State = model.UpdatesUnfinished
	case c.Security > 0:
		c.State = model.UpdatesSecurity
	case c.Pending > 0:
		c.State = model.UpdatesAny
	case c.Held > 0:
		c.State = model.UpdatesHeld
	}

	return err
}

func (c *updateCounts) count(p patch.Update) {
	if p.Unfinished {
		c.Unfinished++
	}

	if p.Security {
		c.Security++
	}

	if p.Held != "" {
		c.Held++
	} else if p.IsNewer() {
		c.Pending++
	}
}

// CountUpdates returns what a host has last reported about its updates, and whether it has reported.
func CountUpdates(r state.Reader, hostID string) (counts model.HostUpdates, reported bool) {
	d, ok := Get(r, hostID, model.DocumentUpdates)
	if ok {
		if c := decodedRow[updateCounts](r, d); c != nil {
			counts = c.HostUpdates
			reported = true
		}
	}

	if !reported || d.Error != "" {
		counts.State = model.UpdatesUnknown
	}

	return counts, reported
}

// UpdatesAt returns the pending package updates that a host had reported as of the time at. The result's Error explains
// why the list is missing or unreliable: the host had not reported, that version is no longer kept, its package index
// was too old, or the last check had failed.
func UpdatesAt(r state.Reader, hostID string, at time.Time) patch.Updates {
	oldest := 0

	// Versions yields the newest first, so the first one that is not after the time at is the right one.
	for v := range Versions(r, hostID, model.DocumentUpdates) {
		oldest = v.Version
		if v.At.After(at) {
			continue
		}

		d, _ := Get(r, hostID, model.DocumentUpdates) // it has versions
		content, readErr := Content(r, hostID, model.DocumentUpdates, v.Version)
		u, err := patch.ParseUpdates(content)
		err = cmp.Or(readErr, err)
		switch {
		case err != nil:
			return patch.Updates{Error: "its document cannot be read: " + err.Error()}
			// The machine's package index was too old at the requested time, so the list may lack updates.
		case isOld(u.Refreshed, v.At, at):
			u.Error = cmp.Or(u.Error, patch.OldIndex)
		case v.Version == d.Latest.Version && !d.Checked.At.After(at) && !d.Outdated:
			// The row holds only the error of the last check, which applies if that check ran by the requested time. An error
			// about an old index is not copied, because the previous case has judged the age for that time.
			u.Error = cmp.Or(u.Error, d.Error)
		}

		return u
	}

	// Every stored version is too new, but earlier ones once existed.
	if oldest > 1 {
		return patch.Updates{Error: "the version of its document from the time of the plan is no longer kept"}
	}

	return patch.Updates{Error: "its agent had not reported any"}
}

// isOld reports whether a host's package index is too old at the time at. refreshed comes from the machine's clock,
// which may be ahead, so the time of the report is checked too.
func isOld(refreshed, reported, at time.Time) bool {
	return at.Sub(refreshed) > patch.MaxIndexAge || at.Sub(reported) > patch.MaxIndexAge
}

// documentsPerCommit is how many documents one commit marks.
const documentsPerCommit = 200

// MarkOldUpdates sets an error on each "updates" document whose package index is too old at the time of the view. Host
// summaries are cached until a row changes, so they cannot notice the passing of time themselves.
func MarkOldUpdates(ctx context.Context, u state.Updater, view *state.View) error {
	due := slices.DeleteFunc(state.List[model.Agent](view, model.AllAgents), func(a *model.Agent) bool {
		isDue := false
		view.Guard().Visit("check package index", a.HostID, func() {
			isDue = hasUnmarkedOldIndex(view, a.HostID, view.Now())
		})

		return !isDue
	})

	for agents := range slices.Chunk(due, documentsPerCommit) {
		err := u.Update(ctx, func(tx *state.Tx) error { return markOldIndexes(tx, agents, view.Now()) })
		if err != nil {
			return fmt.Errorf("mark old package indexes: %w", err)
		}
	}

	return nil
}

// markOldIndexes sets the error patch.OldIndex on the "updates" documents of the agents' hosts.
func markOldIndexes(tx *state.Tx, agents []*model.Agent, now time.Time) error {
	for _, a := range agents {
		// The host may have reported again since the view was taken.
		if !hasUnmarkedOldIndex(tx, a.HostID, now) {
			continue
		}

		d, _ := editDocument(tx, a.OrgID, a.HostID, model.DocumentUpdates)
		d.Error = patch.OldIndex
		d.Outdated = true
		if err := putDocument(tx, d); err != nil {
			return err
		}
	}

	return nil
}

// hasUnmarkedOldIndex reports whether a host's package index is too old, and its "updates" document has no error yet.
func hasUnmarkedOldIndex(r state.Reader, hostID string, now time.Time) bool {
	d, ok := Get(r, hostID, model.DocumentUpdates)
	if !ok || d.Error != "" {
		return false
	}

	c := decodedRow[updateCounts](r, d)
	return c != nil && c.State != model.UpdatesUnknown && isOld(c.refreshed, d.Latest.At, now)
}

// recordMissingUpdates adds the security updates that an "updates" document lists to the host's history, if they have
// changed. Held updates count too. The history has them long after the document's versions were deleted. The caller
// stores d.
func recordMissingUpdates(tx *state.Tx, d *model.DocumentRow) error {
	rec := model.HistoryRecord{HostID: d.HostID, Kind: model.HistoryMissing, Error: d.Error}
	if content, ok := state.Content(tx, d.OrgID, d.Latest.Digest); ok {
		updates, _ := patch.ParseUpdates(content) // it was validated before it was stored
		rec.Error = cmp.Or(updates.Error, d.Error, updates.Unclassified)
		for _, p := range updates.Packages {
			if p.Security {
				rec.Packages = append(rec.Packages, model.PackageChange(p.Upgrade()))
			}
		}
	}

	digest := state.Digest(model.ToJSON(rec))
	if digest == d.Logged {
		return nil
	}

	d.Logged = digest
	return notify.AddHistory(tx, rec)
}
