package api

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// rolloutEndpoints returns the endpoints that show and control rollouts. A rollout tracks the changes that one request
// causes on hosts, and can release them in waves. Permissions are checked on each host, so the caller needs no role at
// the organization.
func rolloutEndpoints() map[string]endpoint {
	all := map[string]endpoint{
		"rollouts.list":       reading(model.PermVisit, noSecrets, listRollouts),
		"rollouts.hosts.list": reading(model.PermVisit, noSecrets, listRolloutHosts),
		"rollouts.revert":     {need: model.PermVisit, secrets: noSecrets, restores: true, write: revertRollout},
		"rollouts.show": reading(model.PermVisit, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			viewer := c.rolloutViewer(r, at)
			if run, ok := viewer.StagedRun(c.params["rollout"]); ok {
				return viewer.StagedProgress(run), nil
			}

			ro, err := viewer.Get(c.params["rollout"])
			if err != nil {
				return nil, err
			}

			return viewer.Progress(ro), nil
		}),
		"outcome.show": reading(model.PermVisit, marksSecrets, showOutcome),
	}

	for _, verb := range []string{rollout.VerbPause, rollout.VerbResume, rollout.VerbCancel, rollout.VerbRetry} {
		control := func(c *call, tx *state.Tx, at scope) (any, error) { return controlRolloutOrRun(c, tx, at, verb) }

		// Pausing and canceling stop work, so they are allowed even when a quota is used up.
		all["rollouts."+verb] = endpoint{
			need:      model.PermVisit,
			secrets:   noSecrets,
			restores:  verb == rollout.VerbCancel,
			overQuota: verb == rollout.VerbPause || verb == rollout.VerbCancel,
			write:     control,
		}
	}

	return all
}

// rolloutViewer returns a viewer that shows an organization's rollouts as far as the caller may see them.
func (c *call) rolloutViewer(r state.Reader, at scope) rollout.Viewer {
	return rollout.Viewer{State: r, OrgID: at.org.ID, Grants: at.grants, See: c.sees(r, at)}
}

// parseWaves parses the query parameters that make a change reach its hosts in waves: "batch" is the size of a wave,
// "canary" is a host that goes first, "check" is a health check, "soak" is how long to watch a host after that, and
// "max_failures" is the number of failed hosts that stops the rollout. It returns an Invalid error for a
// repeated or empty parameter instead of ignoring it, because the change would then reach more hosts than the caller
// intended.
func parseWaves(c *call, r state.Reader, at scope) (waves model.Waves, err error) {
	for _, name := range []string{"batch", "max_failures", "canary", "check", "soak"} {
		if n := len(c.query[name]); n > 1 {
			return waves, model.Errorf(model.Invalid, "%s is given %d times: specify it once; nothing was done", name, n)
		}
	}

	waves.Batch = c.query.Get("batch")
	waves.Check = c.query.Get("check")
	waves.Soak = c.query.Get("soak")
	if c.query.Has("check") && waves.Check == "" {
		return waves, model.Errorf(model.Invalid,
			"check is empty: specify a shell command, or leave the parameter out; nothing was done")
	} else if waves.Check != "" {
		// The check is a shell command that runs later, with the permissions of this caller.
		waves.Author = c.caller.asActor()
	}

	if text := c.query.Get("max_failures"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 {
			return waves, model.Errorf(model.Invalid,
				"max_failures is %.40q: specify the number of failed hosts at which the rollout stops", text)
		}

		waves.MaxFailures = max(n, 1) // both 0 and 1 stop at the first failure
	}

	if name := c.query.Get("canary"); name != "" {
		h, err := at.findHost(r, "canary", name)
		if err != nil {
			return waves, err
		}

		waves.Canary = h.ID
	}

	return waves, waves.Validate()
}

// checkMayRunHealthCheck returns Forbidden if the rollout's health check, which is a shell command, may not run on one
// of the hosts.
func checkMayRunHealthCheck(c *call, r state.Reader, at scope, w model.Waves, hosts []*model.HostRow) error {
	if w.Check == "" {
		return nil
	}

	for _, h := range hosts {
		if err := c.rolloutServices().MayCheck(r, w.Author, h); err != nil && at.mayRead(h) {
			return model.Errorf(model.Forbidden, "the check cannot run on host %q, so nothing was done: %s", h.Name, err)
		} else if err != nil {
			return model.Errorf(model.Forbidden,
				"the check cannot run, so nothing was done: the write also changes a host that you may not see")
		}
	}

	return nil
}

