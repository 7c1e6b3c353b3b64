package resolve

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonsize"
)

// Effective is an effective setting and its origin.
type Effective struct {
	Key    string
	Value  json.RawMessage
	From   string      // path of the owner, or of the parameter for a default
	Owner  model.Owner // the owner of the value after following links; zero for a default
	Schema json.RawMessage
	Listed bool // the value is a host list that Muster maintains

	property string // the host's id and the name, if the value follows a property of a machine
	Version  string // identifies the write that has stored the value
	Stamp    string // see model.SettingRow.Stamp
	selector string // of a host list that has yet to be limited to its reader's environment

	Stored       model.SecretRef // where the value is stored, after following links; zero for a property
	storedSchema json.RawMessage // the schema of that setting or parameter
	IsWithheld   bool            // it is a secret that doesn't reach the host, so Value is masked

	composed    *composition // nil unless the value contains references or has additions
	additions   *additions   // nil unless it has additions
	linkProblem error        // why a link has no value: ErrLinkLimit or errComposedTarget
}

// Chain lists the owners whose settings apply, nearest first (contract section 4.3).
type Chain struct {
	Owners    []model.Owner
	HostID    string                            // the host's id, or "" if the chain starts above the host level
	Templated model.TemplatedRow                // its parameters apply; may be nil
	Listed    map[string]*model.SettingRow      // all settings of the owners by row key; nil: they are read one by one
	generated map[parameterID]*model.SettingRow // the generated secrets in Listed
	roles     []*model.RoleRow                  // by priority; nil unless they may have settings for the application

	secretKeys  func() map[string]*model.Secrecy // what the organization's parameters mark as secret
	isForDriver bool                             // the values go to a platform's driver
	Recorded    *Inputs                          // if not nil, the values come from it instead of the owners

	exceedsLinkLimit func() bool                 // nil: its links have no limit
	masks            map[valueID]json.RawMessage // results of maskOf; nil: they are not kept
}

// ListedChain is like ChainOf, but reads all settings of the owners up front, for resolving many keys. A transaction
// then records one read for each owner. One read for each owner and key would not fit in a commit for many hosts.
func ListedChain(r state.Reader, o model.Owner) Chain {
	c := ownersOf(r, o)
	c.Listed = map[string]*model.SettingRow{}
	needsRoles := false
	for _, owner := range c.Owners {
		for _, s := range state.List[model.SettingRow](r, model.SettingsOf(owner.ID)) {
			c.Listed[s.Key()] = s
			c.noteGenerated(s)
			needsRoles = needsRoles || s.IsForOneApplication()
		}
	}

	if !needsRoles || c.Application() == nil {
		c.roles = nil
	}

	c.exceedsLinkLimit = sync.OnceValue(func() bool { return linksExceedLimit(r, c.Listed) })
	return c
}

// ChainOf returns the owners (objects with settings) whose settings apply at o, nearest first. For an application on a
// host these are its installation, which holds the host's settings for that application, the host, its host groups and
// roles, the environment and the organization.
//
// A platform or distribution context skips host groups and roles, and ends with the platform or distribution itself. A
// platform or distribution on its own inherits nothing. If an owner was deleted, the chain ends there.
func ChainOf(r state.Reader, o model.Owner) Chain {
	chain := ownersOf(r, o)
	chain.dropUnusedRoles(r)
	return chain
}

