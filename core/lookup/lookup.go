// Package lookup finds an organization's objects, their paths and their stored settings. It only reads, and it reports
// objects of other organizations as not found.
package lookup

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// object is the row of an object with a name.
type object[T any] interface {
	*T
	state.Row
	Base() *model.Object
}

// ByName finds an object by its owner's id and its name. If the owner is not an organization, the caller must check
// which organization the result belongs to. It can return a NotFound error.
func ByName[T any, P object[T]](r state.Reader, ownerID, name string) (*T, error) {
	row, ok := state.Find[T, P](r, model.ObjectNamed(ownerID, name))
	if !ok {
		return nil, model.Errorf(model.NotFound, "%s %q not found", Title[T, P](), name)
	}

	return row, nil
}

// ByID finds an object of an organization. It can return a NotFound error.
func ByID[T any, P object[T]](r state.Reader, orgID, id string) (*T, error) {
	row, ok := state.Get[T, P](r, id)
	if !ok || P(row).Base().OrgID != orgID {
		return nil, model.Errorf(model.NotFound, "%s not found", Title[T, P]())
	}

	return row, nil
}

// NameOf returns the name of an object, or "" if it does not exist.
func NameOf[T any, P object[T]](r state.Reader, id string) string {
	if row, ok := state.Get[T, P](r, id); ok {
		return P(row).Base().Name
	}

	return ""
}

// All returns an owner's objects of type T, sorted by name.
func All[T any, P object[T]](r state.Reader, ownerID string) []*T {
	return SortedByName(state.List[T, P](r, model.ObjectsOf(ownerID)), func(row *T) string { return P(row).Base().Name })
}

// Title returns the name of type T for use in error messages.
func Title[T any, P object[T]]() string {
	t, _ := model.TypeNamed(P(nil).Table())
	return t.Title
}

// SortedByName returns a sorted copy.
func SortedByName[T any](rows []*T, name func(*T) string) []*T {
	rows = slices.Clone(rows)
	slices.SortFunc(rows, func(a, b *T) int { return cmp.Compare(name(a), name(b)) })
	return rows
}

// OrganizationByName finds an organization by name. It returns a NotFound error if there is none.
func OrganizationByName(r state.Reader, name string) (*model.OrganizationRow, error) {
	o, ok := state.Find[model.OrganizationRow](r, model.OrganizationNamed(name))
	if !ok {
		return nil, model.Errorf(model.NotFound, "organization %q not found", name)
	}

	return o, nil
}

// OrganizationByID finds an organization by ID. It returns a NotFound error if there is none or it is being deleted.
func OrganizationByID(r state.Reader, orgID string) (*model.OrganizationRow, error) {
	o, ok := state.Get[model.OrganizationRow](r, orgID)
	if !ok || o.Deleting != nil {
		return nil, model.Errorf(model.NotFound, "organization not found")
	}

	return o, nil
}

// OrganizationExists reports whether an organization exists and is not being deleted.
func OrganizationExists(r state.Reader, orgID string) bool {
	_, err := OrganizationByID(r, orgID)
	return err == nil
}

// Organizations returns all organizations, sorted by name. It does not check permissions.
func Organizations(r state.Reader) []*model.OrganizationRow {
	all := state.List[model.OrganizationRow](r, model.AllOrganizations)
	return SortedByName(all, func(o *model.OrganizationRow) string { return o.Name })
}

// ResizedOrganizations advances an event cursor to a view, and returns the ids of the organizations that were modified,
// or gained or lost a host, in between. If those events are no longer available, it returns all organizations and
// false.
func ResizedOrganizations(v *state.View, events *state.EventCursor) (ids []string, known bool) {
	known = events.Advance(v, func(e *state.Event) {
		if e.Kind == "host.created" || e.Kind == "host.deleted" || strings.HasPrefix(e.Kind, "organization.") {
			ids = append(ids, e.Org)
		}
	})

	if !known {
		return state.Keys[model.OrganizationRow](v, model.AllOrganizations), false
	}

	slices.Sort(ids)
	return slices.Compact(ids), true
}

// EnvironmentByID finds an environment by ID. It returns a NotFound error if there is none, or if it or its
// organization is being deleted.
func EnvironmentByID(r state.Reader, orgID, envID string) (*model.EnvironmentRow, error) {
	e, ok := state.Get[model.EnvironmentRow](r, envID)
	if !ok || e.OrgID != orgID || e.Deleting != nil {
		return nil, model.Errorf(model.NotFound, "environment not found")
	}

	if _, err := OrganizationByID(r, orgID); err != nil {
		return nil, err
	}

	return e, nil
}

// HostByName finds a host of an environment. It can return a NotFound error.
func HostByName(r state.Reader, orgID, envID, name string) (*model.HostRow, error) {
	h, err := ByName[model.HostRow](r, envID, name)
	if err == nil && h.OrgID != orgID {
		return nil, model.Errorf(model.NotFound, "host %q not found", name)
	}

	return h, err
}

// Hosts lists the hosts of an environment by name.
func Hosts(r state.Reader, orgID, envID string) []*model.HostRow {
	return slices.DeleteFunc(All[model.HostRow](r, envID), func(h *model.HostRow) bool { return h.OrgID != orgID })
}

