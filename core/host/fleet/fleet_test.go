package fleet_test

import (
	"context"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/fleetseed"
)

const orgID = "ACME"

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func seeded(t testing.TB, hosts int) *statetest.DB {
	db := statetest.New(t, orchestrate.Tables()...)
	must(t, db.Update(t.Context(), func(tx *state.Tx) error {
		return state.Put(tx, &model.OrganizationRow{ID: orgID, Name: "acme"})
	}))
	must(t, fleetseed.Seed(t.Context(), db, "acme", hosts))
	return db
}

func selected(t testing.TB, index *fleet.Index, db *statetest.DB, text string) *fleet.Selection {
	s, err := index.Get(db.Local(), orgID).Select(text, fleet.FullAccess())
	must(t, err)
	return s
}

// repair deletes the compliance errors of the host that has drifted first.
func repair(t testing.TB, db *statetest.DB) {
	id := selected(t, &fleet.Index{}, db, fleetseed.Name(1)).Hosts[0].Row.ID
	must(t, db.Update(t.Context(), func(tx *state.Tx) error {
		state.Delete[model.DriftRow](tx, state.Keys[model.DriftRow](tx, model.DriftOf(id))[0])
		return nil
	}))
}

// report runs a reporter until it is done, and returns its events.
func report(t *testing.T, db *statetest.DB, r *fleet.Reporter) (events []state.Event) {
	before := state.EventsEnd(db.Local())
	var err error
	for more := true; more; must(t, err) {
		more, err = r.Step(t.Context(), db.Local())
	}

	events, _, err = state.Events(db.Local(), before, math.MaxInt, nil)
	must(t, err)
	return events
}

func TestReporterReportsEachChangeOnceAcrossLeaders(t *testing.T) {
	t.Parallel()
	db := seeded(t, 300) // more than fit into one commit
	r := fleet.NewReporter(db, &fleet.Index{})
	if events := report(t, db, r); len(events) != 300 {
		t.Fatalf("300 new hosts cause %d events", len(events))
	}

	repair(t, db)
	events := report(t, db, r)
	if len(events) != 1 || events[0].Kind != "host.state" ||
		events[0].Path != "/organizations/acme/environments/prod/hosts/web-00001.ams" {
		t.Fatalf("a repair causes %+v", events)
	}

	if note := model.ParseEventNote(events[0].Note); note.Previous != model.StatusDrifted ||
		note.Summary.Status != model.StatusInSync {
		t.Errorf("the event says %s", events[0].Note)
	}

	if events := report(t, db, fleet.NewReporter(db, &fleet.Index{})); len(events) != 0 {
		t.Errorf("the next leader repeats %d events", len(events))
	}

	if drift, err := selected(t, &fleet.Index{}, db, fleetseed.Name(1)).Drift("", "",
		fleet.PageRequest{Limit: 1}); err != nil || drift.LastDrift == "" {
		t.Errorf("the time of the last drift is missing: %+v, %v", drift, err)
	}
}

// stalledStore never commits the reports of one organization.
type stalledStore struct {
	*statetest.DB
	orgID   string
	stalled chan struct{}
}

func (s stalledStore) Update(ctx context.Context, fn func(*state.Tx) error) error {
	tx := state.DryRun(s.Local(), "")
	if err := tx.Try(fn); err != nil {
		return err
	}

	if rows := state.Created[model.HostStateRow](tx); len(rows) > 0 && rows[0].OrgID == s.orgID {
		close(s.stalled)
		<-ctx.Done()
	}

	return s.DB.Update(ctx, fn)
}

func TestReporterDoesNotWaitForASlowOrganization(t *testing.T) {
	t.Parallel()
	db := seeded(t, 1)
	store := stalledStore{db, orgID, make(chan struct{})}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	wg.Go(func() { _ = fleet.NewReporter(store, &fleet.Index{}).Run(ctx) })
	<-store.stalled
	var host *model.HostRow
	must(t, db.Update(ctx, func(tx *state.Tx) error {
		must(t, state.Put(tx, &model.OrganizationRow{ID: "OTHER", Name: "other"}))
		env, err := orchestrate.CreateEnvironment(tx, "OTHER", model.Environment{Name: "prod"})
		must(t, err)
		host, err = orchestrate.CreateHost(tx, "OTHER", env.ID, model.Host{Name: "web"})
		return err
	}))

	poll.Until(t, "the report of the other organization", func() bool {
		_, ok := state.Get[model.HostStateRow](db.Local(), host.ID)
		return ok
	})
}

