package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// Limits for a list of hosts, which has to fit into a commit.
const (
	maxListHosts = 1000
	maxListBytes = 128 << 10
)

// HostList is the compiled selector of a setting whose value is a list of hosts. Like RoleMatcher, it does not use the
// Index, so it sees the writes of a transaction. It is not safe for concurrent use.
type HostList struct {
	matcher *matcher
	tree    selector.Node
	matches predicate
	keys    []string // that the selector reads, also through roles
	apps    bool     // the selector reads the applications of hosts

	// networks limits the addresses that are listed. Machines report their own, and could claim any other.
	networks []netip.Prefix
}

// NewHostList compiles the selector of a host list, which is a setting whose value is the hosts that match the
// selector. The list ends up in the files of other hosts, so it may depend only on what people control: environments,
// the hosts' labels, roles and applications. NewHostList returns an error if the selector is invalid, or if a
// machine or an outage could change which hosts match, whether directly or through a role.
func NewHostList(r state.Reader, orgID, text string) (*HostList, error) {
	tree, err := selector.Parse(text)
	if err != nil {
		return nil, err
	}

	tree, networks, err := cutNetworks(tree)
	if err != nil {
		return nil, err
	}

	// Compiling collects the keys that the selector reads. With bySelector, a role: term is replaced with the role's own
	// selector, so its keys are collected too.
	var keys []string
	l := &HostList{
		tree:     tree,
		networks: networks,
		matcher: &matcher{
			own: r, shared: r, orgID: orgID, access: FullAccess(), work: maxWork, keys: &keys, bySelector: true,
		},
	}

	if l.matches, err = l.matcher.compile(tree); err != nil {
		return nil, err
	}

	l.keys = keys
	for _, key := range keys {
		switch {
		case key == keyApplication:
			l.apps = true
		case key != keyRole && !isTrusted(key):
			return nil, fmt.Errorf("a list of hosts cannot select by %s, also not through a role, "+
				"since a machine or an outage could change the list: "+
				"only env:, label.KEY:, role:, app: and one address:NETWORK are allowed", key)
		}
	}

	if !l.apps {
		return l, nil
	}

	// A machine could also get itself into the list by matching a role that installs one of the applications.
	for _, role := range NewRoleMatcher(r, orgID).Roles {
		for _, id := range role.AppIDs {
			if name := lookup.ApplicationName(r, id); role.Untrusted != "" && l.MayRead(name) {
				return nil, fmt.Errorf("a list of hosts cannot select by the application %q, since the role %q gives it by %s, "+
					"which a machine can choose: "+
					"select by label.KEY: instead", name, role.Name, role.Untrusted)
			}
		}
	}

	return l, nil
}

// cutNetworks removes the first address: term at the top level of a selector, and returns the networks in it.
func cutNetworks(tree selector.Node) (rest selector.Node, networks []netip.Prefix, err error) {
	nodes, ok := tree.(selector.And)
	if !ok {
		nodes = selector.And{tree}
	}

	for i, node := range nodes {
		term, ok := node.(selector.Term)
		if !ok || canonicalKey(term.Key) != keyAddress || term.Operator != selector.Equal {
			continue
		}

		for _, value := range term.Values {
			network, err := netip.ParsePrefix(value.Text)
			if err != nil {
				return nil, nil, fmt.Errorf("%.60q is not a network: write a term like address:10.0.0.0/8", value.Text)
			}

			networks = append(networks, network)
		}

		return slices.Concat(nodes[:i], nodes[i+1:]), networks, nil
	}

	return tree, nil, nil
}

// MayRead reports whether installing or removing the named application could change which hosts are in the list.
func (l *HostList) MayRead(app string) bool { return l.apps && l.mayName(l.tree, app) }

// SelectsBy reports whether the list is about a role: its selector names the role or one of the role's applications, or
// reads a label that the role's selector reads too.
func (l *HostList) SelectsBy(role AssignedRole) bool {
	isRole := func(name selector.Value) bool { return name.Text == role.Name }
	isSharedLabel := func(key string) bool { return strings.HasPrefix(key, keyLabel+".") && slices.Contains(l.keys, key) }
	isRead := func(appID string) bool { return l.apps && l.MayRead(lookup.ApplicationName(l.matcher.own, appID)) }
	return slices.ContainsFunc(selector.ValuesOf(l.tree, keyRole), isRole) ||
		slices.ContainsFunc(role.keys, isSharedLabel) || slices.ContainsFunc(role.AppIDs, isRead)
}

