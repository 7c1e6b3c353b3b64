package agents

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Placeholders for text that the caller may not see.
const (
	HiddenError  = "failed; the output is hidden because it may contain secrets"
	HiddenOutput = "the output is hidden because it may contain secrets"
)

// VisibleTasks returns the tasks of a change as a caller with the permissions in see may view them. It does not modify
// c.
//
// Any program on a host can print the content of any of its files. So unless the caller may see every secret that the
// host's files have read, output from the machine is hidden, and so is whether a task changed something. If a file that
// reads secrets could not be rendered, all tasks are made to look alike, because the position of the failure could
// reveal something about a secret.
func VisibleTasks(c *model.Change, see resolve.See) []model.Task {
	if see.Secrets(c.Secrets) {
		return c.Tasks
	}

	out := slices.Clone(c.Tasks)

	// A task's Fail is the error from planning it on the server, such as a template that could not be rendered.
	secretFailed := slices.ContainsFunc(out, func(t model.Task) bool { return t.Secret && t.Fail != "" })
	for i := range out {
		t := &out[i]
		t.Changed = false
		t.Remarks = model.Remarks{UndoReport: t.Remarks.UndoReport && !secretFailed}
		switch {
		case secretFailed && !c.Done:
			t.Outcome = model.OutcomePending
			t.Error = ""
			t.Output = ""
		case secretFailed:
			t.Outcome = model.OutcomeError
			t.Error = HiddenError
			t.Output = ""
		// The task has no text from the machine, so there is nothing to hide.
		case !t.Reported:
		case t.Outcome == model.OutcomeUndone:
			t.Error = "undone by the agent; " + HiddenOutput
			t.Output = ""
		case t.Status() == model.TaskError && t.Fail != "":
			// The error comes from the planner, not the machine, and does not depend on a secret.
			t.Error = t.Fail
			t.Output = ""
		case t.Status() == model.TaskError:
			t.Error = HiddenError
			t.Output = ""
		case t.Output != "":
			t.Output = HiddenOutput
		}
	}

	return out
}

// maskOutcomes returns results with the host's secrets masked. It resolves the secrets once, however many steps have
// output.
func maskOutcomes(r *state.Tx, hostID string, outs []StepOutcome) []StepOutcome {
	var at []int
	var texts []string
	for i, out := range outs {
		if out.Error != "" || out.Output != "" {
			at = append(at, i)
			texts = append(texts, Truncate(out.Error, plan.MaxMasked), Truncate(out.Output, plan.MaxMasked))
		}
	}

	if len(at) == 0 {
		return outs
	}

	outs = slices.Clone(outs)
	texts = plan.MaskTexts(r.Untracked(), hostID, texts...)
	for n, i := range at {
		outs[i].Error = texts[2*n]
		outs[i].Output = texts[2*n+1]
	}

	return outs
}

// replaceOutput returns an observed state in which the output of a program is replaced. That is the reason why a
// resource cannot be checked, or the output of its health check. A state has at most one of them.
func replaceOutput(observed json.RawMessage, replace func(key, text string) string) json.RawMessage {
	fields, _ := resourcetype.ParseObject(observed) // anything else has no output
	for _, key := range []string{"error", resourcetype.Unhealthy} {
		if text, _ := fields[key].(string); text != "" {
			fields[key] = replace(key, text)
			return model.ToJSON(fields)
		}
	}

	return observed
}

// maskOutput masks the host's secrets in the output that an observed state quotes.
func maskOutput(tx *state.Tx, hostID string, observed json.RawMessage) json.RawMessage {
	return replaceOutput(observed, func(_, text string) string {
		return plan.MaskTexts(tx.Untracked(), hostID, Truncate(text, plan.MaxMasked))[0]
	})
}

// hiddenHealth replaces the output of a health check.
const hiddenHealth = "unhealthy; " + HiddenOutput

// hideOutput moves the errors of a check and of a correction to row.Output if the host has secrets, and leaves a
// placeholder. Those errors are program output, and the rest of the row reaches users who may not see the secrets,
// through logs, events and notifications. Checking a file or directory runs no program, so that error stays.
func hideOutput(tx *state.Tx, row *model.DriftRow) {
	hasSecrets := func() bool { return len(resolve.HostSecrets(tx.Untracked(), row.HostID)) > 0 }
	row.Observed = replaceOutput(row.Observed, func(key, text string) string {
		if row.Type == model.TypeFiles || row.Type == model.TypeDirectories || !hasSecrets() {
			return text
		}

		row.Output.Check = model.PlainText(text)
		if key == resourcetype.Unhealthy {
			return hiddenHealth
		}

		return HiddenOutput
	})

	if row.Correction.Error != "" && hasSecrets() {
		row.Output.Correction = row.Correction.Error
		row.Correction.Error = HiddenOutput
	}
}

// WithOutput returns a copy of a drift record with its hidden errors, for a caller who may see all secrets of the host.
func WithOutput(c *model.DriftRow) *model.DriftRow {
	out := *c
	if text := c.Output.Check; text != "" {
		out.Observed = replaceOutput(c.Observed, func(_, placeholder string) string {
			out.Message = strings.Replace(out.Message, placeholder, text, 1)
			return text
		})
	}

	if text := c.Output.Correction; text != "" {
		out.Correction.Error = text
		out.Message = strings.Replace(out.Message, HiddenOutput, text, 1)
	}

	return &out
}
