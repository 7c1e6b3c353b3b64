package freemarker

import (
	"fmt"
	"strings"
)

// escapeBuiltin looks up the built-ins that escape a string for HTML, XML, JavaScript, JSON, Java or a URL.
func escapeBuiltin(name string) (builtin, bool) {
	const basic = `<|&lt;|>|&gt;|&|&amp;|"|&quot;`
	entities := func(pairs string) (builtin, bool) {
		return onText(strings.NewReplacer(strings.Split(pairs, "|")...).Replace), true
	}
	switch name {
	case "html", "web_safe":
		return entities(basic)
	case "xml":
		return entities(basic + "|'|&apos;")
	case "xhtml":
		return entities(basic + "|'|&#39;")
	case "js_string":
		return onText(func(s string) string { return scriptText(s, false) }), true
	case "json_string":
		return onText(func(s string) string { return scriptText(s, true) }), true
	case "j_string":
		return onText(javaText), true
	case "url", "url_path":
		return builtin{max: 1, fn: (*call).url}, true
	}

	return builtin{}, false
}

// scriptText escapes s for use inside a JavaScript string literal or, if isJSON is set, a JSON string. Besides quotes
// and control characters, it breaks up sequences that are special in HTML and XML, so that the result is safe inside a
// <script> element.
func scriptText(s string, isJSON bool) string {
	hexFormat := `\x%02X`
	if isJSON {
		hexFormat = `\u%04X`
	}

	var b strings.Builder
	runes := []rune(s)
	for i, c := range runes {
		shortEscape := strings.IndexRune("\"\\\n\r\t\b\f", c)
		isMarkup := mayFormMarkup(runes, i)
		switch {
		case shortEscape >= 0:
			b.WriteByte('\\')

			// This string has the escape letters in the same order as the characters above.
			b.WriteByte(`"\nrtbf`[shortEscape])
		case c == '\'' && !isJSON:
			b.WriteString(`\'`)
		case isMarkup && c == '/':
			b.WriteString(`\/`)
		case isMarkup && c == '>' && !isJSON:
			b.WriteString(`\>`)
		case isMarkup, c < 0x20, c >= 0x7F && c <= 0x9F:
			fmt.Fprintf(&b, hexFormat, c)
		case c == 0x2028 || c == 0x2029: // line terminators in JavaScript
			fmt.Fprintf(&b, `\u%04X`, c)
		default:
			b.WriteRune(c)
		}
	}

	return b.String()
}

// mayFormMarkup reports whether runes[i] could be part of "</", "<!", "<?", "-->" or "]]>". The text around the string
// is unknown, so a partial sequence at either end counts too.
func mayFormMarkup(runes []rune, i int) bool {
	switch runes[i] {
	case '/':
		return i == 0 || runes[i-1] == '<'
	case '<':
		return i == len(runes)-1 || runes[i+1] == '!' || runes[i+1] == '?'
	case '>':
		if i == 0 {
			return true
		}

		previous := runes[i-1]
		return (previous == '-' || previous == ']') && (i == 1 || runes[i-2] == previous)
	}

	return false
}

func javaText(s string) string {
	var b strings.Builder
	for _, c := range s {
		plain := strings.IndexRune("\"\\\n\r\t\b\f", c)
		switch {
		case plain >= 0:
			b.WriteByte('\\')
			b.WriteByte(`"\nrtbf`[plain])
		case c < 0x20:
			fmt.Fprintf(&b, `\u%04x`, c)
		default:
			b.WriteRune(c)
		}
	}

	return b.String()
}

func isKnownCharset(name string) bool {
	switch strings.ToLower(name) {
	case "utf-8", "utf8", "iso-8859-1":
		return true
	}

	return false
}

// url implements ?url and ?url_path, which percent-encode a string. ?url_path leaves slashes alone. The charset comes
// from the argument or the url_escaping_charset setting, and defaults to UTF-8.
func (c *call) url() *Value {
	s := c.text()
	charset := c.textArgOr(0, c.r.format.encoding)
	if charset != "" && !isKnownCharset(charset) {
		c.fail(BadValue, "only UTF-8 and ISO-8859-1 are known")
	}

	encoded := []byte(s)
	if strings.EqualFold(charset, "iso-8859-1") {
		encoded = latin1(s)
	}

	safe := "_-.!~'()*"
	if strings.HasSuffix(snakeCase(c.x.name), "_path") {
		safe += "/"
	}

	var b strings.Builder
	for _, x := range encoded {
		if isASCIIDigit(x) || isASCIILetter(x) || strings.IndexByte(safe, x) >= 0 {
			b.WriteByte(x)
		} else {
			fmt.Fprintf(&b, "%%%02X", x)
		}
	}

	return Text(b.String())
}

// latin1 encodes s in ISO-8859-1. Characters outside that charset become question marks.
func latin1(s string) []byte {
	var encoded []byte
	for _, r := range s {
		if r > 0xFF {
			r = '?'
		}

		encoded = append(encoded, byte(r))
	}

	return encoded
}
