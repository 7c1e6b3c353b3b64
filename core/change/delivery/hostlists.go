package delivery

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
	"github.com/muster-hq/muster/internal/slicesx"
)

// A host list is a setting with a selector in its hosts field. Its value is the list of the hosts that match.
const (
	maxHostLists   = 200              // per organization
	listSettleTime = 5 * time.Second  // a new value is stored once it has been stable for this long
	listMaxDelay   = 30 * time.Second // a list that keeps changing is stored after this long
)

// ErrHostList is wrapped by all errors about a host list's selector. Their messages may name any environment, role or
// application in the organization.
var ErrHostList = errors.New("the list of hosts cannot be made")

// listHosts evaluates the selector of a host list, and returns the list's value. Pass an untracked reader: if a
// concurrent write makes the result stale, the HostLister corrects it.
func listHosts(r state.Reader, orgID string, list *hostList) (json.RawMessage, error) {
	hosts, err := fleet.ListHosts(r, orgID, list.selector)
	if err != nil {
		return nil, invalidList(strings.Join(model.Union(list.keys()), ", "), fmt.Errorf("hosts: %w", err))
	}

	return model.ToJSON(NewRoster(r, orgID).members(list, hosts)), nil
}

// invalidList returns the error for a mistake in the host list with a key.
func invalidList(key string, err error) error {
	return &model.Error{Code: model.Invalid, Messages: []string{fmt.Sprintf("setting %q: %v", key, err)}, Err: ErrHostList}
}

// FillHostList sets the value of a host list. While a site is applied, the selector may refer to objects that do not
// exist yet, so the value is computed later. It can fail with an Invalid error, or a Conflict error if the organization
// has too many host lists.
func FillHostList(tx *state.Tx, owner model.Owner, doc *model.Setting, old *model.SettingRow) (err error) {
	orgID := owner.OrgID
	wasList := old != nil && old.Hosts != ""
	if !wasList && len(state.Keys[model.SettingRow](tx, model.HostListsOf(orgID))) >= maxHostLists {
		return model.Errorf(model.Conflict,
			"this organization has %d lists of hosts, which is the maximum: share one at a role or an environment", maxHostLists)
	}

	switch {
	case !IsApplyingSite(tx):
		if err := CheckPublicKey(tx, orgID, doc.PublicKey); err != nil {
			return invalidList(doc.Key, err)
		}

		row := &model.SettingRow{Owner: owner, Name: doc.Key, Hosts: doc.Hosts, PublicKey: doc.PublicKey}
		doc.Value, err = listHosts(tx.Untracked(), orgID, listOfSetting(row, old))
	case wasList && old.PublicKey == doc.PublicKey:
		doc.Value = old.Value
	default:
		doc.Value = json.RawMessage("[]")
	}

	return err
}

// storeHostList stores a host list's new value and clears its problem.
func storeHostList(tx *state.Tx, old *model.SettingRow, value json.RawMessage) error {
	row := *old
	row.Problem = ""
	if bytes.Equal(value, old.Value) {
		return state.Put(tx, &row)
	}

	row.Value = value
	row.Version = old.Version + 1
	return state.Put(tx, &row)
}

// HostListSettings returns an organization's host lists, except for lists whose owner is being deleted.
func HostListSettings(r state.Reader, orgID string) []*model.SettingRow {
	return slicesx.Filter(state.List[model.SettingRow](r, model.HostListsOf(orgID)), func(row *model.SettingRow) bool {
		return lookup.CheckOwnerExists(r, row.Owner) == nil
	})
}

