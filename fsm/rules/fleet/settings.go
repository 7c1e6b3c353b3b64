package fleet

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/inventory"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// maxKeyDots is how many dots of a name are tried as the end of a setting's key.
const maxKeyDots = 8

// settingValues returns the effective values of KEY or KEY.PATH for the applications of a host. Secrets have no values,
// for any caller: selectors appear in URLs and logs, and are not audited.
func (q *query) settingValues(name string) (valuesFunc, error) {
	secret := lookup.SecretParameters(q.shared, q.orgID)
	declared := q.declaredKeys()
	known := !q.typed() || slices.Contains(declared, name) || q.someHostHas(keySetting, name)
	if !known {
		return nil, unknown(keySetting, name, q.knownNames(keySetting))
	}

	var resolvers []*resolver
	for end := len(name); end > 0 && len(resolvers) <= maxKeyDots; end = strings.LastIndexByte(name[:end], '.') {
		key := name[:end]
		if secret[key] == nil {
			resolvers = append(resolvers, q.newResolver(key, strings.TrimPrefix(name[end:], ".")))
		} else if end == len(name) || !slices.Contains(declared, name) {
			return nil, fmt.Errorf("the setting %q is secret, so hosts cannot be selected by it", key)
		}
	}

	inherited := map[*names][]string{} // the values of hosts without settings of their own
	return func(h *Host, list []string) []string {
		if values, ok := inherited[h.names]; ok && len(h.settings) == 0 {
			return append(list, values...)
		}

		before := len(list)
		same := len(h.settings) == 0
		for _, r := range resolvers {
			if len(h.contexts) == 0 {
				list = r.appendValues(list, h, &model.ContextRow{})
			}

			for _, context := range h.contexts {
				list = r.appendValues(list, h, context)
			}

			same = same && !r.ofMachine
		}

		if same {
			inherited[h.names] = slices.Clone(list[before:])
		}

		return list
	}, nil
}

// resolver finds the effective values of one key on many hosts. Unlike plan.Resolve it reads no row of a host, and each
// shared row once.
type resolver struct {
	q         *query
	key       string
	inherited func(placement) *model.SettingRow
	final     func(usage) bool
	values    func(usage) []string
	secret    func(schema string) bool
	ofMachine bool // a setting has named a property, which differs between machines
}

// placement is an application on the hosts of a profile.
type placement struct {
	names *names
	appID string
}

// usage is a setting as it applies to an application. Without a row it is the default.
type usage struct {
	row   *model.SettingRow
	appID string
}

func (q *query) newResolver(key, path string) *resolver {
	r := &resolver{q: q, key: key}
	application := memoize(func(id string) model.TemplatedRow {
		app, _ := lookup.TemplatedByID(q.shared, q.orgID, id) // nil for a host without applications
		return app
	})

	scalars := memoize(func(value string) []string {
		if !q.spend(len(value)) {
			return nil
		}

		var decoded any
		d := json.NewDecoder(strings.NewReader(value))
		d.UseNumber()
		_ = d.Decode(&decoded) // it is valid, or empty if there is no value
		return inventory.Scalars(decoded, path)
	})

	r.secret = memoize(func(schema string) bool { return model.ParseSecrecy([]byte(schema)) != nil })
	r.inherited = memoize(func(p placement) *model.SettingRow {
		return plan.ActiveSetting(q.shared, plan.Chain{Owners: p.names.owners, Templated: application(p.appID)}, key)
	})
	r.final = memoize(func(u usage) bool { return plan.IsFinal(u.row, application(u.appID)) })
	r.values = memoize(func(u usage) []string { return scalars(string(r.value(u.row, application(u.appID)))) })
	return r
}

// appendValues appends the values of the setting that applies to an application on a host: the nearest, unless one
// farther away is final.
func (r *resolver) appendValues(list []string, h *Host, context *model.ContextRow) []string {
	if !r.q.spend(len(h.settings)) {
		return list
	}

	active := usage{r.inherited(placement{h.names, context.AppID}), context.AppID}
	for _, row := range h.settings { // those of the host come first
		applies := row.Name == r.key && (row.Owner.Level == model.LevelHost || row.Owner.ID == context.ID)
		if applies && (active.row == nil || !r.final(active)) {
			active.row = row
		}
	}

	if active.row == nil || active.row.Kind() != model.SettingProperty {
		return append(list, r.values(active)...)
	}

	r.ofMachine = true
	if h.instance != nil && r.visible(active.row) {
		if value, ok := h.instance.Property(active.row.Property); ok {
			return append(list, value)
		}
	}

	return list
}

// value returns the value of a setting, or the default of the application without one. It returns nil for what is
// secret or hidden.
func (r *resolver) value(row *model.SettingRow, app model.TemplatedRow) json.RawMessage {
	switch {
	case row == nil && app != nil:
		p := model.ParameterFor(app, r.key)
		if a, ok := app.(*model.ApplicationRow); p != nil && ok && a.Document.IsTemplate() &&
			len(model.TemplatesIn(p.Value)) > 0 {
			r.q.warn("on some hosts the setting has a default that is a template, and counts as not set: select by what that reads")
		} else if p != nil {
			return p.Value
		}
	case row == nil || !r.visible(row):
	case row.Kind() != model.SettingLink:
		return row.Value
	case r.q.spend(plan.MaxLinks * workPerValue):
		e, err := plan.Explain(r.q.shared, row.Owner, r.key, r.q.access.Settings)
		if err == nil && !e.Secret && string(e.Value) != lookup.Mask {
			return e.Value
		}

		r.warnHidden()
	}

	return nil
}

func (r *resolver) visible(row *model.SettingRow) bool {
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

// settingKeys returns the keys of the settings and parameters that apply to a host, without those that the caller
// cannot list.
func (q *query) settingKeys() valuesFunc {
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
			if q.access.Settings(owner, false) {
				keys = appendKeys(keys, state.List[model.SettingRow](q.shared, model.SettingsOf(owner.ID)))
			}
		}

		for _, name := range n.applications {
			if app, err := lookup.ByName[model.ApplicationRow](q.shared, q.orgID, name); err == nil {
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
func (q *query) declaredKeys() (keys []string) {
	if q.access.Read("", "") {
		for _, app := range lookup.All[model.ApplicationRow](q.shared, q.orgID) {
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