func TestHistoryHasEveryQuarterOfAWeek(t *testing.T) {
	t.Parallel()
	db := seeded(t, 5)
	index := &fleet.Index{}
	r := fleet.NewReporter(db, index)
	now := db.Now().Truncate(time.Hour).Add(61 * time.Minute)
	db.SetClock(func() time.Time { return now })
	after := func(d time.Duration) []model.HostCounts {
		now = now.Add(d)
		report(t, db, r)
		return index.Get(db.Local(), orgID).History(time.Time{}, fleet.FullAccess())
	}

	after(0)
	repair(t, db)
	if points := after(30 * time.Minute); len(points) != 4 || points[1].States[model.StatusDrifted] != 1 ||
		points[2].States[model.StatusInSync] != 3 {
		t.Errorf("after half an hour: %v", points)
	}

	if points := after(8 * 24 * time.Hour); len(points) != 7*24*4+1 {
		t.Errorf("after eight days: %d points", len(points))
	}

	must(t, db.Update(t.Context(), func(tx *state.Tx) error {
		_, err := orchestrate.CreateEnvironment(tx, orgID, model.Environment{Name: "Empty"})
		return err
	}))

	after(15 * time.Minute)
	if rows := state.Keys[model.HostCountsRow](db.Local(), model.ObjectsOf(orgID)); len(rows) != 1 {
		t.Errorf("%d samples are left after the next write", len(rows))
	}
}

func TestIndexReadsOnlyChangedHostsAgain(t *testing.T) {
	t.Parallel()
	db := seeded(t, 20)
	index := &fleet.Index{}
	before := selected(t, index, db, "").Hosts
	repair(t, db)
	must(t, db.Update(t.Context(), func(tx *state.Tx) error {
		_, err := orchestrate.UpdateEnvironment(tx, orgID, before[0].Row.EnvID(), []byte(`{"description": "new"}`))
		return err
	}))

	for i, h := range selected(t, index, db, "").Hosts {
		if renewed := h != before[i]; renewed != (h.Summary.Name == fleetseed.Name(1)) {
			t.Errorf("%s was read again: %v", h.Summary.Name, renewed)
		}
	}
}

func FuzzSelect(f *testing.F) {
	hosts := new(fleet.Index).Get(seeded(f, 4).Local(), orgID)
	for _, text := range []string{
		"app:web -(env:prod or w*)", "package:openssl<3", `name:"é" or fact.cpus>-1.50`,
		"setting.port..", `label."a`,
	} {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		hosts.Suggest(text, fleet.FullAccess())
		s, err := hosts.Select(text, fleet.FullAccess())
		if err != nil {
			if model.CodeOf(err) != model.Invalid {
				t.Fatal(err)
			}

			return
		}

		if others, err := hosts.Select("-("+text+")", fleet.FullAccess()); err == nil &&
			len(s.Hosts)+len(others.Hosts) != s.All {
			t.Errorf("%d hosts match and %d do not, of %d", len(s.Hosts), len(others.Hosts), s.All)
		}
	})
}

func BenchmarkPage(b *testing.B) {
	db := seeded(b, 10_000)
	index := &fleet.Index{}
	page := func(text string) {
		s := selected(b, index, db, text)
		s.Facets()
		_, _, err := s.Page(fleet.PageRequest{Limit: 100})
		must(b, err)
	}

	envID := selected(b, index, db, "").Hosts[0].Row.EnvID()
	b.Run("after a write", func(b *testing.B) {
		for b.Loop() {
			must(b, db.Update(b.Context(), func(tx *state.Tx) error {
				_, err := orchestrate.UpdateEnvironment(tx, orgID, envID, []byte(`{"description": "new"}`))
				return err
			}))

			page("")
		}
	})

	for _, text := range []string{
		"*", "web fra", "setting.port:80 fact.os:debian", "package.openssl<3.0.10",
	} {
		b.Run(text, func(b *testing.B) {
			for b.Loop() {
				page(text)
			}
		})
	}
}
