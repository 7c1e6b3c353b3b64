package model

import (
	"encoding/json"
	"slices"
	"strings"
)

// Setting is a named value that templates can read. Its value is set directly, or comes from another setting or from a
// machine property (contract section 3.2). Anywhere in a value, {"$setting": "KEY"} stands for the value that KEY has
// on the same host. A role's setting with the key APPLICATION:KEY applies only to that application.
type Setting struct {
	UUID     string          `json:"uuid,omitempty"`
	Version  int             `json:"version,omitempty"`
	Key      string          `json:"key"`                // name of the setting
	Value    json.RawMessage `json:"value,omitempty"`    // any JSON; for a link the default
	Link     string          `json:"link,omitempty"`     // the setting from which it takes its value
	Property string          `json:"property,omitempty"` // the property from which it takes its value
	// Schema is the JSON Schema of the value. It defaults to the schema of the parameter with the same key.
	Schema json.RawMessage `json:"schema,omitempty"`

	// Add makes the value, a list or a map, extend the inherited value instead of replacing it. An update that omits the
	// field keeps it.
	Add *bool `json:"add,omitempty"`

	// Hosts is a host selector. Muster keeps the value up to date as the list of matching hosts.
	Hosts string `json:"hosts,omitempty"`
	// PublicKey names a parameter with "generate: ssh", as APPLICATION:PARAMETER. The list of hosts then has only the
	// hosts with that application, each with its public key.
	PublicKey string `json:"publicKey,omitempty"`
	// Sealed is a secret value encrypted with muster secret seal. Setting a value replaces it.
	Sealed string `json:"sealed,omitempty"`
	// Generate is the length of a random secret of letters and digits to store instead of a value. The field is never
	// returned.
	Generate  int    `json:"generate,omitempty"`
	Generated bool   `json:"generated,omitempty" readonly:"true"` // Muster made the value for a parameter with generate
	Problem   string `json:"problem,omitempty" readonly:"true"`   // why the list of hosts is out of date
	// Site is the name of the site that owns the setting. The site's next apply undoes manual edits.
	Site string `json:"site,omitempty" readonly:"true"`
}

// SettingBulk is the body of a bulk change. An empty list deletes all settings, a missing one is an error.
type SettingBulk struct {
	Settings *[]Setting `json:"newOrUpdatedSettings"` // the settings to store
}

// SettingKind is where the value of a setting comes from.
type SettingKind string

// The kinds of a setting.
const (
	SettingSimple   SettingKind = "simple"
	SettingLink     SettingKind = "link"
	SettingProperty SettingKind = "property"
)

// Kind returns the kind. With both link and property, or neither, a setting is simple (contract section 3.2).
func (s *Setting) Kind() SettingKind { return kindOf(s.Link, s.Property) }

func kindOf(link, property string) SettingKind {
	switch {
	case property != "" && link == "":
		return SettingProperty
	case link != "" && property == "":
		return SettingLink
	}

	return SettingSimple
}

// Validate returns an Invalid error for a setting that could never be resolved.
func (s *Setting) Validate() error {
	if err := checkKey("setting", s.Key); err != nil {
		return err
	}

	if s.Kind() == SettingLink {
		if _, err := ParseLink(s.Link); err != nil {
			return err
		}
	}

	if _, err := ParseSchema(s.Schema); err != nil {
		return Errorf(Invalid, "setting %q: %v", s.Key, err)
	}

	if _, err := ReferencedKeys(s.Value); err != nil {
		return Errorf(Invalid, "setting %q: %v", s.Key, err)
	}

	if err := s.validateAddition(); err != nil {
		return err
	}

	return s.validateSource()
}

func checkKey(kind, key string) error {
	if key == "" {
		return Errorf(Invalid, "%s: key is missing: specify one", kind)
	}

	if strings.HasPrefix(key, "_") {
		return Errorf(Invalid, "%s: key %q begins with _, which is reserved: choose another", kind, key)
	}

	return checkNameIn(kind+": key", key)
}

