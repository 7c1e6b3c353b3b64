package delivery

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
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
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

		sleep.For(ctx, time.Second) // the remaining ones are not due yet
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
			return planFactsOf(ctx, s, view.Guard(), hosts)
		}); !errors.Is(failure, limits.ErrPending) {
			err = errors.Join(err, failure)
		}
	}

	return err
}

// planFactsOf runs commitFacts for each host.
func planFactsOf(ctx context.Context, s state.Updater, guard *panics.Guard, hosts []string) error {
	for _, hostID := range hosts {
		if err := guard.Isolate("plan facts", hostID, func() error { return commitFacts(ctx, s, hostID) }); err != nil {
			return fmt.Errorf("plan the facts of host %s: %w", hostID, err)
		}
	}

	return nil
}

// commitFacts commits planFacts. If that panics, or the changes do not fit a commit, it records the error instead.
func commitFacts(ctx context.Context, s state.Updater, hostID string) error {
	err := s.Update(ctx, func(tx *state.Tx) error { return planFacts(tx, hostID, nil) })
	switch {
	case model.CodeOf(err) == model.TooLarge:
		return s.Update(ctx, func(tx *state.Tx) error { return planFacts(tx, hostID, err) })
	case panics.Is(err):
		return errors.Join(err, s.Update(ctx, func(tx *state.Tx) error { return holdFactsAfterPanic(tx, hostID) }))
	}

	return err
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
	digest, err := state.PutContent(tx, old.OrgID, model.ToJSON(mergedFacts(tx, old)))
	if err != nil {
		return err
	}

	m := factsMove(tx, old)
	m.delta.ByMachine = true

	// Store the new facts without any holds first, so that each application is planned against them.
	if err := state.Put(tx, &model.FactsRow{OrgID: old.OrgID, HostID: old.HostID, Digest: digest}); err != nil {
		return err
	}

	p := hostPlanner{tx: tx, hostID: old.HostID, obstacle: failure}
	if err := p.plan(m); err != nil {
		return err
	}

	// The holds made the host count as out of sync.
	if len(old.Held) > 0 && !holdsFacts(tx, old.HostID) {
		if err := agents.CompareApplied(tx, old.HostID); err != nil {
			return err
		}
	}

	// Comparing a host with holds asks for another plan, which would have the same result.
	row := acceptedFactsRow(tx, old.OrgID, old.HostID)
	row.Pending = false
	row.Planned = tx.Now()
	return state.Put(tx, &row)
}

// factsMove returns the move for replacing a host's FactsRow. Call it before you store the new row.
func factsMove(tx *state.Tx, old *model.FactsRow) *move {
	m := &move{orgID: old.OrgID, rows: &state.RowSet{}}
	m.rows.Capture(tx, state.NameOf(old))
	m.delta.AddKeys(model.Owner{Level: model.LevelHost, OrgID: old.OrgID, ID: old.HostID}, plan.FactsVariable)

	// An application can hold earlier properties without reading any fact.
	for _, installed := range plan.InstallationsByPosition(revision.ViewOf(tx, old.HostID), old.HostID) {
		if _, isHeld := old.Held[installed.ID]; isHeld {
			m.delta.AppIDs = append(m.delta.AppIDs, installed.AppID)
		}
	}

	return m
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

	return model.Union(names)
}

// ApplyWithNewFacts queues all resources of an application on a host. An application holds on to earlier facts of the
// machine if the new ones would remove a resource. In that case this function switches to the current ones, and
// resources that it no longer declares with them are removed.
func ApplyWithNewFacts(tx *state.Tx, installed *model.InstallationRow) error {
	view, err := CurrentView(tx, installed.HostID)
	if err != nil {
		return err
	}

	// The host may not have had its turn in the rollout that installs the application.
	installed, ok := state.Find[model.InstallationRow](view, model.InstallationOf(installed.HostID, installed.AppID))
	if !ok {
		return nil
	}

	// Every hold has a reason in its Why field. Without one, the application already uses the current facts.
	row, ok := state.Edit[model.FactsRow](tx, installed.HostID)
	if !ok || row.Held[installed.ID].Why == "" {
		_, err := QueueChange(tx, installed.HostID, plan.Apply(view, installed))
		return err
	}

	m := factsMove(tx, row)
	m.delta.ForcedApps = []string{installed.AppID}
	delete(row.Held, installed.ID)
	if err := state.Put(tx, row); err != nil {
		return err
	}

	p := hostPlanner{tx: tx, hostID: installed.HostID}
	if err := p.plan(m); err != nil {
		return err
	}

	// The hold made the host count as out of sync, so compare again.
	return agents.CompareApplied(tx, installed.HostID)
}
