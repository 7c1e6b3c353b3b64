package freemarker

import "strings"

// exprParser parses the tokens of one tag or interpolation. It reports errors by panicking with *Error.
type exprParser struct {
	p      *parser
	toks   []token
	i      int
	depth  int
	tight  bool // a space before a postfix operator ends the expression, as in <@name (a)>
	narrow bool // a space after ! ends the expression, as in <@call a! b>
	shell  bool // errors should hint that this ${...} may be meant for a shell
}

func (e *exprParser) peek() *token { return &e.toks[e.i] }

func (e *exprParser) take() *token {
	t := &e.toks[e.i]
	if e.i < len(e.toks)-1 {
		e.i++
	}

	return t
}

func (e *exprParser) failAt(at int, format string, args ...any) {
	e.failAtToken(at, "", format, args...)
}

func (e *exprParser) failAtToken(at int, token, format string, args ...any) {
	err := e.p.src.errorAt(at, ParsePhase, Syntax, format, args...)
	err.Token = token
	if e.shell {
		err.Hint = "if this is a shell's ${...}, put it in <#noparse> or give the template other delimiters"
	}

	panic(err)
}

// unexpected fails at the next token.
func (e *exprParser) unexpected(want string) {
	t := e.peek()
	switch {
	case t.kind == tokError:
		err := *t.err
		if e.shell {
			err.Hint = "if this is a shell's ${...}, put it in <#noparse> or give the template other delimiters"
		}

		panic(&err)
	case t.kind == tokEnd:
		e.failAt(t.start, "%s is missing here", want)
	}

	text := strings.ToValidUTF8(e.p.src.snippet(t.start, t.end), "?")
	e.failAtToken(t.start, text, "unexpected %q, where %s was expected", text, want)
}

func (e *exprParser) isOp(op string) bool {
	t := e.peek()
	return t.kind == tokOp && t.text == op
}

func (e *exprParser) accept(op string) bool {
	if e.isOp(op) {
		e.take()
		return true
	}

	return false
}

func (e *exprParser) expect(op string) {
	if !e.accept(op) {
		e.unexpected("\"" + op + "\"")
	}
}

func (e *exprParser) isWord(w string) bool {
	t := e.peek()
	return t.kind == tokName && !t.quoted && t.text == w
}

// expectWord takes a keyword, such as the "as" of a loop.
func (e *exprParser) expectWord(w string) {
	if !e.isWord(w) {
		e.unexpected("\"" + w + "\"")
	}

	e.take()
}

func (e *exprParser) atEnd() bool { return e.peek().kind == tokEnd }

// end requires that nothing follows.
func (e *exprParser) end() {
	if !e.atEnd() {
		e.unexpected("the end")
	}
}

func isReserved(w string) bool {
	switch w {
	case "true", "false", "gt", "gte", "lt", "lte", "as", "in", "using":
		return true
	}

	return false
}

// name takes a plain name.
func (e *exprParser) name(what string) string {
	t := e.peek()
	if t.kind != tokName || (!t.quoted && isReserved(t.text)) {
		e.unexpected(what)
	}

	return e.take().text
}

// word takes a name that may also be a reserved word, as after a dot.
func (e *exprParser) word(what string) *token {
	if e.peek().kind != tokName {
		e.unexpected(what)
	}

	return e.take()
}

// binaryOp returns the next token as a normalized operator without consuming it, or "" if it is not an operator.
func (e *exprParser) binaryOp() string {
	t := e.peek()
	if t.kind == tokOp {
		return t.text
	}

	if t.kind == tokName && !t.quoted {
		if op := normalize(t.text); op != t.text {
			return op
		}
	}

	return ""
}

func (e *exprParser) enter() {
	e.depth++
	if e.depth > maxNesting {
		panic(e.p.src.errorAt(e.peek().start, ParsePhase, Limit, "expressions nest deeper than %d", maxNesting))
	}
}

// expression reads a whole expression.
func (e *exprParser) expression() expr {
	e.enter()
	defer func() { e.depth-- }()
	return e.level(0)
}

// levelOps returns the operators of a precedence level, surrounded by spaces. Level 0 binds most loosely.
func levelOps(level int) string {
	return [...]string{" || ", " && ", " == = != ", " < <= > >= ", " .. ..< ..* ", " + - ", " * / % "}[level]
}

const (
	levelEqual   = 2
	levelCompare = 3
	levelRange   = 4
	levelUnary   = 7
)

