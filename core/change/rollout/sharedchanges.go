package rollout

import (
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// otherBatches keeps one decision of a rollout within the batch sizes of other rollouts. A host that has missed several
// releases has one change for all of them, so the turn that sends it counts in each.
type otherBatches struct {
	r       state.Reader
	ro      *model.RolloutRow
	batches map[string]*batch // by the key of the other rollout
}

func newOtherBatches(r state.Reader, ro *model.RolloutRow) otherBatches {
	return otherBatches{r: r, ro: ro, batches: map[string]*batch{}}
}

// admit reports whether a host fits into the other batches and the gates let it begin. It then takes its places in all
// of them.
func (o otherBatches) admit(row *model.RolloutHostRow, gates pacer) bool {
	batches := o.of(row)
	if slices.ContainsFunc(batches, func(b *batch) bool { return !b.hasRoom(row) || !b.isSafeFor(o.ro, row) }) ||
		!gates.take(row) {
		return false
	}

	for _, b := range batches {
		b.add(row)
	}

	return true
}

// isSafeFor reports whether the failures of the batch's rollout let the rollout sender start a host now.
func (b *batch) isSafeFor(sender *model.RolloutRow, row *model.RolloutHostRow) bool {
	result := b.evidence.verdictOn(row)

	// The turn plans the change again, which may take out what bars it, such as a removal that sender undoes.
	if result == barred && sender.Unreleased {
		result = b.evidence.verdictOnTurn(status{RolloutRow: sender}, row)
	}

	return result == vouched || (result == unproven && len(b.taken) == 0)
}

// stopForSharedChange returns the step that stops a rollout which keeps another one from starting a barred host, or the
// zero step. Both would otherwise seem to be running, and nobody could resume either.
func (s status) stopForSharedChange(r state.Reader) step {
	if s.Unreleased || s.Halt != "" || len(s.recovering()) > 0 {
		return step{}
	}

	evidence := s.evidence(r)
	if !evidence.hasDoubts() {
		return step{}
	}

	isOthers := func(c *model.Change) bool { return isUnsent(c) && delivery.IsHeldByOther(r, c, s.RolloutRow) }
	for _, row := range s.in(model.RolloutPending) {
		isShared := slices.ContainsFunc(agents.ChangesOf(r, row), isOthers)
		if isShared && !s.isAbsent(r, row) && evidence.verdictOn(row) == barred {
			return s.stop(model.StopUntried, evidence.hostBarReason(row))
		}
	}

	return step{}
}

// of returns the batches of other rollouts in which a host's turn would take a place.
func (o otherBatches) of(row *model.RolloutHostRow) (batches []*batch) {
	if !delivery.KeepsOtherBatches(o.ro) {
		return nil
	}

	for _, change := range state.List[model.Change](o.r, model.OpenChangesOf(row.HostID)) {
		for _, other := range agents.WavesAwaitedBy(o.r, change) {
			if !change.IsUnsentConfiguration() || agents.MayPass(o.r, o.ro, other) {
				continue
			}

			if o.batches[other.Key()] == nil {
				o.batches[other.Key()] = load(o.r, other).currentBatch(o.r)
			}

			batches = append(batches, o.batches[other.Key()])
		}
	}

	return batches
}

// currentBatch returns the batch that other rollouts must fit into. It has no room if the rollout is about to stop.
func (s status) currentBatch(r state.Reader) *batch {
	b := s.newBatch(s.where(func(row *model.RolloutHostRow) bool { return s.isProgressing(r, row) }))
	b.isClosed = s.dueStop(r) != nil
	b.evidence = s.evidence(r)
	return b
}

// isProgressing reports whether a host's turn will end without the help of a person or of another turn. Other rollouts
// wait only for such hosts, so they cannot block each other.
func (s status) isProgressing(r state.Reader, row *model.RolloutHostRow) bool {
	if row.State != model.RolloutRunning || s.isAbsent(r, row) {
		return false
	}

	first := agents.FirstOpen(r, row.HostID)
	return first == nil || agents.WithheldReason(r, first) == ""
}
