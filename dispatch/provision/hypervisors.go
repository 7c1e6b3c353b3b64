package provision

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// followHypervisors keeps a platform for each host whose agent reports a hypervisor, until ctx ends.
func (d *Duty) followHypervisors(ctx context.Context) {
	_, parameters, files := d.cfg.Defaults(model.AgentDriver)
	for ctx.Err() == nil {
		ws := state.NewWatchSet()
		var retry time.Time
		for _, id := range machines.HypervisorsToFollow(d.cfg.Store.Local().Watched(ws)) {
			err := d.update(ctx, func(tx *state.Tx) error { return machines.FollowHypervisor(tx, id, parameters, files) })
			if err != nil && ctx.Err() == nil {
				d.cfg.Log.Warn("the platform of a hypervisor cannot be written yet", "host", id, "error", err)
				retry = time.Now().Add(d.cfg.MaxBackoff)
			}
		}

		wait(ctx, ws, nil, retry)
		sleep.For(ctx, regroupInterval)
	}
}

// agentOf returns what a driver needs to reach a hypervisor through the agent on the hypervisor's host. grant records
// which host and agent an administrator of that host has allowed the platform to use.
//
// agentOf never fails. If the hypervisor cannot be used, for example because grant is nil or the host has a new agent,
// the Problem field of the result tells the user what to do.
func (d DriverQueries) agentOf(r state.Reader, grant *model.HypervisorGrant) *drivers.Agent {
	if grant == nil {
		return &drivers.Agent{
			Problem: "an administrator of the hypervisor's host must set this on the platform, as ENVIRONMENT/HOST; " +
				"if it is already there, set it again",
		}
	}

	host, ok := state.Get[model.HostRow](r, grant.HostID)
	if !ok {
		return &drivers.Agent{
			Problem: "the host of the hypervisor was deleted: if its machine has enrolled again, an administrator of the new " +
				"host must set this again",
		}
	}

	access := &drivers.Agent{Host: host.Name}
	name := lookup.HostPath(r, host)
	if row, ok := state.Get[model.HypervisorRow](r, host.ID); ok {
		access.URI = row.URI
	}

	agent, enrolled := state.Find[model.Agent](r, model.AgentOfHost(host.ID))
	switch {
	case !enrolled:
		access.Problem = fmt.Sprintf("the host %s has no agent: enroll its machine", name)
	// The grant is for one agent, so that a machine that enrolls under this host later does not inherit it.
	case agent.ID != grant.AgentID:
		access.Problem = fmt.Sprintf(
			"the agent of %s has enrolled after this was set: an administrator of the host must set it again", name)
	case access.URI == "":
		access.Problem = fmt.Sprintf("the agent of %s reports no hypervisor: write hypervisor: "+
			"qemu:///system to its /etc/muster-agent/agent.yaml, and restart it", name)
	}

	access.Dial = func(ctx context.Context, vncPort int) (net.Conn, error) {
		conn, err := d.DialHypervisor(ctx, agent, vncPort)
		if err != nil {
			return nil, fmt.Errorf("the hypervisor %s cannot be reached: %w", name, err)
		}

		return conn, nil
	}

	return access
}

// requestedAgent is like agentOf for a platform that is not stored yet. It returns nil if the platform's driver does
// not connect through an agent, and passes on errors from machines.HypervisorHost.
func (d DriverQueries) requestedAgent(
	r state.Reader, orgID string, doc model.Platform, manages machines.Manages,
) (*drivers.Agent, error) {
	if !model.IsAgentDriver(doc.Driver.ClassName) {
		return nil, nil
	}

	for _, s := range doc.Settings {
		if s.Key == model.AgentHostKey {
			host, err := machines.HypervisorHost(r, orgID, doc.Name, s, manages)
			return d.agentOf(r, machines.GrantOf(r, host)), err
		}
	}

	return d.agentOf(r, nil), nil
}

// checkAgentHost returns Conflict if a host, environment or organization overrides the platform's setting for the
// hypervisor's host. Such an override would silently have no effect.
func checkAgentHost(r state.Reader, p *model.PlatformRow, c drivers.Call) error {
	own, ok := state.Get[model.SettingRow](r, model.SettingKey(p.ID, model.AgentHostKey))
	if ok && plan.TextOf(own.Value) != plan.TextOf(c.Settings[model.AgentHostKey]) {
		return model.Errorf(model.Conflict,
			"%s: only the platform may set this: delete it from the host, its environment and the organization",
			model.AgentHostKey)
	}

	return nil
}

// isUnusedAddress reports whether a setting gives the address of another driver to a platform that is reached through
// an agent.
func (d DriverQueries) isUnusedAddress(r state.Reader, row *model.SettingRow) bool {
	p, ok := state.Get[model.PlatformRow](r, row.Owner.ID)
	return ok && model.IsAgentDriver(p.Document.Driver.ClassName) && row.Name != model.AgentHostKey &&
		slices.ContainsFunc(slices.Collect(maps.Values(d.Drivers.ByClass)), func(driver drivers.Driver) bool {
			return driver.Describe().Connection == row.Name
		})
}
