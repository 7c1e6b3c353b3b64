// Package selector parses host selectors, such as `app:web env:prod -state:ready`. It handles only the syntax, and
// leaves the meaning of keys to its callers.
package selector

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Limits of a selector.
const (
	maxLength = 512 << 10 // bytes; the ids of 10,000 hosts fit
	maxWord   = 1024      // bytes of a key or a value
	maxTerms  = 100
)

const spaces = " \t\r\n"

// Node is a part of a selector: And, Or, Not or Term.
type Node interface{ node() }

type (
	// And matches what all of its nodes match. Without nodes it matches everything.
	And []Node
	// Or matches what any of its nodes matches.
	Or []Node
	// Not matches what its node does not match.
	Not struct{ Node Node }
	// Term compares the values of a key with any of the given ones. A word that stands alone has neither key nor operator.
	Term struct {
		Key      string
		Operator Operator
		Values   []Value
	}
)

func (And) node()  {}
func (Or) node()   {}
func (Not) node()  {}
func (Term) node() {}

// Operator is Equal, "<", "<=", ">" or ">=".
type Operator string

// Equal is the operator of key:value.
const Equal Operator = ":"

// Holds reports whether the operator accepts the result of a comparison: negative, zero or positive.
func (o Operator) Holds(order int) bool {
	switch o {
	case "<":
		return order < 0
	case "<=":
		return order <= 0
	case ">":
		return order > 0
	case ">=":
		return order >= 0
	}

	return order == 0
}

// Value is a value of a term.
type Value struct {
	Text    string
	Pattern bool // it has * or ? outside of quotes
}

// Parse returns the tree of a selector. Errors are written for the person who typed it.
func Parse(text string) (Node, error) {
	if len(text) > maxLength || !utf8.ValidString(text) {
		return nil, fmt.Errorf("the selector must be UTF-8 text of at most %d KiB", maxLength>>10)
	}

	p := &parser{rest: strings.TrimLeft(text, spaces)}
	if p.rest == "" {
		return And{}, nil
	}

	node, err := p.alternatives()
	if err == nil && p.rest != "" {
		return nil, errors.New("a ) has no ( before it")
	}

	return node, err
}

// ValuesOf returns the values of all terms with a key.
func ValuesOf(node Node, key string) (values []Value) {
	switch node := node.(type) {
	case And:
		for _, part := range node {
			values = append(values, ValuesOf(part, key)...)
		}
	case Or:
		return ValuesOf(And(node), key)
	case Not:
		return ValuesOf(node.Node, key)
	case Term:
		if strings.EqualFold(node.Key, key) {
			return node.Values
		}
	}

	return values
}

type parser struct {
	rest  string
	terms int
	// onValue, if set, is called for each value with the lengths of the unparsed text before and after it.
	onValue func(key string, value Value, restBefore, restAfter int)
}

// take skips a prefix, and reports whether it was there.
func (p *parser) take(prefix string) (found bool) {
	p.rest, found = strings.CutPrefix(p.rest, prefix)
	return found
}

// keyword skips spaces and a whole word in any case, and reports whether it was there.
func (p *parser) keyword(word string) bool {
	p.rest = strings.TrimLeft(p.rest, spaces)
	n := len(word)
	if len(p.rest) < n || !strings.EqualFold(p.rest[:n], word) ||
		(len(p.rest) > n && !strings.Contains(spaces+"(", p.rest[n:n+1])) {
		return false
	}

	p.rest = strings.TrimLeft(p.rest[n:], spaces)
	return true
}

// alternatives parses operands up to the end of the input or a closing parenthesis. Adjacent operands are joined by an
// implicit "and", which binds tighter than "or".
func (p *parser) alternatives() (Node, error) {
	var either Or
	var all And
	for {
		node, err := p.operand()
		if err != nil {
			return nil, err
		}

		all = append(all, node)
		switch {
		case p.keyword("or"), p.keyword("||"):
			either = append(either, all)
			all = nil
		case p.keyword("and"), p.keyword("&&"):
		case p.rest != "" && p.rest[0] != ')':
		case either == nil:
			return all, nil
		default:
			return append(either, all), nil
		}
	}
}

// operand parses a negation, a parenthesized group or a term. Every operand counts toward maxTerms, which also
// bounds the depth of the recursion.
func (p *parser) operand() (Node, error) {
	p.terms++
	if p.terms > maxTerms {
		return nil, fmt.Errorf("there are more than %d terms: list several values of one key as key:a,b", maxTerms)
	}

	switch {
	// There are three ways to write a negation. "!=" is an operator instead.
	case p.keyword("not"), p.take("-"), !strings.HasPrefix(p.rest, "!=") && p.take("!"):
		node, err := p.operand()
		return Not{node}, err
	case p.take("("):
		node, err := p.alternatives()
		if err != nil {
			return nil, err
		}

		if !p.take(")") {
			return nil, errors.New("a ( is not closed")
		}

		return node, nil
	case p.keyword("or"), p.keyword("and"):
		return nil, errors.New(`"or" and "and" stand between two terms: put them in double quotes to search for them`)
	case p.take("{"):
		return nil, errors.New("a term cannot start with {: write terms like fact.cpus>4, and group them with parentheses")
	case p.rest == "" || p.rest[0] == ')':
		return nil, errors.New("a term is missing at the end or before a ): add a word or key:value there")
	}

	return p.term()
}

