package fleet

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/selector"
)

// maxPendingSelector is the size limit of a selector for pending machines, in bytes. It bounds the work, because every
// value is compared with every machine.
const maxPendingSelector = 4 << 10

// PendingMachine has the selectable fields of a machine that asked to join without a token and is not a host yet.
type PendingMachine struct {
	Name, Code, Environment, Address, OS string
}

// CompilePendingSelector returns the predicate for a selector of pending machines. The syntax is the same as for hosts,
// but only bare words and the keys name, code, env, address and os are supported. Anything else returns Invalid.
func CompilePendingSelector(text string) (func(PendingMachine) bool, error) {
	if len(text) > maxPendingSelector {
		return nil, model.Errorf(model.Invalid, "q: specify a selector of at most %d bytes", maxPendingSelector)
	}

	tree, err := selector.Parse(text)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "q: %v", err)
	}

	return selector.Compiler[PendingMachine]{Leaf: compilePendingTerm}.Compile(tree)
}

func compilePendingTerm(term selector.Term) (func(PendingMachine) bool, error) {
	key := strings.ToLower(term.Key)
	field := pendingField(key)
	if field == nil || (key != "" && term.Operator != selector.Equal) {
		return nil, model.Errorf(model.Invalid,
			"q: a pending machine is not a host yet: select it by a pattern of its name, "+
				"or by name:, code:, env:, address: and os:")
	}

	return func(m PendingMachine) bool {
		return slices.ContainsFunc(term.Values, func(v selector.Value) bool { return matchesPendingValue(key, v, field(m)) })
	}, nil
}

// pendingField returns the accessor for a key, or nil if pending machines do not have that key.
func pendingField(key string) func(PendingMachine) string {
	switch key {
	case "", "name":
		return func(m PendingMachine) string { return m.Name }
	case "code":
		return func(m PendingMachine) string { return m.Code }
	case "env", "environment":
		return func(m PendingMachine) string { return m.Environment }
	case "address":
		return func(m PendingMachine) string { return m.Address }
	case "os":
		return func(m PendingMachine) string { return m.OS }
	}

	return nil
}

// matchesPendingValue compares a value of a term with a machine's field, ignoring case. An address also matches a
// network that contains it, and a bare word matches any part of the name.
func matchesPendingValue(key string, v selector.Value, field string) bool {
	want := strings.ToLower(v.Text)
	field = strings.ToLower(field)
	if network, err := netip.ParsePrefix(want); err == nil && key == "address" {
		address, _ := netip.ParseAddr(field) // no network contains the zero value
		return network.Contains(address)
	}

	switch {
	case v.Pattern:
		return selector.Match(want, field)
	case key == "":
		return strings.Contains(field, want)
	}

	return want == field
}
