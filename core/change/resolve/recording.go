package resolve

import (
	"encoding/json"
	"errors"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// Inputs has the values that one application has read on a host at some time. It can be stored as JSON, and a Chain can
// resolve from it later.
type Inputs struct {
	// Settings has the settings that the application uses, and those that they refer to, by key. Any other key has its
	// parameter's default.
	Settings map[string]recordedSetting `json:"settings,omitempty"`
	// Marks has a schema of the secret parts of each value that had any. They stay secret if the mark is removed later.
	Marks map[string]json.RawMessage `json:"marks,omitempty"`
	Facts map[string]json.RawMessage `json:"facts,omitempty"` // only those that the application names
	Host  HostAttributes             `json:"host,omitzero"`   // zero unless the application reads it
}

// HostAttributes has the attributes from which the template variable _host is made.
type HostAttributes struct {
	ID           string `json:"id"`
	Name         string `json:"name,omitempty"` // empty until a name that the machine has chosen is approved
	Description  string `json:"description,omitempty"`
	Environment  string `json:"environment,omitempty"`
	Organization string `json:"organization"`
}

// recordedSetting is a result of lookUpKey: links and properties are resolved, but references are not, and no secret is
// withheld yet. See Effective for most fields.
type recordedSetting struct {
	Active model.SecretRef `json:"active"` // the setting that applies, which may be a link
	Value  string          `json:"value,omitempty"`
	// Content is the digest of a separateValue that replaces Value. Large values are stored once for all manifests.
	// Secrets are kept apart too, because compressing one together with a guess would let the size confirm it.
	Content string `json:"content,omitempty"`

	Owner       model.Owner     `json:"owner,omitzero"`
	Stored      model.SecretRef `json:"stored,omitzero"`
	StoredMarks json.RawMessage `json:"storedMarks,omitempty"`
	Listed      bool            `json:"listed,omitempty"`
	Property    string          `json:"property,omitempty"`
	Version     string          `json:"version,omitempty"`
	Stamp       string          `json:"stamp,omitempty"`
	References  []string        `json:"references,omitempty"`
	Schema      json.RawMessage `json:"schema,omitempty"` // only with References

	// These stand for the two problems that a link can have.
	IsRefused         bool `json:"refused,omitempty"`
	HasComposedTarget bool `json:"composedTarget,omitempty"`

	// A value with additions has either Layers and Units, or a Problem. See the type additions.
	Layers  []recordedLayer `json:"layers,omitempty"`
	Units   int             `json:"units,omitempty"`
	Problem string          `json:"problem,omitempty"`
}

// recordedLayer is one of the settings from which a value with additions is combined.
type recordedLayer struct {
	recordedSetting

	IsAddition bool `json:"add,omitempty"`
	IsPartial  bool `json:"partial,omitempty"` // its value lacks entries that a higher level has replaced
}

func (s recordedSetting) hasAdditions() bool { return len(s.Layers) > 0 || s.Problem != "" }

func (s recordedSetting) linkProblem() error {
	switch {
	case s.IsRefused:
		return ErrLinkLimit
	case s.HasComposedTarget:
		return errComposedTarget
	}

	return nil
}

// separateValue is a value that is stored outside its manifest.
type separateValue struct {
	Write string `json:"write"` // keeps a guess from being stored under the digest of the secret that it equals
	Value string `json:"value"`
}

// maxInlineValue is the size in bytes up to which a manifest contains a value itself.
const maxInlineValue = 512

// AddSettings records the settings with some keys, and those that they refer to.
func (in *Inputs) AddSettings(tx *state.Tx, view revision.View, chain Chain, keys []string) error {
	in.Settings = map[string]recordedSetting{}
	in.Marks = map[string]json.RawMessage{}
	marked := Marks{view, chain.secretKeys}

	// Beyond this size nothing can be rendered, whatever the other values are.
	for size := 0; len(keys) > 0 && size <= freemarker.MaxDataMemory; keys = keys[1:] {
		key := keys[0]
		if _, isRecorded := in.Settings[key]; isRecorded {
			continue
		}

		secrecy, row := marked.SettingSecrecy(chain, key, nil)
		if secrecy != nil {
			in.Marks[key] = secrecy.Schema()
		}

		if row == nil {
			continue
		}

		value, _ := lookUpKey(view, chain, key, nil) // an unknown property has no value, but still hides the default
		setting := newRecordedSetting(view, chain, model.SecretRef{Owner: row.Owner, Key: row.Name}, value)
		if err := setting.separateValues(tx, secrecy != nil); err != nil {
			return err
		}

		in.Settings[key] = setting
		size += len(value.Value)
		keys = append(keys, setting.References...)
	}

	return nil
}

func newRecordedSetting(r state.Reader, chain Chain, active model.SecretRef, e Effective) recordedSetting {
	s := recordedSetting{
		Active:     active,
		Value:      string(e.Value),
		Owner:      e.Owner,
		Stored:     e.Stored,
		Listed:     e.Listed,
		Property:   e.property,
		Version:    e.Version,
		Stamp:      e.Stamp,
		References: e.references(),

		IsRefused:         errors.Is(e.linkProblem, ErrLinkLimit),
		HasComposedTarget: errors.Is(e.linkProblem, errComposedTarget),
	}

	if secrecy := chain.secrecyOf(r, &e); secrecy != nil {
		s.StoredMarks = secrecy.Schema()
	}

	if len(s.References) > 0 {
		s.Schema = e.Schema
	}

	if e.additions != nil {
		s.Units = e.additions.units
		s.Problem = e.additions.problem
		for _, l := range e.additions.layers {
			own := newRecordedSetting(r, chain, l.Stored, l.Effective)
			s.Layers = append(s.Layers, recordedLayer{recordedSetting: own, IsAddition: l.isAddition, IsPartial: l.isPartial})
		}
	}

	return s
}

// separateValues stores the values of the setting and of its layers outside the manifest, if they are secret or large.
func (s *recordedSetting) separateValues(tx *state.Tx, isSecret bool) error {
	for i := range s.Layers {
		if err := s.Layers[i].separateValues(tx, isSecret); err != nil {
			return err
		}
	}

	if !isSecret && len(s.Value) <= maxInlineValue {
		return nil
	}

	return s.separateValue(tx)
}

// separateValue stores the value outside the manifest.
func (s *recordedSetting) separateValue(tx *state.Tx) (err error) {
	value := separateValue{Write: s.Version + s.Stamp, Value: s.Value}
	digest := state.CachedBySize(tx, value, func() (*string, int) { return new(string), len(value.Value) })
	if *digest == "" {
		*digest, err = state.PutContent(tx, s.Active.Owner.OrgID, model.ToJSON(value))
	}

	s.Value = ""
	s.Content = *digest
	return err
}

// Chain returns a chain that resolves to the recorded values of app. r still decides which secrets reach the host, and
// which ones a blindfold hides.
func (in *Inputs) Chain(r state.Reader, host *model.HostRow, app *model.ApplicationRow) Chain {
	return Chain{
		Owners: []model.Owner{
			{Level: model.LevelContext, OrgID: host.OrgID, ID: model.InstallationID(host.ID, app.ID)},
			{Level: model.LevelEnvironment, OrgID: host.OrgID, ID: host.EnvID()},
		},
		HostID:     host.ID,
		Templated:  app,
		secretKeys: NewMarks(r, host.OrgID).parameters,
		Recorded:   in,
	}
}

// RecordedSecrets returns the secrets in a chain from Inputs.Chain, whether they reach its host or not.
func (c Chain) RecordedSecrets(r state.Reader) (secrets []model.SecretRef) {
	for key := range c.Recorded.Marks {
		value, ok := lookUpKey(r, c, key, nil)
		for _, part := range value.ownParts() {
			if ok && c.secrecyOf(r, &part) != nil {
				secrets = append(secrets, part.Stored)
			}
		}
	}

	return secrets
}

// activeSetting is ActiveSetting for a recorded chain.
func (in *Inputs) activeSetting(r state.Reader, key string) *model.SettingRow {
	s, ok := in.Settings[key]
	if !ok {
		return nil
	}

	return &model.SettingRow{
		Owner:      s.Active.Owner,
		Name:       s.Active.Key,
		Value:      s.value(r),
		Add:        s.hasAdditions(),
		References: s.References,
	}
}

func (s recordedSetting) value(r state.Reader) json.RawMessage {
	if s.Content != "" {
		return []byte(state.MustDecode[separateValue](r, s.Active.Owner.OrgID, s.Content).Value)
	}

	return []byte(s.Value)
}

// effective returns the recorded result of lookUpKey. value is the result of s.value.
func (s recordedSetting) effective(r state.Reader, key string, value json.RawMessage) Effective {
	e := Effective{
		Key:          key,
		Value:        value,
		Owner:        s.Owner,
		Schema:       s.Schema,
		Listed:       s.Listed,
		property:     s.Property,
		Version:      s.Version,
		Stamp:        s.Stamp,
		Stored:       s.Stored,
		storedSchema: s.StoredMarks,
	}

	if len(s.References) > 0 || s.hasAdditions() {
		e.composed = &composition{keys: s.References}
	}

	if s.hasAdditions() {
		e.additions = &additions{units: s.Units, problem: s.Problem}
		for _, l := range s.Layers {
			own := layer{Effective: l.effective(r, key, l.value(r)), isAddition: l.IsAddition, isPartial: l.IsPartial}
			own.composed = &composition{}
			e.additions.layers = append(e.additions.layers, own)
		}
	}

	return e
}

// secrecy returns the parts of a recorded value that were secret then, or whose origin has been marked since.
func (in *Inputs) secrecy(current Marks, key string) *model.Secrecy {
	secrecy := model.ParseSecrecy(in.Marks[key])
	s, ok := in.Settings[key]
	for _, l := range s.Layers {
		secrecy = secrecy.Or(current.ofRow(&model.SettingRow{Owner: l.Active.Owner, Name: l.Active.Key}))
	}

	if !ok || s.Stored == s.Active { // SettingSecrecy looks at the active setting itself
		return secrecy
	}

	origin := model.SettingKey(s.Stored.Owner.ID, s.Stored.Key)
	if row, ok := state.Get[model.SettingRow](revision.Latest(current.r), origin); ok {
		secrecy = secrecy.Or(model.ParseSecrecy(row.Schema))
	}

	return secrecy.Or(current.parameters()[s.Stored.Owner.BaseKey(s.Stored.Key)])
}

// ChangedProperties returns the values of the settings whose property differs in current, for model.HeldFacts.Values.
func (in *Inputs) ChangedProperties(r state.Reader, current *Inputs) map[string]string {
	values := map[string]string{}
	for key, setting := range current.Settings {
		old := in.activeSetting(r, key)
		if setting.Property != "" && old != nil && string(old.Value) != string(current.activeSetting(r, key).Value) {
			values[propertyKey(key, setting.Property)] = string(old.Value)
		}
	}

	return values
}

// propertyKey returns the key under which a held property value is stored. It includes the property, so the hold ends
// when a user points the setting elsewhere.
func propertyKey(key, property string) string { return key + " " + property }

// heldValue returns the earlier value that the application of a chain keeps for a setting that reads a property.
func (c Chain) heldValue(r state.Reader, e Effective) (value string, held bool) {
	if e.property == "" || c.Template() == nil || len(c.Owners) == 0 {
		return "", false
	}

	if row, ok := state.Get[model.FactsRow](r, c.HostID); ok {
		value, held = row.Held[c.Owners[0].ID].Values[propertyKey(e.Key, e.property)]
	}

	return value, held
}
