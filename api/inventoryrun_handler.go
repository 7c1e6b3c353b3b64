package api

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/inventory"
	"github.com/muster-hq/muster/fsm/state"
)

// How many hosts without a response the progress of a run names.
const (
	maxWaitingHosts  = 1000
	maxWaitingOnline = 100
)

// runEndpoints returns the endpoints of runs. They check the rights at each host.
func runEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"inventory.runs.create": creating(auth.SeeName, noSecrets, withBody(createRun)),
		"inventory.runs.list":   reading(auth.SeeName, noSecrets, listRuns),
		"inventory.runs.show":   reading(auth.SeeName, marksSecrets, showRun),
		"inventory.runs.cancel": acting(auth.SeeName, noSecrets, cancelRun),
	}
}

// hostRole returns the caller's role at a host. A deleted host counts as the organization's.
func (s scope) hostRole(r state.Reader, hostID string) auth.Role {
	return s.roleAt(r, model.Owner{OrgID: s.org.ID, Level: model.LevelHost, ID: hostID})
}

func createRun(c *call, tx *state.Tx, at scope, req spec.RunRequest) (any, error) {
	if strings.TrimSpace(req.Q) == "" {
		return nil, model.Errorf(model.Invalid, "q: select the hosts, for example env:prod, or * for all")
	}

	selected, err := c.selectHosts(tx, at, req.Q)
	if err != nil {
		return nil, err
	}

	if len(selected.Hosts) == 0 {
		return nil, model.Errorf(model.Invalid, "no host matches %.200q", req.Q)
	}

	var hostIDs []string
	for _, h := range selected.Hosts {
		if !at.grants.role(h.Row.EnvID(), h.Row.ID).May(auth.Operate) {
			return nil, model.Errorf(model.Forbidden, "your groups do not allow running commands on host %q: "+
				"select other hosts, or ask an administrator of the organization", h.Row.Name)
		}

		if _, ok := state.Find[model.Agent](tx.Untracked(), model.AgentOfHost(h.Row.ID)); ok {
			hostIDs = append(hostIDs, h.Row.ID)
		}
	}

	if len(hostIDs) == 0 {
		return nil, model.Errorf(model.Conflict, "none of the selected hosts has an agent: provision or enroll them first")
	}

	run, err := inventory.CreateRun(tx, at.org.ID, req.Command, req.Q, hostIDs)
	if err != nil {
		return nil, err
	}

	out := describeRun(tx.Untracked(), at, run)
	out.WithoutAgent = len(selected.Hosts) - len(hostIDs)
	return out, nil
}

// describeRun returns a run as if it had only the hosts that the caller may see.
func describeRun(r state.Reader, at scope, run inventory.Run) spec.Run {
	out := spec.Run{
		ID:      run.ID,
		Command: run.Command,
		By:      run.By,
		Created: run.Created,
		Expires: run.Expires,
		State:   run.State,
	}

	seesAll := at.grants.mayEverywhere(auth.Read)
	if at.grants.mayEverywhere(auth.ReadSecret) { // a selector may name hidden hosts and values of settings
		out.Q = run.Selector
	}

	for i, id := range run.HostIDs() {
		if !seesAll && !at.hostRole(r, id).May(auth.Read) {
			continue
		}

		out.Hosts++
		answered, failed := run.Outcome(i)
		if answered {
			out.Answered++
		}

		if failed {
			out.Failed++
		}
	}

	if out.Answered == out.Hosts {
		out.State = model.RunDone
	}

	return out
}

// visibleRun returns the run in the path, if the caller may see one of its hosts.
func visibleRun(c *call, r state.Reader, at scope) (inventory.Run, error) {
	if row, ok := state.Get[model.RunRow](r, c.params["run"]); ok && row.OrgID == at.org.ID {
		run, err := inventory.LoadRun(r, row)
		if err != nil || slices.ContainsFunc(run.HostIDs(), func(id string) bool {
			return at.hostRole(r, id).May(auth.Read)
		}) {
			return run, err
		}
	}

	return inventory.Run{}, model.Errorf(model.NotFound, "there is no run %.64q", c.params["run"])
}

