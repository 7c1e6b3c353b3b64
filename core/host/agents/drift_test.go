package agents_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Agents report differences only. The published client prints whole states, and knows six types only.
func TestComplianceShowsWholeStates(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name":"all","packages":[{"name":"nginx"}],"services":[{"name":"nginx","enabled":true}],
		"files":[{"name":"conf","path":"/etc/conf","owner":"root","group":"www","mode":"644"}],
		"directories":[{"name":"data","path":"/data","mode":"0755"},{"name":"conf","path":"/etc/conf.d"}],
		"users":[{"name":"bob","loginGroup":"www","groups":["adm"],"uid":7,"home":"/home/bob","shell":"/bin/sh","fullName":"Bob"},{"name":"al","gid":5}],
		"groups":[{"name":"www","gid":33},{"name":"any","gid":-1}],
		"repositories":[{"name":"our debs","location":"https://deb.example.com s","components":["main"]}]}`)
	h := w.Host("h1", "all")
	for _, c := range []struct{ typ, name, expected, observed, wantExpected, wantCurrent string }{
		{"files", "conf", `{"mode":"0644"}`, `{"mode":"0600"}`,
			`{"group":"www","mode":"0644","owner":"root","path":"/etc/conf","present":true}`,
			`{"group":"www","mode":"0600","owner":"root","path":"/etc/conf","present":true}`},
		{"files", "conf", `{"present":true}`, `{"present":false}`,
			`{"group":"www","mode":"0644","owner":"root","path":"/etc/conf","present":true}`,
			`{"path":"/etc/conf","present":false}`},
		{"files", "conf", `{"error":""}`, `{"error":"there is no user www"}`,
			`{"group":"www","mode":"0644","owner":"root","path":"/etc/conf","present":true}`,
			`{"error":"there is no user www"}`},
		{"directories", "data", `{"owner":"root"}`, `{"owner":"eve"}`,
			`{"mode":"0755","owner":"root","path":"/data","present":true}`,
			`{"mode":"0755","owner":"eve","path":"/data","present":true}`},
		{"services", "nginx", `{"running":true}`, `{"running":false}`, `{"enabled":true,"running":true}`,
			`{"enabled":true,"running":false}`},
		{"packages", "nginx", `{"version":"2"}`, `{"version":"1"}`, `{"installed":true,"version":"2"}`,
			`{"installed":true,"version":"1"}`},
		{"packages", "nginx", `{"installed":true}`, `{"installed":false}`, `{"installed":true}`, `{"installed":false}`},
		{"users", "bob", `{"group":"www","home":"/home/bob"}`, `{"group":"bob","home":"/"}`,
			`{"dir":"/home/bob","gecos":"Bob","gid":"www","group":"www","groups":["adm"],"home":"/home/bob","name":"bob","present":true,"shell":"/bin/sh","uid":"7"}`,
			`{"dir":"/","gecos":"Bob","gid":"bob","group":"bob","groups":["adm"],"home":"/","name":"bob","present":true,"shell":"/bin/sh","uid":"7"}`},
		{"users", "al", `{"present":true}`, `{"present":false}`,
			`{"dir":"","gecos":"","gid":"5","groups":[],"name":"al","present":true,"shell":""}`,
			`{"name":"al","present":false}`},
		{"groups", "www", `{"gid":33}`, `{"gid":34}`, `{"gid":33,"name":"www","present":true}`,
			`{"gid":34,"name":"www","present":true}`},
		{"groups", "any", `{"present":true}`, `{"present":false}`,
			`{"name":"any","present":true}`, `{"name":"any","present":false}`},
		{"repos", "our debs", `{"location":"https://deb.example.com s main"}`,
			`{"location":"https://deb.example.com t main"}`,
			`{"location":"https://deb.example.com s main","name":"our debs","present":true}`,
			`{"location":"https://deb.example.com t main","name":"our debs","present":true}`},
		{"repos", "our debs", `{"present":true}`, `{"present":false}`,
			`{"location":"https://deb.example.com s main","name":"our debs","present":true}`,
			`{"name":"our debs","present":false}`},
	} {
		origin := model.Origin{Application: "all", Type: c.typ, Name: c.name}
		w.Do(func(tx *state.Tx) error {
			return agents.PutDrift(tx, h, origin, coretest.Value(c.expected), coretest.Value(c.observed))
		})
		list, err := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll)
		if err != nil || len(list) != 1 {
			t.Fatalf("%s %s: %+v %v", c.typ, c.name, list, err)
		}

		got := list[0]
		if string(got.ExpectedState) != c.wantExpected || string(got.CurrentState) != c.wantCurrent {
			t.Errorf("%s %s: expected %s\ncurrent %s", c.typ, c.name, got.ExpectedState, got.CurrentState)
		}

		shown := strings.TrimSuffix(got.Type, "Resource") + "s" // as the published client makes the identifier
		if one, err := agents.GetDrift(w.DB.Local(), w.Org, h, "all", shown, c.name, resolve.SeeAll); err != nil ||
			string(one.CurrentState) != c.wantCurrent {
			t.Errorf("applications/all/%s/%s: %+v %v", shown, c.name, one, err)
		}

		w.Do(func(tx *state.Tx) error { return agents.DeleteDrift(tx, w.Org, h, "all", shown, c.name) })
	}
}

func TestComplianceOfFileAndDirectoryOfOneName(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name":"all","files":[{"name":"conf","path":"/etc/conf"}],"directories":[{"name":"conf","path":"/etc/conf.d"}]}`)
	h := w.Host("h1", "all")
	for _, typ := range []string{"directories", "files"} {
		w.Do(func(tx *state.Tx) error {
			return agents.PutDrift(tx, h, model.Origin{Application: "all", Type: typ, Name: "conf"},
				coretest.Value(`{"mode":"1"}`), coretest.Value(`{"mode":"2"}`))
		})
	}

	for _, path := range []string{"/etc/conf", "/etc/conf.d"} {
		one, err := agents.GetDrift(w.DB.Local(), w.Org, h, "all", "files", "conf", resolve.SeeAll)
		var current struct{ Path string }
		if err != nil || json.Unmarshal(one.CurrentState, &current) != nil || current.Path != path {
			t.Errorf("got %+v %v, want the compliance error of %s", one, err, path)
		}

		w.Do(func(tx *state.Tx) error {
			return agents.DeleteDrift(tx, w.Org, h, "all", "files", "conf")
		})
	}
}

