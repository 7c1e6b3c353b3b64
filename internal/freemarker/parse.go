package freemarker

import "slices"

// parser turns pieces into nodes. It panics with *Error.
type parser struct {
	src       *source
	opts      Options
	pieces    []*piece
	i         int
	depth     int
	textDepth int
	size      int
	// loops holds the names of the loop variables in scope. An empty name marks the start of a macro's body.
	loops []string
	// inList is the number of enclosing #list directives.
	inList    int
	inSwitch  int
	macro     *macroNode // the macro we are in
	macros    []*macroNode
	escapes   []escapeRule
	stripText bool
}

type escapeRule struct {
	name string
	body expr
}

// count counts one node or operator, and fails if the template exceeds maxNodes.
func (p *parser) count(at int) {
	p.size++
	if p.size > maxNodes {
		panic(p.src.errorAt(at, ParsePhase, Limit, "the template has more than %d parts", maxNodes))
	}
}

func (p *parser) fail(at int, format string, args ...any) {
	panic(p.src.errorAt(at, ParsePhase, Syntax, format, args...))
}

func (p *parser) isLoopVariable(name string) bool { return slices.Contains(p.loops, name) }

// exprs starts reading the tokens of a piece.
func (p *parser) exprs(x *piece) *exprParser { return &exprParser{p: p, toks: x.tokens} }

// soleExpression parses a tag that consists of one expression.
func (p *parser) soleExpression(x *piece) expr {
	e := p.exprs(x)
	of := e.expression()
	e.end()
	return of
}

// expectNoArgs requires that a tag has nothing after its name.
func (p *parser) expectNoArgs(x *piece) {
	e := p.exprs(x)
	if !e.atEnd() {
		e.unexpected("the end of #" + x.name)
	}
}

// file reads the whole template.
func (p *parser) file() []node {
	body := p.block(nil)
	if p.i < len(p.pieces) {
		p.failStray(p.pieces[p.i])
	}

	return body
}

// failStray reports a closing tag or clause that does not belong to any open directive.
func (p *parser) failStray(x *piece) {
	switch {
	case x.kind == pieceClose:
		p.fail(x.start, "</#%s> closes nothing", x.name)
	case x.kind == pieceCallEnd:
		p.fail(x.start, "</@...> closes nothing")
	}

	p.fail(x.start, "#%s stands where it may not: it belongs %s", x.name, allowedContext(x.name))
}

// allowedContext says where a clause may appear, for error messages.
func allowedContext(name string) string {
	switch name {
	case "else":
		return "into #if or #list, once and last"
	case "elseif":
		return "into #if, before #else"
	case "case", "default":
		return "directly into #switch"
	case "recover":
		return "into #attempt"
	}

	return "elsewhere"
}

// isClause reports whether x is a tag such as #else or #case, which ends a block without closing its directive.
func isClause(x *piece) bool {
	if x.kind != pieceOpen {
		return false
	}

	switch x.name {
	case "else", "elseif", "case", "default", "recover":
		return true
	}

	return false
}

// block parses nodes up to the next closing tag or clause, which it does not consume. open is the tag that started the
// block, or nil at the top level. Reaching the end of the template inside a tag is an error.
func (p *parser) block(open *piece) []node {
	p.depth++
	if p.depth > maxNesting {
		panic(p.src.errorAt(open.start, ParsePhase, Limit, "tags nest deeper than %d", maxNesting))
	}

	defer func() { p.depth-- }()

	if open != nil && open.kind == pieceOpen {
		if end := open.tokens[len(open.tokens)-1]; end.text == "/>" {
			p.fail(end.start, "#%s needs a closing tag; it may not end with />", open.name)
		}
	}

	var out []node
	for p.i < len(p.pieces) {
		x := p.pieces[p.i]
		if x.kind == pieceClose || x.kind == pieceCallEnd || isClause(x) {
			return out
		}

		p.i++
		p.count(x.start)
		if n := p.node(x); n != nil {
			out = append(out, n)
		}
	}

	if open != nil {
		p.unclosed(open)
	}

	return out
}

