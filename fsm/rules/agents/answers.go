package agents

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/rules/revision"
	"github.com/muster-hq/muster/fsm/state"
)

// closedQuestionAge is how long a closed question is kept.
const closedQuestionAge = 7 * 24 * time.Hour

// Suspension identifies a resource whose drift the agent must not correct for now.
type Suspension struct {
	Collection, ID string
	Until          time.Time // zero unless it is waived
}

// Suspensions returns the resources of a host that the agent must not correct because they have a waiver, an open
// question, or an adoption in progress. The order is stable.
func Suspensions(r state.Reader, hostID string) []Suspension {
	var out []Suspension
	for _, w := range state.List[model.WaiverRow](r, model.ObjectsOf(hostID)) {
		out = append(out, Suspension{Collection: w.Type, ID: w.ID, Until: w.Until})
	}

	for _, q := range state.List[model.QuestionRow](r, model.ObjectsOf(hostID)) {
		if q.Answer == "" {
			out = append(out, Suspension{Collection: q.Type, ID: q.ID})
		}
	}

	for _, c := range state.List[model.ComplianceRow](r, model.ComplianceOf(hostID)) {
		if c.Adopted && awaitsChanges(r, c.OrgID, hostID) {
			out = append(out, Suspension{Collection: c.Type, ID: declaredKey(r, c)})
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

// ResourceOf returns the resource of a compliance error.
func ResourceOf(r state.Reader, c *model.ComplianceRow) model.HostResource {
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

// isAbout reports whether a compliance error concerns res. Both must belong to the same host.
func isAbout(c *model.ComplianceRow, res *model.HostResource) bool {
	return c.Resource == res.Resource ||
		(c.Resource == "" && c.AppID == res.AppID && c.Type == res.Type && c.Name == res.Name)
}

// DriftOf returns the compliance error of a resource, or nil.
func DriftOf(r state.Reader, res *model.HostResource) *model.ComplianceRow {
	for _, c := range state.List[model.ComplianceRow](r, model.ComplianceOf(res.HostID)) {
		if isAbout(c, res) {
			return c
		}
	}

	return nil
}

// waiverOf returns the waiver of a drifted resource, or nil. It lists all waivers of the host, which is one tracked
// read, so that a commit about many errors stays small.
func waiverOf(r state.Reader, c *model.ComplianceRow) *model.WaiverRow {
	for _, w := range state.List[model.WaiverRow](r, model.ObjectsOf(c.HostID)) {
		if isAbout(c, &w.HostResource) {
			return w
		}
	}

	return nil
}

// openQuestion returns the open question about a drifted resource, or nil.
func openQuestion(r state.Reader, c *model.ComplianceRow) *model.QuestionRow {
	for _, q := range state.List[model.QuestionRow](r, model.ObjectsOf(c.HostID)) {
		if q.Answer == "" && isAbout(c, &q.HostResource) {
			return q
		}
	}

	return nil
}

// moveAnswers updates the application and name in the waiver or open question of a drifted resource. If the resource
// has moved to another application, they would otherwise be deleted along with the old one.
func moveAnswers(tx *state.Tx, c *model.ComplianceRow) error {
	if w := waiverOf(tx, c); w != nil && (w.AppID != c.AppID || w.Name != c.Name) {
		moved := *w
		moved.AppID = c.AppID
		moved.Name = c.Name
		return state.Put(tx, &moved)
	}

	if q := openQuestion(tx, c); q != nil && (q.AppID != c.AppID || q.Name != c.Name) {
		moved := *q
		moved.AppID = c.AppID
		moved.Name = c.Name
		return state.Put(tx, &moved)
	}

	return nil
}

// HasWaiver reports whether a drifted resource has a waiver, even one for another deviation.
func HasWaiver(r state.Reader, c *model.ComplianceRow) bool { return waiverOf(r, c) != nil }

// Deviations returns a digest for each attribute that differs, made of its name and its observed value.
func Deviations(c *model.ComplianceRow) []string {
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

// isWaived reports whether a waiver covers all differences of a compliance error.
func isWaived(r state.Reader, c *model.ComplianceRow) bool {
	w := waiverOf(r, c)
	if w == nil {
		return false
	}

	return w.Any || !slices.ContainsFunc(Deviations(c), func(d string) bool { return !slices.Contains(w.Covers, d) })
}

// DeleteWaiver deletes a waiver, and logs "the waiver" followed by why. If the waiver covered a compliance error, that
// error counts as drift again and is returned.
func DeleteWaiver(tx *state.Tx, w *model.WaiverRow, why string) (*model.ComplianceRow, error) {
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

// RecordAnswer closes the open question about a drifted resource and deletes its waiver, since the answer replaces
// both.
func RecordAnswer(tx *state.Tx, c *model.ComplianceRow, answer string) error {
	if w := waiverOf(tx, c); w != nil {
		_, err := DeleteWaiver(tx, w, "has ended, since "+tx.Actor()+" chose to "+answer)
		return err
	}

	if q := openQuestion(tx, c); q != nil {
		return CloseQuestion(tx, *q, answer)
	}

	return nil
}

// CloseQuestion closes a question about drift with the answer of the transaction's actor, and sends a notification.
func CloseQuestion(tx *state.Tx, q model.QuestionRow, answer string) error {
	q.Answer = answer
	q.Closed = tx.Now().UTC()
	q.Due = tx.Now().Add(closedQuestionAge)
	if answer != model.AnswerNone {
		q.AnsweredBy = tx.Actor()
	}

	if err := state.Put(tx, &q); err != nil {
		return err
	}

	return notify.Resource(tx, model.NoticeQuestion, q.HostID,
		TitleOf(tx, &q.HostResource)+": "+q.String())
}

// DeleteAnswers deletes the waivers and questions about the host's matching resources.
func DeleteAnswers(tx *state.Tx, hostID string, match func(*model.HostResource) bool) {
	for _, w := range state.List[model.WaiverRow](tx, model.ObjectsOf(hostID)) {
		if match(&w.HostResource) {
			state.Delete[model.WaiverRow](tx, w.Key())
		}
	}

	for _, q := range state.List[model.QuestionRow](tx, model.ObjectsOf(hostID)) {
		if match(&q.HostResource) {
			state.Delete[model.QuestionRow](tx, q.Key())
		}
	}
}

// awaitsAnswer reports whether a compliance error is waived or has an open question. Such an error cannot be dismissed.
func awaitsAnswer(r state.Reader, c *model.ComplianceRow) bool {
	return c.Sync == model.SyncWaived || openQuestion(r, c) != nil
}

// addAnswers adds the waiver or the open question to the document of a compliance error.
func addAnswers(r state.Reader, c *model.ComplianceRow, doc *model.ComplianceError) {
	if w := waiverOf(r, c); w != nil {
		doc.Waiver = &w.Waiver
	}

	if q := openQuestion(r, c); q != nil {
		doc.Question = &q.Question
	}
}

// isAnswered reports whether a resource has a closed question and no waiver, so that only a record is left of it.
func isAnswered(r state.Reader, res *model.HostResource) bool {
	q, asked := state.Get[model.QuestionRow](r, res.Key())
	_, waived := state.Get[model.WaiverRow](r, res.Key())
	return asked && q.Answer != "" && !waived
}

// DriftText returns the message of a compliance error with its waiver, its open question and its likely cause.
func DriftText(r state.Reader, c *model.ComplianceRow) string {
	text := c.Message
	if w := waiverOf(r, c); w != nil && c.Sync == model.SyncWaived {
		text += "; " + w.String()
	} else if w != nil {
		text += "; it has changed again since it was " + w.String()
	}

	if q := openQuestion(r, c); q != nil {
		text += "; " + q.String()
	}

	if c.Cause != "" {
		text += "; likely cause: " + c.Cause
	}

	return text
}
