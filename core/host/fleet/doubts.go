package fleet

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/selector"
)

// A doubt rates the risk that a selector matches other hosts than its author intended. Any doubt makes an action ask
// for confirmation.
type doubt int

const (
	// unusual marks a term that has no effect but may well be intended, like -label.hold:yes while no host is on hold.
	unusual doubt = iota + 1
	// unsafe marks a term that may select hosts that the author meant to exclude.
	unsafe
)

// doubt raises the matcher's doubt to at least level, and adds the reason as a warning.
func (m *matcher) doubt(level doubt, reason string) {
	m.doubts = max(m.doubts, level)
	m.warn(reason)
}

// negated calls compile for the operand of a negation. Every form of negation must go through it, so that the checks of
// exclusions apply to all of them.
func (m *matcher) negated(compile func() (predicate, error)) (predicate, error) {
	m.excluding = !m.excluding
	defer func() { m.excluding = !m.excluding }()
	return compile()
}

// amongAlternatives marks the terms that are compiled until end is called as alternatives.
func (m *matcher) amongAlternatives() (end func()) {
	old := m.alternative
	m.alternative = true
	return func() { m.alternative = old }
}

// noteMissing records, if lacks is true, that the host being evaluated has not reported the data that what describes.
func (m *matcher) noteMissing(lacks bool, what string) {
	if lacks {
		m.missing = what
	}
}

// trackMissingData wraps a predicate that is part of an exclusion. If a host escapes the exclusion while lacking the
// data that the predicate reads, the wrapper records that in m.missingForExclusion. Outside of exclusions, it returns
// matches unchanged.
func (m *matcher) trackMissingData(matches predicate) predicate {
	if !m.excluding || m.rechecking || m.hosts == nil {
		return matches
	}

	return func(h *Host) bool {
		m.missing = ""
		spared := matches(h)
		if !spared && m.missing != "" {
			m.missingForExclusion = m.missing
		}

		return spared
	}
}

// checkExcludesAny records a doubt if a negated condition, described by text, excludes no host.
func (m *matcher) checkExcludesAny(matches predicate, text string) {
	if !m.rechecking && !slices.ContainsFunc(m.hosts, matches) {
		m.doubt(unusual, text+" excludes no host")
	}
}

// maxChecked is how many values of a term are checked, except for names and ids. Longer lists are not typed by hand.
const maxChecked = 20

// checkedTerm compiles a term of a host selector, such as label.tier:web, and checks it for likely typos. A mistyped
// value matches no host. In a single positive term the user notices that, because the result is empty. In an exclusion
// (a negated term) or among alternatives it would go unnoticed, so there checkedTerm records a warning or a doubt for
// each value that matches no host. A doubt makes actions ask for confirmation.
func (m *matcher) checkedTerm(t selector.Term) (predicate, error) {
	matches, err := m.term(t)

	// Skip the check if it is already running for this term, or if there are no hosts to check against.
	if err != nil || m.rechecking || m.hosts == nil {
		return matches, err
	}

	// In the key label.tier, the family is label and the name is tier.
	family, name, dotted := strings.Cut(t.Key, ".")
	family = canonicalKey(family)

	// A term has alternatives if it is part of an "or", or lists several values. Those are checked only in the caller's
	// own selector, and not in the selector of a role that it refers to. Exclusions are checked in both.
	hasAlternatives := m.alternative || len(t.Values) != 1
	needsCheck := m.excluding || (m.isFromCaller() && hasAlternatives)
	asksIfReported := family == keyDocument && !dotted // like -document:packages, where missing data is the point
	if !needsCheck || asksIfReported {
		return matches, nil
	}

	for _, value := range m.unmatched(t, family, matches) {
		text := value
		if t.Key != "" {
			text = t.Key + string(t.Operator) + value
		}

		// There are three levels: a plain warning, an unusual doubt (the term has no effect, but that may be intended), and
		// an unsafe doubt (it is probably a mistake). An exclusion that misses is the dangerous case, because it selects
		// hosts that the user meant to spare. It is unsafe if some host could be expected to have the value, as with a host
		// name. It is only unusual for something like -role:web, which may well match no host at the moment.
		switch freeText := slices.Contains([]string{"", keyName, keyID, keyAddress}, family); {
		case !m.excluding && freeText:
			m.doubt(unusual, fmt.Sprintf("%.80s matches no host", text))
		case !m.excluding:
			m.warn(fmt.Sprintf("%.80s matches no host", text))
		case m.mayBeTypingError(t, family, name):
			m.doubt(unsafe, fmt.Sprintf("-%.80s excludes no host", text))
		default:
			m.doubt(unusual, fmt.Sprintf("-%.80s excludes no host", text))
		}
	}

	// A host can also escape an exclusion because it has not reported the data yet. Record that when it happens.
	return m.trackMissingData(matches), nil
}

// mayBeTypingError reports whether a term compares with a string that hosts can be expected to have.
func (m *matcher) mayBeTypingError(t selector.Term, family, name string) bool {
	switch family {
	case "":
		return true
	case keyRole, keyPackage, keyDrift, keyReason, keyCVE:
		return false
	case keyLabel:
		return t.Operator == selector.Equal && m.someHostHas(keyLabel, name)
	}

	return t.Operator == selector.Equal && m.isFromCaller()
}

// maxUnmatched is how many values of a term are reported.
const maxUnmatched = 10

// unmatched returns up to maxUnmatched values of the selector term t that match none of the hosts that the caller may
// read, so that checkedTerm can warn about likely typos. family is the part of t's key before the dot. whole is the
// predicate of the complete term. It skips plain values from a fixed list, such as states and environments, because a
// typo in those is already a compile error.
func (m *matcher) unmatched(t selector.Term, family string, whole predicate) (texts []string) {
	// Compiling single values again must not count toward the limit of terms, or trigger checks of its own.
	terms := m.terms
	m.rechecking = true
	defer func() {
		m.terms = terms
		m.rechecking = false
	}()

	hasFixedValues := family == keyState || family == keyVulns || canonicalKey(t.Key) == keyAgent ||
		m.objectField(family) != nil
	known := m.identifiersFor(t, family)
	for i, v := range t.Values {
		// Values that no case below checks get the benefit of the doubt.
		found := true
		switch {
		case len(texts) == maxUnmatched:
			return texts
		case hasFixedValues && !v.Pattern:
		case len(t.Values) == 1:
			found = slices.ContainsFunc(m.hosts, whole)
		case known != nil && !v.Pattern:
			found = known[v.Text] || (family == keyID && known[strings.ToUpper(v.Text)])
		// This case scans all hosts for each value, so it is limited to the first values.
		case i < maxChecked:
			matches, err := m.term(selector.Term{Key: t.Key, Operator: t.Operator, Values: []selector.Value{v}})
			found = err != nil || slices.ContainsFunc(m.hosts, matches)
		}

		if !found {
			texts = append(texts, v.Text)
		}
	}

	return texts
}

// identifiersFor returns the names or IDs of all readable hosts if t is a list of names or IDs, and nil otherwise. Such
// lists can be long, and the set saves a scan of all hosts for each value.
func (m *matcher) identifiersFor(t selector.Term, family string) map[string]bool {
	isList := t.Operator == selector.Equal && len(t.Values) > 1
	if !isList || (family != keyName && family != keyID) {
		return nil
	}

	known := make(map[string]bool, len(m.hosts))
	for _, h := range m.hosts {
		m.spend(0)
		if family == keyID {
			known[h.Summary.UUID] = true
		} else {
			known[h.Summary.Name] = true
		}
	}

	return known
}
