package provision

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CallFor returns the driver of a machine, and the drivers.Call that identifies the machine to it. It returns a
// Conflict error if the machine has no driver.
func (d DriverQueries) CallFor(r state.Reader, i *model.MachineRow) (drivers.Driver, drivers.Call, error) {
	return d.callOf(r, &model.MachineWork{MachineID: i.ID, OrgID: i.OrgID, HostID: i.HostID, PlatformID: i.PlatformID})
}

// platformCall returns a platform's driver, and a call that is not about a particular machine. If hostID is not empty,
// that host's settings apply.
func (d DriverQueries) platformCall(
	r state.Reader, p *model.PlatformRow, hostID string,
) (drivers.Driver, drivers.Call, error) {
	return d.callOf(r, &model.MachineWork{OrgID: p.OrgID, PlatformID: p.ID, HostID: hostID})
}

// callOf returns the driver (the code that manages machines at a provider) for the machine that w refers to, and the
// drivers.Call to pass to it. The call identifies the machine, and holds its effective settings and the addresses that
// the driver may reach. Every call about a machine or an existing platform is built here, so this is where the
// restrictions on settings are enforced.
//
// It returns a Conflict error if there is no platform or driver, or if a setting is overridden at a level that may not
// set it. Even after an error, the call holds what was resolved so far.
func (d DriverQueries) callOf(r state.Reader, w *model.MachineWork) (drivers.Driver, drivers.Call, error) {
	call := d.organizationCall(r, w.OrgID)
	platform, ok := state.Get[model.PlatformRow](r, w.PlatformID)
	if !ok {
		return nil, call, model.Errorf(model.Conflict, "the machine was not made by a platform")
	}

	// The handle identifies the machine at its provider, and the machine's row has the latest one. A destruction that
	// outlives the row has a copy.
	call.Key = w.MachineID
	call.Handle = w.Handle
	call.Properties = propertyMap(w.Properties)
	call.Begun = w.Begun
	if i, ok := state.Get[model.MachineRow](r, w.HostID); ok && i.ID == w.MachineID {
		call.Handle = i.Handle
		call.Properties = propertyMap(i.Properties)
	}

	owners := settingOwners(r, platform, w.HostID)
	explicit, err := resolveInto(call.Settings, r, owners)
	if err != nil {
		return nil, call, err
	}

	// The class names the driver. Work that has stored one keeps it, whatever the platform says now.
	class := cmp.Or(w.Class, platform.Document.Driver.ClassName)

	// explicit holds the keys that a setting defines. On a server that simulates platforms, choose returns the simulation
	// unless one of them is the platform's address.
	driver, ok := d.choose(class, explicit)
	if !ok {
		return nil, call, model.Errorf(model.Conflict, "this server has no driver %s", class)
	}

	// This driver reaches its hypervisor through the agent of a managed host.
	if model.IsAgentDriver(class) {
		if err := checkAgentHost(r, platform, call); err != nil {
			return nil, call, err
		}

		call.Agent = d.agentOf(r, platform.Hypervisor)
	}

	// The call has the settings of the host's own version of the desired state, so compare it with that version. An edit
	// that waits for promotion must not affect the host.
	delivered := r
	if hostID, isAttached := lookup.AttachedHost(r, owners[0]); isAttached {
		delivered = revision.ViewOf(r, hostID)
	}

	if err := checkPlatformOnly(delivered, driver, platform, call.Settings); err != nil {
		return nil, call, err
	}

	// A physical machine is switched on and off through its own power controller.
	if _, physical := driver.(drivers.Booter); physical && w.HostID != "" {
		if err := setPowerSettings(r, w, call.Settings); err != nil {
			return nil, call, err
		}
	}

	// The driver may only connect to the node itself if a cluster administrator approved the platform and its address.
	if key := driver.Describe().Connection; key != "" {
		call.Connection = plan.TextOf(valueAt(delivered, platformOwners(platform), key))
		call.Reach.Unapproved = !platform.Approved || !isApproved(delivered, driver, owners, key)
	}

	return driver, call, nil
}

