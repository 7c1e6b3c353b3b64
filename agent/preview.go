package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/collection"
)

// predictApply compares a step's desired state with the machine for a dry run, and describes the effect. written has
// the paths that earlier steps apply.
//
// If the check fails, the effect is "unknown" instead of a failure, because an earlier step may provide what is
// missing. The plan is empty for a resource that currently has secret attributes.
func (a *Agent) predictApply(
	ctx context.Context, c resource.Collection, s wire.Step, written map[string]bool,
) resource.Plan {
	unlock, err := a.locks.lock(ctx, journal.Key(s.Collection, s.Resource))
	if err != nil {
		return resource.Plan{}
	}

	defer unlock()

	_, currentSecrets := collection.CutSecrets(a.store.want(s.Collection, s.Resource))
	if len(currentSecrets.Attributes) > 0 { // the response would reveal whether a guessed secret is right
		return resource.Plan{}
	}

	d, err := resource.Check(ctx, c, s.Resource, s.Want)
	inputs := collection.InputFiles(s.Collection, s.Want)
	inputs = slices.DeleteFunc(inputs, func(file string) bool { return !written[file] })
	switch {
	case err != nil:
		return resource.Plan{Effect: "unknown", Detail: fmt.Sprintf("it cannot be checked yet: %.1000s", err)}
	case d.Empty() && len(inputs) > 0:
		return resource.Plan{Effect: "unknown", Detail: "it depends on " + inputs[0] + ", which an earlier step writes"}
	case d.Empty():
		return resource.Plan{Effect: "unchanged"}
	case d.Observed[collection.Differs] != nil: // the check has described the difference in words
		return resource.Plan{Effect: "changed", Detail: fmt.Sprint(d.Observed[collection.Differs])}
	case d.Context["reason"] != nil:
		return resource.Plan{Effect: "changed", Detail: fmt.Sprint(d.Context["reason"])}
	case d.Expected["present"] == true:
		return resource.Plan{Effect: "created"}
	case d.Expected["present"] == false:
		return resource.Plan{Effect: resource.Removed}
	}

	// Otherwise list the attributes that differ.
	var changes []string
	for _, name := range slices.Sorted(maps.Keys(d.Expected)) {
		from, _ := json.Marshal(d.Observed[name]) // states are JSON
		to, _ := json.Marshal(d.Expected[name])
		changes = append(changes, fmt.Sprintf("%s from %s to %s", name, briefValue(from), briefValue(to)))
	}

	return resource.Plan{Effect: "changed", Detail: strings.Join(changes, ", ")}
}

// hasNewCheck reports whether a step applies a command whose check is new, has changed, or involves secrets. A dry run
// is not audited, so it must not run such a check.
func (a *Agent) hasNewCheck(s wire.Step) bool {
	if s.Collection != collection.Commands || s.Verb != wire.VerbApply {
		return false
	}

	var old, is collection.Command
	if json.Unmarshal(s.Want, &is) != nil { // it has secrets
		return true
	}

	applied := a.store.want(s.Collection, s.Resource)
	_ = json.Unmarshal(applied, &old) // nil if it is new
	_, secrets := collection.CutSecrets(applied)
	old.Undo = is.Undo
	old.Interval = is.Interval
	return is.Check != "" && (len(secrets.Attributes) > 0 || !reflect.DeepEqual(old, is))
}

// briefValue returns a value as a string, or only its size if it is long. It never truncates, because the orchestrator
// could not mask part of a secret.
func briefValue(value []byte) string {
	if len(value) > 200 {
		return fmt.Sprintf("(%d bytes)", len(value))
	}

	return string(value)
}

// withoutValidator returns a step's attributes without the program that validates an edited file. A dry run must not
// run programs that it names, because it is not audited and web forms send one while the user types.
func withoutValidator(s wire.Step) json.RawMessage {
	want, err := collection.ParseObject(s.Want)
	if err != nil || strings.HasPrefix(s.Collection, collection.PluginPrefix) {
		return s.Want
	}

	delete(want, "validate")
	data, _ := json.Marshal(want) // it was decoded from JSON
	return data
}
