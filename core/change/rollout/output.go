package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxOutputAge is how long the output of an execution is kept.
const maxOutputAge = 7 * 24 * time.Hour

// withOutput returns a rollout with the hosts whose output the caller may see. It returns a Forbidden error if there is
// none.
func (v Viewer) withOutput(ro *model.RolloutRow) (status, error) {
	s := v.load(ro)
	s.rows = v.permitted(s, v.mayExecute)
	if len(s.rows) == 0 {
		return s, model.Errorf(model.Forbidden,
			"output may contain secrets, and you may not see the secrets of any host of the rollout: "+
				"ask a member of the group users")
	}

	return s, nil
}

func (v Viewer) fullName(row *model.RolloutHostRow) string {
	envID, name := v.placeOf(row)
	return lookup.EnvironmentName(v.State, envID) + "/" + name
}

// OutputHosts returns the names of the hosts of a rollout whose output the caller may see, by id. It returns a
// Forbidden error if there is none.
func (v Viewer) OutputHosts(ro *model.RolloutRow) (map[string]string, error) {
	s, err := v.withOutput(ro)
	names := map[string]string{}
	for _, row := range s.rows {
		names[row.HostID] = v.fullName(row)
	}

	return names, err
}

// Output returns the results of a rollout's executions (commands and health checks), with hosts that have identical
// results grouped together and the largest group first. It covers the hosts whose output the caller may see, or only
// the host with hostID if that is not empty.
//
// To poll for news, pass the Index of the previous result as after: hosts that had already ended by then are omitted.
// It returns a Forbidden error if the caller may not see the output of any host.
func (v Viewer) Output(ro *model.RolloutRow, hostID string, after uint64) (model.RolloutOutput, error) {
	s, err := v.withOutput(ro)
	if err != nil {
		return model.RolloutOutput{}, err
	}

	out := model.RolloutOutput{State: s.state(), Index: v.State.Index(), Groups: []model.OutputGroup{}}
	if s.action.executes() {
		out.Command = s.Action.Line()
	}

	executions := v.executionsByHost(ro)
	positions := map[string]int{} // in out.Groups, by group ID
	for _, row := range s.rows {
		version, _ := state.VersionOf[model.RolloutHostRow](v.State, row.Key())
		alreadySeen := !s.stateOf(row).Open() && version.Index <= after
		if alreadySeen || (hostID != "" && row.HostID != hostID) {
			continue
		}

		for _, result := range v.results(s, row, executions[row.HostID]) {
			// result.Output is still a digest, so the content is read only once for each group.
			result.ID = state.Digest(model.ToJSON(result))[:12]
			if _, known := positions[result.ID]; !known {
				text, _ := state.Content(v.State, ro.OrgID, result.Output)
				result.Output = string(text)
				positions[result.ID] = len(out.Groups)
				out.Groups = append(out.Groups, result)
			}

			group := &out.Groups[positions[result.ID]]
			group.Hosts = append(group.Hosts, v.fullName(row))
		}
	}

	for _, result := range out.Groups {
		slices.Sort(result.Hosts)
	}

	slices.SortFunc(out.Groups, func(a, b model.OutputGroup) int {
		return cmp.Or(len(b.Hosts)-len(a.Hosts), cmp.Compare(a.Hosts[0], b.Hosts[0]), -cmp.Compare(a.Step, b.Step))
	})
	return out, nil
}

// Execution returns the execution of a step in a host's turn. It returns a NotFound error unless the execution has
// ended and the caller may see its output.
func (v Viewer) Execution(ro *model.RolloutRow, hostID, step string) (*model.ExecutionRow, error) {
	hosts, err := v.OutputHosts(ro)
	if err != nil {
		return nil, err
	}

	for _, e := range v.executionsByHost(ro)[hostID] {
		if e.Name == step && e.Done && hosts[hostID] != "" {
			return e, nil
		}
	}

	return nil, model.Errorf(model.NotFound, "the host has no result for the step %.40q in this rollout", step)
}

