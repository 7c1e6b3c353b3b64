package jobs

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/rollout"
	"github.com/muster-hq/muster/fsm/state"
)

// Request asks for the hosts on which a job does its action.
type Request struct {
	OrgID     string
	Actor     model.JobActor
	Action    model.HostAction
	Q, Canary string
}

// Selection is the response to a Request.
type Selection struct {
	Hosts    []*model.HostRow
	CanaryID string
}

// selectHosts returns the action of a job and its hosts. Errors: Invalid, Forbidden.
func (w World) selectHosts(tx *state.Tx, j *model.JobRow, actor model.JobActor) (req Request, selected Selection, err error) {
	req = Request{OrgID: j.OrgID, Actor: actor, Q: j.Document.Query, Canary: j.Document.Canary}
	if req.Action, err = rollout.ParseAction(j.Document.Action, j.Document.Arguments); err != nil {
		return req, selected, err
	}
	if selected, err = w.Select(tx, req); err != nil {
		return req, selected, err
	}
	return req, selected, checkNoSecrets(tx.Before(), j.OrgID, req.Action, selected.Hosts)
}

// Check returns the error that a job with a selector, which tx has written, would get if it ran now. It accepts an update that leaves
// the work as it was, so that a job that has become impossible can still be disabled. Errors: Invalid, Forbidden, Conflict.
func Check(tx *state.Tx, j *model.JobRow, w World) error {
	old, existed := state.Get[model.JobRow](tx.Before(), j.ID)
	if j.Document.Query == "" {
		return nil
	}
	if existed && bytes.Equal(workOf(&old.Document), workOf(&j.Document)) {
		return w.checkNoMoreHosts(tx, j, old.Actor)
	}
	req, selected, err := w.selectHosts(tx, j, j.Actor)
	if err != nil {
		return err
	}
	if selected.CanaryID != "" && !slices.ContainsFunc(selected.Hosts, func(h *model.HostRow) bool { return h.ID == selected.CanaryID }) {
		return model.Errorf(model.Invalid, "canary: that host is not selected: name one that is")
	}
	if len(selected.Hosts) == 0 { // hosts may match later, so the arguments are tried on the others
		req.Q = "*"
		if selected, err = w.Select(tx, req); model.CodeOf(err) == model.Forbidden {
			selected.Hosts = nil
		} else if err != nil {
			return err
		}
	}
	return w.Actions.Check(tx, j.OrgID, &req.Action, selected.Hosts)
}

// checkNoMoreHosts returns Conflict if a job would reach more hosts only because it has another actor. Otherwise an administrator who
// enables a job would run the work of its author on hosts that are hidden from the author.
func (w World) checkNoMoreHosts(tx *state.Tx, j *model.JobRow, former model.JobActor) error {
	if former == j.Actor {
		return nil
	}
	_, before, errBefore := w.selectHosts(tx, j, former)
	_, after, errAfter := w.selectHosts(tx, j, j.Actor)
	if errBefore != nil || errAfter != nil {
		return nil // a job that cannot run may be taken over, and its runs report the error
	}
	reached := map[string]bool{}
	for _, h := range before.Hosts {
		reached[h.ID] = true
	}
	if i := slices.IndexFunc(after.Hosts, func(h *model.HostRow) bool { return !reached[h.ID] }); i >= 0 {
		return model.Errorf(model.Conflict, "with your rights the job would also reach hosts like %s, which it does not with those of %s: "+
			"let them save it, or change q to the hosts that you mean", after.Hosts[i].Name, former.Name)
	}
	return nil
}

// workOf returns the fields that say what a job does on which hosts.
func workOf(doc *model.Job) []byte {
	return model.ToJSON([]any{doc.Action, doc.Arguments, doc.Query, doc.Canary})
}

// checkNoSecrets returns Invalid if an action has the value of a secret setting, since all readers of the organization see jobs.
func checkNoSecrets(r state.Reader, orgID string, a model.HostAction, hosts []*model.HostRow) error {
	settings := a.Settings
	if len(a.Value) > 0 {
		settings = append(slices.Clip(settings), model.Setting{Key: a.Key})
	}
	if len(settings) == 0 {
		return nil
	}
	declared := lookup.SecretParameters(r, orgID)
	for _, s := range settings {
		marked := func(h *model.HostRow) bool {
			owner := h.ID
			if ctx, _, err := lookup.ContextByName(r, orgID, h.ID, a.Application); err == nil {
				owner = lookup.OwnerOf(ctx).ID
			}
			row, ok := state.Get[model.SettingRow](r, model.SettingKey(owner, s.Key))
			return ok && model.ParseSecrecy(row.Schema) != nil
		}
		if declared[s.Key] != nil || model.ParseSecrecy(s.Schema) != nil || slices.ContainsFunc(hosts, marked) {
			return model.Errorf(model.Invalid, "setting %.80q is secret, and all readers of the organization see jobs: set it with muster setting set", s.Key)
		}
	}
	return nil
}

// runOnSelection begins the rollout of a job. It returns nil if no host matches.
func (w World) runOnSelection(tx *state.Tx, j *model.JobRow, actor model.JobActor, waves model.Waves) (*model.RolloutRow, model.Plan, error) {
	// Another rollout would pass the canary or the limit of failures that stopped the last one.
	if err := checkEnded(tx.Before(), j); err != nil {
		return nil, model.Plan{}, err
	}
	req, selected, err := w.selectHosts(tx, j, actor)
	if err != nil || len(selected.Hosts) == 0 {
		return nil, model.Plan{}, err
	}
	waves = model.Waves{
		Batch: cmp.Or(waves.Batch, j.Document.Batch), MaxFailures: cmp.Or(waves.MaxFailures, j.Document.MaxFailures),
		Canary: cmp.Or(waves.Canary, selected.CanaryID),
	}
	ro, found, err := w.Actions.Start(tx, j.OrgID, model.ActionRequest{HostAction: req.Action, Q: req.Q}, selected.Hosts, waves)
	found.Waves.Canary = req.Canary
	return ro, found, err
}

// checkEnded returns Conflict while the last rollout of a job is open, or one that reverts it.
func checkEnded(r state.Reader, j *model.JobRow) error {
	for id := j.Rollout; id != ""; {
		ro, ok := state.Get[model.RolloutRow](r, model.RolloutKey(j.OrgID, id))
		if !ok {
			break
		}
		if now := rollout.StateOf(r, j.OrgID, id); now.Open() {
			return model.Errorf(model.Conflict, "rollout %s of the last run is still %s: let it end, or cancel it", id, now)
		}
		id = ro.ReplacedBy
	}
	return nil
}
