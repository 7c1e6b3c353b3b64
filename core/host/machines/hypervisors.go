package machines

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Manages reports whether the caller is an administrator of a host. With an empty hostID it asks about the environment,
// and with both ids empty about the organization.
type Manages func(envID, hostID string) bool

// GrantHypervisors authorizes a transaction's writes to platforms that reach their hypervisor through a host's agent.
// Such a platform's templates amount to root access on that host, so only the host's administrators may change the
// platform or its settings. Their writes set PlatformRow.Hypervisor. Drivers rely on that field alone, so a write that
// bypasses this function grants nothing. It can fail with a Forbidden, Invalid or Conflict error.
func GrantHypervisors(tx *state.Tx, manages Manages) error {
	// repointed has an entry for each platform that was written. It is true if the setting that names the host changed.
	repointed := map[string]bool{}
	for _, change := range state.Changed[model.PlatformRow](tx) {
		repointed[cmp.Or(change.New, change.Old).ID] = false
	}

	for _, change := range state.Changed[model.SettingRow](tx) {
		row := cmp.Or(change.New, change.Old)

		// Only a platform's own settings matter. A link whose path was rewritten because its target was renamed does not
		// count as an edit of the platform.
		if row.Owner.Level != model.LevelPlatform || IsMovedLink(change) {
			continue
		}

		changed := change.Old == nil || change.New == nil || string(change.Old.Value) != string(change.New.Value) ||
			change.Old.Kind() != change.New.Kind()
		repointed[row.Owner.ID] = repointed[row.Owner.ID] || (changed && row.Name == model.AgentHostKey)
	}

	for _, id := range slices.Sorted(maps.Keys(repointed)) {
		platform, ok := state.Get[model.PlatformRow](tx, id)

		// Skip platforms that were deleted, and those that neither had nor need access to a host.
		if !ok || (platform.Hypervisor == nil && !model.IsAgentDriver(platform.Document.Driver.ClassName)) {
			continue
		}

		// This checks that the caller administers the platform's previous and new host, and stores the grant.
		if err := grantHypervisor(tx, id, repointed[id], manages); err != nil {
			return err
		}
	}

	return nil
}

// IsMovedLink reports whether a link setting changed only because an object in its target's path was renamed.
func IsMovedLink(e state.RowChange[model.SettingRow]) bool {
	return e.Old != nil && e.New != nil && e.Old.Link != e.New.Link && path.Base(e.Old.Link) == path.Base(e.New.Link) &&
		string(e.Old.Value) == string(e.New.Value)
}

// grantHypervisor authorizes a write to a platform that reaches its hypervisor through a host's agent. It updates the
// platform's grant, which lets drivers use that host, to the host that the platform now names. The caller must manage
// both the previous host and the new one. repointed says whether the write changed the setting that names the host.
func grantHypervisor(tx *state.Tx, platformID string, repointed bool, manages Manages) (err error) {
	platform, _ := state.Edit[model.PlatformRow](tx, platformID)
	var oldHost, host *model.HostRow
	if platform.Hypervisor != nil {
		oldHost, _ = state.Get[model.HostRow](tx, platform.Hypervisor.HostID)
	}

	if oldHost != nil && !manages(oldHost.EnvID(), oldHost.ID) {
		return errHypervisorForbidden(platform.Name)
	}

	setting, named := state.Get[model.SettingRow](tx, model.SettingKey(platform.ID, model.AgentHostKey))
	switch {
	case !named || !model.IsAgentDriver(platform.Document.Driver.ClassName): // the platform loses its grant
	case oldHost != nil && !repointed: // do not resolve the name again, because another host may have it by now
		host = oldHost
	default:
		if host, err = HypervisorHost(tx, platform.OrgID, platform.Name, lookup.SettingDoc(setting), manages); err != nil {
			return err
		}
	}

	leavesHost := oldHost != nil && (host == nil || host.ID != oldHost.ID)
	if leavesHost &&
		(orchestrate.HasMachines(tx, platform) ||
			state.Any[model.MachineWork](tx, model.MachineWorkOfPlatform(platform.ID))) {
		return model.Errorf(model.Conflict,
			"platform %q has machines on the host %q, which it could not destroy elsewhere: create another platform, "+
				"or delete or forget their instances first", platform.Name, oldHost.Name)
	}

	grant := GrantOf(tx, host)
	if grant == platform.Hypervisor || (grant != nil && platform.Hypervisor != nil && *grant == *platform.Hypervisor) {
		return nil
	}

	platform.Hypervisor = grant
	return state.Put(tx, platform)
}

