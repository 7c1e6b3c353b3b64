package freemarker

import (
	"errors"
	"strings"
	"time"
)

// datePart says what a date value holds.
type datePart int

const (
	dateOnly datePart = iota
	timeOnly
	dateTime
)

// date is a point in time, always in UTC.
type date struct {
	at   time.Time
	part datePart
}

// dateBuiltin looks up the built-ins that parse dates, convert them, and format them as ISO 8601.
func dateBuiltin(name string) (builtin, bool) {
	part, known := map[string]datePart{"date": dateOnly, "time": timeOnly, "datetime": dateTime}[name]
	if known {
		return builtin{max: 1, keyed: true, fn: func(c *call) *Value { return c.toDate(part) }}, true
	}

	switch name {
	case "iso_utc", "iso_utc_ms", "iso_utc_nz":
		return builtin{fn: func(c *call) *Value {
			d := c.dateOperand()
			if name != "iso_utc_ms" {
				d.at = d.at.Truncate(time.Second)
			}

			return Text(d.iso(name != "iso_utc_nz"))
		}}, true
	case "is_date_only", "is_time", "is_datetime":
		part := map[string]datePart{"is_date_only": dateOnly, "is_time": timeOnly, "is_datetime": dateTime}[name]
		return builtin{fn: func(c *call) *Value { return Bool(c.v.kind == kindDate && c.v.extra.(date).part == part) }}, true
	case "number_to_date", "number_to_time", "number_to_datetime":
		part := map[string]datePart{"date": dateOnly, "time": timeOnly, "datetime": dateTime}[name[len("number_to_"):]]
		return builtin{fn: func(c *call) *Value {
			ms, ok := c.num().int64()

			// 1e15 milliseconds are about 30,000 years.
			if !ok || ms > 1e15 || ms < -1e15 {
				c.fail(BadValue, "the number is too large for a date")
			}

			return &Value{kind: kindDate, extra: date{time.UnixMilli(ms).UTC(), part}}
		}}, true
	}

	return builtin{}, false
}

func (c *call) dateOperand() date {
	if c.v.kind != kindDate {
		c.failType("dates")
	}

	return c.v.extra.(date)
}

// toDate implements ?date, ?time and ?datetime. It extracts part from a date operand, or parses a string operand with
// the Java pattern in the argument. The patterns "iso" and "xs" select ISO 8601. Errors never quote the operand's
// value, which may be secret.
func (c *call) toDate(part datePart) *Value {
	if c.v.kind == kindDate {
		return c.extractDatePart(part)
	}

	s := c.text()
	for _, layout := range c.dateLayouts(part) {
		t, err := time.Parse(layout, s)

		// Unlike Go, Java ignores any input after the end of the pattern.
		var extra *time.ParseError
		if errors.As(err, &extra) && strings.HasPrefix(extra.Message, ": extra text") {
			t, err = time.Parse(layout, strings.TrimSuffix(s, extra.ValueElem))
		}

		if err != nil {
			continue
		}

		t = t.UTC()
		if part == timeOnly {
			t = timeOfDay(t)
		}

		return &Value{kind: kindDate, extra: date{t, part}}
	}

	c.fail(BadValue, "the text %s does not fit the date pattern", c.r.code(c.x.of))
	return nil
}

// extractDatePart returns the given part of the date operand. It fails if the operand lacks that part.
func (c *call) extractDatePart(part datePart) *Value {
	d := c.dateOperand()
	switch {
	case d.part == part:
	case d.part != dateTime:
		c.fail(Type, "?%s: the value has no such part", c.x.name)
	case part == dateOnly:
		year, month, day := d.at.Date()
		d.at = time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
	default:
		d.at = timeOfDay(d.at)
	}

	return &Value{kind: kindDate, extra: date{d.at, part}}
}

// timeOfDay moves t to January 1, 1970, which is how a time without a date is stored.
func timeOfDay(t time.Time) time.Time {
	return time.Date(1970, 1, 1, t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), time.UTC)
}

// dateLayouts returns the Go layouts to try for the pattern in the first argument.
func (c *call) dateLayouts(part datePart) []string {
	if !c.has(0) {
		c.fail(BadValue, "?%s needs a pattern here, such as ?%s('yyyy-MM-dd') or ?%s.iso", c.x.name, c.x.name, c.x.name)
	}

	format := c.textArg(0)
	if format == "iso" || format == "xs" {
		return isoLayouts(part)
	}

	layout, ok := javaLayout(format)
	if !ok {
		c.fail(BadValue,
			"?%s: the date pattern has letters that are not supported; known are y M d H h m s S E a X Z z", c.x.name)
	}

	return []string{layout}
}

