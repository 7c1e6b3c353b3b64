package freemarker

import (
	"slices"
	"strings"
)

type pieceKind int

const (
	pieceText    pieceKind = iota
	pieceInterp            // ${...}, or between other marks
	pieceNumber            // #{...}
	pieceOpen              // <#name ...>
	pieceClose             // </#name>
	pieceCall              // <@... >
	pieceCallEnd           // </@...>
	pieceComment
	pieceBad // the lexer gave up; the only token says why
)

// piece is a top-level lexical element of a template: a run of text, a tag, a comment or an interpolation.
type piece struct {
	kind   pieceKind
	start  int
	end    int
	name   string  // of a directive
	text   string  // of a run; white space stripping shortens it
	tokens []token // of a tag or interpolation, the end included
	from   int     // for the text of a <#noparse>, the start of the opening tag
	to     int     // for the text of a <#noparse>, the end of the closing tag; otherwise 0
}

// isEmpty reports whether the tag has nothing after its name.
func (p *piece) isEmpty() bool { return len(p.tokens) > 0 && p.tokens[0].kind == tokEnd }

type lexer struct {
	src    *source
	text   string
	opts   Options
	pos    int
	pieces []*piece
	parts  arena[piece]
	tokens arena[token]
}

// piece copies p into the arena and returns a pointer to the copy.
func (l *lexer) piece(p piece) *piece {
	to := l.parts.next()
	*to = p
	return to
}

// directiveKnown reports whether FreeMarker has a directive with this name, and whether this package supports it.
func directiveKnown(name string) (known, supported bool) {
	switch name {
	case "if", "elseif", "else", "list", "items", "sep", "break", "continue", "assign", "global", "local", "switch",
		"case", "default", "macro", "nested", "function", "return", "t", "lt", "rt", "nt", "stop", "setting", "escape",
		"noescape", "attempt", "recover", "compress", "ftl", "flush", "foreach", "noparse", "comment":
		return true, true
	}

	return slices.Contains(refusedDirectives(), name), false
}

// refusedDirectives returns the directives of FreeMarker that this package does not support.
func refusedDirectives() []string {
	return []string{
		"include", "import", "visit", "recurse", "fallback", "outputformat", "autoesc", "noautoesc", "on", "call",
		"transform",
	}
}

// directiveName returns the usual name of a directive that may be written in camel case.
func directiveName(written string) string {
	switch written {
	case "elseIf", "forEach", "noEscape", "noParse", "outputFormat", "autoEsc", "noAutoEsc":
		return strings.ToLower(written)
	}

	return written
}

// lex splits a template into pieces. It does not fail. Instead, it stops at the first error and stores the error in the
// last piece, so that the parser reports errors in source order.
func lex(src *source, o Options) []*piece {
	l := &lexer{src: src, text: src.text, opts: o}
	for l.pos < len(l.text) {
		p := l.special()
		if p == nil {
			l.plain()
			continue
		}

		if len(l.pieces) > maxNodes {
			p = l.bad(p.start, Limit, "the template has more than %d parts", maxNodes)
		}

		l.pos = p.end

		// The content of these two tags is not template code, so skip to their closing tag.
		if p.kind == pieceOpen && (p.name == "noparse" || p.name == "comment") && p.isEmpty() {
			if !l.verbatim(p) {
				break
			}

			continue
		}

		l.pieces = append(l.pieces, p)
		if p.kind == pieceBad || (p.tokens != nil && p.tokens[len(p.tokens)-1].kind == tokError) {
			break
		}
	}

	return l.pieces
}

