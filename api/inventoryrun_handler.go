package api

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits on the hosts that a run's progress lists as not having reported yet.
const (
	maxWaitingHosts  = 1000
	maxWaitingOnline = 100
)

// inventoryRunEndpoints returns the endpoints for inventory runs. Permissions are checked on each host.
func inventoryRunEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"inventory.runs.create": creating(model.PermVisit, noSecrets, withBody(createInventoryRun)),
		"inventory.runs.list":   reading(model.PermVisit, noSecrets, listInventoryRuns),
		"inventory.runs.show":   reading(model.PermVisit, marksSecrets, showInventoryRun),
		"inventory.runs.cancel": acting(model.PermVisit, noSecrets, cancelInventoryRun),
	}
}

// hostPermissions returns the caller's role at a host. A deleted host counts as the organization's.
func (at scope) hostPermissions(r state.Reader, hostID string) model.Permissions {
	return at.permissionsAt(r, model.Owner{OrgID: at.org.ID, Level: model.LevelHost, ID: hostID})
}

// createInventoryRun starts an inventory run on the hosts that match a selector. The caller must be allowed to operate
// all of them. Hosts without an agent are skipped and counted in the response. It returns a Conflict error if no host
// has an agent.
func createInventoryRun(c *call, tx *state.Tx, at scope, req spec.RunRequest) (any, error) {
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
		if !at.grants.At(h.Row.EnvID(), h.Row.ID).Has(model.PermOperate) {
			return nil, model.Errorf(model.Forbidden, "your groups do not allow running commands on host %q: "+
				"select other hosts, or ask an administrator of the organization", h.Row.Name)
		}

		// The read is untracked, so that concurrent updates of agents do not make the transaction start over.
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

	out := describeInventoryRun(tx.Untracked(), at, run)
	out.WithoutAgent = len(selected.Hosts) - len(hostIDs)
	return out, nil
}

