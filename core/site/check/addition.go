package check

import (
	"errors"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/jsonschema"
	"github.com/muster-hq/muster/internal/slicesx"
)

// checkStack reports the additions to a key that are hidden or can't be combined, and returns the doubt about its
// value.
func (in *installation) checkStack(stack resolve.Stack) (level doubt) {
	if len(stack.Applied) == 0 { // a generated secret is not part of the stack
		return certain
	}

	for _, hidden := range stack.HiddenAdditions() {
		by := in.byRow[hidden.By]
		host := "a host with both"
		if by.owner.Type.Name == "host" || by.owner.Type.Name == "context" {
			host = lookup.HostPath(in.rows, in.sample.host.row)
		}

		in.warn(by.node, "%s", hidden.Warning(in.rows, host))
	}

	applied := slicesx.Map(stack.Applied, func(row *model.SettingRow) *setting { return in.byRow[row] })
	for _, s := range applied {
		level = max(level, s.doubt)
	}

	key := applied[0].row.BaseKey()
	if in.mayLackEntries(key) {
		level = max(level, unknownValue)
	}

	if !stack.HasAdditions() {
		return level
	}

	// Stand-ins would hide that a value is a link or a host list.
	stack.Applied = slicesx.Map(applied, func(s *setting) *model.SettingRow { return s.written })
	_, conflict := stack.Combine()
	if conflict == nil {
		return level
	}

	at := applied[conflict.Layer].node
	failedLines := in.failedLines()
	switch {
	case slices.ContainsFunc(applied, func(s *setting) bool { return failedLines[s.node.At()] }):
	case slices.ContainsFunc(in.optionalSettings(key), func(s *setting) bool { return !s.IsAddition() }):
		in.warn(at, "%v", conflict) // every real host may have that other value
	default:
		in.fail(at, "%v", conflict)
	}

	return unknownType
}

// mayLackEntries reports whether every real host may have more additions to a key than the sample. An addition whose
// owner doesn't assign the application is meant for the hosts that get it from another role.
func (in *installation) mayLackEntries(key string) bool {
	return slices.ContainsFunc(in.optionalSettings(key), func(s *setting) bool {
		return s.IsAddition() && !slices.Contains(decodeField[[]string](s.owner, "applications"), in.app.Name)
	})
}

// optionalSettings returns the settings with a key in the roles and host groups that a real host may have in addition
// to the sample's.
func (in *installation) optionalSettings(key string) []*setting {
	return slicesx.Filter(in.byKey[key], func(s *setting) bool {
		isInSample := slices.ContainsFunc(in.sample.roles, func(r *role) bool { return r.row.ID == s.row.Owner.ID })
		return !isInSample && (s.row.Owner.Level == model.LevelRole || s.row.Owner.Level == model.LevelHostgroup)
	})
}

// settingAtFault returns the setting that has contributed the part of a key's value which a schema has refused with
// err. It returns nil if the key has no setting.
func (in *installation) settingAtFault(key string, err error) *setting {
	stack := resolve.ChainOf(in.rows, lookup.OwnerOf(in.row)).Stack(in.rows, key)
	violation, ok := errors.AsType[*jsonschema.Violation](err)
	if !ok || len(violation.Path) == 0 || !stack.HasAdditions() {
		return in.active[key]
	}

	combination, _ := stack.Combine() // the schema has seen the result
	isList := model.CollectionKind(combination.Value) == model.CollectionList
	for i, entry := range combination.Entries {
		step := entry.Name
		if isList {
			step = strconv.Itoa(i)
		}

		if step == violation.Path[0] {
			return in.byRow[stack.Applied[entry.Layer]]
		}
	}

	return in.active[key]
}
