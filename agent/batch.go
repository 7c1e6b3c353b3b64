package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// A step that installs or removes a package also does the work of the next steps, in one batch. Those steps still run
// as usual. They normally find nothing to do, and count as changed because the journal lists them in the batch. If the
// batch was refused, has failed or was interrupted, they do their own work and report their own errors.

// beginBatch is like begin. It then changes the step's resource together with the resources of the next steps, if their
// type can do that. A failure goes into r.
func (ex *execution) beginBatch(ctx context.Context, call caller, s step, note any, r *wire.StepResult) error {
	// Planning may wait for a lock or a download, so a risky change needs this step's deadline first.
	if err := ex.begin(ctx, s, note); err != nil {
		return err
	}

	ctx = ex.owned.WithPeers(ctx, s.Type)
	batch := ex.planBatch(ctx, call, s)
	if len(batch.Members) == 0 || ex.a.journal.Canceled(ex.order.ID) {
		return nil
	}

	if err := ex.recordBatch(ctx, call, s, batch); err != nil {
		return err
	}

	if err := call.guard(ctx, "batch", batch.Do); err != nil {
		fail(r, err)
	}

	if s.Verb == wire.VerbApply {
		ex.recordBrought(ctx, s)
	}

	return nil
}

// planBatch returns the batch that starts with a step. It has no members if the step has to go alone.
func (ex *execution) planBatch(ctx context.Context, call caller, first step) (batch resource.Batch) {
	batcher, ok := call.c.(resource.Batcher)
	if !ok || first.num < ex.nextBatch || ex.isBatched(first) {
		return batch
	}

	var items []resource.BatchItem
	err := call.guard(ctx, "batch", func(ctx context.Context) (err error) {
		items = ex.listBatchItems(ctx, first)
		if len(items) > 1 {
			batch, err = batcher.PlanBatch(ctx, items)
		}

		return err
	})
	if err != nil {
		ex.nextBatch = first.num + len(items)
		return resource.Batch{}
	}

	return batch
}

// listBatchItems returns an item for each step from first on, up to one that can't join it.
func (ex *execution) listBatchItems(ctx context.Context, first step) (items []resource.BatchItem) {
	for _, s := range ex.steps[first.num:] {
		if !ex.canJoin(first, s) {
			break
		}

		item := resource.BatchItem{ID: s.Resource, Want: s.Want}
		if s.Verb == wire.VerbRelease {
			plan, err := ex.owned.Release(ctx, s.num)
			if err != nil || (plan.Do != nil && plan.Want == nil) {
				break
			}

			item.Want = plan.Want
			item.Also = plan.Also
			item.Stays = plan.Do == nil
		}

		items = append(items, item)
	}

	return items
}

// canJoin reports whether a step's work may be done as early as the step first.
func (ex *execution) canJoin(first, s step) bool {
	isSameWork := s.Type == first.Type && s.Verb == first.Verb && s.Origin.Application == first.Origin.Application
	hasSameUndo := s.Successor == first.Successor && reflect.DeepEqual(s.Risky, first.Risky)
	if !isSameWork || !hasSameUndo || ex.isBatched(s) {
		return false
	}

	_, secrets := resourcetype.CutSecrets(s.Want)
	_, isForeign := ex.foreign[journal.Key(s.Type, s.Resource)]
	return s.Fail == "" && !isForeign && len(secrets.Attributes) == 0
}

// recordBatch durably records the resources of a batch for an uninstall and a rollback, and then journals its steps.
func (ex *execution) recordBatch(ctx context.Context, call caller, first step, batch resource.Batch) error {
	var nums []int
	ex.batchDiffs = map[int]resource.Diff{}
	for _, i := range slices.Sorted(maps.Keys(batch.Members)) {
		s := ex.steps[first.num+i]
		if err := ex.recordOriginal(ctx, call, s); err != nil {
			return fmt.Errorf("%w: %w", risky.ErrNotBegun, err)
		}

		if err := ex.recordForUndo(ctx, s); err != nil {
			return err
		}

		nums = append(nums, s.num)
		ex.batchDiffs[s.num] = batch.Members[i]
	}

	if err := ex.a.retryWrite(ctx, ex.a.ledger.Sync); err != nil {
		return err
	}

	return ex.a.retryWrite(ctx, func() error { return ex.a.journal.BeginBatch(ex.order.ID, nums) })
}

// isBatched reports whether a batch has started to change a step's resource.
func (ex *execution) isBatched(s step) bool { return ex.a.journal.Batch(ex.order.ID, s.num) != nil }

// resolveSkippedMember corrects the result of a step that is skipped although its batch has run.
func (ex *execution) resolveSkippedMember(ctx context.Context, s step, r *wire.StepResult) {
	want := s.Want
	if s.Verb == wire.VerbRelease {
		want = json.RawMessage(`{"ensure":"absent"}`)
	}

	var diff resource.Diff
	err := ex.callLocked(ctx, s, func(call caller) (err error) {
		diff, err = call.check(ctx, s.Resource, want)
		return err
	})
	if err == nil && diff.Empty() {
		*r = wire.StepResult{Step: s.num, Status: wire.StatusOK, Changed: true}
		return
	}

	// Something else may complete a change that is halfway done. A retry would then notify no handlers.
	r.Changed = diff.Settle > 0
}
