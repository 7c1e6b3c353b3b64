package delivery

import (
	"cmp"
	"crypto/rand"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// defaultBatch is the wave size for a request that specifies a failure limit but no batch.
const defaultBatch = "10%"

// NewRollout returns the row of a rollout that begins now. It does not store it.
func NewRollout(tx *state.Tx, orgID string) *model.RolloutRow {
	return &model.RolloutRow{
		ID:      NewRolloutID(tx, orgID),
		OrgID:   orgID,
		Created: tx.Now(),
		Actor:   tx.Actor(),
		Epoch:   tx.Epoch(),
	}
}

// NewRolloutID returns an unused ID for a rollout or for a run with stages, such as "k7qd2mxa". It starts with a letter
// and a digit, so it is neither a revision's number nor a word. A counter would make all concurrent requests conflict.
func NewRolloutID(tx *state.Tx, orgID string) string {
	const length = 8
	for {
		id := strings.ToLower(rand.Text()[:length])
		if !unicode.IsLetter(rune(id[0])) || !unicode.IsDigit(rune(id[1])) {
			continue
		}

		_, isRollout := state.Get[model.RolloutRow](tx.Untracked(), model.RolloutKey(orgID, id))
		_, isRun := state.Get[model.StagedRunRow](tx.Untracked(), model.RolloutKey(orgID, id))
		if !isRollout && !isRun {
			return id
		}
	}
}

// SetWaves decides whether a new rollout proceeds in waves, which are groups of hosts that change together. If it does,
// SetWaves stores the options in ro and marks it as active.
//
// waves holds the options that the request specified. The others are inherited from the rollout that ro replaces.
// Failing that, if several is set because the write may change several hosts, they come from the organization's and
// environments' defaults.
func SetWaves(r state.Reader, ro *model.RolloutRow, waves model.Waves, several bool) {
	var defaults model.Waves
	if org, ok := state.Get[model.OrganizationRow](r, ro.OrgID); ok && several {
		defaults = limitsOf(org.Waves)

		// An environment's own waves apply to its hosts, unless the request sets the batch size or failure limit.
		if waves.Batch == "" && waves.MaxFailures == 0 {
			ro.Environments = environmentWaves(r, ro.OrgID)
		}
	}

	replaced, restoresProven := replacedRollout(r, ro)
	if replaced != nil && replaced.InWaves() {
		defaults = replaced.Waves
	}

	// The canary is a first wave of one host. It is not inherited if all hosts are to change at once, or if restoresProven
	// says that ro goes back to a state that was already running on the hosts.
	if !restoresProven && waves.Batch != model.BatchAll {
		waves.Canary = cmp.Or(waves.Canary, defaults.Canary)
	}

	// The check is a health check command that runs with its author's permissions, and the soak is the wait before it
	// is repeated. A revert inherits neither, because an edit's check need not pass on the earlier state. Only a
	// replaced rollout can provide a default check: see Waves.ValidateDefault.
	if waves.Check != "" {
		ro.Author = waves.Author
	} else if !ro.Reverts && defaults.Check != "" {
		waves.Check = defaults.Check
		ro.Author = replaced.Author
	}

	if !ro.Reverts {
		waves.Soak = cmp.Or(waves.Soak, defaults.Soak)
	}

	// The author is kept in ro.Author, not in the stored options.
	waves.Author = model.Actor{}
	waves.Batch = cmp.Or(waves.Batch, defaults.Batch)
	waves.MaxFailures = cmp.Or(waves.MaxFailures, defaults.MaxFailures)
	waves = completeWaves(waves)
	if needsWaves(ro, waves) {
		ro.Waves = waves
		ro.Active = true
	}
}

// replacedRollout returns the rollout whose waves ro inherits, or nil. That is the rollout that ro corrects or reverts.
// If ro reverts a revert, it is the original rollout.
//
// restoresProven reports whether ro reverts an ordinary edit. Reverting a correction or a revert does not count,
// because that brings back the state that had failed.
func replacedRollout(r state.Reader, ro *model.RolloutRow) (replaced *model.RolloutRow, restoresProven bool) {
	replaced, ok := state.Get[model.RolloutRow](r, model.RolloutKey(ro.OrgID, ro.Replaces))
	if !ok {
		return nil, false
	}

	restoresProven = ro.Reverts && replaced.Replaces == ""
	if ro.Reverts && replaced.Reverts {
		if replaced, ok = state.Get[model.RolloutRow](r, model.RolloutKey(ro.OrgID, replaced.Replaces)); !ok {
			return nil, restoresProven
		}
	}

	return replaced, restoresProven
}

// needsWaves reports whether a rollout with the options w has to hold its changes back instead of sending them all
// immediately.
func needsWaves(ro *model.RolloutRow, w model.Waves) bool {
	requested := w.Batch != model.BatchAll || w.Canary != "" || w.Verifies()
	limitedByEnvironment := len(ro.Environments) > 0 || ro.Paced

	return requested || limitedByEnvironment
}

// completeWaves fills in the defaults of the batch and of the limit of failures.
func completeWaves(w model.Waves) model.Waves {
	if w.Batch == "" && w.MaxFailures > 0 {
		w.Batch = defaultBatch
	}

	w.Batch = cmp.Or(w.Batch, model.BatchAll)
	w.MaxFailures = max(w.MaxFailures, 1)
	return w
}

// limitsOf returns only the batch and the limit of failures. A default soak is independent of them: see DefaultSoaks.
func limitsOf(w model.Waves) model.Waves {
	return model.Waves{Batch: w.Batch, MaxFailures: w.MaxFailures}
}

// environmentWaves returns the default waves of each environment that sets its own, by environment id.
func environmentWaves(r state.Reader, orgID string) map[string]model.Waves {
	all := map[string]model.Waves{}
	for _, e := range lookup.All[model.EnvironmentRow](r, orgID) {
		if limits := limitsOf(e.Waves); limits != (model.Waves{}) {
			all[e.ID] = completeWaves(limits)
		}
	}

	return all
}

// BeginRollout delivers a request: it records its revision, and stores ro as the rollout that takes the revision and
// the transaction's other changes to the hosts. requested holds the request's wave options. Call BeginRollout after all
// other writes.
//
// A revision without waves is released immediately. Otherwise it stays hidden from each host until the host's turn. If
// it overlaps open rollouts, ro takes their place and delivers their revisions too.
//
// It returns false and stores no rollout if the transaction changes no host and no host list, unless ro is a revert. It
// returns an Invalid error if the canary is not affected, and a Conflict error if roles disagree or an emergency would
// join a rollout.
func BeginRollout(tx *state.Tx, ro *model.RolloutRow, requested model.Waves) (bool, error) {
	// The revision must have these marks, or the history would show the values.
	if err := revision.KeepSecret(tx, revision.UnmarkedRestoredSecrets(tx)); err != nil {
		return false, err
	}

	return takeWrite(tx, ro.OrgID).beginRollout(tx, ro, requested)
}

func (w *write) beginRollout(tx *state.Tx, ro *model.RolloutRow, requested model.Waves) (bool, error) {
	if org, ok := state.Get[model.OrganizationRow](tx.Untracked(), w.orgID); !ok || org.BeingDeleted() {
		return false, nil
	}

	ro.Clearance.Emergency = ro.Clearance.Emergency || isEmergency(tx)

	// An earlier rollout may still be running an action, such as "set port to 80", host by host. If this transaction has
	// written the same thing on a host that is still waiting, make that action skip the host, so that the newer value
	// wins.
	err := supersedeActions(tx, ro.OrgID)
	if err != nil {
		return false, err
	}

	diff, err := w.route(tx)
	if err != nil {
		return false, err
	}

	// A promotion is recorded even if it changes no row, because its revisions no longer wait.
	if diff.IsEmpty() && !ro.Reverts && w.edit == nil {
		err = w.plan(tx)
	} else {
		err = w.deliverRevision(tx, ro, diff, requested)
	}

	if err != nil {
		return false, err
	}

	ro.ListEnvironments = w.listEnvironments(tx.Untracked(), ro, diff)
	switch {
	case ro.Unreleased:
	case ChangedHosts(tx) > 0 || ro.Reverts:
		if err := paceChanges(tx, ro, requested); err != nil {
			return false, err
		}
	case len(ro.ListEnvironments) > 0:
		// The lists reach their readers later. Clients wait for that through the outcome of this rollout.
		ro.Title = cmp.Or(ro.Title, "Update host lists")
	default:
		return false, nil
	}

	for _, id := range ro.Revisions {
		if err := revision.Update(tx, ro.OrgID, id, func(row *model.RevisionRow) { row.Rollout = ro.ID }); err != nil {
			return false, err
		}
	}

	// The changes will refer to the stored rollout. EnlistOwn can also modify ro, so it is stored again afterwards.
	if err := state.Put(tx, ro); err != nil {
		return false, err
	}

	if err := EnlistOwn(tx, ro); err != nil {
		return false, err
	}

	// An unreleased rollout knows all its hosts only at its release.
	if hasReleasedRevisions(ro) {
		SetDependents(tx, ro, nil)
	}

	return true, state.Put(tx, ro)
}

// paceChanges chooses the title and the waves of a rollout whose changes are already planned, or left to deferred
// plans. They are actions, or follow from a released revision or from something that is not versioned.
func paceChanges(tx *state.Tx, ro *model.RolloutRow, requested model.Waves) error {
	changes := OwnChanges(tx)
	plans := ownPlans(tx)
	if ro.Title == "" && len(plans) > 0 {
		ro.Title = plans[0].Description
	} else if ro.Title == "" {
		ro.Title = changes[0].Description
	}

	hosts := hostsOf(changes)
	if requested.Canary != "" || len(GatesOf(tx, ro.OrgID)) > 0 {
		hosts = append(hosts, AffectedHosts(tx, plans)...)
	}

	if requested.Canary != "" && !slices.Contains(hosts, requested.Canary) {
		return errCanaryUnaffected()
	}

	// A released revision gets no default waves, because deliverRevision has found that it needs none.
	MarkPaced(tx, ro, hosts)
	SetWaves(tx.Untracked(), ro, requested, len(ro.Revisions) == 0 && countHosts(changes, plans) > 1)

	// In waves, the Runner starts the hosts and knows the number better.
	if !ro.InWaves() {
		ro.Concurrency = countHosts(changes, plans)
	}

	return nil
}

func errCanaryUnaffected() error {
	return model.Errorf(model.Invalid, "canary: this write does not change that host: name one that a dry run lists")
}

// mayNeedWaves reports whether a revision could get waves: from the request, from a default, from the rollout that it
// reverts, or from the gates of an environment.
func mayNeedWaves(tx *state.Tx, ro *model.RolloutRow, requested model.Waves) bool {
	trial := *ro
	SetWaves(tx.Untracked(), &trial, requested, true)
	return trial.InWaves() || len(pacingGates(tx, ro)) > 0 || len(DefaultSoaks(tx.Untracked(), ro)) > 0
}

// keepLimits makes a rollout keep the canary, the check and the smaller batch of another one, in each environment.
// hosts is its number of hosts.
func keepLimits(r state.Reader, ro, other *model.RolloutRow, hosts int) {
	if ro.Waves.Check == "" && other.Waves.Check != "" {
		ro.Author = other.Author
	}

	own := map[string]model.Waves{}
	for _, id := range slices.AppendSeq(slices.Collect(maps.Keys(ro.Environments)), maps.Keys(other.Environments)) {
		there := min(hosts, len(state.Keys[model.HostRow](r, model.ObjectsOf(id))))
		own[id] = stricter(ro.WavesIn(id), other.WavesIn(id), there)
	}

	ro.Waves = stricter(ro.Waves, other.Waves, hosts)
	ro.Environments = own
}

// stricter is like Waves.Stricter, but a limit of failures that only comes from the default does not replace the
// earlier one.
func stricter(own, earlier model.Waves, hosts int) model.Waves {
	if own.Batch == model.BatchAll && own.MaxFailures == 1 {
		own.MaxFailures = earlier.MaxFailures
	}

	// A rollout finds further hosts as it goes, so two batches that are equal today may differ later.
	if own.Size(hosts) == earlier.Size(hosts) {
		hosts = math.MaxInt32 / 100
	}

	return own.Stricter(earlier, hosts)
}

// countHosts returns how many hosts the changes and deferred plans may affect. Each plan counts as at least two hosts.
func countHosts(changes []*model.Change, plans []*model.DeferredPlan) int {
	n := len(model.Union(hostsOf(changes)))
	for _, p := range plans {
		n += max(p.Hosts, 2)
	}

	return n
}

// EnlistOwn adds to a rollout the changes and deferred plans that a transaction has caused. The caller stores ro
// afterwards.
func EnlistOwn(tx *state.Tx, ro *model.RolloutRow) error {
	for _, p := range ownPlans(tx) {
		edit := *p
		edit.Rollout = ro.Key()
		ro.LastPlan = p.Key()
		if err := state.Put(tx, &edit); err != nil {
			return err
		}
	}

	for _, c := range OwnChanges(tx) {
		if err := Enlist(tx, ro, c.ID); err != nil {
			return err
		}

		tx.Note(plannedChange{id: c.ID})
	}

	return nil
}

// ownPlans returns the deferred plans of a transaction that send changes and belong to no rollout yet.
func ownPlans(tx *state.Tx) []*model.DeferredPlan {
	return slices.DeleteFunc(state.Created[model.DeferredPlan](tx), func(p *model.DeferredPlan) bool {
		return p.Delta.Unsent || p.Rollout != ""
	})
}

// ChangedHosts returns how many hosts a transaction may change. If it has deferred plans, that is more than one.
func ChangedHosts(tx *state.Tx) int { return countHosts(OwnChanges(tx), ownPlans(tx)) }

// plannedChange is a note about a change that the transaction has queued or planned again. The last note for a change
// counts.
type plannedChange struct {
	id    string
	isOwn bool // the transaction has caused it, and has not added it to a rollout yet
}

// OwnChanges returns the changes that a transaction has caused and has not added to a rollout yet, ordered by number.
// It omits changes that were planned only to catch up on earlier writes.
func OwnChanges(tx *state.Tx) []*model.Change {
	return plannedChanges(tx, true)
}

// PlannedChanges returns all changes that a transaction has queued or planned again, ordered by number.
func PlannedChanges(tx *state.Tx) []*model.Change { return plannedChanges(tx, false) }

func plannedChanges(tx *state.Tx, onlyOwn bool) (changes []*model.Change) {
	isOwn := map[string]bool{}
	for _, note := range state.Notes[plannedChange](tx) {
		isOwn[note.id] = note.isOwn
	}

	for _, id := range slices.Sorted(maps.Keys(isOwn)) {
		if change, ok := state.Get[model.Change](tx, id); ok && (isOwn[id] || !onlyOwn) {
			changes = append(changes, change)
		}
	}

	return agents.ByNumber(changes)
}

// NewRolloutHost returns the row of a host that waits for its turn. It does not store it.
func NewRolloutHost(ro *model.RolloutRow, h *model.HostRow) *model.RolloutHostRow {
	return &model.RolloutHostRow{
		Rollout:    ro.Key(),
		OrgID:      ro.OrgID,
		HostID:     h.ID,
		EnvID:      h.EnvID(),
		Name:       h.Name,
		State:      model.RolloutPending,
		Unreleased: ro.Unreleased,
	}
}

// Enlist adds an unsent change to a rollout, and decides whether it is held until the host's turn or can be sent now. A
// configuration change that was planned again may already belong to other rollouts, which then keep waiting for it.
func Enlist(tx *state.Tx, ro *model.RolloutRow, changeID string) error {
	change, ok := state.Edit[model.Change](tx, changeID)
	if !ok {
		return nil
	}

	if ro.Site != "" && change.IsUnsentConfiguration() {
		change.Description = ro.Title
	}

	row, ok := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(ro.Key(), change.HostID))
	if !ok {
		h, _ := state.Get[model.HostRow](tx, change.HostID) // it exists, because it has just received the change
		row = NewRolloutHost(ro, h)

		// The hosts that an action selected already have rows. This one is affected only because one of its settings links to
		// a selected host. The Follows flag makes it receive the change without running the action.
		row.Follows = ro.Action != nil
	}

	// A host that has failed gets no further turn, but it still needs the change.
	if row.State == model.RolloutFailed && change.IsUnsentConfiguration() && ro.Active {
		return handOver(tx, ro, *change)
	}

	hasTurn := ok && row.State == model.RolloutRunning
	mustWait := ro.InWaves() || ro.Action != nil
	chooseSender(tx, change, ro, mustWait, hasTurn)
	if hasTurn && KeepsOtherBatches(ro) {
		if err := agents.StartInOtherRollouts(tx, change); err != nil {
			return err
		}
	}

	scheduleHost(row, mustWait, tx.Now())
	if !slices.Contains(row.Changes, change.OrderNum) {
		row.Changes = append(row.Changes, change.OrderNum)
	}

	if err := state.Put(tx, row); err != nil {
		return err
	}

	return state.Put(tx, change)
}