// describeInventoryRun counts only the hosts that the caller may read, so it reveals nothing about the others.
func describeInventoryRun(r state.Reader, at scope, run inventory.Run) spec.Run {
	out := spec.Run{
		ID:      run.ID,
		Command: run.Command,
		By:      run.By,
		Created: run.Created,
		Expires: run.Expires,
		State:   run.State,
	}

	seesAll := at.grants.Everywhere().Has(model.PermView)
	if at.grants.Everywhere().Has(model.PermSecrets) { // a selector may name hidden hosts and values of settings
		out.Q = run.Selector
	}

	for i, id := range run.HostIDs() {
		if !seesAll && !at.hostPermissions(r, id).Has(model.PermView) {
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

	// For this caller the run is done, even if hidden hosts have yet to report.
	if out.Answered == out.Hosts {
		out.State = model.RunDone
	}

	return out
}

// visibleInventoryRun returns the run in the path, if the caller may see one of its hosts.
func visibleInventoryRun(c *call, r state.Reader, at scope) (inventory.Run, error) {
	if row, ok := state.Get[model.RunRow](r, c.params["run"]); ok && row.OrgID == at.org.ID {
		run, err := inventory.LoadRun(r, row)
		if err != nil || slices.ContainsFunc(run.HostIDs(), func(id string) bool {
			return at.hostPermissions(r, id).Has(model.PermView)
		}) {
			return run, err
		}
	}

	return inventory.Run{}, model.Errorf(model.NotFound, "there is no run %.64q", c.params["run"])
}

func listInventoryRuns(_ *call, r state.Reader, at scope) (any, error) {
	state.Admit(r, at.org.ID)
	rows := state.List[model.RunRow](r, model.ObjectsOf(at.org.ID))
	slices.SortFunc(rows, inventory.NewestFirst)
	var items []spec.Run
	for _, row := range rows {
		run, err := inventory.LoadRun(r, row)
		if err != nil {
			return nil, err
		}

		if item := describeInventoryRun(r, at, run); item.Hosts > 0 {
			items = append(items, item)
		}
	}

	return list(items), nil
}

func cancelInventoryRun(c *call, tx *state.Tx, at scope) (any, error) {
	r := tx.Untracked()
	run, err := visibleInventoryRun(c, r, at)
	if err != nil {
		return nil, err
	}

	isForbidden := func(id string) bool { return !at.hostPermissions(r, id).Has(model.PermOperate) }
	if slices.ContainsFunc(run.HostIDs(), isForbidden) {
		return nil, errForbidden()
	}

	if run.State != model.RunOpen {
		return nil, model.Errorf(model.Conflict, "the run is %s already", run.State)
	}

	out := describeInventoryRun(r, at, run)
	out.State = model.RunCanceled
	return out, inventory.EndRun(tx, run.ID, out.State)
}

// showInventoryRun returns the progress of an inventory run. The response has the results since the position in the
// query parameter "after", and a limited list of the hosts that have not reported yet. Offline hosts come first,
// because they explain why a run does not finish.
func showInventoryRun(c *call, r state.Reader, at scope) (any, error) {
	run, err := visibleInventoryRun(c, r, at)
	if err != nil {
		return nil, err
	}

	after, err := strconv.Atoi(cmp.Or(c.query.Get("after"), "0"))
	if err != nil || after < 0 {
		return nil, model.Errorf(model.Invalid, "after: specify the field next of an earlier response")
	}

	// Results are stored in numbered batches. The client sends Next as "after" in its next request.
	out := spec.RunProgress{
		Run:     describeInventoryRun(r, at, run),
		Answers: inventoryRunResults(c, r, at, run, after),
		Waiting: []spec.WaitingHost{},
		Next:    run.Batches,
	}

	var online []spec.WaitingHost
	for _, id := range run.Waiting() {
		switch h, ok := state.Get[model.HostRow](r, id); {
		// Deleted and hidden hosts are omitted.
		case !ok || !at.grants.At(h.EnvID(), id).Has(model.PermView):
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

// inventoryRunResults returns the results that hosts have reported for a run, starting at the batch with the number
// after. It omits hosts that the caller may not read. With values=true it includes the commands' output, until that
// reaches a size limit.
func inventoryRunResults(c *call, r state.Reader, at scope, run inventory.Run, after int) []spec.RunAnswer {
	bytesLeft := 0
	if c.flag("values", false) {
		bytesLeft = maxValueBytes / 4
	}

	results := []spec.RunAnswer{}
	for _, reported := range run.Answers(r, after) {
		h, ok := state.Get[model.HostRow](r, reported.HostID)
		if !ok || !at.mayRead(h) {
			continue
		}

		result := spec.RunAnswer{
			HostName:   nameOfHost(r, h),
			Command:    cmp.Or(reported.Command, run.Command),
			Status:     "unchanged",
			Version:    reported.Version,
			DurationMS: reported.DurationMS,
			ExitStatus: reported.ExitStatus,
		}

		// The output and errors of a plugin may contain the host's secrets.
		result.Hidden = !canSeeOutput(c, at, h, result.Command)
		result.Error = commandError(c, result.Command, reported.Error, result.Hidden)
		if result.Error != "" {
			result.Status = "failed"
		} else if reported.Changed {
			result.Status = "changed"
		}

		if bytesLeft > 0 && !result.Hidden {
			bytesLeft -= addRunValue(c, r, h, &result)
		}

		results = append(results, result)
	}

	return results
}

// addRunValue adds the command's stored output to a result, and returns its size. It adds nothing if that version has
// been deleted.
func addRunValue(c *call, r state.Reader, h *model.HostRow, result *spec.RunAnswer) int {
	version, err := inventory.FindVersion(r, h, result.Command, strconv.Itoa(result.Version))
	if err != nil {
		return 0
	}

	noteOutputShown(c, result.Command)
	if result.Value, err = inventory.Content(r, h.ID, result.Command, version.Version); err != nil {
		result.Error = "the stored value cannot be read"
	}

	return version.Size
}
