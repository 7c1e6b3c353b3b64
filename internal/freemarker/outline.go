package freemarker

import "sort"

// elementKind classifies an element for white space stripping.
type elementKind int

const (
	elOther      elementKind = iota
	elText                   // a run of text
	elOutput                 // an interpolation
	elTrim                   // <#t>, <#lt>, <#rt>, <#nt>
	elComment                // also <#comment>
	elSetting                // <#setting>
	elAssign                 // <#assign x = 1>, also #global and #local
	elCapture                // <#assign x>...</#assign>, also #global and #local
	elDefinition             // <#macro>, <#function>
	elIf                     // holds a part for each branch
	elMixed                  // several parts in the place of one
	elCompress
)

// element is a node in a template's outline, the tree that white space stripping works on. The outline has the same
// shape as FreeMarker's syntax tree, because the stripping rules depend on that shape. Line numbers refer to the
// source, but a run of text whose first line was stripped begins on the next line.
type element struct {
	kind        elementKind
	piece       *piece // of a run
	parent      *element
	index       int // among the parent's children
	children    []*element
	begin, end  int  // lines
	col1        bool // a run that begins in column 1; a tab stands in column 8
	left, right bool // what a tag trims
}

// sibling returns the sibling at the given distance, where -1 is the previous sibling. It returns nil if there is none.
func (e *element) sibling(by int) *element {
	if e.parent == nil || e.index+by < 0 || e.index+by >= len(e.parent.children) {
		return nil
	}

	return e.parent.children[e.index+by]
}

// isTopLevel reports whether e is at the top level of the template.
func (e *element) isTopLevel() bool {
	return e.parent == nil || (e.parent.parent == nil && e.parent.kind == elMixed)
}

// isLeaf reports whether e is a leaf from the outside. Definitions and captures are leaves, whatever they contain.
func (e *element) isLeaf() bool {
	return len(e.children) == 0 || e.kind == elDefinition || e.kind == elCapture
}

// leafBefore returns the previous leaf in source order, or nil at the start of the template.
func (e *element) leafBefore() *element {
	for ; e != nil; e = e.parent {
		if x := e.sibling(-1); x != nil {
			for !x.isLeaf() {
				x = x.children[len(x.children)-1]
			}

			return x
		}
	}

	return nil
}

// leafAfter returns the next leaf in source order, or nil at the end of the template.
func (e *element) leafAfter() *element {
	for ; e != nil; e = e.parent {
		if x := e.sibling(1); x != nil {
			for !x.isLeaf() {
				x = x.children[0]
			}

			return x
		}
	}

	return nil
}

func (e *element) add(c *element) {
	c.parent = e
	c.index = len(e.children)
	e.children = append(e.children, c)
}

// lineTable finds the line of an offset.
type lineTable []int

func linesOf(text string) lineTable {
	t := lineTable{0}
	for i := 0; i < len(text); i++ {
		if text[i] == '\n' || (text[i] == '\r' && (i+1 >= len(text) || text[i+1] != '\n')) {
			t = append(t, i+1)
		}
	}

	return t
}

func (t lineTable) line(at int) int { return sort.SearchInts(t, at+1) }

// outliner builds a template's outline from its pieces. It reports no errors, and just sets bad if the tags are
// unbalanced. The parser reports the problem later.
type outliner struct {
	lines     lineTable
	pieces    []*piece
	i         int
	depth     int
	bad       bool // the tags do not fit
	trims     bool
	stripText bool
	elements  arena[element]
}

// element copies e into the arena and returns a pointer to the copy.
func (b *outliner) element(e element) *element {
	to := b.elements.next()
	*to = e
	return to
}

func (b *outliner) first(p *piece) int { return b.lines.line(p.start) }

func (b *outliner) last(p *piece) int { return b.lines.line(max(p.end-1, p.start)) }

// file returns the root of the outline, or nil if the template is empty or its tags are unbalanced.
func (b *outliner) file() *element {
	root := b.element(element{kind: elMixed})
	b.block(root)
	switch {
	case b.bad || b.i < len(b.pieces) || len(root.children) == 0:
		return nil
	case len(root.children) == 1:
		root.children[0].parent = nil
		return root.children[0]
	}

	return root
}