// chooseSender adds ro to the rollouts of a change, and decides which of them sends it and whether it is held until
// then. mustWait is set if ro gives its hosts turns, and hasTurn if the change's host is in its turn.
func chooseSender(r state.Reader, change *model.Change, ro *model.RolloutRow, mustWait, hasTurn bool) {
	rollouts := model.Union(change.Rollouts(), []string{ro.Key()})

	// Another rollout that is only paused would send the change as soon as it is resumed, outside the waves of ro.
	needsWaves := KeepsOtherBatches(ro) && !change.Held
	if hasTurn || needsWaves || !IsHeldByOther(r, change, ro) {
		change.Rollout = ro.Key()
		change.Held = mustWait && !hasTurn
	}

	change.OtherRollouts = without(rollouts, []string{change.Rollout})
	if change.Held || KeepsOtherBatches(ro) {
		return
	}

	// The change would now be sent without a place in the batches of the other rollouts whose values it carries, so
	// leave it to one of them.
	if awaited := agents.WavesAwaitedBy(r, change); len(awaited) > 0 {
		change.Rollout = awaited[0].Key()
		change.Held = true
		change.OtherRollouts = without(rollouts, []string{change.Rollout})
	}
}

// KeepsOtherBatches reports whether a rollout's turns respect the batch sizes of the other rollouts that wait for the
// same change. Only an edit in waves does. Any other rollout leaves such a change to one of them, because it may start
// a host at any time, even one that is offline.
func KeepsOtherBatches(ro *model.RolloutRow) bool { return ro.InWaves() && ro.Action == nil }

