package model

import (
	"slices"
	"strings"
)

// Hidden reports whether only readers of secrets may see the value of a header or parameter: it is marked as secret, or
// its name suggests it.
func (p Pair) Hidden() bool { return p.Secret || CredentialName(p.Name) }

// CredentialName reports whether the name of a header or query parameter suggests that it carries credentials, such as
// Authorization, Cookie, X-Api-Key, or any name that contains "token" or "secret". It ignores case and separators.
func CredentialName(name string) bool {
	name = strings.Map(func(r rune) rune {
		if r == '-' || r == '_' || r == '.' || r == ' ' {
			return -1
		}

		return r
	}, strings.ToLower(name))

	// These words must match the whole name, because they also occur inside harmless names.
	if slices.Contains([]string{"auth", "key", "sig", "signature", "sid", "pw", "pwd"}, name) {
		return true
	}

	for _, part := range []string{
		"authorization", "cookie", "apikey", "token", "secret", "passw", "passphrase", "credential", "accesskey",
		"privatekey", "authkey", "xauth", "session",
	} {
		if strings.Contains(name, part) {
			return true
		}
	}

	return false
}

// MaskedAddresses returns text with the password in each URL of the form scheme://user:password@host replaced by mask.
// The text may contain any number of URLs, and they don't have to be valid.
func MaskedAddresses(text, mask string) string {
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
