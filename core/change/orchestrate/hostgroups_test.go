package orchestrate_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Settings of a host group apply between host and environment, the first group by name wins, and handlers run when a
// host joins or leaves.
func TestHostgroupSettings(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	w.Content(appID, "conf", "${port}")
	h := w.Host("h1", "web")
	w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "port", Value: coretest.Value("1")})
	w.Finish(h)
	group := func(name, port string, hosts ...model.GroupedHost) (g *model.HostgroupRow) {
		t.Helper()
		w.Do(func(tx *state.Tx) (err error) {
			g, err = orchestrate.CreateHostgroup(tx, w.Org, model.Hostgroup{
				Name:     name,
				Hosts:    hosts,
				Settings: []model.Setting{{Key: "port", Value: coretest.Value(port)}},
			}, nil)

			return err
		})

		return g
	}

	in := model.GroupedHost{Environment: "Default", Host: "h1"}
	holds := func(what, want string, ran bool) {
		t.Helper()
		if got := w.Rendered(h, "web", "conf"); got != want {
			t.Errorf("%s: %s holds, want %s", what, got, want)
		}

		if steps := w.Steps(h); (steps != "") != ran {
			t.Errorf("%s: set off %q", what, steps)
		}

		w.Finish(h)
	}

	b := group("b", "2", in)
	holds("a group", "2", true)
	group("c", "3", in)
	holds("a group that comes after", "2", false)
	a := group("a", "4")
	holds("a group without the host", "2", false)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateHostgroup(tx, w.Org, a.ID,
			[]byte(`{"hosts":[{"environment":"Default","host":"h1"}]}`), nil)
		return err
	})

	holds("entering a group that comes before", "4", true)
	w.Set(lookup.OwnerOf(a), model.Setting{Key: "port", Value: coretest.Value("5")})
	holds("a setting of the group", "5", true)
	w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "port", Value: coretest.Value("6")})
	holds("the host's own", "6", true)
	w.Set(lookup.OwnerOf(a), model.Setting{Key: "port", Value: coretest.Value("7")})
	holds("what the host shields", "6", false)
	w.Do(func(tx *state.Tx) error {
		return orchestrate.DeleteSetting(tx, w.Owner(model.LevelHost, h), "port", delivery.Trigger{Handlers: true})
	})
	holds("without the host's own", "7", true)
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteHostgroup(tx, w.Org, a.ID) })
	holds("without the group", "2", true)
	other := w.OtherOrganization()
	for name, fn := range map[string]func(tx *state.Tx) error{
		"update": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateHostgroup(tx, other, b.ID, []byte(`{}`), nil)
			return err
		},
		"delete": func(tx *state.Tx) error { return orchestrate.DeleteHostgroup(tx, other, b.ID) },
	} {
		t.Run(name, func(t *testing.T) { w.Refused(model.NotFound, "", fn) })
	}

	w.Refused(model.Invalid, "does not exist", func(tx *state.Tx) error {
		_, err := orchestrate.CreateHostgroup(tx, other, model.Hostgroup{Name: "g", Hosts: []model.GroupedHost{in}}, nil)
		return err
	})
}

func TestOtherOrganizationsPlatformsAreNotFound(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	platID, distID := w.PlatformAndDistribution()
	h := w.Host("h1")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.SetPlatform(tx, w.Org, h, model.PlatformContext{Platform: "cloud"})
		return err
	})

	c, p, err := lookup.PlatformOf(w.DB.Local(), w.Org, h)
	if err != nil {
		t.Fatal(err)
	}

	o := w.OtherOrganization()
	for name, fn := range map[string]func(tx *state.Tx) error{
		"platform update": func(tx *state.Tx) error {
			_, err := orchestrate.UpdatePlatform(tx, o, platID, []byte(`{}`))
			return err
		},
		"platform delete": func(tx *state.Tx) error { return orchestrate.DeletePlatform(tx, o, platID) },
		"platform clone": func(tx *state.Tx) error {
			_, err := orchestrate.ClonePlatform(tx, o, platID, "x")
			return err
		},
		"lock":                func(tx *state.Tx) error { return orchestrate.LockDistribution(tx, o, distID, true) },
		"distribution delete": func(tx *state.Tx) error { return orchestrate.DeleteDistribution(tx, o, distID) },
		"distribution clone": func(tx *state.Tx) error {
			_, err := orchestrate.CloneDistribution(tx, o, distID, "x")
			return err
		},
		"file": func(tx *state.Tx) error {
			_, err := orchestrate.FileContent(tx, o, platID, "plain")
			return err
		},
		"file put": func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, o, distID, "ks", []byte("x")) },
		"set": func(tx *state.Tx) error {
			_, err := orchestrate.SetPlatform(tx, o, h, model.PlatformContext{Platform: "cloud"})
			return err
		},
		"detach": func(tx *state.Tx) error { return orchestrate.DetachPlatform(tx, o, h) },
		"render": func(tx *state.Tx) error {
			_, err := plan.RenderPlatformFile(tx, o, h, "plain", resolve.SeeAll, plan.Boot{})
			return err
		},
		"link": func(tx *state.Tx) error {
			_, err := orchestrate.CreateFileLink(tx, o, h, lookup.OwnerOf(c), "plain", "d", resolve.SeeAll)
			return err
		},
		"settings of the platform": func(tx *state.Tx) error {
			foreign := lookup.OwnerOf(p)
			foreign.OrgID = o
			_, err := orchestrate.CreateSetting(tx, foreign, model.Setting{Key: "x"}, delivery.Trigger{})
			return err
		},
		"settings of the context": func(tx *state.Tx) error {
			foreign := lookup.OwnerOf(c)
			foreign.OrgID = o
			_, err := orchestrate.CreateSetting(tx, foreign, model.Setting{Key: "x"}, delivery.Trigger{})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) { w.Refused(model.NotFound, "", fn) })
	}

	w.Refused(model.Invalid, "does not exist", func(tx *state.Tx) error {
		e, err := lookup.ByName[model.EnvironmentRow](tx, o, "Default")
		if err != nil {
			return err
		}

		cloud := "cloud"
		_, err = orchestrate.CreateHost(tx, o, e.ID, model.Host{Name: "x", Platform: &cloud})
		return err
	})
}
