package orchestrate

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/fleet"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

const (
	maxHostLists = 200              // settings with hosts in an organization
	listSettles  = 5 * time.Second  // for which the hosts of a list must stay the same before they are stored
	listMostLate = 30 * time.Second // after which they are stored although they still change
)

// ErrHostList is in the errors about the selector of a setting. They may name any environment, role or application.
var ErrHostList = errors.New("the list of hosts cannot be made")

// listHosts returns the value of a setting with hosts. Give it an untracked reader: the duty corrects what a concurrent
// write changes.
func listHosts(r state.Reader, orgID, key, text string) (json.RawMessage, error) {
	var hosts []model.ListedHost
	l, err := fleet.NewHostList(r, orgID, text)
	if err == nil {
		hosts, err = l.Hosts()
	}

	if err != nil {
		return nil, &model.Error{
			Code:     model.Invalid,
			Messages: []string{fmt.Sprintf("setting %q: hosts: %v", key, err)},
			Err:      ErrHostList,
		}
	}

	return model.ToJSON(hosts), nil
}

// fillHostList sets the value of a setting with hosts. In a site or an import, the selector may name what is created
// later, so the value waits for the end. Errors: Invalid, Conflict (there are too many).
func (p *settingWriter) fillHostList(tx *state.Tx, doc *model.Setting, old *model.SettingRow) (err error) {
	orgID := p.owner.OrgID
	wasList := old != nil && old.Hosts != ""
	if !wasList && len(state.Keys[model.SettingRow](tx, model.HostListsOf(orgID))) >= maxHostLists {
		return model.Errorf(model.Conflict,
			"this organization has %d lists of hosts, which is the maximum: share one at a role or an environment", maxHostLists)
	}

	switch {
	case !collectedBy(tx).active && !isImporting(tx.Untracked(), orgID):
		doc.Value, err = listHosts(tx.Untracked(), orgID, doc.Key, doc.Hosts)
	case wasList:
		doc.Value = old.Value
	default:
		doc.Value = json.RawMessage("[]")
	}

	return err
}

// storeHostList stores another value of a list, and runs the handlers.
func storeHostList(tx *state.Tx, old *model.SettingRow, value json.RawMessage) error {
	row := *old
	row.Problem = ""
	if bytes.Equal(value, old.Value) {
		return state.Put(tx, &row)
	}

	row.Value = value
	row.Version = old.Version + 1
	return withHandlers(tx, row.Owner, []string{row.Name}, Trigger{Handlers: true}, func() error {
		return state.Put(tx, &row)
	})
}

// HostListSettings returns the settings with hosts of an organization, without those that are being deleted.
func HostListSettings(r state.Reader, orgID string) (all []*model.SettingRow) {
	for _, row := range state.List[model.SettingRow](r, model.HostListsOf(orgID)) {
		if lookup.OwnerExists(r, row.Owner) == nil {
			all = append(all, row)
		}
	}

	return all
}

