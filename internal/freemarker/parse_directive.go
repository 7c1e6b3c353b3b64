package freemarker

import (
	"regexp"
	"slices"
	"strings"
)

// assign parses #assign, #global or #local. The tag either holds one or more assignments, as in <#assign a = 1, b++>,
// or names a variable that captures the body's output, as in <#assign a>...</#assign>.
func (p *parser) assign(x *piece) node {
	e := p.exprs(x)
	if x.name == "local" && p.macro == nil {
		p.fail(x.start, "#local belongs into a #macro or #function")
	}

	name := e.nameOrString()
	if e.atEnd() {
		// A capture needs a body, so a self-closing tag must be an incomplete assignment.
		if e.peek().text == "/>" {
			e.unexpected(`"="`)
		}

		n := &captureNode{place: place{x.start, x.end}, scope: x.name, name: name}
		n.body = p.block(x)
		p.close(x)
		return n
	}

	var assignments nodes
	for {
		assignments = append(assignments, e.assignment(x, name))
		e.accept(",") // the comma is optional
		if e.atEnd() {
			return assignments
		}

		if e.isWord("in") {
			panic(p.src.errorAt(e.peek().start, ParsePhase, Unsupported, "#assign ... in a namespace is not supported here"))
		}

		name = e.nameOrString()
	}
}

// nameOrString consumes the name of a variable or macro that is being defined. The name may be quoted.
func (e *exprParser) nameOrString() string {
	if t := e.peek(); t.kind == tokText || t.kind == tokRaw {
		return e.take().text
	}

	return e.name("a name")
}

// assignment parses the operator and the value that follow the variable name in the tag x.
func (e *exprParser) assignment(x *piece, name string) *assignNode {
	n := &assignNode{place: place{x.start, x.end}, scope: x.name, name: name}
	op := e.peek()
	if op.kind != tokOp {
		e.unexpected(`"="`)
	}

	switch op.text {
	case "++", "--":
		e.take()
		n.op = op.text[:1]
		n.value = &literal{place{op.start, op.end}, Int(1)}
	case "=", "+=", "-=", "*=", "/=", "%=":
		e.take()
		n.op = strings.TrimSuffix(op.text, "=")
		n.value = e.expression()
	default:
		e.unexpected(`"="`)
	}

	return n
}

// nodes is several nodes in place of one.
type nodes []node

// switchTag parses a #switch with its #case clauses and at most one #default. Only white space and comments may precede
// the first clause, and clauses have no closing tags.
func (p *parser) switchTag(x *piece) node {
	n := &switchNode{of: p.soleExpression(x), place: place{x.start, x.end}}

	// This permits #break inside the cases.
	p.inSwitch++
	defer func() { p.inSwitch-- }()

	for _, before := range p.block(x) {
		if t, ok := before.(*textNode); !ok || !allBlank(t.text) {
			p.fail(x.start, "nothing may stand between <#switch> and its first <#case>")
		}
	}

	defaults := 0
	for p.at("case") || p.at("default") {
		tag := p.pieces[p.i]
		p.i++
		c := switchCase{place: place{tag.start, tag.end}}
		if tag.name == "case" {
			c.value = p.soleExpression(tag)
		} else {
			p.expectNoArgs(tag)
			defaults++
			if defaults > 1 {
				p.fail(tag.start, "a #switch has only one #default")
			}
		}

		c.body = p.block(x)
		if p.i < len(p.pieces) && p.pieces[p.i].kind == pieceClose &&
			(p.pieces[p.i].name == "case" || p.pieces[p.i].name == "default") {
			p.fail(p.pieces[p.i].start, "</#%s> closes nothing", p.pieces[p.i].name)
		}

		n.cases = append(n.cases, c)
	}

	p.close(x)
	return n
}

