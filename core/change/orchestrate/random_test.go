package orchestrate_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// TestRandomOperations checks after each operation that names are unique, that change numbers have no gaps, and that no
// row outlives its owner.
func TestRandomOperations(t *testing.T) {
	t.Parallel()
	for seed := range uint64(6) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			w := coretest.New(t)
			w.App(coretest.WebApp)
			w.App(coretest.FullApp)
			r := &walker{
				World: w,
				rnd:   rand.New(rand.NewPCG(seed, 1)),
				seen:  map[string]bool{w.Org: true, w.Env: true},
				next:  map[string]int{},
			}

			for range 150 {
				r.step()
				r.check()
			}

			for _, h := range r.hosts() {
				_ = w.Try(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, h.ID) })
			}

			w.Do(func(tx *state.Tx) error { return orchestrate.DeleteOrganization(tx, w.Org) })
			r.check()
		})
	}
}

type walker struct {
	*coretest.World
	rnd  *rand.Rand
	seen map[string]bool // ids of all owners that ever were
	next map[string]int  // counter of each host
}

func (r *walker) pick(of ...string) string { return of[r.rnd.IntN(len(of))] }

func (r *walker) hosts() []*model.HostRow {
	return slices.Clone(state.List[model.HostRow](r.DB.Local(), model.HostsOfOrganization(r.Org)))
}

func (r *walker) step() {
	name := r.pick("a", "b", "c", "d")
	hosts := r.hosts()
	host := ""
	if len(hosts) > 0 {
		host = hosts[r.rnd.IntN(len(hosts))].ID
	}

	app := r.pick("web", "full")
	verbs := []func(tx *state.Tx) error{
		func(tx *state.Tx) error {
			_, err := orchestrate.CreateHost(tx, r.Org, r.Env, model.Host{
				Name:         name,
				Applications: []string{app},
				Settings:     []model.Setting{{Key: "x"}},
			})

			return err
		},
		func(tx *state.Tx) error {
			_, err := orchestrate.AdoptHost(tx, r.Org, r.Env, name)
			return err
		},
		func(tx *state.Tx) error {
			_, err := orchestrate.CloneHost(tx, r.Org, host)
			return err
		},
		func(tx *state.Tx) error {
			_, err := orchestrate.UpdateHost(tx, r.Org, host, []byte(`{"name":"`+name+`"}`))
			return err
		},
		func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, r.Org, host) },
		func(tx *state.Tx) error { return delivery.DeleteMachine(tx, r.Org, host) },
		func(tx *state.Tx) error {
			_, err := orchestrate.InstallApplication(tx, r.Org, host, model.ApplicationContext{
				Application: app,
				Settings:    []model.Setting{{Key: "port"}},
			})

			return err
		},
		func(tx *state.Tx) error {
			return orchestrate.UninstallApplication(tx, r.Org, host, app, delivery.Trigger{Handlers: true})
		},
		func(tx *state.Tx) error {
			s := model.Setting{Key: r.pick("port", "x", "y"), Value: coretest.Value(r.pick("1", "2", "3"))}
			return orchestrate.BulkSettings(tx, r.Owner(model.LevelEnvironment, r.Env), []model.Setting{s},
				true, delivery.Trigger{Handlers: true})
		},
		func(tx *state.Tx) error { return delivery.DeleteChanges(tx, r.Org, host, r.rnd.IntN(2) == 0) },
		func(tx *state.Tx) error {
			_, err := orchestrate.Reapply(tx, r.Org, host)
			return err
		},
		func(tx *state.Tx) error {
			return agents.PutDrift(tx, host, model.Origin{Application: app, Type: "files", Name: name},
				coretest.Value(`{}`), coretest.Value(`{}`))
		},
	}

	err := r.DB.Update(context.Background(), verbs[r.rnd.IntN(len(verbs))])
	if code := model.CodeOf(err); code == model.Internal {
		r.T.Fatalf("a verb failed: %v", err)
	}
}

// check verifies all invariants.
func (r *walker) check() {
	r.T.Helper()
	view := r.DB.Local()
	names := map[string]bool{}
	alive := map[string]bool{}
	for _, h := range state.List[model.HostRow](view, model.HostsOfOrganization(r.Org)) {
		if names[h.EnvID()+h.Name] {
			r.T.Fatalf("two hosts are named %q", h.Name)
		}

		names[h.EnvID()+h.Name] = true
		alive[h.ID] = true
		r.seen[h.ID] = true
		for _, c := range state.List[model.InstallationRow](view, model.InstallationsOf(h.ID)) {
			alive[c.ID] = true
			r.seen[c.ID] = true
		}

		r.checkChanges(view, h.ID)
	}

	for _, o := range state.List[model.OrganizationRow](view, model.AllOrganizations) {
		alive[o.ID] = true
		for _, e := range state.List[model.EnvironmentRow](view, model.ObjectsOf(o.ID)) {
			alive[e.ID] = true
		}
	}

	for id := range r.seen {
		if alive[id] {
			continue
		}

		left := len(state.Keys[model.SettingRow](view, model.SettingsOf(id))) +
			len(state.Keys[model.GroupRow](view, model.GroupsOf(id))) +
			len(state.Keys[model.InstallationRow](view, model.InstallationsOf(id))) +
			len(state.Keys[model.Change](view, model.ChangesOf(id))) +
			len(state.Keys[model.DriftRow](view, model.DriftOf(id))) + len(state.Keys[model.Order](view, "host/"+id))
		_, instance := state.Get[model.MachineRow](view, id)
		_, counter := state.Get[model.ChangeCounter](view, id)
		if left > 0 || instance || counter {
			r.T.Fatalf("%d rows, instance %v, counter %v hang on %s, which is gone", left, instance, counter, id)
		}
	}
}

func (r *walker) checkChanges(view *state.View, host string) {
	nums := map[int]bool{}
	counter, _ := state.Get[model.ChangeCounter](view, host)
	for _, c := range state.List[model.Change](view, model.ChangesOf(host)) {
		if nums[c.OrderNum] || counter == nil || c.OrderNum >= counter.Next {
			r.T.Fatalf("change number %d is there twice or beyond the counter %+v", c.OrderNum, counter)
		}

		nums[c.OrderNum] = true
		c = lookup.WithTasks(view, c)
		for i, task := range c.Tasks {
			if task.OrderNum != i {
				r.T.Fatalf("task %d has number %d", i, task.OrderNum)
			}

			for _, n := range task.Restart {
				if n < 0 || n >= i || c.Tasks[n].Type != model.TypeFiles {
					r.T.Fatalf("task %d restarts for %d", i, n)
				}
			}
		}
	}

	if counter != nil {
		if counter.Next < r.next[host] {
			r.T.Fatalf("the counter went back from %d to %d", r.next[host], counter.Next)
		}

		r.next[host] = counter.Next
	}
}
