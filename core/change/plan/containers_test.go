package plan_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const shopImage = `"image": "registry.example.org/shop:1"`

// planOf returns the plan for new entries as JSON.
func planOf(w *coretest.Synced, entries ...string) string {
	w.T.Helper()
	tx := state.DryRun(w.DB.Local(), "admin")
	if err := withEntries(w, entries...)(tx); err != nil {
		w.T.Fatal(err)
	}

	p, err := orchestrate.DryRun(w.T.Context(), tx, func(*model.HostRow) bool { return true }, resolve.SeeAll)
	if err != nil {
		w.T.Fatal(err)
	}

	return string(model.ToJSON(p))
}

func TestContainersAcceptSecretsOnlyInVariablesAndLogins(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Save(w.At, secretSetting("pw", "hunter2"))
	for attributes, isRefused := range map[string]bool{
		shopImage + `, "environment": {"URL": "db://shop:${pw}@db"}, "registryLogin": "shop:${pw}"`: false,
		shopImage + `, "command": ["serve", "--password=${pw}"]`:                                    true,
		shopImage + `, "health": "login ${pw?upper_case}"`:                                          true,
		shopImage + `, "volumes": ["${pw}:/data"]`:                                                  true,
		shopImage + `, "user": "${pw}"`:                                                             true,
		`"image": "registry.example.org/shop:${pw}"`:                                                true,
	} {
		shown := planOf(w, entry("containers", "shop", attributes))
		if strings.Contains(shown, "every user of the host could see") != isRefused ||
			strings.Contains(strings.ToLower(shown), "hunter2") {
			t.Errorf("%s: want refused %t and no secret in %s", attributes, isRefused, shown)
		}
	}

	err := withEntries(w, entry("containers", "shop", shopImage+`, "quadlet": ["Label=${pw}"]`))(
		state.DryRun(w.DB.Local(), "admin"))
	if err == nil || !strings.Contains(err.Error(), "quadlet is never a template") {
		t.Errorf("a template among the raw lines: %v", err)
	}
}

func TestPlanWarnsAboutImagesWithoutADigest(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	shown := planOf(w,
		entry("containers", "tagged", `"image": "registry.example.org/shop:${port}"`),
		entry("containers", "pinned", `"image": "registry.example.org/shop@sha256:`+strings.Repeat("0", 64)+`"`))
	if !strings.Contains(shown, "container tagged has an image without") || strings.Contains(shown, "pinned has an image") {
		t.Errorf("want a warning only about the tag in %s", shown)
	}
}

func TestOnlyTheContainersThatMountAFileFollowIt(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Do(withEntries(w,
		entry("containers", "a", shopImage+`, "volumes": ["data:/data", "/etc/a:/etc/a:ro"]`),
		entry("containers", "b", shopImage+`, "volumes": ["/etc/b:/etc/b"]`)))
	w.Finish(w.HostID)
	w.Content(w.AppID, "b", "version 2")
	expectSteps(w, "apply files /etc/b, apply services httpd restart[0], apply containers b")
	w.Set(w.At, coretest.PlainSetting("name", `"x"`))
	expectSteps(w, "apply files /etc/a, apply containers a")
}

func TestRenamedContainerFreesItsPortFirst(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	const attributes = shopImage + `, "ports": ["127.0.0.1:80:80"]`
	w.Do(withEntries(w, entry("containers", "old", attributes)))
	w.Finish(w.HostID)
	w.Do(withEntries(w, entry("containers", "new", attributes)))
	expectSteps(w, "release containers old, apply containers new")
}

func TestPlanWarnsIfTwoApplicationsWriteToOneVolume(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	mounting := func(name, volumes string) string {
		return entry("containers", name, shopImage+`, "volumes": [`+volumes+`]`)
	}

	wiki := mounting("wiki-db", `"pgdata:/d", "assets:/a:ro", "/run/x:/x"`)
	w.App(`{"name": "wiki", "format": 2, "resources": [` + wiki + `]}`)
	w.Do(w.Install(w.HostID, "wiki"))
	w.Finish(w.HostID)
	for volumes, want := range map[string]int{
		`"pgdata:/data:Z"`:    1,
		`"${'pg'}data:/data"`: 1,
		`"pgdata:/data:Z,ro"`: 0,
		`"assets:/a"`:         0,
		`"/run/x:/x"`:         0,
		`"own:/d"`:            0,
	} {
		shown := planOf(w, mounting("db", volumes), mounting("backup", `"own:/d"`))
		if strings.Count(shown, "write to the") != want || strings.Count(shown, "the volume pgdata") != want {
			t.Errorf("%s: want %d warnings in %s", volumes, want, shown)
		}
	}
}
