package vuln_test

import (
	"archive/zip"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/internal/vuln"
)

func sampleLines(t *testing.T, name string) []string {
	t.Helper()
	text, err := os.ReadFile(testenv.Shared(t, "advisories/"+name))
	must(t, err)
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

func TestSampleHostHasExactlyTheExpectedFindings(t *testing.T) {
	t.Parallel()
	snapshots, err := vuln.ReadFile(t.Context(), testenv.Shared(t, "advisories/almalinux.zip"), []vuln.Release{"almalinux:9"})
	must(t, err)

	var got []string
	a := assess(decode(t, snapshots[0]), installed(sampleLines(t, "packages.txt")...))
	for _, f := range a.Findings(nil, func() patch.Updates { return patch.Updates{} }) {
		for _, advisory := range f.Advisories {
			got = append(got, f.Source+" "+advisory)
		}
	}

	if want := sampleLines(t, "expected.txt"); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// latestPackages returns the packages of a fully updated host for each ecosystem and module stream in a dump. It has
// each package in the version that the advisory with the latest date names first, without comparing any versions.
func latestPackages(t *testing.T, path string) map[[2]string]map[string]string {
	dump, err := zip.OpenReader(path)
	must(t, err)
	defer dump.Close()

	type record struct {
		ID, Summary, Published string
		Affected               []struct {
			Package struct{ Ecosystem, Name string }
			Ranges  []struct{ Events []struct{ Fixed string } }
		}
	}

	records := make([]record, len(dump.File))
	for i, file := range dump.File {
		content, err := file.Open()
		must(t, err)
		must(t, json.NewDecoder(content).Decode(&records[i]))
	}

	slices.SortFunc(records, func(a, b record) int { return strings.Compare(b.Published+b.ID, a.Published+a.ID) })
	hosts := map[[2]string]map[string]string{}
	streamName := regexp.MustCompile(`\b[a-z0-9][\w-]*:[\w.]+`)
	for _, r := range records {
		for _, a := range r.Affected {
			version := a.Ranges[0].Events[1].Fixed
			key := [2]string{a.Package.Ecosystem}
			if strings.Contains(version, ".module") {
				key[1] = streamName.FindString(r.Summary)
			}

			if hosts[key] == nil {
				hosts[key] = map[string]string{}
			}

			if hosts[key][a.Package.Name] == "" && strings.HasPrefix(r.ID, "ALSA") && (key[1] != "") == strings.Contains(version, ".module") {
				hosts[key][a.Package.Name] = version
			}
		}
	}

	return hosts
}

func TestFullyUpdatedHostHasNoVulnerability(t *testing.T) {
	t.Parallel()
	path := testenv.Shared(t, "advisories/almalinux.zip")
	snapshots, err := vuln.ReadFile(t.Context(), path, nil)
	must(t, err)
	tables := map[vuln.Release]*vuln.Table{}
	for _, s := range snapshots {
		tables[s.Release] = decode(t, s)
	}

	hosts := latestPackages(t, path)
	for key, versions := range hosts {
		release, err := vuln.ParseRelease(key[0])
		must(t, err)

		var updated, outdated patch.Sources
		for name, version := range versions {
			updated.Packages = append(updated.Packages, patch.Package{Name: name, Version: version, Module: key[1]})
			outdated.Packages = append(outdated.Packages, patch.Package{Name: name, Version: "0-0", Module: key[1]})
		}

		table := tables[release]
		if got := cvesOf(assess(table, updated)); got != nil {
			t.Errorf("%s has %q", key, got)
		}

		if len(versions) > 0 && cvesOf(assess(table, outdated)) == nil {
			t.Errorf("%s has no vulnerability even if it is outdated", key)
		}
	}

	if len(hosts) < 10 {
		t.Errorf("only %d kinds of hosts were tried", len(hosts))
	}
}

func debianSample(t *testing.T) *vuln.Table {
	t.Helper()
	snapshots, err := vuln.ReadFile(t.Context(), testenv.Shared(t, "advisories/debian.zip"), []vuln.Release{"debian:12"})
	must(t, err)
	return decode(t, snapshots[0])
}

func verdictOn(t *testing.T, table *vuln.Table, id string, doc patch.Sources) vuln.Verdict {
	t.Helper()
	filter, ok := vuln.NewFilter(id, []*vuln.Table{table})
	if !ok {
		t.Fatalf("the table for %s doesn't know %s", table.Release, id)
	}

	return filter.Verdict(assess(table, doc))
}

func TestDebianHostHasTheFindingsThatDpkgComputes(t *testing.T) {
	t.Parallel()
	table := debianSample(t)
	doc := installed(sampleLines(t, "debian-packages.txt")...)
	doc.HasIndex = true
	if a := assess(table, doc); a.HasUncovered {
		t.Errorf("some of Debian's own packages are not covered: %q", statesOf(a))
	}

	want := sampleLines(t, "debian-expected.txt")
	var got []string
	for _, p := range doc.Packages {
		for _, finding := range cvesOf(assess(table, patch.Sources{Packages: []patch.Package{p}})) {
			got = append(got, p.Name+strings.TrimPrefix(finding, p.Source))
		}
	}

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestBackdoorInXZDoesNotAffectDebian12(t *testing.T) {
	t.Parallel()
	got := verdictOn(t, debianSample(t), "CVE-2024-3094", installed("liblzma5 5.4.1-0.2 xz-utils"))
	if got != vuln.NotAffected {
		t.Errorf("the verdict is %d", got)
	}
}

// ubuntuEntry is what one of Ubuntu's records says about a package in a release.
type ubuntuEntry struct {
	Package  struct{ Ecosystem, Name string }
	Versions []string
	Ranges   []struct{ Events []struct{ Fixed string } }
}

// verdicts returns the correct verdict for each version that the entry names.
func (e ubuntuEntry) verdicts() map[string]vuln.Verdict {
	want := map[string]vuln.Verdict{}
	for _, version := range e.Versions {
		want[version] = vuln.Affected
	}

	for _, r := range e.Ranges {
		for _, event := range r.Events {
			want[event.Fixed] = vuln.NotAffected
		}
	}

	delete(want, "")
	return want
}

// ubuntuEntries returns the entries of the records about single CVEs that are not withdrawn, by ID.
func ubuntuEntries(t *testing.T, path string) map[string][]ubuntuEntry {
	dump, err := zip.OpenReader(path)
	must(t, err)
	defer dump.Close()

	entries := map[string][]ubuntuEntry{}
	for _, file := range dump.File {
		var record struct {
			ID, Withdrawn string
			Affected      []ubuntuEntry
		}

		content, err := file.Open()
		must(t, err)
		must(t, json.NewDecoder(content).Decode(&record))
		if record.Withdrawn == "" && strings.Contains(record.ID, "CVE") {
			entries[record.ID] = record.Affected
		}
	}

	return entries
}

func TestVersionsThatUbuntuListsAreAffectedAndItsFixesAreNot(t *testing.T) {
	t.Parallel()
	path := testenv.Shared(t, "advisories/ubuntu.zip")
	snapshots, err := vuln.ReadFile(t.Context(), path, nil)
	must(t, err)
	tables := map[string]*vuln.Table{}
	for _, s := range snapshots {
		tables[string(s.Release)] = decode(t, s)
	}

	toRelease := strings.NewReplacer("Ubuntu", "ubuntu", ":Pro", "", ":LTS", "")
	tried := 0
	for id, entries := range ubuntuEntries(t, path) {
		for _, e := range entries {
			// Only a running kernel counts, and the records don't name its binary package.
			table := tables[toRelease.Replace(e.Package.Ecosystem)]
			if table == nil || strings.HasPrefix(e.Package.Name, "linux") {
				continue
			}

			for version, want := range e.verdicts() {
				tried++
				if got := verdictOn(t, table, id, installed(e.Package.Name+" "+version)); got != want {
					t.Errorf("%s in %s %s: the verdict is %d, want %d", id, e.Package, version, got, want)
				}
			}
		}
	}

	if tried < 100 {
		t.Errorf("only %d versions were tried", tried)
	}
}
