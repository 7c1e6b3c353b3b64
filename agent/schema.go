package agent

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// refusedDigest replaces the digest of a policy that the agent is too old for. It differs from every real digest, so
// the orchestrator repeats the policy until an upgraded agent accepts it.
const refusedDigest = "refused"

// checkUnderstood returns an error if any part of an order is newer than this agent. unknownInSteps comes from
// readCatalogs.
func (a *Agent) checkUnderstood(order wire.Order, steps []step, unknownInSteps string) error {
	// An upgrade is how an old agent catches up, so it must work whatever later versions add.
	if len(steps) == 1 && steps[0].Verb == wire.VerbUpgrade {
		return nil
	}

	if unknown := cmp.Or(order.Unknown, unknownInSteps); unknown != "" {
		return a.tooOldError(unknown)
	}

	if order.Mode != "" && order.Mode != wire.ModeManaged && order.Mode != wire.ModeObserved {
		return a.tooOldError("the mode " + strconv.Quote(string(order.Mode)))
	}

	for _, s := range steps {
		// A step that only reports the server's error may name something else, such as an application.
		needsType := s.Fail == "" && (s.Verb == wire.VerbApply || s.Verb == wire.VerbAct)
		if needsType && a.types.Get(s.Type) == nil {
			return a.tooOldError("the resource type " + strconv.Quote(s.Type))
		}

		for _, attributes := range []json.RawMessage{s.Want, s.Watch, s.Args} {
			if unknown := a.unknownAttribute(s.Step, attributes); unknown != "" {
				return a.tooOldError(fmt.Sprintf("%s in %s %s", unknown, resourcetype.Noun(s.Type), s.Resource))
			}
		}
	}

	return nil
}

// unknownAttribute returns the first of a step's attributes that this agent doesn't know, or "". The step reports all
// other mistakes when it runs, and masks the secrets in them.
func (a *Agent) unknownAttribute(s wire.Step, attributes json.RawMessage) string {
	var known any
	switch {
	case len(attributes) == 0:
	case isPatchStep(s):
		known = patch.NewArguments(string(s.Verb))
	case a.newWant != nil:
		known = a.newWant(s.Type)
	}

	if known == nil {
		return ""
	}

	attributes, _ = resourcetype.CutSecrets(attributes)
	unknown, _ := wire.DecodeKnown(attributes, known)
	return unknown
}

func (a *Agent) tooOldError(unknown string) error {
	return fmt.Errorf("nothing was changed, because the agent, version %s, is too old for %s: "+
		"run muster agent upgrade, and then retry", a.version, unknown)
}

// problem returns why the agent corrects no drift, for its heartbeat, or "".
func (e *enforcer) problem() string {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.policy.Unknown == "" {
		return ""
	}

	return heartbeatText(fmt.Sprintf("version %s is too old for %s in its drift policy, so it corrects no drift: "+
		"run muster agent upgrade", e.a.version, e.policy.Unknown))
}
