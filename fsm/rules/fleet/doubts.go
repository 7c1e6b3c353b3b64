package fleet

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/selector"
)

// doubt says how likely a selector matches other hosts than its author means.
type doubt int

const (
	// unusual is a part without an effect that may well be right, like -label.hold:yes while no host is on hold.
	unusual doubt = iota + 1
	// unsafe is a part that may select hosts that were to be spared.
	unsafe
)

// doubt records a reason to ask before an action.
func (q *query) doubt(level doubt, reason string) {
	q.doubts = max(q.doubts, level)
	q.warn(reason)
}

// negated compiles the operand of a negation, however that is written.
func (q *query) negated(compile func() (predicate, error)) (predicate, error) {
	q.excluding = !q.excluding
	defer func() { q.excluding = !q.excluding }()
	return compile()
}

// amongAlternatives marks the terms that are compiled until end is called as alternatives.
func (q *query) amongAlternatives() (end func()) {
	was := q.alternative
	q.alternative = true
	return func() { q.alternative = was }
}

// noteLack records that the host under evaluation has not reported something, if lacks is true.
func (q *query) noteLack(lacks bool, what string) {
	if lacks {
		q.lacks = what
	}
}

// sparing returns matches. As part of an exclusion, the result also notes if the host lacks the data that could spare
// it.
func (q *query) sparing(matches predicate) predicate {
	if !q.excluding || q.rechecking || q.hosts == nil {
		return matches
	}

	return func(h *Host) bool {
		q.lacks = ""
		spared := matches(h)
		if !spared && q.lacks != "" {
			q.unspared = q.lacks
		}

		return spared
	}
}

// checkSpares records a doubt if an excluded condition matches no host.
func (q *query) checkSpares(matches predicate, text string) {
	if !q.rechecking && !slices.ContainsFunc(q.hosts, matches) {
		q.doubt(unusual, text+" excludes no host")
	}
}

// maxChecked is how many values of a term are checked, except for names and ids. Longer lists are not typed by hand.
const maxChecked = 20

// checkedTerm compiles a term, and records a doubt for each of its values that is excluded, or is one of several, and
// matches no host. Such a value may be a typing error.
func (q *query) checkedTerm(t selector.Term) (predicate, error) {
	matches, err := q.term(t)
	if err != nil || q.rechecking || q.hosts == nil {
		return matches, err
	}

	family, name, dotted := strings.Cut(t.Key, ".")
	family = canonicalKey(family)
	q.excludesLabel = q.excludesLabel || (q.excluding && family == keyLabel)
	if (!q.excluding && (!q.typed() || (!q.alternative && len(t.Values) == 1))) || (family == keyDocument && !dotted) {
		return matches, nil
	}

	for _, value := range q.unmatched(t, family, matches) {
		text := value
		if t.Key != "" {
			text = t.Key + string(t.Operator) + value
		}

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

	return q.sparing(matches), nil
}

// mayBeTypingError reports whether a term compares with a string that hosts can be expected to have.
func (q *query) mayBeTypingError(t selector.Term, family, name string) bool {
	switch family {
	case "":
		return true
	case keyRole, keyPackage, keyDrift, keyReason:
		return false
	case keyLabel:
		return t.Operator == selector.Equal && q.someHostHas(keyLabel, name)
	}

	return t.Operator == selector.Equal && q.typed()
}

// maxUnmatched is how many values of a term are reported.
const maxUnmatched = 10

// unmatched returns values of a term that no host matches. It leaves out words from a fixed list, such as states and
// environments, since a typing error in them is refused.
func (q *query) unmatched(t selector.Term, family string, whole predicate) (texts []string) {
	terms := q.terms
	q.rechecking = true
	defer func() {
		q.terms = terms
		q.rechecking = false
	}()

	listed := family == keyState || canonicalKey(t.Key) == keyAgent || q.objectField(family) != nil
	var known map[string]bool // names or ids
	if t.Operator == selector.Equal && len(t.Values) > 1 && (family == keyName || family == keyID) {
		known = make(map[string]bool, len(q.hosts))
		for _, h := range q.hosts {
			q.spend(0)
			if family == keyID {
				known[h.Summary.UUID] = true
			} else {
				known[h.Summary.Name] = true
			}
		}
	}

	for i, v := range t.Values {
		found := true
		switch {
		case len(texts) == maxUnmatched:
			return texts
		case listed && !v.Pattern:
		case len(t.Values) == 1:
			found = slices.ContainsFunc(q.hosts, whole)
		case known != nil && !v.Pattern:
			found = known[v.Text] || (family == keyID && known[strings.ToUpper(v.Text)])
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