// resolveHostLists updates host lists, which are settings whose value is the list of the hosts that match a selector.
// It runs after the last write of a site, when everything that a selector may name exists. It computes the lists that
// the site wrote, and the lists whose matching hosts the site changed.
func resolveHostLists(tx *state.Tx, orgID string) error {
	if err := checkHostLists(tx, orgID); err != nil {
		return err
	}

	for _, row := range HostListSettings(tx, orgID) {
		value, err := listHosts(tx.Untracked(), orgID, storedList(row))
		old, existed := state.Get[model.SettingRow](tx.Before(), row.Key())
		untouched := existed && old.Version == row.Version

		// A list that the site neither wrote nor affected must not fail the site, even if its selector is broken. It is left
		// to the HostLister, the background task that keeps all lists up to date.
		if untouched && (err != nil || !changesHostList(tx, row, value)) {
			continue
		}

		if err != nil {
			return err
		}

		if err := storeHostList(tx, row, value); err != nil {
			return err
		}
	}

	return nil
}

// matchListsAgainstViews computes the host lists that a transaction has written again, now that its revision is hidden
// from some hosts. A host enters or leaves a list only when it has the labels or roles that cause that.
//
// isHeld says that the revision is hidden from all hosts. A list with a selector that some view already has then keeps
// that view's members. They would otherwise change there without anybody planning the list's readers.
func matchListsAgainstViews(tx *state.Tx, orgID string, isHeld bool) error {
	for _, written := range state.Changed[model.SettingRow](tx) {
		if written.New == nil || written.New.Hosts == "" {
			continue
		}

		list := *written.New
		value, err := listHosts(tx.Untracked(), orgID, listOfSetting(&list, written.Old))
		if err != nil {
			return err
		}

		list.Value = value
		if members, ok := membersInViews(tx.Before(), &list); ok && isHeld {
			list.Value = members
		}

		if err := state.Put(tx, &list); err != nil {
			return err
		}
	}

	// The caller plans these rows with the rest of the write.
	markDelivered(tx)
	return nil
}

// membersInViews returns the members of a host list in any version of the state where it has the same source.
func membersInViews(r state.Reader, list *model.SettingRow) (json.RawMessage, bool) {
	for _, version := range revision.Versions(r, list.Owner.OrgID) {
		if old, ok := state.Get[model.SettingRow](version, list.Key()); ok && old.ListSource() == list.ListSource() {
			return old.Value, true
		}
	}

	return nil, false
}

// changesHostList reports whether the transaction is the reason why a host list should have a new value. A list that
// was already out of date is left to the HostLister, because the site's author may not have permission to change it.
func changesHostList(tx *state.Tx, row *model.SettingRow, value json.RawMessage) bool {
	if bytes.Equal(value, row.Value) {
		return false
	}

	previous, _ := listHosts(tx.Before(), row.Owner.OrgID, storedList(row))
	return !bytes.Equal(previous, value)
}

// CheckHostLists returns Conflict if a change to a role, environment or application breaks the selector of an existing
// host list, or lets machines choose whether they match it. Call it after the transaction's last write.
func CheckHostLists(tx *state.Tx, orgID string) error {
	if IsApplyingSite(tx) || len(state.Changed[model.RoleRow](tx))+len(state.Changed[model.EnvironmentRow](tx))+
		len(state.Changed[model.ApplicationRow](tx)) == 0 {
		return nil
	}

	return checkHostLists(tx, orgID)
}

func checkHostLists(tx *state.Tx, orgID string) error {
	for _, row := range HostListSettings(tx, orgID) {
		if old, ok := state.Get[model.SettingRow](tx.Before(), row.Key()); !ok || old.ListSource() != row.ListSource() {
			if err := CheckPublicKey(tx, orgID, row.PublicKey); err != nil {
				return invalidList(row.Name, err)
			}

			continue
		}

		err := checkListSource(tx.Untracked(), row)
		if err == nil {
			continue
		}

		if checkListSource(tx.Before(), row) == nil {
			text := fmt.Sprintf("the list of hosts %s/settings/%s would no longer work, so change it first: %v",
				lookup.OwnerPath(tx.Untracked(), row.Owner), row.Name, err)
			return &model.Error{Code: model.Conflict, Messages: []string{text}, Err: ErrHostList}
		}
	}

	return nil
}

