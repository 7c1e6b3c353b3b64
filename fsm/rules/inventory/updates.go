package inventory

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/collection/patch"
)

// updateCounts is what a row keeps of the document updates. Whole documents would take too much memory.
type updateCounts struct {
	model.HostUpdates
	refreshed time.Time
}

// UnmarshalJSON counts the updates of a document.
func (c *updateCounts) UnmarshalJSON(data []byte) error {
	u, err := patch.ParseUpdates(data)
	*c = updateCounts{
		refreshed:   u.Refreshed,
		HostUpdates: model.HostUpdates{State: model.UpdatesNone, Reboot: len(u.Reboot) > 0},
	}

	for _, p := range u.Packages {
		if p.Held == "" {
			c.Pending++
		}

		if p.Held == "" && p.Security {
			c.Security++
		}
	}

	switch {
	case u.Error != "":
		c.State = model.UpdatesUnknown
	case c.Security > 0:
		c.State = model.UpdatesSecurity
	case c.Pending > 0:
		c.State = model.UpdatesAny
	}

	return err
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

// UpdatesAt returns the document updates as a host had reported it at a time. Its Error says why it may be incomplete
// or missing.
func UpdatesAt(r state.Reader, hostID string, at time.Time) patch.Updates {
	oldest := 0
	for v := range Versions(r, hostID, model.DocumentUpdates) {
		oldest = v.Version
		if v.At.After(at) {
			continue
		}

		d, _ := Get(r, hostID, model.DocumentUpdates) // it has versions
		content, unread := Content(r, hostID, model.DocumentUpdates, v.Version)
		u, err := patch.ParseUpdates(content)
		err = cmp.Or(unread, err)
		switch {
		case err != nil:
			return patch.Updates{Error: "its document cannot be read: " + err.Error()}
		case isOld(u.Refreshed, v.At, at):
			u.Error = cmp.Or(u.Error, patch.OldIndex)
		case v.Version == d.Latest.Version && !d.Checked.At.After(at) && d.Error != patch.OldIndex:
			u.Error = cmp.Or(u.Error, d.Error)
		}

		return u
	}

	if oldest > 1 {
		return patch.Updates{Error: "the version of its document from the time of the plan is no longer kept"}
	}

	return patch.Updates{Error: "its agent had not reported any"}
}

// isOld reports whether an index is too old at a time. refreshed is by the machine's clock, which may be ahead.
func isOld(refreshed, reported, at time.Time) bool {
	return at.Sub(refreshed) > patch.MaxIndexAge || at.Sub(reported) > patch.MaxIndexAge
}

// documentsPerCommit is how many documents one commit marks.
const documentsPerCommit = 200

// MarkOldUpdates gives an error to the documents updates whose index is too old at the time of the view. Summaries of
// hosts are cached until a row changes, so they cannot read the clock themselves.
func MarkOldUpdates(ctx context.Context, u state.Updater, view *state.View) error {
	old := func(r state.Reader, hostID string) bool {
		d, ok := Get(r, hostID, model.DocumentUpdates)
		if !ok || d.Error != "" {
			return false
		}

		c := decodedRow[updateCounts](r, d)
		return c != nil && c.State != model.UpdatesUnknown && isOld(c.refreshed, d.Latest.At, view.Now())
	}

	due := slices.DeleteFunc(state.List[model.Agent](view, model.AllAgents), func(a *model.Agent) bool {
		return !old(view, a.HostID)
	})
	for agents := range slices.Chunk(due, documentsPerCommit) {
		err := u.Update(ctx, func(tx *state.Tx) error {
			for _, a := range agents {
				if !old(tx, a.HostID) {
					continue
				}

				d, _ := editDocument(tx, a.OrgID, a.HostID, model.DocumentUpdates)
				d.Error = patch.OldIndex
				if err := state.Put(tx, d); err != nil {
					return err
				}
			}

			return nil
		})
		if err != nil {
			return fmt.Errorf("mark old package indexes: %w", err)
		}
	}

	return nil
}
