package redact

import "strings"

// URLPasswords returns text with the password in each URL of the form scheme://user:password@host replaced by mask.
// The text may contain any number of URLs, and they don't have to be valid.
func URLPasswords(text, mask string) string {
	var out strings.Builder
	for {
		_, rest, ok := strings.Cut(text, "://")
		if !ok {
			break
		}

		out.WriteString(text[:len(text)-len(rest)])

		// Find the end of the URL's authority. The credentials extend to its last @, because a password may contain one.
		end := strings.IndexAny(rest, "/?#\"'<> \t\r\n\\")
		if end < 0 {
			end = len(rest)
		}

		at := strings.LastIndexByte(rest[:end], '@')
		if user, password, ok := strings.Cut(rest[:max(at, 0)], ":"); ok && password != "" {
			out.WriteString(user + ":" + mask)
			rest = rest[at:]
		}

		text = rest
	}

	return out.String() + text
}
