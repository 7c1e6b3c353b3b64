package freemarker

import (
	"strings"
	"unicode"
)

// maxStripSteps bounds the work of white space stripping. With trim tags such as <#t>, each run of text may examine
// every other element on its line, which takes quadratic time.
const maxStripSteps = 20_000_000

// stripper removes the white space around tags. It applies FreeMarker's checks in FreeMarker's order, because the
// output must match exactly.
type stripper struct {
	src   *source
	on    bool // strip automatically; if false, only trim tags have an effect
	trims bool // the template contains <#t>, <#lt>, <#rt> or <#nt>
	steps int
}

// strip removes white space from the text pieces, in place. It panics with *Error if that takes more than
// maxStripSteps.
func strip(src *source, pieces []*piece, on, stripText bool) {
	if len(pieces) == 1 && pieces[0].kind == pieceText && !stripText && !allBlank(pieces[0].text) {
		return // plain text stays as it is
	}

	b := &outliner{lines: linesOf(src.text), pieces: pieces, stripText: stripText}
	root := b.file()
	if root == nil {
		return // the parser will say what is wrong
	}

	s := &stripper{src: src, on: on, trims: b.trims}
	s.clean(root)
}

// clean strips the white space in the subtree e, bottom up, and then removes the children that have become ignorable.
// It returns the element that replaces e, because a wrapper with a single child collapses into that child, as in
// FreeMarker's tree.
func (s *stripper) clean(e *element) *element {
	switch {
	case e.kind == elText:
		s.stripRun(e)
		return e
	case e.kind == elIf && len(e.children) == 1:
		// FreeMarker's tree has no separate node for an #if with a single branch.
		only := e.children[0]
		only.end = e.end
		return s.clean(only)
	}

	for i, c := range e.children {
		c = s.clean(c)
		c.parent = e
		c.index = i
		e.children[i] = c
	}

	kept := e.children[:0]
	for i, c := range e.children {
		var before, after *element
		if len(kept) > 0 {
			before = kept[len(kept)-1]
		}

		if i+1 < len(e.children) {
			after = e.children[i+1]
		}

		if !c.isIgnorable(s.on, before, after) {
			c.index = len(kept)
			kept = append(kept, c)
		} else if c.kind == elText {
			// The parser reads the pieces, not this tree, so the text must be removed there.
			c.piece.text = ""
		}
	}

	e.children = kept
	if e.kind == elMixed && len(kept) == 1 {
		return kept[0]
	}

	return e
}

// stripRun strips the run of text e. It first applies any trim tags on the run's first and last lines. On a line
// without a trim tag, it then removes white space that merely surrounds tags: the indentation before them, or the line
// break after them.
func (s *stripper) stripRun(e *element) {
	p := e.piece
	if p.text == "" {
		return
	}

	trimmedLeft := s.trimLeftOf(e)
	trimmedRight := s.trimRightOf(e)

	// Like FreeMarker, never strip the first run of the template automatically.
	if !s.on || p.text == "" || (e.isTopLevel() && e.sibling(-1) == nil) {
		return
	}

	head := 0
	tail := 0
	if !trimmedLeft {
		tail = s.tailToStrip(e)
	}

	if !trimmedRight {
		head = s.headToStrip(e)
	}

	if head+tail > len(p.text) {
		tail = len(p.text) - head
	}

	p.text = p.text[head : len(p.text)-tail]
	if head > 0 {
		// The first line is gone, so the run now starts in column 1 of the next line.
		e.begin++
		e.col1 = true
	}
}

func allBlank(s string) bool {
	return !strings.ContainsFunc(s, func(c rune) bool { return c > ' ' })
}

// firstBreak returns the offset just after the first line break in s, or 0 if there is none.
func firstBreak(s string) int {
	i := strings.IndexAny(s, "\r\n")
	if i < 0 {
		return 0
	}

	if s[i] == '\r' && i+1 < len(s) && s[i+1] == '\n' {
		i++
	}

	return i + 1
}

// lastBreak returns the offset just after the last line break in s, or 0 if there is none.
func lastBreak(s string) int { return strings.LastIndexAny(s, "\r\n") + 1 }

// headToStrip returns the number of bytes to strip from the start of the run e. That is its first line, including the
// line break, if that is blank and nothing earlier on the line produces output.
func (s *stripper) headToStrip(e *element) int {
	text := e.piece.text
	n := firstBreak(text)
	if (n == 0 && !e.col1) || !allBlank(text[:n]) {
		return 0
	}

	for x := e.leafBefore(); x != nil && x.end == e.begin; x = x.leafBefore() {
		s.step(e)
		if x.preventsStripping(false) {
			return 0
		}
	}

	return n
}

// tailToStrip returns the number of bytes to strip from the end of the run e. That is its last line, if that is blank
// and nothing later on the line produces output.
func (s *stripper) tailToStrip(e *element) int {
	text := e.piece.text
	n := lastBreak(text)
	if (n == 0 && !e.col1) || !allBlank(text[n:]) {
		return 0
	}

	for x := e.leafAfter(); x != nil && x.begin == e.end; x = x.leafAfter() {
		s.step(e)
		if x.preventsStripping(true) {
			return 0
		}
	}

	return len(text) - n
}

