package api

import (
	"context"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Platforms asks platforms what they have and can do.
type Platforms interface {
	// Test checks the settings of a new platform. admin is set for a cluster administrator. It returns a Forbidden error,
	// or an Invalid error with one message per problem.
	Test(
		ctx context.Context,
		r state.Reader,
		orgID string,
		doc model.Platform,
		admin bool,
		manages machines.Manages,
	) error
	// CheckWrite refuses platforms and settings in a transaction that would give the caller a hypervisor, and returns
	// warnings about those that do not reach existing machines at once. It asks no platform. A refusal is a Forbidden
	// error.
	CheckWrite(tx *state.Tx, admin bool) (warnings []string, err error)
	// UsesStoredSettings reports whether a dry run has changed nothing that Check and IsOn could send for a host, or
	// that decides where they send it. It asks no platform.
	UsesStoredSettings(tx *state.Tx, orgID, hostID string) bool
	// Check returns Conflict, with one message per problem, if the machine that a dry run has begun to provision cannot
	// be created, or the one that it has begun to destroy must stay. It calls rendered before it waits for the platform.
	Check(ctx context.Context, tx *state.Tx, hostID string, rendered func()) error
	// IsOn asks the BMC of a host whether its physical machine has power.
	IsOn(ctx context.Context, r state.Reader, orgID, hostID string) (bool, error)
	// Objects lists the machines, disks and images of a platform.
	Objects(ctx context.Context, r state.Reader, p *model.PlatformRow) ([]model.PlatformObject, error)
	// DHCP returns the lines for the DHCP server of a platform whose machines boot from the network. Otherwise it returns
	// a Conflict error.
	DHCP(ctx context.Context, r state.Reader, p *model.PlatformRow) (model.DHCPConfig, error)
	// DeleteOrphan deletes an object that nothing uses from a platform.
	DeleteOrphan(ctx context.Context, r state.Reader, p *model.PlatformRow, id string, dryRun bool) error
	// Orphan returns a machine that a host can adopt.
	Orphan(ctx context.Context, r state.Reader, p *model.PlatformRow, hostID, id string) (model.MachineRow, error)
}

// consoleLines is how many lines of a failed machine's console its timeline shows.
const consoleLines = 20

func platformObjectEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"platforms.machines.list": reading(model.PermView, noSecrets, listPlatformObjects),
		"platforms.dhcp.show":     reading(model.PermView, noSecrets, showDHCP),
		"platforms.machines.delete": {
			need:    model.PermDeploy,
			secrets: noSecrets,
			prepare: deleteOrphan,
			write: func(*call, *state.Tx, scope) (any, error) {
				return nil, nil // the transaction holds the audit record
			},
		},
		"host.machine.adopt": {
			need:    model.PermDeploy,
			secrets: noSecrets,
			newSteps: prepared(findOrphan, func(_ *call, tx *state.Tx, at scope, orphan model.MachineRow) (any, error) {
				return machineResponse(tx, at, machines.AdoptMachine(tx, at.org.ID, at.host.ID, orphan))
			}),
		},
		"host.machine.timeline.show": {
			need:         model.PermView,
			secrets:      noSecrets,
			outlivesHost: true,
			read:         showMachineTimeline,
		},
	}
}

// askPlatform calls ask with a timeout, as the prepare step of an endpoint. It leaves an error from ask in c.refusal
// instead of returning it, so that a repeated request with an idempotency key still receives its first response.
func askPlatform(c *call, ask func(ctx context.Context, view *state.View, at scope) error) error {
	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return err
	}

	c.refusal = askInScope(c, view, ask)
	return nil
}

func askInScope(c *call, view *state.View, ask func(ctx context.Context, view *state.View, at scope) error) error {
	at, err := c.scope(view)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(c.req.Context(), min(driverTimeout, c.srv.cfg.Timeout/2))
	defer cancel()

	return ask(ctx, view, at)
}

// testPlatform checks a new platform's settings with its driver, if the request asks for that.
func testPlatform(c *call) error {
	if !c.flag("test", false) || c.srv.cfg.Platforms == nil {
		return nil
	}

	if c.isDryRun || c.gates.isReview {
		c.addWarnings([]string{"the platform was not tested, because a dry run sends no credentials to a new address"})
		return nil
	}

	doc, err := model.Decode[model.Platform](c.body)
	if err != nil {
		return err
	}

	return askPlatform(c, func(ctx context.Context, view *state.View, at scope) error {
		// The test sends the organization's credentials, and only the write checks who may choose their destination.
		err := tryWrite(c, view, func(*state.Tx, scope) error { return nil })
		c.releaseCPUSlot()
		if err != nil {
			return err
		}

		return c.srv.cfg.Platforms.Test(ctx, view, at.org.ID, doc, c.caller.isAdmin(), at.manages)
	})
}

// manages implements machines.Manages.
func (at scope) manages(envID, hostID string) bool {
	return at.grants.At(envID, hostID).Has(model.PermAdmin)
}

