package fleet

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxKeyDots limits how many of a name's dots resolversFor tries as the boundary between a setting's key and a path.
const maxKeyDots = 8

// settingValues returns a function that lists the effective values of a setting for each application on a host. name is
// a setting's key, optionally followed by a dotted path into its value. It returns an error if the setting is unknown
// or secret. Nobody can select by secrets, because selectors appear in URLs and logs and are not audited.
func (m *matcher) settingValues(name string) (valuesFunc, error) {
	resolvers, err := m.resolversFor(name)
	if err != nil {
		return nil, err
	}

	// Hosts with the same profile (environment, applications, roles and so on, identified by h.names) and no settings of
	// their own have the same values, unless a value comes from a property of the machine.
	inherited := map[*names][]string{}
	return func(h *Host, list []string) []string {
		if values, ok := inherited[h.names]; ok && len(h.settings) == 0 {
			return append(list, values...)
		}

		start := len(list)
		canShare := len(h.settings) == 0
		for _, r := range resolvers {
			list = r.appendHostValues(list, h)
			canShare = canShare && !r.usesMachine
		}

		if canShare {
			inherited[h.names] = slices.Clone(list[start:])
		}

		return list
	}, nil
}

// resolversFor returns a resolver for each way to split name into a setting's key and a path. Keys can contain dots, so
// a.b may be the key "a.b", or the field b of the key "a". It returns an error if name is unknown or refers to a
// secret.
func (m *matcher) resolversFor(name string) ([]*resolver, error) {
	secret := lookup.SecretParameters(m.shared, m.orgID)
	isDeclared := slices.Contains(m.declaredKeys(), name)
	if m.isFromCaller() && !isDeclared && !m.someHostHas(keySetting, name) {
		return nil, unknown(keySetting, name, m.knownNames(keySetting))
	}

	var resolvers []*resolver
	for end := len(name); end > 0 && len(resolvers) <= maxKeyDots; end = strings.LastIndexByte(name[:end], '.') {
		// A secret key that is only a prefix of another declared key is skipped instead of refused.
		key := name[:end]
		if secret[key] == nil {
			resolvers = append(resolvers, m.newResolver(key, strings.TrimPrefix(name[end:], ".")))
		} else if end == len(name) || !isDeclared {
			return nil, fmt.Errorf("the setting %q is secret, so hosts cannot be selected by it", key)
		}
	}

	return resolvers, nil
}

// appendHostValues appends the setting's values for each application on a host, or for the host itself if it has no
// applications.
func (r *resolver) appendHostValues(list []string, h *Host) []string {
	if len(h.installations) == 0 {
		return r.appendValues(list, h, &model.InstallationRow{})
	}

	for _, installation := range h.installations {
		list = r.appendValues(list, h, installation)
	}

	return list
}

// resolver finds the effective values of one key on many hosts. Unlike plan.Resolve it reads no row of a host, and each
// shared row once.
type resolver struct {
	q           *matcher
	key         string
	inherited   func(placement) *model.SettingRow
	final       func(usage) bool
	values      func(usage) []string
	secret      func(schema string) bool
	usesMachine bool // a setting has named a property, which differs between machines
}

// placement is an application on the hosts of a profile.
type placement struct {
	names *names
	appID string
}

// usage is a setting as it applies to an application. A nil row stands for the parameter's default.
type usage struct {
	row   *model.SettingRow
	appID string
}

// newResolver returns a resolver for the values at path within the setting named key. Selectors use it to find a
// setting's effective value on each host. An empty path means the whole value. Every step is memoized, so each shared
// row is read once and each distinct value is decoded once, however many hosts use it.
func (m *matcher) newResolver(key, path string) *resolver {
	r := &resolver{q: m, key: key}
	application := memoize(func(id string) model.TemplatedRow {
		app, _ := lookup.TemplatedByID(m.shared, m.orgID, id) // nil for a host without applications
		return app
	})

	// scalars extracts the strings at path from a JSON value. It returns nothing once the work budget is used up.
	scalars := memoize(func(value string) []string {
		if !m.spend(len(value)) {
			return nil
		}

		return inventory.Scalars(inventory.Decode([]byte(value)), path)
	})

	r.secret = memoize(func(schema string) bool { return model.ParseSecrecy([]byte(schema)) != nil })

	// A placement is an application on hosts that inherit from the same owners (host groups, roles, environment and
	// organization).
	r.inherited = memoize(func(p placement) *model.SettingRow {
		return resolve.ActiveSetting(m.shared, resolve.SharedChain(m.shared, p.names.owners, application(p.appID)), key)
	})

	// A usage is a setting as it applies to one application. A final setting cannot be overridden by a more specific one.
	r.final = memoize(func(u usage) bool { return resolve.IsFinal(m.shared, u.row, application(u.appID)) })
	r.values = memoize(func(u usage) []string { return scalars(string(r.value(u.row, application(u.appID)))) })
	return r
}

