package rollout

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// pacer applies the gates of environments to the hosts of one rollout: maintenance windows, and caps on how many hosts
// may change concurrently.
type pacer struct {
	r      state.Reader
	ro     *model.RolloutRow
	gates  map[string]model.Gates // empty if none applies
	places map[string]*gate.Places
	urgent []string // keys of the running emergency rollouts
}

func newPacer(r state.Reader, ro *model.RolloutRow) pacer {
	p := pacer{r: r, ro: ro, places: map[string]*gate.Places{}}
	if ro.Clearance.Emergency || changesNoMachine(ro, ro.Waves) {
		return p
	}

	p.gates = delivery.GatesOf(r, ro.OrgID)
	if len(p.gates) == 0 || actionOf(ro).executes() {
		return p
	}

	for _, other := range state.List[model.RolloutRow](r, model.ActiveRolloutsOf(ro.OrgID)) {
		if other.Clearance.Emergency && other.Halt == "" && !actionOf(other).executes() {
			p.urgent = append(p.urgent, other.Key())
		}
	}

	return p
}

// pacerIn returns the pacer for the turns that a transaction starts. It makes the transaction conflict with any other
// that takes or frees a place under a cap.
func pacerIn(tx *state.Tx, ro *model.RolloutRow) pacer {
	type key struct{ rollout string }
	return state.Cached(tx, key{ro.Key()}, func() pacer {
		for envID, g := range delivery.GatesOf(tx, ro.OrgID) {
			gate.TrackPlaces(tx, ro.OrgID, envID, g)
		}

		return newPacer(tx.Untracked(), ro)
	})
}

// placesOf returns the window and cap that apply to a host, or nil if there are none. A host is exempt if an emergency
// rollout is waiting behind its changes.
func (p pacer) placesOf(row *model.RolloutHostRow) *gate.Places {
	if len(p.gates) == 0 {
		return nil
	}

	h, ok := state.Get[model.HostRow](p.r, row.HostID)
	if !ok || !p.gates[h.EnvID()].Paces() || slices.ContainsFunc(p.urgent, func(key string) bool {
		return waitsBehind(p.r, key, row)
	}) {
		return nil
	}

	if p.places[h.EnvID()] == nil {
		p.places[h.EnvID()] = gate.NewPlaces(p.r, h.OrgID, h.EnvID(), p.gates[h.EnvID()])
	}

	return p.places[h.EnvID()]
}

// waitsBehind reports whether the rollout with the specified key still has work on row's host that must wait for row's
// changes.
func waitsBehind(r state.Reader, key string, row *model.RolloutHostRow) bool {
	later, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(key, row.HostID))
	return ok && later.State.Open() && len(row.Changes) > 0 &&
		(len(later.Changes) == 0 || row.Changes[0] < later.Changes[0])
}

// waitReason returns why a gate holds a host back, or "".
func (p pacer) waitReason(row *model.RolloutHostRow) string {
	if why := p.otherHostWaitReason(); why != "" {
		return why
	}

	if places := p.placesOf(row); places != nil {
		return places.WaitReason(row.HostID, p.ro.Clearance.AnyTime)
	}

	return ""
}

// take reports whether a host may begin, and then counts it as in progress.
func (p pacer) take(row *model.RolloutHostRow) bool {
	places := p.placesOf(row)
	return p.otherHostWaitReason() == "" && (places == nil || places.Take(row.HostID, p.ro.Clearance.AnyTime) == "")
}

// otherHostWaitReason returns why the rollout must wait for the maintenance window of a host that runs commands on
// behalf of others, or "". Such a host does not count toward a cap, because that could leave no room for the hosts that
// it serves.
func (p pacer) otherHostWaitReason() string {
	for _, id := range p.ro.Workflow.OtherHosts() {
		h, ok := state.Get[model.HostRow](p.r, id)
		if !ok {
			continue
		}

		windows := model.Gates{Windows: p.gates[h.EnvID()].Windows}
		if why := gate.NewPlaces(p.r, h.OrgID, h.EnvID(), windows).WaitReason(id, p.ro.Clearance.AnyTime); why != "" {
			return "for a host that runs its commands, " + why
		}
	}

	return ""
}

// admitted returns the subset of rows that the gates allow to start together.
func (s status) admitted(r state.Reader, rows []*model.RolloutHostRow) []*model.RolloutHostRow {
	p := newPacer(r, s.RolloutRow)
	return slices.DeleteFunc(slices.Clone(rows), func(row *model.RolloutHostRow) bool { return !p.take(row) })
}

// editsDesiredState reports whether a rollout's action edits the desired state, and can therefore change other hosts
// through links, or take a host out of its gates.
func editsDesiredState(ro *model.RolloutRow) bool {
	return actionOf(ro).reversible || ro.Action.Action == actionRevert || ro.Action.Action == "delete" || retires(ro)
}

// changesNoMachine reports whether a rollout cannot affect any machine, so that no gate applies. A health check runs a
// command, even if the action is harmless.
func changesNoMachine(ro *model.RolloutRow, waves model.Waves) bool {
	return actionOf(ro).harmless && waves.Check == ""
}

