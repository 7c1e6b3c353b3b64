package plan

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
)

// OnceDigest identifies what the command with once in a task does. It doesn't depend on the value of any secret.
func OnceDigest(task *model.Task) string {
	if task.Inputs != "" {
		return task.Inputs
	}

	return commandDigest(task.Want)
}

// commandDigest omits attributes such as the timeout, whose edit must not repeat a run.
func commandDigest(want json.RawMessage) string {
	var text struct {
		Run, User, Directory string
		Environment          map[string]any `json:",omitempty"`
	}

	_ = json.Unmarshal(want, &text) // the planner has validated the attributes
	return state.Digest(model.ToJSON(text))[:32]
}

// onceInputs returns the digest of a command with once that reads secrets. It renders the command again with masks,
// because removing the secrets from the real text would miss the ones that a template has transformed.
func (p *planner) onceInputs(command *model.Entry) string {
	re, vars := resolveChain(p.r, p.host.OrgID, p.chain(), func(_ model.Owner, secret bool) bool { return !secret })
	re.load(p.host, vars)
	re.bound = model.BindingOf(command)

	render := func(text string) any {
		if !resourcetype.IsTemplate(text) {
			return text
		}

		attribute := re.parseAttribute(text)
		if attribute.err != nil {
			return text
		}

		if value, _, err := re.evaluate(attribute.template); err == nil {
			return state.Digest(value)
		}

		// The template can't work with a mask, so the values that it mentions stand for its result.
		mentioned := maps.Clone(vars)
		maps.DeleteFunc(mentioned, func(key string, _ json.RawMessage) bool { return !attribute.uses.Reads(key) })
		return state.Digest(model.ToJSON([]any{text, mentioned}))
	}

	_, want := command.Apply()
	for _, name := range []string{"user", "directory", "environment"} {
		want[name] = resourcetype.MapTexts(want[name], render)
	}

	return commandDigest(model.ToJSON(want))
}

// awaitsOnceDecision reports whether a change has failed in a command with once that only a person may run again, and
// that the view still declares with the same text.
func awaitsOnceDecision(view revision.View, failed *model.Change) bool {
	run := FailedTask(failed)
	if !run.Once || DecisionReason(view, failed) == "" {
		return false
	}

	declared := OnceDigest(DeclaredTask(view, run))
	return slices.ContainsFunc(failed.Once, func(command model.OnceCommand) bool {
		return command.AppID == run.AppID && command.Name == run.Origin.Name && command.Digest == declared
	})
}

// BlockBehindOnce makes an unsent change fail at the first task of each application whose command with once awaits a
// decision, and reports whether there is one. Its tasks would otherwise start code whose migration has not run. The
// change must be the caller's own copy, with its tasks.
func BlockBehindOnce(view revision.View, change *model.Change) (isBlocked bool) {
	for _, failed := range UnresolvedChanges(view, change.HostID) {
		run := FailedTask(failed)
		i := slices.IndexFunc(change.Tasks, func(task model.Task) bool { return task.AppID == run.AppID })
		if i < 0 || slices.Contains(change.Retries, failed.ID) || !awaitsOnceDecision(view, failed) {
			continue
		}

		change.Tasks[i].Fail = fmt.Sprintf("not applied, because it needs the command %s from change %d: %s",
			run.Origin.Name, failed.OrderNum, DecisionReason(view, failed))

		// A skipped run would take the place of the failed one, and nobody would be asked to decide any more.
		change.Once = slicesx.Filter(change.Once, func(c model.OnceCommand) bool { return c.AppID != run.AppID })
		isBlocked = true
	}

	return isBlocked
}