// GrantOf returns a grant for a host and its current agent, if it has one. It returns nil if host is nil.
func GrantOf(r state.Reader, host *model.HostRow) *model.HypervisorGrant {
	if host == nil {
		return nil
	}

	grant := &model.HypervisorGrant{HostID: host.ID}
	if a, ok := state.Find[model.Agent](r, model.AgentOfHost(host.ID)); ok {
		grant.AgentID = a.ID
	}

	return grant
}

// HypervisorHost resolves a platform's agent.host setting, which has the form ENVIRONMENT/HOST. It can fail with an
// Invalid error, or a Forbidden error if the caller does not manage the host, or may not learn whether it exists.
func HypervisorHost(
	r state.Reader, orgID, platform string, setting model.Setting, manages Manages,
) (*model.HostRow, error) {
	var text string
	_ = json.Unmarshal(setting.Value, &text) // another type names no host
	envName, name, ok := strings.Cut(text, "/")
	if !ok || setting.Link != "" || setting.Property != "" {
		return nil, model.Errorf(model.Invalid,
			"%s: specify the host as ENVIRONMENT/HOST, such as Prod/hv1, and not by a link",
			model.AgentHostKey)
	}

	var host *model.HostRow
	envID := ""
	if env, err := lookup.ByName[model.EnvironmentRow](r, orgID, envName); err == nil {
		envID = env.ID
		host, _ = state.Find[model.HostRow](r, model.ObjectNamed(envID, name))
	}

	switch {
	case host != nil && manages(envID, host.ID):
		return host, nil
	case host == nil && manages(envID, ""):
		// Only an administrator of the environment may learn that the host does not exist.
		return nil, model.Errorf(model.Invalid, "%s: there is no host %.200q in this organization: see muster host list",
			model.AgentHostKey, text)
	}

	return nil, errHypervisorForbidden(platform)
}

func errHypervisorForbidden(platform string) error {
	return model.Errorf(model.Forbidden,
		"platform %q uses the hypervisor of a host, which equals root on that machine: only an administrator of "+
			"the host in %s may create or change it", platform, model.AgentHostKey)
}

// hypervisorWork returns what FollowHypervisor has to do for a host that reports a hypervisor. offer is true if the
// host has yet to be given a platform, and stale lists the platforms that still use an earlier name of the host. host
// is nil if it reports no hypervisor or is being deleted.
func hypervisorWork(r state.Reader, hostID string) (host *model.HostRow, offer bool, stale []*model.PlatformRow) {
	row, reported := state.Get[model.HypervisorRow](r, hostID)
	host, exists := state.Get[model.HostRow](r, hostID)
	if !reported || !exists {
		return nil, false, nil
	}

	if _, err := lookup.EnvironmentByID(r, host.OrgID, host.EnvID()); err != nil { // it is being deleted
		return nil, false, nil
	}

	name := string(model.ToJSON(lookup.HostPath(r, host)))
	for _, p := range platformsOn(r, host) {
		if s, ok := state.Get[model.SettingRow](r, model.SettingKey(p.ID, model.AgentHostKey)); ok &&
			string(model.ToJSON(s.Value)) != name {
			stale = append(stale, p)
		}
	}

	return host, row.URI != "" && !row.Offered, stale
}

func platformsOn(r state.Reader, host *model.HostRow) []*model.PlatformRow {
	return slices.DeleteFunc(slices.Clone(lookup.All[model.PlatformRow](r, host.OrgID)), func(p *model.PlatformRow) bool {
		return p.Hypervisor == nil || p.Hypervisor.HostID != host.ID
	})
}

