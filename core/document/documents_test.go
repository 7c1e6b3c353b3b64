package document_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestInstanceDocument(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Host("h1")
	w.Do(func(tx *state.Tx) error {
		if err := state.Put(tx, &model.Agent{ID: "a", OrgID: w.Org, EnvID: w.Env, HostID: h}); err != nil {
			return err
		}

		return state.Put(tx, &model.Presence{AgentID: "a", Up: true})
	})

	i, err := document.Machine(w.DB.Local(), w.Org, h)
	if err != nil || i.State != model.MachineRunning || i.SynapseState != model.SynapseUp ||
		i.Hostname != "h1" || i.Environment != "Default" {
		t.Errorf("got %+v %v", i, err)
	}

	if !slices.Equal(i.Properties, []model.Property{{Key: "hostname", Value: "h1"}}) {
		t.Errorf("properties %+v", i.Properties)
	}

	w.Do(func(tx *state.Tx) error { return state.Put(tx, &model.Presence{AgentID: "a"}) })
	if i, _ := document.Machine(w.DB.Local(), w.Org, h); i.SynapseState != model.SynapseDown {
		t.Errorf("agent state %s", i.SynapseState)
	}
}

func TestStoredApplicationComesBackAsGiven(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	const given = `{"name":"x","custom":1,"files":[{"name":"f","path":"/f","note":null}],"directories":[{"name":"d","path":"/d","extra":[]}],"price":"0.00"}`
	w.App(given)
	view := w.DB.Local()
	a, err := lookup.ByName[model.ApplicationRow](view, w.Org, "x")
	if err != nil {
		t.Fatal(err)
	}

	text, err := json.Marshal(document.Application(view, a, lookup.Show{}))
	if err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		`"custom":1`, `"note":null`, `"extra":[]`, `"price":"0.00"`,
		`"organization":"Demo"`, `"version":1`, `"uuid":"` + a.ID,
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("%s is missing in %s", want, text)
		}
	}
}

func TestContextDocuments(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := w.Host("h1")
	install := func(doc string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			c, err := model.Decode[model.ApplicationContext]([]byte(doc))
			if err != nil {
				return err
			}

			_, err = orchestrate.InstallApplication(tx, w.Org, h, c)
			return err
		}
	}

	w.Refused(model.Invalid, "application is missing", install(`{}`))
	w.Refused(model.Invalid, `"nope" does not exist`, install(`{"application":"nope"}`))
	w.Refused(model.Invalid, `names "x"`, install(`{"application":"web","services":[{"name":"x"}]}`))
	w.Refused(model.Invalid, "twice", install(`{"application":"web","services":[{"name":"httpd"},{"name":"httpd"}]}`))
	w.Refused(model.Invalid, "enabled must be", install(`{"application":"web","enabled":[]}`))
	w.Refused(model.Invalid, "twice", install(`{"application":"web","settings":[{"key":"a"},{"key":"a"}]}`))
	w.Do(install(
		`{"application":"web","enabled":"true","services":[{"name":"httpd","enabled":false}],"settings":[{"key":"port","value":1}]}`))
	w.Refused(model.Conflict, "installed on host", install(`{"application":"web"}`))
	view := w.DB.Local()
	c, _, err := lookup.InstallationByName(view, w.Org, h, "web")
	if err != nil {
		t.Fatal(err)
	}

	text, err := json.Marshal(document.ApplicationContext(view, c, lookup.Show{}))
	if err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		`"enabled":"true"`, `"services":[{"name":"httpd","enabled":false}]`, `"host":"h1"`,
		`"environment":"Default"`, `"organization":"Demo"`, `"key":"port"`,
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("%s is missing in %s", want, text)
		}
	}

	if got := w.Steps(h); got != "apply files /etc/conf, apply services httpd" {
		t.Errorf("plan %s", got)
	}
}

func text(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		return err.Error()
	}

	return string(b)
}

