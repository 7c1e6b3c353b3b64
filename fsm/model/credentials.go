package model

import (
	"slices"
	"strings"
)

// Hidden reports whether only readers of secrets may see the value of a header or parameter: it is marked as secret, or
// its name suggests it.
func (p Pair) Hidden() bool { return p.Secret || CredentialName(p.Name) }

// CredentialName reports whether the name of a header or query parameter suggests credentials: Authorization, Cookie,
// X-Api-Key, and names that contain token, secret or password. It ignores case and dashes.
func CredentialName(name string) bool {
	name = strings.Map(func(r rune) rune {
		if r == '-' || r == '_' || r == '.' || r == ' ' {
			return -1
		}

		return r
	}, strings.ToLower(name))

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

// MaskedAddresses returns text with the passwords in its URLs masked: scheme://user:password@host.
func MaskedAddresses(text, mask string) string {
	var out strings.Builder
	for {
		_, rest, ok := strings.Cut(text, "://")
		if !ok {
			break
		}

		out.WriteString(text[:len(text)-len(rest)])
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
