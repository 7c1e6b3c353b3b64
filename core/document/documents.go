// Package document converts stored rows into the documents that the API returns. It resolves IDs to names, masks
// secrets and derives fields such as a host's state. It never writes.
package document

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Application returns the API document of an application: the submitted document plus the fields that the server sets.
// show decides whether secret defaults and passwords are masked.
func Application(r state.Reader, a *model.ApplicationRow, show lookup.Show) model.Application {
	doc := a.Document
	if show.NoSecret || show.Obfuscate {
		doc.MaskPasswords()
	} else if doc.HasLiteralPassword() {
		show.NoteClear()
	}

	doc.Parameters = parameterDocs(a, show)
	doc.Behavior = model.Behavior{}
	doc.UUID = a.ID
	doc.Version = a.Version
	doc.Locked = a.Locked
	doc.Organization = lookup.OrganizationName(r, a.OrgID)
	return doc
}

// PlatformContext returns the API document of a host's platform assignment and its settings.
func PlatformContext(r state.Reader, c *model.PlatformContextRow, show lookup.Show) model.PlatformContext {
	doc := model.PlatformContext{UUID: c.ID, Version: c.Version, Settings: lookup.Settings(r, lookup.OwnerOf(c), show)}
	if p, ok := state.Get[model.PlatformRow](r, c.OfID); ok {
		doc.Platform = p.Name
	}

	doc.Organization, doc.Environment, doc.Host = placeOf(r, c.HostID)
	return doc
}

// DistributionContext returns the API document of a host's distribution assignment and its settings.
func DistributionContext(r state.Reader, c *model.DistributionContextRow, show lookup.Show) model.DistributionContext {
	doc := model.DistributionContext{UUID: c.ID, Version: c.Version, Settings: lookup.Settings(r, lookup.OwnerOf(c), show)}
	if d, ok := state.Get[model.DistributionRow](r, c.OfID); ok {
		doc.Distribution = d.Name
	}

	doc.Organization, doc.Environment, doc.Host = placeOf(r, c.HostID)
	return doc
}

// ApplicationContext returns the API document of an application as it is installed on one host, with the settings and
// service switches of that installation. show decides how secret settings appear.
func ApplicationContext(r state.Reader, c *model.InstallationRow, show lookup.Show) model.ApplicationContext {
	doc := model.ApplicationContext{
		UUID:         c.ID,
		Version:      c.Version,
		Application:  lookup.ApplicationName(r, c.AppID),
		Enabled:      c.Enabled,
		ByRole:       c.ByRole,
		Services:     slices.Clone(c.Services),
		Settings:     lookup.Settings(r, lookup.OwnerOf(c), show),
		Organization: lookup.OrganizationName(r, c.OrgID),
	}

	doc.Site = show.SiteOf(r, c.OrgID, c.ID)
	if doc.Services == nil {
		doc.Services = []model.ServiceSwitch{}
	}

	if h, ok := state.Get[model.HostRow](r, c.HostID); ok {
		doc.Host = h.Name
		doc.Environment = lookup.EnvironmentName(r, h.EnvID())
	}

	return doc
}

// Host returns the API document of a host, with the names of its environment, roles, platform, distribution and
// applications. The host's state is not stored, but derived from its machine, changes and drift. show decides how
// secret settings appear.
func Host(r state.Reader, h *model.HostRow, show lookup.Show) model.Host {
	doc := model.Host{
		UUID:         h.ID,
		Version:      h.Version,
		Name:         h.Name,
		Description:  h.Description,
		Organization: lookup.OrganizationName(r, h.OrgID),
		Labels:       h.Labels,
		Pause:        h.Pause,
		Observed:     h.Observed,
		DriftRule:    h.DriftRule,
		Applications: []string{},
		Settings:     lookup.Settings(r, lookup.OwnerOf(h), show),
	}

	setState(r, &doc, h.ID)
	membership := lookup.Membership(r, h.ID)
	for _, role := range lookup.Roles(r, membership.Roles) {
		doc.Roles = append(doc.Roles, role.Name)
		if slices.Contains(membership.Kept, role.ID) {
			doc.KeptRoles = append(doc.KeptRoles, role.Name)
		}
	}

	doc.Environment = lookup.EnvironmentName(r, h.EnvID())

	// An error means that the host has no platform or distribution, so the field stays nil.
	if _, p, err := lookup.PlatformOf(r, h.OrgID, h.ID); err == nil {
		doc.Platform = &p.Name
	}

	if _, d, err := lookup.DistributionOf(r, h.OrgID, h.ID); err == nil {
		doc.Distribution = &d.Name
	}

	for _, c := range lookup.Installations(r, h.OrgID, h.ID) {
		doc.Applications = append(doc.Applications, lookup.ApplicationName(r, c.AppID))
	}

	return doc
}

