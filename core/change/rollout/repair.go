package rollout

import (
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// actionRepair is the internal action that brings each host to its own view. Only Repairs.Start creates it.
const actionRepair = "repair"

func isRepair(ro *model.RolloutRow) bool { return ro.Repair.Work != "" }

// repairing is a note with the ID of a rollout that Repairs.Start has started or retried.
type repairing string

// hostRepair is what a repair has found on one host. The host's turn does whatever is left of it, and nothing else.
type hostRepair struct {
	Failed     []string `json:"failed,omitempty"`     // IDs of changes
	Unfinished []string `json:"unfinished,omitempty"` // IDs of applications without a failed change
	Canceled   []string `json:"canceled,omitempty"`   // IDs of rollouts
	Drift      []string `json:"drift,omitempty"`      // keys of rows
}

func (h hostRepair) failedWork() model.FailedWork {
	return model.FailedWork{Changes: h.Failed, AppIDs: h.Unfinished}
}

func (h hostRepair) withdraws() bool { return len(h.Canceled) > 0 }

func (h hostRepair) hasDrift(drift *model.DriftRow) bool {
	return slices.Contains(h.Drift, drift.Key())
}

// workOf returns what a rollout of repairs has to do on a host.
func workOf(r state.Reader, ro *model.RolloutRow, hostID string) hostRepair {
	return (*state.MustDecode[map[string]hostRepair](r, ro.OrgID, ro.Repair.Work))[hostID]
}

// Start retries the stopped rollouts, stores a rollout for the other repairs, and returns all of them. Each lets the
// request's edits and the ones before it finish first, because those may remove the cause of a failure, and so that
// their batches don't add up. It returns a Conflict error if the organization has too many open rollouts.
func (p *Repairs) Start(tx *state.Tx, waves model.Waves) (started []*model.RolloutRow, err error) {
	var after []string
	if p.Edits != nil {
		after = append(after, p.Edits.ID)
	}

	for _, s := range p.retried {
		ro, _ := state.Edit[model.RolloutRow](tx, s.Key()) // FindRepairs has read it
		ro.Active = true
		ro.Epoch = tx.Epoch()
		s.narrowBatch(tx.Untracked(), ro, waves)
		if err := s.requestRetry(tx, ro, ""); err != nil {
			return nil, err
		}

		started = append(started, ro)
	}

	if len(p.work) > 0 {
		ro, err := p.newRollout(tx, waves)
		if err != nil {
			return nil, err
		}

		// A canceled value may be the reason why a host has failed in another rollout.
		if slices.ContainsFunc(slices.Collect(maps.Values(p.work)), hostRepair.withdraws) {
			started = slices.Insert(started, 0, ro)
		} else {
			started = append(started, ro)
		}
	}

	for _, ro := range started {
		ro.After = slices.DeleteFunc(slices.Clone(after), func(id string) bool { return id == ro.ID })
		after = append(after, ro.ID)
		tx.Note(repairing(ro.ID))
		if err := state.Put(tx, ro); err != nil {
			return nil, err
		}
	}

	return started, nil
}

// newRollout returns the rollout that does p.work. The caller stores it.
func (p *Repairs) newRollout(tx *state.Tx, waves model.Waves) (_ *model.RolloutRow, err error) {
	if err := checkRoom(tx, p.OrgID); err != nil {
		return nil, err
	}

	ids := slices.Sorted(maps.Keys(p.work))
	if !slices.Contains(ids, waves.Canary) {
		waves.Canary = ""
	}

	ro := delivery.NewRollout(tx, p.OrgID)
	ro.Title = "Repair the hosts of " + cmp.Or(p.Site, lookup.EnvironmentName(tx, p.EnvID))
	ro.Action = &model.HostAction{Action: actionRepair}
	ro.Site = p.Site
	ro.Repair.Track = model.TrackID(p.EnvID)

	// Only a rollout in waves lets a host wait until it is online and idle.
	ro.Paced = true
	ro.Soaks = delivery.DefaultSoaks(tx.Untracked(), ro)
	delivery.SetWaves(tx.Untracked(), ro, waves, true)
	delivery.SetDependents(tx, ro, ids)
	ro.Author = waves.Author
	ro.Unlisted = len(ids)
	if ro.Selected, err = state.PutContent(tx, p.OrgID, model.ToJSON(ids)); err != nil {
		return nil, err
	}

	ro.Repair.Work, err = state.PutContent(tx, p.OrgID, model.ToJSON(p.work))
	return ro, err
}

// Preview queues, in a dry run, the changes that restore the drift of the first hosts, so that the plan shows their
// differences.
func (p *Repairs) Preview(tx *state.Tx) error {
	ids := slices.Sorted(maps.Keys(p.work))
	budget := delivery.NewTaskBudget(tx)
	for _, id := range ids[:min(len(ids), maxTried)] {
		if budget.IsExhausted() {
			break
		}

		// The files of a failed host may not render, which would count against the edits.
		host, ok := state.Get[model.HostRow](tx, id)
		if !ok || hasFailures(tx, id) {
			continue
		}

		if err := restoreDrift(tx, host, p.work[id].hasDrift); err != nil {
			return err
		}
	}

	return nil
}

// failingIn is like delivery.FailingIn. In a repair, a host that was failing before goes last, and stops no other host.
func failingIn(r state.Reader, ro *model.RolloutRow, hostID string) model.Failing {
	if isRepair(ro) && !workOf(r, ro, hostID).failedWork().IsZero() {
		return model.FailingOther
	}

	return delivery.FailingIn(r, ro, hostID)
}

// repairHost queues the changes of a host's turn in a rollout of repairs. It returns a skip if nothing is left to do.
func repairHost(tx *state.Tx, ro *model.RolloutRow, host *model.HostRow) error {
	if !delivery.HasMachine(tx, host.ID) || host.Observed {
		return needless("it has no managed machine")
	}

	work := workOf(tx, ro, host.ID)
	if work.withdraws() {
		if err := delivery.Withdraw(tx, host, work.Canceled, work.failedWork()); err != nil {
			return err
		}

		return restoreDrift(tx, host, work.hasDrift)
	}

	// The drift goes first, because it may have caused the failures.
	failed := plan.Finish(revision.ViewOf(tx, host.ID), host, work.failedWork())
	err := restoreDrift(tx, host, func(drift *model.DriftRow) bool {
		return work.hasDrift(drift) && !slices.ContainsFunc(failed.Tasks, func(task model.Task) bool {
			return drift.IsOf(&task) && task.Verb == plan.VerbApply
		})
	})
	if err != nil {
		return err
	}

	if err := delivery.QueueFailedWork(tx, host, work.failedWork()); err != nil || len(delivery.OwnChanges(tx)) > 0 {
		return err
	}

	return needless("nothing is left to repair")
}

// restoreDrift queues a change that applies the selected drifted resources of a host again, unless they may stay.
func restoreDrift(tx *state.Tx, host *model.HostRow, isSelected func(*model.DriftRow) bool) error {
	var resources []model.Origin
	for _, drift := range state.List[model.DriftRow](tx, model.DriftOf(host.ID)) {
		if isSelected(drift) && toleranceReason(tx, host, drift) == "" {
			name := lookup.ApplicationName(revision.ViewOf(tx, host.ID), drift.AppID)
			resources = append(resources, model.Origin{Application: name, Type: drift.Type, Name: drift.Name})
		}
	}

	_, err := orchestrate.ApplyResources(tx, host, resources)
	return err
}

// toleranceReason says why only an explicit request may overwrite a drifted resource, or returns "".
func toleranceReason(r state.Reader, host *model.HostRow, drift *model.DriftRow) string {
	if reason := agents.WaiverReason(r, drift); reason != "" {
		return reason
	}

	for _, app := range agents.Applications(r, host.ID) {
		res := app.Document.Resource(drift.Type, drift.Name)
		if app.ID == drift.AppID && res != nil &&
			agents.ResourceDrift(agents.HostDrift(r, host), &app.Document, res).Drift == model.DriftReportOnly {
			return string(model.DriftReportOnly)
		}
	}

	return ""
}
