package lookup

import (
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// MaskText stands for a secret text.
const MaskText = model.MaskText

// Show says which settings a document shows (contract section 1.3).
type Show struct {
	SecretOnly bool   // only settings whose schema is secret
	NoSecret   bool   // only settings whose schema is not secret; secret parts of their values are masked
	Obfuscate  bool   // replace secret values, and secret parts of values, by a mask
	Key        string // only this key; "" is all
	AsGiven    bool   // without the schema of the parameter that a setting stands for
	Clear      *bool  // set to true once the value of a secret is shown in clear; nil: nobody asks
}

// NoteClear notes that a secret was shown in clear.
func (s Show) NoteClear() {
	if s.Clear != nil {
		*s.Clear = true
	}
}

// Mask stands for the value of a secret setting (contract section 1.3, obfuscate).
const Mask = `"********"`

// SettingRows are the settings of an owner by key.
func SettingRows(r state.Reader, ownerID string) []*model.SettingRow {
	return SortedByName(state.List[model.SettingRow](r, model.SettingsOf(ownerID)),
		func(s *model.SettingRow) string { return s.Name })
}

// OwnSettings are the settings of an owner as they were given, secrets included: for copies.
func OwnSettings(r state.Reader, o model.Owner) []model.Setting {
	out := []model.Setting{}
	for _, s := range SettingRows(r, o.ID) {
		out = append(out, SettingDoc(s))
	}

	return out
}

// SettingDoc returns the document of a stored setting, with its value in clear.
func SettingDoc(s *model.SettingRow) model.Setting {
	return model.Setting{
		UUID:      s.ID,
		Version:   s.Version,
		Key:       s.Name,
		Value:     s.Value,
		Link:      s.Link,
		Property:  s.Property,
		Schema:    s.Schema,
		Hosts:     s.Hosts,
		Sealed:    s.Sealed,
		Generated: s.Generated,
		Problem:   s.Problem,
	}
}

// Settings lists the settings of an owner by key, as show says. A setting without a schema of its own shows
// that of the parameter with the same key.
func Settings(r state.Reader, o model.Owner, show Show) []model.Setting {
	out := []model.Setting{}
	rows := SettingRows(r, o.ID)
	if len(rows) == 0 {
		return out
	}

	schemas := ParameterSchemas(r, o)
	for _, row := range rows {
		if row.Owner.OrgID != o.OrgID || (show.Key != "" && show.Key != row.Name) {
			continue
		}

		if s, ok := ShowSetting(row, schemas[row.Name], show); ok {
			out = append(out, s)
		}
	}

	return out
}

// ShowSetting shows a setting, of which declared is the parameter that it stands for.
func ShowSetting(row *model.SettingRow, declared Declared, show Show) (model.Setting, bool) {
	s := SettingDoc(row)
	if len(s.Schema) == 0 && !show.AsGiven {
		s.Schema = declared.Schema
	}

	secrecy := declared.Secrecy.Or(model.ParseSecrecy(s.Schema))
	if (show.SecretOnly && secrecy == nil) || (show.NoSecret && secrecy.Whole()) {
		return s, false
	}

	if secrecy != nil && len(s.Value) > 0 {
		if show.Obfuscate || show.NoSecret {
			s.Value = secrecy.Mask(s.Value)
		} else {
			show.NoteClear()
		}
	}

	return s, true
}

// Declared is what the parameters with one key say about its settings.
type Declared struct {
	Schema  json.RawMessage // of one of them: a secret one wins
	Secrecy *model.Secrecy  // of all of them together
}

func (d *Declared) add(p *model.Parameter, first bool) {
	secrecy := model.ParseSecrecy(p.SettingSchema())
	if first || (secrecy.Whole() && !d.Secrecy.Whole()) {
		d.Schema = p.SettingSchema()
	}

	d.Secrecy = d.Secrecy.Or(secrecy)
}

// DriverSecrets returns the keys that drivers declare secret. They are secret at every owner, whatever parameters
// exist.
func DriverSecrets() []string {
	return []string{"ec2.secretKey", "libvirt.clientKey", "libvirt.sshKey", model.PowerPassword}
}

// driverSecret returns the declaration of each of DriverSecrets.
func driverSecret() Declared {
	schema := json.RawMessage(`{"type":"string","secret":true}`)
	return Declared{Schema: schema, Secrecy: model.ParseSecrecy(schema)}
}

// ParameterSchemas returns, by key, what the parameters that settings of the owner may stand for declare: those of what
// the context is of, else of all applications, platforms and distributions of the organization.
func ParameterSchemas(r state.Reader, o model.Owner) map[string]Declared {
	out := map[string]Declared{}
	for _, k := range TemplatedFor(r, o) {
		for i := range *k.ParameterList() {
			p := &(*k.ParameterList())[i]
			d, had := out[p.Key]
			d.add(p, !had)
			out[p.Key] = d
		}
	}

	for _, key := range DriverSecrets() {
		out[key] = driverSecret()
	}

	return out
}

// ParameterSchema is ParameterSchemas for one key.
func ParameterSchema(r state.Reader, o model.Owner, key string) (d Declared) {
	if slices.Contains(DriverSecrets(), key) {
		return driverSecret()
	}

	found := false
	for _, k := range TemplatedFor(r, o) {
		for i := range *k.ParameterList() {
			if p := &(*k.ParameterList())[i]; p.Key == key {
				d.add(p, !found)
				found = true
			}
		}
	}

	return d
}

// SecretParameters returns, by key, what any parameter of an organization, or a driver, marks as secret.
func SecretParameters(r state.Reader, orgID string) map[string]*model.Secrecy {
	out := map[string]*model.Secrecy{}
	for _, key := range DriverSecrets() {
		out[key] = driverSecret().Secrecy
	}

	for _, k := range TemplatedFor(r, OwnerOfOrganizationID(orgID)) {
		for _, p := range *k.ParameterList() {
			if s := model.ParseSecrecy(p.SettingSchema()); s != nil {
				out[p.Key] = out[p.Key].Or(s)
			}
		}
	}

	return out
}

// TemplatedFor are those whose parameters settings of the owner may stand for.
func TemplatedFor(r state.Reader, o model.Owner) []model.TemplatedRow {
	var templated []model.TemplatedRow
	if hasOwnParameters(o) {
		if k := TemplatedOfOwner(r, o); k != nil {
			templated = append(templated, k)
		}

		return templated
	}

	for _, a := range All[model.ApplicationRow](r, o.OrgID) {
		templated = append(templated, a)
	}

	for _, p := range All[model.PlatformRow](r, o.OrgID) {
		templated = append(templated, p)
	}

	for _, d := range All[model.DistributionRow](r, o.OrgID) {
		templated = append(templated, d)
	}

	return templated
}

// GetSetting is one setting of an owner. Error: NotFound.
func GetSetting(r state.Reader, o model.Owner, key string, show Show) (model.Setting, error) {
	row, ok := state.Get[model.SettingRow](r, model.SettingKey(o.ID, key))
	if ok && row.Owner.OrgID == o.OrgID {
		if s, ok := ShowSetting(row, ParameterSchema(r, o, key), show); ok {
			return s, nil
		}
	}

	return model.Setting{}, model.Errorf(model.NotFound, "setting %q not found", key)
}

// Tree shows the settings of an organization (contract section 3.2), of environments and hosts those that the caller
// may read; hostID is "" for the environment itself. Error: NotFound.
func Tree(r state.Reader, orgID string, show Show, mayRead func(envID, hostID string) bool) (model.SettingTree, error) {
	o, err := OrganizationByID(r, orgID)
	if err != nil {
		return model.SettingTree{}, err
	}

	t := model.SettingTree{
		Organization:  o.Name,
		Settings:      Settings(r, OwnerOf(o), show),
		Environments:  []model.EnvironmentSetting{},
		Distributions: []model.DistributionSetting{},
		Platforms:     []model.PlatformSetting{},
	}

	for _, d := range All[model.DistributionRow](r, orgID) {
		t.Distributions = append(t.Distributions, model.DistributionSetting{
			Distribution: d.Name,
			Settings:     Settings(r, OwnerOf(d), show),
		})
	}

	for _, p := range All[model.PlatformRow](r, orgID) {
		t.Platforms = append(t.Platforms, model.PlatformSetting{Platform: p.Name, Settings: Settings(r, OwnerOf(p), show)})
	}

	for _, e := range All[model.EnvironmentRow](r, orgID) {
		es := model.EnvironmentSetting{Environment: e.Name, Settings: []model.Setting{}, Hosts: []model.HostSetting{}}
		if mayRead(e.ID, "") {
			es.Settings = Settings(r, OwnerOf(e), show)
		}

		for _, h := range Hosts(r, orgID, e.ID) {
			if !mayRead(e.ID, h.ID) {
				continue
			}

			hs := model.HostSetting{
				Host:         h.Name,
				Settings:     Settings(r, OwnerOf(h), show),
				Applications: []model.ApplicationSetting{},
			}

			for _, c := range Contexts(r, orgID, h.ID) {
				hs.Applications = append(hs.Applications, model.ApplicationSetting{
					Application: ApplicationName(r, c.AppID),
					Settings:    Settings(r, OwnerOf(c), show),
				})
			}

			if c, d, err := DistributionOf(r, orgID, h.ID); err == nil {
				hs.Distribution = &model.DistributionSetting{Distribution: d.Name, Settings: Settings(r, OwnerOf(c), show)}
			}

			if c, p, err := PlatformOf(r, orgID, h.ID); err == nil {
				hs.Platform = &model.PlatformSetting{Platform: p.Name, Settings: Settings(r, OwnerOf(c), show)}
			}

			es.Hosts = append(es.Hosts, hs)
		}

		if len(es.Hosts) > 0 || mayRead(e.ID, "") {
			t.Environments = append(t.Environments, es)
		}
	}

	return t, nil
}
