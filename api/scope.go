package api

import (
	"errors"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// scope is the innermost organization, environment or host in a path, and the caller's permissions there.
type scope struct {
	org         *model.OrganizationRow
	env         *model.EnvironmentRow
	host        *model.HostRow
	permissions model.Permissions
	owner       model.Owner   // the object whose settings and groups the route concerns
	grants      access.Grants // the caller's permissions throughout the organization

	// isOperator is set for a cluster administrator who acts on a suspended organization from outside. That needs no
	// membership, and gives no access to anything in the organization.
	isOperator bool
}

// organizations returns the organizations in which the caller has a group, by name. It omits those whose login
// policy the caller does not satisfy.
func (c caller) organizations(r state.Reader) (all []*model.OrganizationRow) {
	ids := map[string]bool{}
	if c.key != nil {
		ids[c.key.OrgID] = true
	} else {
		for _, m := range account.Memberships(r, c.user.ID) {
			ids[m.Owner.OrgID] = true
		}
	}

	for id := range ids {
		if o, err := lookup.OrganizationByID(r, id); err == nil && c.checkLogin(r, id) == nil {
			all = append(all, o)
		}
	}

	return lookup.SortedByName(all, func(o *model.OrganizationRow) string { return o.Name })
}

// grantsOf returns the caller's permissions in an organization.
func (c caller) grantsOf(r state.Reader, orgID string) access.Grants {
	return access.GrantsOf(r, c.asActor(), orgID)
}

// scope looks up the organization, environment and host in the path, and checks that the caller has the permissions
// that the endpoint needs there. It also counts the request toward the organization's rate limits.
//
// A hidden object returns the same NotFound as a missing one. Visibility is checked first, so that errors about quotas,
// suspension and permissions reveal nothing to outsiders.
func (c *call) scope(r state.Reader) (at scope, err error) {
	// A route outside of any organization has an empty scope.
	name, ok := c.params["org"]
	if !ok {
		return at, nil
	}

	at.org, err = lookup.OrganizationByName(r, name)

	// The organization's login policy and rate limits don't apply to an operator, or it could use them to resist its
	// deletion.
	mayOperate := c.endpoint.whileSuspended && c.caller.isAdmin()
	if err == nil && mayOperate && at.org.Suspended != nil {
		return scope{org: at.org, owner: lookup.OwnerOf(at.org), isOperator: true}, nil
	}

	if err == nil {
		at.grants = c.grantsIn(r, at.org.ID)

		// Empty ids ask for the permissions at the organization itself.
		at.permissions = at.grants.At("", "")
		at.owner = lookup.OwnerOf(at.org)
	}

	missing := "there is no organization %q"
	if mayOperate && !c.isRead() {
		missing += " with you as a member: to delete someone else's organization, run muster org suspend first"
	}

	if err := checkVisible(err, at.permissions, missing, name); err != nil {
		return scope{}, err
	}

	if err := c.caller.checkLogin(r, at.org.ID); err != nil {
		return at, err
	}

	if err := c.charge(r, at.org.ID); err != nil {
		return at, err
	}

	if err := checkNotSuspended(c, at); err != nil {
		return at, err
	}

	err = addEnvironmentScope(c, r, &at)
	mayBeDeleted := c.endpoint.outlivesHost && model.CodeOf(err) == model.NotFound
	if err != nil && (!mayBeDeleted || !addDeletedHostScope(c, r, &at)) {
		return at, err
	}

	if need := c.endpoint.need; need != "" && !at.permissions.Has(need) {
		return at, at.errNeeds(need)
	}

	if err := checkOtherPermissions(c, at); err != nil {
		return at, err
	}

	// Settings can also belong to other objects in the path, such as a platform.
	return at, addOwnerScope(c, r, &at)
}

// checkVisible returns the same NotFound error for an object that does not exist and for one that the caller may not
// see.
func checkVisible(err error, permissions model.Permissions, text string, names ...any) error {
	if (err == nil && permissions.Has(model.PermVisit)) || (err != nil && model.CodeOf(err) != model.NotFound) {
		return err
	}

	return model.Errorf(model.NotFound, text, names...)
}

// addEnvironmentScope adds the path's environment and host to at, with the caller's permissions at the innermost one.
// It returns NotFound if either is missing or hidden.
func addEnvironmentScope(c *call, r state.Reader, at *scope) (err error) {
	name, ok := c.params["env"]
	if !ok {
		return nil
	}

	// A client that follows a host identifies it by id, because its name can change.
	if c.isRead() && c.params["host"] != "" && c.query.Has("host_id") {
		return addHostScopeByID(c, r, at)
	}

	at.env, err = lookup.ByName[model.EnvironmentRow](r, at.org.ID, name)
	if err == nil {
		at.permissions = at.grants.At(at.env.ID, "")
		at.owner = lookup.OwnerOf(at.env)
	}

	err = checkVisible(err, at.permissions, "there is no environment %q in organization %q", name, at.org.Name)
	if err != nil {
		return err
	}

	if name, ok = c.params["host"]; !ok {
		return nil
	}

	at.host, err = lookup.HostByName(r, at.org.ID, at.env.ID, name)
	if err == nil {
		at.permissions = at.grants.At(at.env.ID, at.host.ID)
		at.owner = lookup.OwnerOf(at.host)
	}

	err = checkVisible(err, at.permissions, "there is no host %q in environment %q", name, at.env.Name)
	if missing, ok := errors.AsType[*model.Error](err); ok && missing.Code == model.NotFound {
		return missing.WithKind(model.KindNoHost, name)
	}

	return err
}

// addHostScopeByID adds the host in the query parameter host_id and its environment to at. This lets a client follow a
// host that was renamed or moved, so the names in the path are replaced.
func addHostScopeByID(c *call, r state.Reader, at *scope) error {
	id := c.query.Get("host_id")
	err := findHostByID(r, at, id)
	if err := checkVisible(err, at.permissions, "there is no host with the id %.40q", id); err != nil {
		return err
	}

	c.params["env"] = at.env.Name
	c.params["host"] = at.host.Name
	return nil
}

// findHostByID adds a host and its environment to at, without checking that the caller may see them.
func findHostByID(r state.Reader, at *scope, id string) (err error) {
	at.host, err = lookup.ByID[model.HostRow](r, at.org.ID, id)
	if err != nil {
		return err
	}

	at.env, err = lookup.EnvironmentByID(r, at.org.ID, at.host.EnvID())
	if err != nil {
		return err
	}

	at.permissions = at.grants.At(at.env.ID, at.host.ID)
	at.owner = lookup.OwnerOf(at.host)
	return nil
}

// reauthorize returns the request's scope in a newer state than the one that authenticated it. It returns an error if
// the caller's credentials or permissions have ended since.
func (c *call) reauthorize(r state.Reader) (scope, error) {
	if err := c.caller.checkStillValid(r); err != nil {
		return scope{}, err
	}

	return c.scope(r)
}

// checkOtherPermissions checks the permissions that an endpoint needs outside of its own object: at the parent, where a
// clone is created, and at every host of the environment.
func checkOtherPermissions(c *call, at scope) error {
	if need := c.endpoint.parentNeed; need != "" {
		parentID := ""
		if at.host != nil {
			parentID = at.env.ID
		}

		if !at.grants.At(parentID, "").Has(need) {
			return model.Errorf(model.Forbidden,
				"your groups do not allow creating the copy there: ask an administrator of the organization")
		}
	}

	if need := c.endpoint.hostNeed; need != "" && !at.grants.Throughout(at.env.ID).Has(need) {
		return model.Errorf(model.Forbidden, "this requires the %s permission on all hosts of environment %q. "+
			"Ask an administrator of the organization for access", need, at.env.Name)
	}

	return nil
}

// addOwnerScope sets at.owner for routes whose settings belong to something other than the organization, environment or
// host: a platform, a distribution, a role, a host group, or a host's use of an application, platform or distribution.
// It returns NotFound if that object does not exist.
func addOwnerScope(c *call, r state.Reader, at *scope) (err error) {
	switch c.route.Level {
	case "context", "platformcontext", "distributioncontext":
		at.owner, err = contextOwner(c, r, *at, c.route.Level)
	case "platform", "distribution":
		templated, tErr := namedTemplated(c, r, *at)
		if tErr != nil {
			return tErr
		}

		at.owner = lookup.OwnerOf(templated)
	case "role":
		role, err := lookup.ByName[model.RoleRow](r, at.org.ID, c.params["role"])
		if err != nil {
			return err
		}

		at.owner = lookup.OwnerOf(role)
	}

	// Routes for a host group have no level of their own, and are recognized by their path parameter.
	if name, ok := c.params["hg"]; ok && err == nil {
		var group *model.HostgroupRow
		if group, err = lookup.ByName[model.HostgroupRow](r, at.org.ID, name); err == nil {
			at.owner = lookup.OwnerOf(group)
		}
	}

	return err
}

// contextOwner returns a context as an owner of settings and files. level says whether the context is for an
// application, a platform or a distribution. It returns NotFound if the host has no such context.
func contextOwner(c *call, r state.Reader, at scope, level string) (model.Owner, error) {
	hostID := ""
	if at.host != nil {
		hostID = at.host.ID
	}

	switch level {
	case "platformcontext":
		row, _, err := lookup.PlatformOf(r, at.org.ID, hostID)
		if err != nil {
			return model.Owner{}, err
		}

		return lookup.OwnerOf(row), nil
	case "distributioncontext":
		row, _, err := lookup.DistributionOf(r, at.org.ID, hostID)
		if err != nil {
			return model.Owner{}, err
		}

		return lookup.OwnerOf(row), nil
	}

	row, _, err := lookup.InstallationByName(r, at.org.ID, hostID, c.params["app"])

	// The settings of an installation can be written before the host's turn, so that it starts with them.
	if err != nil && at.host != nil && strings.HasPrefix(c.route.Name, "settings.") {
		if awaited, ok := delivery.AwaitedInstallation(r, at.host, c.params["app"]); ok {
			return lookup.OwnerOf(awaited), nil
		}
	}

	if err != nil {
		return model.Owner{}, err
	}

	return lookup.OwnerOf(row), nil
}

func errForbidden() error {
	return model.Errorf(model.Forbidden, "your groups do not allow this: ask an administrator of the organization")
}

// errNeeds returns the Forbidden error for a caller who lacks a permission at the object of the request.
func (at scope) errNeeds(permission model.Permission) error {
	place := fmt.Sprintf("in organization %q", at.org.Name)
	if at.host != nil {
		place = fmt.Sprintf("on host %q", at.host.Name)
	} else if at.env != nil {
		place = fmt.Sprintf("in environment %q", at.env.Name)
	}

	return model.Errorf(model.Forbidden, "your groups do not allow this, because it requires the %s permission %s: "+
		"ask an administrator of the organization", permission, place)
}

// mayRead reports whether the caller may read a host of the organization.
func (at scope) mayRead(h *model.HostRow) bool {
	return at.grants.At(h.EnvID(), h.ID).Has(model.PermView)
}
