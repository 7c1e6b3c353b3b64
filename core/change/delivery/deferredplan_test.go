package delivery_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// fleetApp has a handler on a key, and a file that it makes of it.
const fleetApp = `{"name": "web", "services": [{"name": "nginx", "enabled": true}],
	"files": [{"name": "conf", "path": "/etc/conf", "mode": "644"}],
	"parameters": [{"name": "Port", "key": "port", "value": 80}],
	"handlers": [{"on": ["port"], "do": [{"action": "update", "resource": "file://conf"}, {"action": "restart", "resource": "service://nginx"}]}]}`

// newFleet makes n provisioned hosts with an application, without changes.
func newFleet(t *testing.T, n int) (w *coretest.World, app string, hosts []string) {
	t.Helper()
	w = coretest.New(t)
	app = w.App(fleetApp)
	w.Content(app, "conf", "${_host.name} listens on ${port}\n")
	for k := range n {
		hosts = append(hosts, w.Host(fmt.Sprintf("h%03d", k), "web"))
	}

	return w, app, hosts
}

// step works off one batch, as the leader of a term would.
func step(w *coretest.World, e *delivery.Planner) (hosts int, more bool) {
	w.T.Helper()
	hosts, more, err := e.Step(context.Background())
	if err != nil {
		w.T.Fatal(err)
	}

	return hosts, more
}

const manyHosts = 80

func TestSettingOfASmallEnvironmentReadsOnlyItsHosts(t *testing.T) {
	t.Parallel()
	w, _, _ := newFleet(t, manyHosts)
	w.Env = w.Environment("Small")
	host := w.Host("alone", "web")
	w.Finish(host)
	cost := w.DB.Measure(func() {
		w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "port", Value: coretest.Value("8080")})
	})
	if w.Steps(host) == "" || cost.Reads["host"] >= manyHosts || cost.Reads["context"] >= manyHosts {
		t.Errorf("the host gets %q for %+v", w.Steps(host), cost)
	}
}

func TestALargeSettingIsAnsweredAtOnceAndPlannedAfterwards(t *testing.T) {
	t.Parallel()
	w, _, hosts := newFleet(t, manyHosts)
	env := w.Owner(model.LevelEnvironment, w.Env)

	// shields what is below
	w.Set(w.Owner(model.LevelHost, hosts[3]), model.Setting{Key: "port", Value: coretest.Value("1")})
	w.Finish(hosts[3])
	index := w.DB.Local().Index()
	w.Set(env, model.Setting{Key: "port", Value: coretest.Value("8080")})
	if now := w.DB.Local().Index(); now != index+1 {
		t.Errorf("the write took %d commits", now-index)
	}

	for _, h := range hosts[:5] {
		if s := w.Steps(h); s != "" {
			t.Fatalf("planned at once: %s", s)
		}

		coming := document.UpcomingChanges(w.DB.Local(), w.Org, h)
		st := document.HostState(w.DB.Local(), h)
		if len(coming) != 1 || coming[0].Description != "Run handlers: port changed" || st != model.HostUpdating {
			t.Errorf("host %s: %+v, %s", h, coming, st)
		}
	}

	// A leader works off a part, another one the rest.
	step(w, delivery.NewPlanner(w.DB))
	w.PlanAll()
	for i, h := range hosts {
		want := "apply files /etc/conf, act services nginx restart"
		if i == 3 {
			want = ""
		}

		if s := w.Steps(h); s != want {
			t.Errorf("host %d: %s", i, s)
		}

		if len(document.UpcomingChanges(w.DB.Local(), w.Org, h)) != 0 {
			t.Errorf("host %d is still to get something", i)
		}
	}

	c := w.Open(hosts[0])[0]
	if content, ok := state.Content(w.DB.Local(), w.Org, c.Tasks[0].Content); !ok ||
		string(content) != "h000 listens on 8080\n" {
		t.Errorf("the file is %q", content)
	}

	if delivery.HasDeferredPlans(w.DB.Local()) {
		t.Error("the deferred plan is still there")
	}

	// What sets nothing off leaves nothing behind.
	w.Set(env, model.Setting{Key: "port", Value: coretest.Value("8080")})
	w.PlanAll()
	if n := len(w.Open(hosts[0])); n != 1 {
		t.Errorf("the same value: %d changes", n)
	}
}