// resolveInto adds the effective settings of the owners to values, where later owners take precedence. It reports for
// each key whether the value comes from a setting rather than from a parameter's default.
func resolveInto(
	values map[string]json.RawMessage, r state.Reader, owners []model.Owner,
) (explicit map[string]bool, err error) {
	explicit = map[string]bool{}
	for _, owner := range owners {
		all, err := resolve.ForDriver(r, owner)
		if err != nil {
			return nil, fmt.Errorf("resolve the settings: %w", err)
		}

		for _, e := range all {
			values[e.Key] = e.Value
			explicit[e.Key] = e.Owner.ID != ""
		}
	}

	return explicit, nil
}

// checkPlatformOnly returns Conflict if a host or environment overrides a setting that the driver reserves for the
// platform and its organization.
func checkPlatformOnly(
	r state.Reader, driver drivers.Driver, p *model.PlatformRow, values map[string]json.RawMessage,
) error {
	for _, key := range driver.Describe().PlatformOnly {
		if plan.TextOf(values[key]) != plan.TextOf(valueAt(r, platformOwners(p), key)) {
			return model.Errorf(model.Conflict,
				"%s: only the platform or its organization may set this: delete it from the host and its environment", key)
		}
	}

	return nil
}

// organizationCall returns a call that holds only the organization's identity and network restrictions. It starts out
// unapproved, so it cannot reach the node itself.
func (d DriverQueries) organizationCall(r state.Reader, orgID string) drivers.Call {
	c := drivers.Call{
		Owner:    drivers.Owner{Cluster: d.ClusterID(), Organization: orgID},
		Settings: map[string]json.RawMessage{},
		Memory:   d.Memory,
	}
	if org, ok := state.Get[model.OrganizationRow](r, orgID); ok && d.Reach != nil {
		c.Reach = d.Reach(org)
	}

	c.Reach.Unapproved = true
	return c
}

// choose returns the driver for a class. If a simulation is configured and no setting specifies the platform's address,
// it returns the simulation instead.
func (d DriverQueries) choose(class string, given map[string]bool) (drivers.Driver, bool) {
	driver, ok := d.Drivers.For(class)
	if ok && d.Drivers.Any != nil && !given[driver.Describe().Connection] {
		return d.Drivers.Any, true
	}

	return driver, ok
}

// settingOwners returns the objects whose settings apply to a host's machine on a platform, with later ones taking
// precedence. A machine may be destroyed after its host was deleted or moved to another platform, so this falls back to
// the host's former environment, and then to the platform and its organization.
func settingOwners(r state.Reader, p *model.PlatformRow, hostID string) []model.Owner {
	if attachment, current, err := lookup.PlatformOf(r, p.OrgID, hostID); err == nil && current.ID == p.ID {
		return []model.Owner{lookup.OwnerOf(attachment)}
	}

	if t, ok := state.Get[model.MachineTimeline](r, hostID); ok {
		if env, err := lookup.EnvironmentByID(r, p.OrgID, t.EnvID); err == nil {
			return []model.Owner{lookup.OwnerOf(p), lookup.OwnerOf(env)}
		}
	}

	return platformOwners(p)
}

// platformOwners returns whose settings apply to a platform without a host.
func platformOwners(p *model.PlatformRow) []model.Owner {
	return []model.Owner{lookup.OwnerOf(p), lookup.OwnerOfOrganizationID(p.OrgID)}
}

func propertyMap(ps []model.Property) map[string]string {
	out := make(map[string]string, len(ps))
	for _, p := range ps {
		out[p.Key] = p.Value
	}

	return out
}

