package api

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/selector"
)

// maxPendingSelector is the size limit of a selector of pending machines, in bytes. Each value is compared with each
// machine.
const maxPendingSelector = 4 << 10

type pendingFilter = func(spec.PendingMachine) bool

// pendingSelector returns the filter of a selector of pending machines. Error: Invalid.
func pendingSelector(text string) (pendingFilter, error) {
	if len(text) > maxPendingSelector {
		return nil, model.Errorf(model.Invalid, "q: give a selector of at most %d bytes", maxPendingSelector)
	}

	tree, err := selector.Parse(text)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "q: %v", err)
	}

	return pendingNode(tree)
}

func pendingNode(node selector.Node) (pendingFilter, error) {
	switch node := node.(type) {
	case selector.And:
		return pendingParts(node, false)
	case selector.Or:
		return pendingParts(node, true)
	case selector.Not:
		inner, err := pendingNode(node.Node)
		return func(m spec.PendingMachine) bool { return !inner(m) }, err
	case selector.Term:
		field := map[string]func(spec.PendingMachine) string{
			"":            func(m spec.PendingMachine) string { return m.Name },
			"name":        func(m spec.PendingMachine) string { return m.Name },
			"code":        func(m spec.PendingMachine) string { return m.Code },
			"env":         func(m spec.PendingMachine) string { return m.Environment },
			"environment": func(m spec.PendingMachine) string { return m.Environment },
			"address":     func(m spec.PendingMachine) string { return m.Address },
			"os":          func(m spec.PendingMachine) string { return m.Facts["os"] },
		}[strings.ToLower(node.Key)]

		if field != nil && (node.Key == "" || node.Operator == selector.Equal) {
			return func(m spec.PendingMachine) bool {
				return slices.ContainsFunc(node.Values, func(v selector.Value) bool {
					return pendingValue(strings.ToLower(node.Key), v, field(m))
				})
			}, nil
		}
	}

	return nil, model.Errorf(model.Invalid, "q: a pending machine is no host yet: select it by a pattern of its name, "+
		"or by name:, code:, env:, address: and os:")
}

// pendingParts returns a filter that returns decisive if a part does, and else the opposite.
func pendingParts(nodes []selector.Node, decisive bool) (pendingFilter, error) {
	parts := make([]pendingFilter, len(nodes))
	for i, node := range nodes {
		var err error
		if parts[i], err = pendingNode(node); err != nil {
			return nil, err
		}
	}

	return func(m spec.PendingMachine) bool {
		return slices.ContainsFunc(parts, func(part pendingFilter) bool { return part(m) == decisive }) == decisive
	}, nil
}

func pendingValue(key string, v selector.Value, have string) bool {
	want := strings.ToLower(v.Text)
	have = strings.ToLower(have)
	if network, err := netip.ParsePrefix(want); err == nil && key == "address" {
		address, _ := netip.ParseAddr(have) // no network contains the zero value
		return network.Contains(address)
	}

	switch {
	case v.Pattern:
		return selector.Match(want, have)
	case key == "":
		return strings.Contains(have, want)
	}

	return want == have
}
