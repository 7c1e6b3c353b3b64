package dispatch

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

func TestOneWriteChangesThePoliciesOfAllHostsThatInheritIt(t *testing.T) {
	t.Parallel()
	changePolicies(t, 100)
}

func changePolicies(t *testing.T, hosts int) {
	db := statetest.New(t, orchestrate.Tables()...)
	update := func(f func(tx *state.Tx) error) {
		t.Helper()
		if err := db.Update(t.Context(), f); err != nil {
			t.Fatal(err)
		}
	}

	var org *model.OrganizationRow
	var env *model.EnvironmentRow
	update(func(tx *state.Tx) (err error) {
		if org, err = orchestrate.CreateOrganization(tx, model.Organization{Name: "acme"}, "", false); err != nil {
			return err
		}

		if env, err = orchestrate.CreateEnvironment(tx, org.ID, model.Environment{Name: "Prod"}); err != nil {
			return err
		}

		app := model.Application{Name: "web", Packages: []model.Package{{Name: "a"}, {Name: "b"}, {Name: "c"}}}
		app.DriftAttempts = 2
		app.Packages[2].Drift = model.DriftReport
		_, err = orchestrate.CreateApplication(tx, org.ID, app)
		return err
	})

	heard := map[string]wire.Presence{}
	for i := range hosts {
		doc := model.Host{Name: fmt.Sprint("h", i), Applications: []string{"web"}}
		if i == 0 {
			doc.Drift = model.DriftReportOnly
		}

		heard[doc.Name] = wire.Presence{Policy: wire.PolicyStatus{Awaited: true}}
		update(func(tx *state.Tx) error {
			h, err := orchestrate.CreateHost(tx, org.ID, env.ID, doc)
			if err != nil {
				return err
			}

			return state.Put(tx, &model.Agent{ID: doc.Name, OrgID: org.ID, EnvID: env.ID, HostID: h.ID})
		})
	}

	ps := newPolicies(time.Hour)
	if due := ps.listDue(db.Local(), heard); len(due) != 0 {
		t.Fatalf("%d policies are sent although nothing is enforced", len(due))
	}

	update(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateOrganization(tx, org.ID, []byte(`{"drift": "enforce"}`))
		return err
	})

	start := time.Now()
	due := ps.listDue(db.Local(), nil)
	t.Logf("%d policies in %s", len(due), time.Since(start))
	if len(due) != hosts-1 {
		t.Fatalf("%d policies changed", len(due))
	}

	want := [][]wire.RuleGroup{{
		{Rule: wire.Rule{Attempts: 2, Wait: 5 * time.Second}, Type: "packages", Resources: []string{"a", "b"}},
		{Type: "packages", Resources: []string{"c"}},
	}}

	if got := due["h1"].message.Rules.Applications; !reflect.DeepEqual(got, want) {
		t.Errorf("rules: %v", got)
	}

	repeated := 0
	for range 100 {
		repeated += len(ps.listDue(db.Local(), map[string]wire.Presence{
			"h1": {},
			"h2": {Policy: wire.PolicyStatus{Digest: due["h2"].message.Digest}},
		}))
	}

	if repeated != burst {
		t.Errorf("%d policies were repeated, want %d for the agent with another digest", repeated, burst)
	}
}

func TestPolicyKeepsTheRulesOfAnApplicationWhoseExpansionFails(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(`{"format": 2, "name": "web", "drift": "enforce", "parameters": [{"key": "sites", "value": ["a", "b.c"]}],
		"trees": [{"name": "t", "path": "/t"}], "services": [{"name": "s", "risky": true}],
		"files": [{"name": "site", "each": "${sites}", "path": "/${item}", "content": "", "drift": "${(item == 'a')?then('report', 'enforce')}"}],
		"resources": [{"collection": "cron", "name": "c", "each": "${sites}", "attributes": {"user": "u${item}", "schedule": "@daily", "command": "${item}"}}],
		"handlers": [{"on": ["file://site", "tree://t", "resource://cron/c"], "do": [{"action": "reload", "resource": "service://s"}]}]}`)
	w.Do(w.PutTree(id, "in/a", "1"))
	host := w.Enroll("a1", "h1")
	w.Do(w.Install(host, "web"))
	w.Finish(host)
	ps := newPolicies(time.Hour)
	if due := ps.listDue(w.DB.Local(), map[string]wire.Presence{"a1": {}}); len(due) != 1 {
		t.Fatal("nothing is enforced")
	}

	for _, value := range []string{"5", "6"} {
		w.Set(w.Owner(model.LevelHost, host), coretest.PlainSetting("sites", value))
		w.Finish(host, 0)
		if due := ps.listDue(w.DB.Local(), nil); len(due) > 0 {
			t.Fatalf("the rules become %s", model.ToJSON(due["a1"].message.Rules))
		}
	}

	w.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateApplication(tx, w.Org, id, []byte(`{"drift": "report-only"}`),
			delivery.Trigger{Handlers: true}))
	})

	if p, ok := ps.listDue(w.DB.Local(), nil)["a1"]; !ok || p.message.Digest != "" {
		t.Errorf("enforcement cannot be ended: %+v", p)
	}
}

func TestPoliciesOfASlowOrganizationWaitForTheNextSearch(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	host := w.Enroll("a1", "h1")
	ps := newPolicies(time.Hour)
	ps.listDue(w.DB.Local(), map[string]wire.Presence{"a1": {}})
	w.Do(func(tx *state.Tx) error { return orchestrate.PauseHost(tx, w.Org, host, "1h", "") })

	outOfTime := policyBuilder{view: w.DB.Local(), spent: map[string]time.Duration{w.Org: maxPolicyTime}}
	if changed := ps.rebuildChanged(outOfTime); len(changed) > 0 {
		t.Fatal("the policy was built although its organization had no time left")
	}

	if p, ok := ps.listDue(w.DB.Local(), nil)["a1"]; !ok || p.message.Rules.PausedUntil.IsZero() {
		t.Errorf("the next search returns %+v, want the pause", p)
	}
}

func TestPolicyReadsSettingsOnlyIfSomethingMayBeEnforced(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(`{"format": 2, "name": "web", "parameters": [{"key": "mode", "value": "report"}],
		"services": [{"name": "s"}]}`)
	host := w.Enroll("a1", "h1")
	w.Do(w.Install(host, "web"))
	w.Finish(host)
	w.Set(w.Owner(model.LevelHost, host), coretest.PlainSetting("mode", `"enforce"`))

	ps := newPolicies(time.Hour)
	cost := w.DB.Measure(func() { ps.listDue(w.DB.Local(), map[string]wire.Presence{"a1": {}}) })
	if cost.Reads["setting"] > 0 {
		t.Errorf("an empty policy has read settings: %+v", cost)
	}

	w.Do(func(tx *state.Tx) error {
		edit := []byte(`{"services": [{"name": "s", "drift": "${mode}"}]}`)
		return coretest.Err(orchestrate.UpdateApplication(tx, w.Org, id, edit, delivery.Trigger{Handlers: true}))
	})

	if p := ps.listDue(w.DB.Local(), nil)["a1"]; p.message.Digest == "" {
		t.Error("a resource's own mode is not enforced")
	}
}
