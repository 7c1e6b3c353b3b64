package orchestrate_test

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// No row contains the secret, nor a digest of the rendered file, which would allow guessing the secret.
func TestNoRowShowsARenderedSecret(t *testing.T) {
	t.Parallel()
	const marker = "tr0ub4dor-and-3"
	w := coretest.New(t)
	appID := w.App(coretest.FullApp)
	w.Content(appID, "a", "password = ${s}\n")
	h := w.Host("h1")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateSetting(tx, w.Owner(model.LevelOrganization, w.Org),
			model.Setting{
				Key:    "s",
				Value:  json.RawMessage(`"` + marker + `"`),
				Schema: json.RawMessage(`{"type": "string", "secret": true}`),
			}, delivery.Trigger{})

		return err
	})

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "full"})
		return err
	})

	rendered := "password = " + marker + "\n"
	digest := w.Change(h).Tasks[4].Content
	if got, ok := state.Content(w.DB.Local(), w.Org, digest); !ok || string(got) != rendered ||
		digest != state.Digest([]byte(rendered)) {
		t.Fatalf("rendered %q, %v", got, ok)
	}

	rows := 0
	changes := 0
	err := state.Rows(w.DB.Local(), func(r state.RawRow) error {
		rows++
		if r.Table == "change" {
			changes++
		}

		for _, s := range []string{marker, digest} {
			if bytes.Contains(r.Value, []byte(s)) || strings.Contains(r.Key, s) ||
				strings.Contains(strings.Join(r.Ranges, " "), s) {
				t.Errorf("row %s %s shows it", r.Table, r.Key)
			}
		}

		return nil
	})
	if err != nil || rows < 10 || changes == 0 {
		t.Errorf("%d rows and %d changes were looked at, %v", rows, changes, err)
	}
}