// A later write on a host does not overtake what an earlier one is still to bring it, nor is that brought twice.
func TestLaterWritesDoNotOvertake(t *testing.T) {
	t.Parallel()
	w, _, hosts := newFleet(t, manyHosts)
	w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "port", Value: coretest.Value("8080")})
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.RunServiceAction(tx, w.Org, hosts[70], "web", "nginx", "restart")
		return err
	})

	want := "apply files /etc/conf, act services nginx restart\nact services nginx restart"
	if s := w.Steps(hosts[70]); s != want {
		t.Errorf("the host has %s", s)
	}

	w.PlanAll()
	if s := w.Steps(hosts[70]); s != want {
		t.Errorf("afterwards the host has %s", s)
	}

	if s := w.Steps(hosts[71]); s != "apply files /etc/conf, act services nginx restart" {
		t.Errorf("its neighbor has %s", s)
	}
}

// Two large writes become one change, and what is installed meanwhile has what it needs.
func TestTwoLargeWritesAndAHostInBetween(t *testing.T) {
	t.Parallel()
	w, app, hosts := newFleet(t, manyHosts)
	env := w.Owner(model.LevelEnvironment, w.Env)
	w.Set(env, model.Setting{Key: "port", Value: coretest.Value("1")})
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateApplication(tx, w.Org, app, []byte(`{"packages": [{"name": "nginx"}]}`),
			delivery.Trigger{Handlers: true})
		return err
	})

	var late string
	w.Do(func(tx *state.Tx) error {
		h, err := orchestrate.AdoptHost(tx, w.Org, w.Env, "late")
		if err != nil {
			return err
		}

		late = h.ID
		_, err = orchestrate.InstallApplication(tx, w.Org, h.ID, model.ApplicationContext{Application: "web"})
		return err
	})

	coming := document.UpcomingChanges(w.DB.Local(), w.Org, hosts[0])
	if len(coming) != 2 || coming[1].Description != "Apply application web" {
		t.Errorf("to come: %+v", coming)
	}

	w.PlanAll()
	if s := w.Steps(hosts[0]); s != "apply packages nginx, apply files /etc/conf, apply services nginx restart[1], "+
		"act services nginx restart" {
		t.Errorf("a host has %s", s)
	}

	if s := w.Steps(late); strings.Count(s, "\n") != 0 || !strings.HasPrefix(s, "apply packages nginx, apply files") {
		t.Errorf("the late host has %s", s)
	}

	w.Do(func(tx *state.Tx) error { // what was removed from the application is removed from the host
		_, err := orchestrate.UpdateApplication(tx, w.Org, app,
			[]byte(`{"packages": []}`), delivery.Trigger{Handlers: true})
		return err
	})

	w.Finish(hosts[0])
	w.PlanAll()
	if s := w.Steps(hosts[0]); s != "release packages nginx" {
		t.Errorf("after the package went, a host has %s", s)
	}
}

// A group that many hosts join brings them its settings.
func TestALargeGroup(t *testing.T) {
	t.Parallel()
	w, _, hosts := newFleet(t, manyHosts)
	var in []model.GroupedHost
	for k := range manyHosts {
		in = append(in, model.GroupedHost{Position: k, Environment: "Default", Host: fmt.Sprintf("h%03d", k)})
	}

	var id string
	w.Do(func(tx *state.Tx) error {
		g, err := orchestrate.CreateHostgroup(tx, w.Org,
			model.Hostgroup{Name: "all", Hosts: in, Settings: []model.Setting{{Key: "port", Value: coretest.Value("9")}}}, nil)
		if err == nil {
			id = g.ID
		}

		return err
	})

	w.PlanAll()
	if s := w.Steps(hosts[5]); s != "apply files /etc/conf, act services nginx restart" {
		t.Errorf("joining: %s", s)
	}

	w.Finish(hosts[5])
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteHostgroup(tx, w.Org, id) })
	w.PlanAll()
	if s := w.Steps(hosts[5]); s != "apply files /etc/conf, act services nginx restart" ||
		w.Rendered(hosts[5], "web", "conf") != "h005 listens on 80\n" {
		t.Errorf("leaving: %s", s)
	}
}

// A default that many hosts go by is as a setting.
func TestALargeDefault(t *testing.T) {
	t.Parallel()
	w, app, hosts := newFleet(t, manyHosts)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateParameter(tx, w.Org, app, "Port", []byte(`{"value": 81}`))
		return err
	})

	if len(w.Open(hosts[0])) != 0 {
		t.Error("planned at once")
	}

	w.PlanAll()
	if s := w.Steps(hosts[0]); s != "apply files /etc/conf, act services nginx restart" {
		t.Errorf("%s", s)
	}
}