// findHost returns the host with an id, a name, or a name like ENVIRONMENT/HOST, among the hosts that the caller may
// read. A host in the scope's environment takes precedence. If there is no match or several, it returns Invalid with
// field as the name of the parameter.
func (at scope) findHost(r state.Reader, field, name string) (*model.HostRow, error) {
	if h, err := lookup.ByID[model.HostRow](r, at.org.ID, name); err == nil && at.mayRead(h) {
		return h, nil
	}

	var matches []*model.HostRow
	for _, env := range lookup.All[model.EnvironmentRow](r, at.org.ID) {
		h, ok := state.Find[model.HostRow](r, model.ObjectNamed(env.ID, strings.TrimPrefix(name, env.Name+"/")))
		if !ok || !at.mayRead(h) {
			continue
		}

		if at.env != nil && at.env.ID == env.ID {
			return h, nil
		}

		matches = append(matches, h)
	}

	switch len(matches) {
	case 0:
		return nil, model.Errorf(model.Invalid, "%s: there is no host %.200q", field, name)
	case 1:
		return matches[0], nil
	}

	return nil, model.Errorf(model.Invalid, "%s: several environments have a host %.200q: write it as ENVIRONMENT/HOST",
		field, name)
}

// beginRollout records the revision of a request, and starts the rollout that delivers it and the request's other
// changes. It does nothing if the handler has started a rollout itself.
func beginRollout(c *call, tx *state.Tx, at scope) error {
	if at.org == nil || c.rollout != nil || c.partOfSite {
		return nil
	}

	waves, err := parseWaves(c, tx.Before(), at)
	if err != nil {
		return err
	}

	if c.repeatedRollout, err = delivery.RepeatedRollout(tx, at.org.ID); err != nil {
		return err
	}

	ro := delivery.NewRollout(tx, at.org.ID)
	ro.Title = c.rolloutTitle
	ro.Site = c.site
	begun, err := delivery.BeginRollout(tx, ro, waves)
	if !begun || err != nil {
		return withHostNames(tx, at, err)
	}

	c.rollout = ro
	return checkMayCheckRollout(c, tx, at, waves)
}

// checkMayCheckRollout returns Forbidden if the request's rollout has a health check that the caller may not run on one
// of its hosts. A health check is a shell command.
func checkMayCheckRollout(c *call, tx *state.Tx, at scope, waves model.Waves) error {
	if waves.Check == "" {
		return nil
	}

	ids, err := delivery.ListedHosts(tx.Untracked(), c.rollout)
	if err != nil {
		return err
	}

	hosts := state.GetAll[model.HostRow](tx.Untracked(), ids)
	return checkMayRunHealthCheck(c, tx.Untracked(), at, waves, hosts)
}

// rolloutToControl returns the rollout in the path, or Forbidden if the caller may not apply a verb to it.
func rolloutToControl(c *call, tx *state.Tx, at scope, verb string) (*model.RolloutRow, error) {
	v := c.rolloutViewer(tx.Before(), at)
	ro, err := v.Get(c.params["rollout"])
	if err != nil {
		return nil, err
	}

	if !v.May(ro, verb) {
		return nil, errForbidden()
	}

	if verb == rollout.VerbRevert {
		if err := checkMayWithdraw(v, ro); err != nil {
			return nil, err
		}
	}

	// Canceling restores the earlier rows, just as reverting does.
	if verb == rollout.VerbRevert || verb == rollout.VerbCancel {
		if err := checkRevertKeepsSecrets(tx.Before(), at, ro.Revisions...); err != nil {
			return nil, err
		}
	}

	return ro, nil
}

// checkMayWithdraw returns Forbidden if a rollout's revisions are not released yet, and the caller may not cancel it.
// Reverting such a rollout cancels it, and access.Check sees only the hosts that have had their turn.
func checkMayWithdraw(v rollout.Viewer, ro *model.RolloutRow) error {
	if ro.Unreleased && !v.May(ro, rollout.VerbCancel) {
		return errForbidden()
	}

	return nil
}

// hostParameter returns the id of the host in the parameter host, or "" without one. It returns an Invalid error for an
// unknown or ambiguous host.
func hostParameter(c *call, r state.Reader, at scope) (string, error) {
	name := c.query.Get("host")
	if name == "" {
		return "", nil
	}

	h, err := at.findHost(r, "host", name)
	if err != nil {
		return "", err
	}

	return h.ID, nil
}

