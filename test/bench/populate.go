package main

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/fleetseed"
)

// hostsAtOnce is how many hosts are created in one commit.
const hostsAtOnce = 20

// populate adds the hosts, each with the application and a machine, by editing a snapshot and restoring it.
// Over the API, machines can only be created by agents, and 10,000 agents would distort the measurement.
func (f *fleet) populate(ctx context.Context, admin *client.Client) error {
	if err := fleetseed.EditSite(ctx, f.site, f.bin, func(store state.Updater) error {
		return fill(ctx, store, f.hosts)
	}); err != nil {
		return err
	}

	return poll.Wait(ctx, "the hosts to exist", time.Minute, func(ctx context.Context) (bool, error) {
		err := admin.Call(ctx, client.Op{Name: "hosts.show", Params: in("env", fleetEnv, "host", hostName(f.hosts-1))}, nil)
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

// createHosts creates the hosts numbered from first up to but not including end, each with the application web and a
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
		host := model.Host{Name: hostName(i), Applications: []string{"web"}}
		if _, err := orchestrate.CreateHost(tx, org.ID, env.ID, host); err != nil {
			return err
		}

		if _, err := orchestrate.AdoptHost(tx, org.ID, env.ID, host.Name); err != nil {
			return err
		}
	}

	return nil
}
