package orchestrate

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateHostgroup creates a host group with its settings. Handlers run on its hosts where a value changes. may reports
// whether the caller may add a host; nil allows all. Errors: NotFound (the organization), Invalid, Conflict.
func CreateHostgroup(
	tx *state.Tx, orgID string, doc model.Hostgroup, may func(*model.HostRow) bool,
) (*model.HostgroupRow, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return nil, err
	}

	hosts, err := groupedHosts(tx, orgID, doc.Hosts, may)
	if err != nil {
		return nil, err
	}

	g := &model.HostgroupRow{Object: model.NewObject(orgID, orgID, doc.Name), Description: doc.Description, Hosts: hosts}
	var keys []string
	for i := range doc.Settings {
		keys = append(keys, doc.Settings[i].Key)
	}

	return g, createLinked(tx, g, doc.Settings, keys...)
}

// groupedHosts resolves the hosts in a host group document to ids, ordered by position. A host that may rejects
// produces the same error as a missing host, so the caller cannot learn that it exists. Error: Invalid.
func groupedHosts(
	r state.Reader, orgID string, docs []model.GroupedHost, may func(*model.HostRow) bool,
) ([]string, error) {
	docs = slices.Clone(docs)
	slices.SortStableFunc(docs, func(a, b model.GroupedHost) int { return cmp.Compare(a.Position, b.Position) })
	var out []string
	for _, d := range docs {
		unknown := model.Errorf(model.Invalid, "hosts names %q in environment %q, which does not exist: correct the name",
			d.Host, d.Environment)
		env, err := lookup.ByName[model.EnvironmentRow](r, orgID, d.Environment)
		if err != nil {
			return nil, unknown
		}

		h, err := lookup.HostByName(r, orgID, env.ID, d.Host)
		if err != nil || (may != nil && !may(h)) {
			return nil, unknown
		}

		if slices.Contains(out, h.ID) {
			return nil, model.Errorf(model.Invalid, "host %q of environment %q is given twice: keep one", d.Host, d.Environment)
		}

		out = append(out, h.ID)
	}

	return out, nil
}

// UpdateHostgroup applies a JSON patch to a group's name, description and hosts. Settings have their own routes. may
// reports whether the caller can see a host, and nil allows all. Handlers run on hosts whose effective values change.
// Errors: NotFound, Invalid, Conflict (the name is taken).
func UpdateHostgroup(
	tx *state.Tx, orgID, id string, patch []byte, may func(*model.HostRow) bool,
) (*model.HostgroupRow, error) {
	if _, err := lookup.ByID[model.HostgroupRow](tx, orgID, id); err != nil {
		return nil, err
	}

	g, _ := state.Edit[model.HostgroupRow](tx, id)
	type changeable struct {
		Name        string              `json:"name"`
		Description string              `json:"description"`
		Hosts       []model.GroupedHost `json:"hosts"`
	}

	old := changeable{g.Name, g.Description, document.Hostgroup(tx, g, lookup.Show{}, may).Hosts}
	doc, err := model.Merge(old, patch)
	if err != nil {
		return nil, err
	}

	if err := rename(tx, g, doc.Name); err != nil {
		return nil, err
	}

	hosts, err := groupedHosts(tx, orgID, doc.Hosts, may)
	if err != nil {
		return nil, err
	}

	// The caller could not have listed the hosts that are hidden from them, so those stay in the group.
	for _, id := range g.Hosts {
		if h, ok := state.Get[model.HostRow](tx, id); ok && may != nil && !may(h) {
			hosts = append(hosts, id)
		}
	}

	g.Description = doc.Description
	g.Hosts = hosts
	g.Version++
	return g, withLinkHandlers(tx, lookup.OwnerOf(g), settingKeys(tx, id), func() error {
		return state.Put(tx, g)
	}, lookup.Path(tx, g))
}

// DeleteHostgroup deletes a host group with its settings, but not its hosts. Errors: NotFound, Conflict (an
// orchestration names it).
func DeleteHostgroup(tx *state.Tx, orgID, id string) error {
	g, err := lookup.ByID[model.HostgroupRow](tx, orgID, id)
	if err != nil {
		return err
	}

	if err := checkNotOrchestrated(tx, id, "host group", g.Name); err != nil {
		return err
	}

	return deleteLinked(tx, g, settingKeys(tx, id)...)
}

// removeFromHostgroups removes the hosts for which leaves returns true from groups.
func removeFromHostgroups(tx *state.Tx, leaves func(hostID string) bool, groups []string) {
	for _, id := range groups {
		if g, ok := state.Get[model.HostgroupRow](tx, id); !ok || !slices.ContainsFunc(g.Hosts, leaves) {
			continue
		}

		g, _ := state.Edit[model.HostgroupRow](tx, id)
		g.Hosts = slices.DeleteFunc(g.Hosts, leaves)
		g.Version++
		_ = state.Put(tx, g) // the row existed and was valid
	}
}