func TestComplianceErrors(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	origin := model.Origin{Application: "web", Type: "files", Name: "conf"}
	put := func(expected, observed string) {
		w.Do(func(tx *state.Tx) error {
			return agents.PutDrift(tx, h, origin, coretest.Value(expected), coretest.Value(observed))
		})
	}

	put(`{"mode":"644"}`, `null`)
	got, err := agents.GetDrift(w.DB.Local(), w.Org, h, "web", "files", "conf", resolve.SeeAll)
	if err != nil || got.Type != "fileResource" || string(got.CurrentState) != `{"path":"/etc/conf","present":true}` ||
		string(got.ExpectedState) != `{"mode":"644","path":"/etc/conf","present":true}` {
		t.Errorf("got %+v %v", got, err)
	}

	index := w.DB.Local().Index()
	put(`{"mode":"644"}`, `{}`)
	if w.DB.Local().Index() != index {
		t.Error("the same error was written again")
	}

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateApplication(tx, w.Org, appID, []byte(`{"name":"www"}`), delivery.Trigger{})
		return err
	})

	w.Finish(h)
	put(`{"mode":"600"}`, `{"mode":"1"}`) // the agent still says web
	list, err := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll)
	if err != nil || len(list) != 1 || list[0].Application != "www" ||
		string(list[0].ExpectedState) != `{"mode":"600","path":"/etc/conf","present":true}` {
		t.Errorf("after a rename: %+v %v", list, err)
	}

	w.Do(func(tx *state.Tx) error {
		return agents.DeleteDrift(tx, w.Org, h, "www", "files", "conf")
	})
	w.Refused(model.NotFound, "applications/www/files/conf", func(tx *state.Tx) error {
		return agents.DeleteDrift(tx, w.Org, h, "www", "files", "conf")
	})
	put(`{}`, `{}`)
	w.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.Org, h, "www", delivery.Trigger{})
	})
	if list, _ := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll); len(list) != 0 {
		t.Errorf("after uninstalling: %+v", list)
	}

	put(`{}`, `{"mode":"2"}`) // was on its way
	if list, _ := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll); len(list) != 0 {
		t.Errorf("of an application that is gone: %+v", list)
	}
}
