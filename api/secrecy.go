package api

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/fleet"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/machines"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// checkSecrecy refuses a write that would later show its caller a secret: a link to settings that are hidden from the
// caller, or a parameter that stops being secret while settings have its key. A caller who may see secrets gets a
// warning about the parameter.
func checkSecrecy(c *call, tx *state.Tx, at scope) error {
	if at.org == nil {
		return nil
	}

	top := at.grants.role("", "")
	if key := orchestrate.ExposedSetting(tx, at.org.ID); key != "" {
		if !top.May(auth.ReadSecret) {
			return model.Errorf(model.Forbidden,
				"%s would no longer be secret, and you may not see secrets: ask an administrator of the organization", key)
		}

		c.addWarnings([]string{key +
			" stops being secret, like other settings with this key: delete them, or give them a schema with \"secret\": true"})
	}

	_, ofAll := at.grants.groups[at.org.ID]
	if top == auth.Admin || c.endpoint.copies || (len(at.grants.groups) == 1 && ofAll) {
		return nil // the caller has the same rights everywhere, or copies what it can read
	}

	for _, l := range orchestrate.AddedLinks(tx) {
		if l.Old != nil && !c.endpoint.setsLinks {
			continue // its target was renamed or moved
		}

		there, err := linkRole(tx.Untracked(), at, l.New.Link)
		if err != nil {
			return err
		}

		if !there.May(auth.Read) || (at.role.May(auth.ReadSecret) && !there.May(auth.ReadSecret)) {
			return model.Errorf(model.Forbidden,
				"setting %q: you may not read the target %s: link to a setting that you may read", l.New.Name, l.New.Link)
		}
	}

	return nil
}

// checkPowerWrites refuses a write that would send a secret which its caller may not see to a BMC of the caller's
// choice. Passwords above the level of the address are left to machines.PowerSettings.
func checkPowerWrites(c *call, tx *state.Tx, at scope) error {
	if at.org == nil || c.endpoint.copies || at.grants.mayEverywhere(auth.ReadSecret) {
		return nil
	}

	r := tx.Untracked()
	for _, e := range state.Changed[model.SettingRow](tx) {
		row := cmp.Or(e.New, e.Old)
		same := e.Old != nil && e.New != nil && e.Old.Link == e.New.Link && e.Old.Property == e.New.Property &&
			string(e.Old.Value) == string(e.New.Value)
		if !strings.HasPrefix(row.Name, model.PowerPrefix) || same || (machines.IsMovedLink(e) && !c.endpoint.setsLinks) {
			continue
		}

		if e.New != nil && e.New.Kind() == model.SettingLink { // its target could be linked to any secret later
			return model.Errorf(model.Forbidden,
				"%s: only users who may see all secrets of the organization may link this: give a value", row.Name)
		}

		if row.Name != model.PowerAddress {
			continue
		}

		for _, o := range machines.PowerOwners(r, row.Owner) {
			if _, set := state.Get[model.SettingRow](r, model.SettingKey(o.ID, model.PowerPassword)); !set {
				continue
			}

			if password, ok := plan.ResolveKey(r, o, model.PowerPassword); ok && !at.sees(r, false)(password.Owner, true) {
				return model.Errorf(model.Forbidden,
					"%s: that address gets %s, which you may not see: ask a member of the organization's group users",
					model.PowerAddress, model.PowerPassword)
			}
		}
	}

	return nil
}

// checkHostLists refuses a write that breaks a list of hosts, or adds one that may show its caller hidden hosts.
func (at scope) checkHostLists(tx *state.Tx) error {
	if at.org == nil {
		return nil
	}

	r := tx.Untracked()
	for _, row := range orchestrate.AddedHostLists(tx) {
		if at.grants.mayEverywhere(auth.Read) {
			break
		}

		environments := fleet.ListedEnvironments(r, at.org.ID, row.Hosts)
		if len(environments) == 0 || slices.ContainsFunc(environments, func(env *model.EnvironmentRow) bool {
			return !at.grants.role(env.ID, "").May(auth.Read) ||
				slices.ContainsFunc(state.List[model.HostRow](r, model.ObjectsOf(env.ID)),
					func(h *model.HostRow) bool { return !at.mayRead(h) })
		}) {
			return errHostListRights()
		}
	}

	return at.hideHostList(orchestrate.CheckHostLists(tx, at.org.ID))
}

