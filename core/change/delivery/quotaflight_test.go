package delivery_test

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// inFlight returns the number of changes that count against the quota.
func inFlight(w *coretest.World) int {
	w.T.Helper()
	o, err := lookup.OrganizationByID(w.DB.Local(), w.Org)
	if err != nil {
		w.T.Fatal(err)
	}

	return orchestrate.DescribeQuota(w.DB.Local(), o).Used.ChangesInFlight
}

// A deferred plan counts as the hosts that it affects, until their changes replace it.
func TestDeferredPlanCountsItsHostsInTheQuota(t *testing.T) {
	t.Parallel()
	w, app, hosts := newFleet(t, manyHosts)
	env := w.Owner(model.LevelEnvironment, w.Env)
	other := ""
	w.Do(func(tx *state.Tx) error { // hosts without a machine do not count
		for n := range 30 {
			if _, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{
				Name:         fmt.Sprint("defined", n),
				Applications: []string{"web"},
			}); err != nil {
				return err
			}
		}

		e, err := orchestrate.CreateEnvironment(tx, w.Org, model.Environment{Name: "Other"})
		if err == nil {
			other = e.ID
		}

		return err
	})

	// and neither do hosts in another environment, though they make the first guess too large
	w.Do(func(tx *state.Tx) error {
		for n := range 25 {
			name := fmt.Sprint("elsewhere", n)
			if _, err := orchestrate.CreateHost(tx, w.Org, other,
				model.Host{Name: name, Applications: []string{"web"}}); err != nil {
				return err
			}

			h, err := orchestrate.AdoptHost(tx, w.Org, other, name)
			if err != nil {
				return err
			}

			for _, id := range state.Keys[model.Change](tx, model.OpenChangesOf(h.ID)) {
				state.Delete[model.Change](tx, id)
			}
		}

		return nil
	})

	if n := inFlight(w); n != 0 {
		t.Fatalf("%d changes are in flight", n)
	}

	quota := func(n int) {
		w.Do(func(tx *state.Tx) error {
			return orchestrate.SetQuota(tx, w.Org, fmt.Appendf(nil, `{"changesInFlight": %d}`, n))
		})
	}

	write := func(value string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			if err := orchestrate.BulkSettings(tx, env, []model.Setting{{Key: "port", Value: []byte(value)}},
				true, delivery.Trigger{Handlers: true}); err != nil {
				return err
			}

			return orchestrate.CheckQuota(tx)
		}
	}

	quota(manyHosts - 1)
	w.Refused(model.Forbidden,
		fmt.Sprintf("the organization's quota for changesInFlight is %d, it has 0 and this would add %d",
			manyHosts-1, manyHosts), write("1"))
	quota(manyHosts + 10)
	w.Do(write("1"))
	if n := inFlight(w); n != manyHosts {
		t.Errorf("%d changes are in flight after the write, of %d hosts", n, manyHosts)
	}

	w.Refused(model.Forbidden, fmt.Sprintf("it has %d and this would add %d", manyHosts, manyHosts), write("2"))

	// The edit of the application concerns those elsewhere, too.
	w.Refused(model.Forbidden, "changesInFlight", func(tx *state.Tx) error {
		if _, err := orchestrate.UpdateApplication(tx, w.Org, app, []byte(`{"packages": [{"name": "nginx"}]}`),
			delivery.Trigger{}); err != nil {
			return err
		}

		return orchestrate.CheckQuota(tx)
	})

	e := delivery.NewPlanner(w.DB)
	for more := true; more; {
		_, more = step(w, e)
		if n := inFlight(w); n != manyHosts {
			t.Fatalf("%d changes are in flight while the write is worked off", n)
		}
	}

	w.Finish(hosts[0])
	if n := inFlight(w); n != manyHosts-1 {
		t.Errorf("%d changes are in flight after one host is done", n)
	}

	quota(2*manyHosts - 1)
	w.Do(write("2"))
}

// BenchmarkLargeWrite measures a write that affects 10,000 hosts, with a quota that is far away, and with one so close
// that hosts are counted one by one.
func BenchmarkLargeWrite(b *testing.B) {
	db, env := fleetOf(b, 10_000)
	for name, quota := range map[string]int{"far": 200_000, "near": 25_000} {
		b.Run(name, func(b *testing.B) {
			if err := db.Update(b.Context(), func(tx *state.Tx) error {
				return orchestrate.SetQuota(tx, env.OrgID, fmt.Appendf(nil, `{"changesInFlight": %d}`, quota))
			}); err != nil {
				b.Fatal(err)
			}

			for b.Loop() {
				tx := db.Store().Begin(state.TxOptions{})
				err := orchestrate.BulkSettings(tx, env, []model.Setting{{Key: "port", Value: []byte("8080")}},
					true, delivery.Trigger{Handlers: true})
				if err == nil {
					err = orchestrate.CheckQuota(tx)
				}

				if err != nil && (quota > 20_000 || model.CodeOf(err) != model.Forbidden) {
					b.Fatal(err)
				}
			}
		})
	}
}