// plain consumes text up to the next byte that could start a tag or an interpolation. It extends the previous piece if
// that is adjacent text.
func (l *lexer) plain() {
	n := len(l.text) - l.pos
	if next := l.candidate(l.text[l.pos+1:]); next >= 0 {
		n = next + 1
	}

	if last := len(l.pieces) - 1; last >= 0 && l.pieces[last].kind == pieceText && l.pieces[last].end == l.pos {
		l.pieces[last].end += n
		l.pieces[last].text = l.text[l.pieces[last].start:l.pieces[last].end]
	} else {
		l.pieces = append(l.pieces, l.piece(piece{
			kind:  pieceText,
			start: l.pos,
			end:   l.pos + n,
			text:  l.text[l.pos : l.pos+n],
		}))
	}

	l.pos += n
}

// candidate returns the offset of the first byte in text at which a tag, comment or interpolation may start, or -1 if
// there is none.
func (l *lexer) candidate(text string) int {
	if !l.opts.hasCustomDelimiters() {
		for i := 0; i < len(text); i++ {
			if c := text[i]; c == '<' || c == '$' || c == '#' {
				return i
			}
		}

		return -1
	}

	for i := 0; i < len(text); i++ {
		if c := text[i]; c == '<' || c == l.opts.Start[0] {
			return i
		}
	}

	return -1
}

// special reads the tag, comment or interpolation at the current position. It returns nil if there is only text. With
// custom delimiters, ${ and #{ are ordinary text.
func (l *lexer) special() *piece {
	rest := l.text[l.pos:]
	switch {
	case strings.HasPrefix(rest, "<#--"):
		end := strings.Index(rest[4:], "-->")
		if end < 0 {
			return l.bad(l.pos, Syntax, "the comment that begins here has no -->")
		}

		return l.piece(piece{kind: pieceComment, start: l.pos, end: l.pos + 4 + end + 3})
	case strings.HasPrefix(rest, "<#"), strings.HasPrefix(rest, "</#"):
		return l.tag(rest)
	case strings.HasPrefix(rest, "<@"):
		p := l.piece(piece{kind: pieceCall, start: l.pos})
		l.expression(p, l.pos+2, endTag)
		return p
	case strings.HasPrefix(rest, "</@"):
		p := l.piece(piece{kind: pieceCallEnd, start: l.pos})
		l.expression(p, l.pos+3, endTag)
		return p
	case !l.opts.hasCustomDelimiters() && strings.HasPrefix(rest, "${"):
		p := l.piece(piece{kind: pieceInterp, start: l.pos})
		l.expression(p, l.pos+2, endBrace)
		return p
	case !l.opts.hasCustomDelimiters() && strings.HasPrefix(rest, "#{"):
		p := l.piece(piece{kind: pieceNumber, start: l.pos})
		l.expression(p, l.pos+2, endBrace)
		return p
	case l.opts.hasCustomDelimiters() && strings.HasPrefix(rest, l.opts.Start):
		return l.customInterpolation()
	}

	return nil
}

func (l *lexer) bad(at int, kind Kind, format string, args ...any) *piece {
	err := l.src.errorAt(at, ParsePhase, kind, format, args...)
	return l.piece(piece{
		kind:   pieceBad,
		start:  at,
		end:    at,
		tokens: []token{{kind: tokError, start: at, end: at, err: err}},
	})
}

// expression reads the expression tokens of p up to its end.
func (l *lexer) expression(p *piece, from int, how ending) {
	e := &exprLexer{src: l.src, text: l.text, pos: from, limit: len(l.text), fixed: -1, end: how}
	p.tokens = e.all(&l.tokens)
	p.end = e.pos
}

// customInterpolation reads an interpolation with custom delimiters. An end delimiter inside a quoted string does not
// end the interpolation.
func (l *lexer) customInterpolation() *piece {
	from := l.pos + len(l.opts.Start)
	var quote byte
	for i := from; i < len(l.text); i++ {
		c := l.text[i]
		switch {
		case quote != 0 && c == '\\':
			i++
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case strings.HasPrefix(l.text[i:], l.opts.End):
			p := l.piece(piece{kind: pieceInterp, start: l.pos, end: i + len(l.opts.End)})
			e := &exprLexer{src: l.src, text: l.text, pos: from, limit: i, fixed: -1, end: endLimit}
			p.tokens = e.all(&l.tokens)
			return p
		case c == '\'' || c == '"':
			quote = c
		}
	}

	return l.bad(l.pos, Syntax, "the interpolation that begins here with %s has no %s", l.opts.Start, l.opts.End)
}

