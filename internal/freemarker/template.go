// Package freemarker renders the FreeMarker templates that ComodIT applications use. It produces either the same output
// as FreeMarker, or an error that names the line. An unsupported construct is always a parse error, and is never passed
// through as text. See DESIGN.md.
package freemarker

import (
	"bytes"
	"strings"
	"time"
	"unicode/utf8"
)

// Limits of one template and of one rendering. Templates are written by users. MaxWorkBytes, MaxSteps and MaxTime also
// apply to the sum of all templates that share a Budget.
const (
	MaxTemplateBytes = 4 << 20   // length of a template's text
	MaxOutputBytes   = 8 << 20   // length of the rendered text
	MaxTextBytes     = 8 << 20   // length of one text value
	MaxListItems     = 1_000_000 // items a built-in or + may gather
	MaxWorkBytes     = 64 << 20  // bytes of all strings, lists and objects made while rendering, and so of its memory
	MaxSteps         = 5_000_000 // elements, loop turns and calls
	MaxCalls         = 500       // macros and functions inside one another

	// MaxTime stops templates whose steps are unusually slow.
	MaxTime = 10 * time.Second

	maxNesting = 200     // tags inside tags; brackets inside brackets
	maxNodes   = 200_000 // elements and operators of a template
	maxTokens  = 500_000 // names, values and operators of all expressions
	maxDepth   = 30_000  // evaluations inside one another, all calls together
)

// Options configures a template. Start and End are the delimiters of interpolations, and default to "${" and "}" if
// both are empty.
type Options struct {
	Start  string
	End    string
	Limits Limits
}

// Limits bounds one rendering. Each default is also the maximum, and applies if the field is 0 or larger than the
// default.
type Limits struct {
	Output int // bytes of the rendered text; default MaxOutputBytes
	Work   int // bytes of all strings, lists and objects made meanwhile; default MaxWorkBytes
	Steps  int // elements, loop turns and calls; default MaxSteps
	Calls  int // macros and functions inside one another; default MaxCalls
}

// withDefaults returns l with the defaults and maximums applied.
func (l Limits) withDefaults() Limits {
	bound := func(v, most int) int {
		if v <= 0 || v > most {
			return most
		}

		return v
	}

	return Limits{
		Output: bound(l.Output, MaxOutputBytes),
		Work:   bound(l.Work, MaxWorkBytes),
		Steps:  bound(l.Steps, MaxSteps),
		Calls:  bound(l.Calls, MaxCalls),
	}
}

func (o Options) hasCustomDelimiters() bool {
	return o.Start != "" && (o.Start != "${" || o.End != "}")
}

// Check returns an error if the delimiters are unusable: only one is set, Start looks like a tag, or one is not valid
// UTF-8.
func (o Options) Check() error {
	fail := func(text string) error { return &Error{Phase: ParsePhase, Kind: BadValue, Message: text} }
	switch {
	case (o.Start == "") != (o.End == ""):
		return fail("both delimiters must be given, or neither: an empty one cannot be found in a string")
	case strings.HasPrefix(o.Start, "<#"):
		return fail("the start delimiter may not begin with \"<#\", as tags do; choose another")
	case !utf8.ValidString(o.Start) || !utf8.ValidString(o.End):
		return fail("the delimiters must be UTF-8 text")
	}

	return nil
}

// Template is a parsed template. It is safe for concurrent use.
type Template struct {
	src    *source
	limits Limits
	body   []node
	macros []*macroNode
}

// Parse parses a template, which must be valid UTF-8, and charges the work to budget. It checks every branch, but runs
// nothing. Errors are of type *Error.
func Parse(budget *Budget, name, src string, o Options) (*Template, error) {
	if err := budget.Err(); err != nil {
		return nil, err
	}

	budget.startClock()
	t, nodes, err := parse(name, src, o)
	budget.tick()

	// The parser may have come far before it failed.
	if err != nil {
		nodes = min(len(src)/4, maxNodes)
	}

	if exhausted := budget.Spend(parseCost(len(src), nodes)); err == nil && exhausted != nil {
		return nil, exhausted
	}

	return t, err
}

// IsPlain reports whether src is text that Parse accepts and that renders as itself with the default delimiters. It is
// much cheaper than parsing.
func IsPlain(src []byte) bool {
	for _, mark := range []string{"${", "#{", "<#", "</#", "<@", "</@"} {
		if bytes.Contains(src, []byte(mark)) {
			return false
		}
	}

	// A template of only white space may be stripped.
	isBlank := !bytes.ContainsFunc(src, func(c rune) bool { return c > ' ' })
	return !isBlank && len(src) <= MaxTemplateBytes && utf8.Valid(src)
}

