package freemarker

// PartKind says what a part of a template's text is.
type PartKind int

// The kinds of parts.
const (
	TextPart          PartKind = iota
	NoParsePart                // the text between <#noparse> and its closing tag
	InterpolationPart          // with its delimiters
	TagPart                    // a directive, a call or a comment
)

// Part is a range of bytes in the text of a template.
type Part struct {
	Kind       PartKind
	Start, End int
}

// Parts splits the text of a valid template into its parts, in order. The parts cover the whole text, except for the
// tags of #noparse.
func Parts(text string, o Options) []Part {
	var parts []Part
	for _, p := range lex(&source{text: text}, o) {
		part := Part{TagPart, p.start, p.end}
		switch {
		case p.kind == pieceText && p.to > 0:
			part.Kind = NoParsePart
		case p.kind == pieceText:
			part.Kind = TextPart
		case p.kind == pieceInterp || p.kind == pieceNumber:
			part.Kind = InterpolationPart
		}

		parts = append(parts, part)
	}

	return parts
}