// Environment returns the API document of an environment, without the names of its hosts, which depend on the caller.
func Environment(r state.Reader, e *model.EnvironmentRow, show lookup.Show) model.Environment {
	return model.Environment{
		UUID:         e.ID,
		Version:      e.Version,
		Name:         e.Name,
		Description:  e.Description,
		Organization: lookup.OrganizationName(r, e.OrgID),
		Hosts:        []string{},
		Waves:        e.Waves,
		Gates:        e.Gates,
		PromoteFrom:  e.PromoteFrom,
		Isolated:     e.Isolated,
		DriftRule:    e.DriftRule,
		Settings:     lookup.Settings(r, lookup.OwnerOf(e), show),
	}
}

// Organization returns the API document of an organization. It includes the access keys, which the caller must remove
// for users who don't have permission to see them.
func Organization(r state.Reader, o *model.OrganizationRow, show lookup.Show) model.Organization {
	doc := model.Organization{
		UUID:           o.ID,
		Version:        o.Version,
		Name:           o.Name,
		Description:    o.Description,
		Access:         &model.Access{AccessKey: o.AccessKey, SecretKey: o.SecretKey},
		Environments:   []string{},
		Waves:          o.Waves,
		DriftRule:      o.DriftRule,
		Groups:         model.GroupNames(),
		MaxKeyLifetime: o.MaxKeyLifetime,
		Settings:       lookup.Settings(r, lookup.OwnerOf(o), show),
	}

	doc.Site = show.SiteOf(r, o.ID, o.ID)
	for _, e := range lookup.All[model.EnvironmentRow](r, o.ID) {
		doc.Environments = append(doc.Environments, e.Name)
	}

	return doc
}

// Distribution returns the API document of a distribution: the submitted document plus the fields that the server sets.
func Distribution(r state.Reader, d *model.DistributionRow, show lookup.Show) model.Distribution {
	doc := d.Document
	doc.UUID = d.ID
	doc.Version = d.Version
	doc.Organization = lookup.OrganizationName(r, d.OrgID)
	doc.Locked = d.Locked
	doc.Settings = lookup.Settings(r, lookup.OwnerOf(d), show)
	doc.Files = fileDocs(d)
	doc.Parameters = parameterDocs(d, show)
	return doc
}

// Hostgroup returns the API document of a host group. It lists only the hosts for which isVisible returns true, so that
// callers can hide the hosts that a user cannot see; a nil isVisible allows all. show decides how secret settings
// appear. Hosts whose environment is being deleted are omitted too. Each listed host keeps its position in the complete
// group.
func Hostgroup(
	r state.Reader, g *model.HostgroupRow, show lookup.Show, isVisible func(*model.HostRow) bool,
) model.Hostgroup {
	doc := model.Hostgroup{
		UUID:         g.ID,
		Version:      g.Version,
		Name:         g.Name,
		Description:  g.Description,
		Organization: lookup.OrganizationName(r, g.OrgID),
		Hosts:        []model.GroupedHost{},
		Settings:     lookup.Settings(r, lookup.OwnerOf(g), show),
	}

	for i, id := range g.Hosts {
		h, ok := state.Get[model.HostRow](r, id)
		if !ok || (isVisible != nil && !isVisible(h)) || isBeingDeleted(r, h) {
			continue
		}

		org, env, host := placeOf(r, id)
		doc.Hosts = append(doc.Hosts, model.GroupedHost{
			Position:      i,
			Organization:  org,
			Environment:   env,
			Host:          host,
			CanonicalName: env + "/" + host,
		})
	}

	return doc
}

// isInstalling reports whether the changes that install a newly provisioned machine's applications are still open.
func isInstalling(r state.Reader, i *model.MachineRow) bool {
	first := agents.FirstOpen(r, i.HostID)
	return first != nil && first.OrderNum < i.Installs
}

// Platform returns the API document of a platform: the submitted document plus the fields that the server sets.
func Platform(r state.Reader, p *model.PlatformRow, show lookup.Show) model.Platform {
	doc := p.Document
	doc.UUID = p.ID
	doc.Version = p.Version
	doc.Organization = lookup.OrganizationName(r, p.OrgID)
	doc.Driver.Name, doc.Driver.Description = describeDriver(doc.Driver.ClassName)
	doc.Settings = lookup.Settings(r, lookup.OwnerOf(p), show)
	doc.Files = fileDocs(p)
	doc.Parameters = parameterDocs(p, show)
	return doc
}

// describeDriver returns a default name and description for a driver class.
func describeDriver(class string) (name, description string) {
	name = class[strings.LastIndexByte(class, '.')+1:]
	if class == model.FreeDriver {
		return name, "machines that somebody else made"
	}

	return name, "this server has no driver of that class"
}

// Role returns the API document of a role, with the names of its applications.
func Role(r state.Reader, role *model.RoleRow, show lookup.Show) model.Role {
	doc := model.Role{
		UUID:         role.ID,
		Version:      role.Version,
		Name:         role.Name,
		Description:  role.Description,
		Organization: lookup.OrganizationName(r, role.OrgID),
		Selector:     role.Selector,
		Applications: []string{},
		After:        role.After,
		Priority:     role.Priority,
		Settings:     lookup.Settings(r, lookup.OwnerOf(role), show),
	}

	for _, id := range role.AppIDs {
		doc.Applications = append(doc.Applications, lookup.ApplicationName(r, id))
	}

	return doc
}
