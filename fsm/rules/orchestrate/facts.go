package orchestrate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

const (
	factsInterval  = time.Minute // between two plans of one host's facts
	maxMergedFacts = 256 << 10   // bytes up to which facts that have disappeared are kept
)

// HasPendingFacts reports whether a host's facts are to be planned, now or later. Use it with a watched view.
func HasPendingFacts(r state.Reader) bool {
	return len(state.Keys[model.FactsRow](r, model.PendingFacts)) > 0
}

// WorkOnFacts plans changed facts until ctx ends or the store fails. wait returns when there may be some. Slow
// templates delay only their own organization.
func WorkOnFacts(ctx context.Context, s Store, wait func(ctx context.Context) error) error {
	slow := &limits.Background{}
	defer slow.Wait()
	for wait(ctx) == nil {
		if err := PlanFacts(ctx, s, slow); err != nil {
			return err
		}

		select {
		case <-time.After(time.Second): // the remaining ones are not due yet
		case <-ctx.Done():
		}
	}

	return nil
}

// PlanFacts plans the changed facts of the hosts that are due, each in a commit of its own. With slow, it leaves
// organizations that take long to the background. Errors are those of the store.
func PlanFacts(ctx context.Context, s Store, slow *limits.Background) (err error) {
	view, err := s.View(ctx)
	if err != nil {
		return err
	}

	due := map[string][]string{} // ids of hosts, by organization
	for _, row := range state.List[model.FactsRow](view, model.PendingFacts) {
		if view.Now().Sub(row.Planned) >= factsInterval {
			due[row.OrgID] = append(due[row.OrgID], row.HostID)
		}
	}

	for orgID, hosts := range due {
		if failure := slow.Do(orgID, func() error {
			return planFactsOf(ctx, s, hosts)
		}); !errors.Is(failure, limits.ErrPending) {
			err = errors.Join(err, failure)
		}
	}

	return err
}

func planFactsOf(ctx context.Context, s Store, hosts []string) error {
	for _, hostID := range hosts {
		err := s.Update(ctx, func(tx *state.Tx) error { return planFacts(tx, hostID, nil) })
		tooLarge := err
		if model.CodeOf(err) == model.TooLarge {
			err = s.Update(ctx, func(tx *state.Tx) error { return planFacts(tx, hostID, tooLarge) })
		}

		if err != nil {
			return fmt.Errorf("plan the facts of host %s: %w", hostID, err)
		}
	}

	return nil
}

// planFacts makes the reported facts of a host those of its applications, and queues the differences. With a failure,
// the applications that would change keep their facts for that reason.
func planFacts(tx *state.Tx, hostID string, failure error) error {
	tx.SetActor("")
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}

	old, ok := state.Get[model.FactsRow](tx, hostID)
	if !ok || !old.Pending {
		return nil
	}

	facts := mergedFacts(tx, old)
	digest, err := state.PutContent(tx, old.OrgID, model.ToJSON(facts))
	if err != nil {
		return err
	}

	before := tx.Snapshot()
	if err := state.Put(tx, &model.FactsRow{OrgID: old.OrgID, HostID: hostID, Digest: digest}); err != nil {
		return err
	}

	row := model.FactsRow{
		OrgID:   old.OrgID,
		HostID:  hostID,
		Digest:  digest,
		Held:    map[string]model.HeldFacts{},
		Planned: tx.Now(),
	}

	for _, ctx := range plan.ContextsByPosition(tx, hostID) {
		previous := plan.FactsDigest(before, hostID, ctx.ID)
		changed := changedFacts(plan.DecodeFacts(tx, old.OrgID, previous), facts)
		if len(changed)+len(old.Held[ctx.ID].Values) == 0 {
			continue
		}

		d, why := plan.FactsDraft(before, tx, ctx, changed)
		if failure != nil && len(d.Tasks) > 0 {
			why = "it keeps the earlier facts: " + failure.Error()
		}

		if why != "" {
			row.Held[ctx.ID] = model.HeldFacts{
				Digest: previous,
				Why:    agents.Truncate(why, agents.MaxError),
				Values: old.Held[ctx.ID].Values,
			}
		} else if _, err := QueueChange(tx, hostID, d); err != nil {
			return err
		}
	}

	if len(row.Held)+len(old.Held) > 0 {
		pending := row // so that CompareApplied does not ask for another plan
		pending.Pending = true
		if err := state.Put(tx, &pending); err != nil {
			return err
		}

		if err := agents.CompareApplied(tx, hostID); err != nil {
			return err
		}
	}

	return state.Put(tx, &row)
}

// mergedFacts returns the reported facts of a host, and the last values of those that have disappeared.
func mergedFacts(r state.Reader, row *model.FactsRow) map[string]json.RawMessage {
	facts := plan.DecodeFacts(r, row.OrgID, row.Digest)
	d, ok := state.Get[model.DocumentRow](r, model.DocumentKey(row.HostID, model.DocumentFacts))
	if !ok {
		return facts
	}

	reported := plan.DecodeFacts(r, row.OrgID, d.Latest.Digest)
	maps.Copy(facts, reported)
	if len(model.ToJSON(facts)) > maxMergedFacts {
		return reported
	}

	return facts
}

// changedFacts returns the sorted names of the facts that differ.
func changedFacts(was, is map[string]json.RawMessage) (names []string) {
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(was)), maps.Keys(is)) {
		if !bytes.Equal(model.ToJSON(was[name]), model.ToJSON(is[name])) {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// applyWithNewFacts queues all resources of an application on a host. If it has kept earlier facts, it gets the new
// ones, and loses the resources that these do not declare.
func applyWithNewFacts(tx *state.Tx, ctx *model.ContextRow) error {
	if err := CatchUp(tx, ctx.HostID); err != nil {
		return err
	}

	before := tx.Snapshot()
	row, ok := state.Edit[model.FactsRow](tx, ctx.HostID)
	if !ok || row.Held[ctx.ID].Why == "" {
		_, err := QueueChange(tx, ctx.HostID, plan.Apply(tx, ctx))
		return err
	}

	delete(row.Held, ctx.ID)
	if err := state.Put(tx, row); err != nil {
		return err
	}

	d := plan.Reapply(before, tx, ctx)
	if err := storeKept(tx, ctx, d.Kept); err != nil {
		return err
	}

	if _, err := QueueChange(tx, ctx.HostID, d); err != nil {
		return err
	}

	return agents.CompareApplied(tx, ctx.HostID)
}
