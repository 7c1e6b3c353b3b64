package lookup

import (
	"encoding/json"
	"slices"
	"weak"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// MaskText is shown in place of a secret string.
const MaskText = model.MaskText

// Show selects which settings a document includes, and how it shows secrets (contract section 1.3).
type Show struct {
	SecretOnly bool   // include only settings whose schema is secret
	NoSecret   bool   // omit secret settings, and mask the secret parts of the others
	Obfuscate  bool   // mask secret values and the secret parts of values
	Key        string // include only this key; "" includes all
	WithSite   bool   // name the site that owns each object and setting
	Clear      *bool  // if not nil, set to true when a secret is shown in plaintext

	// StopIfDone, if not nil, abandons a read whose request has ended. Settings calls it for each owner and setting.
	StopIfDone func()
}

func (s Show) stopIfDone() {
	if s.StopIfDone != nil {
		s.StopIfDone()
	}
}

// NoteClear records that a secret was shown in plaintext.
func (s Show) NoteClear() {
	if s.Clear != nil {
		*s.Clear = true
	}
}

// SiteOf is like the function SiteOf, but returns "" unless WithSite is set.
func (s Show) SiteOf(r state.Reader, orgID, id string) string {
	if !s.WithSite {
		return ""
	}

	return SiteOf(r, orgID, id)
}

// Mask is the JSON value that is shown in place of a secret setting's value (contract section 1.3, obfuscate).
const Mask = `"********"`

// SettingRows returns an owner's settings, sorted by key.
func SettingRows(r state.Reader, ownerID string) []*model.SettingRow {
	return SortedByName(state.List[model.SettingRow](r, model.SettingsOf(ownerID)),
		func(s *model.SettingRow) string { return s.Name })
}

// HasAdditions reports whether any of an owner's settings is an addition.
func HasAdditions(r state.Reader, ownerID string) bool {
	return slices.ContainsFunc(SettingRows(r, ownerID), func(s *model.SettingRow) bool { return s.Add })
}

// KeptParts says what a host keeps of a role that its facts no longer match, and how to remove that.
func KeptParts(r state.Reader, role *model.RoleRow) string {
	if HasAdditions(r, role.ID) {
		return "additions stay until you uninstall the applications that only this role assigns, " +
			"or change a label of the host if there are none"
	}

	return "applications stay until you uninstall them"
}

// OwnSettings returns an owner's settings as they are stored, including secrets. Use it to copy them.
func OwnSettings(r state.Reader, o model.Owner) []model.Setting {
	out := []model.Setting{}
	for _, s := range SettingRows(r, o.ID) {
		out = append(out, SettingDoc(s))
	}

	return out
}

// SettingDoc returns the document of a stored setting, without masking its value.
func SettingDoc(s *model.SettingRow) model.Setting {
	var add *bool
	if s.Add {
		add = new(true)
	}

	return model.Setting{
		UUID:      s.ID,
		Version:   s.Version,
		Key:       s.Name,
		Value:     s.Value,
		Link:      s.Link,
		Property:  s.Property,
		Schema:    s.Schema,
		Add:       add,
		Hosts:     s.Hosts,
		PublicKey: s.PublicKey,
		Sealed:    s.Sealed,
		Generated: s.Generated || s.AppID != "",
		Problem:   s.Problem,
	}
}

// Settings returns an owner's settings, sorted by key, and filtered and masked according to show. A setting without its
// own schema shows the schema of the parameter with the same key.
func Settings(r state.Reader, o model.Owner, show Show) []model.Setting {
	show.stopIfDone()
	out := []model.Setting{}
	rows := SettingRows(r, o.ID)
	if len(rows) == 0 {
		return out
	}

	schemas := ParameterSchemas(r, o)
	for _, row := range rows {
		show.stopIfDone()
		if row.Owner.OrgID != o.OrgID || (show.Key != "" && show.Key != row.Name) {
			continue
		}

		if s, ok := ShowSetting(row, schemas[row.BaseKey()], show); ok {
			s.Site = show.SiteOf(r, row.Owner.OrgID, row.ID)
			out = append(out, s)
		}
	}

	return out
}

// ShowSetting returns the document of a setting, masked according to show. It returns false if show excludes the
// setting. declared describes the parameters with the same key.
func ShowSetting(row *model.SettingRow, declared Declared, show Show) (model.Setting, bool) {
	s := SettingDoc(row)
	if len(s.Schema) == 0 {
		s.Schema = declared.Schema
	}

	secrecy := declared.Secrecy.Or(model.ParseSecrecy(s.Schema))

	// A reference is not secret, wherever it stands. Clients need to see it to compare or export the setting.
	if len(row.References) > 0 && !secrecy.HasLiteralSecret(s.Value) {
		secrecy = nil
	}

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

// Declared summarizes all parameters with the same key.
type Declared struct {
	Schema  json.RawMessage // the schema of one of the parameters, preferably a secret one
	Secrecy *model.Secrecy  // everything that any of the parameters marks as secret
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

// ParameterSchemas returns, by key, the parameters that apply to an owner's settings (see TemplatedFor), plus the
// drivers' secret keys.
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

// ParameterSchema is like ParameterSchemas, for one key.
func ParameterSchema(r state.Reader, o model.Owner, key string) (d Declared) {
	key = o.BaseKey(key)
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
		for key, secrecy := range secretParametersOf(r, k) {
			out[key] = out[key].Or(secrecy)
		}
	}

	return out
}

// TemplatedFor returns the objects whose parameters apply to an owner's settings. For a context, platform or
// distribution, that is a single object. For any other owner, it is all applications, platforms and distributions in
// the organization.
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

// GetSetting returns one of an owner's settings, masked according to show. It can return a NotFound error.
func GetSetting(r state.Reader, o model.Owner, key string, show Show) (model.Setting, error) {
	row, ok := state.Get[model.SettingRow](r, model.SettingKey(o.ID, key))
	if ok && row.Owner.OrgID == o.OrgID {
		if s, ok := ShowSetting(row, ParameterSchema(r, o, key), show); ok {
			s.Site = show.SiteOf(r, row.Owner.OrgID, row.ID)
			return s, nil
		}
	}

	return model.Setting{}, model.SettingNotFound(key)
}

// Tree returns the settings of an organization and of its distributions, platforms, environments and hosts (contract
// section 3.2). It includes only the environments and hosts for which mayRead returns true. mayRead is called with an
// empty hostID for an environment itself. show decides how secret settings appear. Tree returns a NotFound error if the
// organization does not exist.
func Tree(r state.Reader, orgID string, show Show, mayRead func(envID, hostID string) bool) (model.SettingTree, error) {
	org, err := OrganizationByID(r, orgID)
	if err != nil {
		return model.SettingTree{}, err
	}

	tree := model.SettingTree{
		Organization:  org.Name,
		Settings:      Settings(r, OwnerOf(org), show),
		Environments:  []model.EnvironmentSetting{},
		Distributions: []model.DistributionSetting{},
		Platforms:     []model.PlatformSetting{},
	}

	for _, d := range All[model.DistributionRow](r, orgID) {
		tree.Distributions = append(tree.Distributions, model.DistributionSetting{
			Distribution: d.Name,
			Settings:     Settings(r, OwnerOf(d), show),
		})
	}

	for _, p := range All[model.PlatformRow](r, orgID) {
		tree.Platforms = append(tree.Platforms, model.PlatformSetting{
			Platform: p.Name,
			Settings: Settings(r, OwnerOf(p), show),
		})
	}

	for _, env := range All[model.EnvironmentRow](r, orgID) {
		node := model.EnvironmentSetting{Environment: env.Name, Settings: []model.Setting{}, Hosts: []model.HostSetting{}}
		readable := mayRead(env.ID, "")
		if readable {
			node.Settings = Settings(r, OwnerOf(env), show)
		}

		for _, h := range Hosts(r, orgID, env.ID) {
			if mayRead(env.ID, h.ID) {
				node.Hosts = append(node.Hosts, hostSettings(r, h, show))
			}
		}

		// An environment that the caller may not read still appears as the parent of the hosts that they may.
		if readable || len(node.Hosts) > 0 {
			tree.Environments = append(tree.Environments, node)
		}
	}

	return tree, nil
}

// hostSettings returns a host's node in Tree: its own settings, and its settings for each application, its distribution
// and its platform.
func hostSettings(r state.Reader, h *model.HostRow, show Show) model.HostSetting {
	node := model.HostSetting{
		Host:         h.Name,
		Settings:     Settings(r, OwnerOf(h), show),
		Applications: []model.ApplicationSetting{},
	}

	for _, c := range Installations(r, h.OrgID, h.ID) {
		node.Applications = append(node.Applications, model.ApplicationSetting{
			Application: ApplicationName(r, c.AppID),
			Settings:    Settings(r, OwnerOf(c), show),
		})
	}

	if c, d, err := DistributionOf(r, h.OrgID, h.ID); err == nil {
		node.Distribution = &model.DistributionSetting{Distribution: d.Name, Settings: Settings(r, OwnerOf(c), show)}
	}

	if c, p, err := PlatformOf(r, h.OrgID, h.ID); err == nil {
		node.Platform = &model.PlatformSetting{Platform: p.Name, Settings: Settings(r, OwnerOf(c), show)}
	}

	return node
}

// secretParametersOf is like SecretParameters for one object. It parses the schemas once for each transaction.
func secretParametersOf(r state.Reader, k model.TemplatedRow) map[string]*model.Secrecy {
	// The key is weak, because a transaction may go through many versions of a large application.
	type key weak.Pointer[model.Object]
	return state.Cached(r, key(weak.Make(k.Base())), func() map[string]*model.Secrecy { return DeclaredSecrets(r, k) })
}

// ParseSecrecy is like model.ParseSecrecy, but parses a large schema only once on each node. Resolving any setting asks
// about the parameters of all applications.
func ParseSecrecy(r state.Reader, schema json.RawMessage) *model.Secrecy {
	const smallSchema = 128 // bytes
	if len(schema) <= smallSchema {
		return model.ParseSecrecy(schema)
	}

	type key string
	secrecy, ok := state.NodeCache(r).Get(key(schema)).(*model.Secrecy)
	if !ok {
		secrecy = model.ParseSecrecy(schema)
		state.NodeCache(r).Put(key(schema), secrecy, 8*len(schema))
	}

	return secrecy
}

// DeclaredSecrets returns, by key, what the parameters of one object mark as secret. The caller may modify the map.
func DeclaredSecrets(r state.Reader, k model.TemplatedRow) map[string]*model.Secrecy {
	marked := map[string]*model.Secrecy{}
	for _, p := range *k.ParameterList() {
		if secrecy := ParseSecrecy(r, p.SettingSchema()); secrecy != nil {
			marked[p.Key] = marked[p.Key].Or(secrecy)
		}
	}

	return marked
}
