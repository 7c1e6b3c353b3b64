package archives

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// quotedMark starts a quoted name in a stored manifest. No path contains it.
const quotedMark = "\x00"

// encodeName quotes a name that is not UTF-8, such as a Latin-1 name in a tar archive. JSON would replace its bytes.
func encodeName(name string) string {
	if utf8.ValidString(name) {
		return name
	}

	return quotedMark + strconv.Quote(name)
}

// decodeName reverses encodeName.
func decodeName(stored string) string {
	quoted, isQuoted := strings.CutPrefix(stored, quotedMark)
	if !isQuoted {
		return stored
	}

	name, _ := strconv.Unquote(quoted) // encodeName has written it
	return name
}

// printableName returns a name in which the bytes that are not UTF-8 are escaped, as in gr\xfcn.txt.
func printableName(name string) string {
	if utf8.ValidString(name) {
		return name
	}

	return strings.Trim(strconv.Quote(name), `"`)
}

// convertNames returns copies of members with their paths and the targets of their links converted.
func convertNames(members map[string]*member, convert func(string) string) map[string]*member {
	converted := make(map[string]*member, len(members))
	for name, m := range members {
		converted[convert(name)] = m.withTargets(convert)
	}

	return converted
}

// withTargets returns a copy of m, which may be nil, with its own target and its original's target converted.
func (m *member) withTargets(convert func(string) string) *member {
	if m == nil {
		return nil
	}

	copied := *m
	copied.Target = convert(m.Target)
	copied.Original = m.Original.withTargets(convert)
	return &copied
}
