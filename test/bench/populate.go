package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/test/fleetseed"
)

// hostsAtOnce is how many hosts are created in one commit.
const hostsAtOnce = 20

// populate saves a snapshot as f.seed, and adds the hosts to it, each with the applications and a machine. Over the
// API, machines can only be created by agents, and 10,000 agents would distort the measurement.
func (f *fleet) populate(ctx context.Context) (err error) {
	if f.seed, err = fleetseed.Open(ctx, f.site, f.bin, state.Options{}, time.Now()); err != nil {
		return err
	}

	return fill(ctx, f.seed, f.hosts)
}

// reset restores f.seed. Without agents, the changes and rollouts of earlier measurements would pile up.
func (f *fleet) reset(ctx context.Context) error {
	if err := f.seed.RestoreTo(ctx, f.site); err != nil {
		return err
	}

	show := client.Op{Name: "hosts.show", Params: in("env", fleetEnv, "host", hostName(f.hosts-1))}
	return poll.Wait(ctx, "the hosts to exist", time.Minute, func(ctx context.Context) (_ bool, err error) {
		for _, c := range f.clients {
			err = errors.Join(err, c.Call(ctx, show, nil))
		}

		return err == nil, err
	})
}

// fill adds the hosts to a state, in transactions of hostsAtOnce.
func fill(ctx context.Context, store state.Updater, hosts int) error {
	for first := 0; first < hosts; first += hostsAtOnce {
		err := store.Update(ctx, func(tx *state.Tx) error {
			return createHosts(tx, first, min(first+hostsAtOnce, hosts))
		})
		if err != nil {
			return fmt.Errorf("making hosts from %d on: %w", first, err)
		}
	}

	return nil
}

// createHosts creates the hosts numbered from first up to but not including end, each with all fleetApps and a
// machine.
func createHosts(tx *state.Tx, first, end int) error {
	org, err := lookup.OrganizationByName(tx, fleetOrg)
	if err != nil {
		return err
	}

	env, err := lookup.ByName[model.EnvironmentRow](tx, org.ID, fleetEnv)
	if err != nil {
		return err
	}

	for i := first; i < end; i++ {
		host, err := orchestrate.CreateHost(tx, org.ID, env.ID, model.Host{Name: hostName(i), Applications: fleetApps()})
		if err != nil {
			return err
		}

		if err := addMachine(tx, host); err != nil {
			return err
		}
	}

	return nil
}

// addMachine gives a host a machine that counts as having its applications, although no change has installed them.
func addMachine(tx *state.Tx, host *model.HostRow) error {
	facts := systems.Supported()[0].SampleFacts()
	facts["hostname"] = host.Name
	if err := delivery.Deliver(tx); err != nil {
		return err
	}

	if err := inventory.Put(tx, host, model.DocumentFacts, model.ToJSON(facts)); err != nil {
		return err
	}

	state.Delete[model.FactsRow](tx, host.ID) // accepts the facts
	machine := &model.MachineRow{ID: model.NewID(), OrgID: host.OrgID, HostID: host.ID, Version: 1, Created: tx.Now()}
	machine.State = model.MachineRunning
	target, err := plan.NewTarget(tx, revision.ViewOf(tx, host.ID))
	if err != nil {
		return err
	}

	counter := agents.EditCounter(tx, host.OrgID, host.ID)
	counter.Target, err = target.Store(tx, host.OrgID)
	return errors.Join(err, state.Put(tx, counter), state.Put(tx, machine))
}
