package orchestrate

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateHostgroup creates a host group with its settings. may reports whether the caller may add a host; nil allows
// all. It can fail with an Invalid or Conflict error, or a NotFound error if the organization does not exist.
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

	g := &model.HostgroupRow{Description: doc.Description, Hosts: hosts}
	g.Object = newSharedObject(tx, g, orgID, doc.Name)
	return g, createWithSettings(tx, g, doc.Settings)
}

// groupedHosts resolves the hosts in a host group document to ids, ordered by position. mayAdd may be nil. A host that
// it rejects produces the same error as a missing host, so the caller cannot learn that it exists. It can fail with an
// Invalid error.
func groupedHosts(
	r state.Reader, orgID string, docs []model.GroupedHost, mayAdd func(*model.HostRow) bool,
) ([]string, error) {
	docs = slices.Clone(docs)
	slices.SortStableFunc(docs, func(a, b model.GroupedHost) int { return cmp.Compare(a.Position, b.Position) })
	var out []string
	for _, doc := range docs {
		unknown := model.Errorf(model.Invalid, "hosts names %q in environment %q, which does not exist: correct the name",
			doc.Host, doc.Environment)
		env, err := lookup.ByName[model.EnvironmentRow](r, orgID, doc.Environment)
		if err != nil {
			return nil, unknown
		}

		host, err := lookup.HostByName(r, orgID, env.ID, doc.Host)
		if err != nil || (mayAdd != nil && !mayAdd(host)) {
			return nil, unknown
		}

		if slices.Contains(out, host.ID) {
			return nil, model.Errorf(model.Invalid, "host %q of environment %q is given twice: keep one",
				doc.Host, doc.Environment)
		}

		out = append(out, host.ID)
	}

	return out, nil
}

// UpdateHostgroup applies a JSON patch to a group's name, description and hosts. Settings have their own routes. maySee
// reports whether the caller can see a host, and nil allows all. It can fail with a NotFound or Invalid error, or a
// Conflict error if the name is taken.
func UpdateHostgroup(
	tx *state.Tx, orgID, id string, patch []byte, maySee func(*model.HostRow) bool,
) (*model.HostgroupRow, error) {
	if _, err := lookup.ByID[model.HostgroupRow](tx, orgID, id); err != nil {
		return nil, err
	}

	group, _ := state.Edit[model.HostgroupRow](tx, id)
	type changeable struct {
		Name        string              `json:"name"`
		Description string              `json:"description"`
		Hosts       []model.GroupedHost `json:"hosts"`
	}

	old := changeable{group.Name, group.Description, document.Hostgroup(tx, group, lookup.Show{}, maySee).Hosts}
	doc, err := model.Merge(old, patch)
	if err != nil {
		return nil, err
	}

	if err := rename(tx, group, doc.Name); err != nil {
		return nil, err
	}

	hosts, err := groupedHosts(tx, orgID, doc.Hosts, maySee)
	if err != nil {
		return nil, err
	}

	// The caller could not have listed the hosts that are hidden from them, so those stay in the group.
	for _, id := range group.Hosts {
		if h, ok := state.Get[model.HostRow](tx, id); ok && maySee != nil && !maySee(h) {
			hosts = append(hosts, id)
		}
	}

	group.Description = doc.Description
	group.Hosts = hosts
	group.Version++

	return group, state.Put(tx, group)
}

// DeleteHostgroup deletes a host group with its settings, but not its hosts. It can fail with a NotFound error, or a
// Conflict error if a workflow names it.
func DeleteHostgroup(tx *state.Tx, orgID, id string) error {
	g, err := lookup.ByID[model.HostgroupRow](tx, orgID, id)
	if err != nil {
		return err
	}

	if err := CheckNotInWorkflow(tx, id, "host group", g.Name); err != nil {
		return err
	}

	deleteRow(tx, g)
	return nil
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