// define parses a #macro or #function definition, and records it in p.macros so that it can be called before its
// position in the template. Parameters may have defaults, and the last may be a catch-all (rest...). Parentheses and
// commas in the parameter list are optional.
func (p *parser) define(x *piece) node {
	if p.macro != nil {
		p.fail(x.start, "a #%s may not be defined inside another", x.name)
	}

	e := p.exprs(x)
	m := &macroNode{place: place{x.start, x.end}, function: x.name == "function"}
	m.name = e.nameOrString()

	parens := e.accept("(")
	seen := map[string]bool{}
	for !e.atEnd() && !e.isOp(")") {
		at := e.peek().start
		a := param{name: e.name("the name of a parameter")}
		if seen[a.name] || m.rest != "" {
			e.failAt(at, "the parameter %q is there twice, or follows the one that takes the rest", a.name)
		}

		seen[a.name] = true
		switch {
		case e.accept("..."):
			m.rest = a.name
		case e.accept("="):
			a.fallback = e.expression()
			fallthrough
		default:
			m.params = append(m.params, a)
		}

		e.accept(",")
	}

	if parens {
		e.expect(")")
	}

	e.end()
	m.body = p.isolated(m, x)
	p.close(x)
	p.macros = append(p.macros, m)
	return m
}

func (p *parser) nested(x *piece) node {
	if p.macro == nil || p.macro.function {
		p.fail(x.start, "#nested belongs into a #macro")
	}

	e := p.exprs(x)
	n := &nestedNode{place: place{x.start, x.end}}
	for !e.atEnd() {
		n.args = append(n.args, e.expression())
		if !e.accept(",") && !e.atEnd() && !e.startsExpression() {
			e.unexpected("the end")
		}
	}

	return n
}

func (p *parser) returnTag(x *piece) node {
	if p.macro == nil {
		p.fail(x.start, "#return belongs into a #macro or #function")
	}

	e := p.exprs(x)
	if e.atEnd() {
		if p.macro.function {
			e.unexpected("the value that the #function returns")
		}

		return &returnNode{}
	}

	if !p.macro.function {
		p.fail(x.start, "a #macro returns no value; make it a #function")
	}

	n := &returnNode{value: e.expression()}
	e.end()
	return n
}

// call parses a macro call, <@name args; vars>, with its body unless the tag is self-closing. The arguments are
// positional or name=value pairs. The variables after the semicolon receive the values that the macro passes to
// #nested.
func (p *parser) call(x *piece) node {
	args := p.exprs(x)

	// Spaces separate the macro's name from its arguments, and positional arguments from each other.
	args.narrow = true
	args.tight = true
	n := &callNode{place: place{x.start, x.end}}
	n.macro = args.unary()
	args.tight = false
	for !args.atEnd() && !args.isOp(";") {
		t := args.peek()
		if t.kind == tokName && args.toks[args.i+1].kind == tokOp && args.toks[args.i+1].text == "=" {
			// Skip the name and the "=". The value of a named argument may contain spaces.
			args.i += 2
			args.narrow = false
			value := args.expression()
			n.named = append(n.named, namedArg{place{t.start, t.end}, t.text, value})
			continue
		}

		if len(n.named) > 0 {
			args.unexpected("name=value, or the end")
		}

		if len(n.args) > 0 {
			args.accept(",")
		}

		n.args = append(n.args, args.expression())
	}

	if args.accept(";") {
		for !args.atEnd() {
			n.vars = append(n.vars, args.name("the name of a loop variable"))
			args.accept(",")
		}
	}

	closed := args.peek().text == "/>"
	args.end()
	if closed {
		return n
	}

	n.block = true
	inList := p.inList
	inSwitch := p.inSwitch
	n.body = p.block(x)
	p.inList = inList
	p.inSwitch = inSwitch
	p.closeCall(x, n)
	return n
}

// closeCall consumes the closing tag of the macro call n, which the tag x opened. The tag is either </@>, or repeats
// the macro's name as it was written in x.
func (p *parser) closeCall(x *piece, n *callNode) {
	if p.i >= len(p.pieces) {
		p.unclosed(x)
	}

	end := p.pieces[p.i]
	line, _ := p.src.position(x.start)
	if end.kind != pieceCallEnd {
		if isClause(end) {
			p.failStray(end)
		}

		p.fail(end.start, "</@> was expected here, as the <@...> of line %d is still open", line)
	}

	e := p.exprs(end)
	if !e.atEnd() {
		start, stop := n.macro.span()
		from := e.peek().start
		for !e.atEnd() && e.peek().kind != tokError {
			e.take()
		}

		e.end()
		if closingName := p.src.snippet(from, e.lastEnd()); closingName != p.src.snippet(start, stop) {
			p.fail(end.start, "</@%s> does not fit the <@...> of line %d", closingName, line)
		}
	}

	p.i++
}

