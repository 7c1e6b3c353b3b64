package gate

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A session can change a host in any way, so opening one counts as a change: toward the person's approval limit, within
// a maintenance window, and under the limit of concurrent hosts. A session that the gates refuse cannot wait, because a
// person is waiting for it. They can ask for an approval instead, which exempts the host for an hour.

// Limits of sessions.
const (
	sessionValidity = time.Hour // how long an approval allows sessions on a host, and how long a console counts
	maxSessions     = 100       // approved hosts, and open consoles, that one person may have in an environment
)

// sessionRequest is a note that a transaction exempts sessions on a host from the gates.
type sessionRequest struct{ envID, hostID string }

// OpenSessions allows an actor to open sessions on a host for an hour, and returns when that ends. Examine holds the
// transaction until it is approved. It can fail with a Conflict error.
func OpenSessions(tx *state.Tx, host *model.HostRow, actor model.Actor) (time.Time, error) {
	if gatesOf(tx, host).IsZero() {
		return time.Time{}, model.Errorf(model.Conflict, "sessions on host %q need no approval: use muster ssh", host.Name)
	}

	use := useOf(tx, host.EnvID(), Person(tx, actor))
	use.Sessions[host.ID] = tx.Now().Add(sessionValidity)
	if len(use.Sessions) > maxSessions {
		return time.Time{}, model.Errorf(model.Conflict,
			"%d hosts of the environment are open to you already: wait until the hour of one has ended", maxSessions)
	}

	Declare(tx, []string{host.ID}, "sessions")
	tx.Note(sessionRequest{host.EnvID(), host.ID})
	return use.Sessions[host.ID], state.Put(tx, use)
}

func (e effects) addSessionRequests(tx *state.Tx) {
	for _, request := range state.Notes[sessionRequest](tx) {
		if e.touch(request.envID) {
			e.hosts[request.envID][request.hostID] = true
			e.required[request.envID] = "it exempts sessions from the gates"
		}
	}
}

// isExempt reports whether no gate applies to a person's sessions on a host.
func isExempt(r state.Reader, host *model.HostRow, person string) bool {
	return gatesOf(r, host).IsZero() || !useOf(r, host.EnvID(), person).Sessions[host.ID].IsZero()
}

func errSessionNeedsApproval(reason string) error {
	return model.Errorf(model.Forbidden, "a session on this host needs approval, because %s: "+
		"ask with muster session request. The approval is valid for an hour", reason).WithKind(model.KindNeedsApproval, "")
}

// CheckSession returns a Forbidden error if an actor may not continue a session on a host. That is the case once its
// approval has ended, unless it needs none and a maintenance window is open.
func CheckSession(r state.Reader, host *model.HostRow, actor model.Actor) error {
	if isExempt(r, host, Person(r, actor)) {
		return nil
	}

	gates := gatesOf(r, host)
	if gates.ApprovalAbove != nil && *gates.ApprovalAbove == 0 {
		return errSessionNeedsApproval("every change does")
	}

	if places := NewPlaces(r, host.OrgID, host.EnvID(), gates); places.IsClosedFor(host.ID) {
		return errSessionNeedsApproval(places.closedReason())
	}

	return nil
}

// CheckNewSession is like CheckSession, and also applies the limits on numbers of hosts.
func CheckNewSession(r state.Reader, host *model.HostRow, actor model.Actor) error {
	person := Person(r, actor)
	if err := CheckSession(r, host, actor); err != nil || isExempt(r, host, person) {
		return err
	}

	// A session that stays open keeps counting after its hour.
	gates := gatesOf(r, host)
	open := openSessions(r, host.EnvID())
	changed := useOf(r, host.EnvID(), person).Changed
	for _, id := range append(open[person], host.ID) {
		changed[id] = r.Now()
	}

	if limit := gates.ApprovalAbove; limit != nil && len(changed) > *limit {
		return errSessionNeedsApproval(
			fmt.Sprintf("you would change %d hosts within an hour, and the limit is %d", len(changed), *limit))
	}

	places := NewPlaces(r, host.OrgID, host.EnvID(), gates)
	places.load()
	for _, ids := range open {
		for _, id := range ids {
			places.busy[id] = true
		}
	}

	if reason := places.WaitReason(host.ID, false); reason != "" {
		return errSessionNeedsApproval(reason)
	}

	return nil
}

// openSessions returns the IDs of an environment's hosts with an open session or console, by person.
func openSessions(r state.Reader, envID string) map[string][]string {
	hosts := map[string][]string{}
	for _, session := range state.List[model.HostSessionRow](r, model.OpenSessionsIn(envID)) {
		hosts[session.Person] = append(hosts[session.Person], session.HostID)
	}

	for _, use := range state.List[model.GateUseRow](r, model.ObjectsOf(envID)) {
		for _, console := range use.Consoles {
			if r.Now().Before(console.Until) {
				hosts[use.Person] = append(hosts[use.Person], console.HostID)
			}
		}
	}

	return hosts
}

// BeginSession passes a new session through the gates, in the transaction that stores it. It returns the errors of
// CheckNewSession.
func BeginSession(tx *state.Tx, host *model.HostRow, actor model.Actor) error {
	person := Person(tx, actor)
	if isExempt(tx, host, person) {
		return nil
	}

	// The check must not see the new session, so these reads make concurrent sessions and turns conflict.
	gates := gatesOf(tx, host)
	TrackPlaces(tx, host.OrgID, host.EnvID(), gates)
	openSessions(tx, host.EnvID())
	if err := CheckNewSession(tx.Before(), host, actor); err != nil || gates.ApprovalAbove == nil {
		return err
	}

	use := useOf(tx, host.EnvID(), person)
	use.Changed[host.ID] = tx.Now()
	return state.Put(tx, use)
}

// BeginConsole is like BeginSession, for a graphical console. If the host's environment has gates, the console counts
// as open until EndConsole is called with the same ID, and the caller must close it within limit. Otherwise limit is 0.
func BeginConsole(tx *state.Tx, host *model.HostRow, actor model.Actor, id string) (limit time.Duration, err error) {
	if err := BeginSession(tx, host, actor); err != nil || gatesOf(tx, host).IsZero() {
		return 0, err
	}

	use := useOf(tx, host.EnvID(), Person(tx, actor))
	if len(use.Consoles) >= maxSessions {
		return 0, model.Errorf(model.Conflict, "you have %d open consoles in this environment: close one", maxSessions)
	}

	use.Consoles[id] = model.Console{HostID: host.ID, Until: tx.Now().Add(sessionValidity)}
	return sessionValidity, state.Put(tx, use)
}

// EndConsole records that a console from BeginConsole is closed.
func EndConsole(tx *state.Tx, envID string, actor model.Actor, id string) error {
	use := useOf(tx, envID, Person(tx, actor))
	if _, isOpen := use.Consoles[id]; !isOpen {
		return nil
	}

	delete(use.Consoles, id)
	return state.Put(tx, use)
}