// IsHeldByOther reports whether a change must keep waiting for a rollout other than ro. See agents.MayPass.
func IsHeldByOther(r state.Reader, change *model.Change, ro *model.RolloutRow) bool {
	holder, ok := state.Get[model.RolloutRow](r, change.Rollout)
	return ok && holder.ID != ro.ID && agents.HeldBackReason(r, change) != "" && !agents.MayPass(r, ro, holder)
}

// scheduleHost updates the row of a host that has received a change in a rollout. mustWait is set if the rollout gives
// its hosts turns.
func scheduleHost(row *model.RolloutHostRow, mustWait bool, now time.Time) {
	row.Idle = false
	switch {
	case row.State == model.RolloutRunning:
	case !mustWait:
		row.State = model.RolloutRunning
		row.Started = now
	case row.State != model.RolloutPending && row.State != model.RolloutFailed:
		requeueHost(row)
	}
}

// requeueHost gives another turn to a host that has finished. That happens when the host links to a setting that the
// rollout later changes on another host.
func requeueHost(row *model.RolloutHostRow) {
	row.State = model.RolloutPending
	row.Follows = true
	row.Changes = nil
	row.Reason = ""
	row.Ended = time.Time{}
}

// DropChanges takes a host's unsent changes out of a rollout that will not deliver them. Actions are deleted. A
// configuration change leads to the host's current view, so it moves to a rollout that delivers it with the same
// limits.
func DropChanges(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	for _, change := range agents.ChangesOf(tx, row) {
		var err error
		switch {
		case change.Done || change.Order != "":
		case !change.IsUnsentConfiguration():
			err = agents.DeleteUnsent(tx, change, model.RolloutCanceled, "")
		default:
			err = handOver(tx, ro, *change)
		}

		if err != nil {
			return err
		}
	}

	return agents.CompareApplied(tx, row.HostID)
}