// block reads a block of the template into the outline. It adds children to e up to the next closing tag or clause,
// such as #else, which it does not consume. It returns the line on which the last child ends. Without children, it
// returns the optional argument emptyEnd, or 0.
func (b *outliner) block(e *element, emptyEnd ...int) int {
	b.depth++
	if b.depth > maxNesting {
		b.bad = true
	}

	for ; b.i < len(b.pieces) && !b.bad; b.i++ {
		next := b.pieces[b.i]
		if next.kind == pieceClose || next.kind == pieceCallEnd || isClause(next) {
			break
		}

		if next.kind == pieceOpen || next.kind == pieceCall {
			// tag expects x to be consumed already. Step back afterward, because the loop advances too.
			b.i++
			e.add(b.tag(next))
			b.i--
			continue
		}

		if c := b.leaf(next); c != nil {
			e.add(c)
		}
	}

	b.depth--
	if n := len(e.children); n > 0 {
		return e.children[n-1].end
	}

	return append(emptyEnd, 0)[0]
}

// leaf returns the node of the outline for a run of text, an interpolation or a comment. It returns nil for top-level
// text that <#ftl strip_text=true> discards. Any other piece marks the outline as bad.
func (b *outliner) leaf(x *piece) *element {
	e := b.element(element{begin: b.first(x), end: b.last(x)})
	switch x.kind {
	case pieceText:
		// x.to is set only for the text of a <#noparse>, which is never discarded.
		if b.stripText && b.depth == 1 && x.to == 0 {
			return nil
		}

		e.kind = elText
		e.piece = x
		from := x.start
		if x.to > 0 { // the text of a <#noparse> stands where its tags do
			from = x.from
			e.begin = b.lines.line(from)
			e.end = b.lines.line(x.to - 1)
		}

		// col1 says that the run starts in column 1. FreeMarker counts a leading tab as column 8.
		e.col1 = b.lines[e.begin-1] == from && (x.to > 0 || x.text == "" || x.text[0] != '\t')
	case pieceInterp, pieceNumber:
		e.kind = elOutput
	case pieceComment:
		e.kind = elComment
	default:
		b.bad = true
	}

	return e
}

// end consumes a closing tag and returns its last line. It sets b.bad unless the tag has the given kind and, if there
// are names, one of the names.
func (b *outliner) end(kind pieceKind, names ...string) int {
	if b.i >= len(b.pieces) || b.pieces[b.i].kind != kind {
		b.bad = true
		return 0
	}

	x := b.pieces[b.i]
	b.i++
	for _, n := range names {
		if x.name == n {
			return b.last(x)
		}
	}

	b.bad = b.bad || len(names) > 0
	return b.last(x)
}

// next consumes and returns the next piece if it is the named clause, such as #else. Otherwise it returns nil.
func (b *outliner) next(name string) *piece {
	if b.bad || b.i >= len(b.pieces) || b.pieces[b.i].kind != pieceOpen || b.pieces[b.i].name != name {
		return nil
	}

	b.i++
	return b.pieces[b.i-1]
}

// tag returns the node of the outline for the opening tag x, which has already been consumed. For a directive with a
// body, it also consumes the body, any clauses, and the closing tag. The node's begin and end are line numbers.
func (b *outliner) tag(x *piece) *element {
	e := b.element(element{begin: b.first(x), end: b.last(x)})
	if x.kind == pieceCall {
		if x.tokens[len(x.tokens)-1].text != "/>" {
			b.block(e)
			e.end = b.end(pieceCallEnd)
		}

		return e
	}

	switch x.name {
	case "t", "lt", "rt", "nt":
		// <#lt> trims its line on the left, <#rt> on the right, and <#t> on both sides. <#nt> disables stripping.
		e.kind = elTrim
		e.left = x.name == "t" || x.name == "lt"
		e.right = x.name == "t" || x.name == "rt"
		b.trims = true
	case "setting":
		e.kind = elSetting
	case "macro", "function":
		e.kind = elDefinition
		b.closing(e, x)
	case "compress":
		e.kind = elCompress
		b.closing(e, x)
	case "foreach", "items", "escape", "noescape":
		b.closing(e, x)
	case "assign", "global", "local":
		b.assign(e, x)
	case "if":
		b.ifTag(e, x)
	case "list":
		return b.list(e, x)
	case "sep":
		// The closing tag of #sep is optional.
		e.end = b.block(e, e.end)
		if b.i < len(b.pieces) && b.pieces[b.i].kind == pieceClose && b.pieces[b.i].name == "sep" {
			e.end = b.end(pieceClose, "sep")
		}
	case "switch":
		b.switchTag(e, x)
	case "attempt":
		b.attempt(e)
	}

	return e
}

