package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype/version"
	"github.com/muster-hq/muster/internal/selector"
)

// test reports whether a value of a host satisfies a term.
type test func(h *Host, value string) bool

// compareKey compiles a term of a selector (a string that selects hosts) that compares a key with a list of values,
// such as env:prod,test. A host matches if any of its values for the key matches any value in the list. It returns an
// error for an unknown key, an invalid value, or an operator that the key does not support.
//
// Lists can be long, so plain values go into sets and take one lookup per host value. Only patterns, networks and
// ordered comparisons are tested one by one.
func (m *matcher) compareKey(key string, operator selector.Operator, values ...selector.Value) (predicate, error) {
	f, err := m.field(key)
	if err != nil {
		return nil, err
	}

	// Keys with a fixed list of values, such as state, support only equality.
	var choices []string
	if f.choices != nil {
		if operator != selector.Equal {
			return nil, fmt.Errorf("%s has no order: write %s:VALUE", key, key)
		}

		choices = f.choices()
	}

	set := &valueSet{exact: map[string]bool{}, folded: map[string]bool{}}
	for _, v := range values {
		if err := m.addValue(set, f, operator, v, choices); err != nil {
			return nil, err
		}
	}

	// If a value does not compile, the predicate is returned along with the error and must not be used.
	tests, err := compileEach(m, set.others, func(v selector.Value) (test, error) { return m.test(f, operator, v) })
	return m.anyValue(f, func(h *Host, value string) bool {
		return set.contains(value) || slices.ContainsFunc(tests, func(t test) bool { return t(h, value) })
	}), err
}

// valueSet holds the values of a term, grouped by how they are compared.
type valueSet struct {
	exact  map[string]bool  // compared case-sensitively
	folded map[string]bool  // compared in lowercase
	others []selector.Value // need a test of their own
}

// contains reports whether value is one of the set's plain values.
func (s *valueSet) contains(value string) bool {
	return s.exact[value] || (len(s.folded) > 0 && s.folded[strings.ToLower(value)])
}

// addValue validates and normalizes one value of a selector term, such as prod in env:prod,test, and adds it to set. f
// describes the term's key, and choices lists the key's possible values if it has a fixed list. It returns an error if
// the value is invalid for the key.
func (m *matcher) addValue(
	set *valueSet, f *field, operator selector.Operator, v selector.Value, choices []string,
) error {
	if f.normalize != nil && !v.Pattern {
		var err error
		if v.Text, err = f.normalize(v.Text); err != nil {
			return err
		}
	}

	isNetwork := f.key == keyAddress && strings.Contains(v.Text, "/")
	switch {
	// A map lookup cannot match these values, so the caller tests them one by one.
	case v.Pattern || operator != selector.Equal || f.compare != nil || isNetwork:
		set.others = append(set.others, v)
	case f.exact:
		set.exact[v.Text] = true
	// Free text is compared without regard to case.
	case f.choices == nil:
		set.folded[strings.ToLower(v.Text)] = true
	default:
		choice, err := m.choose(f.key, v.Text, choices)
		if err != nil {
			return err
		}

		set.exact[choice] = true
	}

	return nil
}

// choose returns the choice that equals text, preferring an exact match to a case-insensitive one. If there is none,
// the error suggests a similar choice.
func (m *matcher) choose(key, text string, choices []string) (string, error) {
	if !m.spend(len(choices) * workPerValue) {
		return "", errors.New("there are too many values: use a pattern")
	}

	if slices.Contains(choices, text) {
		return text, nil
	}

	if i := slices.IndexFunc(choices, func(c string) bool { return strings.EqualFold(c, text) }); i >= 0 {
		return choices[i], nil
	}

	if !m.isFromCaller() && !m.access.Complete { // A role's choices may include names that the caller cannot see.
		choices = nil
	}

	return "", unknown(key, text, choices)
}

