// Package gate enforces an environment's gates: approval by a second person, maintenance windows, and a limit on how
// many hosts change at the same time. It decides whether a transaction may commit now, and stores the requests that
// have to wait. See DESIGN.md.
package gate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // all nodes must know the time zones of windows

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Durations and limits of gates.
const (
	approvalWindow = time.Hour        // how long a changed host counts toward a person's approval limit
	capRetry       = 10 * time.Second // delay before retrying work that hit the limit of concurrent hosts
)

// Request describes who makes a write, and what may exempt it from the gates.
type Request struct {
	OrgID      string
	Actor      model.Actor
	ApproverID string // the second person who has approved it, or ""
	Emergency  string // the reason for bypassing all gates; the caller checks the permission
}

// Verdict is the result of checking a transaction against the gates.
type Verdict struct {
	Gated     []string  // sorted ids of the environments whose gates apply
	Hosts     int       // how many hosts the transaction changes in those environments
	Approval  bool      // the transaction needs approval
	NotBefore time.Time // zero unless it has to wait for a window or for other hosts
	Reasons   []string  // why it needs approval or has to wait
	Editors   []string  // ids of the people who wrote what it runs, and may not approve it
	Notes     []string  // remarks about hosts that will wait in its rollout

	effects effects
}

// Holds reports whether the transaction must not be committed now.
func (v Verdict) Holds() bool { return v.Approval || !v.NotBefore.IsZero() }

// Person returns the id of the user that an actor counts as. An API key counts as its owner.
func Person(r state.Reader, actor model.Actor) string { return account.Person(r, actor) }

// Examine checks what a transaction has written against the gates of the affected environments. Call it after the last
// write. If the verdict holds the transaction, discard the transaction and Store the request. Otherwise call Clear
// before committing.
func Examine(tx *state.Tx, req Request) (Verdict, error) {
	e, err := effectsOf(tx, req.OrgID)
	if err != nil || len(e.hosts) == 0 {
		return Verdict{Editors: editorsOf(tx)}, err
	}

	v := Verdict{Gated: slices.Sorted(maps.Keys(e.hosts)), effects: e, Editors: editorsOf(tx)}
	all := map[string]bool{} // a host that moves appears in two environments
	for _, envID := range v.Gated {
		maps.Copy(all, e.hosts[envID])
		if req.Emergency == "" {
			v.examineEnvironment(tx, req, envID)
		}
	}

	v.Hosts = len(all)
	return v, nil
}

// examineEnvironment adds the requirements of one environment's gates (approval, maintenance windows and a limit on
// concurrent hosts) to the verdict v.
func (v *Verdict) examineEnvironment(tx *state.Tx, req Request, envID string) {
	prefix := "environment " + lookup.EnvironmentName(tx.Before(), envID) + ": "
	if reason := v.effects.approvalReason(tx, envID, Person(tx, req.Actor)); reason != "" && req.ApproverID == "" {
		v.Approval = true
		v.Reasons = append(v.Reasons, prefix+"a second person must approve, because "+reason)
	}

	// A host needs an open maintenance window and a free place, of which there is one for each host that may change
	// concurrently. drivenHosts are the hosts on whose machines a platform's driver would start working, for example to
	// stop them. Without any, all work goes through rollouts, which wait for windows and places on their own. The request
	// can then commit, and only gets a note.
	gates := v.effects.gates[envID]
	capacity := NewPlaces(tx.Before(), req.OrgID, envID, gates)
	drivenHosts := v.effects.atOnce[envID]
	if len(drivenHosts) == 0 {
		if reason := capacity.closedReason(); reason != "" && len(Rollouts(tx)) > 0 {
			v.Notes = append(v.Notes, prefix+reason+", and its hosts wait until then")
		}

		return
	}

	// Driver work starts as soon as it is committed, so the whole request has to wait if any of its hosts does.
	for _, hostID := range drivenHosts {
		if reason := capacity.Take(hostID, false); reason != "" {
			v.Reasons = append(v.Reasons, prefix+reason)

			// Try again when the next window opens, but no sooner than after capRetry.
			v.NotBefore = slices.MaxFunc([]time.Time{v.NotBefore, capacity.opens, tx.Now().Add(capRetry)}, time.Time.Compare)
			break
		}
	}

	// Conflict with any concurrent transaction that starts work here, so that both cannot take the last place.
	TrackPlaces(tx, req.OrgID, envID, gates)
}

// approvalReason explains why a person needs approval for these effects in an environment, or returns "".
func (e effects) approvalReason(tx *state.Tx, envID, person string) string {
	limit := e.gates[envID].ApprovalAbove
	changesNoHost := len(e.hosts[envID]) == 0 && !e.future[envID]
	if why := cmp.Or(e.weakened[envID], e.required[envID]); why != "" || limit == nil || changesNoHost {
		return why
	}

	if *limit == 0 {
		return "every change requires approval"
	}

	if n := len(e.used(tx, envID, person).Changed); n > *limit {
		return fmt.Sprintf("one person would change %d hosts within an hour, and the limit is %d", n, *limit)
	}

	return ""
}