// Fields of the server are added to the document, and ignored in requests.
func TestPlatformDocument(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id, distID := w.PlatformAndDistribution()
	p, err := lookup.ByName[model.PlatformRow](w.DB.Local(), w.Org, "cloud")
	if err != nil {
		t.Fatal(err)
	}

	got := text(document.Platform(w.DB.Local(), p, lookup.Show{}))
	for _, part := range []string{
		`"uuid":"` + id + `"`, `"version":1`, `"organization":"Demo"`, `"custom":{"a":1}`,
		`"className":"x.y.EuroDriver","name":"EuroDriver"`,
		`"key":"only","value":"p-only"`, `"delimiter":{"end":"##","start":"##"}`,
		`"delimiter":{"end":"}","start":"${"}`, `"description":""`,
	} {
		if !strings.Contains(got, part) {
			t.Errorf("no %s in %s", part, got)
		}
	}

	d, err := lookup.ByName[model.DistributionRow](w.DB.Local(), w.Org, "os")
	if err != nil {
		t.Fatal(err)
	}

	got = text(document.Distribution(w.DB.Local(), d, lookup.Show{}))
	for _, part := range []string{
		`"uuid":"` + distID + `"`, `"locked":false`, `"url":"http://x"`, `"canPull":false`, `"key":"mirror"`,
	} {
		if !strings.Contains(got, part) {
			t.Errorf("no %s in %s", part, got)
		}
	}

	w.Do(func(tx *state.Tx) error {
		p, err := orchestrate.UpdatePlatform(tx, w.Org, id,
			[]byte(`{"description":"d","driver":{"className":"z"},"settings":[],"files":[],"parameters":[],"uuid":"U","version":40}`))
		if err == nil && (p.Version != 2 || p.ID != id || len(p.Document.Files) != 2 ||
			len(p.Document.Parameters) != 3 || p.Document.Driver.ClassName != "z") {
			t.Errorf("updated %+v", p)
		}

		return err
	})

	if n := len(lookup.Settings(w.DB.Local(), lookup.OwnerOf(p), lookup.Show{})); n != 2 {
		t.Errorf("an update left %d settings", n)
	}
}

func TestSecretDefaultsAreMaskedOrNotedAsShown(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 0)
	app, err := lookup.ByID[model.ApplicationRow](s.DB.Local(), s.Org, s.AppID)
	s.Must(err)
	for _, c := range []struct {
		show lookup.Show
		want string
	}{
		{lookup.Show{Obfuscate: true}, lookup.Mask},
		{lookup.Show{NoSecret: true}, lookup.Mask},
		{lookup.Show{}, `"s3cret-default"`},
	} {
		c.show.Clear = new(bool)
		one, err := document.Parameter(s.DB.Local(), s.Org, s.AppID, "Key", c.show)
		s.Must(err)
		all := document.Application(s.DB.Local(), app, c.show).Parameters
		if string(one.Value) != c.want || string(all[1].Value) != c.want || string(all[0].Value) != `"80"` {
			t.Errorf("%+v shows %s, and %s in the application", c.show, one.Value, model.ToJSON(all))
		}

		if *c.show.Clear != (c.want != lookup.Mask) {
			t.Errorf("%s is shown, but the note for the audit is %v", c.want, *c.show.Clear)
		}
	}
}

func TestHostgroupOmitsHiddenAndDeletingHosts(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	old := w.Environment("Old")
	w.Host("shown")
	hidden := w.Host("hidden")
	var group *model.HostgroupRow
	w.Do(func(tx *state.Tx) (err error) {
		if _, err := orchestrate.CreateHost(tx, w.Org, old, model.Host{Name: "deleting"}); err != nil {
			return err
		}

		group, err = orchestrate.CreateHostgroup(tx, w.Org, model.Hostgroup{
			Name: "g",
			Hosts: []model.GroupedHost{
				{Position: 0, Environment: "Default", Host: "hidden"}, {Position: 1, Environment: "Old", Host: "deleting"},
				{Position: 2, Environment: "Default", Host: "shown"},
			},
		}, nil)

		return err
	})

	w.Do(func(tx *state.Tx) error { return orchestrate.MarkEnvironmentDeleted(tx, w.Org, old) })
	got := document.Hostgroup(w.DB.Local(), group, lookup.Show{},
		func(h *model.HostRow) bool { return h.ID != hidden }).Hosts
	if len(got) != 1 || got[0].CanonicalName != "Default/shown" || got[0].Position != 2 {
		t.Errorf("the hosts are %+v", got)
	}
}
