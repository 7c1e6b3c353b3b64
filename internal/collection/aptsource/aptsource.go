// Package aptsource is one package repository of apt as people write it, in one line: "URL SUITE COMPONENT...", with
// options in square brackets before it, as in sources.list(5). Who stores such a line and who acts on it read it alike.
// The other package managers use the same line without a suite.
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

// Source is a repository. What Parse gives holds no blanks, line ends or credentials in any part.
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

// Parse reads a location, with the components that are given beside it. A URL alone is a flat repository. An error says
// what to change; it holds no credentials.
func Parse(location string, components []string) (Source, error) {
	var s Source
	location = strings.TrimSpace(location)
	if strings.ContainsFunc(location, unicode.IsControl) {
		return Source{}, errors.New(
			"location has several lines, or characters that nobody sees: write one line of plain text")
	}

	rest, err := s.takeOptions(location)
	if err != nil {
		return Source{}, err
	}

	words := strings.Fields(rest)
	if len(words) == 0 {
		return Source{}, errors.New(`location is missing: give a URL, or "URL SUITE COMPONENT..."`)
	}

	if words[0] == "deb" || words[0] == "deb-src" {
		return Source{}, fmt.Errorf("location begins with the word %s: leave it out", words[0])
	}

	s.URL = words[0]
	if err := checkURL(s.URL, s.Option(Mirrors) != ""); err != nil {
		return Source{}, err
	}

	if len(words) > 1 {
		s.Suite = words[1]
		words = words[2:]
	} else if words = nil; len(components) == 0 {
		s.Suite = Flat
	}

	for _, c := range slices.Concat(words, components) {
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

// quote is a word as an error shows it.
func quote(word string) string { return fmt.Sprintf("%q", Redact(word)) }

func checkURL(text string, mayHaveQuery bool) error {
	if strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errors.New("the URL of location holds characters that no URL has: write them as %XX")
	}

	scheme, _, _ := strings.Cut(text, ":")
	u, err := url.Parse(text)
	switch {
	case err != nil: // the error would show it, with a password in it perhaps
		return errors.New(
			"location does not begin with a URL that can be read: write one such as https://deb.example.com/debian")
	case u.Scheme == "":
		return fmt.Errorf("location begins with %s, which is no URL: write one such as https://deb.example.com/debian",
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

// Redact hides login and password of the URLs in a word that somebody else wrote.
func Redact(word string) string { return credentials.ReplaceAllString(word, "$1***@") }

// String is the source in one line; equal sources have equal lines.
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
