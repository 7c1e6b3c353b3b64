// Package aptsource parses the location of a package repository. A location is one line in the style of
// sources.list(5): "URL SUITE COMPONENT...", optionally preceded by options in square brackets. The server and the
// agent share this parser, so they always agree on a line's meaning. Package managers other than apt use the same line
// without a suite.
package aptsource

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// Source is a package repository. No part of a Source returned by Parse contains spaces, line breaks or credentials.
type Source struct {
	Options    []Option // by name, each once
	URL        string
	Suite      string // ends in "/" where the index lies in that directory of the URL; then there are no components
	Components []string
}

// Option is a word from the square brackets, such as signed-by=/etc/apt/keyrings/demo.asc.
type Option struct{ Name, Value string }

// Flat is the suite of a repository whose index lies at its URL.
const Flat = "./"

// schemes are those that apt fetches from without asking anybody or running a program of the address's choice.
var schemes = []string{
	"http", "https", "file", "copy", "ftp", "mirror+http", "mirror+https", "mirror+file", "tor+http", "tor+https",
}

// Parse parses and validates a repository's location, which has the form "[OPTIONS] URL SUITE COMPONENT...". The
// components parameter lists additional components. A URL with neither a suite nor components is a flat repository.
// Errors say what to change and never contain credentials.
func Parse(location string, components []string) (Source, error) {
	var s Source
	location = strings.TrimSpace(location)
	if strings.ContainsFunc(location, unicode.IsControl) {
		return Source{}, errors.New(
			"location has several lines, or invisible characters: write one line of plain text")
	}

	rest, err := s.takeOptions(location)
	if err != nil {
		return Source{}, err
	}

	words := strings.Fields(rest)
	if len(words) == 0 {
		return Source{}, errors.New(`location is missing: specify a URL, or "URL SUITE COMPONENT..."`)
	}

	if words[0] == "deb" || words[0] == "deb-src" {
		return Source{}, fmt.Errorf("location begins with the word %s: remove it", words[0])
	}

	s.URL = words[0]
	if err := checkURL(s.URL, s.Option(Mirrors) != ""); err != nil {
		return Source{}, err
	}

	var inlineComponents []string
	if len(words) > 1 {
		s.Suite = words[1]
		inlineComponents = words[2:]
	} else if len(components) == 0 {
		s.Suite = Flat
	}

	for _, c := range slices.Concat(inlineComponents, components) {
		if !slices.Contains(s.Components, c) {
			s.Components = append(s.Components, c)
		}
	}

	return s, s.check()
}

var (
	suiteForm     = regexp.MustCompile(`^[A-Za-z0-9./$][A-Za-z0-9._~+/$()-]*$`)
	componentForm = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._~+/-]*$`)
)

// check validates the suite and the components. A suite that ends in "/" is a directory and takes no components, and
// any other suite needs at least one.
func (s *Source) check() error {
	switch {
	case s.Suite == "":
		return errors.New(
			`location names no suite for the components: write "URL SUITE", such as "https://deb.example.com/debian bookworm"`)
	case !suiteForm.MatchString(s.Suite):
		return fmt.Errorf("%s cannot be a suite: write one such as bookworm, or ./ where the index lies at the URL",
			quote(s.Suite))
	case strings.HasSuffix(s.Suite, "/") && len(s.Components) > 0:
		return fmt.Errorf("the suite %s ends in /, which is a directory without components: remove the components or the /",
			s.Suite)
	case !strings.HasSuffix(s.Suite, "/") && len(s.Components) == 0:
		return fmt.Errorf(
			"the suite %s has no component: add one, such as main; or end it in / if the index lies in that directory", s.Suite)
	}

	for _, c := range s.Components {
		if !componentForm.MatchString(c) {
			return fmt.Errorf("%s cannot be a component: write one such as main", quote(c))
		}
	}

	return nil
}

// quote quotes a word for an error message, with any credentials redacted.
func quote(word string) string { return fmt.Sprintf("%q", Redact(word)) }

// checkURL returns an error unless text is a repository URL with a supported scheme and no credentials. apt appends
// paths to the URL, so a fragment is never allowed, and a query is allowed only if mayHaveQuery is set, as it is for
// mirror lists.
func checkURL(text string, mayHaveQuery bool) error {
	if strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errors.New("the URL of location holds characters that no URL has: write them as %XX")
	}

	scheme, _, _ := strings.Cut(text, ":")
	u, err := url.Parse(text)
	switch {
	case err != nil: // err quotes the URL, which may contain a password
		return errors.New(
			"location does not begin with a URL that can be read: write one such as https://deb.example.com/debian")
	case u.Scheme == "":
		return fmt.Errorf("location begins with %s, which is not a URL: write one such as https://deb.example.com/debian",
			quote(text))
	case !slices.Contains(schemes, scheme):
		return fmt.Errorf("location begins with %q: use one of %s", scheme+":", strings.Join(schemes, ", "))
	case u.User != nil || Redact(text) != text:
		return errors.New("location holds a login or password, which all who see the application would read: " +
			"leave it out, and put it into a file of the application below /etc/apt/auth.conf.d (apt_auth.conf(5)), " +
			"as a secret setting")
	case (u.RawQuery != "" && !mayHaveQuery) || u.ForceQuery || u.Fragment != "" || strings.Contains(text, "#"):
		return errors.New("the URL of location has a part after ? or #, where apt would append its paths: remove it, " +
			"or write [mirrors=mirrorlist] or [mirrors=metalink] before a list of mirrors")
	case u.Host == "" && !strings.HasSuffix(scheme, "file") && scheme != "copy":
		return fmt.Errorf("the URL of location names no server: write %s://SERVER/PATH", scheme)
	case u.Host == "" && !strings.HasPrefix(u.Path, "/"):
		return fmt.Errorf("the URL of location has no absolute path: write %s:/PATH", scheme)
	}

	return nil
}

var credentials = regexp.MustCompile(`(^[A-Za-z0-9.+-]+:/*|//)[^/]*@`)

// Redact masks the user name and password of any URL in word.
func Redact(word string) string { return credentials.ReplaceAllString(word, "$1***@") }

// String formats the source as one line. Equal sources produce equal lines.
func (s Source) String() string {
	var b strings.Builder
	for i, o := range s.Options {
		b.WriteString(map[bool]string{true: "[", false: " "}[i == 0] + o.Name + "=" + o.Value)
	}

	if len(s.Options) > 0 {
		b.WriteString("] ")
	}

	b.WriteString(s.URL + " " + s.Suite)
	for _, c := range s.Components {
		b.WriteString(" " + c)
	}

	return b.String()
}