func isoLayouts(part datePart) []string {
	switch part {
	case dateOnly:
		return []string{"2006-01-02", "20060102"}
	case timeOnly:
		return []string{"15:04:05.999999999Z07:00", "15:04:05.999999999", "15:04Z07:00", "15:04"}
	}

	return []string{
		"2006-01-02T15:04:05.999999999Z07:00",
		"2006-01-02T15:04:05.999999999",
		"2006-01-02T15:04Z07:00",
		"2006-01-02T15:04",
	}
}

// javaLayout translates a Java date pattern, such as "yyyy-MM-dd", into a layout for time.Parse. It returns false if
// the pattern is malformed or has no Go equivalent.
func javaLayout(pattern string) (string, bool) {
	var b strings.Builder
	for pattern != "" {
		layout, rest, ok := nextLayoutElement(pattern)
		if !ok {
			return "", false
		}

		b.WriteString(layout)
		pattern = rest
	}

	return b.String(), true
}

// nextLayoutElement translates the quoted literal, or the run of one character, at the start of a Java date pattern.
func nextLayoutElement(pattern string) (layout, rest string, ok bool) {
	// Go layouts have no quoting, so time.Parse could mistake these characters for fields.
	const reserved = "0123456789_"

	first := pattern[0]
	if first == '\'' {
		literal, rest, closed := strings.Cut(pattern[1:], "'")
		if literal == "" {
			literal = "'" // two quotes in a row stand for one
		}

		return literal, rest, closed && !strings.ContainsAny(literal, reserved)
	}

	n := runLength(pattern)
	if isASCIILetter(first) {
		layout, ok = javaField(first, n)
		return layout, pattern[n:], ok
	}

	return pattern[:n], pattern[n:], strings.IndexByte(reserved, first) < 0
}

// javaField returns the Go layout for a field of a Java date pattern that consists of n times the letter c. The count
// selects the form, as in M, MM, MMM and MMMM. It returns false for unsupported fields.
func javaField(c byte, n int) (string, bool) {
	pick := func(forms ...string) (string, bool) { return forms[min(n, len(forms))-1], true }
	switch c {
	case 'y':
		return pick("2006", "06", "2006")
	case 'M':
		return pick("1", "01", "Jan", "January")
	case 'd':
		return pick("2", "02")
	case 'H':
		return "15", true
	case 'h':
		return pick("3", "03")
	case 'm':
		return pick("4", "04")
	case 's':
		return pick("5", "05")
	case 'S':
		return "000", n == 3
	case 'E':
		return pick("Mon", "Mon", "Mon", "Monday")
	case 'a':
		return "PM", true
	case 'X':
		return pick("Z07", "Z0700", "Z07:00")
	case 'Z':
		return "-0700", true
	case 'z':
		return "MST", true
	}

	return "", false
}

func (d date) iso(zone bool) string {
	layout := map[datePart]string{
		dateOnly: "2006-01-02",
		timeOnly: "15:04:05.999",
		dateTime: "2006-01-02T15:04:05.999",
	}[d.part]

	if zone && d.part != dateOnly {
		layout += "Z07:00"
	}

	return d.at.Format(layout)
}

// named formats d in one of Java's named styles for en_US: short, medium, long or full. A name such as "short_long"
// selects separate styles for the date and the time. It returns false for any other name.
func (d date) named(name string) (string, bool) {
	days := map[string]string{
		"short":  "1/2/06",
		"medium": "Jan 2, 2006",
		"long":   "January 2, 2006",
		"full":   "Monday, January 2, 2006",
	}

	times := map[string]string{
		"short":  "3:04 PM",
		"medium": "3:04:05 PM",
		"long":   "3:04:05 PM MST",
		"full":   "3:04:05 PM MST",
	}

	dateStyle, timeStyle, hasBoth := strings.Cut(name, "_")
	if !hasBoth {
		timeStyle = dateStyle
	}

	day, dateOK := days[dateStyle]
	clock, timeOK := times[timeStyle]
	if !dateOK || !timeOK {
		return "", false
	}

	switch d.part {
	case dateOnly:
		return d.at.Format(day), true
	case timeOnly:
		return d.at.Format(clock), true
	}

	return d.at.Format(day + ", " + clock), true
}

// defaultText is what ${date} prints.
func (d date) defaultText() string {
	s, _ := d.named("medium")
	return s
}

// dateText implements ?string for dates. format is a Java pattern or the name of a style.
func (c *call) dateText(format string) string {
	d := c.dateOperand()
	if s, ok := d.named(format); ok {
		return s
	}

	switch format {
	case "iso", "xs", "iso_utc":
		return d.iso(true)
	case "iso_nz":
		return d.iso(false)
	}

	text, ok := javaDate(format, d.at)
	if !ok {
		c.fail(BadValue, "?string: the date pattern has an open quote, or letters that stand for nothing; "+
			"letters that stand for themselves are quoted")
	}

	return text
}
