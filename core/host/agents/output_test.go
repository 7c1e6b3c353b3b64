package agents_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Secrets of the host are masked in what its programs print, however they print them.
func TestSecretsAreMaskedInOutput(t *testing.T) {
	t.Parallel()
	const key = "-----BEGIN KEY-----\nMIIE9sdkfjh3h4\nkjhsdf87sdf6==\n-----END KEY-----\n"
	w := coretest.New(t)
	appID := w.App(`{"name": "db", "files": [{"name": "f", "path": "/f"}], "parameters": [{"name": "Users", "key": "users", "value": [{"name": "bob", "pin": 90125}],
		"schema": {"items": {"properties": {"pin": {"secret": true}}}}}]}`)
	w.Content(appID, "f", "${pw}\n")
	h := w.Host("h1", "db")
	secret := coretest.Value(`{"secret": true}`)
	org := w.Owner(model.LevelOrganization, w.Org)
	for name, v := range map[string]any{
		"pw":     `p"a'ss\word&1`,
		"pwlong": `p"a'ss\word&1-and-more`,
		"tls":    key,
		"short":  "42",
		"flag":   true,
		"list":   []string{"first-one", "second-one"},
	} {
		w.Set(org, model.Setting{Key: name, Value: model.ToJSON(v), Schema: secret})
	}

	w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "linked", Link: "organizations/Demo/settings/pw"})
	w.Finish(h)
	w.Do(func(tx *state.Tx) error {
		return state.Put(tx, &model.Order{ID: "o", AgentID: "a", HostID: h, OrgID: w.Org, ChangeID: "c"})
	})
	inJSON, err := json.Marshal(map[string]string{"a": `p"a'ss\word&1`, "b": key})
	if err != nil {
		t.Fatal(err)
	}

	long := strings.Repeat("x", 50) + "second-o\n[1234 bytes left out]\nrst-one" + strings.Repeat("y", 50)
	for printed, want := range map[string]string{
		`+ mysql --password=p"a'ss\word&1 -u root`:      `+ mysql --password=******** -u root`,
		`+ mysql '--password=p"a'\''ss\word&1' -u root`: `+ mysql '--password=********' -u root`,
		`<p"a'ss\word&1-and-more>`:                      `<********>`,
		string(inJSON):                                  `{"a":"********","b":"********"}`,
		"key:\n" + key + "end":                          "key:\n********end",
		"  MIIE9sdkfjh3h4\n":                            "  ********\n",
		"pin=42 4242 a42 (42)":                          "pin=******** 4242 a42 (********)",
		"bob 90125 true":                                "bob ******** true",
		"GET /?p=p%22a%27ss%5Cword%261&x":               "GET /?p=********&x",
		"first-onesecond-one":                           "********",
		long: strings.Repeat("x", 50) +
			"********\n[1234 bytes left out]\n********" + strings.Repeat("y", 50),
		"nothing secret": "nothing secret",
	} {
		w.Do(func(tx *state.Tx) error {
			o, _ := state.Edit[model.Order](tx, "o")
			o.Done = false
			o.Answered = false
			if err := state.Put(tx, o); err != nil {
				return err
			}

			return agents.CreateChange(tx, &model.Change{
				ID:       "c",
				OrgID:    w.Org,
				HostID:   h,
				OrderNum: 99,
				Order:    "o",
				Tasks:    []model.Task{{}, {OrderNum: 1}},
			})
		})

		w.Do(func(tx *state.Tx) error {
			return agents.RecordResult(tx, "a", "o", []agents.StepOutcome{{OK: true, Output: printed}})
		})
		w.Do(func(tx *state.Tx) error {
			return agents.RecordResult(tx, "a", "o", []agents.StepOutcome{{Step: 1, Error: printed}})
		})
		found, _ := state.Get[model.Change](w.DB.Local(), "c")
		c := lookup.WithTasks(w.DB.Local(), found)
		if got := c.Tasks[0].Output; got != want {
			t.Errorf("output %q\nis stored as %q,\nwant %q", printed, got, want)
		}

		if got := c.Tasks[1].Error; got != want {
			t.Errorf("error %q\nis stored as %q,\nwant %q", printed, got, want)
		}
	}
}