// term parses a key, an operator and a list of values, such as env:prod,test or cpus>=4. Without an operator, the input
// is a list of bare search words, and the Term has no key. The operator != produces a Term inside a Not.
//
// As in Kubernetes, tier=web and tier!=web compare a label, and a comma joins such terms.
func (p *parser) term() (Node, error) {
	start := p.rest
	key, err := p.word(":<>=!")
	if err != nil {
		return nil, err
	}

	if key.Text == "" {
		return nil, fmt.Errorf("a key is missing before %.20q: write key:value or key<value without spaces", start)
	}

	isLabel := !strings.Contains(key.Text, ".") && (strings.HasPrefix(p.rest, "=") || strings.HasPrefix(p.rest, "!="))
	if isLabel {
		key.Text = "label." + key.Text
	}

	operator, negated := p.operator()
	if operator == "" {
		// The word was not a key after all, so parse it again as a value.
		search := parser{rest: start} // without onValue, because search words have no key
		values, err := search.values(key.Text, false)
		p.rest = search.rest
		return Term{Values: values}, err
	}

	if operator == Equal && !negated {
		// key:name<value is key.name<value, as in package:openssl<3 and label:tier=web.
		// Parse ahead on a copy, and keep the result only if a second operator follows.
		ahead := *p
		if name, err := ahead.word(",<>=!"); err == nil && name.Text != "" && !strings.Contains(key.Text, ".") {
			if second, not := ahead.operator(); second != "" {
				*p = ahead
				key.Text = key.Text + "." + name.Text
				operator = second
				negated = not
			}
		}
	}

	values, err := p.values(key.Text, isLabel)
	if negated {
		return Not{Term{key.Text, operator, values}}, err
	}

	return Term{key.Text, operator, values}, err
}

// operator parses an operator, which may follow a colon. It returns "" if there is none.
func (p *parser) operator() (operator Operator, negated bool) {
	colon := p.take(":")
	for _, operator := range []Operator{"<=", ">=", "<", ">"} {
		if p.take(string(operator)) {
			return operator, false
		}
	}

	negated = p.take("!=")
	if negated || p.take("==") || p.take("=") || colon {
		return Equal, negated
	}

	return "", false
}

// values parses a list of values. If isLabel is set, the list ends before another comparison, as in tier=web,zone=eu.
func (p *parser) values(key string, isLabel bool) ([]Value, error) {
	var values []Value
	for more := true; more; more = p.take(",") {
		if isLabel && len(values) > 0 && p.startsComparison() {
			break
		}

		before := len(p.rest)
		value, err := p.word(",")
		if err != nil {
			return nil, err
		}

		if len(p.rest) == before {
			return nil, fmt.Errorf(`a value is missing after %.60q: add one without a space before it, or * for any`, key)
		}

		if p.onValue != nil {
			p.onValue(key, value, before, len(p.rest))
		}

		values = append(values, value)
	}

	return values, nil
}

// startsComparison reports whether the next word is followed by = or !=.
func (p *parser) startsComparison() bool {
	ahead := *p
	word, err := ahead.word(",=")
	return err == nil && word.Text != "" && strings.HasPrefix(ahead.rest, "=")
}

// word parses a word up to a space, a closing parenthesis, or a character in stops. Within quotes, those characters and
// the wildcards are literal, and a backslash escapes the next character. A single quote opens a quotation only at the
// start of a word, so that apostrophes need no escaping.
func (p *parser) word(stops string) (Value, error) {
	var text []byte
	var quote byte
	pattern := false
	ends := spaces + ")" + stops
	for ; p.rest != "" && (quote != 0 || strings.IndexByte(ends, p.rest[0]) < 0); p.rest = p.rest[1:] {
		switch c := p.rest[0]; {
		case quote == 0 && (c == '"' || (c == '\'' && len(text) == 0)):
			quote = c
		case quote == 0:
			text = append(text, c)
			pattern = pattern || c == '*' || c == '?'
		case c == quote:
			quote = 0
		case c == '\\' && len(p.rest) > 1:
			p.rest = p.rest[1:]
			text = append(text, p.rest[0])
		default:
			text = append(text, c)
		}
	}

	switch {
	case quote != 0:
		return Value{}, fmt.Errorf("a quote is not closed: add %c", quote)
	case len(text) > maxWord:
		return Value{}, fmt.Errorf("the word that begins with %.20q has more than %d bytes", text, maxWord)
	}

	return Value{string(text), pattern}, nil
}

// Match reports whether a whole text matches a pattern, in which * stands for any characters and ? for one. Unlike in
// path.Match, slashes and brackets are ordinary characters.
func Match(pattern, text string) bool {
	// After a mismatch, let the most recent * consume one more character and try again. Earlier stars never need to be
	// revisited.
	var afterStar, retry string
	starred := false
	for text != "" {
		switch {
		case pattern == "*":
			return true
		case strings.HasPrefix(pattern, "*"):
			pattern = pattern[1:]
			afterStar = pattern
			retry = text
			starred = true
		case strings.HasPrefix(pattern, "?"):
			pattern = pattern[1:]
			text = skipRune(text)
		case pattern != "" && pattern[0] == text[0]:
			pattern = pattern[1:]
			text = text[1:]
		case starred:
			retry = skipRune(retry)
			pattern = afterStar
			text = retry
		default:
			return false
		}
	}

	return strings.Trim(pattern, "*") == ""
}

func skipRune(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return text[size:]
}
