package api

import (
	"errors"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// prepareSecrets makes the writes that keep secrets in their scope, and reports them as warnings. They must come before
// the hosts are planned.
func prepareSecrets(c *call, tx *state.Tx, at scope) error {
	orgID := ""
	if at.org != nil {
		orgID = at.org.ID
		kept, err := access.KeepSecrets(tx, orgID, at.grants)
		if err != nil {
			return err
		}

		c.addWarnings(kept)
	}

	// A later write of the site may create the target of a link.
	if c.partOfSite {
		return nil
	}

	var err error
	c.secretWarnings, err = access.Prepare(tx, orgID, at.grants)
	if tx.IsDryRun() {
		c.addWarnings(c.secretWarnings)
	}

	return err
}

// checkHostLists checks the settings whose value is a list of hosts, which a selector computes. It refuses a
// transaction that breaks such a list, or that adds one which could reveal hosts that the caller may not read.
func (at scope) checkHostLists(tx *state.Tx) error {
	if at.org == nil {
		return nil
	}

	r := tx.Untracked()
	for _, row := range orchestrate.AddedHostLists(tx) {
		if at.grants.Everywhere().Has(model.PermView) {
			break
		}

		environments := fleet.ListedEnvironments(r, at.org.ID, row.Hosts)
		hasHiddenHosts := func(env *model.EnvironmentRow) bool { return !at.mayReadAllHosts(r, env) }
		if len(environments) == 0 || slices.ContainsFunc(environments, hasHiddenHosts) {
			return errHostListPermission()
		}
	}

	return at.hideHostList(delivery.CheckHostLists(tx, at.org.ID))
}

// mayReadAllHosts reports whether the caller may read an environment and every host in it.
func (at scope) mayReadAllHosts(r state.Reader, env *model.EnvironmentRow) bool {
	if !at.grants.At(env.ID, "").Has(model.PermView) {
		return false
	}

	hosts := state.List[model.HostRow](r, model.ObjectsOf(env.ID))
	return !slices.ContainsFunc(hosts, func(h *model.HostRow) bool { return !at.mayRead(h) })
}

// hideHostList replaces an error about a list of hosts with a generic one if the caller may not read every host,
// because the error could name hidden hosts.
func (at scope) hideHostList(err error) error {
	switch {
	case !errors.Is(err, delivery.ErrHostList) || at.grants.Everywhere().Has(model.PermView):
		return err
	case model.CodeOf(err) == model.Conflict:
		return model.Errorf(model.Conflict, "a list of hosts would no longer work: ask an administrator of the organization")
	}

	return errHostListPermission()
}

func errHostListPermission() error {
	return model.Errorf(model.Forbidden, "hosts: select with env:NAME an environment whose hosts you may all read, "+
		"and beside it only by label.KEY:, role: and app:")
}

// sees returns a function that reports which settings the caller may see. All code that shows values, or text that may
// contain them, uses it.
func (c *call) sees(r state.Reader, at scope) resolve.See {
	// A response without secrets has nothing to obfuscate; it would only lose the errors and outputs of tasks.
	return at.sees(r, c.maskSecrets || (c.endpoint.secrets != noSecrets && c.flag("obfuscate", false)))
}

// shows is like sees, for a response that contains the values that it asks about. Allowing a secret makes the request a
// read of secrets, whichever link, reference or level the value comes from.
func (c *call) shows(r state.Reader, at scope) resolve.See {
	see := c.sees(r, at)
	return func(o model.Owner, secret bool) bool {
		c.showsSecret = c.showsSecret || (secret && see(o, true))
		return see(o, secret)
	}
}

// sees returns a function that reports which settings the caller's permissions allow it to see. If masked is true, no
// secret is visible.
func (at scope) sees(r state.Reader, masked bool) resolve.See {
	return func(o model.Owner, secret bool) bool {
		permissions := at.permissionsAt(r, o)
		return permissions.Has(model.PermView) && (!secret || (!masked && permissions.Has(model.PermSecrets)))
	}
}

// permissionsAt returns the caller's permissions at an object that owns settings. They have none in another
// organization.
func (at scope) permissionsAt(r state.Reader, owner model.Owner) model.Permissions {
	if at.org == nil || owner.OrgID != at.org.ID {
		return 0
	}

	return at.grants.AtOwner(r, owner)
}

// revealsSecrets reports whether the response may show the secrets of the object in the path.
func (c *call) revealsSecrets(at scope) bool {
	return at.permissions.Has(model.PermSecrets) && !c.maskSecrets && !c.flag("obfuscate", false)
}