// hideHostList replaces an error about a list of hosts for callers from whom the names in it may be hidden.
func (at scope) hideHostList(err error) error {
	switch {
	case !errors.Is(err, orchestrate.ErrHostList) || at.grants.mayEverywhere(auth.Read):
		return err
	case model.CodeOf(err) == model.Conflict:
		return model.Errorf(model.Conflict, "a list of hosts would no longer work: ask an administrator of the organization")
	}

	return errHostListRights()
}

func errHostListRights() error {
	return model.Errorf(model.Forbidden, "hosts: select with env:NAME an environment whose hosts you may all read, "+
		"and beside it only by label.KEY:, role: and app:")
}

// linkRole returns the caller's role at the target of a link. If the target does not exist, its parent counts, since it
// may be created later.
func linkRole(r state.Reader, at scope, link string) (auth.Role, error) {
	t, err := model.ParseLink(link)
	if err != nil {
		return auth.NoRole, err
	}

	envID := ""
	hostID := ""
	if t.Environment != "" {
		var env *model.EnvironmentRow
		if env, err = lookup.ByName[model.EnvironmentRow](r, at.org.ID, t.Environment); err == nil {
			envID = env.ID
		}
	}

	if envID != "" && t.Host != "" {
		var host *model.HostRow
		if host, err = lookup.HostByName(r, at.org.ID, envID, t.Host); err == nil {
			hostID = host.ID
		}
	}

	if err != nil && model.CodeOf(err) != model.NotFound {
		return auth.NoRole, err
	}

	return at.grants.role(envID, hostID), nil
}

// sees returns what the caller may see of settings. Everything that shows values, or strings in which some may be, asks
// it.
func (c *call) sees(r state.Reader, at scope) plan.See {
	// A response without secrets has nothing to obfuscate; it would only lose the errors and outputs of tasks.
	return at.sees(r, c.maskSecrets || (c.endpoint.secrets != noSecrets && c.flag("obfuscate", false)))
}

// sees returns which settings the rights allow to see. If masked, they include no secrets.
func (at scope) sees(r state.Reader, masked bool) plan.See {
	return func(o model.Owner, secret bool) bool {
		role := at.roleAt(r, o)
		return role.May(auth.Read) && (!secret || (!masked && role.May(auth.ReadSecret)))
	}
}

// roleAt returns the caller's role at an owner of settings in the organization. What no longer exists counts as the
// organization's.
func (s scope) roleAt(r state.Reader, o model.Owner) auth.Role {
	if s.org == nil || o.OrgID != s.org.ID {
		return auth.NoRole
	}

	hostID := ""
	switch o.Level {
	case model.LevelEnvironment:
		return s.grants.role(o.ID, "")
	case model.LevelHost:
		hostID = o.ID
	case model.LevelContext:
		if ctx, ok := state.Get[model.ContextRow](r, o.ID); ok {
			hostID = ctx.HostID
		}
	case model.LevelPlatformContext, model.LevelDistributionContext:
		hostID, _ = lookup.AttachedHost(r, o)
	}

	if host, ok := state.Get[model.HostRow](r, hostID); ok {
		return s.grants.role(host.EnvID(), host.ID)
	}

	return s.grants.role("", "")
}

// checkSeesMachine refuses callers who may not see all secrets that files of the host may contain.
func checkSeesMachine(c *call, r state.Reader, at scope) error {
	if c.sees(r, at).Secrets(plan.HostSecrets(r, at.host.ID)) {
		return nil
	}

	return model.Errorf(model.Forbidden,
		"files of this machine may contain secrets that you may not see: ask a member of the organization's group users")
}
