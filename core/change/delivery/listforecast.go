package delivery

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/sshkey"
	"github.com/muster-hq/muster/fsm/state"
)

// Retiring is a note that a request retires a host, which therefore leaves its host lists.
type Retiring struct{ *model.HostRow }

// ListForecast has the members that host lists will have once the request of a dry run has succeeded on all its hosts.
// The stored lists follow only later, so a plan that read them would show files that no host keeps.
type ListForecast struct {
	tx             *state.Tx
	before, roster *Roster                // without the request, and with it
	unreleased     []*model.UnreleasedRow // the request's own
	hosts          map[string]*futureHost // the hosts that may enter or leave lists, by ID
	provided       map[[2]string]bool     // the roles of the machines that the request changes, by environment and role
	lists          []futureList           // only the lists that change
}

// futureHost is a host after its turn.
type futureHost struct {
	view       revision.View
	name       hostName
	order      model.HostOrder // only Roles and After
	appIDs     []string
	isAffected bool // the request itself changes its machine
	isRetiring bool
}

// futureList is a host list after a request.
type futureList struct {
	*hostList
	future    map[hostName]model.ListedHost
	newcomers []*futureHost
}

// ForecastLists returns the forecast for a dry run whose writes are delivered. affected is the result of HostsInDryRun.
// It writes nothing.
func ForecastLists(ctx context.Context, tx *state.Tx, affected []string) (*ListForecast, error) {
	f := &ListForecast{tx: tx, hosts: map[string]*futureHost{}, provided: map[[2]string]bool{}}
	orgID := editedOrganization(tx)
	if orgID == "" || !HasHostListInAnyView(tx, orgID) {
		return f, nil
	}

	f.before = NewRoster(tx.Before(), orgID)
	f.roster = NewRoster(tx.Untracked(), orgID)
	f.unreleased = state.Created[model.UnreleasedRow](tx)
	for _, id := range model.Union(affected, editedHosts(tx, orgID)) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		_, isAffected := slices.BinarySearch(affected, id)
		f.addHost(id, isAffected && HasMachine(tx, id))
	}

	for _, retiring := range state.Notes[Retiring](tx) {
		f.addHost(retiring.ID, false).isRetiring = true
	}

	for _, list := range f.roster.hostLists() {
		if err := f.addList(ctx, list); err != nil {
			return nil, err
		}
	}

	return f, nil
}

// editedOrganization returns the ID of the organization in which a transaction may change host lists, or "".
func editedOrganization(tx *state.Tx) string {
	if revisions := state.Created[model.RevisionRow](tx); len(revisions) > 0 {
		return revisions[0].OrgID
	}

	if retiring := state.Notes[Retiring](tx); len(retiring) > 0 {
		return retiring[0].OrgID
	}

	if names := state.WrittenSince(tx, tx.Before(), revision.IsInput); len(names) > 0 {
		return organizationOf(names[0], tx.Untracked(), tx.Before())
	}

	return ""
}

// editedHosts returns the IDs of the hosts that may enter or leave lists even if nothing changes on their machines.
func editedHosts(tx *state.Tx, orgID string) (ids []string) {
	for _, change := range state.Changed[model.HostRow](tx) {
		ids = append(ids, cmp.Or(change.New, change.Old).ID)
	}

	editsRole := false
	for _, row := range state.Created[model.RevisionRow](tx) {
		if row.Before == "" { // an action has no diff
			continue
		}

		diff := revision.LoadDiff(tx, orgID, row.Before, row.After)
		for _, name := range diff.Names() {
			editsRole = editsRole || name.Table == string(model.LevelRole)
			if id := diff.HostOf(tx, name); id != "" {
				ids = append(ids, id)
			}
		}
	}

	if editsRole {
		ids = append(ids, state.Keys[model.HostRow](tx, model.HostsOfOrganization(orgID))...)
	}

	return ids
}

