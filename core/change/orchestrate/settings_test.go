package orchestrate_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestBadSettings(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	o := w.Owner(model.LevelOrganization, w.Org)
	w.Set(o, model.Setting{Key: "k", Value: coretest.Value("1")})
	w.Refused(model.Conflict, "already", func(tx *state.Tx) error {
		_, err := orchestrate.CreateSetting(tx, o, model.Setting{Key: "k"}, delivery.Trigger{})
		return err
	})

	w.Refused(model.Invalid, "reserved", func(tx *state.Tx) error {
		_, err := orchestrate.CreateSetting(tx, o, model.Setting{Key: "_host"}, delivery.Trigger{})
		return err
	})

	w.Refused(model.NotFound, `"x" not found`, func(tx *state.Tx) error {
		_, err := orchestrate.UpdateSetting(tx, o, "x", []byte(`{}`), delivery.Trigger{})
		return err
	})

	w.Refused(model.Invalid, "cannot change", func(tx *state.Tx) error {
		_, err := orchestrate.UpdateSetting(tx, o, "k", []byte(`{"key":"l"}`), delivery.Trigger{})
		return err
	})

	w.Refused(model.Invalid, "twice", func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, o, []model.Setting{{Key: "a"}, {Key: "a"}}, true, delivery.Trigger{})
	})
	w.Refused(model.NotFound, "not found", func(tx *state.Tx) error {
		return orchestrate.DeleteSetting(tx, w.Owner(model.LevelHost, w.Env), "k", delivery.Trigger{})
	})
}

func TestValuesMatchTheirSchemas(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name": "one", "parameters": [{"name": "The port", "key": "port", "value": 80, "schema": {"type": "integer", "minimum": 1}}]}`)
	host := w.Host("h", "one")
	set := func(o model.Owner, doc string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			s, err := model.Decode[model.Setting]([]byte(doc))
			if err != nil {
				return err
			}

			return orchestrate.BulkSettings(tx, o, []model.Setting{s}, true, delivery.Trigger{Handlers: true})
		}
	}

	org := w.Owner(model.LevelOrganization, w.Org)
	installation := w.Context(host, "one")
	w.Do(set(org, `{"key": "port", "value": 9007199254740993}`))
	w.Do(set(installation, `{"key": "port", "value": "8080"}`)) // a string that reads as what is required
	w.Refused(model.Invalid,
		`setting "port": the value does not match parameter "The port" of application "one": it must be at least 1`,
		set(installation, `{"key": "port", "value": 0}`))
	w.Refused(model.Invalid, "it is a string, and an integer is required", set(org, `{"key": "port", "value": "s3cret"}`))
	w.Refused(model.Invalid, `setting "own": the value does not match its schema: it is a list, and a string is required`,
		set(org, `{"key": "own", "value": [1], "schema": {"type": "string"}}`))
	w.Refused(model.Invalid, `setting "own": schema: type "text" is unknown`,
		set(org, `{"key": "own", "value": 1, "schema": {"type": "text"}}`))
	w.Refused(model.Invalid, `parameter "The port": the value does not match the schema`, func(tx *state.Tx) error {
		a, err := lookup.ByName[model.ApplicationRow](tx, w.Org, "one")
		if err != nil {
			return err
		}

		_, err = orchestrate.UpdateParameter(tx, w.Org, a.ID, "The port", []byte(`{"value": "eighty"}`))
		return err
	})

	// A setting that may be meant for any of several applications is valid if one of them accepts it.
	w.App(`{"name": "two", "parameters": [{"name": "Port", "key": "port", "schema": {"type": "string"}}]}`)
	w.Do(set(org, `{"key": "port", "value": "http"}`))
	w.Refused(model.Invalid, "an integer is required", set(installation, `{"key": "port", "value": "http"}`))

	// The error names only what the host uses.
	w.Refused(model.Invalid, `of application "two"`,
		set(w.Owner(model.LevelHost, w.Host("h2", "two")), `{"key": "port", "value": []}`))
	w.Refused(model.Invalid, "of any application",
		set(w.Owner(model.LevelHost, w.Host("h3")), `{"key": "port", "value": []}`))
}

