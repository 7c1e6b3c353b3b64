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

// doubt raises the query's doubt to at least level, and adds the reason as a warning.
func (q *query) doubt(level doubt, reason string) {
	q.doubts = max(q.doubts, level)
	q.warn(reason)
}

// negated calls compile for the operand of a negation. Every form of negation must go through it, so that the checks of
// exclusions apply to all of them.
func (q *query) negated(compile func() (predicate, error)) (predicate, error) {
	q.excluding = !q.excluding
	defer func() { q.excluding = !q.excluding }()
	return compile()
}

// amongAlternatives marks the terms that are compiled until end is called as alternatives.
func (q *query) amongAlternatives() (end func()) {
	old := q.alternative
	q.alternative = true
	return func() { q.alternative = old }
}

// noteMissing records, if lacks is true, that the host being evaluated has not reported the data that what describes.
func (q *query) noteMissing(lacks bool, what string) {
	if lacks {
		q.missing = what
	}
}

// trackMissingData wraps a predicate that is part of an exclusion. If a host escapes the exclusion while lacking the
// data that the predicate reads, the wrapper records that in q.missingForExclusion. Outside of exclusions, it returns
// matches unchanged.
func (q *query) trackMissingData(matches predicate) predicate {
	if !q.excluding || q.rechecking || q.hosts == nil {
		return matches
	}

	return func(h *Host) bool {
		q.missing = ""
		spared := matches(h)
		if !spared && q.missing != "" {
			q.missingForExclusion = q.missing
		}

		return spared
	}
}

// checkExcludesAny records a doubt if a negated condition, described by text, excludes no host.
func (q *query) checkExcludesAny(matches predicate, text string) {
	if !q.rechecking && !slices.ContainsFunc(q.hosts, matches) {
		q.doubt(unusual, text+" excludes no host")
	}
}

// maxChecked is how many values of a term are checked, except for names and ids. Longer lists are not typed by hand.
const maxChecked = 20

// checkedTerm compiles a term of a host selector, such as label.tier:web, and checks it for likely typos. A mistyped
// value matches no host. In a single positive term the user notices that, because the result is empty. In an exclusion
// (a negated term) or among alternatives it would go unnoticed, so there checkedTerm records a warning or a doubt for
// each value that matches no host. A doubt makes actions ask for confirmation.
func (q *query) checkedTerm(t selector.Term) (predicate, error) {
	matches, err := q.term(t)

	// Skip the check if it is already running for this term, or if there are no hosts to check against.
	if err != nil || q.rechecking || q.hosts == nil {
		return matches, err
	}

	// In the key label.tier, the family is label and the name is tier.
	family, name, dotted := strings.Cut(t.Key, ".")
	family = canonicalKey(family)

	// A term has alternatives if it is part of an "or", or lists several values. Those are checked only in the caller's
	// own selector, and not in the selector of a role that it refers to. Exclusions are checked in both.
	hasAlternatives := q.alternative || len(t.Values) != 1
	needsCheck := q.excluding || (q.isFromCaller() && hasAlternatives)
	asksIfReported := family == keyDocument && !dotted // like -document:packages, where missing data is the point
	if !needsCheck || asksIfReported {
		return matches, nil
	}

	for _, value := range q.unmatched(t, family, matches) {
		text := value
		if t.Key != "" {
			text = t.Key + string(t.Operator) + value
		}

		// There are three levels: a plain warning, an unusual doubt (the term has no effect, but that may be intended), and
		// an unsafe doubt (it is probably a mistake). An exclusion that misses is the dangerous case, because it selects
		// hosts that the user meant to spare. It is unsafe if some host could be expected to have the value, as with a host
		// name. It is only unusual for something like -role:web, which may well match no host at the moment.
		switch freeText := slices.Contains([]string{"", keyName, keyID, keyAddress}, family); {
		case !q.excluding && freeText:
			q.doubt(unusual, fmt.Sprintf("%.80s matches no host", text))
		case !q.excluding:
			q.warn(fmt.Sprintf("%.80s matches no host", text))
		case q.mayBeTypingError(t, family, name):
			q.doubt(unsafe, fmt.Sprintf("-%.80s excludes no host", text))
		default:
			q.doubt(unusual, fmt.Sprintf("-%.80s excludes no host", text))
		}
	}

	// A host can also escape an exclusion because it has not reported the data yet. Record that when it happens.
	return q.trackMissingData(matches), nil
}

// mayBeTypingError reports whether a term compares with a string that hosts can be expected to have.
func (q *query) mayBeTypingError(t selector.Term, family, name string) bool {
	switch family {
	case "":
		return true
	case keyRole, keyPackage, keyDrift, keyReason, keyCVE:
		return false
	case keyLabel:
		return t.Operator == selector.Equal && q.someHostHas(keyLabel, name)
	}

	return t.Operator == selector.Equal && q.isFromCaller()
}

// maxUnmatched is how many values of a term are reported.
const maxUnmatched = 10

// unmatched returns up to maxUnmatched values of the selector term t that match none of the hosts that the caller may
// read, so that checkedTerm can warn about likely typos. family is the part of t's key before the dot. whole is the
// predicate of the complete term. It skips plain values from a fixed list, such as states and environments, because a
// typo in those is already a compile error.
func (q *query) unmatched(t selector.Term, family string, whole predicate) (texts []string) {
	// Compiling single values again must not count toward the limit of terms, or trigger checks of its own.
	terms := q.terms
	q.rechecking = true
	defer func() {
		q.terms = terms
		q.rechecking = false
	}()

	hasFixedValues := family == keyState || family == keyVulns || canonicalKey(t.Key) == keyAgent ||
		q.objectField(family) != nil
	known := q.identifiersFor(t, family)
	for i, v := range t.Values {
		// Values that no case below checks get the benefit of the doubt.
		found := true
		switch {
		case len(texts) == maxUnmatched:
			return texts
		case hasFixedValues && !v.Pattern:
		case len(t.Values) == 1:
			found = slices.ContainsFunc(q.hosts, whole)
		case known != nil && !v.Pattern:
			found = known[v.Text] || (family == keyID && known[strings.ToUpper(v.Text)])
		// This case scans all hosts for each value, so it is limited to the first values.
		case i < maxChecked:
			matches, err := q.term(selector.Term{Key: t.Key, Operator: t.Operator, Values: []selector.Value{v}})
			found = err != nil || slices.ContainsFunc(q.hosts, matches)
		}

		if !found {
			texts = append(texts, v.Text)
		}
	}

	return texts
}

// identifiersFor returns the names or IDs of all readable hosts if t is a list of names or IDs, and nil otherwise. Such
// lists can be long, and the set saves a scan of all hosts for each value.
func (q *query) identifiersFor(t selector.Term, family string) map[string]bool {
	isList := t.Operator == selector.Equal && len(t.Values) > 1
	if !isList || (family != keyName && family != keyID) {
		return nil
	}

	known := make(map[string]bool, len(q.hosts))
	for _, h := range q.hosts {
		q.spend(0)
		if family == keyID {
			known[h.Summary.UUID] = true
		} else {
			known[h.Summary.Name] = true
		}
	}

	return known
}