// LinkTarget is a parsed link: a setting key and its owner. Levels below the owner are empty.
type LinkTarget struct {
	Organization, Environment, Host, Application, Key string
	Platform, Distribution, Hostgroup                 string // of the organization; at most one, and then no environment
	Context                                           string // LinkPlatform or LinkDistribution of the host
}

// The contexts of a host that a link names without an object.
const (
	LinkPlatform     = "platform"
	LinkDistribution = "distribution"
)

// ParseLink parses the target of a link. The target is a path such as organizations/o/environments/e/settings/k
// (contract section 3.2). The path names the setting's owner from the organization downward, and ends with
// settings/KEY. It returns an Invalid error for any other path, and doesn't check that the objects exist.
func ParseLink(link string) (LinkTarget, error) {
	bad := Errorf(Invalid, "link %q is not the path of a setting: "+
		"write organizations/ORG[/environments/ENV[/hosts/HOST[/applications/APP]]]/settings/KEY, "+
		"or name platforms/P, distributions/D or hostgroups/G of the organization, or platform or distribution of the host",
		link)
	parts := strings.Split(link, "/")
	var t LinkTarget

	// take consumes the next two segments if they are word and a name. It never takes the last two, which are
	// settings/KEY.
	take := func(word string, into *string) {
		if len(parts) > 2 && parts[0] == word && parts[1] != "" {
			*into = parts[1]
			parts = parts[2:]
		}
	}

	take("organizations", &t.Organization)
	if t.Organization == "" {
		return LinkTarget{}, bad
	}

	take("environments", &t.Environment)
	if t.Environment != "" {
		take("hosts", &t.Host)
	} else if len(parts) == 4 {
		take("platforms", &t.Platform)
		take("distributions", &t.Distribution)
		take("hostgroups", &t.Hostgroup)
	}

	if t.Host != "" {
		take("applications", &t.Application)

		// A host has only one platform and one distribution, so no name follows these words.
		if len(parts) == 3 && t.Application == "" && (parts[0] == LinkPlatform || parts[0] == LinkDistribution) {
			t.Context = parts[0]
			parts = parts[1:]
		}
	}

	if len(parts) != 2 || parts[0] != "settings" || parts[1] == "" {
		return LinkTarget{}, bad
	}

	t.Key = parts[1]
	return t, nil
}

// String returns the path for ParseLink.
func (t LinkTarget) String() string {
	s := "organizations/" + t.Organization
	for _, p := range [][2]string{
		{"platforms", t.Platform},
		{"distributions", t.Distribution},
		{"hostgroups", t.Hostgroup},
		{"environments", t.Environment},
		{"hosts", t.Host},
		{"applications", t.Application},
	} {
		if p[1] != "" {
			s += "/" + p[0] + "/" + p[1]
		}
	}

	if t.Context != "" {
		s += "/" + t.Context
	}

	return s + "/settings/" + t.Key
}

// Schema is the part of a schema that Muster interprets itself.
type Schema struct {
	Type      string            `json:"type"`
	Multiline bool              `json:"multiline"`
	Secret    bool              `json:"secret"`
	Final     bool              `json:"final"`
	Password  bool              `json:"password"` // older name of secret (contract section 3.2)
	Enum      []json.RawMessage `json:"enum"`
	Pattern   string            `json:"pattern"`
}

// ParseSchema parses a schema; an empty one is the zero Schema. It can return an Invalid error.
func ParseSchema(raw json.RawMessage) (Schema, error) {
	if len(raw) == 0 || string(raw) == "null" {
		return Schema{}, nil
	}

	s, err := Decode[Schema](raw)
	if err != nil {
		return s, Errorf(Invalid, "schema: %v", err)
	}

	s.Secret = s.Secret || s.Password
	return s, nil
}

// Level is the type of an owner of settings or groups. It is the name of the owner's table.
type Level string

// The levels, from far to near.
const (
	LevelOrganization Level = "organization"
	LevelEnvironment  Level = "environment"
	LevelHost         Level = "host"
	LevelContext      Level = "context" // an application on a host

	// These own settings, but no groups.
	LevelPlatformContext     Level = "platformcontext"     // the platform of a host
	LevelDistributionContext Level = "distributioncontext" // the distribution of a host
	LevelPlatform            Level = "platform"
	LevelDistribution        Level = "distribution"
	LevelHostgroup           Level = "hostgroup"
	LevelRole                Level = "role"
)

