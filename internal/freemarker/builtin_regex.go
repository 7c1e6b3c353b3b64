package freemarker

import (
	"errors"
	"math"
	"regexp"
	"strings"

	bounded "github.com/muster-hq/muster/internal/pattern"
)

// maxRegexp is the maximum length of a regular expression in bytes.
const maxRegexp = 4 << 10

// maxRegexpCost is the largest pattern.Cost of a regular expression.
const maxRegexpCost = 10_000

func regexBuiltin(name string) (builtin, bool) {
	switch name {
	case "replace":
		return builtin{min: 2, max: 3, fn: (*call).replace}, true
	case "split":
		return builtin{min: 1, max: 2, fn: (*call).split}, true
	case "matches":
		return builtin{min: 1, max: 2, fn: (*call).matches}, true
	case "groups":
		return builtin{fn: func(c *call) *Value {
			if c.v.kind != kindGroups && c.v.kind != kindMatch {
				c.failType("matches")
			}

			return c.v.extra.(*Value)
		}}, true
	}

	return builtin{}, false
}

// pattern compiles the search string of a built-in such as ?replace or ?matches according to FreeMarker's flags: r
// makes it a regular expression, i ignores case, m and s work as in Java, and f (first match only) is left to the
// caller.
//
// how selects the calling built-in's rules. With "r", text is always a regular expression. With "keep", used by
// ?keep_before and its relatives, the flags m and s require r. With "", the flags alone decide. The estimated cost of
// matching the operand counts against the rendering's step limit. Errors panic with *Error.
func (c *call) pattern(text, flags, how string) *regexp.Regexp {
	mode := ""
	regex := how == "r"
	for _, f := range flags {
		switch f {
		case 'r':
			regex = true
		case 'i', 'm', 's':
			mode += string(f)
		case 'f':
		default:
			c.fail(BadValue, "?%s knows the flags r, i, m, s and f only", c.x.name)
		}
	}

	if !regex && how == "keep" && strings.ContainsAny(flags, "ms") {
		c.fail(BadValue, "the flags m and s of ?%s need r", c.x.name)
	}

	if !regex {
		text = regexp.QuoteMeta(text)
	}

	if mode != "" {
		text = "(?" + mode + ")" + text
	}

	if len(text) > maxRegexp {
		c.fail(Limit, "the expression %s is longer than %d bytes", c.r.code(c.x.args[0]), maxRegexp)
	}

	re, cost, err := bounded.Compile(text, maxRegexpCost)
	switch {
	case err == nil:
		// Matching cannot be interrupted, so pay for it up front. Its time grows with the size of the expression times the
		// length of the input.
		c.r.spend(c.x.start, min(100+cost+(cost+2)*len(c.text())/256, math.MaxInt32))
	case errors.Is(err, bounded.ErrTooLarge):
		c.fail(Limit, "%s: %v", c.r.code(c.x.args[0]), err)
	default:
		c.fail(BadValue, "the regular expression %s is not valid here; look-around and back-references are not supported",
			c.r.code(c.x.args[0]))
	}

	return re
}

// maxCount returns one more than the number of objects of the given size that still fit in the memory limit. Using it
// as the maximum number of matches bounds memory, and charging for that many matches fails, so a truncated result is
// never returned.
func (c *call) maxCount(size int) int { return max(c.r.limits.Work-c.r.work, 0)/size + 1 }

// replace implements ?replace(old, replacement, flags). See pattern for the flags.
func (c *call) replace() *Value {
	s := c.text()
	old := c.textArg(0)
	replacement := c.textArg(1)
	flags := c.textArgOr(2, "")

	limit := -1
	if strings.Contains(flags, "f") {
		limit = 1
	}

	isRegexp := strings.Contains(flags, "r")
	ignoresCase := strings.Contains(flags, "i") && old != ""
	if isRegexp || ignoresCase {
		return c.replaceMatches(s, c.pattern(old, flags, ""), replacement, limit, isRegexp)
	}

	c.pattern("", flags, "") // rejects unknown flags
	return c.replaceLiteral(s, old, replacement, limit)
}

// replaceLiteral replaces the first limit occurrences of old in s, or all of them if limit is negative.
func (c *call) replaceLiteral(s, old, replacement string, limit int) *Value {
	count := strings.Count(s, old)
	if old == "" {
		count = utf16Length(s) + 1
	}

	if limit > 0 {
		count = min(count, limit)
	}

	// Charge before building the result, which could be huge.
	c.r.charge(c.x.start, len(s)+min(count, MaxTextBytes)*min(len(replacement), MaxTextBytes))
	if old == "" {
		return Text(insertBetweenUnits(s, replacement, count))
	}

	return Text(strings.Replace(s, old, replacement, limit))
}

