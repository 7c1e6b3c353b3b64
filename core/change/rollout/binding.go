package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// fixedWork stands in for the digest of a host whose work was determined earlier and cannot change.
const fixedWork = "-"

// Digests returns, for every host that the dry run tx affects now or when a rollout reaches it, a digest of what the
// host would receive. Comparing them shows whether a request still does what a reviewed plan showed.
//
// ownRollout is the rollout that the request starts or controls, or nil. The digests of its hosts are in the form that
// Bind expects, unless other rollouts of the request affect the same host.
func (w World) Digests(ctx context.Context, tx *state.Tx, ownRollout *model.RolloutRow) (orchestrate.Digests, error) {
	out, err := orchestrate.DigestHosts(ctx, tx)
	if err != nil {
		return nil, err
	}

	others := map[string][]string{} // from the steps of a staged run, and the runs that the write triggers
	for _, changed := range state.Changed[model.RolloutRow](tx) {
		// A plan covers its repairs only through its time.
		if changed.New == nil || slices.Contains(state.Notes[repairing](tx), repairing(changed.New.ID)) {
			continue
		}

		turns, err := w.turnDigests(ctx, tx, changed.New)
		if err != nil {
			return nil, err
		}

		for id, digest := range turns {
			if ownRollout != nil && ownRollout.ID == changed.New.ID {
				out[id] = digest
			} else {
				others[id] = append(others[id], digest)
			}
		}
	}

	// Sort the digests, because new rollouts have random ids and therefore no stable order.
	for id, digests := range others {
		slices.Sort(digests)
		out[id] = state.Digest(model.ToJSON(append(digests, out[id])))
	}

	return out, nil
}

// Terms returns the parts of a plan that do not belong to any host: the waves of the workflow runs and the steps
// of the staged runs that the dry run tx creates, and the revisions that it promotes or returns from.
func Terms(tx *state.Tx) (terms []string) {
	for _, ro := range state.Created[model.RolloutRow](tx) {
		if run := ro.Workflow; run != nil {
			terms = append(terms, run.ID+string(model.ToJSON(ro.Waves)))
		}
	}

	// A revision can change something that no host uses yet.
	for _, row := range state.Created[model.RevisionRow](tx) {
		terms = slices.Concat(terms, row.Promotes)
		if row.Reverts == "" {
			terms = slices.Concat(terms, row.Undoes)
		}
	}

	slices.Sort(terms)
	for _, run := range state.Created[model.StagedRunRow](tx) {
		for _, s := range run.Steps {
			terms = append(terms, s.Stage, s.Name, s.Workflow, s.WebhookID)
		}
	}

	return terms
}

// turnDigests returns a digest for each host whose turn (its share of the work) in rollout ro will come because of the
// transaction, which may start the rollout, resume it, or retry its failed hosts. A digest identifies what the host
// would receive, so that it can be compared with a reviewed plan. Hosts that would be skipped are omitted.
func (w World) turnDigests(ctx context.Context, tx *state.Tx, ro *model.RolloutRow) (orchestrate.Digests, error) {
	view := tx.Before()
	out := orchestrate.Digests{}
	old, exists := state.Get[model.RolloutRow](view, ro.Key())
	if !exists && ro.Action == nil { // DigestHosts covers a new revision
		return out, nil
	}

	// An existing rollout that is not being resumed can only be retrying its failed hosts.
	if exists && !resumes(old, ro) {
		return retryDigests(tx.Untracked(), ro), nil
	}

	ids, err := awaitingTurn(tx.Untracked(), ro)
	if err != nil {
		return nil, err
	}

	for _, id := range ids {
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		// A rollout that was started without a reviewed plan never checks what a host receives. When it is resumed, only the
		// set of hosts matters, so they all get the same constant.
		if exists && ro.Plan == "" {
			out[id] = fixedWork
		} else if digest := w.turnDigest(view, *ro, id); digest != "" {
			out[id] = digest
		}
	}

	return out, nil
}

