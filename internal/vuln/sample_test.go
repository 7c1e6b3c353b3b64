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
