package repos

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
	"github.com/muster-hq/muster/internal/slicesx"
)

// fileHeader marks files that this package wrote.
const fileHeader = "# Kept by Muster."

// The deb822 fields that correspond to parts of a location with a different name.
const (
	fieldTypes         = "Types"
	fieldURIs          = "URIs"
	fieldSuites        = "Suites"
	fieldComponents    = "Components"
	fieldArchitectures = "Architectures"
)

// render formats a source in the deb822 format of sources.list(5).
func render(s aptsource.Source) []byte {
	var b strings.Builder
	field := func(name, value string) { fmt.Fprintf(&b, "%s: %s\n", name, value) }
	b.WriteString(fileHeader + "\n")
	field(fieldTypes, "deb")
	field(fieldURIs, s.URL)
	field(fieldSuites, s.Suite)
	if len(s.Components) > 0 {
		field(fieldComponents, strings.Join(s.Components, " "))
	}

	for _, o := range s.Options {
		name := map[string]string{
			aptsource.Architectures:   fieldArchitectures,
			aptsource.CheckValidUntil: "Check-Valid-Until",
			aptsource.SignedBy:        "Signed-By",
			aptsource.Trusted:         "Trusted",
		}[o.Name]

		field(name, strings.ReplaceAll(o.Value, ",", " "))
	}

	return []byte(b.String())
}

// sourceFile is the parsed content of a file of sources.
type sourceFile struct {
	location string // the sources, each in one line, without credentials
	foreign  bool   // several sources in a file that was not written by this package
	oldKey   bool   // a key file has changed since it was imported
}

// parseFile parses a file of sources, which may have been written by others.
func parseFile(text string) sourceFile {
	stanzas, err := splitStanzas(text)
	if err != nil {
		return sourceFile{location: "(" + err.Error() + ")"}
	}

	lines := slicesx.Map(stanzas, stanzaLine)
	return sourceFile{location: strings.Join(lines, "; "), foreign: len(lines) > 1 && !strings.HasPrefix(text, fileHeader)}
}

// splitStanzas parses a deb822 file into one map per stanza, keyed by lowercase field name. Empty lines separate
// stanzas, and an indented line continues the previous field. A malformed line or a repeated field is an error.
func splitStanzas(text string) ([]map[string]string, error) {
	var all []map[string]string
	var stanza map[string]string
	lastField := ""
	for line := range strings.Lines(text) {
		name, value, hasColon := strings.Cut(line, ":")
		name = strings.ToLower(name)
		_, isDuplicate := stanza[name]
		switch {
		case strings.HasPrefix(line, "#"):
		case strings.TrimSpace(line) == "":
			stanza = nil
		case strings.ContainsAny(line[:1], " \t") && stanza != nil:
			stanza[lastField] += " " + strings.TrimSpace(line)
		case !hasColon || isDuplicate || strings.ContainsAny(name, " \t"):
			return nil, errors.New("not in the form of apt's sources")
		default:
			if stanza == nil {
				stanza = map[string]string{}
				all = append(all, stanza)
			}

			lastField = name
			stanza[name] = strings.TrimSpace(value)
		}
	}

	return all, nil
}

// stanzaLine formats a deb822 stanza as a one-line location, without credentials, so that it can be compared with the
// declared one. Fields that a location cannot express become extra options, which makes the comparison fail.
func stanzaLine(fields map[string]string) string {
	var s aptsource.Source
	for name, value := range fields {
		// Split only at white space. A password may contain a comma, and Redact must see all of it.
		words := strings.FieldsFunc(value, func(r rune) bool { return r <= ' ' })
		for i := range words {
			words[i] = aptsource.Redact(words[i])
		}

		switch name {
		case strings.ToLower(fieldURIs):
			s.URL = strings.Join(words, " + ")
			continue
		case strings.ToLower(fieldSuites):
			s.Suite = strings.Join(words, " + ")
			continue
		case strings.ToLower(fieldComponents):
			s.Components = words
			continue
		case strings.ToLower(fieldArchitectures):
			name = aptsource.Architectures
		}

		if strings.Contains(value, "-----BEGIN") {
			words = []string{"(a key in the file)"}
		}

		// Fields with their default values and extension fields (X-) do not change what apt installs.
		isHarmless := (name == "types" && value == "deb") ||
			(name == "enabled" && value == "yes") || strings.HasPrefix(name, "x-")
		if !isHarmless {
			s.Options = append(s.Options, aptsource.Option{Name: name, Value: strings.Join(words, ",")})
		}
	}

	slices.SortFunc(s.Options, func(a, b aptsource.Option) int { return cmp.Compare(a.Name, b.Name) })
	return s.String()
}
