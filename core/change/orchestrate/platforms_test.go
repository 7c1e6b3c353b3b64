package orchestrate_test

import (
	"errors"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestInvalidPlatformsAndDistributions(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	platID, distID := w.PlatformAndDistribution()
	for doc, want := range map[string]string{
		`{"name":""}`:    "name is missing: specify one; driver: className is missing",
		`{"name":"a/b"}`: "contains /",
		`{"name":"x","driver":{"className":"c"},"files":[{"name":"f"},{"name":"f"}]}`:                          `file name "f" is given twice`,
		`{"name":"x","driver":{"className":"c"},"files":[{"name":"f","delimiter":{"start":"#"}}]}`:             "needs both start and end",
		`{"name":"x","driver":{"className":"c"},"parameters":[{"name":"n","key":"k"},{"name":"m","key":"k"}]}`: `parameter key "k" is given twice`,
		`{"name":"x","driver":{"className":"c"},"settings":[{"key":"k","value":1},{"key":"k","value":2}]}`:     `setting "k" is given twice`,
		`{"name":"x","driver":{"className":"c"},"parameters":[{"name":"n","key":"k","schema":{"secret":1}}]}`:  "schema",
		`{"name":"x","driver":{"className":"a\u0000b"}}`:                                                       "control character",
	} {
		w.Refused(model.Invalid, want, func(tx *state.Tx) error {
			p, err := model.Decode[model.Platform]([]byte(doc))
			if err != nil {
				return err
			}

			_, err = orchestrate.CreatePlatform(tx, w.Org, p)
			return err
		})
	}

	w.Refused(model.Conflict, "taken", func(tx *state.Tx) error {
		_, err := orchestrate.CreatePlatform(tx, w.Org, model.Platform{Name: "cloud", Driver: model.Driver{ClassName: "c"}})
		return err
	})

	w.Refused(model.Conflict, "taken", func(tx *state.Tx) error {
		_, err := orchestrate.CloneDistribution(tx, w.Org, distID, "os")
		return err
	})

	w.Refused(model.Invalid, "choose one of almalinux, centos, cloud-init, debian, fedora, opensuse, rocky, ubuntu, windows",
		func(tx *state.Tx) error {
			_, err := orchestrate.CreateDistribution(tx, w.Org, model.Distribution{Name: "x"}, "beos")
			return err
		})

	w.Do(func(tx *state.Tx) error { return orchestrate.LockDistribution(tx, w.Org, distID, true) })
	for name, fn := range map[string]func(tx *state.Tx) error{
		"update": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateDistribution(tx, w.Org, distID, []byte(`{}`))
			return err
		},
		"delete": func(tx *state.Tx) error { return orchestrate.DeleteDistribution(tx, w.Org, distID) },
		"file":   func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, w.Org, distID, "ks", []byte("x")) },
		"parameter": func(tx *state.Tx) error {
			return orchestrate.DeleteParameter(tx, w.Org, distID, "Kickstart")
		},
		"thumb": func(tx *state.Tx) error { return orchestrate.PutThumb(tx, w.Org, distID, []byte("x")) },
	} {
		t.Run(name, func(t *testing.T) { w.Refused(model.Conflict, "is locked: unlock it first", fn) })
	}

	w.Do(func(tx *state.Tx) error { return orchestrate.LockDistribution(tx, w.Org, distID, false) })
	w.Refused(model.NotFound, "distribution not found", func(tx *state.Tx) error {
		_, err := orchestrate.UpdateDistribution(tx, w.Org, platID, []byte(`{}`))
		return err
	})
}

