package freemarker

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"
)

// textBuiltin looks up the FreeMarker built-ins (functions written as value?name) that change the case of strings, or
// trim, pad, search or shorten them. It returns false for other names. Lengths and indexes are in UTF-16 units, as in
// Java.
func textBuiltin(name string) (builtin, bool) {
	switch name {
	case "upper_case":
		return onText(upper), true
	case "lower_case":
		return onText(strings.ToLower), true
	case "cap_first":
		return onText(func(s string) string { return changeFirst(s, unicode.ToUpper) }), true
	case "uncap_first":
		return onText(func(s string) string { return changeFirst(s, unicode.ToLower) }), true
	case "capitalize":
		return onText(capitalize), true
	case "trim":
		return onText(func(s string) string { return strings.TrimFunc(s, func(c rune) bool { return c <= ' ' }) }), true
	case "chop_linebreak":
		return onText(func(s string) string {
			if t, ok := strings.CutSuffix(s, "\r\n"); ok {
				return t
			}

			if s != "" && strings.ContainsAny(s[len(s)-1:], "\r\n") {
				return s[:len(s)-1]
			}

			return s
		}), true
	case "length":
		return builtin{fn: func(c *call) *Value { return Int(int64(utf16Length(c.text()))) }}, true
	case "word_list":
		return builtin{fn: func(c *call) *Value { return textList(strings.FieldsFunc(c.text(), isJavaSpaceOrControl)) }}, true
	case "left_pad", "right_pad":
		return builtin{min: 1, max: 2, fn: (*call).pad}, true
	case "contains":
		return builtin{
			min: 1,
			max: 1,
			fn:  func(c *call) *Value { return Bool(strings.Contains(c.text(), c.textArg(0))) },
		}, true
	case "starts_with":
		return builtin{
			min: 1,
			max: 1,
			fn:  func(c *call) *Value { return Bool(strings.HasPrefix(c.text(), c.textArg(0))) },
		}, true
	case "ends_with":
		return builtin{
			min: 1,
			max: 1,
			fn:  func(c *call) *Value { return Bool(strings.HasSuffix(c.text(), c.textArg(0))) },
		}, true
	case "index_of", "last_index_of":
		return builtin{min: 1, max: 2, fn: (*call).indexOf}, true
	case "substring":
		return builtin{min: 1, max: 2, fn: (*call).substring}, true
	case "truncate", "truncate_c", "truncate_w":
		return builtin{min: 1, max: 3, fn: (*call).truncate}, true
	}

	return builtin{}, false
}

// upper converts s to uppercase like Java's toUpperCase, in which some letters expand to several.
func upper(s string) string {
	s = strings.ToUpper(s)
	if !strings.ContainsAny(s, "ßŉǰﬀﬁﬂﬃﬄﬅﬆ") {
		return s
	}

	return strings.NewReplacer("ß", "SS", "ŉ", "ʼN", "ǰ", "J̌", "ﬀ", "FF", "ﬁ", "FI", "ﬂ", "FL", "ﬃ",
		"FFI", "ﬄ", "FFL", "ﬅ", "ST", "ﬆ", "ST").Replace(s)
}

func textList(parts []string) *Value {
	v := &Value{kind: kindList, items: make([]*Value, len(parts))}
	for i, p := range parts {
		v.items[i] = Text(p)
	}

	return v
}

// changeFirst applies f to the first character of s that is not white space.
func changeFirst(s string, f func(rune) rune) string {
	runes := []rune(s)
	for i, c := range runes {
		if !isJavaSpaceOrControl(c) {
			runes[i] = f(c)
			break
		}
	}

	return string(runes)
}

func capitalize(s string) string {
	runes := []rune(s)
	start := true
	for i, c := range runes {
		switch {
		case isJavaSpaceOrControl(c):
			start = true
		case start:
			runes[i] = unicode.ToUpper(c)
			start = false
		default:
			runes[i] = unicode.ToLower(c)
		}
	}

	return string(runes)
}

// pad implements ?left_pad and ?right_pad(length, filler). For ?right_pad, the filler is aligned to the start of the
// string, as if the string were written over a row of filler. That matches FreeMarker.
func (c *call) pad() *Value {
	s := utf16Of(c.text())
	width := c.intArg(0)
	fill := utf16Of(c.textArgOr(1, " "))
	if len(fill) == 0 && width > len(s) {
		c.fail(BadValue, "the filling of ?%s may not be empty", c.x.name)
	}

	// charge always fails for this size, which rejects a huge length before anything is allocated.
	if width > MaxTextBytes {
		c.r.charge(c.x.start, width)
	}

	need := max(width-len(s), 0)
	c.r.charge(c.x.start, need)
	padding := make([]uint16, need)
	right := snakeCase(c.x.name) == "right_pad"
	for i := range padding {
		if right {
			padding[i] = fill[(len(s)+i)%len(fill)]
		} else {
			padding[i] = fill[i%len(fill)]
		}
	}

	if right {
		return Text(fromUTF16(append(s, padding...)))
	}

	return Text(fromUTF16(append(padding, s...)))
}