// A concurrent write of other keys does not conflict, unless the request deletes unlisted keys.
func TestBulkWritesOfOtherKeysAreNoConflict(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name     string
		noDelete bool
		tries    int
	}{{"others stay", true, 1}, {"others are deleted", false, 2}} {
		t.Run(test.name, func(t *testing.T) {
			w := coretest.New(t)
			o := w.Owner(model.LevelEnvironment, w.Env)
			one := func(key string) func(tx *state.Tx) error {
				return func(tx *state.Tx) error {
					return orchestrate.BulkSettings(tx, o, []model.Setting{{Key: key, Value: coretest.Value("1")}},
						test.noDelete, delivery.Trigger{Handlers: true})
				}
			}

			tries := 0
			w.Do(func(tx *state.Tx) error {
				tries++
				if tries == 1 {
					if err := w.DB.Inject(one("b")); err != nil {
						return err
					}
				}

				return one("a")(tx)
			})

			if tries != test.tries {
				t.Errorf("it was tried %d times, want %d", tries, test.tries)
			}

			_, err := lookup.GetSetting(w.DB.Local(), o, "b", lookup.Show{})
			if gone := model.CodeOf(err) == model.NotFound; gone == test.noDelete {
				t.Errorf("the other: %v", err)
			}
		})
	}
}

// A masked value can be sent back and keeps its secret, whether its own schema or a parameter makes it secret.
func TestTheMaskOfASecretChangesNothing(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name":"web","parameters":[{"name":"Password","key":"pass","schema":{"type":"string","secret":true}}]}`)
	o := w.Owner(model.LevelEnvironment, w.Env)
	w.Set(o, model.Setting{Key: "own", Value: coretest.Value(`"deep"`), Schema: coretest.Value(`{"secret":true}`)})
	w.Set(o, model.Setting{Key: "pass", Value: coretest.Value(`"deep"`)})
	w.Set(o, model.Setting{Key: "open", Value: coretest.Value(`"deep"`)})
	masked := coretest.Value(`"********"`)
	w.Do(func(tx *state.Tx) error {
		for _, key := range []string{"own", "pass", "open"} {
			if _, err := orchestrate.UpdateSetting(tx, o, key, []byte(`{"value":"********"}`),
				delivery.Trigger{}); err != nil {
				return err
			}
		}

		return orchestrate.BulkSettings(tx, o,
			[]model.Setting{{
				Key:    "own",
				Value:  masked,
				Schema: coretest.Value(`{"secret":true}`),
			}}, true, delivery.Trigger{})
	})

	for key, want := range map[string]string{"own": `"deep"`, "pass": `"deep"`, "open": string(masked)} {
		if s, err := lookup.GetSetting(w.DB.Local(), o, key, lookup.Show{}); err != nil || string(s.Value) != want {
			t.Errorf("%s is %s (%v), want %s", key, s.Value, err, want)
		}
	}
}

// Errors of a schema name it once.
func TestErrorsOfSchemas(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	o := w.Owner(model.LevelEnvironment, w.Env)
	for schema, want := range map[string]string{
		`{"type":"text"}`:           `setting "k": schema: type "text" is unknown`,
		`{"items":{"type":"text"}}`: `setting "k": schema.items: type "text" is unknown`,
		`{"pattern":"("}`:           `setting "k": schema: /pattern: it is not of the format regex`,
	} {
		w.Refused(model.Invalid, want, func(tx *state.Tx) error {
			_, err := orchestrate.CreateSetting(tx, o,
				model.Setting{Key: "k", Value: coretest.Value("1"), Schema: coretest.Value(schema)}, delivery.Trigger{})
			return err
		})
	}
}

func TestSettingsOfALockedDistribution(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	var o model.Owner
	lock := func(locked bool) {
		w.Do(func(tx *state.Tx) error { return orchestrate.LockDistribution(tx, w.Org, o.ID, locked) })
	}
	w.Do(func(tx *state.Tx) error {
		d, err := orchestrate.CreateDistribution(tx, w.Org,
			model.Distribution{Name: "os", Settings: []model.Setting{{Key: "k", Value: coretest.Value("1")}}}, "")
		if err == nil {
			o = lookup.OwnerOf(d)
		}

		return err
	})

	lock(true)
	none := delivery.Trigger{}
	for what, write := range map[string]func(tx *state.Tx) error{
		"create": func(tx *state.Tx) error {
			_, err := orchestrate.CreateSetting(tx, o, model.Setting{Key: "l", Value: coretest.Value("1")}, none)
			return err
		},
		"update": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateSetting(tx, o, "k", []byte(`{"value":2}`), none)
			return err
		},
		"delete": func(tx *state.Tx) error { return orchestrate.DeleteSetting(tx, o, "k", none) },
		"bulk":   func(tx *state.Tx) error { return orchestrate.BulkSettings(tx, o, nil, false, none) },
	} {
		t.Run(what, func(t *testing.T) {
			w.Refused(model.Conflict, `distribution "os" is locked: unlock it first`, write)
		})
	}

	lock(false)
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteSetting(tx, o, "k", none) })
}
