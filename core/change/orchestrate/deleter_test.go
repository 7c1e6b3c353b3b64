package orchestrate_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// leave returns the two ways to mark an object as deleted.
func leave(w *coretest.World) map[string]func(tx *state.Tx) error {
	return map[string]func(tx *state.Tx) error{
		"organization": func(tx *state.Tx) error {
			if err := checkNoMachines(tx, w.Org); err != nil {
				return err
			}

			return orchestrate.MarkOrganizationDeleted(tx, w.Org)
		},
		"environment": func(tx *state.Tx) error { return orchestrate.MarkEnvironmentDeleted(tx, w.Org, w.Env) },
	}
}

// checkNoMachines is the check that precedes an organization's deletion, unless the caller keeps the machines.
func checkNoMachines(tx *state.Tx, orgID string) error {
	org, err := lookup.OrganizationByID(tx, orgID)
	if err != nil {
		return err
	}

	return orchestrate.CheckOrganizationHasNoMachines(tx, org)
}

// crowd creates DEFINED hosts in the environment.
func crowd(w *coretest.World, n int) {
	w.T.Helper()
	for from := 0; from < n; from += 100 {
		w.Do(func(tx *state.Tx) error {
			for i := from; i < min(from+100, n); i++ {
				if _, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: fmt.Sprintf("h%05d", i)}); err != nil {
					return err
				}
			}

			return nil
		})
	}
}

// An instance that is created at the same time conflicts with the deletion; a later one is refused.
func TestNoInstanceInADeletedEnvironment(t *testing.T) {
	t.Parallel()
	for _, hosts := range []int{3, 250} { // each host is looked at, or ranges
		for _, kind := range []string{"organization", "environment"} {
			t.Run(fmt.Sprint(kind, " of ", hosts), func(t *testing.T) {
				w := coretest.New(t)
				crowd(w, hosts)
				adopt := func(name string) func(tx *state.Tx) error {
					return func(tx *state.Tx) error {
						_, err := orchestrate.AdoptHost(tx, w.Org, w.Env, name)
						return err
					}
				}

				mark := leave(w)[kind]
				concurrent := true
				w.DB.BeforeCommit(func(*state.Commit) {
					if concurrent {
						concurrent = false
						if err := w.DB.Inject(adopt("h00001")); err != nil {
							t.Error(err)
						}
					}
				})

				if err := w.Try(mark); model.CodeOf(err) != model.Conflict ||
					!strings.Contains(err.Error(), "1 host with a machine") {
					t.Fatalf("with an instance created at the same time: %v", err)
				}

				host, err := lookup.HostByName(w.DB.Local(), w.Org, w.Env, "h00001")
				if err != nil {
					t.Fatal(err)
				}

				w.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, host.ID) })
				concurrent = true
				w.DB.BeforeCommit(func(*state.Commit) { // the mark comes at the same time as the instance
					if concurrent {
						concurrent = false
						if err := w.DB.Inject(mark); err != nil {
							t.Error(err)
						}
					}
				})

				for _, name := range []string{"h00001", "new"} {
					if err := w.Try(adopt(name)); model.CodeOf(err) != model.NotFound {
						t.Errorf("machine %s in a deleted object: %v", name, err)
					}
				}
			})
		}
	}
}

// An environment and its organization are deleted at the same time, with a group of all their hosts that each commit
// writes again.
func TestLargeDeletionsFitTheirCommits(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	crowd(w, 1200)
	w.Do(func(tx *state.Tx) error {
		doc := model.Hostgroup{Name: "all"}
		for i := range 1200 {
			doc.Hosts = append(doc.Hosts, model.GroupedHost{Environment: "Default", Host: fmt.Sprintf("h%05d", i)})
		}

		_, err := orchestrate.CreateHostgroup(tx, w.Org, doc, nil)
		return err
	})

	for _, kind := range []string{"environment", "organization"} {
		w.Do(leave(w)[kind])
	}

	commits := 0
	w.DB.BeforeCommit(func(*state.Commit) { commits++ })
	for n := 0; ; n++ {
		more, err := orchestrate.NewDeleter(w.DB).Step(context.Background()) // each is another leader's
		if err != nil {
			t.Fatal(err)
		}

		if !more {
			break
		}

		if n > 1000 {
			t.Fatal("it does not end")
		}
	}

	if commits < 5 {
		t.Errorf("all went in %d commits", commits)
	}

	err := state.Rows(w.DB.Local(), func(r state.RawRow) error {
		if !strings.HasPrefix(r.Table, "_") && r.Table != "usage" {
			t.Errorf("left is %s %s", r.Table, r.Key)
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