// checkPlatformWrites checks who may use which hypervisor, and keeps the warnings of Platforms.CheckWrite.
func checkPlatformWrites(c *call, tx *state.Tx, at scope) (err error) {
	if err := machines.GrantHypervisors(tx, at.manages); err != nil {
		return err
	}

	if c.srv.cfg.Platforms != nil {
		c.machineWarnings, err = c.srv.cfg.Platforms.CheckWrite(tx, c.caller.isAdmin())
	}

	return err
}

// checkMachineAction asks the platform whether a host's machine can be created or destroyed, by trying the action in a
// dry run. Only a Conflict refuses the request.
func checkMachineAction(c *call, action string) error {
	if c.srv.cfg.Platforms == nil {
		return nil
	}

	return askPlatform(c, func(ctx context.Context, view *state.View, at scope) error {
		defer c.releaseCPUSlot()

		err := state.DryRun(view, c.caller.name).Try(func(tx *state.Tx) error {
			if _, err := c.rolloutServices().Do(tx, at.host, model.HostAction{Action: action}); err != nil {
				return err
			}

			return c.srv.cfg.Platforms.Check(ctx, tx, at.host.ID, c.releaseCPUSlot)
		})
		if model.CodeOf(err) != model.Conflict {
			// Other errors, such as a busy node, do not refuse the request. The check is left to the provisioning job.
			return nil
		}

		return err
	})
}

// findOrphan looks for the machine that a host is to adopt.
func findOrphan(c *call) (orphan model.MachineRow, err error) {
	err = askPlatform(c, func(ctx context.Context, view *state.View, at scope) error {
		_, p, err := lookup.PlatformOf(view, at.org.ID, at.host.ID)
		switch {
		case !at.grants.At("", "").Has(model.PermDeploy): // the machine may come from any environment
			return errForbidden()
		case c.query.Get("machine") == "":
			return model.Errorf(model.Invalid, "machine: specify the id of a machine from the platform's list")
		case err != nil || c.srv.cfg.Platforms == nil:
			return model.Errorf(model.Conflict, "host %q has no platform: set the machine's platform on it first", at.host.Name)
		}

		orphan, err = c.srv.cfg.Platforms.Orphan(ctx, view, p, at.host.ID, c.query.Get("machine"))
		return err
	})

	return orphan, err
}

// listPlatformObjects lists the machines, disks and images on a platform, except for objects of hosts that the caller
// may not read.
func listPlatformObjects(c *call, r state.Reader, at scope) (any, error) {
	p, err := namedPlatform(c, r, at)
	if err != nil || c.srv.cfg.Platforms == nil {
		return list[model.PlatformObject](nil), err
	}

	all, err := c.srv.cfg.Platforms.Objects(c.req.Context(), r, p)
	return list(slices.DeleteFunc(all, func(o model.PlatformObject) bool {
		for _, hostID := range state.Keys[model.MachineRow](r, model.MachineWithID(o.MachineID)) {
			h, ok := state.Get[model.HostRow](r, hostID)
			if ok && !at.mayRead(h) {
				return true
			}
		}

		return !at.machinePermissions(r, o.MachineID).Has(model.PermView)
	})), err
}

func showDHCP(c *call, r state.Reader, at scope) (any, error) {
	p, err := namedPlatform(c, r, at)
	if err != nil {
		return nil, err
	}

	if c.srv.cfg.Platforms == nil {
		return nil, model.Errorf(model.Conflict, "this server has no drivers, so no machine boots from it")
	}

	return c.srv.cfg.Platforms.DHCP(c.req.Context(), r, p)
}

func deleteOrphan(c *call) error {
	return askPlatform(c, func(_ context.Context, view *state.View, at scope) error {
		p, err := namedPlatform(c, view, at)
		if err != nil {
			return err
		}

		if c.srv.cfg.Platforms == nil {
			return model.Errorf(model.NotFound, "this server has no drivers, so the platform has no objects")
		}

		return c.srv.cfg.Platforms.DeleteOrphan(c.req.Context(), view, p, c.params["id"], hasDryRunParameter(c))
	})
}

func hasDryRunParameter(c *call) bool {
	return c.query.Has("dry_run") && !strings.EqualFold(c.query.Get("dry_run"), "false")
}

// showMachineTimeline returns the provisioning steps of a host's machine, even if the host has been deleted. For
// callers who may read the console, it adds the console's last lines to the most recent failed step.
func showMachineTimeline(c *call, r state.Reader, at scope) (any, error) {
	var entries []model.MachineEntry
	if t, ok := state.Get[model.MachineTimeline](r, at.host.ID); ok {
		// Stored rows are shared, so copy the entries before one is modified below.
		entries = slices.Clone(t.Entries)
	}

	for i, entry := range slices.Backward(entries) {
		if entry.Result != model.StepFailed {
			continue
		}

		if work, ok := state.Get[model.MachineWork](r, entry.MachineID); ok && work.HostID == at.host.ID &&
			work.Console != "" && at.permissions.Has(model.PermOperate) {
			lines := strings.Split(strings.TrimSpace(work.Console), "\n")
			entries[i].Text += "\nThe machine's output ends with:\n" +
				strings.Join(lines[max(len(lines)-consoleLines, 0):], "\n")
		}

		break
	}

	return list(entries), nil
}