func checkListSource(r state.Reader, list *model.SettingRow) error {
	if _, err := fleet.NewHostList(r, list.Owner.OrgID, list.Hosts); err != nil {
		return err
	}

	return CheckPublicKey(r, list.Owner.OrgID, list.PublicKey)
}

// HasHostLists reports whether a HostLister has anything to do. Use it with a watched view.
func HasHostLists(r state.Reader) bool {
	return state.Any[model.SettingRow](r, model.AllHostLists) || state.Any[model.HostListRow](r, model.AllHostLists)
}

// HostLister is the leader's background task that keeps host lists up to date. Its only state is how long each list has
// been out of date, so a new leader merely restarts those delays. It is not safe for concurrent use.
type HostLister struct {
	store Store
	orgs  sync.Map           // *listerState by the id of the organization
	slow  *limits.Background // nil outside of Work
}

// listerState is a HostLister's state for one organization.
type listerState struct {
	next    time.Time                    // earliest time of the next check
	differs map[string]listChange        // new values that are not due yet, by the key of their row
	settled atomic.Pointer[settledLists] // set by a check that has found nothing to do; Step owns it from then on
}

// settledLists records the position at which all of an organization's lists were correct, and the rows that they were
// computed from.
type settledLists struct {
	at        state.Position
	dependsOn state.Dependencies
}

// isSettled reports whether the lists are known to be correct in a view, because nothing that they depend on has
// changed since the last check.
func (s *listerState) isSettled(view *state.View) bool {
	settled := s.settled.Load()
	if settled == nil || (settled.at != view.Position() && view.DifferenceFrom(settled.at).Affects(settled.dependsOn)) {
		return false
	}

	settled.at = view.Position()
	return true
}

// listChange is a new value of a host list that has not been stored yet.
type listChange struct {
	value json.RawMessage
	first time.Time // when the list first differed from the stored value
	since time.Time // when the list changed to this value
}

// isDue reports whether the value has been stable for long enough, or the list has been out of date for too long.
func (c listChange) isDue(now time.Time) bool {
	return now.Sub(c.since) >= listSettleTime || now.Sub(c.first) >= listMaxDelay
}

// observe returns the pending change of a list, given that its selector yields value at time now.
func (s *listerState) observe(key string, value json.RawMessage, now time.Time) listChange {
	change, known := s.differs[key]
	if !known {
		change.first = now
	}

	if !known || !bytes.Equal(change.value, value) {
		change.value = value
		change.since = now
	}

	return change
}

// NewHostLister returns a HostLister for one term of leadership.
func NewHostLister(s Store) *HostLister { return &HostLister{store: s} }

// Work calls Step each second until ctx ends or the store fails. wait must block until there may be a host list.
func (l *HostLister) Work(ctx context.Context, wait func(ctx context.Context) error) error {
	l.slow = &limits.Background{}
	defer l.slow.Wait()
	for wait(ctx) == nil {
		if err := l.Step(ctx); err != nil {
			return err
		}

		sleep.For(ctx, time.Second)
	}

	return nil
}

// Step checks the host lists (settings that list the hosts matching a selector) of every organization in which
// something relevant has changed, and stores the new values that are due. It returns an error only if the store fails.
func (l *HostLister) Step(ctx context.Context) (err error) {
	view, err := l.store.View(ctx)
	if err != nil {
		return err
	}

	orgs := map[string]bool{}
	for _, row := range state.List[model.SettingRow](view, model.AllHostLists) {
		orgs[row.Owner.OrgID] = true
	}

	for _, row := range state.List[model.HostListRow](view, model.AllHostLists) {
		orgs[row.OrgID] = true
	}

	// Forget organizations that no longer have lists.
	l.orgs.Range(func(id, _ any) bool {
		if !orgs[id.(string)] {
			l.orgs.Delete(id)
		}

		return true
	})

	for id := range orgs {
		orgState, _ := l.orgs.LoadOrStore(id, &listerState{})
		if orgState.(*listerState).isSettled(view) {
			continue
		}

		// ErrPending means that a slow check continues in the background, so that it does not delay other
		// organizations.
		if checkErr := l.slow.Do(id, func() error {
			return view.Guard().Isolate("check host lists", id, func() error {
				return l.check(ctx, view, id, orgState.(*listerState))
			})
		}); !errors.Is(checkErr, limits.ErrPending) {
			err = errors.Join(err, checkErr)
		}
	}

	return err
}

