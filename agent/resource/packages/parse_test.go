package packages

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

func TestParseDatabaseNamesForeignArchitecturesOnly(t *testing.T) {
	got := parseDatabase("a\tinstalled\t1\ti386\tv (= 1), w\thold\na\tconfig-files\t2\tarm64\tv\t\n" +
		"b\tnot-installed\t\tall\t\t\nrubbish\ndpkg\tunpacked\t3\tarm64\t\t\n")
	want := database{
		native: "arm64",
		holds:  []string{"a:i386"},
		packages: []status{
			{"a:i386", "installed", "1", "i386", []string{"v:i386", "w:i386"}},
			{"a", "config-files", "", "arm64", nil},
			{"dpkg", "unpacked", "3", "arm64", nil},
		},
	}

	if !reflect.DeepEqual(got, want) {
		t.Errorf("parseDatabase = %+v, want %+v", got, want)
	}
}

func TestParseCandidateAndMadison(t *testing.T) {
	if v := parseCandidate("x:\n  Installed: (none)\n  Candidate: 1:2.0-3\n  Version table:\n", "x"); v != "1:2.0-3" {
		t.Error(v)
	}

	for _, none := range []string{"", "N: Unable to locate package x\n", "x:\n  Candidate: (none)\n"} {
		if v := parseCandidate(none, "x"); v != "" {
			t.Errorf("parseCandidate(%q) = %q", none, v)
		}
	}

	if got := parseMadison(" x | 2 | a\n x | 1 | a\n x | 2 | b\nrubbish\n", "x"); !slices.Equal(got, []string{"2", "1"}) {
		t.Error(got)
	}
}

func FuzzParse(f *testing.F) {
	f.Add("Package: x\nReverse Provides: \ny 1\nRemv y [1]\n")
	f.Add("x:\nx\tinstalled\t1\tamd64\tv\thold\n x | 2 | a\n  Candidate: 1\n")
	f.Add("\t\t\n|||\n")
	f.Fuzz(func(t *testing.T, text string) {
		for _, s := range parseDatabase(text).packages {
			if !s.present() && len(s.provides) > 0 {
				t.Errorf("a removed package provides %v", s.provides)
			}
		}

		parseOffers(text, parseSources(text))
		parseRPMs(text)
		parseDnfList(text, "x")
		parseDnfTransaction(text)
		parseCheckUpdate(text)
		parseSolvables(text)
		parsePacmanInfo(text)
		new(database).addApkLine(text)
		if slices.Contains(parseProviders(text, "x"), "") {
			t.Errorf("a provider without a name from %q", text)
		}

		for _, v := range slices.Concat(parseMadison(text, "x"), parseRemoved(text),
			[]string{parseCandidate(text, "x"), parseSection(text, ":")}) {
			if v != strings.TrimSpace(v) || strings.Contains(v, "\n") {
				t.Errorf("version %q from %q", v, text)
			}
		}
	})
}

func FuzzWant(f *testing.F) {
	f.Add("nginx", []byte(`{"ensure":"present","version":"1.0"}`))
	f.Add("-o", []byte(`{"ensure":"latest"}`))
	f.Fuzz(func(t *testing.T, id string, want []byte) {
		w, err := parse(id, pkgname.Apt, want)
		if err != nil {
			return
		}

		id = pkgname.For(id, pkgname.Apt)

		// apt takes every accepted name as a package.
		if word := id + "=" + w.Version; strings.ContainsAny(word, " \t\n/*?;&|$`'\"\\") ||
			id[0] == '-' || id[len(id)-1] == '-' {
			t.Errorf("%q was let through", word)
		}
	})
}

func TestHoldsLeaveOtherSettingsAlone(t *testing.T) {
	const text = "[main]\nexclude=kernel* xy\n# exclude=z\n\n[other]\nexclude=x\n"
	list := dnf{}.holds()
	held := list.edit(text, "x", true)
	if held != strings.Replace(text, "xy", "xy x", 1) || list.edit(held, "x", false) != text {
		t.Errorf("with the hold: %q; without: %q", held, list.edit(held, "x", false))
	}
}

func TestForeignRPMArchitectureIsAnotherPackage(t *testing.T) {
	got := parseRPMs("x i686 1-1 x v\ny noarch 2:1-1 y w\n")
	want := []status{{"x.i686", "installed", "1-1", "i686", nil}, {"y", "installed", "2:1-1", "noarch", []string{"w"}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("parseRPMs = %+v", got)
	}
}

func TestHoldsMayContinueOnTheNextLine(t *testing.T) {
	const text = "[main]\ngpgcheck=1\nexclude=x\n  y\nbest=1\n"
	for name, other := range map[string]string{"x": "y", "y": "x"} {
		if got := (dnf{}).holds().edit(text, name, false); got != "[main]\ngpgcheck=1\nexclude="+other+"\nbest=1\n" {
			t.Errorf("without %s: %q", name, got)
		}
	}
}

func TestDnfIsToldWhichOfTwoArchitecturesIsMeant(t *testing.T) {
	got := withArchitectures(transaction{install: "x", remove: []string{"x", "x.i686", "y"}},
		parseRPMs("x i686 1-1\ny noarch 1-1\n"))
	if got.install != "x.x86_64" || !slices.Equal(got.remove, []string{"x.x86_64", "x.i686", "y"}) {
		t.Errorf("withArchitectures = %+v", got)
	}
}
