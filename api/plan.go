package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/rollout"
	"github.com/muster-hq/muster/fsm/state"
)

// unplannedParams returns the parameters that do not change what a write does, so that they may differ from those of
// its dry run.
func unplannedParams() []string {
	return []string{"dry_run", spec.ParamPlan, "wait", "obfuscate", "at", "emergency"}
}

// triedPlan is what binds of a dry run.
type triedPlan struct {
	ID    string
	Hosts orchestrate.Digests

	key planKey
	at  scope
}

// validatePlanParameter returns Invalid if the parameter plan cannot bind the request. Ignoring it would execute a
// write that nobody has seen.
func validatePlanParameter(c *call) error {
	given := c.query[spec.ParamPlan]
	if len(given) == 0 || !c.route.Built() || !c.endpoint.changes(c.req.Method) {
		return nil
	}

	if !c.endpoint.isWrite() {
		return model.Errorf(model.Invalid, "plan: this request has no plan: leave the parameter out; nothing was done")
	}

	if _, ok := parsePlanID(given[0]); !ok || len(given) > 1 {
		return model.Errorf(model.Invalid,
			"plan: %.100q is not the id of a plan: give the whole id that a dry run has returned, once; nothing was done",
			given[0])
	}

	return nil
}

// checkPlan returns the digests of the write's hosts if its plan is still the one in the parameter plan, and nil
// without the parameter. Errors: Conflict, and those of the write.
//
// The reads of the dry run are not tracked. The write itself reads the same rows, or leaves its hosts to a rollout.
func checkPlan(c *call, tx *state.Tx) (orchestrate.Digests, error) {
	if !c.query.Has(spec.ParamPlan) {
		return nil, nil
	}

	now, err := tryPlan(c, tx.Before())
	if err != nil {
		return nil, err
	}

	return now.Hosts, comparePlan(c, tx.Before(), now)
}

// bindRollout makes the write's rollout, and those of its pipeline or triggers, compare each host with the result of
// checkPlan.
func bindRollout(c *call, tx *state.Tx, hosts orchestrate.Digests) error {
	if hosts == nil {
		return nil
	}

	if err := c.world().BindSteps(c.req.Context(), tx); err != nil || c.rollout == nil {
		return err
	}

	return rollout.Bind(tx, c.rollout.Key(), hosts)
}

// tryPlan does a dry run of the write on a view, and renders all its hosts. The body must be read and prepared. It
// leaves c as it was.
func tryPlan(c *call, view *state.View) (p triedPlan, err error) {
	trial := *c
	trial.header = http.Header{}
	trial.deferChanges = false
	err = tryWrite(&trial, view, func(tx *state.Tx, at scope) (err error) {
		p, err = planOf(c.req.Context(), &trial, tx, at)
		return err
	})

	return p, err
}

// planOf returns the plan of a dry run that has done the write.
func planOf(ctx context.Context, c *call, tx *state.Tx, at scope) (p triedPlan, err error) {
	if p.Hosts, err = c.world().Digests(ctx, tx, c.rollout); err != nil {
		return p, err
	}

	p.at = at
	terms := slices.Concat(plannedRequest(c), rollout.Terms(tx))
	if c.site != "" {
		terms = append(terms, orchestrate.OverwrittenVersions(tx)...)
	}

	p.key = keyedHash(planSecret(tx.Before(), at), terms...)
	p.ID = p.key.id(p.Hosts).String()
	return p, nil
}

// dryRunPlanID returns the id for the response to a dry run, after comparing it with the parameter plan. It is "" if
// the hosts take too long.
func dryRunPlanID(c *call, tx *state.Tx, at scope) (string, error) {
	// The write needs this time again, besides its own.
	ctx, cancel := context.WithTimeout(c.req.Context(), c.srv.cfg.Timeout/3)
	defer cancel()

	start := time.Now()
	p, err := planOf(ctx, c, tx, at)
	if time.Since(start) > time.Second && c.req.Context().Err() == nil {
		c.setTimeout(c.srv.cfg.Timeout) // the id does not reduce the time for the rest of the plan
	}

	switch given := c.query.Has(spec.ParamPlan); {
	case errors.Is(err, context.DeadlineExceeded) && c.req.Context().Err() == nil && !given:
		return "", nil
	case err == nil && given:
		err = comparePlan(c, tx.Before(), p)
	}

	return p.ID, err
}