// Owner identifies an owner of settings or groups, with its organization.
type Owner struct {
	Level Level  `json:"level"`
	OrgID string `json:"orgId"`
	ID    string `json:"id"`
}

// AddOwners adds the owners that are not in the list.
func AddOwners(list, more []Owner) []Owner {
	for _, o := range more {
		if !slices.Contains(list, o) {
			list = append(slices.Clip(list), o)
		}
	}

	return list
}

// SettingRow is the row of a setting.
type SettingRow struct {
	ID       string          `json:"id"`
	Owner    Owner           `json:"owner"`
	Name     string          `json:"key"`
	Version  int             `json:"version"`
	Value    json.RawMessage `json:"value,omitempty"`
	Link     string          `json:"link,omitempty"`
	Property string          `json:"property,omitempty"`
	Schema   json.RawMessage `json:"schema,omitempty"`
	Add      bool            `json:"add,omitempty"` // see Setting
	// Approved marks an address or path that a cluster administrator wrote, and that may therefore point to the node
	// itself.
	Approved bool `json:"approved,omitempty"`

	// See Setting. Value is always the result, so planning reads none of these.
	Hosts     string `json:"hosts,omitempty"`
	PublicKey string `json:"publicKey,omitempty"`
	Sealed    string `json:"sealed,omitempty"`
	Generated bool   `json:"generated,omitempty"`
	Problem   string `json:"problem,omitempty"`

	// References has the sorted keys that Value refers to.
	References []string `json:"references,omitempty"`
	// AppID is the application for which a host's secret was generated. It stays when the value is replaced.
	AppID string `json:"appId,omitempty"`

	// Stamp is random, and is replaced whenever someone writes a secret that they may not compare with the stored one.
	// Rows with different stamps differ even if their values are equal.
	Stamp string `json:"stamp,omitempty"`

	Anchors Anchors `json:"anchors,omitempty"`
	// WasSecret is only set inside a revision. It is a schema of the parts that parameters have marked as secret, and
	// keeps them secret after those parameters have changed.
	WasSecret json.RawMessage `json:"wasSecret,omitempty"`
}

// Table names the table of settings.
func (*SettingRow) Table() string { return "setting" }

// Key is made of the owner's id and the setting's key.
func (s *SettingRow) Key() string { return SettingKey(s.Owner.ID, s.Name) }

// Ranges lists the setting under its owner. Links, references, properties and host lists are also listed under the
// organization, so that they can be found when the values they depend on change.
func (s *SettingRow) Ranges() []string {
	r := []string{SettingsOf(s.Owner.ID)}
	if s.Hosts != "" {
		r = append(r, HostListsOf(s.Owner.OrgID), AllHostLists)
	}

	if s.IsComposed() {
		r = append(r, ReferencesOf(s.Owner.OrgID))
	}

	if s.IsForOneApplication() {
		r = append(r, ApplicationSettingsOf(s.Owner.OrgID))
	}

	switch s.Kind() {
	case SettingLink:
		r = append(r, LinksOf(s.Owner.OrgID))
	case SettingProperty:
		r = append(r, PropertiesOf(s.Owner.OrgID))
	}

	return r
}

// Parent returns the owner.
func (s *SettingRow) Parent() (table, key string) { return string(s.Owner.Level), s.Owner.ID }

// Kind returns the kind of the setting.
func (s *SettingRow) Kind() SettingKind { return kindOf(s.Link, s.Property) }

// SettingKey returns the key of the row of an owner's setting.
func SettingKey(ownerID, key string) string { return ownerID + "/" + key }

// SettingsOf returns the range of an owner's settings.
func SettingsOf(ownerID string) string { return ObjectsOf(ownerID) }

// LinksOf returns the range of an organization's link settings, at all levels.
func LinksOf(orgID string) string { return "links/" + orgID }