// settings returns the effective settings of an owner by key.
func settings(r state.Reader, o model.Owner) (map[string]json.RawMessage, error) {
	all, err := resolve.ForDriver(r, o)
	if err != nil {
		return nil, fmt.Errorf("resolve the settings: %w", err)
	}

	out := make(map[string]json.RawMessage, len(all))
	for _, e := range all {
		out[e.Key] = e.Value
	}

	return out, nil
}

// distributionOf returns the distribution of the work's host with its effective settings; nil if it has none.
func distributionOf(r state.Reader, w *model.MachineWork) (*model.DistributionRow, map[string]json.RawMessage) {
	attachment, dist, err := lookup.DistributionOf(r, w.OrgID, w.HostID)
	if err != nil {
		return nil, nil
	}

	all, _ := settings(r, lookup.OwnerOf(attachment)) // it fails only for an owner that does not exist
	return dist, all
}

// inputs returns a digest of the settings and templates that w depends on. Failed work is retried when this digest
// changes, because somebody may have fixed the cause.
func (d DriverQueries) inputs(r state.Reader, w *model.MachineWork) string {
	_, c, _ := d.callOf(r, w) // a call that cannot be made has a digest too
	parts := []any{digestsOf(c.Settings), c.Reach}
	if c.Agent != nil {
		parts = append(parts, c.Agent.URI, c.Agent.Problem)
	}

	if w.Provisions() {
		p, _ := state.Get[model.PlatformRow](r, w.PlatformID)
		dist, all := distributionOf(r, w)
		parts = append(parts, p, dist, digestsOf(all))
		if host, ok := state.Get[model.HostRow](r, w.HostID); ok {
			parts = append(parts, plan.PathOrigins(r, host))
		}
	}

	sum := sha256.New()
	_ = json.NewEncoder(sum).Encode(parts) // rows and settings are stored as JSON
	return hex.EncodeToString(sum.Sum(nil))
}

// digestsOf returns the digest of each setting's value. Thousands of links can share the bytes of one large value,
// which it reads only once.
func digestsOf(values map[string]json.RawMessage) map[string]string {
	digests := map[string]string{}
	byStart := map[*byte]string{}
	for key, value := range values {
		if len(value) == 0 {
			continue
		}

		start := &value[0]
		if byStart[start] == "" {
			byStart[start] = state.Digest(value)
		}

		digests[key] = byStart[start]
	}

	return digests
}

// enrollLimit returns how long a machine may take from its start until its agent enrolls, or 0 for no limit. The
// setting provision.timeout takes precedence over the driver's defaults.
func enrollLimit(
	r state.Reader, w *model.MachineWork, about drivers.Description, c drivers.Call,
) (time.Duration, error) {
	_, dist := distributionOf(r, w)
	text := cmp.Or(plan.TextOf(dist[model.ProvisionTimeout]), plan.TextOf(c.Settings[model.ProvisionTimeout]))
	if text != "" {
		limit, err := time.ParseDuration(text + "m")
		if err != nil || limit <= 0 {
			return 0, drivers.Final(errors.New(model.ProvisionTimeout + ": specify a number of minutes above 0"))
		}

		return limit, nil
	}

	if plan.TextOf(dist["image"]) == "" {
		return cmp.Or(about.InstallWithin, about.EnrollWithin), nil
	}

	return about.EnrollWithin, nil
}

// findingsError joins a driver's findings into one error, which is final unless all of them are temporary.
func findingsError(findings []drivers.Finding) error {
	err := errors.New(strings.Join(findingLines(findings), ";\n"))
	if needsChange(findings) {
		return drivers.Final(err)
	}

	return err
}

func needsChange(findings []drivers.Finding) bool {
	return slices.ContainsFunc(findings, func(f drivers.Finding) bool { return !f.Temporary })
}

func findingLines(findings []drivers.Finding) (lines []string) {
	for _, f := range findings {
		lines = append(lines, model.PlainText(plan.MaskJobSecrets(f.String())))
	}

	return lines
}
