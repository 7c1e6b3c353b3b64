package plan_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// impact returns in short what a change of a setting affects: handlers and hosts of applications, then the rest.
func impact(w *coretest.World, o model.Owner, key string, see plan.Visibility) string {
	w.T.Helper()
	got, err := plan.Impact(w.DB.Local(), o, key, see)
	if err != nil {
		w.T.Fatal(err)
	}

	var out []string
	for _, c := range got.SettingHandlerContexts {
		line := c.Application + ":"
		for _, h := range c.Hosts {
			line += " " + h.Environment + "/" + h.Name
		}

		for _, h := range c.Handlers {
			line += " " + h.Do[0].Action + " " + h.Do[0].Resource
		}

		if c.NoAccessToAllResources {
			line += " ..."
		}

		out = append(out, line)
	}

	for _, r := range got.OtherResources {
		out = append(out, strings.TrimPrefix(r, "organizations/Demo/"))
	}

	if got.NoAccessToAllResources {
		out = append(out, "...")
	}

	return strings.Join(out, "\n")
}

const site = `{"name":"site","files":[{"name":"conf","path":"/etc/conf"},{"name":"motd","path":"/etc/motd"},{"name":"other","path":"/etc/other"},{"name":"dyn","path":"/etc/dyn"}],
"services":[{"name":"httpd","enabled":true}],
"handlers":[{"name":"conf","on":["port","listen"],"do":[{"action":"update","resource":"file://conf"}]},{"name":"run","on":["listen"],"do":[{"action":"execute","resource":"file://motd"}]}]}`

// impactWorld has h1 and h2 with the application site, h2 with its own port, and h3 without a machine.
func impactWorld(t *testing.T) (w *coretest.World, h1, h2 string) {
	w = coretest.New(t)
	app := w.App(site)
	w.Content(app, "conf", "${port}")
	w.Content(app, "motd", "<#list ports as port>${port}</#list> ${listen}<#if false>${port}</#if>")
	w.Content(app, "other", "port ${name!}")
	w.Content(app, "dyn", "${.vars[name!'x']!}")
	h1 = w.Host("h1", "site")
	h2 = w.Host("h2", "site")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "h3", Applications: []string{"site"}})
		return err
	})

	w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{Key: "port", Value: coretest.Value("1")})
	w.Set(w.Owner(model.LevelHost, h2), model.Setting{Key: "port", Value: coretest.Value("2")})
	return w, h1, h2
}

func TestImpact(t *testing.T) {
	t.Parallel()
	w, h1, h2 := impactWorld(t)
	org := w.Owner(model.LevelOrganization, w.Org)
	env := w.Owner(model.LevelEnvironment, w.Env)
	const at1, at2 = "environments/Default/hosts/h1/", "environments/Default/hosts/h2/"
	check := func(what string, o model.Owner, key, want string) {
		t.Helper()
		if got := impact(w, o, key, coretest.All); got != strings.TrimSpace(want) {
			t.Errorf("%s:\n%s\nwant\n%s", what, got, want)
		}
	}

	check("of the organization, overridden at h2", org, "port", `
site: Default/h1 update file://conf
`+at1+`applications/site/files/motd
`+at1+`applications/site/files/dyn`)
	check("of a host", w.Owner(model.LevelHost, h2), "port", `
site: Default/h2 update file://conf
`+at2+`applications/site/files/motd
`+at2+`applications/site/files/dyn`)
	w.Set(env, model.Setting{Key: "listen", Link: "organizations/Demo/settings/port"})
	w.Set(w.Context(h2, "site"), model.Setting{
		Key:  "name",
		Link: "organizations/Demo/environments/Default/settings/listen",
	})

	w.Set(env, model.Setting{Key: "lost", Link: "organizations/Demo/environments/Default/hosts/h2/settings/port"})
	check("through links", org, "port", `
site: Default/h1 Default/h2 update file://conf execute file://motd
environments/Default/settings/listen
`+at2+`applications/site/settings/name
`+at1+`applications/site/files/motd
`+at1+`applications/site/files/dyn
`+at2+`applications/site/files/motd
`+at2+`applications/site/files/other
`+at2+`applications/site/files/dyn`)
	w.Set(w.Owner(model.LevelHost, h1), model.Setting{Key: "alone", Value: coretest.Value("1")})
	check("what nobody reads but by name", w.Owner(model.LevelHost, h1), "alone", at1+"applications/site/files/dyn")
	w.Set(env, model.Setting{Key: "port", Value: coretest.Value("3")})
	check("at no host any more", org, "port", `
site: Default/h1 Default/h2 update file://conf execute file://motd
environments/Default/settings/listen
`+at2+`applications/site/settings/name
`+at1+`applications/site/files/motd
`+at1+`applications/site/files/dyn
`+at2+`applications/site/files/motd
`+at2+`applications/site/files/other
`+at2+`applications/site/files/dyn`)
	if _, err := plan.Impact(w.DB.Local(), org, "nothing", coretest.All); model.CodeOf(err) != model.NotFound {
		t.Error(err)
	}
}