// used returns a person's recent activity in an environment, including the hosts that these effects change.
func (e effects) used(tx *state.Tx, envID, person string) *model.GateUseRow {
	use := useOf(tx, envID, person)
	for id := range e.hosts[envID] {
		use.Changed[id] = tx.Now()
	}

	return use
}

// useOf returns a copy of a person's recent activity in an environment: the hosts that they changed within
// approvalWindow, and their session approvals and consoles that have not expired.
func useOf(r state.Reader, envID, person string) *model.GateUseRow {
	use := &model.GateUseRow{
		EnvID:    envID,
		Person:   person,
		Changed:  map[string]time.Time{},
		Sessions: map[string]time.Time{},
		Consoles: map[string]model.Console{},
	}

	if old, ok := state.Get[model.GateUseRow](r, use.Key()); ok {
		maps.Copy(use.Changed, old.Changed)
		maps.Copy(use.Sessions, old.Sessions)
		maps.Copy(use.Consoles, old.Consoles)
	}

	maps.DeleteFunc(use.Changed, func(_ string, at time.Time) bool { return r.Now().Sub(at) >= approvalWindow })
	maps.DeleteFunc(use.Sessions, func(_ string, until time.Time) bool { return !r.Now().Before(until) })
	maps.DeleteFunc(use.Consoles, func(_ string, console model.Console) bool { return !r.Now().Before(console.Until) })
	return use
}

// record adds the changed hosts to a person's recent activity in each environment that has an approval limit.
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

// Clear records that a transaction has passed the environments' gates (approvals and maintenance windows). It stores a
// clearance in the transaction's rollouts, which says who made the request and whether it was approved or an emergency.
// An emergency bypasses the gates, so it is reported to the organization with the description of the write. Unless the
// write was an emergency or approved, its hosts count toward the person's approval limit.
func Clear(tx *state.Tx, req Request, v Verdict, description string) error {
	clearance := model.Clearance{
		Person:    Person(tx, req.Actor),
		Approved:  req.ApproverID != "",
		Approver:  req.ApproverID,
		Emergency: req.Emergency != "" && len(v.Gated) > 0,
		OwnedBy:   req.Actor,
	}

	for _, stored := range Rollouts(tx) {
		// A rollout that is resumed or retried keeps its original clearance, and can gain the emergency flag.
		ro := *stored
		old, isOlder := state.Get[model.RolloutRow](tx.Before(), ro.Key())
		if isOlder {
			ro.Clearance.Emergency = ro.Clearance.Emergency || clearance.Emergency
		} else {
			ro.Clearance = clearance
		}

		// The approval of a resume covers all remaining hosts, so it can replace one that has lapsed.
		if !ro.Clearance.Approved && resumed(state.RowChange[model.RolloutRow]{Old: old, New: stored}) {
			ro.Clearance.Approved = clearance.Approved
			ro.Clearance.Approver = clearance.Approver
		}

		if err := state.Put(tx, &ro); err != nil {
			return err
		}
	}

	switch {
	case clearance.Emergency:
		names := strings.Join(environmentNames(tx.Before(), v.Gated), ", ")
		return report(tx, req.OrgID, "emergency",
			fmt.Sprintf("emergency: %s has passed the gates of %s (%s): %s", req.Actor.Name, names, description, req.Emergency))
	case clearance.Approved:
		return nil
	}

	return v.effects.record(tx, clearance.Person)
}

// CheckTurn checks the transaction in which a rollout runs its action on one host. Links and roles may have changed
// since the request was examined, so the action can reach hosts outside the rollout. Those hosts count toward the
// requester's approval limit. It returns a Conflict error if they exceed that limit.
func CheckTurn(tx *state.Tx, ro *model.RolloutRow) error {
	if ro.Clearance.Approved || ro.Clearance.Emergency {
		return nil
	}

	e, err := effectsOf(tx, ro.OrgID)
	if err != nil {
		return err
	}

	for envID, hosts := range e.hosts {
		// The rollout's own hosts were already counted when the request was examined.
		maps.DeleteFunc(hosts, func(id string, _ bool) bool {
			_, known := state.Get[model.RolloutHostRow](tx.Untracked(), model.RolloutHostKey(ro.Key(), id))
			return known
		})

		if e.approvalReason(tx, envID, ro.Clearance.Person) != "" {
			return model.Errorf(model.Conflict, "this needs approval because of the gates of an environment: "+
				"make the change on this host alone, which can be approved")
		}
	}

	return e.record(tx, ro.Clearance.Person)
}

// report sends a line to the notification channels of an organization, and logs it.
func report(tx *state.Tx, orgID, object, text string) error {
	text = model.PlainText(text)
	if err := notify.Log(tx, model.NotificationLogOf(orgID), "", "", text); err != nil {
		return err
	}

	return notify.Organization(tx, model.NoticeGate, orgID, object, text)
}

// environmentNames returns the sorted names of the environments that still exist.
func environmentNames(r state.Reader, ids []string) []string {
	names := []string{}
	for _, id := range ids {
		if name := lookup.EnvironmentName(r, id); name != "" {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}