func (s *stripper) step(e *element) {
	s.steps++
	if s.steps > maxStripSteps {
		panic(s.src.errorAt(e.piece.start, ParsePhase, Limit,
			"the line holds too many tags beside one that trims it; break it up"))
	}
}

// preventsStripping reports whether e produces output on a line, so that the white space on that line must stay. If
// before is true, the white space precedes e, and e's first line matters. Otherwise, e's last line matters.
func (e *element) preventsStripping(before bool) bool {
	if e.kind == elOutput {
		return true
	}

	if e.kind != elText || e.isIgnorable(true, e.sibling(-1), e.sibling(1)) {
		return false
	}

	// Text without a line break always prevents stripping, even if it is blank. Otherwise only the part on the shared
	// line matters.
	text := e.piece.text
	if before {
		n := strings.IndexAny(text, "\r\n")
		if n < 0 {
			return true
		}

		text = text[:n]
	} else {
		n := lastBreak(text)
		if n == 0 {
			return true
		}

		text = text[n:]
	}

	return strings.ContainsFunc(text, func(c rune) bool { return !isJavaSpace(c) })
}

// isIgnorable reports whether e can be removed from the outline, given its siblings before and after. on is whether
// automatic stripping is enabled.
func (e *element) isIgnorable(on bool, before, after *element) bool {
	switch e.kind {
	case elTrim:
		return true
	case elMixed, elCompress:
		return len(e.children) == 0
	case elText:
		if e.piece.text == "" {
			return true
		}

		return on && allBlank(e.piece.text) && ((before == nil && e.isTopLevel()) || before.isSilent()) &&
			((after == nil && e.isTopLevel()) || after.isSilent())
	}

	return false
}

// isSilent reports whether e is a definition, assignment, setting or comment. White space between two such elements is
// removed entirely.
func (e *element) isSilent() bool {
	if e == nil {
		return false
	}

	switch e.kind {
	case elDefinition, elAssign, elSetting, elComment:
		return true
	}

	return false
}

// isJavaSpace is Java's Character.isWhitespace.
func isJavaSpace(c rune) bool {
	switch c {
	case 0xA0, 0x2007, 0x202F, 0x85:
		return false
	}

	return unicode.IsSpace(c) || (c >= 0x1C && c <= 0x1F)
}

func isJavaSpaceOrControl(c rune) bool { return c <= ' ' || isJavaSpace(c) }

// trimLeftOf applies any <#t> or <#lt> that follows the run e on its last line, by removing that line's leading white
// space. It reports whether it found such a tag or an <#nt>, any of which turns off automatic stripping for that end of
// the run.
func (s *stripper) trimLeftOf(e *element) (found bool) {
	if !s.trims {
		return false
	}

	p := e.piece
	for x := e.leafAfter(); x != nil && x.begin == e.end; x = x.leafAfter() {
		s.step(e)
		if x.kind != elTrim || (x.right && !x.left) {
			continue
		}

		found = true
		if n := lastBreak(p.text); x.left && (n > 0 || e.col1) {
			last := p.text[n:]
			if allBlank(last) {
				last = ""
			}

			p.text = p.text[:n] + strings.TrimLeftFunc(last, isJavaSpace)
		}
	}

	return found
}

// trimRightOf applies any <#t> or <#rt> that precedes the run e on its first line, by removing that line's trailing
// white space and line break. It reports whether it found such a tag or an <#nt>, any of which turns off automatic
// stripping for that end of the run.
func (s *stripper) trimRightOf(e *element) (found bool) {
	if !s.trims {
		return false
	}

	p := e.piece
	for x := e.leafBefore(); x != nil && x.end == e.begin; x = x.leafBefore() {
		s.step(e)

		// Skip everything except <#t>, <#rt> and <#nt>.
		if x.kind != elTrim || (x.left && !x.right) {
			continue
		}

		found = true

		// <#nt> trims nothing.
		if !x.right {
			continue
		}

		n := firstBreak(p.text)

		// The line does not end in this run, so there is nothing to trim here.
		if n == 0 {
			return false
		}

		first := p.text[:n]
		rest := p.text[n:]
		if allBlank(first) {
			p.text = rest
			e.begin++ // the run is on another line now
			e.col1 = true
			continue
		}

		if allBlank(rest) && s.canStripRest(e) {
			rest = ""
		}

		p.text = strings.TrimRightFunc(first, isJavaSpace) + rest
	}

	return found
}

// canStripRest reports whether the white space at the end of the run e can be removed too, because it only indents tags
// or its line is trimmed on the left.
func (s *stripper) canStripRest(e *element) bool {
	goes := true
	for x := e.leafAfter(); x != nil && x.begin == e.end; x = x.leafAfter() {
		s.step(e)
		if x.preventsStripping(false) {
			goes = false
		}

		if x.kind == elTrim && x.left {
			return true
		}
	}

	return goes
}
