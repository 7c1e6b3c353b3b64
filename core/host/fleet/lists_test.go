package fleet_test

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestFleetListsAreSortedPagedAndCounted(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	page := func(req fleet.PageRequest) (digits, next string) {
		hosts, next, err := f.selection("").Page(req)
		f.Must(err)
		return string(lastDigits(hosts)), next
	}

	for sort, want := range map[string]string{
		"":          "2137604589",
		"-address":  "9876543210",
		"name":      "3726014589",
		"-drift":    "1372604589",
		"fact.cpus": "3609714258",
	} {
		got, next := page(fleet.PageRequest{Sort: sort, Limit: 3})
		for next != "" {
			var more string
			more, next = page(fleet.PageRequest{Sort: sort, Limit: 3, After: next})
			got += more
		}

		if rest, _ := page(fleet.PageRequest{Sort: sort, Limit: 10, Offset: 8}); got != want || rest != want[8:] {
			t.Errorf("sorted by %q: %s and from 8 on %s, want %s", sort, got, rest, want)
		}
	}

	s := f.selection("app:web env:prod")
	facets := s.Facets()
	const counts = "4 10 [{prod 4 environment:prod} {staging 2 environment:staging}] [{drifted 1 state:drifted} " +
		"{in-sync 3 state:in-sync}]"
	if got := fmt.Sprint(len(s.Hosts), s.All, facets["environment"], facets["state"]); got != counts {
		t.Errorf("the counts are %s", got)
	}

	groups, err := f.selection("").GroupBy("reason")
	f.Must(err)
	var reasons []string
	for _, g := range groups {
		reasons = append(reasons, g.Value)
		if len(f.selection(g.Selector).Hosts) != g.Count {
			t.Errorf("%s does not select the %d hosts of its group", g.Selector, g.Count)
		}
	}

	if want := []string{
		"", "/etc/site.conf drifted", "Apply service nginx failed", "agent offline",
	}; !slices.Equal(reasons, want) {
		t.Errorf("the reasons are %q", reasons)
	}
}

func TestSearchFindsNamesAddressesAndPaths(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	for _, c := range []struct {
		words, want string
		limit       int
	}{
		{"WEB", `[{"type":"application","name":"web","path":"/organizations/Demo/applications/web"}]`, 1},
		{"10.0.0.3", "/environments/prod/hosts/db-00002.lon", 20},
		{"etc/site", "/applications/db/files/site.conf", 20},
	} {
		results, _, _, err := f.current().Search(c.words, fleet.FullAccess(), fleet.PageRequest{Limit: c.limit})
		f.Must(err)
		f.ExpectJSON(results, c.want)
	}
}

func TestSuggestionsCompleteTheLastTerm(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	f.ExpectJSON(f.current().Suggest("web -env:prod,s", fleet.FullAccess()), `[{"value":"-env:prod,staging","count":2}]`)
	f.ExpectJSON(f.current().Suggest("label.t", fleet.FullAccess()), `"label.tier:"`)
}

func TestDriftIsGroupedByResourceOrHost(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	for _, c := range []struct{ by, resource, want string }{
		{"", "", "/etc/site.conf differs on 1 host"}, {"host", "", "mode 0600 instead of 0644"}, {"", "other", `"errors":0`},
	} {
		list, err := f.selection("").Drift(c.by, c.resource, fleet.PageRequest{Limit: 10})
		f.Must(err)
		f.ExpectJSON(list, c.want)
	}
}

// checkCache checks that the cached summaries equal new ones, and agree with the documents of the hosts.
func (f *seededFleet) checkCache(after string, view *state.View) {
	f.T.Helper()
	fresh, _ := new(fleet.Index).Get(view, f.Org).Select("", fleet.FullAccess())
	got, _ := f.index.Get(view, f.Org).Select("", fleet.FullAccess())
	if !slices.EqualFunc(got.Hosts, fresh.Hosts, func(a, b *fleet.Host) bool {
		return reflect.DeepEqual(a.Summary, b.Summary)
	}) {
		f.T.Fatalf("the cache is stale after %s", after)
	}

	for _, h := range got.Hosts {
		if doc := document.Host(view, h.Row, lookup.Show{}); doc.State != h.Summary.State || doc.Sync != h.Summary.Sync {
			f.T.Fatalf("after %s the summary is %+v, but the host is %+v", after, h.Summary, doc)
		}
	}
}

func TestFleetCacheFollowsWrites(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 80)
	site := &coretest.Site{World: f.World}
	first := f.DB.Local()
	snapshot := f.DB.Save(t)
	planner := delivery.NewPlanner(f.DB)
	deferred := 0
	write := func(what string, waves model.Waves, fn coretest.Write) (rolloutID string) {
		rolloutID = site.Begin(waves, fn)
		for f.checkCache(what, f.DB.Local()); delivery.HasDeferredPlans(f.DB.Local()); deferred++ {
			_, _, err := planner.Step(t.Context())
			f.Must(err)
			f.checkCache("planning", f.DB.Local())
		}

		return rolloutID
	}

	f.checkCache("the start", first)
	prod := f.environment("prod")
	staging := f.environment("staging")
	drifted := f.host(1)
	atOnce := model.Waves{}
	write("a new host", atOnce, func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreateHost(tx, f.Org, prod.ID, model.Host{Name: "new"}))
	})
	write("a move", atOnce, f.UpdateHost(f.host(0).ID, `{"environment": "staging"}`))
	write("deleting drift", atOnce, func(tx *state.Tx) error {
		return agents.DeleteAllDrift(tx, f.Org, drifted.ID)
	})
	write("an installation", atOnce, f.Install(f.host(2).ID, "web"))
	added := f.selection("name:new").Hosts[0].Row
	write("deleting a host", atOnce, func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, f.Org, added.ID) })
	write("a setting", atOnce, f.PutSetting(prod, "port", "1"))
	db, err := lookup.ByName[model.ApplicationRow](first, f.Org, "db")
	f.Must(err)
	write("renaming an application", atOnce, func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateApplication(tx, f.Org, db.ID,
			[]byte(`{"name": "sql"}`), delivery.Trigger{Handlers: true}))
	})

	write("renaming an environment", atOnce, f.renameEnvironment("staging", "test"))
	if deferred == 0 {
		t.Error("no write was deferred")
	}

	id := write("the start of a rollout", model.Waves{Batch: "1"}, f.PutSetting(staging, "port", "2"))
	write("its pause", atOnce, site.Control(id, rollout.VerbPause))
	if len(f.selection("reason:*paused").Hosts) == 0 {
		t.Error("no host waits for the paused rollout")
	}

	f.checkCache("going back to an earlier view", first)
	f.DB.Restore(t, snapshot)
	f.checkCache("a restore", f.DB.Local())
}

func TestHostWhoseStatusChangesBetweenPagesIsListedOnceByName(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	hosts, next, err := f.selection("").Page(fleet.PageRequest{Sort: "name", Limit: 3})
	f.Must(err)
	drifted := f.host(1).ID
	inSync := f.host(9).ID
	f.Do(func(tx *state.Tx) error { // they exchange their statuses
		row := *state.List[model.DriftRow](tx, model.DriftOf(drifted))[0]
		state.Delete[model.DriftRow](tx, row.Key())
		row.HostID = inSync
		return state.Put(tx, &row)
	})

	rest, _, err := f.selection("").Page(fleet.PageRequest{Sort: "name", Limit: 10, After: next})
	got := lastDigits(append(hosts, rest...))
	slices.Sort(got)
	if err != nil || string(got) != "0123456789" {
		t.Errorf("the pages have the hosts %s, %v", got, err)
	}
}
