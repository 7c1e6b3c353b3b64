// Package gate decides whether a transaction may change the hosts of environments with gates, and keeps the requests
// that must wait. See DESIGN.md.
package gate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // all nodes must know the time zones of windows

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/state"
)

// Periods of gates.
const (
	countedFor  = time.Hour        // a changed host counts towards approval
	sessionFor  = time.Hour        // an approval opens a host
	capRetry    = 10 * time.Second // after which work that found the cap reached is tried again
	maxSessions = 100              // hosts of an environment that are open to one person
)

// Request says who makes a write, and what lets it pass.
type Request struct {
	OrgID     string
	Actor     model.JobActor
	Approved  bool
	Emergency string // the reason; the caller checks the right
}

// Verdict is what the gates say about a transaction.
type Verdict struct {
	Gated     []string  // ids of the environments whose gates apply, sorted
	Hosts     int       // that the transaction changes in them
	Approval  bool      // it needs approval
	NotBefore time.Time // zero unless it must wait for a window or for other hosts
	Reasons   []string  // for both
	Notes     []string  // about hosts that will wait in its rollout

	effects effects
	editors []string
}

// Holds reports whether the transaction must not be committed now.
func (v Verdict) Holds() bool { return v.Approval || !v.NotBefore.IsZero() }

// Person returns the id of the user as whom an actor counts. For a key that is who has its secret.
func Person(r state.Reader, actor model.JobActor) string {
	if k, ok := state.Get[model.ApplicationKeyRow](r, actor.KeyID); ok && k.Person != "" {
		return k.Person
	}

	return cmp.Or(actor.UserID, actor.KeyID)
}

// Examine returns the verdict on what a transaction has written. Call it after the last write, and then Clear unless
// the verdict holds.
func Examine(tx *state.Tx, req Request) (Verdict, error) {
	e, err := effectsOf(tx, req.OrgID)
	if err != nil || len(e.hosts) == 0 {
		return Verdict{}, err
	}

	v := Verdict{Gated: slices.Sorted(maps.Keys(e.hosts)), effects: e, editors: editorsOf(tx)}
	all := map[string]bool{}
	for _, envID := range v.Gated {
		maps.Copy(all, e.hosts[envID])
		if req.Emergency != "" {
			continue
		}

		in := "environment " + environmentName(tx.Before(), envID) + ": "
		if why := e.needsApproval(tx, envID, Person(tx, req.Actor)); why != "" && !req.Approved {
			v.Approval = true
			v.Reasons = append(v.Reasons, in+"a second person must approve, since "+why)
		}

		places := NewPlaces(tx.Before(), req.OrgID, envID, e.gates[envID])
		for _, hostID := range e.atOnce[envID] {
			if why := places.Take(hostID, false); why != "" {
				v.Reasons = append(v.Reasons, in+why)
				v.NotBefore = slices.MaxFunc([]time.Time{v.NotBefore, places.opens, tx.Now().Add(capRetry)}, time.Time.Compare)
				break
			}
		}

		if why := places.closed(); why != "" && len(e.atOnce[envID]) == 0 && len(Rollouts(tx)) > 0 {
			v.Notes = append(v.Notes, in+why+", and its hosts wait until then")
		}

		if len(e.atOnce[envID]) > 0 {
			TrackPlaces(tx, req.OrgID, envID, e.gates[envID])
		}
	}

	v.Hosts = len(all)
	return v, nil
}

// needsApproval returns why a person may not have the effects in an environment alone, or "".
func (e effects) needsApproval(tx *state.Tx, envID, person string) string {
	limit := e.gates[envID].ApprovalAbove
	if why := e.weakened[envID]; why != "" || limit == nil || len(e.hosts[envID]) == 0 {
		return why
	}

	if *limit == 0 {
		return "every change needs that"
	}

	if n := len(e.used(tx, envID, person).Changed); n > *limit {
		return fmt.Sprintf("one person would change %d hosts within an hour, and the limit is %d", n, *limit)
	}

	return ""
}

// used returns a person's use of an environment with the effects added.
func (e effects) used(tx *state.Tx, envID, person string) *model.GateUseRow {
	use := useOf(tx, envID, person)
	for id := range e.hosts[envID] {
		use.Changed[id] = tx.Now()
	}

	return use
}

// useOf returns a copy of what still counts of a person's use of an environment.
func useOf(r state.Reader, envID, person string) *model.GateUseRow {
	use := &model.GateUseRow{
		EnvID:    envID,
		Person:   person,
		Changed:  map[string]time.Time{},
		Sessions: map[string]time.Time{},
	}

	if old, ok := state.Get[model.GateUseRow](r, use.Key()); ok {
		maps.Copy(use.Changed, old.Changed)
		maps.Copy(use.Sessions, old.Sessions)
	}

	maps.DeleteFunc(use.Changed, func(_ string, at time.Time) bool { return r.Now().Sub(at) >= countedFor })
	maps.DeleteFunc(use.Sessions, func(_ string, until time.Time) bool { return !r.Now().Before(until) })
	return use
}

