package freemarker

import (
	"slices"
	"strings"
)

// primary parses an expression without operators: a literal, a variable, a special variable such as .now, or an
// expression in parentheses.
func (e *exprParser) primary() expr {
	t := e.peek()
	at := place{t.start, t.end}
	switch t.kind {
	case tokNumber:
		e.take()
		d, err := parseDecimal(t.text)
		if err != nil {
			e.failAt(t.start, "%v", err)
		}

		return &literal{at, number(d)}
	case tokRaw:
		e.take()
		return &literal{at, Text(t.text)}
	case tokText:
		e.take()
		return e.p.textLiteral(t)
	case tokName:
		if t.quoted || !isReserved(t.text) {
			e.take()
			return &nameExpr{at, t.text}
		}

		if t.text == "true" || t.text == "false" {
			e.take()
			return &literal{at, Bool(t.text == "true")}
		}
	case tokOp:
		switch t.text {
		case "(":
			e.take()
			x := e.inner()
			e.expect(")")
			return &parenExpr{place{t.start, e.lastEnd()}, x}
		case "[":
			return e.listLiteral()
		case "{":
			return e.objectLiteral()
		case ".":
			return e.special()
		}
	}

	e.unexpected("an expression")
	return nil
}

func specialVariables() []string {
	return []string{"data_model", "globals", "main", "vars", "now", "locale", "error", "namespace", "lang", "locals"}
}

func (e *exprParser) special() expr {
	start := e.take().start
	t := e.word("the name of a special variable")

	// MayUse and other searches of a template's text rely on these being the only spellings.
	name := strings.Replace(t.text, "dataModel", "data_model", 1)
	if slices.Contains(specialVariables(), name) {
		return &special{place{start, t.end}, name}
	}

	e.failAt(t.start, "unknown special variable .%s", t.text)
	return nil
}

func (e *exprParser) listLiteral() expr {
	start := e.take().start
	defer e.enterBrackets()()
	x := &listLiteral{}
	for !e.accept("]") {
		if len(x.items) > 0 {
			e.accept(",")
		}

		x.items = append(x.items, e.expression())
		if !e.isOp("]") && !e.isOp(",") && !e.startsExpression() {
			e.unexpected("\",\" or \"]\"")
		}
	}

	x.place = place{start, e.lastEnd()}
	return x
}

// objectLiteral parses {"key": value, ...}. A comma is accepted in place of the colon.
func (e *exprParser) objectLiteral() expr {
	start := e.take().start

	defer e.enterBrackets()()
	x := &objectLiteral{}
	for !e.accept("}") {
		if len(x.keys) > 0 {
			e.expect(",")
		}

		x.keys = append(x.keys, e.expression())
		if !e.accept(",") {
			e.expect(":")
		}

		x.values = append(x.values, e.expression())
	}

	x.place = place{start, e.lastEnd()}
	return x
}

// textLiteral returns the expression for a quoted string, which may contain interpolations.
func (p *parser) textLiteral(t *token) expr {
	at := place{t.start, t.end}
	if utf16Length(t.text) <= 3 { // too short for an interpolation; the reference does not look for one
		return &literal{at, Text(t.text)}
	}

	parts, plain := p.textParts(t)
	if plain {
		return &literal{at, Text(t.text)}
	}

	return &mixedText{at, parts}
}

// textParts splits a quoted string into literal parts and the expressions of its interpolations. plain is true if there
// aren't any interpolations.
func (p *parser) textParts(t *token) (parts []expr, plain bool) {
	text := t.text
	at := t.start

	// braces holds the offsets of escaped braces, which don't start an interpolation.
	braces := t.braces

	// Escapes make the decoded string shorter than its source, so offsets within it would be wrong. In that case, errors
	// point to the start of the string.
	fixed := at
	if t.end-t.start == len(t.text)+2 {
		fixed = -1
	}

	here := place{at, at}
	plain = true
	for whole := text; text != ""; {
		i := nextInterpolation(text, len(whole)-len(text), braces)
		if i < 0 {
			break
		}

		plain = false
		if i > 0 {
			parts = append(parts, &literal{here, Text(text[:i])})
		}

		l := &exprLexer{
			src:   p.src,
			text:  text,
			pos:   i + 2,
			limit: len(text),
			fixed: fixed,
			base:  at + 1 + len(whole) - len(text),
			end:   endBrace,
		}

		e := &exprParser{p: p, toks: l.all(&arena[token]{}), depth: p.textDepth}

		// Strings can nest inside interpolations. Each level counts as ten levels of expression nesting.
		p.textDepth += 10
		if p.textDepth > maxNesting {
			panic(p.src.errorAt(at, ParsePhase, Limit, "strings nest too deep"))
		}

		x := e.expression()
		e.end()
		p.textDepth -= 10
		start, end := x.span()
		parts = append(parts, &parenExpr{place{start, end}, x})
		text = text[l.pos:]
	}

	if text != "" {
		parts = append(parts, &literal{here, Text(text)})
	}

	return parts, plain
}

// nextInterpolation returns the index of the first ${ or #{ in text, or -1. text starts at offset within its string
// literal. braces lists the offsets of escaped braces in that literal, which don't start an interpolation.
func nextInterpolation(text string, offset int, braces []int) int {
	for i := 0; i+1 < len(text); i++ {
		if (text[i] == '$' || text[i] == '#') && text[i+1] == '{' && !slices.Contains(braces, offset+i+1) {
			return i
		}
	}

	return -1
}