// Files of platforms and distributions are rendered on request, also for a host without a machine.
func TestImpactOfPlatformFiles(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	org := w.Owner(model.LevelOrganization, w.Org)
	metal := "metal"
	os := "os"
	w.Do(func(tx *state.Tx) error {
		p, err := orchestrate.CreatePlatform(tx, w.Org, model.Platform{
			Name:   "metal",
			Driver: model.Driver{ClassName: "c"},
			Files:  []model.File{{Name: "boot"}, {Name: "none"}},
		})
		if err != nil {
			return err
		}

		d, err := orchestrate.CreateDistribution(tx, w.Org,
			model.Distribution{Name: "os", Files: []model.File{{Name: "kickstart"}}}, "")
		if err != nil {
			return err
		}

		for of, name := range map[string]string{p.ID: "boot", d.ID: "kickstart"} {
			if err := orchestrate.PutFileContent(tx, w.Org, of, name, []byte("${proxy}")); err != nil {
				return err
			}
		}

		_, err = orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "h", Platform: &metal, Distribution: &os})
		return err
	})

	w.Set(org, model.Setting{Key: "proxy", Value: coretest.Value(`"x"`)})
	const at = "environments/Default/hosts/h/"
	if got := impact(w, org, "proxy", coretest.All); got != at+"platform/files/boot\n"+at+"distribution/files/kickstart" {
		t.Errorf("got\n%s", got)
	}
}

// Hidden objects are left out, with a note that there are more, except for secret settings.
func TestImpactWithinSight(t *testing.T) {
	t.Parallel()
	w, h1, _ := impactWorld(t)
	org := w.Owner(model.LevelOrganization, w.Org)
	w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "listen", Link: "organizations/Demo/settings/port"})
	w.Set(org, model.Setting{
		Key:    "hush",
		Link:   "organizations/Demo/settings/port",
		Schema: coretest.Value(`{"secret": true}`),
	})

	sees := func(levels ...model.Level) plan.Visibility {
		return func(o model.Owner) (lookup.Show, bool) {
			return lookup.Show{NoSecret: true}, slices.Contains(levels, o.Level) && (o.Level != model.LevelHost || o.ID == h1)
		}
	}

	for _, c := range []struct {
		see  plan.Visibility
		want string
	}{
		{sees(), "..."},
		{sees(model.LevelOrganization), "site: update file://conf execute file://motd ...\n..."},
		{sees(model.LevelEnvironment), "environments/Default/settings/listen\n..."},
		{sees(model.LevelHost), "site: Default/h1 update file://conf execute file://motd ...\n" +
			"environments/Default/hosts/h1/applications/site/files/motd\n" +
			"environments/Default/hosts/h1/applications/site/files/dyn\n..."},
	} {
		if got := impact(w, org, "port", c.see); got != c.want {
			t.Errorf("got\n%s\nwant\n%s", got, c.want)
		}
	}

	if got := impact(w, org, "port", coretest.All); !strings.Contains(got, "\nsettings/hush") {
		t.Errorf("who may see secrets does not see the link: %s", got)
	}
}
