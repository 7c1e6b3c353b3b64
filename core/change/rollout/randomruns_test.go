package rollout_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The promises of orchestrations are:
//
//   - The commands of a host run in their order, and one that has succeeded never runs again (checkCommand).
//   - No host passes an earlier one, no more hosts are out than the batch allows, and a run that is paused or canceled
//     begins nothing.
//   - A host that has succeeded has run all its commands (checkRunsComplete).

// withRuns adds runs of orchestrations to a sequence, which otherwise stays as it is.
func withRuns(seed uint64, moves []move) (all []move) {
	random := rand.New(rand.NewPCG(seed, 2))
	start := &operation{run: (*fleet).startRun}
	lead := &operation{run: (*fleet).lead}
	work := &operation{run: (*fleet).work}
	ops := []*operation{start, start, {run: (*fleet).restartRun}, lead, lead, lead, work, work, work}
	for i, m := range moves {
		op := ops[random.IntN(len(ops))]
		if i == 0 {
			all = append(all, move{op: start, waves: m.waves})
		} else if random.IntN(2) == 0 {
			all = append(all, move{op: op, waves: m.waves, rollout: m.rollout, broken: m.broken})
		}

		all = append(all, m)
	}

	return all
}

// startRun runs an orchestration that takes each host out at h00, restarts its service, and lets it put itself back.
func (f *fleet) startRun(m move) error {
	command := func(step, on string) model.OperationRow {
		return model.OperationRow{OperationAction: model.OperationAction{
			Action:      "command",
			Host:        on,
			HostCommand: model.HostCommand{Argv: []string{step, "${_host.name}"}},
		}}
	}

	o := &model.WorkflowRow{
		Object: model.Object{ID: "roll", OrgID: f.Org, Name: "roll"},
		Operations: []model.OperationRow{
			command("out", "Default/h00"), {
				AppID:         f.AppID,
				ServiceAction: &model.ServiceAction{Name: "nginx", Action: "RESTART"},
			}, command("in", ""),
		},
	}

	m.waves.Canary = ""
	req := rollout.RunRequest{Workflow: o, Waves: m.waves}
	for _, name := range slices.Backward(f.everyHost) {
		req.Hosts = append(req.Hosts, f.HostRow(f.IDs[name]))
	}

	return f.request("run an orchestration", "", m.waves, func(tx *state.Tx) (string, error) {
		ro, _, err := f.Runner().World.StartRun(tx, req)
		if err != nil {
			return "", err
		}

		return ro.ID, nil
	})
}

// restartRun continues the newest run, with or without its failed hosts.
func (f *fleet) restartRun(m move) error {
	for _, id := range slices.Backward(f.rollouts) {
		if ro := f.Rollout(id); ro.Workflow != nil {
			verb := map[bool]string{false: rollout.VerbRestart, true: rollout.VerbSkip}[m.broken]
			accepted, err := f.try(verb+" "+f.nameOf(id), func(tx *state.Tx) error {
				_, err := rollout.ControlRun(tx, ro, verb)
				return err
			})

			f.paused[id] = f.paused[id] && !accepted
			return err
		}
	}

	return nil
}

// runCommands lets each agent that is online run the commands that it is granted. The last one fails on a machine with
// a broken value.
func (f *fleet) runCommands() error {
	view := f.DB.Local()
	open := state.List[model.ExecutionRow](view, model.OpenExecutions)
	slices.SortFunc(open, func(a, b *model.ExecutionRow) int {
		return strings.Compare(f.HostRow(a.HostID).Name, f.HostRow(b.HostID).Name)
	})
	for _, e := range open {
		var granted *model.ExecutionRow
		if !f.offline[e.AgentID] {
			f.Do(func(tx *state.Tx) (err error) {
				granted, err = agents.ClaimExecution(tx, e.AgentID, e.ID, "token")
				return err
			})
		}

		if granted == nil {
			continue
		}

		payload, err := state.DecodedContent[model.CommandPayload](view, f.Org, e.PayloadDigest)
		f.Must(err)
		ro := f.Rollout(strings.TrimPrefix(e.Rollout, f.Org+"/"))
		step := payload.Argv[0]
		host := payload.Argv[1]
		f.logf("%s runs %q for %s", e.AgentID, payload.Argv, f.nameOf(ro.ID))
		if err := f.checkCommand(ro, step, host); err != nil {
			return err
		}

		outcome := agents.ExecutionOutcome{AgentID: e.AgentID, ID: e.ID}
		if step == "in" && strings.Contains(fmt.Sprint(f.machines[host].files), "broken") {
			outcome.Failure = "exit status 1"
		} else {
			f.ran[slot{host, ro.ID}] = step
		}

		f.Do(func(tx *state.Tx) error { return agents.RecordOutcomes(tx, []agents.ExecutionOutcome{outcome}, 0) })
	}

	return nil
}

func (f *fleet) checkCommand(ro *model.RolloutRow, step, host string) error {
	name := f.nameOf(ro.ID)
	if last := f.ran[slot{host, ro.ID}]; last != map[string]string{"in": "out"}[step] {
		return fmt.Errorf("%s runs %q for %s after %q", name, step, host, last)
	}

	if f.paused[ro.ID] || (ro.Outcome != "" && ro.Halt != "") {
		return fmt.Errorf("%s runs %q for %s, but is paused or canceled", name, step, host)
	}

	out := 0
	for _, h := range f.Viewer().Hosts(ro, "") {
		row, _ := state.Get[model.RolloutHostRow](f.DB.Local(), model.RolloutHostKey(ro.Key(), h.UUID))
		if row.State == model.RolloutPending && h.Host > host {
			return fmt.Errorf("%s passes %s in %s", host, h.Host, name)
		}

		if row.State == model.RolloutRunning && row.Wave > ro.Accepted {
			out++
		}
	}

	if limit := ro.Waves.Size(len(f.everyHost)); out > limit {
		return fmt.Errorf("%s has %d hosts out, but its waves allow %d", name, out, limit)
	}

	return nil
}

// checkRunsComplete checks that each host that has succeeded in a run was put back.
func (f *fleet) checkRunsComplete() error {
	for _, id := range f.rollouts {
		for _, h := range f.Viewer().Hosts(f.Rollout(id), model.RolloutSucceeded) {
			if last := f.ran[slot{h.Host, id}]; f.Rollout(id).Workflow != nil && last != "in" {
				return fmt.Errorf("%s has succeeded in %s after the command %q", h.Host, f.nameOf(id), last)
			}
		}
	}

	return nil
}
