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

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// timeoutSetting holds the minutes from the start of a machine to the enrollment of its agent.
const timeoutSetting = "provision.timeout"

// CallFor returns the driver of a machine and the call that reaches it. Error: Conflict (it has no driver).
func (d DriverQueries) CallFor(r state.Reader, i *model.InstanceRow) (drivers.Driver, drivers.Call, error) {
	return d.callOf(r, &model.MachineWork{InstanceID: i.ID, OrgID: i.OrgID, HostID: i.HostID, PlatformID: i.PlatformID})
}

// platformCall returns the driver of a platform and a call about no machine. hostID names whose settings apply, or is
// "".
func (d DriverQueries) platformCall(
	r state.Reader, p *model.PlatformRow, hostID string,
) (drivers.Driver, drivers.Call, error) {
	return d.callOf(r, &model.MachineWork{OrgID: p.OrgID, PlatformID: p.ID, HostID: hostID})
}

// callOf returns the driver and the call for work on a machine.
func (d DriverQueries) callOf(r state.Reader, w *model.MachineWork) (drivers.Driver, drivers.Call, error) {
	c := d.organizationCall(r, w.OrgID)
	p, ok := state.Get[model.PlatformRow](r, w.PlatformID)
	if !ok {
		return nil, c, model.Errorf(model.Conflict, "the machine was not made by a platform")
	}

	c.Key = w.InstanceID
	c.Handle = w.Handle
	c.Properties = propertyMap(w.Properties)
	c.Begun = w.Begun
	if i, ok := state.Get[model.InstanceRow](r, w.HostID); ok && i.ID == w.InstanceID {
		c.Handle = i.Handle
		c.Properties = propertyMap(i.Properties)
	}

	given := map[string]bool{}
	owners := settingOwners(r, p, w.HostID)
	for _, owner := range owners {
		all, err := plan.ResolveAt(r, owner)
		if err != nil {
			return nil, c, fmt.Errorf("resolve the settings: %w", err)
		}

		for _, e := range all {
			c.Settings[e.Key] = e.Value
			given[e.Key] = e.Owner.ID != ""
		}
	}

	class := cmp.Or(w.Class, p.Document.Driver.ClassName)
	driver, ok := d.choose(class, given)
	if !ok {
		return nil, c, model.Errorf(model.Conflict, "this server has no driver %s", class)
	}

	if model.IsAgentDriver(class) {
		if err := checkAgentHost(r, p, c); err != nil {
			return nil, c, err
		}

		c.Agent = d.agentOf(r, p.Hypervisor)
	}

	for _, key := range driver.Describe().PlatformOnly {
		if textOf(c.Settings[key]) != textOf(valueAt(r, platformOwners(p), key)) {
			return nil, c, model.Errorf(model.Conflict,
				"%s: only the platform or its organization may set this: delete it from the host and its environment", key)
		}
	}

	if _, physical := driver.(drivers.Booter); physical && w.HostID != "" {
		if err := setPowerSettings(r, w, c.Settings); err != nil {
			return nil, c, err
		}
	}

	if key := driver.Describe().Connection; key != "" {
		c.Connection = textOf(valueAt(r, platformOwners(p), key))
		c.Reach.Unapproved = !p.Approved || !isApproved(r, driver, owners, key)
	}

	return driver, c, nil
}

// organizationCall returns a call with what follows from the organization.
func (d DriverQueries) organizationCall(r state.Reader, orgID string) drivers.Call {
	c := drivers.Call{
		Owner:    drivers.Owner{Cluster: d.ClusterID(), Organization: orgID},
		Settings: map[string]json.RawMessage{},
	}

	c.Memory = d.Memory
	if d.Reach != nil {
		c.Reach = d.Reach(lookup.OrganizationName(r, orgID))
	}

	c.Reach.Unapproved = true
	return c
}

// choose returns the driver of a class, or the simulation if there is one and no setting says where the platform is.
func (d DriverQueries) choose(class string, given map[string]bool) (drivers.Driver, bool) {
	driver, ok := d.Drivers.For(class)
	if ok && d.Drivers.Any != nil && !given[driver.Describe().Connection] {
		return d.Drivers.Any, true
	}

	return driver, ok
}

// settingOwners returns whose settings apply to a host's machine on a platform; later ones take precedence. A machine
// is also destroyed after its host was deleted or has left the platform.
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
	all, err := plan.ResolveAt(r, o)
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

// inputs returns a digest of what people can change to mend failed work.
func (d DriverQueries) inputs(r state.Reader, w *model.MachineWork) string {
	_, c, _ := d.callOf(r, w) // a call that cannot be made has a digest too
	parts := []any{c.Settings, c.Reach}
	if c.Agent != nil {
		parts = append(parts, c.Agent.URI, c.Agent.Problem)
	}

	if w.Provisions() {
		p, _ := state.Get[model.PlatformRow](r, w.PlatformID)
		dist, all := distributionOf(r, w)
		parts = append(parts, p, dist, all)
		if host, ok := state.Get[model.HostRow](r, w.HostID); ok {
			parts = append(parts, plan.PathOrigins(r, host))
		}
	}

	sum := sha256.New()
	_ = json.NewEncoder(sum).Encode(parts) // rows and settings are stored as JSON
	return hex.EncodeToString(sum.Sum(nil))
}

// enrollLimit returns how long a machine may take from its start to the enrollment of its agent; 0 is no limit.
func enrollLimit(
	r state.Reader, w *model.MachineWork, about drivers.Description, c drivers.Call,
) (time.Duration, error) {
	_, dist := distributionOf(r, w)
	if text := cmp.Or(textOf(dist[timeoutSetting]), textOf(c.Settings[timeoutSetting])); text != "" {
		limit, err := time.ParseDuration(text + "m")
		if err != nil || limit <= 0 {
			return 0, drivers.Final(errors.New(timeoutSetting + ": give a number of minutes above 0"))
		}

		return limit, nil
	}

	if textOf(dist["image"]) == "" {
		return cmp.Or(about.InstallWithin, about.EnrollWithin), nil
	}

	return about.EnrollWithin, nil
}

// textOf returns a setting's value as a string.
func textOf(value json.RawMessage) string {
	var text string
	if json.Unmarshal(value, &text) != nil {
		return string(value)
	}

	return text
}

// findingsError returns the findings as one error, which is final unless all may pass by themselves.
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