func (p *parser) stop(x *piece) node {
	e := p.exprs(x)
	n := &stopNode{place: place{x.start, x.end}}
	if !e.atEnd() {
		n.text = e.expression()
		e.end()
	}

	return n
}

func supportedSettings() []string {
	return []string{"number_format", "boolean_format", "locale", "time_zone", "url_escaping_charset"}
}

func (p *parser) setting(x *piece) node {
	e := p.exprs(x)
	at := e.peek().start
	n := &settingNode{place: place{x.start, x.end}, name: snakeCase(e.name("the name of a setting"))}
	if !slices.Contains(supportedSettings(), n.name) {
		panic(p.src.errorAt(at, ParsePhase, Unsupported, "the setting %s is not supported here", n.name))
	}

	e.expect("=")
	n.value = e.expression()
	e.end()
	return n
}

func (p *parser) attempt(x *piece) node {
	p.expectNoArgs(x)
	n := &attemptNode{body: p.block(x)}
	if !p.at("recover") {
		p.fail(p.pieces[min(p.i, len(p.pieces)-1)].start, "#attempt needs a #recover")
	}

	p.expectNoArgs(p.pieces[p.i])
	p.i++
	n.recover = p.block(x)
	if p.i < len(p.pieces) && p.pieces[p.i].kind == pieceClose && p.pieces[p.i].name == "recover" {
		p.i++
		return n
	}

	p.close(x)
	return n
}

// escape parses <#escape x as expr> or <#noescape>. Escaping is resolved while parsing: each interpolation in the body
// is wrapped in the innermost rule in p.escapes (see escaped). A nested #escape builds on the enclosing rule, and
// #noescape suspends the innermost rule.
func (p *parser) escape(x *piece) node {
	before := p.escapes
	if x.name == "escape" {
		e := p.exprs(x)
		rule := escapeRule{name: e.name("a name")}
		e.expectWord("as")
		rule.body = p.escaped(e.expression())
		e.end()

		// Limit the capacity, so that append cannot overwrite a rule that an enclosing #noescape has only hidden.
		p.escapes = append(before[:len(before):len(before)], rule)
	} else {
		p.expectNoArgs(x)
		if len(before) == 0 {
			p.fail(x.start, "#noescape belongs into #escape")
		}

		p.escapes = before[:len(before)-1]
	}

	body := nodes(p.block(x))
	p.escapes = before
	p.close(x)
	return body
}

// escaped wraps the expression of an interpolation in the rule of the enclosing #escape, if there is one.
func (p *parser) escaped(of expr) expr {
	if len(p.escapes) == 0 {
		return of
	}

	rule := p.escapes[len(p.escapes)-1]
	start, end := of.span()
	return &escapedExpr{place: place{start, end}, name: rule.name, body: rule.body, of: of}
}

// escapedExpr is an interpolation inside an #escape. It evaluates body, the escape rule, with the variable name bound
// to the expression of.
type escapedExpr struct {
	place
	name     string
	body, of expr
}

// numberInterp parses the legacy numeric interpolation #{n} or #{n; m1M2}, where m sets the minimum and M the maximum
// number of decimals.
func (p *parser) numberInterp(x *piece) node {
	e := p.exprs(x)

	// If this fails to parse, let the error say how to keep the text literal.
	e.shell = true

	// A maximum of -1 means that there is no format.
	n := &interpNode{place: place{x.start, x.end}, of: e.expression(), format: &hashFormat{0, -1}}
	if e.accept(";") {
		t := e.peek()
		m := regexp.MustCompile(`^(?:m(\d))?(?:M(\d))?$`).FindStringSubmatch(t.text)
		if t.kind != tokName || m == nil {
			e.unexpected("a format such as m2 or m1M3")
		}

		e.take()
		n.format.max = 50
		if m[1] != "" {
			n.format.min = int(m[1][0] - '0')
			n.format.max = n.format.min
		}

		if m[2] != "" {
			n.format.max = int(m[2][0] - '0')
		}

		if n.format.min > n.format.max {
			e.failAt(t.start, "the least number of decimals is above the most")
		}
	}

	e.end()
	return n
}