func (f *ListForecast) addHost(id string, isAffected bool) *futureHost {
	view := revision.Next(f.roster.r, id, f.unreleased...)
	_, next := membershipAfter(revision.ViewOf(f.before.r, id), view)
	host := &futureHost{
		view:       view,
		name:       f.roster.nameOf(id),
		order:      model.HostOrder{Roles: next.Roles, After: rolesBefore(view, lookup.Roles(view, next.Roles)...)},
		appIDs:     model.Union(applicationsOn(view, false), next.AppIDs),
		isAffected: isAffected,
	}

	if isAffected {
		for _, roleID := range next.Roles {
			f.provided[[2]string{host.name.environment, roleID}] = true
		}
	}

	f.hosts[id] = host
	return host
}

// addList adds a list to the forecast if the request changes it. Other reasons why it may be out of date don't count.
func (f *ListForecast) addList(ctx context.Context, list *hostList) error {
	next := futureList{hostList: list, future: maps.Clone(list.members())}
	leaving := f.roster.leaving(list.selector)
	for id, host := range f.hosts {
		if err := ctx.Err(); err != nil {
			return err
		}

		was := revision.ViewOf(f.before.r, id)
		old, _ := f.before.entry(list, was, "", applicationsOn(was, true))
		if _, exists := state.Get[model.HostRow](f.tx, id); !exists || host.isRetiring {
			delete(next.future, nameInList(old))
			continue
		}

		entry, matches := f.roster.entry(list, host.view, "forecast", host.appIDs)
		if leaving[host.name] || (entry == old && !host.isAffected) {
			continue
		}

		delete(next.future, nameInList(old))
		if !matches {
			continue
		}

		if err := f.addMember(&next, host, entry); err != nil {
			return err
		}
	}

	if !maps.Equal(next.future, list.members()) {
		f.lists = append(f.lists, next)
	}

	return nil
}

// addMember adds a host that will match a list's selector, unless it won't have the key that the list requires.
func (f *ListForecast) addMember(list *futureList, host *futureHost, entry model.ListedHost) error {
	if list.publicKey != "" {
		err := f.tx.RunAndDiscard(func() (err error) {
			entry.PublicKey, err = f.futureKey(list.hostList, host)
			return err
		})
		if err != nil || entry.PublicKey == "" {
			return err
		}
	}

	list.future[host.name] = entry
	if !list.has(host.name) {
		list.newcomers = append(list.newcomers, host)
	}

	return nil
}

// futureKey returns the public key that a host will publish, or "". It moves the host's view, so discard its writes.
//
// A key from another write is always shown as a placeholder, or the plan would tell whether it equals the stored one.
func (f *ListForecast) futureKey(list *hostList, host *futureHost) (string, error) {
	row, _ := state.Get[model.HostRow](f.tx, host.view.HostID())
	for _, u := range f.unreleased {
		if err := revision.Advance(f.tx, row.ID, u); err != nil {
			return "", err
		}
	}

	was := revision.ViewOf(f.before.r, row.ID)
	if _, err := derive(f.tx, row, &model.Delta{Roles: true}, was, revision.ViewOf(f.tx, row.ID)); err != nil {
		return "", err
	}

	is := revision.ViewOf(f.tx, row.ID)
	installed, key := f.roster.keyInstallation(list, is)
	if installed == nil {
		return "", nil
	}

	published := f.before.publishedKey(list, was)
	old, _ := resolve.ChainOf(was, lookup.OwnerOf(installed)).Get(was, key)
	current, _ := resolve.ChainOf(is, lookup.OwnerOf(installed)).Get(is, key)
	if row.Observed || (published != "" && old.Version == current.Version) {
		return published, nil
	}

	return sshkey.Placeholder(host.name.environment + "/" + host.name.name), nil
}

// IsEmpty reports whether the request changes no host list.
func (f *ListForecast) IsEmpty() bool { return len(f.lists) == 0 }

// Apply stores the future members in the dry run, and plans their readers like any other write.
func (f *ListForecast) Apply() error {
	w, err := f.store(func(list futureList) map[hostName]model.ListedHost { return list.future })
	if err != nil {
		return err
	}

	return w.planRows(f.tx, w.names, model.WriteOptions{})
}

