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

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

const (
	factsInterval  = time.Minute // minimum time between two plans for one host's facts
	maxMergedFacts = 256 << 10   // size in bytes up to which facts that are no longer reported are kept
)

// HasPendingFacts reports whether any host has reported facts that have not been planned yet. Use it with a watched
// view.
func HasPendingFacts(r state.Reader) bool {
	return state.Any[model.FactsRow](r, model.PendingFacts)
}

// WorkOnFacts calls PlanFacts every second until ctx ends or the store fails. wait must block until there may be
// pending facts. Slow templates delay only their own organization.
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

// PlanFacts queues the changes that follow from newly reported facts, with one commit per host. It skips hosts whose
// facts were planned less than factsInterval ago. If slow is not nil, an organization that takes long continues in the
// background. It returns an error only if the store fails.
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

// planFactsOf runs planFacts for each host. If a host's changes do not fit a commit, it records that error instead.
func planFactsOf(ctx context.Context, s state.Updater, hosts []string) error {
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

// planFacts accepts what a host's machine has last reported, or puts the report in quarantine if it would deliver a new
// secret. failure is the error of an earlier attempt whose changes did not fit a commit.
func planFacts(tx *state.Tx, hostID string, failure error) error {
	// No user asked for these changes.
	tx.SetActor("")

	// First queue what the host is still due from earlier writes that are being planned in the background.
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}

	// Pending marks a host that is waiting for this function to run. Without it there is nothing to plan.
	old, ok := state.Get[model.FactsRow](tx, hostID)
	if !ok || !old.Pending {
		return nil
	}

	gained, err := unlessSecretsAreGained(tx, hostID, func() error { return acceptReport(tx, old, failure) })
	if err != nil || len(gained) == 0 {
		return err
	}

	row := *old
	row.Pending = false
	row.Planned = tx.Now()
	return putInQuarantine(tx, row, gained)
}

// acceptFacts switches a host's applications to the facts (such as its operating system) that the host last reported,
// and queues the resulting changes. An application keeps ("holds") its previous facts if the new ones would remove a
// resource or cannot be expanded. If failure is not nil, every application that would change holds its facts, with that
// error as the reason.
func acceptFacts(tx *state.Tx, old *model.FactsRow, failure error) error {
	hostID := old.HostID
	facts := mergedFacts(tx, old)
	digest, err := state.PutContent(tx, old.OrgID, model.ToJSON(facts))
	if err != nil {
		return err
	}

	// Store the new facts without any holds first, so that each application is planned against them.
	before := revision.ViewOf(tx.Snapshot(), hostID)
	if err := state.Put(tx, &model.FactsRow{OrgID: old.OrgID, HostID: hostID, Digest: digest}); err != nil {
		return err
	}

	draft, held := planNewFacts(before, revision.ViewOf(tx, hostID), old, facts, failure)
	row := model.FactsRow{OrgID: old.OrgID, HostID: hostID, Digest: digest, Held: held, Planned: tx.Now()}
	if err := state.Put(tx, &row); err != nil {
		return err
	}

	if err := queueFactChange(tx, before, draft); err != nil {
		return err
	}

	if len(row.Held)+len(old.Held) > 0 {
		// Holds affect whether the host is in sync. The row is marked as pending during the comparison, so that
		// CompareApplied does not request another plan.
		pending := row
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

// queueFactChange queues the draft that follows from a host's new facts. before is the host's view with the old facts.
func queueFactChange(tx *state.Tx, before revision.View, draft plan.Draft) error {
	host, ok := state.Get[model.HostRow](tx, before.HostID())
	if !ok || len(draft.Tasks) == 0 || !HasMachine(tx, host.ID) {
		return nil
	}

	m := &move{orgID: host.OrgID, rows: &state.RowSet{}}
	m.rows.Capture(before, state.NameOf(&model.FactsRow{HostID: host.ID}))
	m.delta.AddKeys(lookup.OwnerOf(host), plan.FactsVariable)
	p := hostPlanner{tx: tx, hostID: host.ID, host: host}
	return p.queue(draft, []*move{m})
}

// planNewFacts plans each of a host's applications that the new facts affect. It also returns, by context
// id, the applications that keep ("hold") their previous facts instead, because the new ones would remove a resource or
// make the application fail. before is the state before the new facts were stored, and old is the host's facts row in
// it. If failure is not nil, every application that would change holds its facts.
func planNewFacts(
	before, view revision.View, old *model.FactsRow, facts map[string]json.RawMessage, failure error,
) (plan.Draft, map[string]model.HeldFacts) {
	var drafts []plan.Draft
	held := map[string]model.HeldFacts{}
	for _, installed := range plan.ContextsByPosition(view, old.HostID) {
		previous := plan.FactsDigest(before, old.HostID, installed.ID)
		changed := changedFacts(plan.DecodeFacts(view, old.OrgID, previous), facts)

		// An application can also hold the earlier value of a machine property, such as an IP address, for the same reasons.
		// The Values field lists those. Try to release them even if no fact changed.
		if len(changed)+len(old.Held[installed.ID].Values) == 0 {
			continue
		}

		draft, holdReason := plan.FactsDraft(before, view, installed, changed)
		if failure != nil && len(draft.Tasks) > 0 {
			holdReason = "it keeps the earlier facts: " + failure.Error()
		}

		if holdReason != "" {
			held[installed.ID] = model.HeldFacts{
				Digest: previous,
				Why:    agents.Truncate(holdReason, agents.MaxError),
				Values: old.Held[installed.ID].Values,
			}

			continue
		}

		drafts = append(drafts, draft)
	}

	return plan.Join(drafts...), held
}

// mergedFacts returns a host's reported facts, plus the last values of facts that it no longer reports. If that exceeds
// maxMergedFacts, it returns only the reported facts.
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
func changedFacts(old, updated map[string]json.RawMessage) (names []string) {
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(old)), maps.Keys(updated)) {
		if !bytes.Equal(model.ToJSON(old[name]), model.ToJSON(updated[name])) {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// applyWithNewFacts queues all resources of an application on a host. An application holds on to earlier facts of the
// machine if the new ones would remove a resource. In that case this function switches to the current ones, and
// resources that it no longer declares with them are removed.
func applyWithNewFacts(tx *state.Tx, installed *model.ContextRow) error {
	view, err := currentView(tx, installed.HostID)
	if err != nil {
		return err
	}

	// The host may not have had its turn in the rollout that installs the application.
	installed, ok := state.Find[model.ContextRow](view, model.ContextOf(installed.HostID, installed.AppID))
	if !ok {
		return nil
	}

	before := revision.ViewOf(tx.Snapshot(), installed.HostID)

	// Every hold has a reason in its Why field. Without one, the application already uses the current facts.
	row, ok := state.Edit[model.FactsRow](tx, installed.HostID)
	if !ok || row.Held[installed.ID].Why == "" {
		_, err := QueueChange(tx, installed.HostID, plan.Apply(view, installed))
		return err
	}

	delete(row.Held, installed.ID)
	if err := state.Put(tx, row); err != nil {
		return err
	}

	draft := plan.Reapply(before, view, installed)

	// If the application's templates fail with the new facts, remember the resources that they last produced.
	if err := storeRetainedInputs(tx, installed, draft.Carryover); err != nil {
		return err
	}

	if _, err := QueueChange(tx, installed.HostID, draft); err != nil {
		return err
	}

	// The hold made the host count as out of sync, so compare again.
	return agents.CompareApplied(tx, installed.HostID)
}