// ownersOf is like ChainOf, but leaves all of a host's roles in Chain.roles.
func ownersOf(r state.Reader, o model.Owner) Chain {
	chain := Chain{Templated: lookup.TemplatedOfOwner(r, o), secretKeys: NewMarks(r, o.OrgID).parameters}

	// current moves up the hierarchy, from o to the environment.
	current := o
	usesGroups := true
	switch o.Level {
	case model.LevelPlatform, model.LevelDistribution:
		chain.Owners = append(chain.Owners, o)
		return chain
	case model.LevelContext:
		row, ok := state.Get[model.InstallationRow](r, current.ID)
		if !ok {
			return chain
		}

		chain.Owners = append(chain.Owners, current)
		current = model.Owner{Level: model.LevelHost, OrgID: o.OrgID, ID: row.HostID}
	case model.LevelPlatformContext, model.LevelDistributionContext:
		hostID, ok := lookup.AttachedHost(r, o)
		if !ok {
			return chain
		}

		chain.Owners = append(chain.Owners, current)
		usesGroups = false
		current = model.Owner{Level: model.LevelHost, OrgID: o.OrgID, ID: hostID}
	case model.LevelHostgroup, model.LevelRole:
		chain.Owners = append(chain.Owners, current)
	}

	if current.Level == model.LevelHost {
		row, ok := state.Get[model.HostRow](r, current.ID)
		if !ok {
			return chain
		}

		chain.Owners = append(chain.Owners, current)
		chain.HostID = current.ID
		if usesGroups {
			chain.addGroups(r, row)
		}

		current = model.Owner{Level: model.LevelEnvironment, OrgID: o.OrgID, ID: row.EnvID()}
	}

	if current.Level == model.LevelEnvironment {
		chain.Owners = append(chain.Owners, current)
	}

	chain.Owners = append(chain.Owners, lookup.OwnerOfOrganizationID(o.OrgID))
	if !usesGroups && chain.Templated != nil {
		chain.Owners = append(chain.Owners, lookup.OwnerOf(chain.Templated))
	}

	return chain
}

// addGroups adds the host groups of a host by name, and then its roles by priority and name.
func (c *Chain) addGroups(r state.Reader, h *model.HostRow) {
	for _, g := range lookup.HostgroupsOf(r, h.ID) {
		c.Owners = append(c.Owners, lookup.OwnerOf(g))
	}

	c.roles = byPriority(lookup.Roles(r, lookup.Membership(r, h.ID).Roles))
	for _, role := range c.roles {
		c.Owners = append(c.Owners, lookup.OwnerOf(role))
	}
}

// ForApplication returns the effective settings of an application on a host, by key. Settings without a value, such as
// an unknown property, are omitted. It can fail with a NotFound error.
func ForApplication(r state.Reader, orgID, hostID, appID string) ([]Effective, error) {
	if _, err := lookup.ByID[model.HostRow](r, orgID, hostID); err != nil {
		return nil, err
	}

	installation, ok := state.Find[model.InstallationRow](r, model.InstallationOf(hostID, appID))
	if !ok || installation.OrgID != orgID {
		return nil, model.Errorf(model.NotFound, "the application is not installed on this host")
	}

	return resolveOwner(r, lookup.OwnerOf(installation)), nil
}

// ForDriver returns the effective settings at an owner, by key. For a platform or distribution context these are the
// settings for its driver. Secrets that may not go there are omitted. It can fail with a NotFound error.
func ForDriver(r state.Reader, o model.Owner) ([]Effective, error) {
	if err := lookup.CheckOwnerExists(r, o); err != nil {
		return nil, err
	}

	// These values go to a machine.
	if hostID, ok := lookup.AttachedHost(r, o); ok {
		r = revision.ViewOf(r, hostID)
	}

	// Too many links must not keep anyone from stopping or destroying a machine. They share the bytes of their values.
	chain := ListedChain(r, o).withAllLinks()
	chain.isForDriver = true
	return slices.DeleteFunc(chain.All(r), func(e Effective) bool {
		return e.IsWithheld || e.composed != nil || e.linkProblem != nil
	}), nil
}

// KeyForDriver is like ForDriver for one key. It also reports whether the key has a value.
func KeyForDriver(r state.Reader, o model.Owner, key string) (Effective, bool) {
	chain := ChainOf(r, o)
	chain.isForDriver = true
	effective, ok := chain.Get(r, key)
	return effective, ok && !effective.IsWithheld
}

// resolveOwner returns the effective settings at an owner that have a value.
func resolveOwner(r state.Reader, o model.Owner) []Effective {
	settings := ListedChain(r, o).withAllLinks().All(r)
	return slices.DeleteFunc(settings, func(e Effective) bool { return e.Problem() != nil })
}

// All returns the effective settings, by key. A setting with a Problem is included without a value.
func (c Chain) All(r state.Reader) []Effective { return c.getAll(r, c.Keys(r)) }

// getAll is like All for some of the chain's keys.
func (c Chain) getAll(r state.Reader, keys []string) []Effective {
	out := slices.Grow([]Effective(nil), len(keys))
	c.masks = map[valueID]json.RawMessage{}
	units := 0
	for _, key := range keys {
		e, ok := lookUpKey(r, c, key, nil)
		switch {
		case !ok:
			continue
		case e.composed == nil:
			c.withhold(r, &e)
		case units > maxChainUnits:
			// Unlike other values, the ones with references are copies, so their total size and work need a limit.
			e.fail(errTooLarge)
		default:
			c.compose(r, &e)
			units += e.composed.units
		}

		out = append(out, e)
	}

	return out
}

