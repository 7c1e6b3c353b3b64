package machines

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// Manages reports whether the caller is an administrator of a host, or with empty ids of the organization.
type Manages func(envID, hostID string) bool

// GrantHypervisors judges a transaction's writes to platforms that are reached through an agent. Their templates are
// root on the host, so only its administrators may change anything of them, and their writes set
// PlatformRow.Hypervisor. Drivers go by that alone: a way to write that lacks this check, such as an import, gains
// nothing. Errors: Forbidden, Invalid, Conflict.
func GrantHypervisors(tx *state.Tx, manages Manages) error {
	repointed := map[string]bool{} // by the id of each platform that was written
	for _, e := range state.Changed[model.PlatformRow](tx) {
		repointed[cmp.Or(e.New, e.Old).ID] = false
	}

	for _, e := range state.Changed[model.SettingRow](tx) {
		if row := cmp.Or(e.New, e.Old); row.Owner.Level == model.LevelPlatform && !IsMovedLink(e) {
			changed := e.Old == nil || e.New == nil || string(e.Old.Value) != string(e.New.Value) || e.Old.Kind() != e.New.Kind()
			repointed[row.Owner.ID] = repointed[row.Owner.ID] || (changed && row.Name == model.AgentHostKey)
		}
	}

	for _, id := range slices.Sorted(maps.Keys(repointed)) {
		p, ok := state.Get[model.PlatformRow](tx, id)
		if !ok || (p.Hypervisor == nil && !model.IsAgentDriver(p.Document.Driver.ClassName)) {
			continue
		}

		if err := grantHypervisor(tx, id, repointed[id], manages); err != nil {
			return err
		}
	}

	return nil
}

// IsMovedLink reports whether a link has only followed the renaming of its target.
func IsMovedLink(e state.RowChange[model.SettingRow]) bool {
	return e.Old != nil && e.New != nil && e.Old.Link != e.New.Link && path.Base(e.Old.Link) == path.Base(e.New.Link) &&
		string(e.Old.Value) == string(e.New.Value)
}

func grantHypervisor(tx *state.Tx, platformID string, repointed bool, manages Manages) (err error) {
	p, _ := state.Edit[model.PlatformRow](tx, platformID)
	var old, host *model.HostRow
	if p.Hypervisor != nil {
		old, _ = state.Get[model.HostRow](tx, p.Hypervisor.HostID)
	}

	if old != nil && !manages(old.EnvID(), old.ID) {
		return errHypervisorRights(p.Name)
	}

	setting, named := state.Get[model.SettingRow](tx, model.SettingKey(p.ID, model.AgentHostKey))
	switch {
	case !named || !model.IsAgentDriver(p.Document.Driver.ClassName):
	case old != nil && !repointed: // the name may have passed to another host
		host = old
	default:
		if host, err = HypervisorHost(tx, p.OrgID, p.Name, lookup.SettingDoc(setting), manages); err != nil {
			return err
		}
	}

	if old != nil && (host == nil || host.ID != old.ID) &&
		(orchestrate.HasMachines(tx, p) || len(state.Keys[model.MachineWork](tx, model.MachineWorkOfPlatform(p.ID))) > 0) {
		return model.Errorf(model.Conflict,
			"platform %q has machines on the host %q, which it could not destroy elsewhere: create another platform, "+
				"or delete or forget their instances first", p.Name, old.Name)
	}

	grant := GrantOf(tx, host)
	if grant == p.Hypervisor || (grant != nil && p.Hypervisor != nil && *grant == *p.Hypervisor) {
		return nil
	}

	p.Hypervisor = grant
	return state.Put(tx, p)
}

// GrantOf returns the grant for the present agent of a host, and nil for nil.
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

// HypervisorHost returns the host that the setting agent.host of a platform names. Errors: Forbidden (the caller does
// not manage it, or may not know whether it exists), Invalid.
func HypervisorHost(
	r state.Reader, orgID, platform string, setting model.Setting, manages Manages,
) (*model.HostRow, error) {
	var text string
	_ = json.Unmarshal(setting.Value, &text) // another type names no host
	envName, name, ok := strings.Cut(text, "/")
	if !ok || setting.Link != "" || setting.Property != "" {
		return nil, model.Errorf(model.Invalid, "%s: give the host as ENVIRONMENT/HOST, such as Prod/hv1, and not by a link",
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
		return nil, model.Errorf(model.Invalid, "%s: there is no host %.200q in this organization: see muster host list",
			model.AgentHostKey, text)
	}

	return nil, errHypervisorRights(platform)
}

func errHypervisorRights(platform string) error {
	return model.Errorf(model.Forbidden,
		"platform %q uses the hypervisor of a host, which equals root on that machine: only an administrator of "+
			"the host in %s may create or change it", platform, model.AgentHostKey)
}

// hypervisorWork returns the host of a hypervisor, whether it is to get its platform, and its platforms that have an
// earlier name of it.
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

// FollowHypervisor creates the platform of a host that reports a hypervisor for the first time, with the driver's
// parameters and files. It also writes the host's present name to its platforms. Errors: those of CreatePlatform and
// CheckQuota.
func FollowHypervisor(tx *state.Tx, hostID string, parameters []model.Parameter, files map[string][]byte) error {
	host, offer, stale := hypervisorWork(tx, hostID)
	if host == nil {
		return nil
	}

	settings := []model.Setting{{Key: model.AgentHostKey, Value: model.ToJSON(lookup.HostPath(tx, host))}}
	for _, p := range stale {
		if err := orchestrate.BulkSettings(tx, lookup.OwnerOf(p), settings, true, orchestrate.Trigger{}); err != nil {
			return err
		}
	}

	if !offer {
		return nil
	}

	row, _ := state.Edit[model.HypervisorRow](tx, hostID)
	row.Offered = true
	if err := state.Put(tx, row); err != nil {
		return err
	}

	prepared := platformsOn(tx, host)
	for _, p := range prepared {
		if p.Hypervisor.AgentID != "" {
			continue
		}

		p, _ = state.Edit[model.PlatformRow](tx, p.ID) // it was created before the host had an agent
		p.Hypervisor = GrantOf(tx, host)
		if err := state.Put(tx, p); err != nil {
			return err
		}
	}

	if len(prepared) > 0 {
		return nil
	}

	return createHypervisorPlatform(tx, host, settings, parameters, files)
}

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

	p, _ := state.Edit[model.PlatformRow](tx, created.ID)
	p.Hypervisor = GrantOf(tx, host)
	return cmp.Or(state.Put(tx, p), orchestrate.CheckQuota(tx))
}