// replaceMatches replaces the first limit matches of re in s, or all of them if limit is negative. If expandGroups is
// set, the replacement may refer to groups, as in $1.
func (c *call) replaceMatches(s string, re *regexp.Regexp, replacement string, limit int, expandGroups bool) *Value {
	bytesPerMatch := 16 * (re.NumSubexp() + 3)
	if limit < 0 {
		// Collect only as many matches as fit in the memory limit. If there are more, the charge below fails.
		limit = c.maxCount(bytesPerMatch)
	}

	matches := re.FindAllStringSubmatchIndex(s, limit)
	c.r.charge(c.x.start, bytesPerMatch*len(matches))

	var b strings.Builder
	copied := 0
	for _, match := range matches {
		b.WriteString(s[copied:match[0]])
		if expandGroups {
			c.expand(&b, s, replacement, match)
		} else {
			b.WriteString(replacement)
		}

		copied = match[1]

		// charge always fails for this size, which stops the string from growing any further.
		if b.Len() > MaxTextBytes {
			c.r.charge(c.x.start, b.Len())
		}
	}

	b.WriteString(s[copied:])
	return Text(b.String())
}

// insertBetweenUnits inserts with at the first n positions in s, where a position is before a UTF-16 unit or at the
// end. That is how Java replaces an empty string.
func insertBetweenUnits(s, with string, n int) string {
	var out []uint16
	put := utf16Of(with)
	units := utf16Of(s)
	for i := range len(units) + 1 {
		if i < n {
			out = append(out, put...)
		}

		if i < len(units) {
			out = append(out, units[i])
		}
	}

	return fromUTF16(out)
}

// expand writes replacement to b for one match in s, where match holds the offsets of the match's groups. It follows
// Java's syntax: $1 inserts a group, and a backslash makes the next character literal.
func (c *call) expand(b *strings.Builder, s, replacement string, match []int) {
	groups := len(match)/2 - 1
	for i := 0; i < len(replacement); i++ {
		switch {
		case replacement[i] == '\\' && i+1 < len(replacement):
			i++
			b.WriteByte(replacement[i])
		case replacement[i] == '$' && i+1 < len(replacement) && isASCIIDigit(replacement[i+1]):
			i++

			// More digits belong to the number only while it still names a group, so with one group, $12 is $1 followed by 2.
			group := int(replacement[i] - '0')
			for i+1 < len(replacement) && isASCIIDigit(replacement[i+1]) && group*10+int(replacement[i+1]-'0') <= groups {
				i++
				group = group*10 + int(replacement[i]-'0')
			}

			if group > groups {
				c.fail(BadValue, "the replacement names group %d, and the expression has %d", group, groups)
			}

			// A group that took no part in the match has the offset -1, and inserts nothing.
			if match[2*group] >= 0 {
				b.WriteString(s[match[2*group]:match[2*group+1]])
			}
		case replacement[i] == '$' || replacement[i] == '\\':
			c.fail(BadValue, "a $ or \\ stands alone in the replacement; write \\$ or \\\\ for the character itself")
		default:
			b.WriteByte(replacement[i])
		}
	}
}

// split implements ?split(separator, flags). Without flags, an empty separator splits the string into UTF-16 units.
// With the flag r, trailing empty strings are dropped, as in Java.
func (c *call) split() *Value {
	s := c.text()
	sep := c.textArg(0)
	flags := c.textArgOr(1, "")
	var parts []string
	switch {
	case flags == "" && sep != "":
		// Count the parts against the rendering's memory limit before allocating them.
		c.r.chargeValues(c.x.start, int64(strings.Count(s, sep)+1))
		parts = strings.Split(s, sep)
	case flags == "":
		if units := utf16Of(s); len(units) > 0 {
			c.r.chargeValues(c.x.start, int64(len(units)))
			parts = make([]string, len(units))
			for i := range units {
				parts[i] = fromUTF16(units[i : i+1])
			}
		}
	default:
		parts = c.pattern(sep, flags, "").Split(s, c.maxCount(valueBytes))
		c.r.chargeValues(c.x.start, int64(len(parts)))
		for strings.Contains(flags, "r") && len(parts) > 0 && s != "" && parts[len(parts)-1] == "" {
			parts = parts[:len(parts)-1]
		}
	}

	return textList(parts)
}

// matches implements ?matches. As a boolean, its result tells whether the whole string matches. As a list, it holds
// every matching substring.
func (c *call) matches() *Value {
	s := c.text()
	flags := c.textArgOr(1, "")
	re := c.pattern(c.textArg(0), flags, "r")
	whole := c.pattern("^(?:"+c.textArg(0)+")$", flags, "r")
	out := &Value{kind: kindMatch, extra: textList(nil)}
	if m := whole.FindStringSubmatch(s); m != nil {
		out.extra = textList(m)
		out.flag = true
	}

	each := valueBytes * (re.NumSubexp() + 3) // with a value for each group, the whole text and the list of them
	found := re.FindAllStringSubmatch(s, c.maxCount(each))
	c.r.charge(c.x.start, each*len(found))
	for _, m := range found {
		out.items = append(out.items, &Value{kind: kindGroups, text: m[0], extra: textList(m)})
	}

	c.r.chargeSlots(c.x.start, int64(len(out.items)))
	return out
}