// Keys returns all keys with a setting or parameter in the chain, sorted.
func (c Chain) Keys(r state.Reader) []string { return c.keysWith(r, func(string) bool { return true }) }

// keysWith is like Keys, but has a key without a setting only if wantsDefault returns true for it.
func (c Chain) keysWith(r state.Reader, wantsDefault func(key string) bool) []string {
	var keys []string
	owners := c.Owners
	if c.Recorded != nil {
		keys = slices.Collect(maps.Keys(c.Recorded.Settings))
		owners = nil
	}

	for _, o := range owners {
		for _, s := range lookup.SettingRows(r, o.ID) {
			if key, ok := c.variableOf(s); ok {
				keys = append(keys, key)
			}
		}
	}

	if c.Templated != nil {
		for _, p := range *c.Templated.ParameterList() {
			if wantsDefault(p.Key) {
				keys = append(keys, p.Key)
			}
		}
	}

	slices.Sort(keys)
	return slices.Compact(keys)
}

// MaxLinks is how many links are followed for a value. Without a limit, long chains of one tenant would slow down
// rendering on every node.
const MaxLinks = 32

// Get returns the effective value of a key, and whether it has one. The value comes from the setting that applies,
// which may link to another setting or read a property of the machine, or else from the parameter's default.
//
// References are replaced by their values. A secret that doesn't reach the chain's host is masked.
func (c Chain) Get(r state.Reader, key string) (Effective, bool) {
	effective, ok := lookUpKey(r, c, key, nil)
	switch {
	case !ok:
	case effective.composed != nil:
		c.compose(r, &effective)
		return effective, effective.Problem() == nil
	default:
		c.withhold(r, &effective)
	}

	return effective, ok && effective.linkProblem == nil
}

// lookUpKey is like Chain.Get, without regard to where the value goes. It leaves references in the value.
//
// seen lists the links that were followed so far, and is nil in the outermost call. A link that closes a cycle, exceeds
// MaxLinks or has no target yields its own default.
func lookUpKey(r state.Reader, chain Chain, key string, seen []string) (Effective, bool) {
	var param *model.Parameter
	if chain.Templated != nil {
		param = model.ParameterFor(chain.Templated, key)
	}

	row := ActiveSetting(r, chain, key)
	effective := Effective{Key: key}
	if param != nil {
		effective.Schema = param.SettingSchema()
	}

	if row == nil {
		if param == nil || len(param.Value) == 0 {
			return effective, false
		}

		effective.Value = AsTyped(r, param.Value, param.Schema)
		effective.From = parameterPath(r, chain.Templated, param)
		effective.Stored = model.SecretRef{Owner: lookup.OwnerOf(chain.Templated), Key: key}
		effective.storedSchema = effective.Schema
		effective.Version = chain.Templated.Key() + " " + strconv.Itoa(param.Version)
		if stamp := chain.Templated.State().Stamp; stamp != "" && model.ParseSecrecy(param.Schema).IsUnmasked(param.Value) {
			effective.Stamp = stamp
		}

		return effective, true
	}

	if problem := chain.linkProblem(key, row); problem != nil {
		return Effective{Key: key, linkProblem: problem}, true
	}

	if chain.Recorded != nil {
		return chain.Recorded.Settings[key].effective(r, key, row.Value), row.Add || len(row.Value) > 0
	}

	effective.readSetting(r, chain.HostID, row, seen)
	if effective.linkProblem != nil {
		return Effective{Key: key, linkProblem: effective.linkProblem}, true
	}

	if row.Add {
		effective.readAdditions(chain.Stack(r, key))
		return effective, true
	}

	effective.limitHostList(r, chain)

	// An application keeps the earlier value of a property if the new one would remove a resource. That applies only to
	// the key that the application reads, not to a link from elsewhere that leads here.
	if value, held := chain.heldValue(r, effective); held && len(seen) == 0 {
		effective.Value = json.RawMessage(value)
	}

	if param != nil {
		effective.Value = AsTyped(r, effective.Value, param.Schema)
	}

	effective.Value = AsTyped(r, effective.Value, row.Schema)
	return effective, len(effective.Value) > 0
}