// hasLostApprover reports whether a rollout has approved work left that its approver could no longer approve. Such work
// can wait for days, and must not rely on an account that was disabled or demoted in the meantime.
func (s status) hasLostApprover(r state.Reader) bool {
	if s.Clearance.Approver == "" || s.isReleased() {
		return false
	}

	permission := s.permissionTo(VerbResume)
	grants := access.GrantsOf(r, model.Actor{UserID: s.Clearance.Approver}, s.OrgID)
	if s.Unreleased && !grants.Anywhere().Has(permission) {
		return true
	}

	return !grants.Everywhere().Has(permission) &&
		slices.ContainsFunc(s.in(model.RolloutPending), func(row *model.RolloutHostRow) bool {
			host, ok := state.Get[model.HostRow](r, row.HostID)
			return ok && !grants.OnHost(host).Has(permission)
		})
}

// declareRemainingHosts declares the remaining hosts of a rollout to the gates when it continues, so that they count
// toward the limits for approval. Otherwise someone could collect small paused rollouts and resume them together.
func (s status) declareRemainingHosts(tx *state.Tx, unlisted ...string) error {
	cleared := s.Clearance.Approved || s.Clearance.Emergency || s.Clearance.AnyTime
	if cleared || changesNoMachine(s.RolloutRow, s.Waves) || len(delivery.GatesOf(tx, s.OrgID)) == 0 {
		return nil
	}

	ids, err := awaitingTurn(tx.Before(), s.RolloutRow)
	ids = append(ids, unlisted...)
	for _, row := range s.where(func(row *model.RolloutHostRow) bool { return s.stateOf(row).Open() }) {
		ids = append(ids, row.HostID)
	}

	if len(ids) > 0 {
		gate.Declare(tx, append(ids, s.Workflow.OtherHosts()...), nil)
	}

	return err
}

// prepareChecks tells the access check and the gates what a new rollout of an action will do. If the action edits the
// desired state, it is simulated on the first hosts to find indirect effects. runCheckedAction covers the remaining
// hosts.
func (w World) prepareChecks(tx *state.Tx, ro *model.RolloutRow, ids []string, waves model.Waves) error {
	if changesNoMachine(ro, waves) {
		gate.Exempt(tx, ro)
		return nil
	}

	delivery.MarkPaced(tx, ro, ids)
	if ro.Action.Action == "provision" {
		gate.DeclareMachines(tx, ids)
	}

	if !editsDesiredState(ro) {
		return nil
	}

	access.Propose(tx, ids...)
	deploysEverywhere := w.Grants.Get(tx, waves.Author, ro.OrgID).Everywhere().Has(model.PermDeploy)
	if deploysEverywhere && len(delivery.GatesOf(tx, ro.OrgID)) == 0 {
		return nil
	}

	dryRun := state.DryRun(tx.Before(), tx.Actor())
	tried := *ro
	budget := delivery.NewTaskBudget(dryRun)
	for _, id := range ids[:min(len(ids), maxTried)] {
		if budget.IsExhausted() {
			break
		}

		_, _ = w.runAction(dryRun, &tried, id) // a host that fails is not changed
	}

	return access.Include(tx, dryRun, ro.OrgID)
}

// runCheckedAction is like runAction, for a host's real turn. It fails if the rollout's author has lost a permission
// that the turn requires, or if the action now affects so many hosts that it needs an approval which nobody has given.
func (w World) runCheckedAction(tx *state.Tx, ro *model.RolloutRow, hostID string) (undo *model.HostAction, err error) {
	grants := w.Grants.Get(tx, ro.Author, ro.OrgID)

	// An approval adds what the author of a proposal lacks, but does not replace an author who has left.
	if approver := ro.Clearance.Approver; approver != "" && grants.Anywhere().Has(model.PermEdit) {
		grants = grants.Union(w.Grants.Get(tx, model.Actor{UserID: approver}, ro.OrgID))
	}

	permission := cmp.Or(actionOf(ro).Permission, model.PermEdit) // a revert has no definition
	if host, ok := state.Get[model.HostRow](tx, hostID); ok && !grants.OnHost(host).Has(permission) {
		return nil, model.Errorf(model.Forbidden, "%s no longer has the %s permission on the host",
			ro.Author.Name, permission)
	}

	err = tx.Atomic(func() (err error) {
		if undo, err = w.runAction(tx, ro, hostID); err != nil {
			return err
		}

		if !editsDesiredState(ro) {
			return access.CheckTargets(tx, ro.OrgID, grants)
		}

		access.Propose(tx, hostID)
		if err := access.CheckTargets(tx, ro.OrgID, grants); err != nil {
			return err
		}

		return gate.CheckTurn(tx, ro)
	})
	if err != nil {
		return nil, err
	}

	return undo, nil
}

// DriverKeys implements access.DriverKeys for the server's drivers.
func (w World) DriverKeys(class string) []string {
	if w.Driver == nil {
		return nil
	}

	info, _ := w.Driver(class) // an unknown driver reads no settings
	return info.PlatformOnly
}
