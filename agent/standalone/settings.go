package standalone

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonschema"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Setting is a value for a parameter or another variable of the templates.
type Setting struct {
	Key    string
	Value  string // as for `muster setting set`
	Secret string // file with the value, which is then secret whatever its parameter says; "-" is standard input
}

// addSettings adds the user's settings to the state. It validates each parameter's value, whether that is a setting or
// the default, against the parameter's schema. If several settings have the same key, the last one wins.
func (d *description) addSettings(settings []Setting, stdin io.Reader) error {
	rows := map[string]*model.SettingRow{}
	for _, s := range settings {
		row, err := d.settingRow(s, stdin)
		if err != nil {
			return fmt.Errorf("setting %q: %w", s.Key, err)
		}

		rows[s.Key] = row
	}

	var checker jsonschema.Checker
	for _, p := range d.app.Document.Parameters {
		value := p.Value
		if row := rows[p.Key]; row != nil {
			value = row.Value
		} else if model.HasComputedDefault(d.app, &p) {
			continue // the default is a template, which is validated after it is rendered
		} else if model.ParseSecrecy(p.Schema) != nil && bytes.Contains(value, []byte(`"`+archive.Mask+`"`)) {
			return fmt.Errorf("the export has masked the default of parameter %q: pass a value with --secret %s=FILE",
				p.Name, p.Key)
		}

		s, err := checker.Compile(p.Schema)
		if err != nil {
			return fmt.Errorf("parameter %q: %w", p.Name, err)
		}

		if err := checker.Check(s, value); err != nil {
			return fmt.Errorf("setting %q: the value does not match parameter %q: %w", p.Key, p.Name, err)
		}
	}

	for _, row := range rows {
		d.rows.Add(row)
	}

	return nil
}

// settingRow converts a setting from the command line to a row, and reads its value from a file if it is a secret. The
// value stays a string if its parameter is declared as one, and is parsed otherwise. A key that the application never
// mentions is an error, because it is probably misspelled.
func (d *description) settingRow(s Setting, stdin io.Reader) (*model.SettingRow, error) {
	if !d.mentions(s.Key) {
		keys := slicesx.Map(d.app.Document.Parameters, func(p model.Parameter) string { return p.Key })
		return nil, fmt.Errorf("the application does not use it; its parameters are: %s",
			cmp.Or(strings.Join(keys, ", "), "none"))
	}

	row := &model.SettingRow{Owner: lookup.OwnerOf(d.installation), Name: s.Key}
	if s.Secret != "" {
		text, err := readInput(s.Secret, stdin)
		if err != nil {
			// Unwrap drops the file name, in case the user passed the secret itself by mistake.
			return nil, fmt.Errorf("--secret takes the name of a file with the value: %w", cmp.Or(errors.Unwrap(err), err))
		}

		s.Value = strings.TrimSuffix(strings.TrimSuffix(string(text), "\n"), "\r")
		row.Schema = json.RawMessage(`{"secret":true}`)
	}

	if !utf8.ValidString(s.Value) {
		return nil, errors.New("the value is not UTF-8")
	}

	row.Value = model.ToJSON(ordered.ParseValue(s.Value))
	if p := d.app.Document.Parameter(s.Key); p != nil {
		if declared, err := model.ParseSchema(p.Schema); err == nil && declared.Type == "string" {
			row.Value = model.ToJSON(s.Value)
		}

		if s.Secret == "" && model.ParseSecrecy(p.SettingSchema()) != nil {
			d.warnings = append(d.warnings,
				fmt.Sprintf("other users can read arguments: pass the secret with --secret %s=FILE", s.Key))
		}
	}

	return row, nil
}

// mentions reports whether a key appears in a parameter, a handler, a file or an entry. Any other key is probably
// misspelled.
func (d *description) mentions(key string) bool {
	doc := &d.app.Document
	if doc.Parameter(key) != nil || slices.ContainsFunc(doc.Handlers, func(h model.Handler) bool {
		return h.Triggers(key)
	}) {
		return true
	}

	for _, f := range d.app.Files {
		if content, _ := state.Content(d.rows, d.app.OrgID, f.Content); bytes.Contains(content, []byte(key)) {
			return true
		}
	}

	if doc.IsTemplate() {
		return bytes.Contains(model.ToJSON(doc), []byte(key))
	}

	return slices.ContainsFunc(doc.Entries, func(e model.Entry) bool { return bytes.Contains(e.Attributes, []byte(key)) })
}

// generatedFile has the values of the parameters with generate, by key.
const generatedFile = "generated.json"

// addGenerated provides values for the parameters that generate a secret and have no setting. It reuses the values from
// earlier runs, so that they stay stable, and generates the others. If any are new, it sets r.generated for the caller
// to store.
func (r *run) addGenerated() error {
	missing := plan.MissingSecrets(revision.ViewOf(r.rows, r.installation.HostID), r.installation)
	if len(missing) == 0 {
		return nil
	}

	file := filepath.Join(r.dir, generatedFile)
	values := map[string]json.RawMessage{}
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the generated secrets: %w", err)
	}

	if err == nil && (json.Unmarshal(text, &values) != nil || values == nil) { // the error may quote a secret
		return fmt.Errorf("%s is damaged; if you remove it, new secrets are generated", file)
	}

	for _, p := range missing {
		if values[p.Key] == nil {
			values[p.Key] = p.Generate.Secret()
			r.generated = model.ToJSON(values)
		}

		r.rows.Add(&model.SettingRow{
			Owner:  lookup.OwnerOf(r.installation),
			Name:   p.Key,
			Value:  values[p.Key],
			Schema: model.SecretSchema(nil),
		})
	}

	return nil
}
