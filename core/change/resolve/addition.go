package resolve

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Stack has the settings of one key in a chain. Each list starts with the lowest precedence.
type Stack struct {
	Replaced []*model.SettingRow // by the first of Applied
	Applied  []*model.SettingRow // at most one ordinary setting, followed by the additions that extend it
	Blocked  []*model.SettingRow // by a final setting

	r     state.Reader
	chain Chain
	key   string
}

// tier is equal for the settings that have the same precedence.
type tier struct {
	ownerID             string // empty for a role
	priority            int
	isForOneApplication bool
}

func tierOf(r state.Reader, row *model.SettingRow) tier {
	if role := roleOf(r, row.Owner); role != nil {
		return tier{priority: role.Priority, isForOneApplication: row.IsForOneApplication()}
	}

	return tier{ownerID: row.Owner.ID}
}

// roleOf returns the role that an owner stands for, or nil.
func roleOf(r state.Reader, owner model.Owner) *model.RoleRow {
	if owner.Level != model.LevelRole {
		return nil
	}

	role, _ := state.Get[model.RoleRow](r, owner.ID)
	return role
}

// Stack returns the settings that users have set for a key. The chain must not be a recorded one.
func (c Chain) Stack(r state.Reader, key string) Stack {
	s := Stack{r: r, chain: c, key: key}
	var final *model.SettingRow
	for _, row := range c.orderedSettings(r, key) {
		// The additions of roles with one priority don't override each other, so they all apply even if they are final.
		if final != nil && (!final.Add || tierOf(r, final) != tierOf(r, row)) {
			s.Blocked = append(s.Blocked, row)
			continue
		}

		if !row.Add {
			s.Replaced = append(s.Replaced, s.Applied...)
			s.Applied = nil
		}

		s.Applied = append(s.Applied, row)
		if IsFinal(r, row, c.Templated) {
			final = row
		}
	}

	return s
}

// orderedSettings returns the settings that eachSetting visits. Among roles with one priority, the additions come last,
// sorted by role name.
func (c Chain) orderedSettings(r state.Reader, key string) []*model.SettingRow {
	var rows, additions []*model.SettingRow
	c.eachSetting(r, key, func(row *model.SettingRow) bool {
		if len(additions) > 0 && tierOf(r, additions[0]) != tierOf(r, row) {
			rows = append(rows, additions...)
			additions = nil
		}

		if row.Add {
			additions = slices.Insert(additions, 0, row) // the roles are visited in reverse
		} else {
			rows = append(rows, row)
		}

		return true
	})

	return append(rows, additions...)
}

// HasAdditions reports whether any addition applies.
func (s Stack) HasAdditions() bool { return len(s.Applied) > 0 && s.nearest().Add }

func (s Stack) nearest() *model.SettingRow { return s.Applied[len(s.Applied)-1] }

// HiddenAddition is an addition that a host doesn't receive, because of the setting By.
type HiddenAddition struct{ Addition, By *model.SettingRow }

// HiddenAdditions returns the additions that an ordinary or a final setting hides.
func (s Stack) HiddenAdditions() (hidden []HiddenAddition) {
	isAddition := func(row *model.SettingRow) bool { return row.Add }
	for _, row := range slicesx.Filter(s.Replaced, isAddition) {
		hidden = append(hidden, HiddenAddition{Addition: row, By: s.Applied[0]})
	}

	for _, row := range slicesx.Filter(s.Blocked, isAddition) {
		hidden = append(hidden, HiddenAddition{Addition: row, By: s.nearest()})
	}

	return hidden
}

// Warning describes the effect on a host, which is specified as it should appear in the message.
func (h HiddenAddition) Warning(r state.Reader, host string) string {
	setter := ownerTitle(r, h.By.Owner)
	if h.By.Owner.Level == model.LevelHost || h.By.Owner.Level == model.LevelContext {
		setter = host
		host = "it"
	}

	return fmt.Sprintf("%s sets %q, so %s doesn't receive the items of %s",
		setter, h.By.Name, host, ownerTitle(r, h.Addition.Owner))
}

