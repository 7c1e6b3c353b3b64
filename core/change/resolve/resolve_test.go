package resolve_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestNearestSettingHolds(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	w.Content(appID, "conf", "${port} ${_host.name} ${_host.environment} ${_host.organization}")
	h := w.Host("h1", "web")
	check := func(wantText, wantFrom string) {
		t.Helper()
		o, err := resolve.Origin(w.DB.Local(), w.Org, h, "web", "port")
		if err != nil || string(o.Value) != wantText || o.From != wantFrom {
			t.Errorf("got %s from %s, %v; want %s from %s", o.Value, o.From, err, wantText, wantFrom)
		}

		if got := w.Rendered(h, "web", "conf"); got != wantText+" h1 Default Demo" {
			t.Errorf("rendered %q", got)
		}
	}

	check("80", "organizations/Demo/applications/web/parameters/Port")
	w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{Key: "port", Value: coretest.Value("81")})
	check("81", "organizations/Demo")
	w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "port", Value: coretest.Value("82")})
	check("82", "organizations/Demo/environments/Default")
	w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "port", Value: coretest.Value("83")})
	check("83", "organizations/Demo/environments/Default/hosts/h1")
	w.Set(w.Context(h, "web"), model.Setting{Key: "port", Value: coretest.Value("84")})
	check("84", "organizations/Demo/environments/Default/hosts/h1/applications/web")
	w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{
		Key:    "port",
		Value:  coretest.Value("85"),
		Schema: coretest.Value(`{"final":true}`),
	})

	check("85", "organizations/Demo")
	w.Refused(model.Conflict, "final at organizations/Demo", func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, w.Owner(model.LevelHost, h),
			[]model.Setting{{Key: "port", Value: coretest.Value("1")}}, true, delivery.Trigger{})
	})

	many := []model.Setting{{Key: "port", Value: coretest.Value("1")}}
	for i := range 12 {
		many = append(many, model.Setting{Key: "other" + strconv.Itoa(i), Value: coretest.Value("1")})
	}

	// These are looked for above all at once.
	w.Refused(model.Conflict, "final at organizations/Demo", func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, w.Owner(model.LevelHost, h), many, true, delivery.Trigger{})
	})
	w.Do(func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, w.Owner(model.LevelHost, h), many[1:], true, delivery.Trigger{})
	})

	// One that comes above after these were looked for, and before they are committed, is seen, too.
	w.DB.BeforeCommit(func(*state.Commit) {
		w.DB.BeforeCommit(nil)
		final := model.Setting{Key: "other7", Value: coretest.Value("2"), Schema: coretest.Value(`{"final":true}`)}
		err := w.DB.Inject(func(tx *state.Tx) error {
			_, err := orchestrate.CreateSetting(tx, w.Owner(model.LevelOrganization, w.Org), final, delivery.Trigger{})
			return err
		})
		if err != nil {
			t.Error(err)
		}
	})

	err := w.Try(func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, w.Owner(model.LevelHost, h), many[1:], true, delivery.Trigger{})
	})
	if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), `"other7" is final at organizations/Demo`) {
		t.Errorf("got %v", err)
	}
}

func TestLinkSettings(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h1 := w.Host("h1", "web")
	h2 := w.Host("h2")
	link := func(to string) {
		w.Set(w.Context(h1, "web"), model.Setting{Key: "port", Value: coretest.Value(`"default"`), Link: to})
	}
	check := func(want string) {
		t.Helper()
		o, err := resolve.Origin(w.DB.Local(), w.Org, h1, "web", "port")
		if err != nil || string(o.Value) != want {
			t.Errorf("got %s %v, want %s", o.Value, err, want)
		}
	}

	link("organizations/Demo/environments/Default/hosts/h2/settings/p")
	check(`"default"`)
	w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{Key: "p", Value: coretest.Value("1")})
	check("1") // inherited at the target
	w.Set(w.Owner(model.LevelHost, h2), model.Setting{Key: "p", Value: coretest.Value("2")})
	check("2")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateHost(tx, w.Org, h2, []byte(`{"name":"renamed"}`))
		return err
	})

	check("2") // links follow a rename
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateOrganization(tx, w.Org, []byte(`{"name":"Demo2"}`))
		return err
	})

	check("2")
	own := "organizations/Demo2/environments/Default/hosts/h1/applications/web/settings/port"
	w.Refused(model.Invalid, "its link leads to itself: "+own+" -> "+own+": change", func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, w.Context(h1, "web"),
			[]model.Setting{{Key: "port", Link: own, Value: coretest.Value(`"default"`)}}, true, delivery.Trigger{})
	})

	check("2")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateOrganization(tx,
			model.Organization{
				Name:     "Other",
				Settings: []model.Setting{{Key: "p", Value: coretest.Value(`"stolen"`)}},
			}, "", false)

		return err
	})

	link("organizations/Other/settings/p")
	check(`"default"`) // the wall between tenants
	w.Refused(model.Invalid, "not the path of a setting", func(tx *state.Tx) error {
		_, err := orchestrate.CreateSetting(tx, w.Owner(model.LevelHost, h1),
			model.Setting{Key: "x", Link: "nowhere"}, delivery.Trigger{})
		return err
	})
}