// fencedStore is the store of a leader whose term ends.
type fencedStore struct {
	delivery.Store
	left int
}

func (s *fencedStore) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	s.left--
	if s.left < 0 {
		return state.ErrFenced
	}

	return s.Store.Update(ctx, fn)
}

func TestTheNextLeaderGoesOn(t *testing.T) {
	t.Parallel()
	w, _, hosts := newFleet(t, manyHosts)
	w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{Key: "port", Value: coretest.Value("8080")})
	old := delivery.NewPlanner(&fencedStore{w.DB, 2})
	if err := old.Work(t.Context(), func(context.Context) error {
		return errors.New("nothing to wait for")
	}); !errors.Is(err, state.ErrFenced) {
		t.Fatalf("the old leader ended with %v", err)
	}

	done := 0
	for _, h := range hosts {
		done += len(w.Open(h))
	}

	if done == 0 || done == len(hosts) {
		t.Fatalf("the old leader planned for %d hosts", done)
	}

	w.PlanAll()
	for _, h := range hosts {
		if n := len(w.Open(h)); n != 1 {
			t.Errorf("host %s has %d changes", h, n)
		}
	}
}

// An organization that is deleted takes what is still to be planned along.
func TestDeferredPlansGoWithTheirOrganization(t *testing.T) {
	t.Parallel()
	w, _, hosts := newFleet(t, manyHosts)
	w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{Key: "port", Value: coretest.Value("8080")})
	e := delivery.NewPlanner(w.DB)
	step(w, e)
	for _, h := range hosts {
		w.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, h) })
	}

	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteOrganization(tx, w.Org) })
	for more := true; more; {
		_, more = step(w, e)
	}

	if delivery.HasDeferredPlans(w.DB.Local()) {
		t.Error("a deferred plan is left")
	}
}

// The dry run of a large write shows a limited number of hosts.
func TestDryRunOfALargeWrite(t *testing.T) {
	t.Parallel()
	w, _, hosts := newFleet(t, 120)
	w.Set(w.Owner(model.LevelHost, hosts[3]), model.Setting{Key: "port", Value: coretest.Value("1")})
	tx := state.DryRun(w.DB.Local(), "admin")
	err := orchestrate.BulkSettings(tx, w.Owner(model.LevelEnvironment, w.Env),
		[]model.Setting{{Key: "port", Value: coretest.Value("8080")}}, true, delivery.Trigger{Handlers: true})
	if err != nil {
		t.Fatal(err)
	}

	p, err := orchestrate.DryRun(t.Context(), tx, func(*model.HostRow) bool { return true }, resolve.SeeAll)
	if err != nil {
		t.Fatal(err)
	}

	if p.Count != 119 || len(p.Hosts) != 100 || p.LeftOut != 19 || p.Hosts[0].Changes[0].Tasks[0].Diff == "" {
		t.Errorf("%d hosts, %d shown, %d left out", p.Count, len(p.Hosts), p.LeftOut)
	}

	if delivery.HasDeferredPlans(w.DB.Local()) {
		t.Error("it was written")
	}
}

// A machine that is being made gets nothing of a write that concerns many hosts, however long that takes to be carried
// out: what the host has is installed as it is described by then.
func TestLargeWritesWaitForNoMachine(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	for i := range 70 {
		w.Host(fmt.Sprint("h", i), "web")
	}

	var late *model.HostRow
	w.Do(func(tx *state.Tx) (err error) {
		platform := "Demo Platform"
		if late, err = orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{
			Name:         "late",
			Platform:     &platform,
			Applications: []string{"web"},
		}); err != nil {
			return err
		}

		return machines.Provision(tx, w.Org, late.ID, func(string) (machines.DriverInfo, bool) {
			return machines.DriverInfo{}, true
		})
	})

	w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "port", Value: coretest.Value("81")})
	if !delivery.HasDeferredPlans(w.DB.Local()) {
		t.Fatal("the write was planned at once: it is not large")
	}

	e := delivery.NewPlanner(w.DB)
	for more := true; more; {
		var err error
		if _, more, err = e.Step(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	if got := w.Steps(late.ID); got != "" {
		t.Errorf("before its machine is there, the host gets %s", got)
	}
}
