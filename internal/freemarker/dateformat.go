package freemarker

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// javaDate formats t, which is in UTC, with a Java date pattern in the en_US locale. It returns false if the pattern
// has an unclosed quote or an unknown letter.
func javaDate(pattern string, t time.Time) (string, bool) {
	var b strings.Builder
	for pattern != "" {
		first := pattern[0]
		n := runLength(pattern)
		ok := true
		switch {
		case first == '\'':
			n, ok = copyQuoted(&b, pattern)
		case isASCIILetter(first):
			var field string
			field, ok = dateField(first, n, t)
			b.WriteString(field)
		default:
			b.WriteString(pattern[:n])
		}

		if !ok {
			return "", false
		}

		pattern = pattern[n:]
	}

	return b.String(), true
}

// runLength returns how many times the first byte of s, which must not be empty, occurs in a row.
func runLength(s string) int {
	n := 1
	for n < len(s) && s[n] == s[0] {
		n++
	}

	return n
}

// copyQuoted copies the quoted literal at the start of s to b, and returns its length in s. A doubled quote stands for
// one quote. It returns false if the literal is not closed.
func copyQuoted(b *strings.Builder, s string) (int, bool) {
	if strings.HasPrefix(s, "''") {
		b.WriteByte('\'')
		return 2, true
	}

	for i := 1; i < len(s); i++ {
		switch {
		case s[i] != '\'':
			b.WriteByte(s[i])
		case strings.HasPrefix(s[i:], "''"):
			b.WriteByte('\'')
			i++
		default:
			return i + 1, true
		}
	}

	return 0, false
}

// dateField formats the field of a date pattern that consists of n times the letter c.
func dateField(c byte, n int, t time.Time) (string, bool) {
	if name, ok := dateName(c, n, t); ok {
		return name, true
	}

	value, ok := dateNumber(c, t)
	if (c == 'y' || c == 'Y') && n == 2 {
		value %= 100
	}

	return fmt.Sprintf("%0*d", n, value), ok
}

// dateName formats the fields of a Java date pattern that are words, such as the month's name or the time zone. Four or
// more letters (n) select the long form. It returns false for numeric and unknown fields.
func dateName(c byte, n int, t time.Time) (string, bool) {
	pick := func(short, long string) (string, bool) {
		if n >= 4 {
			return long, true
		}

		return short, true
	}

	switch c {
	case 'G':
		return "AD", true
	case 'M', 'L':
		if n >= 3 {
			return pick(t.Format("Jan"), t.Format("January"))
		}
	case 'E':
		return pick(t.Format("Mon"), t.Format("Monday"))
	case 'a':
		return t.Format("PM"), true
	case 'z':
		return pick("UTC", "Coordinated Universal Time")
	case 'Z':
		return "+0000", true
	case 'X':
		return "Z", n <= 3
	}

	return "", false
}

// dateNumber returns the value of the numeric field c of a Java date pattern, or false if there is no such field. As in
// the en_US locale, weeks start on Sunday, and week 1 is the week that contains January 1.
func dateNumber(c byte, t time.Time) (int, bool) {
	first := time.Date(t.Year(), 1, 1, 0, 0, 0, 0, time.UTC)
	week := (t.YearDay()-1+int(first.Weekday()))/7 + 1
	year := t.Year()

	// The last days of December belong to week 1 of the next year if their week contains January 1.
	if next := first.AddDate(1, 0, 0); t.AddDate(0, 0, 6-int(t.Weekday())).Year() > year && next.Weekday() != time.Sunday {
		week = 1
		year++
	}

	switch c {
	case 'y':
		return t.Year(), true
	case 'Y':
		return year, true
	case 'M', 'L':
		return int(t.Month()), true
	case 'w':
		return week, true
	case 'W':
		month := time.Date(t.Year(), t.Month(), 1, 0, 0, 0, 0, time.UTC)
		return (t.Day()-1+int(month.Weekday()))/7 + 1, true
	case 'D':
		return t.YearDay(), true
	case 'd':
		return t.Day(), true
	case 'F':
		return (t.Day()-1)/7 + 1, true
	case 'u':
		return (int(t.Weekday())+6)%7 + 1, true
	case 'H':
		return t.Hour(), true
	case 'k':
		return (t.Hour()+23)%24 + 1, true
	case 'K':
		return t.Hour() % 12, true
	case 'h':
		return (t.Hour()+11)%12 + 1, true
	case 'm':
		return t.Minute(), true
	case 's':
		return t.Second(), true
	case 'S':
		ms, err := strconv.Atoi(t.Format(".000")[1:])
		return ms, err == nil
	}

	return 0, false
}