// record counts the changed hosts for a person.
func (e effects) record(tx *state.Tx, person string) error {
	for envID, hosts := range e.hosts {
		if e.gates[envID].ApprovalAbove == nil || len(hosts) == 0 {
			continue
		}

		if err := state.Put(tx, e.used(tx, envID, person)); err != nil {
			return err
		}
	}

	return nil
}

// cleared is a function that OnCleared has noted.
type cleared func(model.Clearance) error

// OnCleared makes Clear call f with the clearance of the transaction. Work that begins rollouts later passes it on to
// them.
func OnCleared(tx *state.Tx, f func(model.Clearance) error) { tx.Note(cleared(f)) }

// Clear records that a transaction has passed the gates: it counts the hosts, marks the rollouts, and reports an
// emergency. what describes the write.
func Clear(tx *state.Tx, req Request, v Verdict, what string) error {
	c := model.Clearance{
		Person:    Person(tx, req.Actor),
		Approved:  req.Approved,
		Emergency: req.Emergency != "" && len(v.Gated) > 0,
	}

	for _, found := range Rollouts(tx) {
		ro := *found
		if _, older := state.Get[model.RolloutRow](tx.Before(), ro.Key()); older {
			ro.Clearance.Emergency = ro.Clearance.Emergency || c.Emergency
		} else {
			ro.Clearance = c
		}

		if err := state.Put(tx, &ro); err != nil {
			return err
		}
	}

	for _, f := range state.Notes[cleared](tx) {
		if err := f(c); err != nil {
			return err
		}
	}

	switch {
	case c.Emergency:
		names := strings.Join(environmentNames(tx.Before(), v.Gated), ", ")
		return report(tx, req.OrgID, "emergency",
			fmt.Sprintf("emergency: %s has passed the gates of %s (%s): %s", req.Actor.Name, names, what, req.Emergency))
	case c.Approved:
		return nil
	}

	return v.effects.record(tx, c.Person)
}

// CheckTurn counts what the turn of a host does beyond the hosts of its rollout, since links and roles may have changed
// after the request. Error: Conflict, if that needs approval.
func CheckTurn(tx *state.Tx, ro *model.RolloutRow) error {
	if ro.Clearance.Approved || ro.Clearance.Emergency {
		return nil
	}

	e, err := effectsOf(tx, ro.OrgID)
	if err != nil {
		return err
	}

	for envID, hosts := range e.hosts {
		maps.DeleteFunc(hosts, func(id string, _ bool) bool {
			_, known := state.Get[model.RolloutHostRow](tx.Untracked(), model.RolloutHostKey(ro.Key(), id))
			return known
		})

		if e.needsApproval(tx, envID, ro.Clearance.Person) != "" {
			return model.Errorf(model.Conflict, "this needs approval because of the gates of an environment: "+
				"make the change on this host alone, which can be approved")
		}
	}

	return e.record(tx, ro.Clearance.Person)
}

// report sends a line to the notification channels of an organization, and logs it.
func report(tx *state.Tx, orgID, object, text string) error {
	text = model.PlainText(text)
	return cmp.Or(notify.Log(tx, model.NotificationLogOf(orgID), "", "", text),
		notify.Organization(tx, model.NoticeGate, orgID, object, text))
}

func environmentName(r state.Reader, id string) string {
	if e, ok := state.Get[model.EnvironmentRow](r, id); ok {
		return e.Name
	}

	return ""
}

// environmentNames returns the sorted names of the environments that still exist.
func environmentNames(r state.Reader, ids []string) []string {
	names := []string{}
	for _, id := range ids {
		if name := environmentName(r, id); name != "" {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}

// sessionsNeedApproval reports whether a host is closed to sessions until one is approved.
func sessionsNeedApproval(r state.Reader, h *model.HostRow) bool {
	e, ok := state.Get[model.EnvironmentRow](r, h.EnvID())
	return ok && e.Gates.ApprovalAbove != nil && *e.Gates.ApprovalAbove == 0 && inService(r, h.ID)
}

// CheckSession returns Forbidden if a session on a host needs an approval that the actor does not have.
func CheckSession(r state.Reader, h *model.HostRow, actor model.JobActor) error {
	if !sessionsNeedApproval(r, h) || !useOf(r, h.EnvID(), Person(r, actor)).Sessions[h.ID].IsZero() {
		return nil
	}

	return model.Errorf(model.Forbidden,
		"a session on this host needs approval, which holds for an hour: ask with muster host session request")
}

// OpenSessions opens a host to the sessions of an actor for an hour, and returns the end. The gates hold the
// transaction until it is approved. Error: Conflict.
func OpenSessions(tx *state.Tx, h *model.HostRow, actor model.JobActor) (time.Time, error) {
	if !sessionsNeedApproval(tx, h) {
		return time.Time{}, model.Errorf(model.Conflict, "sessions on host %q need no approval: use muster ssh", h.Name)
	}

	use := useOf(tx, h.EnvID(), Person(tx, actor))
	use.Sessions[h.ID] = tx.Now().Add(sessionFor)
	if len(use.Sessions) > maxSessions {
		return time.Time{}, model.Errorf(model.Conflict,
			"%d hosts of the environment are open to you already: wait until the hour of one has ended", maxSessions)
	}

	Declare(tx, []string{h.ID}, "sessions")
	return use.Sessions[h.ID], state.Put(tx, use)
}