// retryDigests returns fixedWork for each host that a rollout is about to retry. There are none if the rollout is
// paused or has an outcome.
func retryDigests(r state.Reader, ro *model.RolloutRow) orchestrate.Digests {
	out := orchestrate.Digests{}
	if ro.Halt == model.RolloutPaused || ro.Outcome != "" {
		return out
	}

	s := load(r, ro)
	for _, row := range s.where(s.retries) {
		out[row.HostID] = fixedWork
	}

	return out
}

// resumes reports whether a rollout is resumed between two of its states.
func resumes(old, ro *model.RolloutRow) bool {
	return ro.Halt == "" && (old.HaltIn(ro.Epoch) != "" || ro.Accepted != old.Accepted)
}

// awaitingTurn returns the ids of the hosts whose own turn has not begun.
func awaitingTurn(r state.Reader, ro *model.RolloutRow) (ids []string, err error) {
	if ro.Unlisted > 0 {
		selected, err := state.DecodedContent[[]string](r, ro.OrgID, ro.Selected)
		if err != nil {
			return nil, fmt.Errorf("read the selected hosts: %w", err)
		}

		ids = slices.Clone((*selected)[:ro.Unlisted])
	}

	for _, row := range state.List[model.RolloutHostRow](r, model.ObjectsOf(ro.Key())) {
		if row.State == model.RolloutPending && !row.Follows {
			ids = append(ids, row.HostID)
		}
	}

	return ids, nil
}

// turnDigest simulates a host's turn, and returns a digest of what the host would receive if the turn started now. It
// returns "" if the host would be skipped or the action would fail.
func (w World) turnDigest(view *state.View, ro model.RolloutRow, hostID string) string {
	dryRun := state.DryRun(view, ro.Actor)
	if err := delivery.AssumeSent(dryRun, hostID); err != nil {
		return ""
	}

	if _, err := w.runAction(dryRun, &ro, hostID); err != nil {
		return ""
	}

	digest, err := orchestrate.DigestHost(dryRun, hostID)
	if err != nil {
		return ""
	}

	if ro.Workflow != nil && ro.Workflow.Triggered { // the write itself changes the host before its turn
		digest = ""
	}

	return state.Digest(model.ToJSON([]any{digest, ro.Action, commandsDigest(view, ro.Workflow, hostID)}))[:32]
}

// commandsDigest returns a digest of a run's operations, with a host's values substituted into the commands. Commands
// create no tasks, so the digest of the host's changes does not cover them. It returns "" if run is nil.
func commandsDigest(r state.Reader, run *model.StepsRun, hostID string) string {
	h, ok := state.Get[model.HostRow](r, hostID)
	if run == nil || !ok {
		return ""
	}

	var commands []any
	for _, op := range run.Operations {
		argv, _ := interpolate(r, op.Argv, h) // the operation reports a bad value
		commands = append(commands, op, argv)
	}

	return state.Digest(model.ToJSON(commands))[:32]
}

// Bind ties the rollout with the specified key to a reviewed plan, by storing the digests of its hosts (see Digests).
// Before each host's turn, the digest is computed again and compared.
//
// It only applies to an action that the transaction starts, or to an already bound action that it resumes. Other
// rollouts need no binding: a turn delivers only the rollout's own revisions, and a command is stored in its rollout.
func Bind(tx *state.Tx, key string, hosts orchestrate.Digests) (err error) {
	ro, ok := state.Edit[model.RolloutRow](tx, key)
	if !ok || ro.Action == nil || actionOf(ro).executes() {
		return nil
	}

	if old, exists := state.Get[model.RolloutRow](tx.Before(), key); exists && (ro.Plan == "" || !resumes(old, ro)) {
		return nil
	}

	if ro.Plan, err = state.PutContent(tx, ro.OrgID, model.ToJSON(hosts)); err != nil {
		return err
	}

	return state.Put(tx, ro)
}