// Links can lead to platforms, distributions and their contexts. Handlers run when the target changes, and links follow
// renames.
func TestLinksToContexts(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	platID, distID := w.PlatformAndDistribution()
	appID := w.App(coretest.WebApp)
	w.Content(appID, "conf", "${port}")
	h := w.Host("h1", "web")
	w.Do(func(tx *state.Tx) error {
		if _, err := orchestrate.SetPlatform(tx, w.Org, h, model.PlatformContext{Platform: "cloud"}); err != nil {
			return err
		}

		_, err := orchestrate.SetDistribution(tx, w.Org, h, model.DistributionContext{Distribution: "os"})
		return err
	})

	pc, _, err := lookup.PlatformOf(w.DB.Local(), w.Org, h)
	if err != nil {
		t.Fatal(err)
	}

	for link, want := range map[string]string{
		"organizations/Demo/platforms/cloud/settings/zone":                              `"p-zone"`,
		"organizations/Demo/distributions/os/settings/mirror":                           `"m"`,
		"organizations/Demo/environments/Default/hosts/h1/platform/settings/only":       `"p-only"`,
		"organizations/Demo/environments/Default/hosts/h1/distribution/settings/mirror": `"m"`,
		"organizations/Demo/platforms/none/settings/zone":                               `"none"`,
	} {
		w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "port", Link: link, Value: coretest.Value(`"none"`)})
		w.Finish(h)
		if o, err := resolve.Origin(w.DB.Local(), w.Org, h, "web", "port"); err != nil || string(o.Value) != want {
			t.Errorf("%s: %s %v", link, o.Value, err)
		}
	}

	w.Set(w.Owner(model.LevelHost, h), model.Setting{
		Key:  "port",
		Link: "organizations/Demo/environments/Default/hosts/h1/platform/settings/only",
	})

	w.Finish(h)
	w.Set(lookup.OwnerOf(pc), model.Setting{Key: "only", Value: coretest.Value(`"here"`)})
	if w.Steps(h) == "" {
		t.Error("a change behind the link set nothing off")
	}

	w.Finish(h)
	w.Set(w.Owner(model.LevelHost, h), model.Setting{
		Key:  "port",
		Link: "organizations/Demo/platforms/cloud/settings/zone",
	})

	w.Finish(h)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdatePlatform(tx, w.Org, platID, []byte(`{"name":"sky (1)"}`))
		return err
	})

	s, err := lookup.GetSetting(w.DB.Local(), w.Owner(model.LevelHost, h), "port", lookup.Show{})
	if err != nil || s.Link != "organizations/Demo/platforms/sky (1)/settings/zone" {
		t.Errorf("the link is %q %v", s.Link, err)
	}

	if got := w.Steps(h); got != "" {
		t.Errorf("a rename set off %s", got)
	}

	// A link may point at a locked object, and a link to a missing setting resolves to the default.
	w.Do(func(tx *state.Tx) error { return orchestrate.LockDistribution(tx, w.Org, distID, true) })
}

// A host has one platform and one distribution, which can be replaced while it has no machine. Clones and moves keep
// them.
func TestAttachments(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	platID, distID := w.PlatformAndDistribution()
	p := "cloud"
	d := "os"
	var h *model.HostRow
	w.Do(func(tx *state.Tx) (err error) {
		h, err = orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "h1", Platform: &p, Distribution: &d})
		return err
	})

	doc := document.Host(w.DB.Local(), h, lookup.Show{})
	if doc.Platform == nil || *doc.Platform != "cloud" || doc.Distribution == nil || *doc.Distribution != "os" {
		t.Errorf("host %+v", doc)
	}

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.SetPlatform(tx, w.Org, h.ID, model.PlatformContext{
			Platform: "cloud",
			Settings: []model.Setting{{Key: "k", Value: coretest.Value("1")}},
		})

		return err
	})

	var clone *model.HostRow
	w.Do(func(tx *state.Tx) (err error) {
		clone, err = orchestrate.CloneHost(tx, w.Org, h.ID)
		return err
	})

	c, _, err := lookup.PlatformOf(w.DB.Local(), w.Org, clone.ID)
	if err != nil {
		t.Fatal(err)
	}

	if got := document.PlatformContext(w.DB.Local(), c, lookup.Show{}); len(got.Settings) != 1 ||
		got.Host != "h1-clone" || got.Environment != "Default" {
		t.Errorf("the clone's context %+v", got)
	}

	for what, fn := range map[string]func(tx *state.Tx) error{
		"platform":     func(tx *state.Tx) error { return orchestrate.DeletePlatform(tx, w.Org, platID) },
		"distribution": func(tx *state.Tx) error { return orchestrate.DeleteDistribution(tx, w.Org, distID) },
	} {
		w.Refused(model.Conflict,
			what+` "`+map[string]string{"platform": p, "distribution": d}[what]+`" is used by 2 hosts`, fn)
		var used *orchestrate.InUseError
		if err := w.Try(fn); !errors.As(err, &used) || len(used.Hosts) != 2 || used.Hosts[0].Name != "h1" {
			t.Errorf("%s in use: %+v", what, used)
		}
	}

	w.Do(func(tx *state.Tx) error { return orchestrate.DetachPlatform(tx, w.Org, clone.ID) })
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.AdoptHost(tx, w.Org, w.Env, "h1")
		return err
	})

	w.Refused(model.Conflict, "its platform stays", func(tx *state.Tx) error {
		return orchestrate.DetachPlatform(tx, w.Org, h.ID)
	})
	w.Refused(model.Conflict, "its distribution stays", func(tx *state.Tx) error {
		return orchestrate.DetachDistribution(tx, w.Org, h.ID)
	})
	w.Do(func(tx *state.Tx) error {
		if err := delivery.DeleteMachine(tx, w.Org, h.ID); err != nil {
			return err
		}

		return orchestrate.DeleteEnvironment(tx, w.Org, w.Env)
	})

	w.Do(func(tx *state.Tx) error { return orchestrate.DeletePlatform(tx, w.Org, platID) })
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteDistribution(tx, w.Org, distID) })
}
