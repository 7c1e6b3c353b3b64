package plan_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestLinkTargetRunsHandlers(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	w.Set(w.Context(h, "web"), model.Setting{Key: "port", Link: "organizations/Demo/settings/p"})
	w.Finish(h)
	w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{Key: "p", Value: coretest.Value("90")})
	if got := w.Steps(h); !strings.HasPrefix(got, "apply files /etc/conf") {
		t.Errorf("got %q", got)
	}
}

func TestWhoseHandlersRun(t *testing.T) {
	t.Parallel()
	const one = "apply files /etc/conf, act services httpd restart"
	w := coretest.New(t)
	w.App(coretest.WebApp)
	w.App(`{"name":"deaf"}`)
	h1 := w.Host("h1", "web")
	h2 := w.Host("h2", "web")
	h3 := w.Host("h3", "deaf")
	env := w.Owner(model.LevelEnvironment, w.Env)
	w.Do(func(tx *state.Tx) error { // described only: gets nothing
		_, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "h4", Applications: []string{"web"}})
		return err
	})

	expect := func(what, want1, want2 string) {
		t.Helper()
		g1 := w.Steps(h1)
		g2 := w.Steps(h2)
		g3 := w.Steps(h3)
		if g1 != want1 || g2 != want2 || g3 != "" {
			t.Errorf("%s: got %q, %q, %q", what, g1, g2, g3)
		}

		for _, h := range []string{h1, h2} {
			w.Finish(h)
		}
	}

	change := func(v string, tr delivery.Trigger) {
		w.Do(func(tx *state.Tx) error {
			return orchestrate.BulkSettings(tx, env,
				[]model.Setting{{Key: "port", Value: coretest.Value(v)}, {Key: "other", Value: coretest.Value(v)}}, true, tr)
		})
	}

	change("1", delivery.Trigger{Handlers: true})
	expect("environment", one, one)
	change("1", delivery.Trigger{Handlers: true})
	expect("same value", "", "")
	change("1", delivery.Trigger{Handlers: true, Force: true})
	expect("same value by force", one, one)
	change("2", delivery.Trigger{})
	expect("without handlers", "", "")
	w.Set(w.Owner(model.LevelHost, h2), model.Setting{Key: "port", Value: coretest.Value("9")})
	expect("host", "", one)
	change("3", delivery.Trigger{Handlers: true})
	expect("overridden at h2", one, "")
	w.Do(func(tx *state.Tx) error {
		return orchestrate.DeleteSetting(tx, w.Owner(model.LevelHost, h2), "port", delivery.Trigger{Handlers: true})
	})
	expect("override deleted", "", one)
	w.Do(func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, env, nil, false, delivery.Trigger{Handlers: true})
	})
	expect("all deleted: the default holds", one, one)
}

func TestParameterDefaultRunsHandlers(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	h1 := w.Host("h1", "web")
	h2 := w.Host("h2", "web")
	w.Set(w.Owner(model.LevelHost, h2), model.Setting{Key: "port", Value: coretest.Value("9")})
	w.Finish(h2)
	w.Do(func(tx *state.Tx) error {
		p, err := orchestrate.UpdateParameter(tx, w.Org, appID, "Port", []byte(`{"value":8080}`))
		if p.Version != 2 {
			t.Errorf("version %d", p.Version)
		}

		return err
	})

	if len(w.Open(h1)) != 1 || len(w.Open(h2)) != 0 {
		t.Errorf("changes: %d and %d, want 1 and 0", len(w.Open(h1)), len(w.Open(h2)))
	}
}
