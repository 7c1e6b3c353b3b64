package plan

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// manifest has everything from which one application is rendered for a host. It is stored as content, so hosts with
// equal inputs share it. No route may return a manifest or its digest.
type manifest struct {
	App string `json:"app"` // digest of a state.RowSet with the application's row
	// Settings has the settings that the application uses, and those that they refer to, by key. Any other key has its
	// parameter's default.
	Settings map[string]recordedSetting `json:"settings,omitempty"`
	// Marks has a schema of the secret parts of each value that had any. They stay secret if the mark is removed later.
	Marks    variables             `json:"marks,omitempty"`
	Facts    variables             `json:"facts,omitempty"` // only those that the application names
	Host     hostVariable          `json:"host,omitzero"`   // zero unless the application reads it
	Services []model.ServiceSwitch `json:"services,omitempty"`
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
}

// separateValue is a value that is stored outside its manifest.
type separateValue struct {
	Write string `json:"write"` // keeps a guess from being stored under the digest of the secret that it equals
	Value string `json:"value"`
}

// maxInlineValue is the size in bytes up to which a manifest contains a value itself.
const maxInlineValue = 512

// newManifest records the inputs of an installation in a view. chain is the installation's listedChain.
func newManifest(tx *state.Tx, view revision.View, installed *model.ContextRow, chain Chain) (*manifest, error) {
	app := chain.application()
	digest, err := storeApplication(tx, view, app)
	if err != nil {
		return nil, err
	}

	m := &manifest{App: digest, Services: installed.Services}
	used := usageOf(view, app)
	if used.variables.Reads(HostVariable) {
		host, _ := state.Get[model.HostRow](view, installed.HostID) // the chain has found it
		m.Host = hostVariableOf(view, host)
	}

	if app.Document.IsTemplate() && len(used.facts) > 0 {
		m.Facts = DecodeFacts(view, app.OrgID, FactsDigest(view, installed.HostID, installed.ID))
		maps.DeleteFunc(m.Facts, func(name string, _ json.RawMessage) bool { return !used.readsFact(name) })
	}

	keys := slices.DeleteFunc(chain.keys(view), func(key string) bool { return !used.uses(key) })
	return m, m.addSettings(tx, view, chain, keys)
}

// addSettings records the settings with some keys, and those that they refer to.
func (m *manifest) addSettings(tx *state.Tx, view revision.View, chain Chain, keys []string) error {
	m.Settings = map[string]recordedSetting{}
	m.Marks = variables{}
	marked := marks{view, chain.secretKeys}

	// Links can repeat a large value many times. Beyond this size nothing can be rendered, whatever the other values are.
	for size := 0; len(keys) > 0 && size <= freemarker.MaxDataMemory; keys = keys[1:] {
		key := keys[0]
		if _, isRecorded := m.Settings[key]; isRecorded {
			continue
		}

		secrecy, row := marked.ofSetting(chain, key, nil)
		if secrecy != nil {
			m.Marks[key] = secrecy.Schema()
		}

		if row == nil {
			continue
		}

		value, _ := lookUpKey(view, chain, key, nil) // an unknown property has no value, but still hides the default
		setting := newRecordedSetting(chain, row, value)
		if secrecy != nil || len(value.Value) > maxInlineValue {
			if err := setting.separateValue(tx); err != nil {
				return err
			}
		}

		m.Settings[key] = setting
		size += len(value.Value)
		keys = append(keys, row.References...)
	}

	return nil
}

func newRecordedSetting(chain Chain, row *model.SettingRow, e Effective) recordedSetting {
	s := recordedSetting{
		Active:     model.SecretRef{Owner: row.Owner, Key: row.Name},
		Value:      string(e.Value),
		Owner:      e.Owner,
		Stored:     e.stored,
		Listed:     e.Listed,
		Property:   e.property,
		Version:    e.version,
		Stamp:      e.stamp,
		References: row.References,
	}

	if secrecy := chain.secrecyOf(&e); secrecy != nil {
		s.StoredMarks = secrecy.Schema()
	}

	if len(row.References) > 0 {
		s.Schema = e.Schema
	}

	return s
}

// separateValue stores the value outside the manifest.
func (s *recordedSetting) separateValue(tx *state.Tx) (err error) {
	value := separateValue{Write: s.Version + s.Stamp, Value: s.Value}
	digest := state.Cached(tx, value, func() *string { return new(string) })
	if *digest == "" {
		*digest, err = state.PutContent(tx, s.Active.Owner.OrgID, model.ToJSON(value))
	}

	s.Value = ""
	s.Content = *digest
	return err
}

// encodedApplication is one version of an application's row, as a manifest refers to it.
type encodedApplication struct {
	content  []byte
	digest   string
	isStored bool
}