// executionsByHost returns a rollout's executions by the host whose turn they belong to. An execution that runs on
// another host is omitted unless the caller may see that host's output.
func (v Viewer) executionsByHost(ro *model.RolloutRow) map[string][]*model.ExecutionRow {
	executions := map[string][]*model.ExecutionRow{}
	for _, e := range state.List[model.ExecutionRow](v.State, model.ObjectsOf(ro.Key())) {
		if e.Kind != model.ExecuteHealth && (e.On == "" || v.mayAt(v.mayExecute, e.On)) {
			executions[e.HostID] = append(executions[e.HostID], e)
		}
	}

	return executions
}

// results returns an output group for each execution of one host. The groups have no hosts yet, and their Output is the
// digest of the stored output. If the host has not run the rollout's command, or is about to retry it, there is a
// single group with the host's state instead.
func (v Viewer) results(
	s status, row *model.RolloutHostRow, executions []*model.ExecutionRow,
) (groups []model.OutputGroup) {
	if s.action.executes() && (len(executions) == 0 || s.retries(row)) {
		hostDoc := v.host(s, row)
		offline := hostDoc.State == model.RolloutPending && s.waitReason(v.State, row) != ""
		return []model.OutputGroup{{
			Step:    s.action.Name,
			State:   hostDoc.State,
			Reason:  cmp.Or(hostDoc.Error, hostDoc.Reason),
			Offline: offline,
		}}
	}

	for _, execution := range executions {
		group := model.OutputGroup{
			Step:         execution.Name,
			State:        agents.ExecutionState(execution),
			ExitStatus:   execution.ExitStatus,
			Reason:       execution.Failure,
			Output:       execution.Output,
			Truncated:    execution.Truncated,
			PrintedBytes: execution.Printed,
		}

		// The host counts as offline if its turn starts with this execution, no agent has claimed it yet (which sets Token),
		// and the host that should run it cannot be reached.
		if !execution.Done {
			group.Reason = agents.ExecutionWaitReason(v.State, execution)
			group.Offline = execution.BeginsTurn && execution.Token == "" &&
				agents.HostWaitReason(v.State, execution.RunsOn()) != ""
		} else if execution.Output == "" && execution.OutputSize > 0 {
			group.Reason = cmp.Or(group.Reason, "exit status 0") + "; the output was deleted after 7 days"
			group.Truncated = false // the machine has deleted it too
		}

		groups = append(groups, group)
	}

	return groups
}

// deleteOldOutput deletes the output of executions that ended at least maxOutputAge ago. It returns the time at which
// the next output expires.
func deleteOldOutput(ctx context.Context, store delivery.Store, view *state.View) (due time.Time, err error) {
	oldest := view.Now() // the earliest end of an execution whose output stays
	var expired []string
	for _, key := range state.Keys[model.ExecutionRow](view, model.ExecutionsWithOutput) {
		e, _ := state.Get[model.ExecutionRow](view, key)
		if view.Now().Sub(e.Ended) >= maxOutputAge {
			expired = append(expired, key)
		} else if e.Ended.Before(oldest) {
			oldest = e.Ended
		}
	}

	for keys := range slices.Chunk(expired, commitRows) {
		err := store.Update(ctx, func(tx *state.Tx) error { return clearOutput(tx, keys, view.Now()) })
		if err != nil {
			return due, fmt.Errorf("delete old output: %w", err)
		}
	}

	return oldest.Add(maxOutputAge), nil
}

// clearOutput removes the output of executions. It checks their age again, because a retry may have replaced one.
func clearOutput(tx *state.Tx, keys []string, now time.Time) error {
	for _, key := range keys {
		e, ok := state.Edit[model.ExecutionRow](tx, key)
		if !ok || !e.Done || now.Sub(e.Ended) < maxOutputAge {
			continue
		}

		e.Output = ""
		if err := state.Put(tx, e); err != nil {
			return err
		}
	}

	return nil
}
