package aptsource_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
)

func TestParse(t *testing.T) {
	for _, c := range []struct {
		location   string
		components []string
		want       string
	}{
		{"https://deb.example.com/debian bookworm main", nil, "https://deb.example.com/debian bookworm main"},
		{" https://deb.example.com/debian  bookworm ", []string{"main", "contrib"},
			"https://deb.example.com/debian bookworm main contrib"},
		{"http://[::1]:8080/debian bookworm main", []string{"contrib", "main"},
			"http://[::1]:8080/debian bookworm main contrib"},
		{"file:/srv/repo", nil, "file:/srv/repo ./"},
		{"file:///srv/repo ./", nil, "file:///srv/repo ./"},
		{"https://pkg.example.com/debian /", nil, "https://pkg.example.com/debian /"},
		{"http://deb.example.com/x $(ARCH)/", nil, "http://deb.example.com/x $(ARCH)/"},
		{"http://mirror.example.com/$releasever/os/$basearch/", nil,
			"http://mirror.example.com/$releasever/os/$basearch/ ./"},
		{"[signed-by=/etc/apt/keyrings/a.asc arch=amd64,arm64] https://deb.example.com s c", nil,
			"[arch=amd64,arm64 signed-by=/etc/apt/keyrings/a.asc] https://deb.example.com s c"},
		{"[ trusted=yes ] file:/srv/repo ./", nil, "[trusted=yes] file:/srv/repo ./"},
	} {
		s, err := aptsource.Parse(c.location, c.components)
		if err != nil || s.String() != c.want {
			t.Errorf("Parse(%q, %q) = %q, %v, want %q", c.location, c.components, s, err, c.want)
		}
	}
}

func TestParseSaysWhatToChange(t *testing.T) {
	for location, text := range map[string]string{
		"":                                   "location is missing",
		"[trusted=yes]":                      "location is missing",
		"deb https://deb.example.com s main": "remove it",
		"https://deb.example.com s main\nTrusted: yes": "write one line",
		"https://deb.example.com Trusted: yes":         `"Trusted:" cannot be a suite`,
		"bookworm main":                                `"bookworm", which is not a URL`,
		"ssh://deb.example.com/ s main":                "use one of http, https, file",
		"https:///debian s main":                       "names no server",
		"file:srv s main":                              "no absolute path",
		"https://deb.example.com/?a=1 s c":             "after ? or #",
		"https://deb.example.com/# s c":                "after ? or #",
		"https://bücher.example s c":                   "no URL has",
		"https://deb.example.com bookworm":             "has no component: add one",
		"https://deb.example.com ./ main":              "a directory without components",
		"https://deb.example.com s -o":                 `"-o" cannot be a component`,
		"https://deb.example.com #s c":                 `"#s" cannot be a suite`,
		"[trusted=yes file:/srv":                       "close them with ]",
		"[trusted=1] file:/srv":                        "yes or no",
		"[trusted=no trusted=yes] file:/srv":           "twice",
		"[allow-insecure=yes] file:/srv":               `"allow-insecure" of location is not known`,
		"[signed-by=key.asc] file:/srv":                "absolute path of a key file",
		"[signed-by=/a/../b] file:/srv":                "absolute path of a key file",
		"[arch=] file:/srv":                            "cannot be an architecture",
	} {
		if s, err := aptsource.Parse(location, nil); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("Parse(%q) = %q, %v, want %q", location, s, err, text)
		}
	}

	if _, err := aptsource.Parse("https://deb.example.com", []string{"main"}); err == nil ||
		!strings.Contains(err.Error(), "names no suite") {
		t.Errorf("components without a suite: %v", err)
	}
}

func TestCredentialsAreRefusedAndNotShown(t *testing.T) {
	for _, location := range []string{
		"https://joe:hush@deb.example.com/ s main", "https://hush@deb.example.com/ s main",
		"http:joe:hush@deb.example.com s main",
		"https://joe:hu%sh@deb.example.com/ s main", "https://joe:hush/more@deb.example.com/ s main",
		"ssh://joe:hush@deb.example.com/ s main",
		"https://deb.example.com/ https://joe:hush@deb.example.com/ s main",
		"https://deb.example.com/ s https://joe:hush@deb.example.com/",
		"[https://joe:hush@deb.example.com] file:/srv",
	} {
		if s, err := aptsource.Parse(location, nil); err == nil || strings.Contains(err.Error(), "hush") {
			t.Errorf("Parse(%q) = %q, %v", location, s, err)
		}
	}
}

func TestKeyFiles(t *testing.T) {
	s, err := aptsource.Parse("[signed-by=/a.asc,0123456789ABCDEF0123456789ABCDEF01234567!,/b.gpg] file:/srv", nil)
	if got := s.KeyFiles(); err != nil || !slices.Equal(got, []string{"/a.asc", "/b.gpg"}) {
		t.Errorf("KeyFiles = %q, %v", got, err)
	}
}

// An accepted location formats as one line of plain words, which parses to the same source.
func FuzzParse(f *testing.F) {
	f.Add("[signed-by=/etc/apt/keyrings/a.asc trusted=no] https://deb.example.com/debian bookworm main", "contrib")
	f.Add("file:/srv/repo", "")
	f.Add("https://joe:hush@deb.example.com/\nTrusted: yes", "main")
	f.Fuzz(func(t *testing.T, location, component string) {
		var components []string
		if component != "" {
			components = []string{component}
		}

		s, err := aptsource.Parse(location, components)
		if err != nil {
			return
		}

		line := s.String()
		if strings.ContainsFunc(line, func(r rune) bool { return r < ' ' || r > '~' }) || aptsource.Redact(s.URL) != s.URL {
			t.Errorf("%q was let through", line)
		}

		if again, err := aptsource.Parse(line, nil); err != nil || again.String() != line {
			t.Errorf("%q is read as %q, %v", line, again, err)
		}
	})
}