// Lists reports whether a host has an address and would match the selector, with its labels in r and the applications
// with the IDs in appIDs.
func (l *HostList) Lists(r state.Reader, hostID string, appIDs []string) bool {
	_, ok := l.Entry(r, hostID, appIDs)
	return ok
}

// Entry is like Lists, and also returns the host's entry in the list.
func (l *HostList) Entry(r state.Reader, hostID string, appIDs []string) (model.ListedHost, bool) {
	row, ok := state.Get[model.HostRow](r, hostID)
	if !ok {
		return model.ListedHost{}, false
	}

	env, ok := state.Get[model.EnvironmentRow](r, row.EnvID())
	if !ok {
		return model.ListedHost{}, false
	}

	l.matcher.work = maxRoleWork
	return l.entryWith(env, row, appIDs)
}

// mayName reports whether the part of the selector at node could depend on whether a host has the application named
// app. For an app: term, it tests whether a host with that application and a host without it get different results. For
// anything else that reads applications, and in case of errors, it conservatively returns true.
func (l *HostList) mayName(node selector.Node, app string) bool {
	inner := func(n selector.Node) bool { return l.mayName(n, app) }
	switch node := node.(type) {
	case selector.And:
		return slices.ContainsFunc(node, inner)
	case selector.Or:
		return slices.ContainsFunc(node, inner)
	case selector.Not:
		return inner(node.Node)
	}

	var keys []string
	m := &matcher{
		own:        l.matcher.own,
		shared:     l.matcher.shared,
		orgID:      l.matcher.orgID,
		access:     FullAccess(),
		work:       maxRoleWork,
		keys:       &keys,
		bySelector: true,
	}

	matches, err := m.compile(node)
	if term, ok := node.(selector.Term); err != nil || !ok || canonicalKey(term.Key) != keyApplication {
		return err != nil || slices.Contains(keys, keyApplication)
	}

	with := &Host{record: &record{}}
	without := &Host{record: &record{}}
	with.Summary.Applications = []string{app}

	// A negative m.work means that the work budget ran out, so the two results cannot be trusted.
	return matches(with) != matches(without) || m.work < 0
}

// ListHosts returns the members of a host list, by name. Each host is matched against its own view, so it is listed
// with the labels and roles that it really has. It fails if the selector is not allowed in any version of the state, or
// if the list is too large.
func ListHosts(r state.Reader, orgID, text string) ([]model.ListedHost, error) {
	// Scanning all hosts is expensive, so wait until the organization may start such work.
	state.Admit(r, orgID)
	lists, err := newListsByView(r, orgID, text)
	if err != nil {
		return nil, err
	}

	all := []model.ListedHost{}
	for _, env := range lookup.All[model.EnvironmentRow](r, orgID) {
		for _, row := range state.List[model.HostRow](r, model.ObjectsOf(env.ID)) {
			listed, ok := lists.entryFor(env, row)
			if ok {
				all = append(all, listed)
			}

			if len(all) > maxListHosts {
				return nil, fmt.Errorf("it matches more than %d hosts: select fewer", maxListHosts)
			}
		}
	}

	if lists.work < 0 || len(model.ToJSON(all)) > maxListBytes {
		return nil, errors.New("it takes too much work or space: use fewer patterns, or select fewer hosts")
	}

	slices.SortFunc(all, CompareListed)
	return all, nil
}

// CompareListed orders the members of a host list.
func CompareListed(a, b model.ListedHost) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Environment, b.Environment))
}

// listsByView compiles the selector of a host list once for each version of the state that hosts have.
type listsByView struct {
	r           state.Reader
	orgID, text string
	hasVersions bool                 // some revisions are not released, or there are several tracks
	lists       map[string]*HostList // by revision.PositionKey; nil if the selector names something that the view lacks
	work        int                  // the remaining budget for all of them
}

func newListsByView(r state.Reader, orgID, text string) (*listsByView, error) {
	versions := revision.Versions(r, orgID)
	v := &listsByView{
		r:           r,
		orgID:       orgID,
		text:        text,
		hasVersions: len(versions) > 1,
		lists:       map[string]*HostList{},
		work:        maxWork,
	}

	latest, err := NewHostList(r, orgID, text)
	if !v.hasVersions {
		v.lists[""] = latest
	}

	isValid := func(version state.Reader) bool {
		_, err := NewHostList(version, orgID, text)
		return err == nil
	}
	if err != nil && !slices.ContainsFunc(versions[1:], isValid) {
		return nil, err
	}

	return v, nil
}