func (p *parser) unclosed(open *piece) {
	line, _ := p.src.position(open.start)
	p.fail(max(len(p.src.text)-1, 0), "the file ends, but the %s of line %d is not closed", tagName(open), line)
}

func tagName(x *piece) string {
	if x.kind == pieceCall {
		return "<@...>"
	}

	return "<#" + x.name + ">"
}

// close consumes the closing tag that matches open, and fails if the next piece is anything else.
func (p *parser) close(open *piece) {
	if p.i >= len(p.pieces) {
		p.unclosed(open)
	}

	x := p.pieces[p.i]
	if x.kind != pieceClose || x.name != open.name {
		if isClause(x) {
			p.failStray(x)
		}

		line, _ := p.src.position(open.start)
		p.fail(x.start, "</#%s> was expected here, as the <#%s> of line %d is still open", open.name, open.name, line)
	}

	p.i++
}

// at reports whether the next piece is an opening tag or clause with the given name.
func (p *parser) at(name string) bool {
	return p.i < len(p.pieces) && p.pieces[p.i].kind == pieceOpen && p.pieces[p.i].name == name
}

// node parses the piece x, which has already been consumed, along with its body if it has one. It returns nil for
// pieces that need no node, such as comments and stripped text.
func (p *parser) node(x *piece) node {
	switch x.kind {
	case pieceText:
		// <#ftl strip_text=true> discards top-level text, except inside <#noparse>, where x.to is set.
		if x.text == "" || (p.stripText && p.depth == 1 && x.to == 0) {
			return nil
		}

		return &textNode{x.text, x.start}
	case pieceInterp:
		e := p.exprs(x)

		// A ${...} that fails to parse may be meant for a shell, so let errors say how to escape it.
		e.shell = !p.opts.hasCustomDelimiters()
		of := e.expression()
		e.end()
		return &interpNode{place: place{x.start, x.end}, of: p.escaped(of)}
	case pieceNumber:
		return p.numberInterp(x)
	case pieceCall:
		return p.call(x)
	case pieceComment:
		return nil
	case pieceBad:
		panic(x.tokens[0].err)
	}

	return p.directive(x)
}

// directive parses the directive that the tag x opens. It returns nil for directives that do nothing while rendering,
// such as <#t>, which only affects white space stripping.
func (p *parser) directive(x *piece) node {
	switch x.name {
	case "if":
		return p.ifTag(x)
	case "list", "foreach":
		return p.list(x)
	case "items":
		return p.items(x)
	case "sep":
		return p.sep(x)
	case "break", "continue":
		return p.jump(x)
	case "assign", "global", "local":
		return p.assign(x)
	case "switch":
		return p.switchTag(x)
	case "macro", "function":
		return p.define(x)
	case "nested":
		return p.nested(x)
	case "return":
		return p.returnTag(x)
	case "stop":
		return p.stop(x)
	case "setting":
		return p.setting(x)
	case "attempt":
		return p.attempt(x)
	case "escape", "noescape":
		return p.escape(x)
	case "compress":
		p.expectNoArgs(x)
		n := &compressNode{body: p.block(x)}
		p.close(x)
		return n
	case "t", "lt", "rt", "nt", "flush":
		p.expectNoArgs(x)
		return nil
	case "ftl":
		p.fail(x.start, "#ftl must be the first thing in the file")
	}

	p.fail(x.start, "#%s is not built", x.name)
	return nil
}

// ifTag parses an #if with any #elseif clauses and an optional #else.
func (p *parser) ifTag(x *piece) node {
	n := &ifNode{}
	n.arms = append(n.arms, ifArm{p.soleExpression(x), p.block(x)})
	for p.at("elseif") {
		p.i++
		n.arms = append(n.arms, ifArm{p.soleExpression(p.pieces[p.i-1]), p.block(x)})
	}

	n.other = p.elseBlock(x)

	p.close(x)
	return n
}