func TestPropertySettings(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "port", Property: "ip.eth0"})
	w.Finish(h)
	if _, err := resolve.Origin(w.DB.Local(), w.Org, h, "web", "port"); model.CodeOf(err) != model.NotFound {
		t.Errorf("a property that is missing gives no value: %v", err)
	}

	props := []model.Property{{Key: "ip.eth0", Value: "10.0.0.1"}}
	w.Do(func(tx *state.Tx) error { return delivery.SetProperties(tx, h, props) })
	if o, err := resolve.Origin(w.DB.Local(), w.Org, h, "web", "port"); err != nil || string(o.Value) != `"10.0.0.1"` {
		t.Errorf("got %s %v", o.Value, err)
	}

	if n := len(w.Open(h)); n != 1 {
		t.Errorf("%d changes after a property changed", n)
	}

	before := w.DB.Local().Index()
	w.Do(func(tx *state.Tx) error { return delivery.SetProperties(tx, h, props) })
	if w.DB.Local().Index() != before {
		t.Error("the same properties were written again")
	}
}

// TestSecretsThroughLinks: a value stays secret under whatever name it is reached.
func TestSecretsThroughLinks(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	org := w.Owner(model.LevelOrganization, w.Org)
	host := w.Owner(model.LevelHost, h)
	w.Set(org, model.Setting{Key: "own", Value: coretest.Value(`"s3cret"`), Schema: coretest.Value(`{"secret":true}`)})
	w.Set(org, model.Setting{Key: "pass", Value: coretest.Value(`"s3cret"`)}) // secret by the schema of a parameter
	w.Set(org, model.Setting{Key: "plain", Value: coretest.Value(`"open"`)})
	w.Set(org, model.Setting{Key: "hop", Link: "organizations/Demo/settings/pass"})
	w.Set(host, model.Setting{Key: "a", Link: "organizations/Demo/settings/own"})
	w.Set(host, model.Setting{Key: "b", Link: "organizations/Demo/settings/pass"})
	w.Set(host, model.Setting{Key: "c", Link: "organizations/Demo/settings/hop"})
	w.Set(host, model.Setting{Key: "d", Link: "organizations/Demo/settings/plain"})
	w.Set(w.Context(h, "web"), model.Setting{
		Key:    "pass",
		Value:  coretest.Value(`"s3cret"`),
		Schema: coretest.Value(`{"secret":false}`),
	})

	for key, want := range map[string]bool{"a": true, "b": true, "c": true, "d": false, "pass": true, "plain": false} {
		got, err := resolve.Origin(w.DB.Local(), w.Org, h, "web", key)
		if err != nil || got.Source.Secret != want || len(got.Value) == 0 {
			t.Errorf("%s: %+v %v, want secret %v", key, got, err, want)
		}
	}
}

func TestSecretWithManyLinksIsCollectedOnce(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	org := w.Owner(model.LevelOrganization, w.Org)
	secret := coretest.Value(`{"secret":true}`)
	text := strings.Repeat("x", 200_000) // a copy for each link would exceed MaxSecretBytes
	w.Set(org, model.Setting{Key: "own", Value: model.ToJSON(text), Schema: secret})
	for i := range 90 {
		w.Set(org, model.Setting{Key: fmt.Sprint("link", i), Link: "organizations/Demo/settings/own", Schema: secret})
	}

	id := w.Host("h1")
	host, _ := state.Get[model.HostRow](w.DB.Local(), id)
	var secrets resolve.SecretCollector
	secrets.AddHost(w.DB.Local(), host)
	if got, _ := secrets.Texts(); len(got) != 1 || got[0] != text {
		t.Errorf("got %.20q", got)
	}
}

func TestExplain(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name": "one", "parameters": [{"name": "The port", "key": "port", "value": 80}]}`)
	host := w.Host("h", "one")
	all := resolve.SeeAll
	installation := w.Context(host, "one")
	explain := func(key string, see resolve.See) model.Explanation {
		t.Helper()
		e, err := plan.Explain(w.DB.Local(), installation, key, see)
		if err != nil {
			t.Fatal(err)
		}

		return e
	}

	if e := explain("port", all); string(e.Value) != "80" ||
		e.From != "organizations/Demo/applications/one/parameters/The port" ||
		len(e.Candidates) != 1 || !e.Candidates[0].Counts {
		t.Errorf("a default: %+v", e)
	}

	w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{Key: "base", Value: coretest.Value("7")})
	w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "port", Link: "organizations/Demo/settings/base"})
	w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{Key: "port", Value: coretest.Value("1")})
	e := explain("port", all)
	if string(e.Value) != "7" || len(e.Candidates) != 3 || !e.Candidates[0].Counts ||
		e.Candidates[1].Why != "overridden" || e.Candidates[2].Why != "there is a setting" {
		t.Errorf("a link: %+v", e)
	}

	if len(e.Way) != 1 || e.Way[0] != "organizations/Demo/settings/base" ||
		e.From != "organizations/Demo/environments/Default" {
		t.Errorf("the way of a link: %+v", e)
	}

	hidden := explain("port", func(o model.Owner, _ bool) bool { return o.Level != model.LevelEnvironment })
	if !hidden.Hidden || hidden.Value != nil || !hidden.Candidates[0].Hidden ||
		hidden.Candidates[0].Link != "" || hidden.Candidates[1].Value == nil {
		t.Errorf("what may not be read: %+v", hidden)
	}

	w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{
		Key:    "port",
		Value:  coretest.Value("1"),
		Schema: coretest.Value(`{"final": true, "secret": true}`),
	})

	e = explain("port", all)
	if string(e.Value) != "1" || !e.Secret || e.Candidates[0].Counts ||
		e.Candidates[0].Why != "the one at organizations/Demo is final" || !e.Candidates[1].Final {
		t.Errorf("a final one: %+v", e)
	}

	if m := explain("port", func(_ model.Owner, secret bool) bool { return !secret }); string(m.Value) != `"********"` ||
		string(m.Candidates[1].Value) != `"********"` {
		t.Errorf("masked: %+v", m)
	}

	if _, err := plan.Explain(w.DB.Local(), installation, "none", all); model.CodeOf(err) != model.NotFound {
		t.Errorf("an unknown key: %v", err)
	}
}
