package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	retirerInterval = 10 * time.Second
	// maxRetirerGap is the longest time between two steps that counts as watched. After a longer one, the leader was
	// frozen or its clock has jumped.
	maxRetirerGap = time.Minute
)

// Retirer is the leader's background task that retires ephemeral hosts. It counts only the time during which it has
// itself watched a host stay away from a working bus, so its timers are deliberately not in the state.
type Retirer struct {
	Store delivery.Store
	Log   *slog.Logger

	watchedSince map[string]time.Time // by agent ID
	lastStep     time.Time
	epoch        uint64
}

// Run works until ctx ends.
func (u *Retirer) Run(ctx context.Context) error {
	repeatSteps(ctx, u.Step, func(err error) { u.Log.Warn("an ephemeral host cannot be retired yet", "error", err) })
	return nil
}

// Step retires the hosts that are due, each in a commit of its own. It returns how long to wait before the next call
// unless something in ws changes first.
func (u *Retirer) Step(ctx context.Context, ws *state.WatchSet) (time.Duration, error) {
	view, err := u.Store.View(ctx)
	if err != nil {
		return errorDelay, err
	}

	for _, departure := range u.updateTimers(view, ws) {
		retire := func(tx *state.Tx) error { return retireEphemeral(tx, departure) }
		retireErr := view.Guard().Isolate("retire host", departure.Host.ID, func() error {
			return u.Store.Update(ctx, retire)
		})
		if retireErr != nil {
			err = errors.Join(err, fmt.Errorf("host %s: %w", departure.Host.ID, retireErr))
		}
	}

	return retirerInterval, err
}

// allDepartures returns the departures of all organizations, by host ID.
func allDepartures(view *state.View) map[string]*agents.Departure {
	orgIDs := map[string]bool{}
	for _, agent := range state.List[model.Agent](view, model.EphemeralAgents) {
		orgIDs[agent.OrgID] = true
	}

	all := map[string]*agents.Departure{}
	for orgID := range orgIDs {
		view.Guard().Visit("find departed hosts", orgID, func() {
			maps.Copy(all, agents.Departures(view, model.EphemeralAgentsOf(orgID)))
		})
	}

	return all
}

// updateTimers returns the departures that are due. Any reason not to retire a host restarts its timer, so that agents
// have time to reconnect after an outage.
func (u *Retirer) updateTimers(view *state.View, ws *state.WatchSet) (due []*agents.Departure) {
	now := view.Now()
	earlier := u.watchedSince
	if view.Epoch() != u.epoch || now.Sub(u.lastStep).Abs() > maxRetirerGap {
		earlier = nil
	}

	u.watchedSince = map[string]time.Time{}
	u.lastStep = now
	u.epoch = view.Epoch()
	if agents.Bus(view.Watched(ws)).Down {
		return nil
	}

	for _, departure := range allDepartures(view) {
		if departure.MayBeOutage {
			continue
		}

		start := cmp.Or(earlier[departure.Agent.ID], now)
		u.watchedSince[departure.Agent.ID] = start

		// The agent may have connected briefly between two steps.
		if min(now.Sub(start), now.Sub(departure.Since)) >= model.ParseDuration(departure.Agent.Ephemeral) {
			due = append(due, departure)
		}
	}

	return due
}

// retireEphemeral deletes a host as a retirement without cleanup does, unless the host is no longer due.
func retireEphemeral(tx *state.Tx, due *agents.Departure) error {
	current := agents.DepartureOf(tx, due.Agent)
	if current == nil || !current.Since.Equal(due.Since) {
		return nil
	}

	host := current.Host
	place, _ := lookup.PlaceOf(host, tx.Untracked())
	message := "retired: this ephemeral host was offline for " + due.Agent.Ephemeral
	tx.SetActor("token " + due.Agent.TokenID)
	if err := skipTurnsOfDeparted(tx, host, message); err != nil {
		return err
	}

	if err := delivery.DeleteMachine(tx, host.OrgID, host.ID); err != nil {
		return err
	}

	if err := orchestrate.DeleteHost(tx, host.OrgID, host.ID); err != nil {
		return err
	}

	if err := delivery.DeliverTurn(tx, host.OrgID, host.ID); err != nil {
		return err
	}

	return notify.Audit(tx, host.OrgID, model.AuditRecord{
		Actor:   tx.Actor(),
		Kind:    model.ActorOpen,
		Action:  "hosts.retire",
		Object:  "organizations/" + lookup.OrganizationName(tx.Untracked(), host.OrgID) + "/" + place.Path,
		Message: message,
		EnvID:   host.EnvID(),
		HostID:  host.ID,
	})
}

// skipTurnsOfDeparted keeps the rollouts that a departed host has not started from failing because of it. That is only
// right for a rollout whose change has worked on another host.
func skipTurnsOfDeparted(tx *state.Tx, host *model.HostRow, reason string) error {
	viewer := Viewer{State: tx.Before()}
	for _, ro := range mayBeOpen(viewer.State, host.OrgID) {
		row, ok := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(ro.Key(), host.ID))
		if !ok || !row.State.Open() || ro.Waves.Canary == host.ID {
			continue
		}

		if s := load(viewer.State, ro); viewer.shownState(s, row) != model.RolloutPending || !s.has(model.RolloutSucceeded) {
			continue
		}

		row.Changes = nil
		row.Needless = true
		if err := agents.EndRolloutHost(tx, row, model.RolloutSkipped, reason); err != nil {
			return err
		}
	}

	return nil
}