// controlRollout pauses, resumes, cancels or retries the rollout in the path, and returns its document. The query
// parameter "host" restricts the verb to one host, and "kill" makes a cancellation end running commands too.
func controlRollout(c *call, tx *state.Tx, at scope, verb string) (any, error) {
	ro, err := rolloutToControl(c, tx, at, verb)
	if err != nil {
		return nil, err
	}

	hostID, err := hostParameter(c, tx.Before(), at)
	if err != nil {
		return nil, err
	}

	if verb == rollout.VerbCancel && c.flag("kill", false) {
		c.summary = "canceled rollout " + ro.ID + ", and killed its commands"
		c.rollout, err = rollout.Kill(tx, ro)
	} else {
		c.rollout, err = rollout.Control(tx, ro, verb, hostID)
	}

	if err != nil {
		return nil, err
	}

	// Operators may resume a rollout too, but it could not continue in their name.
	if verb == rollout.VerbResume && ro.Unreleased && at.grants.Anywhere().Has(model.PermDeploy) {
		resumed := *c.rollout
		resumed.Clearance.OwnedBy = c.caller.asActor()
		c.rollout = &resumed
		if err := state.Put(tx, c.rollout); err != nil {
			return nil, err
		}
	}

	// A rollout can be bound to the plan of a reviewed dry run, and the caller can resume it by accepting a new plan. An
	// earlier approval does not cover that plan, so the hosts that differ may need approval again. If the rollout is the
	// run of a workflow, a retry resumes it too.
	if verb == rollout.VerbResume || ro.Workflow != nil {
		if err := declareNewPlan(c, tx, ro); err != nil {
			return nil, err
		}
	}

	// A rollout that is bound to a plan may resume only if that plan still holds, or if the caller accepts a new one by
	// its id. A dry run shows what the remaining hosts would receive.
	resumesBoundPlan := verb == rollout.VerbResume && ro.Plan != ""
	switch {
	case resumesBoundPlan && tx.IsDryRun():
		c.selection, err = c.rolloutServices().PreviewRest(tx, *ro, at.mayRead)
	case verb == rollout.VerbResume && tx.IsDryRun(): // resuming may have added hosts
		c.selection = c.rolloutViewer(tx.Untracked(), at).Preview(c.rollout, verb, hostID)
	case tx.IsDryRun():
		c.selection = c.rolloutViewer(tx.Before(), at).Preview(ro, verb, hostID)
	case resumesBoundPlan && !c.query.Has(spec.ParamPlan):
		err = c.rolloutServices().CheckPlan(c.req.Context(), tx.Before(), ro)
	}

	// These reads only build the response, so they need not conflict with concurrent writes.
	return c.rolloutViewer(tx.Untracked(), at).Describe(c.rollout), err
}

// revertRollout undoes the rollout in the path, which is the set of changes that an earlier request caused on hosts. It
// starts a new rollout for that and returns its document. For each host, the caller needs the permissions that the
// reverting action would need on its own.
func revertRollout(c *call, tx *state.Tx, at scope) (any, error) {
	original, err := rolloutToControl(c, tx, at, rollout.VerbRevert)
	if err != nil {
		return nil, err
	}

	waves, err := parseWaves(c, tx.Before(), at)
	if err != nil {
		return nil, err
	}

	waves.Author = c.caller.asActor()
	c.rollout, c.selection, err = c.rolloutServices().Revert(tx, original, waves, at.undoChecker(tx))
	if err != nil {
		return nil, err
	}

	c.summary = "reverted rollout " + original.ID
	return c.rolloutViewer(tx.Untracked(), at).Describe(c.rollout), nil
}

// undoChecker returns the function that checks whether the caller may run the action that undoes a change on a host.
func (at scope) undoChecker(tx *state.Tx) func(*model.HostRow, *model.HostAction) error {
	return func(h *model.HostRow, a *model.HostAction) error {
		// The restored settings may have been secret, and their parameters may no longer say so.
		if len(a.Settings) > 0 && !at.grants.At(h.EnvID(), h.ID).Has(model.PermSecrets) {
			return model.Errorf(model.Forbidden,
				"the earlier settings of host %q may be secret: ask a member of its group users to revert", h.Name)
		}

		return at.checkMayAct(tx.Before(), h, a)
	}
}

// stateParameter reads the parameter state, which may be missing.
func stateParameter(c *call, allowed ...model.RolloutState) (model.RolloutState, error) {
	want := model.RolloutState(strings.ToLower(c.query.Get("state")))
	allowed = append(allowed, model.RolloutRunning, model.RolloutSucceeded, model.RolloutFailed, model.RolloutCanceled)
	if want != "" && !slices.Contains(allowed, want) {
		return "", model.Errorf(model.Invalid, "state is %.40q: specify one of %s", want, allowed)
	}

	return want, nil
}

