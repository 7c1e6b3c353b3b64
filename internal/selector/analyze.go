package selector

import "strings"

// CanMatch reports whether a selector can match something of which only some terms can be decided. decide returns
// whether a term matches, or false for known if that depends on more than the caller knows.
func CanMatch(node Node, decide func(term Term) (matches, known bool)) bool {
	canMatch, _ := outcomes(node, decide)
	return canMatch
}

// outcomes reports whether a node can be true, and whether it can be false.
func outcomes(node Node, decide func(Term) (matches, known bool)) (canMatch, canFail bool) {
	switch node := node.(type) {
	case And:
		canMatch = true
		for _, part := range node {
			matches, fails := outcomes(part, decide)
			canMatch = canMatch && matches
			canFail = canFail || fails
		}

		return canMatch, canFail
	case Or:
		canFail = true
		for _, part := range node {
			matches, fails := outcomes(part, decide)
			canMatch = canMatch || matches
			canFail = canFail && fails
		}

		return canMatch, canFail
	case Not:
		canFail, canMatch = outcomes(node.Node, decide)
		return canMatch, canFail
	case Term:
		if matches, known := decide(node); known {
			return matches, !matches
		}
	}

	return true, true
}

// ReplaceValues returns a selector in which some values are replaced, and everything else is as it was written. replace
// is called for each value of a key that is not a pattern. It returns the new value, already quoted, or false to keep
// the old one. An invalid selector is returned unchanged.
func ReplaceValues(text string, replace func(key, value string) (string, bool)) string {
	if _, err := Parse(text); err != nil {
		return text
	}

	var out strings.Builder
	copied := 0
	p := &parser{rest: strings.TrimLeft(text, spaces)}
	p.onValue = func(key string, value Value, restBefore, restAfter int) {
		if value.Pattern {
			return
		}

		if replacement, ok := replace(key, value.Text); ok {
			out.WriteString(text[copied : len(text)-restBefore])
			out.WriteString(replacement)
			copied = len(text) - restAfter
		}
	}

	// Only an empty selector fails here, and it has no values.
	_, _ = p.alternatives()
	return out.String() + text[copied:]
}