// readSetting fills in the value and origin of e from a setting. A link is followed, and keeps its own default if it
// has no target. A property is read from the host's machine, and leaves the value empty if it is unknown.
func (e *Effective) readSetting(r state.Reader, hostID string, row *model.SettingRow, seen []string) {
	if len(row.Schema) > 0 {
		e.Schema = row.Schema
	}

	e.From = lookup.OwnerPath(r, row.Owner)
	e.Value = row.Value
	e.Owner = row.Owner
	e.Listed = row.Hosts != ""
	e.Version = row.ID + " " + strconv.Itoa(row.Version)
	e.Stamp = row.Stamp
	e.selector = row.Hosts
	e.Stored = model.SecretRef{Owner: row.Owner, Key: row.Name}
	e.storedSchema = row.Schema
	if len(row.References) > 0 {
		e.composed = &composition{keys: row.References}
	}

	switch row.Kind() {
	case model.SettingLink:
		target, ok := followLink(r, row, seen)
		e.property = target.property
		e.linkProblem = target.linkProblem
		if ok {
			e.Value = target.Value
			e.Owner = target.Owner
			e.Listed = target.Listed
			e.Version = target.Version
			e.Stamp = target.Stamp
			e.selector = target.selector
			e.Stored = target.Stored
			e.storedSchema = target.storedSchema
		}
	case model.SettingProperty:
		// The value belongs to the host, wherever the setting is defined.
		e.Value = nil
		e.Stamp = ""
		e.Stored = model.SecretRef{}
		e.Owner = model.Owner{Level: model.LevelHost, OrgID: row.Owner.OrgID, ID: hostID}
		e.property = hostID + "/" + row.Property
		if inst, ok := lookup.AcceptedMachine(r, hostID); ok {
			if v, ok := inst.Property(row.Property); ok {
				e.Value, _ = json.Marshal(v)
			}
		}
	}
}

// AsTyped quotes a JSON number or boolean if the schema asks for a string. Otherwise the version number 3.10 would be
// rendered as 3.1.
func AsTyped(r state.Reader, value, schema json.RawMessage) json.RawMessage {
	if len(value) == 0 || strings.IndexByte(`"[{n`, value[0]) >= 0 {
		return value
	}

	if parsedSchema(r, schema).Type != "string" {
		return value
	}

	return slices.Concat(json.RawMessage(`"`), value, json.RawMessage(`"`))
}

// followLink resolves the target of a link within the organization.
func followLink(r state.Reader, row *model.SettingRow, seen []string) (Effective, bool) {
	if len(seen) >= MaxLinks || slices.Contains(seen, row.Key()) {
		return Effective{}, false
	}

	to, key, ok := LinkTarget(r, row)
	if !ok {
		return Effective{}, false
	}

	if to.IsComputed(r, key) { // only its own application evaluates it
		return Effective{}, false
	}

	// References resolve on the host that reads them, and a link would evaluate them for another one. The link's default
	// would silently replace a value that exists.
	target, ok := lookUpKey(r, to, key, append(slices.Clone(seen), row.Key()))
	if ok && target.composed != nil {
		return Effective{linkProblem: errComposedTarget}, false
	}

	return target, ok
}

// LinkTarget returns the chain and the key that a link leads to, within the organization.
func LinkTarget(r state.Reader, row *model.SettingRow) (Chain, string, bool) {
	t, err := model.ParseLink(row.Link)
	if err != nil {
		return Chain{}, "", false
	}

	o, ok := OwnerAt(r, t)
	if !ok || o.OrgID != row.Owner.OrgID {
		return Chain{}, "", false
	}

	return ChainOf(r, o), t.Key, true
}

// OwnerAt looks up the owner of the setting that a link points to, by following the names in target from the
// organization down. It returns false if one of them does not exist, or if target names an application without a host.
func OwnerAt(r state.Reader, target model.LinkTarget) (model.Owner, bool) {
	org, err := lookup.OrganizationByName(r, target.Organization)
	if err != nil {
		return model.Owner{}, false
	}

	return ownerBelow(r, org, target)
}