// parse implements Parse, and also returns the number of nodes and operators in the template.
func parse(name, src string, o Options) (t *Template, size int, err error) {
	if err := o.Check(); err != nil {
		return nil, 0, err
	}

	s := &source{name: name, text: src}
	if len(src) > MaxTemplateBytes {
		return nil, 0, s.errorAt(0, ParsePhase, Limit, "the template is %d bytes long; at most %d are allowed",
			len(src), MaxTemplateBytes)
	}

	if at := badUTF8(src); at >= 0 {
		return nil, 0, s.errorAt(at, ParsePhase, Syntax, "the template is not valid UTF-8 here; save it in that encoding")
	}

	defer catch(&err)

	p := &parser{src: s, opts: o, pieces: lex(s, o)}
	stripOn := p.header()
	strip(s, p.pieces, stripOn, p.stripText)
	t = &Template{src: s, limits: o.Limits.withDefaults()}
	t.body = p.file()
	t.macros = p.macros
	return t, p.size, nil
}

func badUTF8(s string) int {
	if utf8.ValidString(s) {
		return -1
	}

	for i, c := range s {
		if c == utf8.RuneError {
			if _, n := utf8.DecodeRuneInString(s[i:]); n == 1 {
				return i
			}
		}
	}

	return -1
}

// header consumes the optional <#ftl ...> tag at the start of the template, along with the white space before it and
// the rest of its line, if that is blank. It reports whether automatic white space stripping is enabled.
func (p *parser) header() (stripOn bool) {
	first := 0
	if len(p.pieces) > 1 && p.pieces[0].kind == pieceText && allBlank(p.pieces[0].text) {
		first = 1
	}

	if len(p.pieces) == 0 || p.pieces[first].kind != pieceOpen || p.pieces[first].name != "ftl" {
		return true
	}

	stripOn = p.headerParams(p.pieces[first])
	p.pieces = p.pieces[first+1:]
	p.skipBlankLine()
	return stripOn
}

// headerParams parses the parameters of the #ftl tag. It stores strip_text in p, and returns strip_whitespace. The
// encoding parameter is accepted but ignored.
func (p *parser) headerParams(tag *piece) (stripOn bool) {
	stripOn = true
	e := p.exprs(tag)
	for !e.atEnd() {
		at := e.peek().start
		name := snakeCase(e.name("strip_whitespace or strip_text"))
		if name != "strip_whitespace" && name != "strip_text" && name != "encoding" {
			panic(p.src.errorAt(at, ParsePhase, Unsupported, "the #ftl parameter %s is not supported here", name))
		}

		e.expect("=")
		v, isLiteral := e.primary().(*literal)
		switch {
		case name == "encoding":
		case !isLiteral || v.value.kind != kindBool:
			e.failAt(at, "%s must be true or false", name)
		case name == "strip_whitespace":
			stripOn = v.value.flag
		default:
			p.stripText = v.value.flag
		}
	}

	return stripOn
}

// skipBlankLine drops the first line of the remaining pieces if it is blank text outside <#noparse>.
func (p *parser) skipBlankLine() {
	if len(p.pieces) == 0 || p.pieces[0].kind != pieceText || p.pieces[0].to != 0 {
		return
	}

	x := p.pieces[0]
	n := firstBreak(x.text)
	if n == 0 || !allBlank(x.text[:n]) {
		return
	}

	x.text = x.text[n:]
	x.start += n

	// White space stripping treats the template's first run specially, so an empty run must not take that place.
	if x.text == "" {
		p.pieces = p.pieces[1:]
	}
}

// snippet returns the source text between two offsets, on one line and shortened for an error message.
func (s *source) snippet(start, end int) string {
	if start < 0 || end > len(s.text) || start >= end {
		return ""
	}

	text := strings.Join(strings.Fields(s.text[start:end]), " ")
	if runes := []rune(text); len(runes) > 60 {
		text = string(runes[:57]) + "..."
	}

	return text
}

// Render renders the template with the variables in data, which must be an object or nil. It charges the work and the
// output to budget, and stops when budget is exhausted or its context ends. On failure, it returns an *Error and no
// output. Apart from .now, which reads the clock, the output depends only on data.
func (t *Template) Render(budget *Budget, data *Value) (string, error) {
	text, _, err := t.RenderWithUses(budget, data)
	return text, err
}

// RenderWithUses is like Render, but also returns the variables that the rendering read from data, even if it fails.
// Neither the output nor the error depends on any other variable in data.
func (t *Template) RenderWithUses(budget *Budget, data *Value) (text string, read Uses, err error) {
	if data == nil {
		data = NewObject().Value()
	}

	if data.kind != kindObject {
		return "", read, &Error{
			Template: t.src.name,
			Phase:    DataPhase,
			Kind:     Type,
			Message:  "the data must be a JSON object, name: value",
		}
	}

	r := newRenderer(budget, t, data)
	defer func() { read = r.read }()
	defer budget.tick()
	defer catch(&err)

	r.start()

	// The output is usually about as long as the template. The limit keeps a long template from allocating memory that is
	// never written, and so never charged.
	r.out.Grow(min(len(t.src.text), 4<<10))
	r.exec(t.body)
	return r.out.String(), r.read, nil
}