// encodeApplication encodes the version of an application that r has, once for each transaction.
func encodeApplication(r state.Reader, app *model.ApplicationRow) *encodedApplication {
	type key indexKey
	return state.Cached(r, key{app, app.Version}, func() *encodedApplication {
		rows := &state.RowSet{}
		rows.Capture(r, state.NameOf(app))
		content := rows.Encode()
		return &encodedApplication{content: content, digest: state.Digest(content)}
	})
}

// storeApplication stores the version of an application that a view has, and returns its digest. The files of a large
// application are not copied, because its row only names their pages.
func storeApplication(tx *state.Tx, view revision.View, app *model.ApplicationRow) (string, error) {
	encoded := encodeApplication(view, app)
	if encoded.isStored {
		return encoded.digest, nil
	}

	_, err := state.PutList(tx, app.OrgID, encoded.content)
	encoded.isStored = err == nil
	return encoded.digest, err
}

// recording is a stored manifest that is ready to be rendered for a host.
type recording struct {
	*manifest
	app      *model.ApplicationRow
	host     *model.HostRow
	contents state.Reader
}

// loadRecording reads the manifest of an application that is stored under a digest.
func loadRecording(r state.Reader, host *model.HostRow, appID, digest string) *recording {
	rec := &recording{manifest: state.MustDecode[manifest](r, host.OrgID, digest), host: host, contents: r}

	// Caches are keyed by the row, so prefer the one that is in use.
	if app, ok := state.Get[model.ApplicationRow](r, appID); ok && encodeApplication(r, app).digest == rec.App {
		rec.app = app
		return rec
	}

	rows := state.MustRowSet(r, host.OrgID, rec.App)
	rec.app = rows.Row(r, rows.Names()[0]).(*model.ApplicationRow)
	return rec
}

// installation returns the row of the installation as it was recorded.
func (rec *recording) installation() *model.ContextRow {
	return &model.ContextRow{
		ID:       model.ContextID(rec.host.ID, rec.app.ID),
		OrgID:    rec.host.OrgID,
		HostID:   rec.host.ID,
		AppID:    rec.app.ID,
		Services: rec.Services,
	}
}

// chain returns a chain that resolves to the recorded values. r still decides which secrets reach the host, and which
// ones a blindfold hides.
func (rec *recording) chain(r state.Reader) Chain {
	environment := model.Owner{Level: model.LevelEnvironment, OrgID: rec.host.OrgID, ID: rec.host.EnvID()}
	return Chain{
		Owners:     []model.Owner{lookup.OwnerOf(rec.installation()), environment},
		host:       rec.host.ID,
		Templated:  rec.app,
		secretKeys: newMarks(r, rec.host.OrgID).parameters,
		recording:  rec,
	}
}

// expansion is like Expansion for the recorded inputs. It omits the checks that depend on the rest of the host.
func (rec *recording) expansion(r state.Reader) (*model.ApplicationRow, error) {
	if !rec.app.Document.IsTemplate() {
		return rec.app, nil
	}

	return expandFor(r, rec.host, rec.app, rec.chain(r), SeeAll)
}

// activeSetting is ActiveSetting for a recorded chain.
func (rec *recording) activeSetting(key string) *model.SettingRow {
	s, ok := rec.Settings[key]
	if !ok {
		return nil
	}

	if s.Content != "" {
		s.Value = state.MustDecode[separateValue](rec.contents, rec.host.OrgID, s.Content).Value
	}

	return &model.SettingRow{Owner: s.Active.Owner, Name: s.Active.Key, Value: []byte(s.Value), References: s.References}
}

// effective returns the recorded result of lookUpKey for a key whose activeSetting is row.
func (rec *recording) effective(key string, row *model.SettingRow) Effective {
	s := rec.Settings[key]
	e := Effective{
		Key:          key,
		Value:        row.Value,
		Owner:        s.Owner,
		Schema:       s.Schema,
		Listed:       s.Listed,
		property:     s.Property,
		version:      s.Version,
		stamp:        s.Stamp,
		stored:       s.Stored,
		storedSchema: s.StoredMarks,
	}

	if len(s.References) > 0 {
		e.composed = &composition{keys: s.References}
	}

	return e
}

// secrecy returns the parts of a recorded value that were secret then, or whose origin has been marked since.
func (rec *recording) secrecy(current marks, key string) *model.Secrecy {
	secrecy := model.ParseSecrecy(rec.Marks[key])
	s, ok := rec.Settings[key]
	if !ok || s.Stored == s.Active { // ofSetting looks at the active setting itself
		return secrecy
	}

	origin := model.SettingKey(s.Stored.Owner.ID, s.Stored.Key)
	if row, ok := state.Get[model.SettingRow](revision.Latest(current.r), origin); ok {
		secrecy = secrecy.Or(model.ParseSecrecy(row.Schema))
	}

	return secrecy.Or(current.parameters()[s.Stored.Owner.BaseKey(s.Stored.Key)])
}
