package orchestrate

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/allow"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// CheckAgentAllows returns an error if a host's agent would refuse one of the tasks that a dry run has planned, because
// the machine does not allow that kind of task.
func CheckAgentAllows(r state.Reader, h *model.PlanHost) error {
	allowed := inventory.Allowed(r, h.ID)
	for _, change := range h.Changes {
		for _, task := range change.Planned {
			permission, known := allow.ForVerb(task.Verb)
			if !known {
				continue
			}

			if err := allowed.Check(permission); err != nil {
				return err
			}
		}
	}

	return nil
}

// CheckAgentSchema returns an error if a host's agent would refuse the tasks that a dry run has planned, because one of
// them has a field or an attribute that is newer than the agent.
func CheckAgentSchema(r state.Reader, h *model.PlanHost) error {
	agent, ok := lookup.PresenceOf(r, h.ID)
	if !ok || agent.Schema == 0 || agent.Schema >= state.Schema {
		return nil
	}

	for _, change := range h.Changes {
		for _, task := range change.Planned {
			want := resourcetype.DecodeWant(task.Type, task.Want)
			if name := state.NewerField([]any{task, want}, agent.Schema); name != "" {
				return fmt.Errorf("its agent, version %s, is too old for %q in %s %s: run muster agent upgrade first",
					agent.Version, name, resourcetype.Noun(task.Type), task.Resource)
			}
		}
	}

	return nil
}

// Prediction is what an agent says about a task of a dry run. See dispatch/wire.Prediction.
type Prediction struct {
	Effect, Detail, Error, Digest string
	Foreign                       bool
	Warning                       string
}

// Insight says what the reader of a plan may learn about a machine.
type Insight struct {
	Files   bool // the contents of any file
	Secrets bool // the secrets that the host has received
	// NoFilesReason says why Files is false.
	NoFilesReason string
}

// Inquiry is what a dry run asks the agent of one host.
//
// The author of a plan chooses its paths and contents, so even the word "unchanged" would confirm a guess about any
// file of the machine. A reader without Insight.Files therefore learns only what the host's sensors and drift show to
// every viewer: whether a file exists, and how the machine differs from what the host has already received.
type Inquiry struct {
	// Tasks has the tasks of all the host's changes, without contents and secrets.
	Tasks []model.Task

	host        *model.PlanHost
	insight     Insight
	lastApplied func(*model.Task) *model.Task
	planned     []*model.Task     // the original of each of Tasks
	shown       []*model.PlanTask // its place in the plan
	offsets     []int             // the position of the first task of its change
}

// NewInquiry returns the inquiry for a host of a plan, or nil if the machine affects none of its tasks. r is the state
// before the dry run.
func NewInquiry(r state.Reader, host *model.PlanHost, insight Insight) *Inquiry {
	q := &Inquiry{host: host, insight: insight, lastApplied: plan.LastApplied(r, host.ID)}
	for _, change := range host.Changes {
		offset := len(q.Tasks)
		for i := range change.Planned {
			q.Tasks = append(q.Tasks, q.taskToSend(&change.Planned[i], offset))
			q.planned = append(q.planned, &change.Planned[i])
			q.shown = append(q.shown, &change.Tasks[i])
			q.offsets = append(q.offsets, offset)
		}
	}

	concernsResource := func(t model.Task) bool { return t.Verb == plan.VerbApply || t.Verb == plan.VerbRelease }
	if !slices.ContainsFunc(q.Tasks, concernsResource) {
		return nil
	}

	return q
}

// IsSlow reports whether the agent may have to run its package manager or other programs to answer.
func (q *Inquiry) IsSlow() bool {
	return slices.ContainsFunc(q.planned, func(t *model.Task) bool {
		return t.Verb == plan.VerbRelease || t.Type == model.TypePackages || t.Place != ""
	})
}

// taskToSend returns a copy of a task with only what the agent may receive in a dry run. offset is the position of its
// change's first task in the joined list.
func (q *Inquiry) taskToSend(task *model.Task, offset int) model.Task {
	stripped := model.Task{
		Type:     task.Type,
		Resource: task.Resource,
		Verb:     task.Verb,
		Action:   task.Action,
		Purge:    task.Purge,
		Dropped:  task.Dropped,
		Once:     task.Once,
	}

	switch {
	case task.Fail != "" && !task.Secret:
	case task.Type == model.TypeFiles:
		stripped.Want = withoutValue(task.Want, "content")
	case task.Type == model.TypeUsers:
		stripped.Want = withoutValue(task.Want, "password")
	case task.Secret, q.isUncompared(task):
	default:
		stripped.Want = task.Want
	}

	// The agent reverts memberships and added attributes when the last application stops declaring them.
	if task.Type == model.TypeUsers || task.Type == model.TypeGroups || task.Type == model.TypeServices {
		stripped.AppID = task.AppID
		stripped.Predecessors = task.Predecessors
		stripped.Origin = task.Origin
		stripped.Monitor = task.Monitor
	}

	// A release removes or restores a resource. Its Restart list has indexes of tasks within the change, which move in
	// the joined list.
	if task.Verb == plan.VerbRelease {
		stripped.Restart = slices.Clone(task.Restart)
		for i := range stripped.Restart {
			stripped.Restart[i] += offset
		}
	}

	return stripped
}

// withoutValue replaces the value of an attribute with null, so that the agent still sees that it is declared.
func withoutValue(want json.RawMessage, name string) json.RawMessage {
	var attributes map[string]json.RawMessage
	if json.Unmarshal(want, &attributes) != nil {
		return nil
	}

	if attributes[name] != nil {
		attributes[name] = json.RawMessage("null")
	}

	return model.ToJSON(attributes)
}