// anyValue returns a predicate that matches a host if one of its values for the field f, or a synonym, passes the test.
// The predicate reuses a buffer, so it is not safe for concurrent use.
func (m *matcher) anyValue(f *field, passes test) predicate {
	var values []string
	return func(h *Host) bool {
		if !m.spend(0) {
			return false
		}

		values = f.values(h, values[:0])
		if f.synonyms != nil {
			values = f.synonyms(h, values)
		}

		return slices.ContainsFunc(values, func(value string) bool { return m.spend(len(value)) && passes(h, value) })
	}
}

// test compiles the comparison with one value that cannot be looked up in a set: a wildcard pattern, a network in CIDR
// notation, or a value that is compared by order or by the field's own compare function. Each call of the result is
// charged to the matcher's work budget.
func (m *matcher) test(f *field, operator selector.Operator, v selector.Value) (test, error) {
	switch {
	case v.Pattern && operator != selector.Equal:
		return nil, fmt.Errorf("%s cannot compare with the pattern %.80q: specify a number or a version", operator, v.Text)
	case v.Pattern:
		pattern := strings.ToLower(v.Text)
		return func(_ *Host, value string) bool {
			return m.spend(len(value)*len(pattern)/4) && selector.Match(pattern, strings.ToLower(value))
		}, nil
	case f.key == keyAddress && operator == selector.Equal:
		network, err := netip.ParsePrefix(v.Text)
		if err != nil {
			return nil, fmt.Errorf("%.80q is not a network like 10.1.0.0/16", v.Text)
		}

		return func(_ *Host, value string) bool {
			address, err := netip.ParseAddr(value)
			return m.spend(0) && err == nil && network.Contains(address)
		}, nil
	}

	return func(h *Host, value string) bool {
		return m.spend(len(value)+len(v.Text)) && m.holds(f, h, value, operator, v.Text)
	}, nil
}

// holds reports whether "value operator other" is true, where value is one of the host's values for the field f. The
// two are compared as numbers if both are numbers and nothing marks them as versions, and as Debian versions otherwise.
// A value that starts with a digit never matches one that doesn't.
//
// Decimals are ambiguous: 3.10 is less than 3.9 as a number, but greater as a version. If the field doesn't say which
// is meant and the results differ, holds compares numbers and records a doubt, which is a warning that makes an action
// on the selected hosts ask for confirmation.
func (m *matcher) holds(f *field, h *Host, value string, operator selector.Operator, other string) bool {
	if f.compare != nil {
		return operator.Holds(f.compare(h, value, other))
	}

	// A leading "v", as in v3.10, marks a value as a version.
	versions := f.versions || hasVersionPrefix(value) || hasVersionPrefix(other)
	if versions {
		value = strings.TrimPrefix(value, "v")
		other = strings.TrimPrefix(other, "v")
	}

	x, isNumber := number(value)
	y, otherIsNumber := number(other)
	if versions || !isNumber || !otherIsNumber {
		return beginsWithDigit(value) == beginsWithDigit(other) && operator.Holds(version.Debian(value, other))
	}

	result := operator.Holds(cmp.Compare(x, y))
	couldBeVersions := !f.numbers && strings.Contains(value, ".") && strings.Contains(other, ".") && min(x, y) >= 0
	if couldBeVersions && result != operator.Holds(version.Debian(value, other)) {
		m.doubt(unsafe, fmt.Sprintf(
			"%s is compared with %.40s as a number, although some values give another result as versions, like 3.10 and 3.9: "+
				"write v%.40[2]s to compare versions", f.key, other))
	}

	return result
}

func hasVersionPrefix(text string) bool {
	return len(text) > 1 && text[0] == 'v' && beginsWithDigit(text[1:])
}

func number(text string) (float64, bool) {
	if !beginsWithDigit(text) || strings.Count(text, ".") > 1 {
		return 0, false
	}

	n, err := strconv.ParseFloat(text, 64)
	return n, err == nil
}

// beginsWithDigit reports whether text starts with a digit, after an optional minus sign.
func beginsWithDigit(text string) bool {
	text = strings.TrimPrefix(text, "-")
	return text != "" && '0' <= text[0] && text[0] <= '9'
}