// HypervisorsToFollow returns the ids of the hosts for which FollowHypervisor has work.
func HypervisorsToFollow(r state.Reader) (due []string) {
	for _, id := range state.Keys[model.HypervisorRow](r, model.AllHypervisors) {
		if _, offer, stale := hypervisorWork(r, id); offer || len(stale) > 0 {
			due = append(due, id)
		}
	}

	return due
}

// FollowHypervisor keeps the platforms of a hypervisor host up to date. It writes the host's current name to its
// platforms. The first time that the host reports a hypervisor, it also creates a platform with the given driver
// parameters and files, unless users have already created one. It returns the errors of orchestrate.CreatePlatform and
// orchestrate.CheckQuota.
func FollowHypervisor(tx *state.Tx, hostID string, parameters []model.Parameter, files map[string][]byte) error {
	// host is nil if it reports no hypervisor or is being deleted. offer is true if it has yet to be given a platform, and
	// stale lists the platforms that still use an earlier name of the host.
	host, offer, stale := hypervisorWork(tx, hostID)
	if host == nil {
		return nil
	}

	settings := []model.Setting{{Key: model.AgentHostKey, Value: model.ToJSON(lookup.HostPath(tx, host))}}
	for _, platform := range stale {
		// Passing true keeps the platform's other settings. The empty Trigger runs no handlers.
		if err := orchestrate.BulkSettings(tx, lookup.OwnerOf(platform), settings, true, delivery.Trigger{}); err != nil {
			return err
		}
	}

	if !offer {
		return nil
	}

	// Offer a platform only once, so that it does not come back after a user deletes it.
	row, _ := state.Edit[model.HypervisorRow](tx, hostID)
	row.Offered = true
	if err := state.Put(tx, row); err != nil {
		return err
	}

	// A platform's grant names the host and the agent that its driver may use. A platform that users created before the
	// host had an agent lacks the second, so complete its grant now.
	existing := platformsOn(tx, host)
	for _, platform := range existing {
		if platform.Hypervisor.AgentID != "" {
			continue
		}

		platform, _ = state.Edit[model.PlatformRow](tx, platform.ID)
		platform.Hypervisor = GrantOf(tx, host)
		if err := state.Put(tx, platform); err != nil {
			return err
		}
	}

	if len(existing) > 0 {
		return nil
	}

	return createHypervisorPlatform(tx, host, settings, parameters, files)
}

// createHypervisorPlatform creates a platform that reaches a host's hypervisor through its agent, and grants it access
// to that host. The platform is named after the host, with a part of the host's id appended if that name is taken.
func createHypervisorPlatform(
	tx *state.Tx,
	host *model.HostRow,
	settings []model.Setting,
	parameters []model.Parameter,
	files map[string][]byte,
) error {
	doc := model.Platform{
		Name:        host.Name,
		Description: "the hypervisor of a host, reached through its agent",
		Driver:      model.Driver{ClassName: model.AgentDriver},
		Settings:    settings,
		Parameters:  parameters,
	}

	if _, err := lookup.ByName[model.PlatformRow](tx, host.OrgID, doc.Name); err == nil {
		doc.Name = fmt.Sprintf("%.40s-%.8s", host.Name, strings.ToLower(host.ID))
	}

	for _, name := range slices.Sorted(maps.Keys(files)) {
		doc.Files = append(doc.Files, model.File{Name: name})
	}

	created, err := orchestrate.CreatePlatform(tx, host.OrgID, doc)
	if err != nil {
		return err
	}

	if err := orchestrate.PutFileContents(tx, host.OrgID, created.ID, maps.All(files)); err != nil {
		return err
	}

	platform, _ := state.Edit[model.PlatformRow](tx, created.ID)
	platform.Hypervisor = GrantOf(tx, host)
	if err := state.Put(tx, platform); err != nil {
		return err
	}

	// This runs in the background, outside the API, which checks the quota for requests.
	return orchestrate.CheckQuota(tx)
}
