package agents

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Suspension identifies a resource whose drift the agent must not correct for now.
type Suspension struct {
	Type, ID string
	Until    time.Time // zero unless it is waived
}

// Suspensions returns the resources of a host that the agent must not correct because they have a waiver or an
// adoption in progress. The order is stable.
func Suspensions(r state.Reader, hostID string) []Suspension {
	var out []Suspension
	for _, w := range state.List[model.WaiverRow](r, model.ObjectsOf(hostID)) {
		out = append(out, Suspension{Type: w.Type, ID: w.ID, Until: w.Until})
	}

	for _, c := range state.List[model.DriftRow](r, model.DriftOf(hostID)) {
		if c.Adopted && awaitsChanges(r, c.OrgID, hostID) {
			out = append(out, Suspension{Type: c.Type, ID: declaredKey(r, c)})
		}
	}

	return out
}

// awaitsChanges reports whether a host has open changes, or may still get some from a deferred plan or in its turn in
// a rollout.
func awaitsChanges(r state.Reader, orgID, hostID string) bool {
	// A large rollout creates the rows of its hosts in later commits.
	isListingHosts := func(u *model.UnreleasedRow) bool {
		ro, ok := state.Get[model.RolloutRow](r, u.Key())
		return ok && ro.Unlisted > 0
	}

	return state.Any[model.Change](r, model.OpenChangesOf(hostID)) ||
		state.Any[model.DeferredPlan](r, model.DeferredPlansOf(orgID)) ||
		state.Any[model.RolloutHostRow](r, model.AwaitedTurnsOf(hostID)) ||
		slices.ContainsFunc(revision.ListUnreleased(r, orgID), isListingHosts)
}

// ResourceOf returns the resource of a drift record.
func ResourceOf(r state.Reader, c *model.DriftRow) model.HostResource {
	id := declaredKey(r, c)
	return model.HostResource{
		OrgID:    c.OrgID,
		HostID:   c.HostID,
		AppID:    c.AppID,
		Type:     c.Type,
		Name:     c.Name,
		ID:       id,
		Resource: cmp.Or(c.Resource, resourceID(c.Type, id)),
	}
}

// OriginOf returns the name of a resource, with the current name of its application.
func OriginOf(r state.Reader, res *model.HostResource) model.Origin {
	return model.Origin{Application: lookup.ApplicationName(r, res.AppID), Type: res.Type, Name: res.Name}
}

// isAbout reports whether a drift record concerns res. Both must belong to the same host.
func isAbout(c *model.DriftRow, res *model.HostResource) bool {
	return c.Resource == res.Resource ||
		(c.Resource == "" && c.AppID == res.AppID && c.Type == res.Type && c.Name == res.Name)
}

// DriftOf returns the drift record of a resource, or nil.
func DriftOf(r state.Reader, res *model.HostResource) *model.DriftRow {
	for _, c := range state.List[model.DriftRow](r, model.DriftOf(res.HostID)) {
		if isAbout(c, res) {
			return c
		}
	}

	return nil
}

// waiverOf returns the waiver of a drifted resource, or nil. It lists all waivers of the host, which is one tracked
// read, so that a commit about many records stays small.
func waiverOf(r state.Reader, c *model.DriftRow) *model.WaiverRow {
	for _, w := range state.List[model.WaiverRow](r, model.ObjectsOf(c.HostID)) {
		if isAbout(c, &w.HostResource) {
			return w
		}
	}

	return nil
}

// moveWaiver updates the application and name in the waiver of a drifted resource. If the resource has moved to another
// application, the waiver would otherwise be deleted along with the old application.
func moveWaiver(tx *state.Tx, c *model.DriftRow) error {
	w := waiverOf(tx, c)
	if w == nil || (w.AppID == c.AppID && w.Name == c.Name) {
		return nil
	}

	moved := *w
	moved.AppID = c.AppID
	moved.Name = c.Name
	return state.Put(tx, &moved)
}

// HasWaiver reports whether a drifted resource has a waiver, even one for another deviation.
func HasWaiver(r state.Reader, c *model.DriftRow) bool { return waiverOf(r, c) != nil }

// WaiverReason returns why a waiver keeps drift from being repaired and from failing a request, or "". That holds even
// if the resource has changed again, because the person who has waived it may still be working on it.
func WaiverReason(r state.Reader, c *model.DriftRow) string {
	switch {
	case !HasWaiver(r, c):
		return ""
	case c.Sync == model.SyncWaived:
		return "waived"
	}

	return "waived, but changed again: accept that with muster drift waive, or undo it with muster drift reapply"
}

// Deviations returns a digest for each attribute that differs, made of its name and its observed value.
func Deviations(c *model.DriftRow) []string {
	var expected, observed map[string]json.RawMessage
	if json.Unmarshal(c.Expected, &expected) != nil || json.Unmarshal(c.Observed, &observed) != nil || len(expected) == 0 {
		return []string{state.Digest(c.Observed)}
	}

	var out []string
	for _, name := range slices.Sorted(maps.Keys(expected)) {
		out = append(out, resourceID(name, string(observed[name])))
	}

	if reason := plan.IneffectiveReason(c); reason != "" {
		out = append(out, resourceID("reason", reason))
	}

	return out
}

// isWaived reports whether a waiver covers all differences of a drift record.
func isWaived(r state.Reader, c *model.DriftRow) bool {
	w := waiverOf(r, c)
	if w == nil {
		return false
	}

	return w.Any || !slices.ContainsFunc(Deviations(c), func(d string) bool { return !slices.Contains(w.Covers, d) })
}

// DeleteWaiver deletes a waiver, and logs "the waiver" followed by why. If the waiver covered a drift record, that
// record counts as drift again and is returned.
func DeleteWaiver(tx *state.Tx, w *model.WaiverRow, why string) (*model.DriftRow, error) {
	state.Delete[model.WaiverRow](tx, w.Key())
	if err := notify.Resource(tx, "", w.HostID,
		TitleOf(tx, &w.HostResource)+": the waiver "+why); err != nil {
		return nil, err
	}

	found := DriftOf(tx, &w.HostResource)
	if found == nil || found.Sync != model.SyncWaived {
		return nil, nil
	}

	c := *found
	c.Sync, _ = plan.DescribeDrift(&c, w.ID)
	return &c, state.Put(tx, &c)
}

// SupersedeWaiver deletes the waiver of a drifted resource, if it has one, because the actor resolves the drift. verb
// says how, such as "reapply".
func SupersedeWaiver(tx *state.Tx, c *model.DriftRow, verb string) error {
	w := waiverOf(tx, c)
	if w == nil {
		return nil
	}

	_, err := DeleteWaiver(tx, w, "has ended, since "+tx.Actor()+" chose to "+verb)
	return err
}

// DeleteWaivers deletes the waivers of the host's matching resources.
func DeleteWaivers(tx *state.Tx, hostID string, match func(*model.HostResource) bool) {
	for _, w := range state.List[model.WaiverRow](tx, model.ObjectsOf(hostID)) {
		if match(&w.HostResource) {
			state.Delete[model.WaiverRow](tx, w.Key())
		}
	}
}

// DriftText returns the message of a drift record with its waiver and its likely cause.
func DriftText(r state.Reader, c *model.DriftRow) string {
	text := c.Message
	if w := waiverOf(r, c); w != nil && c.Sync == model.SyncWaived {
		text += "; " + w.String()
	} else if w != nil {
		text += "; it has changed again since it was " + w.String()
	}

	if c.Cause != "" {
		text += "; likely cause: " + c.Cause
	}

	return text
}
