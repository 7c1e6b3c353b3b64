package repos

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
)

func TestRender(t *testing.T) {
	s, err := aptsource.Parse(
		"[signed-by=/etc/apt/keyrings/a.asc arch=amd64,arm64] https://deb.example.com/debian bookworm main contrib", nil)
	if err != nil {
		t.Fatal(err)
	}

	const want = `# Kept by Muster.
Types: deb
URIs: https://deb.example.com/debian
Suites: bookworm
Components: main contrib
Architectures: amd64 arm64
Signed-By: /etc/apt/keyrings/a.asc
`
	if got := string(render(s)); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestRead(t *testing.T) {
	const plain = "Types: deb\nURIs: http://a.example\nSuites: s\nComponents: main\n"
	for text, want := range map[string]sourceFile{
		plain: {location: "http://a.example s main"},
		"\n# words\n" + strings.ToLower(plain) + "enabled: yes\nX-Repolib-Name: A\n": {location: "http://a.example s main"},
		plain + "Trusted: yes\nAllow-Insecure: yes\n":                                {location: "[allow-insecure=yes trusted=yes] http://a.example s main"},
		plain + "Enabled: no\n": {location: "[enabled=no] http://a.example s main"},
		plain + "Signed-By:\n -----BEGIN PGP PUBLIC KEY BLOCK-----\n .\n x\n":           {location: "[signed-by=(a key in the file)] http://a.example s main"},
		"Types: deb deb-src\nURIs: http://a.example\nSuites: s t\nComponents: main\n":   {location: "[types=deb,deb-src] http://a.example s + t main"},
		"URIs: http://joe:hu,sh@a.example\n http://b.example\nSuites: ./\nTypes: deb\n": {location: "http://***@a.example + http://b.example ./"},
		plain + "\n" + plain: {
			location: "http://a.example s main; http://a.example s main",
			foreign:  true,
		},
		fileHeader + "\n" + plain + "\n" + plain: {location: "http://a.example s main; http://a.example s main"},
		"deb http://a.example s main\n":          {location: "(not in the form of apt's sources)"},
		plain + "suites: t\n":                    {location: "(not in the form of apt's sources)"},
		"":                                       {},
	} {
		if got := parseFile(text); got != want {
			t.Errorf("read(%q) = %+v, want %+v", text, got, want)
		}
	}
}

func TestFile(t *testing.T) {
	seen := map[string]string{}
	for id, want := range map[string]string{
		"docker":                 "docker",
		"My_Repo-1.0":            "My_Repo-1.0",
		"docker ce":              "docker_ce-",
		"docker_ce":              "docker_ce",
		".hidden":                "hidden-",
		"../x":                   "_x-",
		"é":                      "_-",
		"...":                    "-",
		strings.Repeat("x", 255): strings.Repeat("x", 200) + "-",
	} {
		name := file(id)
		base := strings.TrimSuffix(strings.TrimPrefix(name, "/etc/apt/sources.list.d/"), ".sources")
		if plain := !strings.HasSuffix(want, "-"); (plain && base != want) ||
			(!plain && (!strings.HasPrefix(base, want) || len(base) != len(want)+8)) {
			t.Errorf("file(%q) = %s, want %s", id, name, want)
		}

		if other, ok := seen[name]; ok {
			t.Errorf("%q and %q have one file", id, other)
		}

		seen[name] = id
	}
}

// FuzzStanza checks that a rendered source parses to the same location, and that no password is shown.
func FuzzStanza(f *testing.F) {
	f.Add("Types: deb\nURIs: http://joe:hush@a.example\nSuites: s\nComponents: main\n")
	f.Add("URIs: file:/srv\nSuites: ./\nTrusted: yes\n\nTypes: deb-src\n")
	f.Add("[trusted=yes] file:/srv/repo")
	f.Add("Proxy:  x,http://joe:hush@a.example")
	f.Fuzz(func(t *testing.T, text string) {
		got := parseFile(text)
		if strings.Contains(got.location, "\n") || strings.Contains(got.location, "//joe:hush@") {
			t.Errorf("read(%q) = %q", text, got.location)
		}

		if s, err := aptsource.Parse(text, nil); err == nil {
			if again := parseFile(string(render(s))); again != (sourceFile{location: s.String()}) {
				t.Errorf("%q is written and read as %+v", s, again)
			}
		}
	})
}

func FuzzWant(f *testing.F) {
	f.Add("demo", []byte(`{"location":"file:/srv/repo ./"}`))
	f.Add("x\ny", []byte(`{"location":"file:/srv/repo\nTrusted: yes"}`))
	f.Fuzz(func(t *testing.T, id string, want []byte) {
		w, source, err := parse(id, want)
		if err != nil || w.Location == "" {
			return
		}

		name := file(id)
		if base := strings.TrimPrefix(name, directory+"/"); strings.ContainsAny(base, "/ \n") ||
			base[0] == '.' || len(base) > 255 {
			t.Errorf("%q is kept in %q", id, name)
		}

		if lines := strings.Count(string(render(source)), "\n"); lines > 9 {
			t.Errorf("%q makes %d lines", want, lines)
		}
	})
}
