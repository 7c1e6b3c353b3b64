package model

import "strings"

// Term returns the term of a selector that matches any of the values of a key literally.
func Term(key string, values ...string) string {
	quoted := make([]string, len(values))
	for i, value := range values {
		quoted[i] = QuoteWord(value)
	}

	return key + ":" + strings.Join(quoted, ",")
}

// QuoteWord quotes a string if a selector would not take it literally.
func QuoteWord(text string) string {
	if text != "" && !strings.ContainsAny(text, " \t\r\n\"'\\,:*?(){}<>=!") {
		return text
	}

	return `"` + strings.ReplaceAll(strings.ReplaceAll(text, `\`, `\\`), `"`, `\"`) + `"`
}