// resolveHostLists computes the lists at the end of a site's writes: those that it wrote, and those whose hosts it
// changed.
func resolveHostLists(tx *state.Tx, orgID string) error {
	if err := checkHostLists(tx, orgID); err != nil {
		return err
	}

	for _, row := range HostListSettings(tx, orgID) {
		value, err := listHosts(tx.Untracked(), orgID, row.Name, row.Hosts)
		if old, ok := state.Get[model.SettingRow](tx.Before(), row.Key()); ok && old.Version == row.Version {
			if err != nil || bytes.Equal(value, row.Value) {
				continue
			}

			// What differed before is left to the duty, since the author may have no right to it.
			if previous, _ := listHosts(tx.Before(), orgID, row.Name, row.Hosts); bytes.Equal(previous, value) {
				continue
			}
		}

		if err == nil {
			err = storeHostList(tx, row, value)
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// CheckHostLists refuses a transaction that breaks the selector of a list from outside, or lets machines choose whether
// they match it. Call it after the last write. Error: Conflict.
func CheckHostLists(tx *state.Tx, orgID string) error {
	if collectedBy(tx).active || len(state.Changed[model.RoleRow](tx))+len(state.Changed[model.EnvironmentRow](tx))+
		len(state.Changed[model.ApplicationRow](tx)) == 0 {
		return nil
	}

	return checkHostLists(tx, orgID)
}

func checkHostLists(tx *state.Tx, orgID string) error {
	for _, row := range HostListSettings(tx, orgID) {
		if old, ok := state.Get[model.SettingRow](tx.Before(), row.Key()); !ok || old.Hosts != row.Hosts {
			continue
		}

		_, err := fleet.NewHostList(tx.Untracked(), orgID, row.Hosts)
		if err == nil {
			continue
		}

		if _, earlier := fleet.NewHostList(tx.Before(), orgID, row.Hosts); earlier == nil {
			text := fmt.Sprintf("the list of hosts %s/settings/%s would no longer work, so change it first: %v",
				lookup.OwnerPath(tx.Untracked(), row.Owner), row.Name, err)
			return &model.Error{Code: model.Conflict, Messages: []string{text}, Err: ErrHostList}
		}
	}

	return nil
}

// HasHostLists reports whether a HostLister has anything to do. Use it with a watched view.
func HasHostLists(r state.Reader) bool {
	return len(state.Keys[model.SettingRow](r, model.AllHostLists)) > 0
}

// HostLister is the duty that keeps lists of hosts up to date. A new leader only begins the waiting again. It is not
// safe for concurrent use.
type HostLister struct {
	store Store
	orgs  sync.Map           // *listerState by the id of the organization
	slow  *limits.Background // nil outside of Work
}

// listerState is what a HostLister knows of one organization.
type listerState struct {
	next    time.Time // before which there is no check
	differs map[string]listChange
	settled atomic.Pointer[settledLists] // set by a check that has found nothing to do; Step owns it from then on
}

// settledLists says from what the lists of an organization were computed when they were right.
type settledLists struct {
	at        state.Position
	dependsOn state.Dependencies
}

// isSettled reports whether the lists are known to be right in a view.
func (s *listerState) isSettled(view *state.View) bool {
	settled := s.settled.Load()
	if settled == nil || (settled.at != view.Position() && view.DifferenceFrom(settled.at).Affects(settled.dependsOn)) {
		return false
	}

	settled.at = view.Position()
	return true
}

// listChange is a value of a list that is not stored yet.
type listChange struct {
	value        json.RawMessage
	first, since time.Time // when the list began to differ, and when it got this value
}

// NewHostLister returns a HostLister for one term of leadership.
func NewHostLister(s Store) *HostLister { return &HostLister{store: s} }

// Work calls Step each second until ctx ends or the store fails. wait returns when there may be lists.
func (l *HostLister) Work(ctx context.Context, wait func(ctx context.Context) error) error {
	l.slow = &limits.Background{}
	defer l.slow.Wait()
	for wait(ctx) == nil {
		if err := l.Step(ctx); err != nil {
			return err
		}

		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}

	return nil
}

// Step checks the lists of all organizations, and stores those that are due. Errors are those of the store.
func (l *HostLister) Step(ctx context.Context) (err error) {
	view, err := l.store.View(ctx)
	if err != nil {
		return err
	}

	orgs := map[string]bool{}
	for _, row := range state.List[model.SettingRow](view, model.AllHostLists) {
		orgs[row.Owner.OrgID] = true
	}

	l.orgs.Range(func(id, _ any) bool {
		if !orgs[id.(string)] {
			l.orgs.Delete(id)
		}

		return true
	})

	for id := range orgs {
		s, _ := l.orgs.LoadOrStore(id, &listerState{})
		if s.(*listerState).isSettled(view) {
			continue
		}

		if failure := l.slow.Do(id, func() error {
			return l.check(ctx, view, id, s.(*listerState))
		}); !errors.Is(failure, limits.ErrPending) {
			err = errors.Join(err, failure)
		}
	}

	return err
}

// check compares the lists of an organization with its hosts.
func (l *HostLister) check(ctx context.Context, view *state.View, orgID string, s *listerState) error {
	now := view.Now()
	start := time.Now()
	s.settled.Store(nil)
	if now.Before(s.next) || !lookup.OrgKept(view, orgID) || isImporting(view, orgID) {
		return nil
	}

	differs := map[string]listChange{}
	due := map[string]json.RawMessage{}
	values := map[string]json.RawMessage{}
	ws := state.NewWatchSet()
	rows := HostListSettings(view.Watched(ws), orgID)
	for _, row := range rows {
		value, known := values[row.Hosts]
		if !known {
			value, _ = listHosts(view.Watched(ws), orgID, row.Name, row.Hosts) // update reports the error
			values[row.Hosts] = value
		}

		if bytes.Equal(value, row.Value) && row.Problem == "" {
			continue
		}

		c, had := s.differs[row.ID]
		if !had {
			c.first = now
		}

		if !had || !bytes.Equal(c.value, value) {
			c.value = value
			c.since = now
		}

		differs[row.ID] = c
		if now.Sub(c.since) >= listSettles || now.Sub(c.first) >= listMostLate {
			due[row.ID] = value
		}
	}

	if len(differs) == 0 {
		s.settled.Store(&settledLists{view.Position(), ws.Take()})
	}

	maps.DeleteFunc(differs, func(id string, _ listChange) bool {
		_, ok := due[id]
		return ok
	})

	s.differs = differs
	elapsed := time.Since(start)
	if l.slow != nil { // an organization gets a small share of the leader's time
		s.next = now.Add(20 * elapsed)
	}

	for _, row := range rows {
		if _, ok := due[row.ID]; !ok {
			continue
		}

		if err := l.update(ctx, row.Key()); err != nil {
			return fmt.Errorf("update the list of hosts %s: %w", row.Key(), err)
		}
	}

	return nil
}

// update stores a list as an ordinary write with a rollout. If that is refused, the list keeps its value and gets a
// problem.
func (l *HostLister) update(ctx context.Context, key string) error {
	write := func(deferred bool) error {
		return l.store.Update(ctx, func(tx *state.Tx) error {
			tx.SetActor("")
			row, ok := state.Get[model.SettingRow](tx, key)
			if !ok || row.Hosts == "" {
				return nil
			}

			if deferred {
				DeferChanges(tx)
			}

			value, err := listHosts(tx.Untracked(), row.Owner.OrgID, row.Name, row.Hosts)
			if err == nil {
				err = storeHostList(tx, row, value)
			}

			if err == nil {
				ro := NewRollout(tx, row.Owner.OrgID)
				ro.Clearance.AnyTime = true
				_, err = BeginRollout(tx, ro, model.Waves{})
			}

			return err
		})
	}

	err := write(false)
	if model.CodeOf(err) == model.TooLarge {
		err = write(true)
	}

	switch code := model.CodeOf(err); {
	case err == nil, code == model.Unavailable, code == model.NotFound:
		// An earlier write is being planned, or the owner is gone.
		return nil
	case code != model.Invalid && code != model.Conflict && code != model.TooLarge:
		return err
	}

	return l.store.Update(ctx, func(tx *state.Tx) error {
		return reportHostList(tx, key, agents.Truncate(err.Error(), agents.MaxError))
	})
}

// reportHostList stores and logs why a list is out of date.
func reportHostList(tx *state.Tx, key, problem string) error {
	tx.SetActor("")
	row, ok := state.Edit[model.SettingRow](tx, key)
	if !ok || row.Hosts == "" || row.Problem == problem {
		return nil
	}

	row.Problem = problem
	line := fmt.Sprintf("the list of hosts %s/settings/%s is out of date: %s",
		lookup.OwnerPath(tx, row.Owner), row.Name, problem)
	return cmp.Or(state.Put(tx, row), notify.Log(tx, model.OtherLogOf(row.Owner.OrgID), "", "", line))
}