// level parses binary operators at precedence level n and tighter (see levelOps). Operators associate to the left,
// except for comparisons and ranges, which cannot be chained.
func (e *exprParser) level(n int) expr {
	if n == levelUnary {
		return e.unary()
	}

	a := e.level(n + 1)
	for {
		op := e.binaryOp()
		if op == "" || !strings.Contains(levelOps(n), " "+op+" ") {
			return a
		}

		e.take()
		if n == levelRange {
			return e.rangeRest(a, op)
		}

		// Each operator counts toward the template's size limit.
		e.p.count(e.peek().start)
		b := e.level(n + 1)
		e.operand(op, a)
		e.operand(op, b)
		a = &binaryExpr{place: e.from(a), op: op, a: a, b: b}
		if n == levelEqual || n == levelCompare {
			return a
		}
	}
}

// operand fails with a parse error if x is a literal of a type that the operator op never accepts, as in "a" * 2. Other
// operands are checked while rendering.
func (e *exprParser) operand(op string, x expr) {
	found := ""
	want := "a number"
	switch {
	// + also joins strings, lists and objects.
	case op == "+":
		return
	case op == "==" || op == "=" || op == "!=":
		want = "a string, number or boolean"
	case op == "&&" || op == "||":
		want = "a boolean"
	}

	switch l := x.(type) {
	case *listLiteral:
		found = "a list"
	case *objectLiteral:
		found = "an object"
	case *mixedText:
		found = "a string"
	case *literal:
		found = l.value.kindName()
	}

	// The literal is acceptable if its type, without the article, is mentioned in want.
	if found != "" && !strings.Contains(want, strings.TrimPrefix(strings.TrimPrefix(found, "a "), "an ")) {
		start, _ := x.span()
		e.failAt(start, "%s needs %s, and here is %s", op, want, found)
	}
}

// from returns the source range from the start of a to the end of the last consumed token.
func (e *exprParser) from(a expr) place {
	start, _ := a.span()
	return place{start, e.lastEnd()}
}

func (e *exprParser) lastEnd() int {
	if e.i == 0 {
		return e.toks[0].start
	}

	return e.toks[e.i-1].end
}

func (e *exprParser) rangeRest(a expr, op string) expr {
	x := &rangeExpr{from: a, op: op}
	if op != ".." || e.startsExpression() {
		x.to = e.level(levelRange + 1)
		e.operand(op, x.to)
	}

	e.operand(op, a)
	x.place = e.from(a)
	return x
}

// startsExpression reports whether the next token can start an expression.
func (e *exprParser) startsExpression() bool {
	t := e.peek()
	switch t.kind {
	case tokNumber, tokText, tokRaw:
		return true
	case tokName:
		return t.quoted || t.text == "true" || t.text == "false" || !isReserved(t.text)
	case tokOp:
		return strings.Contains(" ( [ { ! - + . ", " "+t.text+" ")
	}

	return false
}

func (e *exprParser) unary() expr {
	t := e.peek()
	if t.kind == tokOp && (t.text == "!" || t.text == "-" || t.text == "+") {
		e.enter()
		defer func() { e.depth-- }()

		start := e.take().start
		of := e.unary()
		return &unaryExpr{place: place{start, e.lastEnd()}, op: t.text, of: of}
	}

	return e.postfix(e.primary())
}

// postfix parses any postfix operators that follow x, and returns x wrapped in them: .name, [index], (arguments),
// ?built_in, ?? and !default.
func (e *exprParser) postfix(x expr) expr {
	for {
		t := e.peek()

		// While e.tight is set, a space ends the expression, so that <@m (a)> passes an argument instead of calling m.
		if t.kind != tokOp || (e.tight && t.spaced) {
			return x
		}

		switch t.text {
		case ".":
			e.take()
			n := e.word("a name")
			x = &member{place: e.from(x), of: x, name: n.text}
		case "[":
			e.take()
			index := e.inner()
			e.expect("]")
			x = &indexExpr{place: e.from(x), of: x, index: index}
		case "(":
			e.take()
			args := e.args(false)
			x = &callExpr{place: e.from(x), fn: x, args: args}

			// (x?string)("0.0") is not a function call, but means x?string("0.0").
			if of, ok := parenthesizedString(x.(*callExpr).fn); ok && len(args) > 0 && len(args) <= of.spec.max {
				x = &builtinExpr{place: e.from(x), name: of.name, of: of.of, args: args, spec: of.spec}
			}
		case "?":
			x = e.builtin(x)
		case "??":
			e.take()
			x = &existsExpr{place: e.from(x), of: x}
		case "!":
			x = e.defaulted(x)
		default:
			return x
		}

		// Each operator counts toward the template's size limit.
		e.p.count(t.start)
	}
}