// indexOf implements ?index_of and ?last_index_of. The optional second argument is the index at which the search
// starts. Indexes count UTF-16 units, as in Java, and the result is -1 if the substring is not found.
func (c *call) indexOf() *Value {
	s := utf16Of(c.text())
	sub := utf16Of(c.textArg(0))
	last := len(s) - len(sub) // the last index at which sub fits

	if snakeCase(c.x.name) == "index_of" {
		from := 0
		if c.has(1) {
			from = min(max(c.intArg(1), 0), len(s))
		}

		// Count the length of the search against the rendering's limits.
		c.r.charge(c.x.start, max(last-from, 0))
		for i := from; i <= last; i++ {
			if slices.Equal(s[i:i+len(sub)], sub) {
				return Int(int64(i))
			}
		}

		return Int(-1)
	}

	if c.has(1) {
		last = min(c.intArg(1), last)
	}

	for i := last; i >= 0; i-- {
		if slices.Equal(s[i:i+len(sub)], sub) {
			return Int(int64(i))
		}
	}

	return Int(-1)
}

func (c *call) substring() *Value {
	s := utf16Of(c.text())
	from := c.intArg(0)
	to := len(s)
	if c.has(1) {
		to = c.intArg(1)
	}

	if from < 0 || to > len(s) || from > to {
		c.fail(BadValue, "?substring asks for more than the text has, or ends before it begins")
	}

	return Text(fromUTF16(s[from:to]))
}

// truncate implements ?truncate(length, mark, markLength) and its variants. It shortens a string to length, including a
// mark such as "[...]" at the end. ?truncate_w always cuts between words, ?truncate_c cuts at any character, and
// ?truncate cuts between words unless that loses too much.
func (c *call) truncate() *Value {
	s := utf16Of(c.text())
	maxLength := c.intArg(0)
	mark := utf16Of(c.textArgOr(1, "[...]"))
	if maxLength < 0 {
		c.fail(BadValue, "the length given to ?%s is negative", c.x.name)
	}

	markLength := len(mark)
	if c.has(2) {
		markLength = c.intArg(2)
		if markLength < 0 {
			c.fail(BadValue, "the length of the mark given to ?%s is negative", c.x.name)
		}
	}

	if len(s) <= maxLength {
		return Text(fromUTF16(s))
	}

	t := truncation{s: s, max: maxLength, mark: markLength, dots: len(mark) > 0 && isDotUnit(mark[0])}

	// last is the index of the last unit that fits before the mark, ignoring trailing spaces, or -1 if there is none.
	last := t.skip(t.max-t.mark-1, isSpaceUnit)
	kept := []uint16(nil)
	isCut := false
	if name := snakeCase(c.x.name); last >= 0 && name != "truncate_c" {
		minIndex := 0
		if name == "truncate" {
			// Accept a word boundary only if the result keeps about three quarters of the allowed length.
			minIndex = max((3*maxLength+3)/4-(t.mark+1)-1, 0)
		}

		kept, isCut = t.word(last, minIndex)

		// ?truncate_w never cuts inside a word. Without a word boundary, only the mark remains.
		isCut = isCut || name == "truncate_w"
	}

	if last >= 0 && !isCut {
		kept = t.letter(last)
	}

	return Text(fromUTF16(append(kept, mark...)))
}

// truncation is a string that is being shortened to max units, of which the mark takes up mark units. Its methods work
// with the index of the last unit to keep, which is -1 if nothing is kept.
type truncation struct {
	s         []uint16
	max, mark int
	dots      bool // the mark starts with a dot, so dots right before it are dropped
}

func isSpaceUnit(u uint16) bool { return !utf16.IsSurrogate(rune(u)) && isJavaSpace(rune(u)) }

func isDotUnit(u uint16) bool { return u == '.' || u == 0x2026 }

func (t truncation) skip(at int, is func(uint16) bool) int {
	for at >= 0 && is(t.s[at]) {
		at--
	}

	return at
}

func (t truncation) wordEnds(at int) bool { return at+1 >= len(t.s) || isSpaceUnit(t.s[at+1]) }