// isUncompared reports whether a task applies an entry, such as a line in any file, that the reader may not have
// compared with the machine.
func (q *Inquiry) isUncompared(task *model.Task) bool {
	return task.Verb == plan.VerbApply && task.Place != "" && !q.mayCompare(task)
}

// mayCompare reports whether the reader may learn how the machine differs from a task.
func (q *Inquiry) mayCompare(task *model.Task) bool {
	if q.insight.Files {
		return true
	}

	// Comparing a task that reads a secret with the earlier one would confirm a guess.
	last := q.lastApplied(task)
	if last == nil || last.Secret || task.Secret {
		return false
	}

	return last.Content == task.Content && bytes.Equal(last.Want, task.Want)
}

// Record adds the agent's predictions for q.Tasks to the plan. The caller has masked the host's secrets in them.
func (q *Inquiry) Record(predictions []Prediction) {
	for i, p := range predictions {
		task := q.planned[i]
		shown := q.shown[i]
		if p.Warning != "" {
			shown.Warning = model.PlainText(p.Warning)
			shown.Note = strings.TrimSuffix(shown.Warning+"; "+shown.Note, "; ")
		}

		// The agent only stores a command with once, and cannot know whether the server will have it run. An error that the
		// plan already has takes precedence, because the agent does not try a task that is known to fail.
		if shown.Error != "" || shown.Effect != "" || (task.Once && task.Verb == plan.VerbApply) {
			shown.Error = cmp.Or(shown.Error, p.Error)
			continue
		}

		shown.Effect = model.PlainText(p.Effect)
		shown.Detail = p.Detail
		shown.Error = p.Error
		shown.Foreign = p.Foreign
		q.hideQuotes(task, shown)
		if task.Verb == plan.VerbApply {
			q.completeApply(i, p.Digest)
		}

		if q.host.Observed {
			describeObserved(shown)
		}
	}
}

// hideQuotes removes the agent's words about a resource if they may quote a secret that the reader may not see.
func (q *Inquiry) hideQuotes(task *model.Task, shown *model.PlanTask) {
	if q.insight.Files || q.insight.Secrets || !model.HasFreeText(task.Type) {
		return
	}

	shown.Detail = ""
	if shown.Error != "" {
		shown.Error = agents.HiddenOutput
	}
}

// completeApply adds to the prediction for an applied resource what the agent was not told. digest is as in Prediction.
func (q *Inquiry) completeApply(i int, digest string) {
	task := q.planned[i]
	shown := q.shown[i]
	switch {
	case shown.Effect == model.EffectNotRun && !q.host.Observed:
		shown.Effect = model.EffectUnknown
		shown.Detail = "it can't be checked while the host is observed"
	case shown.Effect == model.EffectNotRun:
	case q.isUncompared(task) && !task.Secret:
		shown.Effect = model.EffectUnknown
		shown.Detail = q.insight.NoFilesReason
	case task.Type == model.TypeFiles && digest != "":
		q.compareContent(task, shown, digest)
	case shown.Effect != model.EffectUnchanged:
	case task.Type == model.TypeUsers && (task.Secret || bytes.Contains(task.Want, []byte(`"password"`))):
		// Whether a template yields a password may depend on a secret, so the words must be the same if it doesn't.
		shown.Detail = "except perhaps for its password"
	case slices.ContainsFunc(task.Restart, func(n int) bool { return q.mayChange(q.offsets[i] + n) }):
		shown.Effect = model.EffectChanged
		shown.Detail = "restarted if it is running, because its files change"
	}
}

// mayChange reports whether an earlier task may change the machine.
func (q *Inquiry) mayChange(i int) bool {
	return !q.host.Observed && i < len(q.shown) && q.shown[i].Effect != model.EffectUnchanged
}

// compareContent completes the prediction for a file that exists, of which the agent has compared only the owner, the
// group and the mode.
func (q *Inquiry) compareContent(task *model.Task, shown *model.PlanTask, digest string) {
	keepsContent := bytes.Contains(task.Want, []byte(`"keepContent":true`))
	isKnown := !shown.HidesSecret && q.mayCompare(task)
	if keepsContent || (isKnown && digest == cmp.Or(task.Content, state.Digest(nil))) {
		shown.Foreign = shown.Foreign && shown.Effect == model.EffectChanged
		shown.Diff = ""
		return
	}

	if shown.Effect == model.EffectUnknown { // an earlier task may create the owner
		shown.Detail = ""
	}

	switch {
	case shown.Foreign && !isKnown:
		shown.Effect = model.EffectReplaced
		shown.Detail = strings.TrimSuffix("unless it already has this content; "+shown.Detail, "; ")
	case shown.Foreign:
		shown.Effect = model.EffectReplaced
	case isKnown || shown.Diff != "":
		shown.Effect = model.EffectChanged
	case shown.Effect != model.EffectChanged:
		shown.Effect = ""
	}

	last := q.lastApplied(task)
	isAsApplied := last != nil && digest == cmp.Or(last.Content, state.Digest(nil))
	shown.DiffersOnMachine = shown.Foreign || (isKnown && !isAsApplied)
}

// describeObserved rewords the prediction for a task that an observed host will not carry out.
func describeObserved(shown *model.PlanTask) {
	shown.Foreign = false
	switch {
	case shown.Error != "":
		shown.Effect = model.EffectDiffers
		shown.Detail = "once the host is managed, this would fail: " + shown.Error
		shown.Error = ""
	case shown.Effect == model.EffectCreated:
		shown.Effect = model.EffectDiffers
		shown.Detail = "it is missing"
	case shown.Effect == model.EffectRemoved:
		shown.Effect = model.EffectDiffers
		shown.Detail = "it exists, but should not"
	case shown.Effect == model.EffectChanged, shown.Effect == model.EffectReplaced:
		shown.Effect = model.EffectDiffers
	}
}
