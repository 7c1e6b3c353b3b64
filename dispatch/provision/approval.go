package provision

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CheckWrite checks the platforms (the providers or hypervisors where machines are created) and settings that tx has
// written, before it is committed. Access to the node's own hypervisor, or to a path on a hypervisor, needs a cluster
// administrator's approval. If admin is true, CheckWrite marks such rows as approved. Otherwise it returns a Forbidden
// error for writes that need approval.
//
// The refusal is only an early explanation for the user. The real protection is that drivers get this access only for
// approved rows.
//
// It also returns warnings about settings that existing machines will not pick up immediately, and about new machines
// that will be unable to install an agent.
func (d DriverQueries) CheckWrite(tx *state.Tx, admin bool) (warnings []string, err error) {
	platforms := changedPlatforms(tx)
	for _, change := range state.Changed[model.SettingRow](tx) {
		if change.New != nil {
			if err := d.checkSetting(tx, change, admin); err != nil {
				return nil, err
			}
		}

		// A warning decides nothing, so read untracked: those reads cannot make the commit conflict with others.
		if text := d.lateEffectWarning(tx.Untracked(), change); text != "" && !slices.Contains(warnings, text) {
			warnings = append(warnings, text)
		}
	}

	for _, id := range platforms {
		if err := d.checkPlatform(tx, id, admin); err != nil {
			return nil, err
		}
	}

	for _, change := range state.Changed[model.MachineWork](tx) {
		if change.Old != nil && change.New != nil && change.New.DeletesHost && change.Old.Mark == change.New.Mark {
			warnings = append(warnings, "host "+change.New.Name+" stays until its platform has destroyed its machine")
		}
	}

	if d.lacksAgentPackages(tx) {
		warnings = append(warnings,
			"the installation of the agent will fail, unless an image has it already, since the node has no agent packages: "+
				"install the server's package, or run make packages and start the node with --agent-packages dist/agent")
	}

	return warnings, nil
}

// changedPlatforms returns the sorted ids of the platforms that tx has written, or whose settings it has changed.
func changedPlatforms(tx *state.Tx) []string {
	ids := map[string]bool{}
	for _, change := range state.Changed[model.PlatformRow](tx) {
		if change.New != nil {
			ids[change.New.ID] = true
		}
	}

	for _, change := range state.Changed[model.SettingRow](tx) {
		row := cmp.Or(change.New, change.Old)
		if row.Owner.Level == model.LevelPlatform && !machines.IsMovedLink(change) {
			ids[row.Owner.ID] = true
		}
	}

	return slices.Sorted(maps.Keys(ids))
}

// lacksAgentPackages reports whether a transaction provisions a machine that is to download its agent from a node that
// has none.
func (d DriverQueries) lacksAgentPackages(tx *state.Tx) bool {
	if d.HasAgentPackages == nil || d.Drivers.Any != nil { // simulated machines download nothing
		return false
	}

	for _, e := range state.Changed[model.MachineRow](tx) {
		i := e.New
		isNew := i != nil && (e.Old == nil || e.Old.ID != i.ID)
		if !isNew || !i.Provisioning || i.Agentless {
			continue
		}

		_, dist, err := lookup.DistributionOf(tx.Untracked(), i.OrgID, i.HostID)
		if err == nil && plan.DownloadsAgent(tx.Untracked(), dist) {
			return !d.HasAgentPackages()
		}
	}

	return false
}

func isUnchanged(e state.RowChange[model.SettingRow]) bool {
	return e.Old != nil && e.New != nil && string(e.Old.Value) == string(e.New.Value) &&
		e.Old.Link == e.New.Link && e.Old.Property == e.New.Property && e.Old.Stamp == e.New.Stamp
}

func isLocal(driver drivers.Driver, settings map[string]json.RawMessage) bool {
	local, ok := driver.(drivers.Local)
	return ok && local.IsLocal(settings)
}