// planSecret returns the secret of plan ids, which all nodes have. That of an organization never changes.
func planSecret(r state.Reader, at scope) []byte {
	const purpose = "plan ids of Muster 1"
	if at.org != nil {
		if key, ok := state.Get[model.OrgKey](r, at.org.ID); ok {
			return keyedHash(key.Seed, purpose)
		}
	}

	if secrets := state.DeriveSecrets(r, []byte(purpose)); len(secrets) > 0 {
		return secrets[0]
	}

	return nil // the store encrypts nothing
}

// plannedRequest returns the parts of the request that a plan binds. They do not depend on who sends it.
func plannedRequest(c *call) []string {
	query := maps.Clone(c.query)
	for _, name := range unplannedParams() {
		query.Del(name)
	}

	return append([]string{c.req.Method, query.Encode(), state.Digest(plannedBody(c))}, c.segs...)
}

// plannedBody returns the body without its spacing, and without the fields that do not change what is written.
func plannedBody(c *call) []byte {
	var site model.SiteWrites
	if c.site != "" && json.Unmarshal(c.body, &site) == nil {
		for i := range site.Writes {
			site.Writes[i].Title = ""
			site.Writes[i].IfMatch = ""
		}

		site.Forget = nil
		return model.ToJSON(site)
	}

	var fields map[string]json.RawMessage
	if kind := c.endpoint.body; kind.isUpload() || kind == textBody || json.Unmarshal(c.body, &fields) != nil {
		return c.body
	}

	if c.endpoint.dryRunField { // the hosts count, not how they were selected
		for _, name := range []string{"dry_run", "q", "hosts", "yes"} {
			delete(fields, name)
		}
	}

	return model.ToJSON(fields)
}

// comparePlan returns Conflict unless the parameter plan is the id of now. The error names hosts that the caller may
// read.
func comparePlan(c *call, view *state.View, now triedPlan) error {
	const again = "; nothing was done: review a new dry run"
	given, _ := parsePlanID(c.query.Get(spec.ParamPlan)) // it was validated
	if given.String() == now.ID {
		return nil
	}

	text := "the plan has changed" + again
	named := slices.Collect(maps.Keys(now.Hosts))
	list := ". Too many hosts differ to tell which; the write would now change these"
	if given[0] != now.key.number("request") {
		text = "the plan is of another request: its arguments, its waves, or the objects that it writes differ" + again
		list = ". This request would change these hosts"
	} else if now.at.org != nil {
		found, count := now.key.differences(given, now.Hosts,
			state.Keys[model.HostRow](view, model.HostsOfOrganization(now.at.org.ID)))
		if count > len(found) {
			text = fmt.Sprintf("the plan has changed, and %d of its hosts no longer exist%s", count-len(found), again)
		}

		if count > 0 {
			named = found
			list = ". These hosts differ"
		}
	}

	var hosts []*model.HostRow
	for _, id := range named {
		if h, ok := state.Get[model.HostRow](view, id); ok && now.at.org != nil {
			hosts = append(hosts, h)
		}
	}

	if !slices.ContainsFunc(hosts, now.at.mayRead) {
		return model.Errorf(model.Conflict, "%s", text)
	}

	slices.SortFunc(hosts, func(a, b *model.HostRow) int { return cmp.Compare(a.Name, b.Name) })
	return withHostNames(view, now.at, &orchestrate.InUseError{
		Hosts:   hosts,
		Refused: model.Errorf(model.Conflict, "%s%s", text, list),
	})
}