// check evaluates an organization's host lists (settings that list the hosts matching a selector), and stores the ones
// whose new value is due. A new value has to wait first, so that many hosts enrolling at the same time cause one update
// instead of many.
func (l *HostLister) check(ctx context.Context, view *state.View, orgID string, orgState *listerState) error {
	now := view.Now()
	start := time.Now()
	orgState.settled.Store(nil)

	// orgState.next is the end of the pause that the previous check set below.
	if now.Before(orgState.next) || !lookup.OrganizationExists(view, orgID) {
		return nil
	}

	reads := state.NewWatchSet()
	outdated := outdatedHostLists(view.Watched(reads), orgID)

	// Remember which rows the lists depend on, so that Step can skip the organization until one of them changes.
	if len(outdated) == 0 {
		orgState.settled.Store(&settledLists{view.Position(), reads.Take()})
	}

	var due []string
	waiting := map[string]listChange{}
	for _, list := range outdated {
		if change := orgState.observe(list.key, list.value, now); change.isDue(now) {
			due = append(due, list.key)
		} else {
			waiting[list.key] = change
		}
	}

	orgState.differs = waiting

	// Pause in proportion to the cost of the check, so that one organization takes only a small share of the leader's
	// time. l.slow runs slow checks in the background. A HostLister without it never pauses.
	if l.slow != nil {
		orgState.next = now.Add(20 * time.Since(start))
	}

	for _, key := range due {
		if err := view.Guard().Isolate("update host list", key, func() error { return l.update(ctx, key) }); err != nil {
			return fmt.Errorf("update the list of hosts %s: %w", key, err)
		}
	}

	return nil
}

// outdatedList is a stored host list together with the value that its selector yields now.
type outdatedList struct {
	key   string          // of its SettingRow or HostListRow
	value json.RawMessage // nil if the selector fails
}

// outdatedHostLists returns an organization's host lists whose stored value is wrong, or that have a problem.
func outdatedHostLists(r state.Reader, orgID string) (outdated []outdatedList) {
	roster := NewRoster(r, orgID)
	matching := map[string][]model.ListedHost{} // by selector, because lists often share one
	for _, row := range HostListSettings(r, orgID) {
		hosts, known := matching[row.Hosts]
		if !known {
			hosts, _ = fleet.ListHosts(r, orgID, row.Hosts) // HostLister.update reports the error
			matching[row.Hosts] = hosts
		}

		var value json.RawMessage
		if hosts != nil {
			value = model.ToJSON(roster.members(storedList(row), hosts))
		}

		if !bytes.Equal(value, row.Value) || row.Problem != "" {
			outdated = append(outdated, outdatedList{row.Key(), value})
		}
	}

	for _, row := range state.List[model.HostListRow](r, model.ObjectsOf(orgID)) {
		value, err := listHosts(r, orgID, olderList(r, row))
		isUnused := len(revision.SettingsWithSource(r, orgID, row.ListSource)) == 0
		if isUnused || (err == nil && !bytes.Equal(value, row.Members)) {
			outdated = append(outdated, outdatedList{row.Key(), value})
		}
	}

	return outdated
}

