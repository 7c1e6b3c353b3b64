package resolve

import (
	"maps"
	"slices"
	"sync"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// See reports whether a caller may see the values of an owner's settings. If secret is true, it asks about the secret
// settings. Everything that shows values, or strings that may contain them, must consult a See.
type See func(o model.Owner, secret bool) bool

// SeeAll is a See that hides nothing. The server uses it to render files for machines, which need the real values.
func SeeAll(model.Owner, bool) bool { return true }

// All reports whether all sources are visible.
func (see See) All(sources []model.Source) bool {
	return !slices.ContainsFunc(sources, func(s model.Source) bool { return !see.source(s) })
}

// Secrets reports whether the secrets of all owners are visible.
func (see See) Secrets(owners []model.Owner) bool {
	return !slices.ContainsFunc(owners, func(o model.Owner) bool { return !see(o, true) })
}

// source reports whether a value is visible. A default that is not secret has no owner, and everybody may see it.
func (see See) source(s model.Source) bool { return s.Owner.ID == "" || see(s.Owner, s.Secret) }

// shown returns an effective setting with the parts of its value masked that the caller may not see.
func (see See) shown(e Effective, secrecy *model.Secrecy, s model.Source) Effective {
	switch {
	case len(e.Value) == 0 || see.source(s):
	case s.Secret && see(s.Owner, false):
		e.Value = secrecy.Mask(e.Value)
	default:
		e.Value = []byte(lookup.Mask)
	}

	return e
}

// SecretOwners returns the owners of secrets among sources.
func SecretOwners(sources []model.Source) []model.Owner {
	var out []model.Owner
	for _, s := range sources {
		if s.Secret && !slices.Contains(out, s.Owner) {
			out = append(out, s.Owner)
		}
	}

	return out
}

// Marks looks up which settings of an organization are marked as secret.
type Marks struct {
	r          state.Reader
	parameters func() map[string]*model.Secrecy // of the organization, by key
}

// NewMarks returns the marks of an organization. Its reads of parameters are untracked.
func NewMarks(r state.Reader, orgID string) Marks {
	return Marks{r, sync.OnceValue(func() map[string]*model.Secrecy {
		// A value is secret if any version of the desired state says so, whether the host has that version or not.
		all := map[string]*model.Secrecy{}
		for _, version := range revision.Versions(revision.Untracked(r), orgID) {
			for key, secrecy := range lookup.SecretParameters(version, orgID) {
				all[key] = all[key].Or(secrecy)
			}
		}

		return all
	})}
}

// Secrecy returns which parts of a key's value are secret, or nil if none is. It combines the setting that applies,
// every parameter in the organization with that key, and the same for each setting that a link or a reference leads to.
func (m Marks) Secrecy(c Chain, key string) *model.Secrecy {
	secrecy, row := m.SettingSecrecy(c, key, nil)
	if row == nil || !row.IsComposed() {
		return secrecy
	}

	if _, hasValue := c.Get(m.r, key); !hasValue {
		return secrecy
	}

	return m.withReferences(c, key)
}

// SettingSecrecy is like Secrecy, but ignores references. It also returns the setting that applies, or nil. seen lists
// the links that were followed so far, and is nil in the outermost call.
func (m Marks) SettingSecrecy(c Chain, key string, seen []string) (*model.Secrecy, *model.SettingRow) {
	out := m.parameters()[key]
	if c.Recorded != nil {
		out = out.Or(c.Recorded.secrecy(m, key))
	}

	row := ActiveSetting(m.r, c, key)
	if row == nil {
		return out, nil
	}

	if row.IsForOneApplication() {
		out = out.Or(m.parameters()[row.BaseKey()])
	}

	out = out.Or(m.ofRow(row))
	if row.Add && c.Recorded == nil {
		for _, applied := range c.Stack(m.r, key).Applied {
			out = out.Or(m.ofRow(applied))
		}
	}

	if row.Kind() != model.SettingLink || len(seen) >= MaxLinks || slices.Contains(seen, row.Key()) {
		return out, row
	}

	if to, target, ok := LinkTarget(m.r, row); ok {
		linked, _ := m.SettingSecrecy(to, target, append(slices.Clone(seen), row.Key()))
		out = out.Or(linked)
	}

	return out, row
}

// ofRow returns the parts that a setting's own schema marks as secret.
func (m Marks) ofRow(row *model.SettingRow) *model.Secrecy {
	secrecy := lookup.ParseSecrecy(m.r, row.Schema)

	// The host may not have received the revision that marks the setting as secret.
	if latest, ok := state.Get[model.SettingRow](revision.Latest(m.r), row.Key()); ok {
		secrecy = secrecy.Or(lookup.ParseSecrecy(m.r, latest.Schema))
	}

	return secrecy
}

// Mask returns a setting with everything masked that see hides, and its origins. There is at least one.
func (m Marks) Mask(c Chain, setting Effective, see See) (Effective, []model.Source) {
	secrecy := m.Secrecy(c, setting.Key)
	if parts := m.sourcesOfParts(c, setting); parts != nil {
		return see.shownParts(setting, secrecy, parts), parts
	}

	source := c.sourceOf(setting, secrecy)
	return see.shown(setting, secrecy, source), []model.Source{source}
}

// sourceOf returns the owner of an effective value, and whether the value is secret. A secret default belongs to the
// organization.
func (c Chain) sourceOf(e Effective, secrecy *model.Secrecy) model.Source {
	s := model.Source{Owner: e.Owner, Secret: secrecy != nil && len(e.Value) > 0}
	if s.Secret && s.Owner.ID == "" { // the default of a parameter
		s.Owner = lookup.OwnerOfOrganizationID(c.Owners[0].OrgID)
	}

	return s
}

// HostSecrets returns the owners of the secrets that may be on a host's machine, and that its programs could therefore
// print. These are the secrets that its files have read so far, and every secret that its platform and distribution
// receive.
func HostSecrets(r state.Reader, hostID string) []model.Owner {
	var out []model.Owner
	if c, ok := state.Get[model.ChangeCounter](r, hostID); ok {
		out = c.Secrets
	}

	if h, ok := state.Get[model.HostRow](r, hostID); ok {
		out = model.AddOwners(out, machineSecrets(r, h))
	}

	return out
}

// HasSecrets reports whether a host's machine has received secrets or will receive some. That is the case if
// HostSecrets finds any, if one of its resources has a secret attribute, or if a secret is set for it at a level below
// the environment. Enrollment uses this to keep a machine from obtaining secrets by choosing a host's name.
func HasSecrets(r state.Reader, host *model.HostRow) bool {
	if len(HostSecrets(r, host.ID)) > 0 {
		return true
	}

	owners := []model.Owner{lookup.OwnerOf(host)}
	for _, installed := range state.List[model.InstallationRow](r, model.InstallationsOf(host.ID)) {
		owners = append(owners, lookup.OwnerOf(installed))
		if app, ok := state.Get[model.ApplicationRow](r, installed.AppID); ok &&
			slices.ContainsFunc(app.Document.Entries, HasSecretAttribute) {
			return true
		}
	}

	marked := NewMarks(r, host.OrgID)
	for _, o := range owners {
		chain := ChainOf(r, o)
		for _, setting := range resolveOwner(r, o) {
			// Any host in the environment can obtain these values, so they are not specific to this host.
			shared := setting.Owner.ID == "" || setting.Owner.Level == model.LevelOrganization ||
				setting.Owner.Level == model.LevelEnvironment
			if !shared && chain.sourceOf(setting, marked.Secrecy(chain, setting.Key)).Secret {
				return true
			}
		}
	}

	return false
}

// HasSecretAttribute reports whether an entry sets an attribute that its resource type marks as secret.
func HasSecretAttribute(e model.Entry) bool {
	d, _ := resourcetype.Get(e.Type)
	_, want := e.Apply()
	return slices.ContainsFunc(slices.Collect(maps.Keys(want)), d.IsSecret)
}

// machineSecrets returns the owners of the secrets that a host's platform and distribution get.
func machineSecrets(r state.Reader, h *model.HostRow) []model.Owner {
	var out []model.Source
	marked := NewMarks(r, h.OrgID)
	for _, o := range MachineOwners(r, h) {
		c := ChainOf(r, o)
		for _, e := range resolveOwner(r, o) {
			out = append(out, c.sourceOf(e, marked.Secrecy(c, e.Key)))
		}
	}

	return SecretOwners(out)
}

// MaxSecretBytes limits the secret values that are collected for masking. Each string in them adds bytesPerText.
const MaxSecretBytes = 16 << 20

const bytesPerText = 16

// SecretCollector collects the strings in secret values, up to MaxSecretBytes. The zero value is empty.
type SecretCollector struct {
	seen  map[string]*model.Secrecy // by value
	texts []string
	bytes int
}

// Add collects the parts of a value that secrecy marks. Links and inheritance can repeat a large value thousands of
// times, so it skips a value that it already has.
func (c *SecretCollector) Add(secrecy *model.Secrecy, value []byte) {
	if secrecy == nil || c.bytes > MaxSecretBytes || c.seen[string(value)].Covers(secrecy) {
		return
	}

	if c.seen == nil {
		c.seen = map[string]*model.Secrecy{}
	}

	secrecy = secrecy.Or(c.seen[string(value)])
	c.seen[string(value)] = secrecy

	texts := secrecy.Texts(value)
	c.texts = append(c.texts, texts...)
	c.bytes += len(value) + bytesPerText*len(texts)
}

// Texts returns the sorted strings without duplicates, or false if the values have exceeded MaxSecretBytes.
func (c *SecretCollector) Texts() ([]string, bool) {
	if c.bytes > MaxSecretBytes {
		return nil, false
	}

	return model.Union(c.texts), true
}

// AddHost collects all secret settings that apply to anything on a host.
func (c *SecretCollector) AddHost(r state.Reader, h *model.HostRow) {
	owners := MachineOwners(r, h)
	installations := state.List[model.InstallationRow](r, model.InstallationsOf(h.ID))
	for _, installation := range installations {
		owners = append(owners, lookup.OwnerOf(installation))
	}

	if len(installations) == 0 { // otherwise they inherit its settings
		owners = append(owners, lookup.OwnerOf(h))
	}

	// The machine may still have a generated secret that no application reads any longer.
	for _, row := range state.List[model.SettingRow](r, model.SettingsOf(h.ID)) {
		if row.AppID != "" {
			c.Add(model.ParseSecrecy(row.Schema), row.Value)
		}
	}

	marked := NewMarks(r, h.OrgID)

	// Most keys only have a default, which is secret only if a parameter says so.
	isMarked := func(key string) bool { return marked.parameters()[key] != nil }
	for _, o := range owners {
		chain := ListedChain(r, o).withAllLinks()
		for _, e := range chain.getAll(r, chain.keysWith(r, isMarked)) {
			if e.Problem() == nil {
				c.Add(marked.Secrecy(chain, e.Key), e.Value)
			}
		}
	}
}

// MachineOwners returns the contexts of a host's platform and distribution.
func MachineOwners(r state.Reader, h *model.HostRow) []model.Owner {
	var out []model.Owner
	if c, _, err := lookup.PlatformOf(r, h.OrgID, h.ID); err == nil {
		out = append(out, lookup.OwnerOf(c))
	}

	if c, _, err := lookup.DistributionOf(r, h.OrgID, h.ID); err == nil {
		out = append(out, lookup.OwnerOf(c))
	}

	return out
}

// SeePublic is a See that hides all secrets, and nothing else.
func SeePublic(_ model.Owner, secret bool) bool { return !secret }