// appendValues appends the values of the setting that is in effect for one application on a host, which installation
// identifies. The most specific setting takes precedence, unless a less specific one is marked as final.
func (r *resolver) appendValues(list []string, h *Host, installation *model.InstallationRow) []string {
	// Give up if the matcher has exceeded its work budget. The matcher reports that as an error later.
	if !r.q.spend(len(h.settings)) {
		return list
	}

	// Start with what the host inherits. A nil row stands for the parameter's default.
	active := usage{r.inherited(placement{h.names, installation.AppID}), installation.AppID}
	for _, row := range h.settings { // The host's settings come before its applications' settings.
		applies := row.Name == r.key && (row.Owner.Level == model.LevelHost || row.Owner.ID == installation.ID)
		if applies && (active.row == nil || !r.final(active)) {
			active.row = row
		}
	}

	if active.row == nil || active.row.Kind() != model.SettingProperty {
		return append(list, r.values(active)...)
	}

	// The setting refers to a property of the host's machine, so the result must not be cached for similar hosts.
	r.usesMachine = true
	if h.machine != nil && r.isVisible(active.row) {
		if value, ok := h.machine.Property(active.row.Property); ok {
			return append(list, value)
		}
	}

	return list
}

// value returns the JSON value of a setting, following links. If row is nil, it returns the application's default. It
// returns nil, with a warning, if the value is secret, is hidden from the caller, or is a default that would have to be
// rendered.
func (r *resolver) value(row *model.SettingRow, app model.TemplatedRow) json.RawMessage {
	switch {
	case row == nil && app != nil:
		p := model.ParameterFor(app, r.key)
		if p != nil && model.HasComputedDefault(app, p) {
			r.q.warn("on some hosts the setting has a default that is a template, and counts as not set: " +
				"select by what that reads")
		} else if p != nil {
			return p.Value
		}
	case row == nil || !r.isVisible(row):
	case row.Add:
		r.q.warn("on some hosts the setting has additions, and counts as not set: select by the role that adds to it")
	case len(row.References) > 0:
		r.q.warn("on some hosts the setting contains a reference, and counts as not set: select by the key that it refers to")
	case row.Kind() != model.SettingLink:
		return row.Value
	case r.q.spend(resolve.MaxLinks * workPerValue):
		e, err := plan.Explain(r.q.shared, row.Owner, r.key, r.q.access.Settings)
		if err == nil && !e.Secret && string(e.Value) != lookup.Mask {
			return e.Value
		}

		r.warnHidden()
	}

	return nil
}

func (r *resolver) isVisible(row *model.SettingRow) bool {
	own := row.Owner.Level == model.LevelHost || row.Owner.Level == model.LevelContext
	if r.secret(string(row.Schema)) || (!own && !r.q.access.Settings(row.Owner, false)) {
		r.warnHidden()
		return false
	}

	return true
}

func (r *resolver) warnHidden() {
	r.q.warn("on some hosts the setting is secret or hidden from you, and counts as not set")
}

// settingKeys returns a function that lists the keys of the settings and parameters that apply to a host. It omits
// settings whose own schema marks them as secret, and inherited settings that the caller cannot see. The inherited keys
// are computed once for all hosts with the same profile (environment, applications, roles and so on).
func (m *matcher) settingKeys() valuesFunc {
	appendKeys := func(keys []string, rows []*model.SettingRow) []string {
		for _, row := range rows {
			if len(row.Schema) == 0 || model.ParseSecrecy(row.Schema) == nil {
				keys = append(keys, row.Name)
			}
		}

		return keys
	}

	inherited := memoize(func(n *names) (keys []string) {
		for _, owner := range n.owners {
			if m.access.Settings(owner, false) {
				keys = appendKeys(keys, state.List[model.SettingRow](m.shared, model.SettingsOf(owner.ID)))
			}
		}

		for _, name := range n.applications {
			if app, err := lookup.ByName[model.ApplicationRow](m.shared, m.orgID, name); err == nil {
				keys = appendParameterKeys(keys, app)
			}
		}

		return keys
	})

	return func(h *Host, list []string) []string {
		return appendKeys(append(list, inherited(h.names)...), h.settings)
	}
}

// declaredKeys returns the keys of the parameters of all applications, if the caller may read them.
func (m *matcher) declaredKeys() (keys []string) {
	if m.access.Read("", "") {
		for _, app := range lookup.All[model.ApplicationRow](m.shared, m.orgID) {
			keys = appendParameterKeys(keys, app)
		}
	}

	return keys
}

func appendParameterKeys(keys []string, app *model.ApplicationRow) []string {
	for _, p := range *app.ParameterList() {
		keys = append(keys, p.Key)
	}

	return keys
}
