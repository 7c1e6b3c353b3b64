package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/internal/collection/version"
	"github.com/muster-hq/muster/internal/selector"
)

// test reports whether a value of a host satisfies a term.
type test func(h *Host, value string) bool

// compareKey compiles the comparison of a key with values. A host matches if any of its values matches any of them.
func (q *query) compareKey(key string, operator selector.Operator, values ...selector.Value) (predicate, error) {
	f, err := q.field(key)
	if err != nil {
		return nil, err
	}

	if operator != selector.Equal && f.choices != nil {
		return nil, fmt.Errorf("%s has no order: write %s:VALUE", key, key)
	}

	var choices []string
	if f.choices != nil {
		choices = f.choices()
	}

	var others []selector.Value
	exact := map[string]bool{}
	folded := map[string]bool{}
	for _, v := range values {
		if f.normalize != nil && !v.Pattern {
			if v.Text, err = f.normalize(v.Text); err != nil {
				return nil, err
			}
		}

		switch {
		case v.Pattern || operator != selector.Equal || f.compare != nil ||
			(f.key == keyAddress && strings.Contains(v.Text, "/")):
			others = append(others, v)
		case f.exact:
			exact[v.Text] = true
		case f.choices == nil:
			folded[strings.ToLower(v.Text)] = true
		default:
			choice, err := q.choose(f.key, v.Text, choices)
			if err != nil {
				return nil, err
			}

			exact[choice] = true
		}
	}

	tests, err := compileEach(q, others, func(v selector.Value) (test, error) { return q.test(f, operator, v) })
	return q.anyValue(f, func(h *Host, value string) bool {
		return exact[value] || (len(folded) > 0 && folded[strings.ToLower(value)]) ||
			slices.ContainsFunc(tests, func(t test) bool { return t(h, value) })
	}), err
}

// choose returns the choice that a string names. Case counts only between choices that differ in nothing else.
func (q *query) choose(key, text string, choices []string) (string, error) {
	if !q.spend(len(choices) * workPerValue) {
		return "", errors.New("there are too many values: use a pattern")
	}

	if slices.Contains(choices, text) {
		return text, nil
	}

	if i := slices.IndexFunc(choices, func(c string) bool { return strings.EqualFold(c, text) }); i >= 0 {
		return choices[i], nil
	}

	if !q.typed() && !q.access.Complete { // the choices include hidden ones
		choices = nil
	}

	return "", unknown(key, text, choices)
}

// anyValue returns the predicate that some value of a field, or some other word for it, passes a test.
func (q *query) anyValue(f *field, passes test) predicate {
	var values []string
	return func(h *Host) bool {
		if !q.spend(0) {
			return false
		}

		values = f.values(h, values[:0])
		if f.synonyms != nil {
			values = f.synonyms(h, values)
		}

		return slices.ContainsFunc(values, func(value string) bool { return q.spend(len(value)) && passes(h, value) })
	}
}

// test compiles a pattern, a network, or a comparison by order.
func (q *query) test(f *field, operator selector.Operator, v selector.Value) (test, error) {
	switch {
	case v.Pattern && operator != selector.Equal:
		return nil, fmt.Errorf("%s cannot compare with the pattern %.80q: give a number or a version", operator, v.Text)
	case v.Pattern:
		pattern := strings.ToLower(v.Text)
		return func(_ *Host, value string) bool {
			return q.spend(len(value)*len(pattern)/4) && selector.Match(pattern, strings.ToLower(value))
		}, nil
	case f.key == keyAddress && operator == selector.Equal:
		network, err := netip.ParsePrefix(v.Text)
		if err != nil {
			return nil, fmt.Errorf("%.80q is not a network like 10.1.0.0/16", v.Text)
		}

		return func(_ *Host, value string) bool {
			address, err := netip.ParseAddr(value)
			return q.spend(0) && err == nil && network.Contains(address)
		}, nil
	}

	return func(h *Host, value string) bool {
		return q.spend(len(value)+len(v.Text)) && q.holds(f, h, value, operator, v.Text)
	}, nil
}

// holds compares a value of a field with another. A word is neither less nor more than a number or a version.
func (q *query) holds(f *field, h *Host, value string, operator selector.Operator, other string) bool {
	if f.compare != nil {
		return operator.Holds(f.compare(h, value, other))
	}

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
	if !f.numbers && strings.Contains(value, ".") && strings.Contains(other, ".") && min(x, y) >= 0 &&
		result != operator.Holds(version.Debian(value, other)) {
		q.doubt(unsafe, fmt.Sprintf(
			"%s is compared with %.40s as a number, although some values give another result as versions, like 3.10 and 3.9: "+
				"write v%.40[2]s to compare versions, or {KEY + 0 < %.40[2]s} to compare numbers", cmp.Or(f.key, "a value"), other))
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

// beginsWithDigit ignores a minus sign.
func beginsWithDigit(text string) bool {
	text = strings.TrimPrefix(text, "-")
	return text != "" && '0' <= text[0] && text[0] <= '9'
}