func listRuns(_ *call, r state.Reader, at scope) (any, error) {
	state.Admit(r, at.org.ID)
	rows := state.List[model.RunRow](r, model.ObjectsOf(at.org.ID))
	slices.SortFunc(rows, inventory.NewestFirst)
	var items []spec.Run
	for _, row := range rows {
		run, err := inventory.LoadRun(r, row)
		if err != nil {
			return nil, err
		}

		if item := describeRun(r, at, run); item.Hosts > 0 {
			items = append(items, item)
		}
	}

	return list(items), nil
}

func cancelRun(c *call, tx *state.Tx, at scope) (any, error) {
	r := tx.Untracked()
	run, err := visibleRun(c, r, at)
	if err != nil {
		return nil, err
	}

	if slices.ContainsFunc(run.HostIDs(), func(id string) bool { return !at.hostRole(r, id).May(auth.Operate) }) {
		return nil, forbidden()
	}

	if run.State != model.RunOpen {
		return nil, model.Errorf(model.Conflict, "the run is %s already", run.State)
	}

	out := describeRun(r, at, run)
	out.State = model.RunCanceled
	return out, inventory.EndRun(tx, run.ID, out.State)
}

func showRun(c *call, r state.Reader, at scope) (any, error) {
	run, err := visibleRun(c, r, at)
	if err != nil {
		return nil, err
	}

	after, err := strconv.Atoi(cmp.Or(c.query.Get("after"), "0"))
	if err != nil || after < 0 {
		return nil, model.Errorf(model.Invalid, "after: give the field next of an earlier response")
	}

	out := spec.RunProgress{
		Run:     describeRun(r, at, run),
		Answers: runResults(c, r, at, run, after),
		Waiting: []spec.WaitingHost{},
		Next:    run.Batches,
	}

	var online []spec.WaitingHost
	for _, id := range run.Waiting() {
		switch h, ok := state.Get[model.HostRow](r, id); {
		case !ok || !at.grants.role(h.EnvID(), id).May(auth.Read):
		case !inventory.Online(r, id):
			out.Waiting = append(out.Waiting, spec.WaitingHost{HostName: nameOfHost(r, h), Offline: true})
		case len(online) < maxWaitingOnline:
			online = append(online, spec.WaitingHost{HostName: nameOfHost(r, h)})
		}
	}

	slices.SortFunc(out.Waiting, func(a, b spec.WaitingHost) int { return cmp.Compare(a.Host, b.Host) })
	out.Offline = len(out.Waiting)
	out.Waiting = append(out.Waiting, online...)[:min(out.Offline+len(online), maxWaitingHosts)]
	return out, nil
}

// runResults returns the responses of visible hosts, from a batch on.
func runResults(c *call, r state.Reader, at scope, run inventory.Run, after int) []spec.RunAnswer {
	answers := []spec.RunAnswer{}
	room := 0
	if c.flag("values", false) {
		room = maxValueBytes / 4
	}

	for _, a := range run.Answers(r, after) {
		h, ok := state.Get[model.HostRow](r, a.HostID)
		if !ok || !at.grants.role(h.EnvID(), h.ID).May(auth.Read) {
			continue
		}

		out := spec.RunAnswer{
			HostName:   nameOfHost(r, h),
			Command:    cmp.Or(a.Command, run.Command),
			Status:     "unchanged",
			Version:    a.Version,
			DurationMS: a.DurationMS,
			ExitStatus: a.ExitStatus,
		}

		out.Hidden = !canSeeOutput(c, r, at, h, out.Command)
		out.Error = commandError(c, out.Command, a.Error, out.Hidden)
		if out.Error != "" {
			out.Status = "failed"
		} else if a.Changed {
			out.Status = "changed"
		}

		if room > 0 && !out.Hidden {
			if v, err := inventory.FindVersion(r, h, out.Command, strconv.Itoa(a.Version)); err == nil { // it may be deleted
				noteOutputShown(c, out.Command)
				if out.Value, err = inventory.Content(r, h.ID, out.Command, v.Version); err != nil {
					out.Error = "the stored value cannot be read"
				}

				room -= v.Size
			}
		}

		answers = append(answers, out)
	}

	return answers
}