// ownerTitle names an owner in a message. Manifests contain such messages, so it omits the names that are not
// versioned.
func ownerTitle(r state.Reader, owner model.Owner) string {
	switch owner.Level {
	case model.LevelRole:
		return "role " + path.Base(lookup.OwnerPath(r, owner))
	case model.LevelHostgroup:
		return "host group " + path.Base(lookup.OwnerPath(r, owner))
	case model.LevelContext:
		return "the host's application"
	}

	return "the " + string(owner.Level)
}

// Combine returns the value that the applied settings have together, before its references are resolved. The layers of
// both results are indexes into s.Applied, and neither may be modified. The stack must have additions.
func (s Stack) Combine() (model.Combination, *model.SettingConflict) {
	if conflict := s.checkSecrets(); conflict != nil {
		return model.Combination{}, conflict
	}

	if conflict := s.checkStart(); conflict != nil {
		return model.Combination{}, conflict
	}

	if s.units() > maxUnits {
		return model.Combination{}, &model.SettingConflict{
			Reason: fmt.Sprintf("the additions to %q are too large together", s.key),
			Advice: "use fewer or smaller ones",
		}
	}

	return s.combineLayers()
}

// AdditionConflict returns why a host can't have two additions of roles with one priority, or nil.
func AdditionConflict(r state.Reader, a, b *model.SettingRow) *model.SettingConflict {
	_, conflict := Stack{Applied: []*model.SettingRow{a, b}, r: r, key: a.BaseKey()}.Combine()
	return conflict
}

// units returns what the applied settings count toward the limits of references.
func (s Stack) units() (units int) {
	for _, row := range s.Applied {
		units += 1 + len(row.Value)/bytesPerUnit
	}

	return units
}

// checkSecrets refuses literal secrets. It must run before anything else looks at the values.
func (s Stack) checkSecrets() *model.SettingConflict {
	secretKeys := s.chain.secretKeys
	if secretKeys == nil {
		secretKeys = NewMarks(s.r, s.nearest().Owner.OrgID).parameters
	}

	declared := secretKeys()[s.key]
	for i, row := range s.Applied {
		secrecy := declared.Or(lookup.ParseSecrecy(s.r, row.Schema))
		if b := wornBlindfold(s.r); b != nil && !b.viewer(s.r, row.Owner) { // the edit may have removed a mark
			secrecy = secrecy.Or(b.parameters()[s.key])
		}

		if row.Sealed != "" || secrecy.IsWrittenIn(row.Value) {
			return &model.SettingConflict{
				Reason: fmt.Sprintf("%q has additions, but the value of %s contains a secret", s.key, ownerTitle(s.r, row.Owner)),
				Advice: "make the secret a setting of its own, and use !ref",
				Layer:  i,
			}
		}
	}

	return nil
}

// checkStart refuses a value that additions can't extend.
func (s Stack) checkStart() *model.SettingConflict {
	first := s.Applied[0]
	if first.Add {
		return s.checkDefault()
	}

	var what string
	switch {
	case first.Kind() != model.SettingSimple:
		what = "a " + string(first.Kind())
	case first.Hosts != "":
		what = "a host list"
	case model.CollectionKind(first.Value) != "":
		return nil
	case len(first.References) > 0:
		what = "a reference"
	default:
		what = "a single value"
	}

	return &model.SettingConflict{
		Reason: fmt.Sprintf("%s adds to %q, but %s sets it to %s",
			ownerTitle(s.r, s.Applied[1].Owner), s.key, ownerTitle(s.r, first.Owner), what),
		Advice: "write a list or a map there",
		Layer:  1,
	}
}

// checkDefault refuses to guess whether additions keep a parameter's default. Keeping a firewall's default sources
// would leave a port open, and dropping its default ports would close one.
func (s Stack) checkDefault() *model.SettingConflict {
	if s.chain.Templated == nil {
		return nil
	}

	param := model.ParameterFor(s.chain.Templated, s.key)
	if param == nil || isEmptyDefault(param.Value) {
		return nil
	}

	first := s.Applied[0]
	empty := "[]"
	if model.CollectionKind(first.Value) == model.CollectionMap {
		empty = "{}"
	}

	advice := fmt.Sprintf("set the value to start from at a lower level, such as %s: %s", s.key, empty)
	if first.Owner.Level == model.LevelOrganization {
		advice = "no level is lower, so write the whole value there without !add"
	}

	return &model.SettingConflict{
		Reason: fmt.Sprintf("%s adds to %q, whose default isn't empty", ownerTitle(s.r, first.Owner), s.key),
		Advice: advice,
	}
}