// BindSteps calls Bind for the workflow runs that a transaction triggers or creates as steps of a staged run. Call
// it after the transaction was compared with its reviewed plan.
func (w World) BindSteps(ctx context.Context, tx *state.Tx) error {
	for _, ro := range state.Created[model.RolloutRow](tx) {
		if ro.Workflow == nil || (ro.Workflow.StagedRun == "" && !ro.Workflow.Triggered) {
			continue
		}

		hosts, err := w.turnDigests(ctx, tx, ro)
		if err != nil {
			return err
		}

		if err := Bind(tx, ro.Key(), hosts); err != nil {
			return err
		}
	}

	return nil
}

// differs reports whether a host's turn would now do something other than the rollout's plan showed. A host that would
// now be skipped does not differ.
func (w World) differs(view *state.View, ro *model.RolloutRow, row *model.RolloutHostRow) (bool, error) {
	if ro.Plan == "" || row.State != model.RolloutPending || row.Follows {
		return false, nil
	}

	// A host with changes before its turn links to a host that already had its turn, so the rollout itself causes any
	// difference.
	if len(row.Changes) > 0 || hasMoved(view, row) {
		return false, nil
	}

	planned, err := state.DecodedContent[orchestrate.Digests](view, ro.OrgID, ro.Plan)
	if err != nil {
		return false, fmt.Errorf("read the plan: %w", err)
	}

	current := w.turnDigest(view, *ro, row.HostID)
	return current != "" && current != (*planned)[row.HostID], nil
}

// stopsForPlan stops the rollout ro if a host no longer matches its plan, and reports whether the host's turn must not
// start.
func (w World) stopsForPlan(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) (bool, error) {
	// An earlier host in the same commit may have stopped the rollout.
	if ro.Plan != "" && ro.Halt == model.RolloutStopped && row.State == model.RolloutPending {
		return true, nil
	}

	differs, err := w.differs(tx.Before(), ro, row)
	if differs { // the reason does not name the host, which some readers of the rollout may not see
		ro.Stop(model.StopPlan, "the next host would get something other than the plan has shown: "+acceptHint(ro))
	}

	return differs, err
}

func acceptHint(ro *model.RolloutRow) string {
	return "review muster rollout resume " + ro.ID + " --dry-run, and accept that plan with --plan"
}

// CheckPlan checks whether the remaining hosts of a rollout would still receive what the plan showed that a user
// reviewed. If some would not, the rollout would stop at them, so it returns an *orchestrate.InUseError that has the
// code Conflict and lists those hosts.
func (w World) CheckPlan(ctx context.Context, view *state.View, ro *model.RolloutRow) error {
	var hosts []*model.HostRow
	for _, row := range load(view, ro).rows {
		differs, err := w.differs(view, ro, row)
		if err != nil {
			return err
		}

		if err := ctx.Err(); err != nil {
			return err
		}

		if h, ok := state.Get[model.HostRow](view, row.HostID); ok && differs {
			hosts = append(hosts, h)
		}
	}

	if len(hosts) == 0 {
		return nil
	}

	slices.SortFunc(hosts, func(a, b *model.HostRow) int { return cmp.Compare(a.Name, b.Name) })
	return &orchestrate.InUseError{
		Hosts: hosts,
		Refused: model.Errorf(model.Conflict,
			"hosts would get something other than the plan of this rollout has shown: %s", acceptHint(ro)),
	}
}

// PreviewRest runs a rollout's action in the dry run tx on the hosts that have not had their turn and for which may
// returns true. It returns the same kind of plan as Start.
func (w World) PreviewRest(tx *state.Tx, ro model.RolloutRow, may func(*model.HostRow) bool) (model.Plan, error) {
	ids, err := awaitingTurn(tx.Before(), &ro)
	var hosts []*model.HostRow
	for _, id := range ids {
		if h, ok := state.Get[model.HostRow](tx.Before(), id); ok && may(h) {
			hosts = append(hosts, h)
		}
	}

	slices.SortFunc(hosts, func(a, b *model.HostRow) int { return cmp.Compare(a.Name, b.Name) })
	return w.preview(tx, &ro, hosts), err
}