// enterBrackets lets expressions continue after spaces, which end them elsewhere in a macro call. Call leave after the
// closing bracket.
func (e *exprParser) enterBrackets() (leave func()) {
	narrow := e.narrow
	tight := e.tight
	e.narrow = false
	e.tight = false

	return func() {
		e.narrow = narrow
		e.tight = tight
	}
}

// inner reads an expression inside brackets, where blanks do not end it.
func (e *exprParser) inner() expr {
	defer e.enterBrackets()()
	return e.expression()
}

// defaulted parses x! and x!default. As in FreeMarker, the default extends as far to the right as possible.
func (e *exprParser) defaulted(x expr) expr {
	e.take()
	d := &defaultExpr{of: x}
	next := e.peek()
	named := next.kind == tokName && e.i+1 < len(e.toks) && e.toks[e.i+1].kind == tokOp && e.toks[e.i+1].text == "="
	if e.startsExpression() && !named && !(e.narrow && next.spaced) {
		d.other = e.expression()
	}

	d.place = e.from(x)
	return d
}

// args parses an argument list and consumes its closing parenthesis. Commas between arguments are optional. If lambdas
// is set, an argument may have the form x -> expr.
func (e *exprParser) args(lambdas bool) []expr {
	defer e.enterBrackets()()
	var args []expr
	for !e.accept(")") {
		if len(args) > 0 {
			e.accept(",")
		}

		if lambdas {
			args = append(args, e.lambdaOr())
		} else {
			args = append(args, e.expression())
		}

		if !e.isOp(")") && !e.isOp(",") && !e.startsExpression() {
			e.unexpected("\",\" or \")\"")
		}
	}

	return args
}

// lambdaOr reads x -> body, (x) -> body, or an expression.
func (e *exprParser) lambdaOr() expr {
	parens := e.isOp("(")
	j := e.i
	if parens {
		j++
	}

	arrow := j + 1
	if parens {
		arrow++
	}

	if arrow >= len(e.toks) || e.toks[j].kind != tokName || e.toks[arrow].kind != tokOp || e.toks[arrow].text != "->" {
		return e.expression()
	}

	start := e.peek().start
	name := e.toks[j].text
	e.i = arrow + 1
	body := e.expression()
	return &lambda{place: place{start, e.lastEnd()}, name: name, body: body}
}

// builtin parses ?name and its arguments, applied to operand. Unknown or unsupported built-ins and wrong
// argument counts are parse errors, so they surface even in branches that never run. Some built-ins also take their
// argument as a key, as in ?string.short or ?string["0.0"].
func (e *exprParser) builtin(operand expr) expr {
	e.take()
	nameToken := e.word("the name of a built-in")
	spec, ok := findBuiltin(nameToken.text)
	switch {
	case !ok:
		e.failAtToken(nameToken.start, "?"+nameToken.text, "unknown built-in ?%s", nameToken.text)
	case spec.refused != "":
		panic(e.p.src.errorAt(nameToken.start, ParsePhase, Unsupported,
			"the built-in ?%s is not supported here: %s", nameToken.text, spec.refused))
	case spec.loop:
		n, isName := operand.(*nameExpr)
		if !isName || !e.p.isLoopVariable(n.name) {
			e.failAt(nameToken.start, "?%s is for the loop variable of a list only", nameToken.text)
		}
	}

	b := &builtinExpr{of: operand, name: nameToken.text, spec: spec}
	next := e.peek()
	isOperator := next.kind == tokOp
	switch {
	case isOperator && next.text == "(" && spec.max > 0:
		e.take()
		b.args = e.args(spec.lambda)
		if len(b.args) < max(spec.min, 1) || len(b.args) > spec.max {
			e.failAt(nameToken.start, "?%s does not take %d arguments", nameToken.text, len(b.args))
		}
	case isOperator && spec.keyed && next.text == ".":
		e.take()
		n := e.word("the name of a format")
		b.args = []expr{&literal{place{n.start, n.end}, Text(n.text)}}
		b.byKey = true
	case isOperator && spec.keyed && next.text == "[":
		e.take()
		b.args = []expr{e.inner()}
		b.byKey = true
		e.expect("]")
	case spec.min > 0:
		e.failAt(nameToken.start, "?%s needs an argument in brackets", nameToken.text)
	}

	b.place = e.from(operand)
	return b
}

// parenthesizedString returns the built-in in x if x is a parenthesized ?string without arguments. FreeMarker lets the
// arguments follow the parentheses.
func parenthesizedString(x expr) (*builtinExpr, bool) {
	in := x
	for p, ok := in.(*parenExpr); ok; p, ok = in.(*parenExpr) {
		in = p.of
	}

	b, ok := in.(*builtinExpr)
	return b, ok && in != x && b.name == "string" && len(b.args) == 0
}
