//go:build lab

package vuln_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/internal/vuln/vulntest"
)

// changelogRecords makes records for Debian 12 from the CVEs in the changelogs of this machine's packages. So that some
// of them apply, it moves every third fix just past the installed version, and removes every seventh.
func changelogRecords(t *testing.T, packages []patch.Package) (records []string) {
	entry := regexp.MustCompile(`^(\S+) \((\S+)\) `)
	cve := regexp.MustCompile(`CVE-\d{4}-\d{4,}`)
	seen := map[string]bool{}

	// osv-scanner wrongly compares the binary version. That matters for the few sources whose binary packages have
	// unrelated versions, such as lvm2, or all add an epoch, such as libbpf. They get no records.
	hasSourceVersion := map[string]bool{}
	for _, p := range packages {
		hasSourceVersion[p.Source] = hasSourceVersion[p.Source] || strings.HasPrefix(p.Version, p.SourceVersion)
		_, version, _ := strings.Cut(p.Version, ":")
		seen[p.Source] = seen[p.Source] || (!strings.HasPrefix(p.Version, p.SourceVersion) && version != p.SourceVersion)
	}

	for _, p := range packages {
		if seen[p.Source] || !hasSourceVersion[p.Source] {
			continue
		}

		seen[p.Source] = true
		changelog, _ := exec.Command("zcat", "/usr/share/doc/"+p.Name+"/changelog.Debian.gz").Output()
		fixed := p.SourceVersion
		const maxRecords = 30 // for each source, because osv-scanner is slow
		limit := len(records) + maxRecords

		// The first line gives a record to packages without a changelog too.
		for line := range strings.Lines(fmt.Sprintf("CVE-1999-%05d\n%s", len(records), changelog)) {
			if m := entry.FindStringSubmatch(line); m != nil {
				fixed = m[2]
			}

			for _, id := range cve.FindAllString(line, -1) {
				affected := "Debian:12/" + p.Source
				switch n := len(records); {
				case seen[id] || n >= limit:
					continue
				case n%7 == 0:
				case n%3 == 0:
					affected += "/" + p.SourceVersion + []string{"+deb12u1", "~1", ".1"}[n/3%3]
				default:
					affected += "/" + fixed
				}

				seen[id] = true
				records = append(records, vulntest.Record("DEBIAN-"+id, `"modified": "2024-01-01T00:00:00Z"`, affected))
			}
		}
	}

	t.Logf("%d records for %d packages", len(records), len(packages))
	return records
}

func TestFindingsEqualThoseOfOSVScanner(t *testing.T) {
	scanner := filepath.Join(testenv.Conda(t, "osv-scanner"), "osv-scanner")
	list, err := exec.Command("dpkg-query", "-W", "-f",
		`${db:Status-Status} ${Package} ${Version} ${source:Package} ${source:Version}\n`).Output()
	must(t, err)

	var doc patch.Sources
	for line := range strings.Lines(string(list)) {
		if rest, ok := strings.CutPrefix(line, "installed "); ok && !strings.Contains(rest, "~bpo") {
			doc.Packages = append(doc.Packages, pkg(rest))
		}
	}

	records := changelogRecords(t, doc.Packages)
	cache := t.TempDir()
	must(t, os.MkdirAll(cache+"/osv-scanner/Debian", 0o700))
	must(t, os.WriteFile(cache+"/osv-scanner/Debian/all.zip", vulntest.Dump(t, records...), 0o600))
	cmd := exec.Command(scanner, "scan", "source", "--offline", "--format", "json", "-L", "dpkg-status:/var/lib/dpkg/status")
	cmd.Env = append(os.Environ(), "OSV_SCANNER_LOCAL_DB_CACHE_DIRECTORY="+cache)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 1 { // 1 means that it has findings
		t.Fatalf("osv-scanner: %v", err)
	}

	var report struct {
		Results []struct {
			Packages []struct {
				Package         struct{ Name string }
				Vulnerabilities []struct{ ID string }
			}
		}
	}

	must(t, json.Unmarshal(out, &report))
	var want []string
	for _, p := range report.Results[0].Packages {
		for _, v := range p.Vulnerabilities {
			if name := p.Package.Name; name != "linux" && !strings.HasPrefix(name, "linux-signed") {
				want = append(want, name+" "+strings.TrimPrefix(v.ID, "DEBIAN-"))
			}
		}
	}

	slices.Sort(want)
	want = slices.Compact(want)
	got := cvesOf(assess(tableOf(t, records...), doc))
	t.Logf("%d findings", len(want))
	if len(want) < 20 || !slices.Equal(got, want) {
		t.Errorf("false: %q\nmissing: %q", without(got, want), without(want, got))
	}
}

func without(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(text string) bool { return slices.Contains(others, text) })
}