func (v *listsByView) entryFor(env *model.EnvironmentRow, row *model.HostRow) (model.ListedHost, bool) {
	position := ""
	if v.hasVersions {
		position = revision.PositionKey(v.r, v.orgID, row.ID)
	}

	list, compiled := v.lists[position]
	if !compiled {
		version := revision.At(v.r, v.orgID, revision.TrackOf(v.r, env.ID), revision.PositionOf(v.r, row.ID)...)
		list, _ = NewHostList(version, v.orgID, v.text)
		v.lists[position] = list
	}

	if list == nil {
		return model.ListedHost{}, false
	}

	if v.hasVersions {
		row, _ = state.Get[model.HostRow](list.matcher.own, row.ID) // views differ in labels, not in hosts
	}

	list.matcher.work = v.work
	listed, ok := list.entryFor(env, row)
	v.work = list.matcher.work
	return listed, ok
}

// entryFor evaluates the selector for one host in the environment env, and returns the host's entry in the list, with
// its preferred IP address. It returns false if the host does not match or has no IP address. The host's facts are read
// only after it has matched.
func (l *HostList) entryFor(env *model.EnvironmentRow, row *model.HostRow) (model.ListedHost, bool) {
	// Read the host's applications only if the selector uses them.
	var appIDs []string
	if l.apps {
		for _, installed := range state.List[model.InstallationRow](l.matcher.own, model.InstallationsOf(row.ID)) {
			appIDs = append(appIDs, installed.AppID)
		}
	}

	return l.entryWith(env, row, appIDs)
}

// entryWith is like entryFor, for a host that has the applications with the IDs in appIDs.
func (l *HostList) entryWith(env *model.EnvironmentRow, row *model.HostRow, appIDs []string) (model.ListedHost, bool) {
	// Fill in only what the selector of a list is allowed to read.
	r := l.matcher.own
	h := &Host{record: &record{
		Row:  row,
		base: model.HostSummary{UUID: row.ID, Name: row.Name, Environment: env.Name, Labels: row.Labels},
	}}

	h.Summary = h.base
	for _, id := range appIDs {
		h.Summary.Applications = append(h.Summary.Applications, lookup.ApplicationName(r, id))
	}

	// People can choose names such as "web;reboot", which would be dangerous in the scripts of other hosts.
	if !model.IsMachineName(row.Name) || !l.matches(h) {
		return model.ListedHost{}, false
	}

	// readMachine derives h.addresses from the facts, with the preferred address first.
	h.facts = inventory.FactsOf(r, row.ID)
	h.machine, _ = state.Get[model.MachineRow](r, row.ID)
	h.readMachine(r)
	i := slices.IndexFunc(h.addresses, l.allowsAddress)
	if i < 0 {
		return model.ListedHost{}, false
	}

	return model.ListedHost{Name: row.Name, Environment: env.Name, Address: h.addresses[i]}, true
}

// allowsAddress reports whether text is a plain IP address in the list's networks. Machines report their own addresses,
// and any other string could inject lines into the files of other hosts.
func (l *HostList) allowsAddress(text string) bool {
	address, err := netip.ParseAddr(text)
	if err != nil || address.Zone() != "" {
		return false
	}

	contains := func(network netip.Prefix) bool { return network.Contains(address) }
	return len(l.networks) == 0 || slices.ContainsFunc(l.networks, contains)
}

// ListedEnvironments returns the environments that a selector is restricted to by its first top-level env: term without
// patterns. It returns nil if there is no such term or the selector is invalid.
func ListedEnvironments(r state.Reader, orgID, text string) (all []*model.EnvironmentRow) {
	tree, _ := selector.Parse(text) // An invalid selector has no terms.
	nodes, ok := tree.(selector.And)
	if !ok {
		nodes = selector.And{tree}
	}

	for _, node := range nodes {
		term, ok := node.(selector.Term)
		if !ok || canonicalKey(term.Key) != keyEnvironment || term.Operator != selector.Equal ||
			slices.ContainsFunc(term.Values, func(v selector.Value) bool { return v.Pattern }) {
			continue
		}

		// Test the term against a dummy host in each environment, so that names match exactly as they do in selectors.
		matches, err := (&matcher{own: r, shared: r, orgID: orgID, access: FullAccess(), work: maxWork}).compile(term)
		for _, env := range lookup.All[model.EnvironmentRow](r, orgID) {
			if err == nil && matches(&Host{record: &record{}, Summary: model.HostSummary{Environment: env.Name}}) {
				all = append(all, env)
			}
		}

		break
	}

	return all
}