// store writes some members for each list that changes. The caller plans the resulting write.
func (f *ListForecast) store(membersOf func(futureList) map[hostName]model.ListedHost) (w *write, err error) {
	w = &write{orgID: f.roster.orgID, earlier: f.tx.Snapshot()}
	for _, list := range f.lists {
		members := slices.AppendSeq([]model.ListedHost{}, maps.Values(membersOf(list)))
		slices.SortFunc(members, fleet.CompareListed)
		if older, ok := state.Edit[model.HostListRow](f.tx, list.key); ok {
			older.Members = model.ToJSON(members)
			w.names = append(w.names, revision.SettingsWithSource(f.tx, w.orgID, older.ListSource)...)
			err = state.Put(f.tx, older)
		} else {
			row, _ := state.Get[model.SettingRow](f.tx, list.key)
			w.names = append(w.names, state.NameOf(row))
			err = storeHostList(f.tx, row, model.ToJSON(members))
		}

		if err != nil {
			return nil, err
		}
	}

	markDelivered(f.tx)
	return w, nil
}

// waitsFor reports whether a newcomer is certain to be in a list before the host's own change is sent.
func (h *futureHost) waitsFor(newcomer *futureHost, list futureList) bool {
	if h == newcomer {
		return list.publicKey == ""
	}

	follows, _ := MustFollow(&h.order, &newcomer.order)
	precedes, _ := MustFollow(&newcomer.order, &h.order)
	return h.name.environment == newcomer.name.environment && follows != "" && precedes == ""
}

// incompleteList returns a list that some applications read, and that may lack a newcomer in a host's own change.
func (f *ListForecast) incompleteList(host *futureHost, appIDs []string) *hostList {
	for _, list := range f.lists {
		isLate := func(newcomer *futureHost) bool {
			environment := newcomer.name.environment
			isVisible := environment == host.name.environment || revision.NamesEnvironment(list.selector, environment)
			return isVisible && !host.waitsFor(newcomer, list)
		}
		if f.roster.isReadBy(list.hostList, host.view, host.order.Roles, appIDs) &&
			slices.ContainsFunc(list.newcomers, isLate) {
			return list.hostList
		}
	}

	return nil
}

// TryFirstChange plans a host's own change with only the members that it waits for. If that change reads a list that
// gains more members later, it calls inspect with the list's setting. It discards its writes. Call it before Apply.
func (f *ListForecast) TryFirstChange(hostID string, inspect func(list model.OwnerKeys)) error {
	host := f.hosts[hostID]
	if host == nil || !host.isAffected || f.incompleteList(host, host.appIDs) == nil {
		return nil
	}

	return f.tx.RunAndDiscard(func() error {
		if err := f.planFirstChange(host); err != nil {
			return err
		}

		var appIDs []string
		for _, change := range unsentConfiguration(f.tx, hostID) {
			for _, task := range lookup.WithTasks(f.tx, change).Tasks {
				appIDs = appendNew(appIDs, task.AppID)
			}
		}

		if list := f.incompleteList(host, appIDs); list != nil {
			inspect(list.settings[0])
		}

		return nil
	})
}

func (f *ListForecast) planFirstChange(host *futureHost) error {
	w, err := f.store(func(list futureList) map[hostName]model.ListedHost {
		members := maps.Clone(list.members())
		for _, newcomer := range list.newcomers {
			if host.waitsFor(newcomer, list) {
				members[newcomer.name] = list.future[newcomer.name]
			}
		}

		return members
	})
	if err != nil {
		return err
	}

	p := hostPlanner{tx: f.tx, hostID: host.view.HostID()}
	for _, m := range movesSince(f.tx, w.earlier, w.orgID, w.names) {
		if err := p.plan(m); err != nil {
			return err
		}
	}

	return PlanAhead(f.tx, p.hostID)
}

// IsPremature reports whether a failure in a change comes from an empty host list, while the change waits for a role
// that has no machine yet. The change is planned again when that machine enters its lists.
func (f *ListForecast) IsPremature(change *model.Change, failure string) bool {
	if f.roster == nil || change.Waits == "" || !strings.Contains(failure, plan.EmptyListText) {
		return false
	}

	host, _ := state.Get[model.HostRow](f.tx, change.HostID)
	return slices.ContainsFunc(f.roster.missingRoles(host, change), func(role *model.RoleRow) bool {
		return !f.provided[[2]string{f.roster.nameOf(host.ID).environment, role.ID}]
	})
}
