package plan_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A one-time URL ends with its use, after an hour and with its host, and a host has a limited number.
func TestFileLinksExpire(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	now := time.Now()
	w.DB.SetClock(func() time.Time { return now })
	w.PlatformAndDistribution()
	h := w.Host("h1")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.SetDistribution(tx, w.Org, h, model.DistributionContext{Distribution: "os"})
		return err
	})

	c, _, err := lookup.DistributionOf(w.DB.Local(), w.Org, h)
	if err != nil {
		t.Fatal(err)
	}

	link := func(digest string) {
		t.Helper()
		w.Do(func(tx *state.Tx) error {
			_, err := orchestrate.CreateFileLink(tx, w.Org, h, lookup.OwnerOf(c), "ks", digest, resolve.SeeAll)
			return err
		})
	}

	use := func(digest string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := orchestrate.UseFileLink(tx, digest, plan.Boot{})
			return err
		}
	}

	link("used")
	w.Do(use("used"))
	w.Refused(model.NotFound, "expired or was used already", use("used"))
	link("late")
	now = now.Add(orchestrate.FileLinkLife - time.Second)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.GetFileLink(tx, "late")
		return err
	})

	now = now.Add(time.Second)
	w.Refused(model.NotFound, "expired or was used already", use("late"))
	for i := range 70 {
		now = now.Add(time.Second)
		link(fmt.Sprint("many ", i))
	}

	if n := len(state.Keys[model.FileLinkRow](w.DB.Local(), model.FileLinksOf(h))); n != 64 {
		t.Errorf("a host has %d addresses", n)
	}

	w.Refused(model.NotFound, "", use("many 0"))
	w.Do(use("many 69"))

	// The URL of a file in a deleted context is invalid.
	w.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, h) })
	w.Do(func(tx *state.Tx) error { return orchestrate.DetachDistribution(tx, w.Org, h) })
	w.Refused(model.NotFound, "expired or was used already", use("many 68"))
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, w.Org, h) })
	if n := len(state.Keys[model.FileLinkRow](w.DB.Local(), model.FileLinksOf(h))); n != 0 {
		t.Errorf("a deleted host left %d addresses", n)
	}
}

// The order is context, host, environment, organization, platform, default of the parameter (contract section 4.3); a
// final one wins.
func TestPlatformSettingsResolve(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	platID, _ := w.PlatformAndDistribution()
	w.Do(func(tx *state.Tx) error {
		return orchestrate.PutFileContent(tx, w.Org, platID, "boot.ipxe", []byte("##zone## ##size## ##_host.name## ${x}"))
	})
	h := w.Host("h1")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.SetPlatform(tx, w.Org, h, model.PlatformContext{
			Platform: "cloud",
			Settings: []model.Setting{{Key: "size", Value: coretest.Value(`"big"`)}},
		})

		return err
	})

	rendered := func() string {
		t.Helper()
		b, err := plan.RenderPlatformFile(w.DB.Local(), w.Org, h, "boot.ipxe", resolve.SeeAll, plan.Boot{})
		if err != nil {
			t.Fatal(err)
		}

		return string(b)
	}

	c, p, err := lookup.PlatformOf(w.DB.Local(), w.Org, h)
	if err != nil {
		t.Fatal(err)
	}

	if got := rendered(); got != "p-zone big h1 ${x}" {
		t.Errorf("from the platform: %q", got)
	}

	for _, o := range []model.Owner{
		w.Owner(model.LevelOrganization, w.Org),
		w.Owner(model.LevelEnvironment, w.Env),
		w.Owner(model.LevelHost, h),
		lookup.OwnerOf(c),
	} {
		w.Set(o, model.Setting{Key: "zone", Value: coretest.Value(`"` + string(o.Level) + `"`)})
		if got := rendered(); !strings.HasPrefix(got, string(o.Level)+" big") {
			t.Errorf("from %s: %q", o.Level, got)
		}

		all, err := resolve.ForDriver(w.DB.Local(), lookup.OwnerOf(c))
		if err != nil || !strings.Contains(fmt.Sprintf("%+v", all), "From:organizations/Demo") {
			t.Errorf("resolved %+v %v", all, err)
		}
	}

	w.Set(lookup.OwnerOf(p), model.Setting{
		Key:    "zone",
		Value:  coretest.Value(`"last word"`),
		Schema: coretest.Value(`{"final":true}`),
	})

	if got := rendered(); !strings.HasPrefix(got, "last word") {
		t.Errorf("a final one: %q", got)
	}

	w.Do(func(tx *state.Tx) error {
		return orchestrate.DeleteSetting(tx, lookup.OwnerOf(p), "zone", delivery.Trigger{})
	})
	for _, o := range []model.Owner{
		w.Owner(model.LevelOrganization, w.Org),
		w.Owner(model.LevelEnvironment, w.Env),
		w.Owner(model.LevelHost, h),
		lookup.OwnerOf(c),
	} {
		w.Do(func(tx *state.Tx) error { return orchestrate.DeleteSetting(tx, o, "zone", delivery.Trigger{}) })
	}

	if got := rendered(); !strings.HasPrefix(got, "default big") {
		t.Errorf("the parameter's default: %q", got)
	}
}