func listRolloutHosts(c *call, r state.Reader, at scope) (any, error) {
	want, err := stateParameter(c, model.RolloutPending, model.RolloutSkipped)
	if err != nil {
		return nil, err
	}

	v := c.rolloutViewer(r, at)
	v.WithEffects = c.flag("effects", false)
	if run, ok := v.StagedRun(c.params["rollout"]); ok {
		return list(v.StagedHosts(run, want)), nil
	}

	ro, err := v.Get(c.params["rollout"])
	if err != nil {
		return nil, err
	}

	return list(v.Hosts(ro, want)), nil
}

// rolloutPages is a pager that builds documents only for the rollouts on the requested page.
type rolloutPages struct {
	viewer rollout.Viewer
	filter rollout.Filter
}

// Page implements pager.
func (p rolloutPages) Page(after string, limit int) (page any, last string, more bool) {
	docs, last := p.viewer.List(p.filter, after, limit)
	return list(docs), last, last != ""
}

func listRollouts(c *call, r state.Reader, at scope) (_ any, err error) {
	f := rollout.Filter{Actor: c.query.Get("actor")}
	f.State, err = stateParameter(c, rollout.StateOpen, model.RolloutPaused, model.RolloutStopped,
		model.RolloutReverted, model.RolloutReplaced)
	if err != nil {
		return nil, err
	}

	if name := c.query.Get("environment"); name != "" {
		// The error is the same for a hidden environment as for a missing one.
		env, err := lookup.ByName[model.EnvironmentRow](r, at.org.ID, name)
		if err != nil || !at.grants.At(env.ID, "").Has(model.PermVisit) {
			return nil, model.Errorf(model.NotFound, "environment %.80q not found", name)
		}

		f.EnvID = env.ID
	}

	if f.Since, err = timeParameter(c, r, "since"); err != nil {
		return nil, err
	}

	if f.Until, err = timeParameter(c, r, "until"); err != nil {
		return nil, err
	}

	if !c.query.Has("limit") { // this list is always divided into pages
		c.query.Set("limit", strconv.Itoa(defaultPage))
	}

	return rolloutPages{c.rolloutViewer(r, at), f}, nil
}

// rolloutID returns the id of the write's rollout, or "".
func rolloutID(c *call) string {
	if c.rollout == nil {
		return c.repeatedRollout
	}

	return c.rollout.ID
}

// rolloutIDs returns the IDs of all the rollouts that the write has started or continued, beginning with its own.
func rolloutIDs(c *call) []string {
	if id := rolloutID(c); id != "" {
		return append([]string{id}, c.alsoFollowed...)
	}

	return c.alsoFollowed
}

// setRolloutHeader sets the response headers that let a client follow some rollouts, and warns if the query's
// options for them have no effect.
func setRolloutHeader(c *call, ids []string) {
	if len(ids) > 0 {
		c.header.Set(spec.HeaderRollout, strings.Join(ids, ","))
	}

	onlyAltersLists := c.rollout != nil && len(c.rollout.ListEnvironments) > 0 && !c.rollout.InWaves()
	if (len(ids) == 0 || onlyAltersLists) && (c.query.Has("check") || c.query.Has("soak")) {
		c.addWarnings([]string{"this write changes no host directly, so nothing is checked"})
	}

	if c.rollout != nil && c.rollout.InWaves() {
		c.header.Set(spec.HeaderBatch, c.rollout.Waves.Batch)
	}

	if ro := c.rollout; ro != nil && ro.Wave == 0 && len(ro.Revisions) > 1 && ro.Outcome == "" {
		c.addWarnings([]string{
			"this changes the same objects as an open rollout, so it has joined that rollout and keeps its limits",
		})
	}
}

// restoreResponse returns the response to a successful restore of a snapshot. It lists the rollouts that were open in
// the snapshot and are now paused.
func restoreResponse(ctx context.Context, c *call) (spec.Restored, error) {
	out := spec.Restored{Done: true, Paused: []spec.PausedRollout{}}
	view, err := c.srv.cfg.Store.View(ctx)
	if err != nil {
		return out, model.Errorf(model.Unknown,
			"the backup was restored, but its paused rollouts cannot be listed: see muster rollout list --state paused")
	}

	for _, ro := range rollout.ListOpen(view) {
		out.Paused = append(out.Paused, spec.PausedRollout{
			Organization: lookup.OrganizationName(view, ro.OrgID),
			ID:           ro.ID,
			Description:  ro.Title,
		})
	}

	return out, nil
}