// handOver moves an unsent configuration change from ro to a rollout that delivers what ro has left.
func handOver(tx *state.Tx, ro *model.RolloutRow, change model.Change) error {
	if err := agents.LeaveRollout(tx, &change, ro.Key(), model.RolloutCanceled, ""); err != nil {
		return err
	}

	change.OtherRollouts = without(change.Rollouts(), []string{ro.Key()})

	last := lastSuccessor(tx, ro)
	if last.ID != ro.ID && last.Unreleased {
		return awaitSuccessor(tx, ro, last, &change)
	}

	unreverted := undoneByCanceled(tx, last)
	if change.Rollout == ro.Key() {
		change.Rollout = ""
	}

	change.OtherRollouts = without(change.OtherRollouts, []string{change.Rollout})
	if err := state.Put(tx, &change); err != nil || (change.Rollout != "" && len(unreverted) == 0) {
		return err
	}

	rest := state.Cached(tx, ro.Key(), func() *model.RolloutRow { return NewRollout(tx, ro.OrgID) })
	rest.Title = "Deliver the remaining changes of rollout " + ro.ID
	rest.Cause = ro.Cause
	rest.Clearance = ro.Clearance
	rest.Environments = ro.Environments
	rest.Waves = limitsOf(ro.Waves)
	rest.Active = rest.InWaves()
	rest.Concurrency = ro.Concurrency

	// A cancel changes no machine, and the reverted rollout may have been stopped.
	if len(unreverted) > 0 {
		rest.Revisions = unreverted
		rest.Active = true
		rest.Halt = model.RolloutPaused
		rest.Reason = "a revert was canceled: resume this rollout to update the hosts that were waiting for it"
	}

	if err := state.Put(tx, rest); err != nil {
		return err
	}

	return Enlist(tx, rest, change.ID)
}

