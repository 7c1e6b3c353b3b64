package plan

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// Values is a manifest in a form that can be compared between hosts. The zero value stands for an application that is
// not installed. Two secrets are equal only if they come from the same write, so a comparison confirms no guess.
type Values struct {
	Version string // identifies the application's definition; it depends on secret defaults, so never show it
	// Settings has the settings that the application uses, by key. Hosts with different roles receive the same addition
	// within different values, so each addition is an element of its own, and so is their result. See slotOf.
	Settings map[string]Value

	machine string // the facts and host attributes that it reads, and the overrides of its services
}

// Value is the effective value of one setting, or one of the parts from which that is combined.
type Value struct {
	Key    string
	Source state.RowName // the setting that applies; zero for the result of additions
	Level  model.Level   // of that setting's owner

	IsAddition bool
	IsPartial  bool // a higher level has replaced some of its entries

	identity string
	isOwn    bool // it is set on the host or its installation, or follows a property of a machine
}

// Equal reports whether two settings have the same value, wherever they are set.
func (v Value) Equal(other Value) bool { return v.identity == other.identity }

// Equal reports whether two hosts render an application from the same inputs.
func (v Values) Equal(other Values) bool {
	return v.HasSameSettings(other) && v.machine == other.machine
}

// HasSameSettings reports whether two hosts have the same version of an application, with the same settings.
func (v Values) HasSameSettings(other Values) bool {
	return v.Version == other.Version && maps.EqualFunc(v.Settings, other.Settings, Value.Equal)
}

// Resembles is like HasSameSettings, but ignores the settings for which each of the two hosts has its own value.
func (v Values) Resembles(other Values) bool {
	isAlike := func(a, b Value) bool { return a.Equal(b) || (a.isOwn && b.isOwn) }
	return v.Version == other.Version && maps.EqualFunc(v.Settings, other.Settings, isAlike)
}

// HostValues has the Values of a host's applications, by application ID.
type HostValues map[string]Values

// LoadValues returns the values of the target that is stored under a digest, or nil if digest is "".
func LoadValues(r state.Reader, orgID, digest string) HostValues {
	if digest == "" {
		return nil
	}

	return LoadTarget(r, orgID, digest).Values(r, orgID)
}

// Values returns the values of the target's applications.
func (t Target) Values(r state.Reader, orgID string) HostValues {
	values := HostValues{}
	for _, entry := range t {
		values[entry.AppID] = state.MustDecode[manifest](r, orgID, entry.Manifest).values(r, orgID)
	}

	return values
}

// AltersHostList reports whether an unsent configuration change brings its host new members of a host list.
func AltersHostList(r state.Reader, change *model.Change) bool {
	if !change.IsUnsentConfiguration() {
		return false
	}

	from := LoadTarget(r, change.OrgID, change.From)
	to, _ := TargetOf(r, change.HostID) // a host with such a change has a target
	for _, entry := range to {
		earlier, wasInstalled := from.find(entry.AppID)
		if !wasInstalled || earlier.Manifest == entry.Manifest {
			continue
		}

		before := state.MustDecode[manifest](r, change.OrgID, earlier.Manifest).Settings
		for key, setting := range state.MustDecode[manifest](r, change.OrgID, entry.Manifest).Settings {
			if old := before[key]; old.Listed && (old.Value != setting.Value || old.Content != setting.Content) {
				return true
			}
		}
	}

	return false
}

// InheritedValues returns the values that a host would have without its own settings and the settings of the roles
// with some IDs. It stores contents, so tx should be a dry run.
func InheritedValues(tx *state.Tx, view revision.View, omittedRoles []string) (HostValues, error) {
	isOmitted := func(_ string, row *model.SettingRow) bool {
		return isOnHost(row.Owner) || slices.Contains(omittedRoles, row.Owner.ID)
	}

	values := HostValues{}
	for _, installed := range InstallationsByPosition(view, view.HostID()) {
		chain := resolve.ListedChain(view, lookup.OwnerOf(installed))
		maps.DeleteFunc(chain.Listed, isOmitted)
		m, err := newManifest(tx, view, installed, chain)
		if err != nil {
			return nil, err
		}

		values[installed.AppID] = m.values(tx, chain.Application().OrgID)
	}

	return values, nil
}

// VariablesRead renders an application for a view's host, and returns the variables that its files and entries have
// read. Unlike a manifest, it omits the ones that a condition has skipped.
func VariablesRead(view revision.View, appID string) freemarker.Uses {
	p := plannerOf(view, appID)
	if p == nil || p.failed != nil {
		return freemarker.Uses{}
	}

	p.applyAll()
	read := addUses(freemarker.Uses{}, p.renderer().readVariables)

	// Reading a setting also reads the settings that it refers to.
	target, _ := TargetOf(view, view.HostID())
	in, isPlanned := target.find(appID)
	if !isPlanned {
		return read
	}

	settings := state.MustDecode[manifest](view, p.host.OrgID, in.Manifest).Settings
	for queue := slices.Collect(maps.Keys(read.Names)); len(queue) > 0; queue = queue[1:] {
		for _, key := range settings[queue[0]].References {
			if !read.Names[key] {
				read.Names[key] = true
				queue = append(queue, key)
			}
		}
	}

	return read
}

// definitionOf returns a digest of what the application that is stored under a digest declares. A cancel or a revert
// writes an earlier definition again, so the stored rows would differ in their counters.
func definitionOf(r state.Reader, orgID, stored string) string {
	type key struct{ orgID, stored string }
	digest, ok := state.NodeCache(r).Get(key{orgID, stored}).(string)
	if !ok {
		digest = revision.DigestOf(r, recordedApplication(r, orgID, stored))
		state.NodeCache(r).Put(key{orgID, stored}, digest, len(orgID)+len(stored)+len(digest))
	}

	return digest
}

func (m *manifest) values(r state.Reader, orgID string) Values {
	values := Values{
		Version:  definitionOf(r, orgID, m.App),
		Settings: map[string]Value{},
		machine:  string(model.ToJSON([]any{m.Facts, m.Host, m.Services})),
	}

	for key, setting := range m.Settings {
		value := newValue(key, setting.Active, setting.Content+" "+setting.Value+setting.Problem)
		value.isOwn = value.isOwn || setting.Property != ""
		if len(setting.Layers) == 0 {
			values.Settings[key] = value
			continue
		}

		value.Source = state.RowName{}
		values.Settings[key+"\x00result"] = value
		for _, layer := range setting.Layers {
			part := newValue(key, layer.Active, layer.Content+" "+layer.Value)
			part.IsAddition = layer.IsAddition
			part.IsPartial = layer.IsPartial
			values.Settings[slotOf(part)] = part
		}
	}

	return values
}

func newValue(key string, source model.SecretRef, identity string) Value {
	return Value{
		Key:      key,
		Source:   state.NameOf(&model.SettingRow{Owner: source.Owner, Name: source.Key}),
		Level:    source.Owner.Level,
		identity: identity,
		isOwn:    isOnHost(source.Owner),
	}
}

// slotOf returns the key in Values.Settings for a part of a combined value. The parts that two hosts have in the same
// slot are compared with each other.
func slotOf(part Value) string {
	switch {
	case !part.IsAddition: // another host may have it without any additions
		return part.Key
	case part.Level == model.LevelRole, part.Level == model.LevelHostgroup:
		return part.Key + "\x00" + part.Source.Key
	}

	return part.Key + "\x00" + string(part.Level)
}

func isOnHost(owner model.Owner) bool {
	return owner.Level == model.LevelHost || owner.Level == model.LevelContext
}