// PropertiesOf returns the range of an organization's property settings, at all levels.
func PropertiesOf(orgID string) string { return "properties/" + orgID }

// OriginSetting is the effective value of a setting and its origin (contract section 3.2).
type OriginSetting struct {
	Key    string          `json:"key"`              // key of the setting
	Value  json.RawMessage `json:"value,omitempty"`  // the effective value
	Schema json.RawMessage `json:"schema,omitempty"` // JSON Schema of the value
	From   string          `json:"from"`             // path of the owner, or of the parameter for a default

	Secrecy *Secrecy `json:"-"` // according to any schema on the way to the value, also through links
	Source  Source   `json:"-"`
}

// Source identifies where a value is set, and whether any part of it is secret. A default that is not secret has no
// owner.
type Source struct {
	Owner  Owner `json:"owner"`
	Secret bool  `json:"secret,omitempty"`
}

// SettingTree contains all settings of an organization (contract section 3.2).
type SettingTree struct {
	Organization  string                `json:"organization"`
	Settings      []Setting             `json:"settings"`
	Environments  []EnvironmentSetting  `json:"environments"`  // settings of each environment
	Distributions []DistributionSetting `json:"distributions"` // settings of each distribution
	Platforms     []PlatformSetting     `json:"platforms"`     // settings of each platform
}

// EnvironmentSetting is the part of a SettingTree below an environment.
type EnvironmentSetting struct {
	Environment string        `json:"environment"`
	Settings    []Setting     `json:"settings"`
	Hosts       []HostSetting `json:"hosts"` // settings of each host
}

// HostSetting is the part of a SettingTree below a host.
type HostSetting struct {
	Host         string               `json:"host"`
	Settings     []Setting            `json:"settings"`
	Applications []ApplicationSetting `json:"applications"`       // settings of each application on the host
	Distribution *DistributionSetting `json:"distribution"`       // null without one
	Platform     *PlatformSetting     `json:"platform,omitempty"` // not in the contract
}

// DistributionSetting is the part of a SettingTree at a distribution, or at the one of a host.
type DistributionSetting struct {
	Distribution string    `json:"distribution"`
	Settings     []Setting `json:"settings"`
}

// PlatformSetting is the part of a SettingTree at a platform, or at the one of a host.
type PlatformSetting struct {
	Platform string    `json:"platform"`
	Settings []Setting `json:"settings"`
}

// ApplicationSetting is the part of a SettingTree at an application context.
type ApplicationSetting struct {
	Application string    `json:"application"`
	Settings    []Setting `json:"settings"`
}

// SettingImpact lists what a change of a setting would affect (contract section 3.2).
type SettingImpact struct {
	// SettingHandlerContexts are the handlers that would run, grouped by application.
	SettingHandlerContexts []SettingHandlerContext `json:"settingHandlerContexts"`
	// OtherResources are the paths of other affected settings, such as organizations/o/settings/k, and of rendered files.
	OtherResources   []string `json:"otherResources"`
	PackageResources []string `json:"packageResources"`   // always empty
	ModuleResources  []string `json:"rpmModuleResources"` // always empty
	// NoAccessToAllResources is true if something is hidden from the caller. ComodIT doesn't have this field.
	NoAccessToAllResources bool `json:"noAccessToAllResources"`
}

// SettingHandlerContext is the part of a SettingImpact at one application.
type SettingHandlerContext struct {
	Application string            `json:"application"`
	Hosts       []ImpactedHost    `json:"hosts"`    // hosts on which the handlers would run
	Handlers    []ImpactedHandler `json:"handlers"` // handlers that the setting triggers
	// NoAccessToAllResources is true if hosts that the caller may not see were omitted.
	NoAccessToAllResources bool `json:"noAccessToAllResources"`
}

// ImpactedHost names a host of a SettingImpact.
type ImpactedHost struct {
	Name        string `json:"name"`
	Environment string `json:"environment"`
}

// ImpactedHandler is a handler of a SettingImpact.
type ImpactedHandler struct {
	Do []Action `json:"do"` // the handler's actions
}