// word cuts after the last word that ends between the indexes least and last, and appends a space to separate the mark.
// It returns false if there is no such word.
func (t truncation) word(last, least int) ([]uint16, bool) {
	for at := min(t.max-t.mark-2, last); at >= least; at-- {
		if !isSpaceUnit(t.s[at]) && t.wordEnds(at) {
			return append(slices.Clone(t.s[:at+1]), ' '), true
		}
	}

	return nil, false
}

// letter returns the part of the string t.s that ?truncate keeps when it may cut inside a word. The caller appends the
// mark, such as "[...]", which counts as t.mark units of the allowed length t.max. letter cuts at or before the index
// last. It drops trailing spaces and, if the mark starts with a dot (t.dots), trailing dots that would run into it. If
// the cut falls at the end of a word, it appends a space to separate the mark. It returns nil if nothing remains.
func (t truncation) letter(last int) []uint16 {
	if last == t.max-t.mark-1 && t.wordEnds(last) {
		last-- // make room for the space
	}

	for {
		last = t.skip(last, isSpaceUnit)
		if last < 0 {
			return nil
		}

		if !t.dots || !isDotUnit(t.s[last]) || t.wordEnds(last) {
			break
		}

		last = t.skip(last, isDotUnit)
		if last < 0 {
			return nil
		}
	}

	kept := slices.Clone(t.s[:last+1])
	if t.wordEnds(last) {
		kept = append(kept, ' ')
	}

	return kept
}

// partBuiltin looks up the FreeMarker built-ins (functions written as value?name) that keep, remove or add the
// beginning or end of a string. It returns false for other names.
func partBuiltin(name string) (builtin, bool) {
	switch name {
	case "keep_before", "keep_after", "keep_before_last", "keep_after_last":
		return builtin{min: 1, max: 2, fn: (*call).keep}, true
	case "remove_beginning":
		return builtin{
			min: 1,
			max: 1,
			fn:  func(c *call) *Value { return Text(strings.TrimPrefix(c.text(), c.textArg(0))) },
		}, true
	case "remove_ending":
		return builtin{
			min: 1,
			max: 1,
			fn:  func(c *call) *Value { return Text(strings.TrimSuffix(c.text(), c.textArg(0))) },
		}, true
	case "ensure_starts_with":
		return builtin{min: 1, max: 3, fn: (*call).ensureStart}, true
	case "ensure_ends_with":
		return builtin{
			min: 1,
			max: 1,
			fn: func(c *call) *Value {
				s := c.text()
				end := c.textArg(0)
				if strings.HasSuffix(s, end) {
					return Text(s)
				}

				return Text(s + end)
			},
		}, true
	}

	return builtin{}, false
}

// keep implements ?keep_before, ?keep_after and their _last variants. The optional second argument holds flags (see
// pattern). If the separator is not found, ?keep_before returns the whole string, and ?keep_after returns an empty
// string.
func (c *call) keep() *Value {
	s := c.text()
	name := snakeCase(c.x.name)

	// match holds the start and end of the separator, and stays nil if it is not found.
	var match []int
	if c.has(1) {
		re := c.pattern(c.textArg(0), c.textArg(1), "keep")
		if !strings.HasSuffix(name, "_last") {
			match = re.FindStringIndex(s)
		} else if m := lastMatchPattern(re).FindStringSubmatchIndex(s); m != nil {
			// lastMatchPattern wraps the expression so that its last match becomes group 1, whose offsets these are.
			match = m[2:4]
		}
	} else {
		sep := c.textArg(0)
		i := 0
		if strings.HasSuffix(name, "_last") {
			i = strings.LastIndex(s, sep)
		} else {
			i = strings.Index(s, sep)
		}

		if i >= 0 {
			match = []int{i, i + len(sep)}
		}
	}

	before := strings.HasPrefix(name, "keep_before")
	switch {
	case match == nil && before:
		return Text(s)
	case match == nil:
		return Text("")
	case before:
		return Text(s[:match[0]])
	}

	return Text(s[match[1]:])
}

// lastMatchPattern returns an expression whose first group is the match of re that starts last, even if that match
// overlaps an earlier match.
func lastMatchPattern(re *regexp.Regexp) *regexp.Regexp {
	return regexp.MustCompile(`(?s:\A.*)((?:` + re.String() + `))`)
}

func (c *call) ensureStart() *Value {
	s := c.text()
	start := c.textArg(0)
	if !c.has(1) {
		if strings.HasPrefix(s, start) {
			return Text(s)
		}

		return Text(start + s)
	}

	at := c.pattern(start, c.textArgOr(2, "r"), "r").FindStringIndex(s)
	if at != nil && at[0] == 0 {
		return Text(s)
	}

	return Text(c.textArg(1) + s)
}
