package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// The effects of applying a resource, as in wire.Prediction.
const (
	effectCreated   = "created"
	effectChanged   = "changed"
	effectUnchanged = "unchanged"
	effectUnknown   = "unknown"
	effectNotRun    = "not run"
)

// previewLockTimeout is how long a dry run waits for a resource that an order or a drift check is working on.
const previewLockTimeout = 3 * time.Second

// predictApply compares a step's desired state with the machine for a dry run, and describes the effect. written has
// the paths that earlier steps apply.
//
// If the check fails, the effect is unknown instead of a failure, because an earlier step may provide what is missing.
// The prediction is empty for a resource that currently has secret attributes.
func (a *Agent) predictApply(
	ctx context.Context, c resource.Type, s wire.Step, written map[string]bool,
) wire.Prediction {
	waiting, cancel := context.WithTimeout(ctx, previewLockTimeout)
	defer cancel()
	unlock, err := a.locks.Acquire(waiting, journal.Key(s.Type, s.Resource))
	if err != nil {
		return wire.Prediction{Effect: effectUnknown, Detail: "the agent is working on it"}
	}

	defer unlock()

	_, currentSecrets := resourcetype.CutSecrets(a.store.want(s.Type, s.Resource))
	if len(currentSecrets.Attributes) > 0 { // the response would reveal whether a guessed secret is right
		return wire.Prediction{}
	}

	var p wire.Prediction
	d, err := resource.Check(ctx, c, s.Resource, s.Want)
	inputs := resourcetype.InputFiles(s.Type, s.Want)
	inputs = slices.DeleteFunc(inputs, func(file string) bool { return !isWritten(s, file, written) })
	switch {
	case err != nil:
		p = wire.Prediction{Effect: effectUnknown, Detail: fmt.Sprintf("it cannot be checked yet: %.1000s", err)}
	case d.Empty() && len(inputs) > 0:
		p = wire.Prediction{Effect: effectUnknown, Detail: "it depends on " + inputs[0] + ", which an earlier step writes"}
	default:
		p = describeDiff(s, d)
		if d.Loss != "" {
			p.Detail = strings.TrimPrefix(p.Detail+"; "+d.Loss, "; ")
		}
	}

	isFile := s.Type == filesType && p.Effect != effectCreated && p.Effect != string(resource.Removed)
	if isFile || (err != nil && !resourcetype.Has(s.Type)) {
		addState(ctx, c, s, &p)
	}

	p.Foreign = p.Foreign && !a.hasManaged(s.Type, s.Resource)
	return p
}

// isWritten reports whether an earlier step may write an input of the step s. The requirements of a virtualenv usually
// arrive with a checkout or an archive.
func isWritten(s wire.Step, input string, written map[string]bool) bool {
	if s.Type != resourcetype.Virtualenvs {
		return written[input]
	}

	for id := range written {
		if name, _, _ := strings.Cut(id, "#"); strings.HasPrefix(input+"/", name+"/") {
			return true
		}
	}

	return false
}

// describeDiff converts the result of a check to a prediction. It sets Foreign if something that exists is altered.
func describeDiff(s wire.Step, d resource.Diff) wire.Prediction {
	switch objection := d.Observed[resourcetype.Differs]; {
	case d.Empty():
		return wire.Prediction{Effect: effectUnchanged}
	case objection != nil && resourcetype.IsGuard(s.Type, s.Want):
		return wire.Prediction{Error: fmt.Sprint(objection)}
	case objection != nil: // the check has described the difference in words
		return wire.Prediction{Effect: effectChanged, Detail: fmt.Sprint(objection)}
	case d.Context["reason"] != nil:
		return wire.Prediction{Effect: effectChanged, Detail: fmt.Sprint(d.Context["reason"])}
	case d.Expected["present"] == true, d.Expected["installed"] == true:
		return wire.Prediction{Effect: effectCreated}
	case d.Expected["present"] == false, d.Expected["installed"] == false:
		return wire.Prediction{Effect: string(resource.Removed), Foreign: true}
	}

	// Otherwise list the attributes that differ.
	var changes []string
	for _, name := range slices.Sorted(maps.Keys(d.Expected)) {
		from, _ := json.Marshal(d.Observed[name]) // states are JSON
		to, _ := json.Marshal(d.Expected[name])
		declared := resourcetype.DeclaredAttribute(s.Type, name)
		changes = append(changes, fmt.Sprintf("%s from %s to %s", declared, briefValue(from), briefValue(to)))
	}

	return wire.Prediction{Effect: effectChanged, Detail: strings.Join(changes, ", "), Foreign: isLoss(s.Type, d)}
}

// isLoss reports whether removing a difference takes something away. Starting or enabling a service doesn't, and
// neither does marking a package as installed on purpose.
func isLoss(name string, d resource.Diff) bool {
	switch name {
	case servicesType:
		return d.Expected["running"] == false || d.Expected["enabled"] == false
	case packagesType:
		return len(d.Expected) > 1 || d.Expected["automatic"] == nil
	}

	return true
}

// addState completes a prediction from the resource's current state: whether it exists, and the digest of a file. That
// also works if the check has failed, for example because an earlier step creates the file's owner.
func addState(ctx context.Context, c resource.Type, s wire.Step, p *wire.Prediction) {
	found, err := c.Read(ctx, s.Resource)
	switch {
	case err != nil:
	case found["present"] == false && p.Effect == effectUnknown:
		*p = wire.Prediction{Effect: effectCreated}
	case found["present"] == true && s.Type == filesType:
		digest, _ := found["digest"].(string)
		p.Digest = cmp.Or(digest, "other")
		p.Foreign = true
	}
}

// hasManaged reports whether the agent has applied a resource, as opposed to only observing it.
func (a *Agent) hasManaged(name, id string) bool {
	return a.ledger.Has(name, id) || (!a.store.isObserved() && a.store.want(name, id) != nil)
}

// hasNewCheck reports whether a step applies a command whose check is new, has changed, or involves secrets. A dry run
// is not audited, so it must not run such a check.
func (a *Agent) hasNewCheck(s wire.Step) bool {
	if s.Type != resourcetype.Commands || s.Verb != wire.VerbApply {
		return false
	}

	var old, is resourcetype.Command
	if json.Unmarshal(s.Want, &is) != nil { // it has secrets
		return true
	}

	applied := a.store.want(s.Type, s.Resource)
	_ = json.Unmarshal(applied, &old) // nil if it is new
	_, secrets := resourcetype.CutSecrets(applied)
	old.Undo = is.Undo
	old.Interval = is.Interval
	return (is.Check != "" || is.Guard) && (len(secrets.Attributes) > 0 || !reflect.DeepEqual(old, is))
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
	want, err := resourcetype.ParseObject(s.Want)
	if err != nil || strings.HasPrefix(s.Type, resourcetype.PluginPrefix) {
		return s.Want
	}

	delete(want, "validate")
	data, _ := json.Marshal(want) // it was decoded from JSON
	return data
}
