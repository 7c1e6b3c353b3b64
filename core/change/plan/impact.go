package plan

import (
	"slices"
	"strconv"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// Visibility reports whether a caller may read an owner, and how its settings are shown.
type Visibility func(model.Owner) (lookup.Show, bool)

// Impact predicts what changing a setting would affect, directly or through links: the handlers that would run on hosts
// with a machine, the resources that read the setting but that no handler updates, and the files of platforms and
// distributions.
//
// Templates are analyzed rather than rendered, so the result may list a file that would not change. Objects that the
// permission check see hides are omitted, and NoAccessToAllResources is set. It returns a NotFound error if the setting
// does not exist.
func Impact(r state.Reader, owner model.Owner, key string, see Visibility) (model.SettingImpact, error) {
	if _, err := lookup.GetSetting(r, owner, key, lookup.Show{}); err != nil {
		return model.SettingImpact{}, err
	}

	// Analyzing every host is expensive, so wait until the organization may start such work.
	state.Admit(r, owner.OrgID)
	analysis := &impact{
		r:      r,
		org:    lookup.OwnerOfOrganizationID(owner.OrgID),
		target: model.SettingKey(owner.ID, key),
		see:    see,
		uses:   map[string]freemarker.Uses{},
		at:     map[string]int{},
		run:    map[string][]bool{},
		hidden: map[string]bool{},
		out: model.SettingImpact{
			SettingHandlerContexts: []model.SettingHandlerContext{},
			OtherResources:         []string{},
			PackageResources:       []string{},
			ModuleResources:        []string{},
		},
	}

	// The first place is the setting itself. The others are the settings that may link to it.
	places := revision.Places(owner.OrgID, []model.OwnerKeys{{Owner: owner, Keys: []string{key}}}, r)
	for _, p := range places {
		if !slices.Contains(analysis.keys, p.Key) {
			analysis.keys = append(analysis.keys, p.Key)
		}
	}

	analysis.links(places[1:])
	for _, h := range hostsFor(r, owner, len(places) > 1) {
		analysis.host(h)
	}

	for app, i := range analysis.at {
		analysis.out.SettingHandlerContexts[i].NoAccessToAllResources = analysis.hidden[app]
	}

	return analysis.out, nil
}

// impact collects what a change of one setting would affect.
type impact struct {
	r      state.Reader
	org    model.Owner
	target string   // key of the changed row
	keys   []string // keys that may have its value
	see    Visibility
	uses   map[string]freemarker.Uses // by templated object and file
	at     map[string]int             // index in out by application
	run    map[string][]bool          // handlers of an application that run somewhere
	hidden map[string]bool            // applications with handlers on hidden hosts
	out    model.SettingImpact
}

// hostsFor returns the hosts that a setting of an owner may affect, by environment and name. If other settings link to
// it, that is all hosts.
func hostsFor(r state.Reader, o model.Owner, linked bool) []*model.HostRow {
	var out []*model.HostRow
	for _, e := range lookup.All[model.EnvironmentRow](r, o.OrgID) {
		if linked || o.Level != model.LevelEnvironment || o.ID == e.ID {
			out = append(out, lookup.Hosts(r, o.OrgID, e.ID)...)
		}
	}

	if !linked && o.Level == model.LevelHost {
		out = slices.DeleteFunc(out, func(h *model.HostRow) bool { return h.ID != o.ID })
	}

	return out
}

// hasTargetValue reports whether row is the changed setting, or leads to it through links within the organization. row
// may be nil.
func (x *impact) hasTargetValue(row *model.SettingRow) bool {
	for seen := map[string]bool{}; row != nil && !seen[row.Key()] && len(seen) <= resolve.MaxLinks; {
		if row.Key() == x.target {
			return true
		}

		if row.Kind() != model.SettingLink {
			return false
		}

		seen[row.Key()] = true
		chain, key, ok := resolve.LinkTarget(x.r, row)
		if !ok {
			return false
		}

		row = resolve.ActiveSetting(x.r, chain, key)
	}

	return false
}

// affectedKeys returns the keys that have the changed value at an owner.
func (x *impact) affectedKeys(o model.Owner) []string {
	c := resolve.ChainOf(x.r, o)
	var out []string
	for _, key := range x.keys {
		row := resolve.ActiveSetting(x.r, c, key)
		isAffected := x.hasTargetValue(row)
		if row != nil && row.IsComposed() {
			e, _ := c.Get(x.r, key)
			isAffected = isAffected || slices.ContainsFunc(e.Pieces(), func(part resolve.Effective) bool {
				isTarget := model.SettingKey(part.Stored.Owner.ID, part.Stored.Key) == x.target
				return isTarget || x.hasTargetValue(resolve.ActiveSetting(x.r, c, part.Key))
			})
		}

		if isAffected {
			out = append(out, key)
		}
	}

	return out
}

// links adds the settings that link to the changed one. Secret settings are omitted for callers who may not see them.
func (x *impact) links(places []revision.Place) {
	for _, p := range places {
		row, ok := state.Get[model.SettingRow](x.r, model.SettingKey(p.Owner.ID, p.Key))
		if !ok || !x.hasTargetValue(row) {
			continue
		}

		show, ok := x.see(x.hostOf(p.Owner))
		if !ok {
			x.out.NoAccessToAllResources = true
			continue
		}

		if _, err := lookup.GetSetting(x.r, p.Owner, p.Key, show); err == nil {
			x.out.OtherResources = append(x.out.OtherResources, lookup.OwnerPath(x.r, p.Owner)+"/settings/"+p.Key)
		}
	}
}

// hostOf returns the host of an installation, or the owner itself.
func (x *impact) hostOf(o model.Owner) model.Owner {
	hostID := lookup.HostOfOwner(x.r, o)
	if hostID == "" {
		return o
	}

	return model.Owner{Level: model.LevelHost, OrgID: o.OrgID, ID: hostID}
}

func (x *impact) host(h *model.HostRow) {
	if _, ok := state.Get[model.MachineRow](x.r, h.ID); ok {
		for _, installation := range sortInstallations(state.List[model.InstallationRow](x.r, model.InstallationsOf(h.ID))) {
			x.addInstallation(h, installation)
		}
	}

	if c, p, err := lookup.PlatformOf(x.r, h.OrgID, h.ID); err == nil {
		o := lookup.OwnerOf(c)
		x.files(h, o, p, x.affectedKeys(o), nil)
	}

	if c, d, err := lookup.DistributionOf(x.r, h.OrgID, h.ID); err == nil {
		o := lookup.OwnerOf(c)
		x.files(h, o, d, x.affectedKeys(o), nil)
	}
}

// addInstallation adds the impact on one application of a host: the handlers that would run, and the resources that may
// read the setting but that none of those handlers updates.
func (x *impact) addInstallation(host *model.HostRow, installed *model.InstallationRow) {
	app, ok := state.Get[model.ApplicationRow](x.r, installed.AppID)
	owner := lookup.OwnerOf(installed)
	keys := x.affectedKeys(owner)
	if !ok || len(keys) == 0 {
		return
	}

	// Parameters whose defaults read an affected key are affected too.
	keys = withDependents(x.r, app, keys)
	run := make([]bool, len(app.Document.Handlers))
	written := map[string]bool{} // addresses of resources that are already accounted for
	for i, handler := range app.Document.Handlers {
		run[i] = slices.ContainsFunc(keys, handler.Triggers)
		for _, do := range handler.Do {
			if run[i] && do.Action == "update" {
				written[do.Resource] = true
			}
		}
	}

	if slices.Contains(run, true) {
		x.handlers(host, app, run)
	}

	// In such an application, any field of a resource can be a template.
	if app.Document.IsTemplate() {
		x.declarations(host, owner, app, keys, written)
	}

	x.files(host, owner, app, keys, written)
	x.entries(host, owner, app, keys, written)
}

// entries adds the entries of an application that may read one of the keys, unless they are in written.
func (x *impact) entries(
	h *model.HostRow, o model.Owner, app *model.ApplicationRow, keys []string, written map[string]bool,
) {
	for _, e := range app.Document.Entries {
		name := e.Type + "/" + e.Name
		uses, ok := x.uses[app.ID+"#"+name]
		if !ok {
			uses = entryUses(x.r, app.OrgID, e)
			x.uses[app.ID+"#"+name] = uses
		}

		if !written["resource://"+name] && slices.ContainsFunc(keys, uses.Reads) {
			x.other(h, o, name)
		}
	}
}

// declarations adds the resources whose fields, conditions or lists may read one of the keys, and marks them as
// written.
func (x *impact) declarations(
	h *model.HostRow, o model.Owner, app *model.ApplicationRow, keys []string, written map[string]bool,
) {
	c := compile(x.r, app)
	for i, res := range app.Document.Resources() {
		ref := res.Ref()
		at := app.ID + "@" + strconv.Itoa(i)
		uses, ok := x.uses[at]
		if !ok {
			uses = c.usesIn(x.r, model.ToJSON(model.FieldTemplatesOf(res)))
			x.uses[at] = uses
		}

		address := "resource://" + ref.Type + "/" + ref.Name
		if ref.Type == model.TypeFiles {
			address = "file://" + ref.Name
		}

		if !written[address] && slices.ContainsFunc(keys, uses.Reads) {
			written[address] = true
			x.other(h, o, ref.Type+"/"+ref.Name)
		}
	}
}

// handlers records that handlers of an application would run on a host. run has one element for each handler. The
// result has one item for each application, with its hosts and the handlers that run on any of them. A host that the
// caller may not see is not named.
func (x *impact) handlers(hostRow *model.HostRow, app *model.ApplicationRow, run []bool) {
	_, maySeeHost := x.see(lookup.OwnerOf(hostRow))
	if !maySeeHost {
		x.out.NoAccessToAllResources = true
		x.hidden[app.ID] = true
		if _, ok := x.see(x.org); !ok {
			return // the application is hidden, too
		}
	}

	i, known := x.at[app.ID]
	if !known {
		i = len(x.out.SettingHandlerContexts)
		x.at[app.ID] = i
		x.out.SettingHandlerContexts = append(x.out.SettingHandlerContexts,
			model.SettingHandlerContext{Application: app.Name, Hosts: []model.ImpactedHost{}})
		x.run[app.ID] = make([]bool, len(run))
	}

	// Rebuild the list, so that it has the handlers of all hosts so far in the application's order.
	item := &x.out.SettingHandlerContexts[i]
	item.Handlers = []model.ImpactedHandler{}
	for j, handler := range app.Document.Handlers {
		x.run[app.ID][j] = x.run[app.ID][j] || run[j]
		if x.run[app.ID][j] {
			item.Handlers = append(item.Handlers, model.ImpactedHandler{Do: handler.Do})
		}
	}

	if !maySeeHost {
		return
	}

	host := model.ImpactedHost{Name: hostRow.Name, Environment: lookup.EnvironmentName(x.r, hostRow.EnvID())}
	item.Hosts = append(item.Hosts, host)
}

// files adds the files of an installation that may read one of the keys, except those that handlers write.
func (x *impact) files(h *model.HostRow, o model.Owner, k model.TemplatedRow, keys []string, written map[string]bool) {
	if len(keys) == 0 {
		return
	}

	for _, f := range model.TemplatesOf(k) {
		tree, inTree := model.TreeOf(f.Name)
		if written["file://"+f.Name] || (inTree && written["tree://"+tree]) ||
			!slices.ContainsFunc(keys, x.usesOf(k, f).Reads) {
			continue
		}

		x.other(h, o, "files/"+f.Name)
	}
}

// other adds a resource of an installation, named TYPE/NAME, unless its host is hidden.
func (x *impact) other(h *model.HostRow, o model.Owner, name string) {
	if _, ok := x.see(lookup.OwnerOf(h)); !ok {
		x.out.NoAccessToAllResources = true
		return
	}

	x.out.OtherResources = append(x.out.OtherResources, lookup.OwnerPath(x.r, o)+"/"+name)
}

// usesOf returns which of the keys a file may read.
func (x *impact) usesOf(k model.TemplatedRow, f *model.File) freemarker.Uses {
	at := k.Base().ID + "/" + f.Name
	if u, ok := x.uses[at]; ok {
		return u
	}

	var u freemarker.Uses
	keys := x.keys
	if app, ok := k.(*model.ApplicationRow); ok {
		keys = withDependents(x.r, app, keys)
	}

	if content := storedContent(x.r, k, f.Name); IsText(content) && freemarker.MayUse(string(content), keys...) {
		u = parseContent(x.r, k.Base().OrgID, f, content).uses
	}

	x.uses[at] = u
	return u
}