func errLocalPlatform(name string) error {
	return model.Errorf(model.Forbidden,
		"platform %q uses the server's own hypervisor, which equals root on that machine: "+
			"only a cluster administrator may create or change it; to use another hypervisor, specify its address", name)
}

// checkPlatform checks a platform that tx has changed. If it uses the node's own hypervisor, only a cluster
// administrator may change it, and that change marks it as approved. The approval is withdrawn when the platform is no
// longer local and has no machines.
func (d DriverQueries) checkPlatform(tx *state.Tx, id string, admin bool) error {
	p, ok := state.Edit[model.PlatformRow](tx, id)
	if !ok {
		return nil
	}

	driver, call, _ := d.platformCall(tx.Untracked(), p, "") // without a driver it is not local
	local := isLocal(driver, call.Settings)
	if !admin {
		if p.Approved || (local && call.Reach.Local) {
			return errLocalPlatform(p.Name)
		}

		return nil
	}

	if local == p.Approved || (!local && orchestrate.HasMachines(tx.Untracked(), p)) { // machines keep their address
		return nil
	}

	p.Approved = local
	return state.Put(tx, p)
}

// checkSetting checks a written setting that could give a driver dangerous access: the address of the node's own
// hypervisor, or a path on a hypervisor. Such a setting is marked as approved if a cluster administrator (admin) writes
// a plain value, and keeps that mark only while it stays unchanged.
//
// It returns a Forbidden error if another user sets the node's hypervisor, or if anybody sets a path for a single host.
// It returns an Invalid error for an address that the platform would ignore.
func (d DriverQueries) checkSetting(tx *state.Tx, change state.RowChange[model.SettingRow], admin bool) error {
	row := *change.New

	// Settings at these levels are never passed to drivers.
	if level := row.Owner.Level; level == model.LevelContext || level == model.LevelHostgroup || level == model.LevelRole {
		return nil
	}

	// The setting may reach any driver, so ask each one whether this is its address and leads to the node itself.
	isLocalAddress := slices.ContainsFunc(slices.Collect(maps.Values(d.Drivers.ByClass)),
		func(driver drivers.Driver) bool {
			return row.Name == driver.Describe().Connection && len(row.Value) > 0 &&
				isLocal(driver, map[string]json.RawMessage{row.Name: row.Value})
		})

	// A key can have several spellings, of which the first is the current one.
	isPath := slices.Contains(model.PathKeys(), model.Spellings(row.Name)[0])
	switch {
	case isUnchanged(change):
		// Writing the same value again is always allowed.
		// The platform reaches its hypervisor through the agent on that machine, so an address setting would have no effect.
	case row.Owner.Level == model.LevelPlatform && d.isUnusedAddress(tx.Untracked(), &row):
		return model.Errorf(model.Invalid,
			"setting %q: this platform is reached through the agent in %s, whose hypervisor: in agent.yaml is the address",
			row.Name, model.AgentHostKey)
	// If the organization may not reach the node anyway, the address is harmless and is simply not approved.
	case isLocalAddress && !admin && d.organizationCall(tx.Untracked(), row.Owner.OrgID).Reach.Local:
		return model.Errorf(model.Forbidden,
			"setting %q names the server's own hypervisor, which equals root on that machine: "+
				"only a cluster administrator may set that", row.Name)
		// The value is an absolute path and is set for one host, whose machine could then use any file on the hypervisor.
	case isPath && namesFile(tx.Untracked(), &row):
		return model.Errorf(model.Forbidden,
			"setting %q: only a distribution may name a path on the hypervisor: set it there, "+
				"or give a URL or the name of a volume of the pool", row.Name)
	}

	// A setting can also be a link to another setting. Only a plain value can be approved, because the target of a link
	// could be changed later.
	row.Approved = (isLocalAddress || isPath) && row.Kind() == model.SettingSimple &&
		(admin || (isUnchanged(change) && change.Old.Approved))
	if row.Approved == change.New.Approved {
		return nil
	}

	return state.Put(tx, &row)
}

