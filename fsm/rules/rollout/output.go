package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// keptOutputAge is how long the output of an execution is kept.
const keptOutputAge = 7 * 24 * time.Hour

// withOutput returns a rollout with the hosts whose output the caller may see. Error: Forbidden if there is none.
func (v Viewer) withOutput(ro *model.RolloutRow) (status, error) {
	s := v.load(ro)
	s.rows = v.permitted(s, v.MayExecute)
	if len(s.rows) == 0 {
		return s, model.Errorf(model.Forbidden,
			"output may contain secrets, and you may not see those of any host of the rollout: ask a member of the group users")
	}

	return s, nil
}

func (v Viewer) fullName(row *model.RolloutHostRow) string {
	envID, name := v.placeOf(row)
	return environmentName(v.State, envID) + "/" + name
}

// OutputHosts returns the names of the hosts of a rollout whose output the caller may see, by id. Error: Forbidden if
// there is none.
func (v Viewer) OutputHosts(ro *model.RolloutRow) (map[string]string, error) {
	s, err := v.withOutput(ro)
	names := map[string]string{}
	for _, row := range s.rows {
		names[row.HostID] = v.fullName(row)
	}

	return names, err
}

// Output returns the results of a rollout's executions on the hosts whose output the caller may see, or on the one with
// hostID. It leaves out the hosts that had ended at the index after. Error: Forbidden.
func (v Viewer) Output(ro *model.RolloutRow, hostID string, after uint64) (model.RolloutOutput, error) {
	s, err := v.withOutput(ro)
	if err != nil {
		return model.RolloutOutput{}, err
	}

	out := model.RolloutOutput{State: s.state(), Index: v.State.Index(), Groups: []model.OutputGroup{}}
	if s.action.executes() {
		out.Command = s.Action.Line()
	}

	executions := map[string][]*model.ExecutionRow{}
	places := map[string]int{}
	for _, e := range state.List[model.ExecutionRow](v.State, model.ObjectsOf(ro.Key())) {
		if e.On == "" || v.mayAt(v.MayExecute, e.On) {
			executions[e.HostID] = append(executions[e.HostID], e)
		}
	}

	for _, row := range s.rows {
		version, _ := state.VersionOf[model.RolloutHostRow](v.State, row.Key())
		if (hostID != "" && row.HostID != hostID) || (!s.stateOf(row).Open() && version.Index <= after) {
			continue
		}

		for _, g := range v.results(s, row, executions[row.HostID]) {
			g.ID = state.Digest(model.ToJSON(g))[:12]
			if _, known := places[g.ID]; !known {
				text, _ := state.Content(v.State, ro.OrgID, g.Output)
				g.Output = string(text)
				places[g.ID] = len(out.Groups)
				out.Groups = append(out.Groups, g)
			}

			group := &out.Groups[places[g.ID]]
			group.Hosts = append(group.Hosts, v.fullName(row))
		}
	}

	for _, g := range out.Groups {
		slices.Sort(g.Hosts)
	}

	slices.SortFunc(out.Groups, func(a, b model.OutputGroup) int {
		return cmp.Or(len(b.Hosts)-len(a.Hosts), cmp.Compare(a.Hosts[0], b.Hosts[0]), -cmp.Compare(a.Step, b.Step))
	})
	return out, nil
}

// results returns a group without hosts for each execution of a host, with the digest of its output.
func (v Viewer) results(
	s status, row *model.RolloutHostRow, executions []*model.ExecutionRow,
) (groups []model.OutputGroup) {
	if s.action.executes() && (len(executions) == 0 || s.retries(row)) {
		h := v.host(s, row)
		offline := h.State == model.RolloutPending && s.waitsFor(v.State, row) != ""
		return []model.OutputGroup{{Step: s.action.Name, State: h.State, Reason: cmp.Or(h.Error, h.Reason), Offline: offline}}
	}

	for _, e := range executions {
		g := model.OutputGroup{
			Step:       e.Name,
			State:      agents.ExecutionState(e),
			ExitStatus: e.ExitStatus,
			Reason:     e.Failure,
			Output:     e.Output,
		}

		if !e.Done {
			g.Reason = agents.ExecutionWaits(v.State, e)
			g.Offline = e.BeginsTurn && e.Token == "" && agents.HostWaits(v.State, e.RunsOn()) != ""
		} else if e.Output == "" && e.OutputSize > 0 {
			g.Reason = cmp.Or(g.Reason, "exit status 0") + "; the output was deleted after 7 days"
		}

		groups = append(groups, g)
	}

	return groups
}

// deleteOldOutput deletes the output of the executions that have ended long ago. It returns when the next is due.
func deleteOldOutput(ctx context.Context, store orchestrate.Store, view *state.View) (due time.Time, err error) {
	oldest := view.Now()
	old := slices.DeleteFunc(state.Keys[model.ExecutionRow](view, model.ExecutionsWithOutput), func(key string) bool {
		e, _ := state.Get[model.ExecutionRow](view, key)
		kept := view.Now().Sub(e.Ended) < keptOutputAge
		if kept && e.Ended.Before(oldest) {
			oldest = e.Ended
		}

		return kept
	})

	for some := range slices.Chunk(old, commitRows) {
		err := store.Update(ctx, func(tx *state.Tx) error {
			for _, key := range some {
				if e, ok := state.Edit[model.ExecutionRow](tx, key); ok && e.Done && view.Now().Sub(e.Ended) >= keptOutputAge {
					e.Output = ""
					if err := state.Put(tx, e); err != nil {
						return err
					}
				}
			}

			return nil
		})
		if err != nil {
			return due, fmt.Errorf("delete old output: %w", err)
		}
	}

	return oldest.Add(keptOutputAge), nil
}