// awaitSuccessor makes an unsent configuration change of ro wait for the host's turn in the unreleased rollout that has
// reverted or replaced ro.
//
// If that rollout only reverts the released revisions of ro, the host's view moves now. The machine has never had those
// revisions, and while its change contained them, another rollout of the change could deliver them.
func awaitSuccessor(tx *state.Tx, ro, successor *model.RolloutRow, change *model.Change) error {
	change.Rollout = ""
	if err := state.Put(tx, change); err != nil {
		return err
	}

	if u, ok := state.Get[model.UnreleasedRow](tx, successor.Key()); ok && onlyRevertsReleased(tx, u, ro) {
		if _, err := takeTurn(tx, u, change.HostID, nil); err != nil {
			return err
		}
	}

	// Enlist does nothing if the change has turned out to be empty.
	return Enlist(tx, successor, change.ID)
}

// onlyRevertsReleased reports whether u has a single revision, which reverts ro after its release.
func onlyRevertsReleased(r state.Reader, u *model.UnreleasedRow, ro *model.RolloutRow) bool {
	revert, ok := state.Get[model.RevisionRow](r, model.RevisionKey(u.OrgID, u.Revisions[0]))
	return ok && len(u.Revisions) == 1 && !revert.Withdraws && slices.Contains(ro.Revisions, revert.Reverts)
}

// lastSuccessor returns the newest rollout that has reverted or replaced ro, directly or not, or else ro itself.
func lastSuccessor(r state.Reader, ro *model.RolloutRow) *model.RolloutRow {
	if next, ok := state.Get[model.RolloutRow](r, model.RolloutKey(ro.OrgID, ro.ReplacedBy)); ok {
		return lastSuccessor(r, next)
	}

	return ro
}

// undoneByCanceled returns the IDs of the revisions that the canceled reverts of a rollout had undone.
func undoneByCanceled(r state.Reader, ro *model.RolloutRow) (ids []string) {
	for _, id := range ro.Revisions {
		if row, ok := state.Get[model.RevisionRow](r, model.RevisionKey(ro.OrgID, id)); ok && row.Canceled {
			ids = append(ids, row.Undoes...)
		}
	}

	return ids
}