// tag reads <#name ...> or </#name> at the start of rest. It returns nil if no directive name follows, in which case
// the characters are ordinary text. Unknown, unsupported and malformed tags produce a pieceBad.
func (l *lexer) tag(rest string) *piece {
	p := l.piece(piece{kind: pieceOpen, start: l.pos})
	nameStart := 2
	if rest[1] == '/' {
		p.kind = pieceClose
		nameStart = 3
	}

	nameEnd := nameStart
	for nameEnd < len(rest) && (isASCIILetter(rest[nameEnd]) || rest[nameEnd] == '_') {
		nameEnd++
	}

	if nameEnd == nameStart || (rest[nameStart] >= 'A' && rest[nameStart] <= 'Z') {
		return nil
	}

	p.name = directiveName(rest[nameStart:nameEnd])
	known, supported := directiveKnown(p.name)
	switch {
	case !known:
		bad := l.bad(l.pos+1, Syntax, "unknown directive #%s", p.name)
		bad.tokens[0].err.Hint = "text that looks like a tag must stand in <#noparse>"
		bad.tokens[0].err.Token = "#" + p.name
		return bad
	case !supported:
		return l.bad(l.pos, Unsupported, "the directive #%s is not supported here", p.name)
	}

	l.expression(p, l.pos+nameEnd, endTag)
	if p.kind == pieceClose && !p.isEmpty() {
		return l.bad(p.tokens[0].start, Syntax, "</#%s takes nothing but >", p.name)
	}

	// Only a space, an operator or the end of the tag may follow the name. The parser reports an error token later.
	if p.tokens[0].kind == tokEnd || p.tokens[0].kind == tokError || p.tokens[0].spaced || p.tokens[0].kind == tokOp {
		return p
	}

	return l.bad(l.pos+1, Syntax, "a blank is missing after #%s", p.name)
}

// verbatim consumes the content of a <#noparse> or <#comment> and its closing tag, and appends one piece for it. The
// <#noparse> tags themselves produce no pieces, so white space stripping does not see them. If the closing tag is
// missing, verbatim appends a pieceBad and returns false.
func (l *lexer) verbatim(open *piece) bool {
	from := l.pos

	// The closing tag must be spelled like the opening one.
	written := l.text[open.start+len("<#"):][:len(open.name)]
	closing := "</#" + written
	for at := from; ; {
		i := strings.Index(l.text[at:], closing)
		if i < 0 {
			l.pieces = append(l.pieces, l.bad(open.start, Syntax, "<#%s> has no </#%s>", written, written))
			return false
		}

		at += i
		end := at + len(closing)
		for end < len(l.text) && isBlank(l.text[end]) {
			end++
		}

		// This only looks like the closing tag, as in </#noparsed, so keep searching.
		if end >= len(l.text) || l.text[end] != '>' {
			at += len(closing)
			continue
		}

		if open.name == "comment" {
			open.kind = pieceComment
			open.end = end + 1
			l.pieces = append(l.pieces, open)
		} else {
			l.pieces = append(l.pieces, l.piece(piece{
				kind:  pieceText,
				start: from,
				end:   at,
				text:  l.text[from:at],
				from:  open.start,
				to:    end + 1,
			}))
		}

		l.pos = end + 1
		return true
	}
}

func isBlank(c byte) bool { return c == ' ' || c == '\t' || c == '\n' || c == '\r' }

func isASCIILetter(c byte) bool { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') }

func isASCIIDigit(c byte) bool { return c >= '0' && c <= '9' }
