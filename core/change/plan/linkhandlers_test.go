package plan_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Handlers also run when the target of a link is created, deleted or moved (contract section 4.3).
func TestHandlersRunWhenLinkTargetsChange(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	lb := w.Host("lb", "web")
	const env = "organizations/Demo/environments/"
	make1 := func(env string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			e, err := lookup.ByName[model.EnvironmentRow](tx, w.Org, env)
			if err != nil {
				return err
			}

			_, err = orchestrate.CreateHost(tx, w.Org, e.ID, model.Host{
				Name:     "back",
				Settings: []model.Setting{{Key: "addr", Property: "ip.eth0"}, {Key: "own", Value: coretest.Value("1")}},
			})

			return err
		}
	}

	back := func(tx *state.Tx) string {
		for _, h := range state.List[model.HostRow](tx, model.HostsOfOrganization(w.Org)) {
			if h.ID != lb {
				return h.ID
			}
		}

		return ""
	}

	adopt := func(tx *state.Tx) error {
		_, err := orchestrate.AdoptHost(tx, w.Org, w.Env, "back", model.Property{Key: "ip.eth0", Value: "192.0.2.1"})
		return err
	}

	forget := func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, back(tx)) }
	remove := func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, w.Org, back(tx)) }
	move := func(patch string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := orchestrate.UpdateHost(tx, w.Org, back(tx), []byte(patch))
			return err
		}
	}

	create := func(tx *state.Tx) error {
		_, err := orchestrate.CreateEnvironment(tx, w.Org, model.Environment{
			Name:     "Other",
			Settings: []model.Setting{{Key: "where", Value: coretest.Value("2")}},
		})

		return err
	}

	destroy := func(tx *state.Tx) error {
		e, err := lookup.ByName[model.EnvironmentRow](tx, w.Org, "Other")
		if err != nil {
			return err
		}

		return orchestrate.DeleteEnvironment(tx, w.Org, e.ID)
	}

	group := func(doc string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			g, err := model.Decode[model.Hostgroup]([]byte(doc))
			if err == nil {
				_, err = orchestrate.CreateHostgroup(tx, w.Org, g, nil)
			}

			return err
		}
	}

	ungroup := func(tx *state.Tx) error {
		g, err := lookup.ByName[model.HostgroupRow](tx, w.Org, "G")
		if err != nil {
			return err
		}

		return orchestrate.DeleteHostgroup(tx, w.Org, g.ID)
	}

	platform := func(tx *state.Tx) error {
		_, err := orchestrate.CreatePlatform(tx, w.Org, model.Platform{
			Name:     "P",
			Driver:   model.Driver{ClassName: "a.B"},
			Settings: []model.Setting{{Key: "x", Value: coretest.Value("3")}},
		})

		return err
	}

	unplatform := func(tx *state.Tx) error {
		p, err := lookup.ByName[model.PlatformRow](tx, w.Org, "P")
		if err != nil {
			return err
		}

		return orchestrate.DeletePlatform(tx, w.Org, p.ID)
	}

	w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "where", Value: coretest.Value("1")})
	for _, c := range []struct {
		what, link string
		steps      []func(tx *state.Tx) error
		runs       []int // changes of lb after each
	}{
		{"a machine", env + "Default/hosts/back/settings/addr",
			[]func(tx *state.Tx) error{make1("Default"), adopt, forget, remove}, []int{0, 1, 1, 0}},
		{"a host", env + "Default/hosts/back/settings/own",
			[]func(tx *state.Tx) error{make1("Default"), adopt, forget, remove}, []int{1, 0, 0, 1}},
		{"what a host inherits", env + "Default/hosts/back/settings/where", []func(tx *state.Tx) error{
			make1("Default"), create, move(`{"environment": "Other"}`), destroy,
		}, []int{1, 0, 1, 1}},
		{"an environment", env + "Other/settings/where", []func(tx *state.Tx) error{create, destroy}, []int{1, 1}},
		{"a name that is given later", env + "Default/hosts/later/settings/own", []func(tx *state.Tx) error{
			make1("Default"), move(`{"name": "later"}`), move(`{"name": "back"}`), remove,
		}, []int{0, 1, 0, 1}},
		{"a group", "organizations/Demo/hostgroups/G/settings/vip", []func(tx *state.Tx) error{
			group(`{"name": "G", "settings": [{"key": "vip", "value": 4}]}`),
			ungroup,
		}, []int{1, 1}},
		{"what a host has of its group", env + "Default/hosts/back/settings/vip", []func(tx *state.Tx) error{make1("Default"),
			group(`{"name": "G", "hosts": [{"environment": "Default", "host": "back"}, {"environment": "Default", "host": "lb"}], "settings": [{"key": "vip", "value": 4}]}`), ungroup, remove}, []int{0, 1, 1, 0}},
		{"a platform", "organizations/Demo/platforms/P/settings/x",
			[]func(tx *state.Tx) error{platform, unplatform}, []int{1, 1}},
	} {
		w.Set(w.Context(lb, "web"), model.Setting{Key: "port", Link: c.link, Value: coretest.Value("0")})
		w.Finish(lb)
		for i, step := range c.steps {
			w.Do(step)
			if got := len(w.Open(lb)); got != c.runs[i] {
				t.Errorf("%s: %d changes after step %d, expected %d", c.what, got, i, c.runs[i])
			}

			w.Finish(lb)
		}
	}
}