// closing reads a block with its closing tag.
func (b *outliner) closing(e *element, x *piece) {
	b.block(e)
	e.end = b.end(pieceClose, x.name)
}

// part reads the body of a branch or clause into a new child of e, which starts on the line begin. end is its last line
// if the body is empty.
func (b *outliner) part(e *element, begin, end int) {
	p := b.element(element{begin: begin})
	p.end = b.block(p, end)
	e.add(p)
}

func (b *outliner) ifTag(e *element, x *piece) {
	e.kind = elIf
	b.part(e, e.begin, e.end)
	for c := b.next("elseif"); c != nil; c = b.next("elseif") {
		b.part(e, b.first(c), b.last(c))
	}

	if c := b.next("else"); c != nil {
		b.part(e, b.first(c), b.last(c))
	}

	e.end = b.end(pieceClose, x.name)
}

func (b *outliner) list(e *element, x *piece) *element {
	b.block(e)
	c := b.next("else")
	if c == nil {
		e.end = b.end(pieceClose, x.name)
		return e
	}

	both := b.element(element{begin: e.begin})
	both.add(e)
	b.part(both, b.first(c), b.last(c))
	both.end = b.end(pieceClose, x.name)
	e.end = both.end
	return both
}

// switchTag reads the body of a #switch into e, a node of the tree that white space stripping works on. e gets one
// child for each #case and #default.
func (b *outliner) switchTag(e *element, x *piece) {
	b.block(e)
	if len(e.children) == 1 && e.children[0].kind == elText {
		e.children[0].piece.text = "" // blanks before the first case are never printed nor seen
		e.children = nil
	}

	for {
		c := b.next("case")
		if c == nil {
			c = b.next("default")
		}

		if c == nil {
			break
		}

		// end is the line on which the clause ends if its body is empty.
		end := b.last(c)
		if c.name == "case" {
			end = b.first(c)
		}

		b.part(e, b.first(c), end)
	}

	e.end = b.end(pieceClose, x.name)
}

func (b *outliner) attempt(e *element) {
	mixed := b.element(element{kind: elMixed})
	mixed.end = b.block(mixed)
	switch len(mixed.children) {
	case 0:
		e.add(b.element(element{kind: elText, piece: &piece{}}))
	case 1:
		e.add(mixed.children[0])
	default:
		mixed.begin = mixed.children[0].begin
		e.add(mixed)
	}

	c := b.next("recover")
	if c == nil {
		b.bad = true
		return
	}

	b.part(e, b.first(c), b.last(c))
	e.end = b.end(pieceClose, "recover", "attempt")
}

// assign completes e, a node of the tree that white space stripping works on, for an #assign, #global or #local tag.
// The form <#assign x>...</#assign> captures its body. A tag with several comma-separated assignments gets one child
// for each, as in FreeMarker's tree, and a tag with a single assignment is a leaf.
func (b *outliner) assign(e *element, x *piece) {
	if !x.assigns() {
		e.kind = elCapture
		b.closing(e, x)
		return
	}

	e.kind = elAssign
	depth := 0
	from := 0
	add := func(to int) {
		if from < to {
			e.add(b.element(element{begin: b.lines.line(x.tokens[from].start), end: b.lines.line(max(x.tokens[to-1].end-1, 0))}))
		}
	}

	// Split the tokens at the commas that are outside brackets.
	for i, t := range x.tokens {
		switch {
		case t.kind != tokOp:
		case t.text == "(" || t.text == "[" || t.text == "{":
			depth++
		case t.text == ")" || t.text == "]" || t.text == "}":
			depth--
		case t.text == "," && depth == 0:
			add(i)
			from = i + 1
		}
	}

	add(len(x.tokens) - 1)
	if len(e.children) == 1 {
		e.children = nil
	}
}

// assigns reports whether the tag has the form <#assign x = ...> rather than <#assign x>...</#assign>.
func (p *piece) assigns() bool {
	for _, t := range p.tokens {
		if t.kind == tokOp {
			switch t.text {
			case "=", "+=", "-=", "*=", "/=", "%=", "++", "--":
				return true
			}
		}
	}

	return false
}