// namesFile reports whether a setting would let a single host's machine use a file on the hypervisor. At higher levels
// the same key may be meant for an application, so those values are only refused when a machine uses them.
func namesFile(r state.Reader, row *model.SettingRow) bool {
	key := model.Spellings(row.Name)[0]
	hostID := row.Owner.ID
	switch {
	case !path.IsAbs(strings.TrimPrefix(strings.TrimSpace(plan.TextOf(row.Value)), "file://")):
		return false
	case row.Owner.Level == model.LevelDistributionContext:
		hostID, _ = lookup.AttachedHost(r, row.Owner)
	case row.Owner.Level != model.LevelHost || row.Name != key:
		return false
	}

	attachment, _, err := lookup.DistributionOf(r, row.Owner.OrgID, hostID)
	return err == nil && (key == model.FlavorImage ||
		plan.TextOf(valueAt(r, []model.Owner{lookup.OwnerOf(attachment)}, model.FlavorMirror)) == "")
}

// valueAt returns the effective value of a key. Later owners take precedence.
func valueAt(r state.Reader, owners []model.Owner, key string) json.RawMessage {
	for _, owner := range slices.Backward(owners) {
		if e, ok := resolve.KeyForDriver(r, owner, key); ok {
			return e.Value
		}
	}

	return nil
}

// isApproved reports whether a driver may use the address in the setting key. It is false only if that address leads to
// the node itself, and the setting is neither approved nor a plain value on the platform.
func isApproved(r state.Reader, driver drivers.Driver, owners []model.Owner, key string) bool {
	for _, owner := range slices.Backward(owners) {
		if row := resolve.ActiveSetting(r, resolve.ChainOf(r, owner), key); row != nil {
			e, _ := resolve.KeyForDriver(r, owner, key) // without a value the driver's default applies
			return row.Approved || (row.Owner.Level == model.LevelPlatform && row.Kind() == model.SettingSimple) ||
				!isLocal(driver, map[string]json.RawMessage{key: e.Value})
		}
	}

	return true
}

// lateEffectWarning returns a warning if existing machines will only get a changed setting at their next start, or
// never. Otherwise it returns "".
func (d DriverQueries) lateEffectWarning(r state.Reader, e state.RowChange[model.SettingRow]) string {
	row := cmp.Or(e.New, e.Old)
	for _, driver := range d.Drivers.ByClass {
		about := driver.Describe()
		atStart := slices.Contains(about.AtStart, row.Name)
		switch {
		case !atStart && !slices.Contains(about.AtCreate, row.Name), isUnchanged(e), !reachesMachine(r, row.Owner):
		case atStart:
			return fmt.Sprintf(
				"%s: existing machines get the new value at their next start: run muster machine stop, then muster machine start",
				row.Name)
		default:
			return fmt.Sprintf("%s: existing machines keep the value with which they were created", row.Name)
		}
	}

	return ""
}

// reachesMachine reports whether the settings of an owner apply to a machine that a driver has finished.
func reachesMachine(r state.Reader, o model.Owner) bool {
	hostID, attached := lookup.AttachedHost(r, o)
	hosts := []string{cmp.Or(hostID, o.ID)}
	if !attached && o.Level != model.LevelHost {
		hosts = state.Keys[model.MachineRow](r, model.MachinesOf(o.OrgID))
	}

	return lookup.CheckOwnerExists(r, o) == nil && slices.ContainsFunc(hosts, func(id string) bool {
		if i, ok := state.Get[model.MachineRow](r, id); !ok || i.Handle == "" || i.Provisioning {
			return false
		}

		attachment, _, err := lookup.PlatformOf(r, o.OrgID, id)
		return err == nil && slices.Contains(resolve.ChainOf(r, lookup.OwnerOf(attachment)).Owners, o)
	})
}
