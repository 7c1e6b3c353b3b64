package plan_test

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

func TestRefusedLinkCountsAsAnySecretIfItIsRead(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	org := w.Owner(model.LevelOrganization, w.Org)
	w.Set(org, coretest.PlainSetting("large", `"`+strings.Repeat("x", 200_000)+`"`))
	for i := range 84 {
		w.Set(org, model.Setting{Key: fmt.Sprint("k", i), Link: "organizations/Demo/settings/large"})
	}

	app := w.App(coretest.WebApp)
	host := w.Host("h1", "web")
	for template, want := range map[string][]string{"${port}": nil, `${k1!""}`: {"any secret of web"}} {
		w.Content(app, "conf", template)

		// An unknown secret is new even if nothing has changed.
		view := revision.ViewOf(w.DB.Local(), host)
		if got := plan.SecretsInView(view).NewSince(plan.SecretsInView(view)); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", template, got, want)
		}
	}
}

// This test measures the allocations of the process, so it doesn't run in parallel.
func TestWithheldSecretIsMaskedOnceForAllLinks(t *testing.T) {
	w := coretest.New(t)
	w.Set(w.Owner(model.LevelEnvironment, w.Environment("Prod")), model.Setting{
		Key:    "large",
		Value:  coretest.Value(`{"pass": "s3cret", "text": "` + strings.Repeat("x", 200_000) + `"}`),
		Schema: coretest.Value(`{"properties": {"pass": {"secret": true}}}`),
	})
	for i := range 100 {
		w.Set(w.Owner(model.LevelEnvironment, w.Env),
			model.Setting{Key: fmt.Sprint("k", i), Link: "organizations/Demo/environments/Prod/settings/large"})
	}

	host := w.Host("h1")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	history := string(plan.SecretHistory(w.DB.Local(), w.HostRow(host)))
	runtime.ReadMemStats(&after)
	if megabytes := (after.TotalAlloc - before.TotalAlloc) / 1e6; megabytes > 10 || history != `["********"]` {
		t.Errorf("allocated %d MB for %.100s", megabytes, history)
	}
}

func TestAllOutputIsMaskedIfTheSecretsOfAHostAreTooLarge(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	for i := range 16 {
		w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{
			Key:    fmt.Sprint("k", i),
			Value:  coretest.Value(fmt.Sprint("[", strings.Repeat("1,", 60_000), i, "]")),
			Schema: coretest.Value(`{"secret":true}`),
		})
	}

	host := w.Host("h1")
	got := plan.MaskTexts(w.DB.Local(), host, "output")[0]
	if strings.Contains(got, "output") || !strings.Contains(got, "more than 16 MiB") {
		t.Errorf("got %q", got)
	}
}