// elseBlock parses the #else of the tag open, if it has one.
func (p *parser) elseBlock(open *piece) []node {
	if !p.at("else") {
		return nil
	}

	p.expectNoArgs(p.pieces[p.i])
	p.i++
	return p.block(open)
}

// list parses <#list seq as item>, <#list object as key, value>, a <#list seq> with a nested #items, or the legacy
// <#foreach item in seq>. An #else clause provides the output for an empty list.
func (p *parser) list(x *piece) node {
	e := p.exprs(x)
	n := &listNode{}
	if x.name == "foreach" {
		n.vars.first = e.name("a name")
		e.expectWord("in")
		n.of = e.expression()
	} else {
		n.of = e.expression()
		if e.isWord("as") {
			n.vars = e.loopNames()
		}
	}

	e.end()
	n.place = place{x.start, x.end}

	// #break and #continue are allowed only while inList is positive, so not in the #else.
	p.inList++
	n.body = p.withVars(x, n.vars)
	p.inList--
	n.other = p.elseBlock(x)

	p.close(x)
	return n
}

// loopNames reads `as a` or `as k, v`.
func (e *exprParser) loopNames() loopVars {
	e.expectWord("as")
	v := loopVars{first: e.name("a name")}
	if e.accept(",") {
		at := e.peek().start
		v.second = e.name("a name")
		if v.second == v.first {
			e.failAt(at, "the two names of a loop must differ")
		}
	}

	return v
}

// withVars parses a block with the loop variables in scope. For a #list without variables, it pushes the marker
// "#items" instead, which permits a nested #items.
func (p *parser) withVars(x *piece, v loopVars) []node {
	mark := len(p.loops)
	if v.first == "" {
		p.loops = append(p.loops, "#items")
	} else {
		p.loops = append(p.loops, v.first)
		if v.second != "" {
			p.loops = append(p.loops, v.second)
		}
	}

	body := p.block(x)
	p.loops = p.loops[:mark]
	return body
}

func (p *parser) items(x *piece) node {
	if len(p.loops) == 0 || p.loops[len(p.loops)-1] != "#items" {
		p.fail(x.start, "#items belongs into a #list without \"as\"")
	}

	e := p.exprs(x)
	n := &itemsNode{vars: e.loopNames()}
	e.end()
	n.place = place{x.start, x.end}
	n.body = p.withVars(x, n.vars)
	p.close(x)
	return n
}

func (p *parser) sep(x *piece) node {
	if len(p.loops) == 0 || p.loops[len(p.loops)-1] == "#items" || p.loops[len(p.loops)-1] == "" {
		p.fail(x.start, "#sep belongs into a #list or #items with a loop variable")
	}

	p.expectNoArgs(x)
	n := &sepNode{body: p.block(x)}
	if p.i < len(p.pieces) && p.pieces[p.i].kind == pieceClose && p.pieces[p.i].name == "sep" {
		p.i++
	}

	return n
}

func (p *parser) jump(x *piece) node {
	p.expectNoArgs(x)
	if x.name == "continue" {
		if p.inList == 0 {
			p.fail(x.start, "#continue belongs into a #list")
		}

		return continueNode{}
	}

	if p.inList == 0 && p.inSwitch == 0 {
		p.fail(x.start, "#break belongs into a #list or #switch")
	}

	return breakNode{}
}

// isolated parses the body of a macro or function. Enclosing loops and switches are hidden from the body, so #break and
// #continue cannot refer to them.
func (p *parser) isolated(m *macroNode, x *piece) []node {
	inList := p.inList
	inSwitch := p.inSwitch
	outer := p.macro
	escapes := p.escapes
	p.inList = 0
	p.inSwitch = 0
	p.macro = m
	loops := p.loops
	p.loops = []string{""}
	body := p.block(x)
	p.loops = loops
	p.inList = inList
	p.inSwitch = inSwitch
	p.macro = outer
	p.escapes = escapes
	return body
}