func isEmptyDefault(value json.RawMessage) bool {
	return slices.Contains([]string{"", "null", `""`, "[]", "{}"}, strings.Join(strings.Fields(string(value)), ""))
}

// combineLayers calls model.Combine. The hosts of a transaction that have the same settings share the result.
func (s Stack) combineLayers() (model.Combination, *model.SettingConflict) {
	var identity strings.Builder
	layers := make([]model.Layer, len(s.Applied))
	for i, row := range s.Applied {
		role := cmp.Or(roleOf(s.r, row.Owner), &model.RoleRow{})
		layers[i] = model.Layer{Title: ownerTitle(s.r, row.Owner), Role: role.Name, Rank: i, Add: row.Add, Value: row.Value}
		if i > 0 && tierOf(s.r, s.Applied[i-1]) == tierOf(s.r, row) {
			layers[i].Rank = layers[i-1].Rank
		}

		fmt.Fprintf(&identity, "%q %d %t %d %s", layers[i].Title, layers[i].Rank, row.Add, len(row.Value), row.Value)
	}

	type cacheKey struct{ key, layers string }
	type outcome struct {
		combination model.Combination
		conflict    *model.SettingConflict
	}

	result := state.CachedBySize(s.r, cacheKey{s.key, identity.String()}, func() (outcome, int) {
		const bytesPerEntry = 128
		combination, conflict := model.Combine(s.key, layers)
		return outcome{combination, conflict}, 5*identity.Len() + bytesPerEntry*len(combination.Entries)
	})
	return result.combination, result.conflict
}

// additions describes an effective value that is combined from several settings.
type additions struct {
	layers  []layer
	units   int
	problem string // why they can't be combined; there are no layers then
}

// layer is one of the combined settings. Its value lacks the entries that a higher level has replaced.
type layer struct {
	Effective
	isAddition, isPartial bool
}

// uncombinedError is the problem of additions. It depends on the host, because any level can replace the value.
type uncombinedError string

func (e uncombinedError) Error() string { return string(e) }

func isUncombined(problem error) bool { return errors.As(problem, new(uncombinedError)) }

// readAdditions replaces the value of e, which has the nearest addition of a stack, with the combined value.
func (e *Effective) readAdditions(s Stack) {
	e.Value = nil
	e.composed = &composition{}
	e.additions = &additions{}

	combination, conflict := s.Combine()
	if conflict != nil {
		e.additions.problem = conflict.Error()
		return
	}

	keys, err := model.ReferencedKeys(combination.Value)
	if err != nil {
		e.additions.problem = err.Error()
		return
	}

	// Only the keys that the rows list count in the reach of a change.
	e.composed.keys = slicesx.Filter(keys, func(key string) bool {
		listsKey := func(row *model.SettingRow) bool { return slices.Contains(row.References, key) }
		return slices.ContainsFunc(s.Applied, listsKey)
	})
	e.Value = combination.Value
	e.additions.units = s.units()
	for i, row := range s.Applied {
		own := layer{Effective: Effective{Key: e.Key}, isAddition: row.Add}
		own.readSetting(s.r, s.chain.HostID, row, nil)
		own.composed = &composition{}
		if remainder, ok := combination.Remainders[i]; ok {
			own.Value = remainder
			own.isPartial = true
		}

		e.additions.layers = append(e.additions.layers, own)
	}
}

// ownParts returns the settings of its own key from which a result of lookUpKey is made.
func (e Effective) ownParts() []Effective {
	if e.additions == nil {
		return []Effective{e}
	}

	return slicesx.Map(e.additions.layers, func(l layer) Effective { return l.Effective })
}

// references returns the keys that a value refers to.
func (e Effective) references() []string {
	if e.composed == nil {
		return nil
	}

	return e.composed.keys
}