// update recomputes a host list and stores it like any other setting change, with a rollout. If that is refused, the
// list keeps its value and the error is stored as its problem.
func (l *HostLister) update(ctx context.Context, key string) error {
	err := l.store.Update(ctx, func(tx *state.Tx) error { return refreshHostList(tx, key) })

	// The changes do not fit one commit, so try again and leave them to the Planner.
	if model.CodeOf(err) == model.TooLarge {
		err = l.store.Update(ctx, func(tx *state.Tx) error {
			DeferChanges(tx)
			return refreshHostList(tx, key)
		})
	}

	if err == nil {
		return nil
	}

	if panics.Is(err) {
		return errors.Join(err, l.store.Update(ctx, func(tx *state.Tx) error { return reportHostList(tx, key, err.Error()) }))
	}

	switch model.CodeOf(err) {
	case model.Unavailable, model.NotFound:
		// The cluster is busy, or the list's owner is gone. A later check retries if necessary.
		return nil
	case model.Invalid, model.Conflict, model.TooLarge:
		problem := agents.Truncate(err.Error(), agents.MaxError)
		return l.store.Update(ctx, func(tx *state.Tx) error { return reportHostList(tx, key, problem) })
	}

	return err
}

// refreshHostList stores the current value of a host list, and starts a rollout that ignores maintenance windows.
func refreshHostList(tx *state.Tx, key string) error {
	tx.SetActor("")
	if older, ok := state.Edit[model.HostListRow](tx, key); ok {
		return refreshOlderList(tx, older)
	}

	row, ok := state.Get[model.SettingRow](tx, key)
	if !ok || row.Hosts == "" {
		return nil
	}

	value, err := listHosts(tx.Untracked(), row.Owner.OrgID, storedList(row))
	if err != nil {
		return err
	}

	if err := storeHostList(tx, row, value); err != nil {
		return err
	}

	_, err = BeginRollout(tx, newListRollout(tx, row.Owner.OrgID, key), model.Waves{})
	return err
}

// newListRollout returns the row of a rollout that delivers the new members of a host list. It does not store it.
func newListRollout(tx *state.Tx, orgID, key string) *model.RolloutRow {
	ro := NewRollout(tx, orgID)
	ro.HostList = key
	ro.Clearance.AnyTime = true
	return ro
}

// refreshOlderList is like refreshHostList, for a selector that only some hosts have. It deletes the row once no host
// has the selector.
func refreshOlderList(tx *state.Tx, row *model.HostListRow) (err error) {
	w := &write{
		orgID:   row.OrgID,
		earlier: tx.Snapshot(),
		names:   revision.SettingsWithSource(tx, row.OrgID, row.ListSource),
	}

	if len(w.names) == 0 {
		state.Delete[model.HostListRow](tx, row.Key())
		return nil
	}

	if row.Members, err = listHosts(tx.Untracked(), row.OrgID, olderList(tx, row)); err != nil {
		return err
	}

	if err := state.Put(tx, row); err != nil {
		return err
	}

	_, err = w.beginRollout(tx, newListRollout(tx, row.OrgID, row.Key()), model.Waves{})
	return err
}

// reportHostList stores and logs why a list is out of date.
func reportHostList(tx *state.Tx, key, problem string) error {
	tx.SetActor("")
	row, ok := state.Edit[model.SettingRow](tx, key)
	if !ok || row.Hosts == "" || row.Problem == problem {
		return nil
	}

	row.Problem = problem
	if err := state.Put(tx, row); err != nil {
		return err
	}

	line := fmt.Sprintf("the list of hosts %s/settings/%s is out of date: %s",
		lookup.OwnerPath(tx, row.Owner), row.Name, problem)
	return notify.Log(tx, model.OtherLogOf(row.Owner.OrgID), "", "", line)
}

// RefreshRestoredLists computes the members of the host lists that a revert has restored. The history has only the
// members from the time of the revision.
func RefreshRestoredLists(tx *state.Tx, diff revision.Diff) error {
	for _, list := range HostListSettings(tx, diff.OrgID) {
		if !diff.Before.Has(state.NameOf(list)) {
			continue
		}

		value, err := listHosts(tx.Untracked(), diff.OrgID, storedList(list))
		if err != nil {
			return err
		}

		if err := storeHostList(tx, list, value); err != nil {
			return err
		}
	}

	return nil
}