// ownerBelow is like OwnerAt, within a known organization.
func ownerBelow(r state.Reader, org *model.OrganizationRow, target model.LinkTarget) (model.Owner, bool) {
	none := model.Owner{}
	if target.Environment == "" {
		return ownerInOrganization(r, org, target)
	}

	env, err := lookup.ByName[model.EnvironmentRow](r, org.ID, target.Environment)
	if err != nil {
		return none, false
	}

	if target.Host == "" {
		return lookup.OwnerOf(env), target.Application == ""
	}

	host, err := lookup.HostByName(r, org.ID, env.ID, target.Host)
	if err != nil {
		return none, false
	}

	switch {
	case target.Context == model.LinkPlatform:
		// The link points to the host's own settings for its platform.
		attachment, _, err := lookup.PlatformOf(r, org.ID, host.ID)
		if err != nil {
			return none, false
		}

		return lookup.OwnerOf(attachment), true
	case target.Context == model.LinkDistribution:
		attachment, _, err := lookup.DistributionOf(r, org.ID, host.ID)
		if err != nil {
			return none, false
		}

		return lookup.OwnerOf(attachment), true
	case target.Application == "":
		return lookup.OwnerOf(host), true
	}

	installed, _, err := lookup.InstallationByName(r, org.ID, host.ID, target.Application)
	if err != nil {
		return none, false
	}

	return lookup.OwnerOf(installed), true
}

// ownerInOrganization looks up the owner of the setting that a link points to, if the link names no environment. The
// owner is then a platform, a distribution, a host group, or the organization itself. It returns false if that object
// does not exist.
func ownerInOrganization(r state.Reader, org *model.OrganizationRow, target model.LinkTarget) (model.Owner, bool) {
	none := model.Owner{}
	switch {
	case target.Platform != "":
		p, err := lookup.ByName[model.PlatformRow](r, org.ID, target.Platform)
		if err != nil {
			return none, false
		}

		return lookup.OwnerOf(p), true
	case target.Distribution != "":
		d, err := lookup.ByName[model.DistributionRow](r, org.ID, target.Distribution)
		if err != nil {
			return none, false
		}

		return lookup.OwnerOf(d), true
	case target.Hostgroup != "":
		g, err := lookup.ByName[model.HostgroupRow](r, org.ID, target.Hostgroup)
		if err != nil {
			return none, false
		}

		return lookup.OwnerOf(g), true
	}

	// A host or an application cannot be found without an environment.
	return lookup.OwnerOf(org), target.Host == "" && target.Application == ""
}

// Origin returns the effective value of a key for an application on a host, and its origin. A default that is a
// template stays one. A value with references has no single source, so use Explain to mask it. It can fail with a
// NotFound error.
func Origin(r state.Reader, orgID, hostID, appName, key string) (model.OriginSetting, error) {
	installation, _, err := lookup.InstallationByName(r, orgID, hostID, appName)
	if err != nil {
		return model.OriginSetting{}, err
	}

	c := ChainOf(r, lookup.OwnerOf(installation))
	e, ok := c.Get(r, key)
	if !ok {
		return model.OriginSetting{}, model.Errorf(model.NotFound, "setting %q has no value for application %q on this host",
			key, appName).WithKind(model.KindNoSetting, key)
	}

	secrecy := NewMarks(r, orgID).Secrecy(c, key)
	origin := model.OriginSetting{Key: key, Value: e.Value, Schema: e.Schema, From: e.From, Secrecy: secrecy}
	if e.composed == nil {
		origin.Source = c.sourceOf(e, secrecy)
	}

	return origin, nil
}

// schemaText is the cache key of a parsed schema.
type schemaText string

// parsedSchema returns a schema, or the zero value if it is invalid. The hosts of a transaction share the result.
func parsedSchema(r state.Reader, raw json.RawMessage) model.Schema {
	if len(raw) == 0 {
		return model.Schema{}
	}

	return state.CachedBySize(r, schemaText(raw), func() (model.Schema, int) {
		schema, err := model.ParseSchema(raw)
		if err != nil {
			return model.Schema{}, len(raw)
		}

		return schema, 2*len(raw) + jsonsize.ValueBytes*len(schema.Enum)
	})
}

// IsFinal reports whether a setting cannot be overridden. Its own schema decides, or else the schema of its parameter.
func IsFinal(r state.Reader, row *model.SettingRow, of model.TemplatedRow) bool {
	if len(row.Schema) > 0 {
		return parsedSchema(r, row.Schema).Final
	}

	if of == nil {
		return false
	}

	p := model.ParameterFor(of, row.BaseKey())
	return p != nil && parsedSchema(r, p.Schema).Final
}