// InstallationByName finds an application by name, and its installation on a host. It can return a NotFound
// error.
func InstallationByName(
	r state.Reader, orgID, hostID, appName string,
) (*model.InstallationRow, *model.ApplicationRow, error) {
	if _, err := ByID[model.HostRow](r, orgID, hostID); err != nil {
		return nil, nil, err
	}

	a, err := ByName[model.ApplicationRow](r, orgID, appName)
	if err != nil {
		return nil, nil, err
	}

	c, ok := state.Find[model.InstallationRow](r, model.InstallationOf(hostID, a.ID))
	if !ok {
		return nil, nil, model.Errorf(model.NotFound, "application %q is not installed on this host", appName)
	}

	return c, a, nil
}

// Installations returns a host's installations, sorted by application name.
func Installations(r state.Reader, orgID, hostID string) []*model.InstallationRow {
	cs := state.List[model.InstallationRow](r, model.InstallationsOf(hostID))
	cs = slices.DeleteFunc(slices.Clone(cs), func(c *model.InstallationRow) bool {
		// A host keeps an installation from a role until its turn, even if the application is gone from the latest state.
		return c.OrgID != orgID || ApplicationName(r, c.AppID) == ""
	})

	return SortedByName(cs, func(c *model.InstallationRow) string { return ApplicationName(r, c.AppID) })
}

// ApplicationName returns the name of an application, or "" if it does not exist.
func ApplicationName(r state.Reader, appID string) string {
	return NameOf[model.ApplicationRow](r, appID)
}

// PlatformOf returns a host's platform and the context that attaches it. It returns a NotFound error if the host does
// not exist or has no platform.
func PlatformOf(r state.Reader, orgID, hostID string) (*model.PlatformContextRow, *model.PlatformRow, error) {
	if _, err := ByID[model.HostRow](r, orgID, hostID); err != nil {
		return nil, nil, err
	}

	c, ok := state.Find[model.PlatformContextRow](r, model.AttachedTo(hostID))
	if ok {
		if p, ok := state.Get[model.PlatformRow](r, c.OfID); ok {
			return c, p, nil
		}
	}

	return nil, nil, model.Errorf(model.NotFound, "this host has no platform")
}

// DistributionOf returns a host's distribution and the context that attaches it. It returns a NotFound error if the
// host does not exist or has no distribution.
func DistributionOf(
	r state.Reader, orgID, hostID string,
) (*model.DistributionContextRow, *model.DistributionRow, error) {
	if _, err := ByID[model.HostRow](r, orgID, hostID); err != nil {
		return nil, nil, err
	}

	c, ok := state.Find[model.DistributionContextRow](r, model.AttachedTo(hostID))
	if ok {
		if d, ok := state.Get[model.DistributionRow](r, c.OfID); ok {
			return c, d, nil
		}
	}

	return nil, nil, model.Errorf(model.NotFound, "this host has no distribution")
}

// FindFile returns a file of a templated object by its name. It can return a NotFound error.
func FindFile(k model.TemplatedRow, name string) (*model.File, error) {
	f := model.FileNamed(k, name)
	if f == nil {
		return nil, model.Errorf(model.NotFound, "%s %q has no file %q", k.Table(), k.Base().Name, name)
	}

	return f, nil
}

// FindAnyFile is like FindFile, but also finds the files in the trees of an application, which cannot be changed one by
// one.
func FindAnyFile(k model.TemplatedRow, name string) (*model.File, error) {
	if a, ok := k.(*model.ApplicationRow); ok {
		if f := a.Document.File(name); f != nil {
			return f, nil
		}
	}

	return FindFile(k, name)
}

// HostgroupsOf returns the groups that contain a host, sorted by name.
func HostgroupsOf(r state.Reader, hostID string) []*model.HostgroupRow {
	return SortedByName(state.List[model.HostgroupRow](r, model.HostgroupsOfHost(hostID)),
		func(g *model.HostgroupRow) string { return g.Name })
}

// OrganizationName returns the name of an organization, or "" if it does not exist.
func OrganizationName(r state.Reader, orgID string) string {
	if o, ok := state.Get[model.OrganizationRow](r, orgID); ok {
		return o.Name
	}

	return ""
}

// EnvironmentName returns the name of an environment, or "" if it does not exist.
func EnvironmentName(r state.Reader, envID string) string {
	return NameOf[model.EnvironmentRow](r, envID)
}

// PresenceOf returns what is known about the connection of a host's agent. It returns false if the host has no agent,
// or nothing has been recorded about it yet.
func PresenceOf(r state.Reader, hostID string) (*model.Presence, bool) {
	agent, ok := state.Find[model.Agent](r, model.AgentOfHost(hostID))
	if !ok {
		return nil, false
	}

	return state.Get[model.Presence](r, agent.ID)
}

// TemplatedByID finds an application, a platform or a distribution of an organization. It can return a NotFound error.
func TemplatedByID(r state.Reader, orgID, id string) (model.TemplatedRow, error) {
	var k model.TemplatedRow
	if a, ok := state.Get[model.ApplicationRow](r, id); ok {
		k = a
	} else if p, ok := state.Get[model.PlatformRow](r, id); ok {
		k = p
	} else if d, ok := state.Get[model.DistributionRow](r, id); ok {
		k = d
	}

	if k == nil || k.Base().OrgID != orgID {
		return nil, model.Errorf(model.NotFound, "application, platform or distribution not found")
	}

	return k, nil
}

// HostPath returns a host's name in the form ENVIRONMENT/HOST.
func HostPath(r state.Reader, host *model.HostRow) string {
	if env, ok := state.Get[model.EnvironmentRow](r, host.EnvID()); ok {
		return env.Name + "/" + host.Name
	}

	return host.Name
}
