package orchestrate_test

import (
	"context"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A setting without its own schema is secret through its parameter.
func TestExposedSetting(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	app := w.App(`{"name": "db", "parameters": [
		{"name": "Password", "key": "pw", "schema": {"type": "string", "secret": true}}, {"name": "Port", "key": "port", "value": 5432}]}`)
	w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "pw", Value: coretest.Value(`"s3cret"`)})
	for what, c := range map[string]struct {
		edit func(tx *state.Tx) error
		want string
	}{
		"another schema": {func(tx *state.Tx) error {
			_, err := orchestrate.UpdateParameter(tx, w.Org, app, "Password",
				[]byte(`{"value": null, "schema": {"type": "string"}}`))
			return err
		}, "/settings/pw"},
		"deletion": {func(tx *state.Tx) error {
			return orchestrate.DeleteParameter(tx, w.Org, app, "Password")
		}, "/settings/pw"},
		"another parameter": {func(tx *state.Tx) error { return orchestrate.DeleteParameter(tx, w.Org, app, "Port") }, ""},
	} {
		opened := ""
		err := w.DB.Update(context.Background(), func(tx *state.Tx) error {
			if err := c.edit(tx); err != nil {
				return err
			}

			if exposed := orchestrate.ExposedSettings(tx, w.Org); len(exposed) > 0 {
				opened = lookup.Path(tx, exposed[0])
			}

			return model.Errorf(model.Conflict, "only looked at")
		})
		if model.CodeOf(err) != model.Conflict {
			t.Errorf("%s: %v", what, err)
		}

		if (c.want == "" && opened != "") || !strings.HasSuffix(opened, c.want) {
			t.Errorf("%s would show %q, want %q", what, opened, c.want)
		}
	}
}
