package cli

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/advisory"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/vuln/vulntest"
)

func someAdvisories(t *testing.T) []byte {
	return vulntest.Dump(t, vulntest.Record("CVE-2024-0001", vulntest.Critical, "Debian:12/tls/2", "Debian:13/tls/2"),
		vulntest.Record("CVE-2024-0002", "", "Debian:12/tls"))
}

// reportTLS reports that a host runs a release of Debian with a version of tls, and has no updates.
func reportTLS(site *coretest.Site, host, release, version string) {
	site.Do(func(tx *state.Tx) (err error) {
		for command, value := range map[string]string{
			model.DocumentFacts:   fmt.Sprintf(`{"os": "debian", "osVersion": %q}`, release),
			model.DocumentSources: fmt.Sprintf(`{"packages": [{"name": "tls", "version": %q}]}`, version),
			model.DocumentUpdates: fmt.Sprintf(`{"refreshed": %q, "packages": []}`, tx.Now().Format(time.RFC3339)),
		} {
			err = errors.Join(err, inventory.Put(tx, site.HostRow(site.IDs[host]), command, []byte(value)))
		}

		return err
	})
}

func (sh *shell) expectOutput(line string, wantStatus int, parts ...string) {
	sh.t.Helper()
	stdout, stderr, status := sh.run(line)
	got := strings.Join(strings.Fields(stdout+stderr), " ")
	for _, part := range parts {
		if status != wantStatus || !strings.Contains(got, part) {
			sh.t.Errorf("muster %s exits with status %d, want %d and %q:\n%s%s", line, status, wantStatus, part, stdout, stderr)
		}
	}
}

func TestAdvisoriesAreSavedAndLoadedWithoutANetwork(t *testing.T) {
	t.Parallel()
	outside := &shell{t: t, dir: t.TempDir(), env: map[string]string{"MUSTER_SERVER": "http://127.0.0.1:1"}}
	dump := outside.file("all.zip", string(someAdvisories(t)))
	downloaded := time.Now().Add(-50 * time.Hour)
	if err := os.Chtimes(dump, downloaded, downloaded); err != nil {
		t.Fatal(err)
	}

	saved := filepath.Join(outside.dir, "saved")
	outside.expectOutput("vuln update --save "+saved, exitUsage, "specify the releases")
	outside.expectOutput("vuln update --release debian:11 --from "+dump+" --save "+saved, exitFailed, "no advisories for debian:11")
	outside.expectOutput("vuln update --release debian:12 --from "+dump+" --save "+saved, exitDone, "debian:12 2 ")
	content, err := os.ReadFile(saved)
	if err != nil {
		t.Fatal(err)
	}

	e, site := shop(t, 1)
	reportTLS(site, "h00", "12", "1")
	e.expectOutput("vuln update --from "+outside.file("cut", string(content[:len(content)-40])), exitFailed, "truncated")
	e.expectOutput("vuln update --dry-run --from "+saved, exitDone, "Nothing was done")
	if tables := advisory.List(site.DB.Local()); len(tables) > 0 {
		t.Errorf("the table for %s was stored", tables[0].Release)
	}

	e.expectOutput("vuln update --from "+saved, exitDone, "debian:12 1 2 ")
	e.expectOutput("vuln show CVE-2024-0001", exitDone, "1 affected, 0 not affected. Advisories are 2 days old.")
}

func TestVulnerabilitiesAreListedAndPatchNamesTheRemainingHosts(t *testing.T) {
	t.Parallel()
	dump := someAdvisories(t)
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(dump) }))
	t.Cleanup(mirror.Close)

	e, site := shop(t, 3)
	reportTLS(site, "h00", "12", "1")
	reportTLS(site, "h01", "12", "2")
	reportTLS(site, "h02", "11", "2")
	e.expectOutput("vuln list", exitDone, "0 hosts checked, 3 unknown", "run muster vuln update")
	e.expectOutput("vuln update --url "+mirror.URL, exitDone, "debian:12 2 2 ", "no advisories for debian:11, so 1 host can't")
	e.expectOutput("vuln list", exitDone, "tls critical 1 upgrade CVE-2024-0001 ", "Not listed: 1 unfixed")
	e.expectOutput("vuln list tls --all -o csv", exitDone, "CVE-2024-0002,unrated,2,wait")
	e.expectOutput("vuln list -l name:h02", exitDone, "No vulnerabilities are known, but not all hosts")
	e.expectOutput("vuln list -o csv --quiet", exitDone, "1 host can't be judged")
	e.expectOutput("vuln show CVE-2024-0001", exitDone, "h00 Dev tls 1 2 fix not offered",
		"1 affected, 1 not affected, 1 unknown (h02: no advisories for debian:11 yet)")
	e.expectOutput("vuln show CVE-2024-0001 -o csv", exitDone, "h02,Dev,,,,unknown: no advisories")
	e.expectOutput("vuln show CVE-2024-0003", exitFailed, "no advisory mentions")

	// Nobody waits for offline hosts to refresh their documents.
	for host := range site.IDs {
		site.SetOnline(host, false)
	}

	errs := e.expectWhile(site.Settle, "patch -l * --cve CVE-2024-0001", exitTasksFailed,
		"Not fixed:\n  Dev/h00  tls: fix not offered\n  Dev/h02  unknown: no advisories for debian:11 yet\n")
	t.Log(errs)
}

func TestPatchDoesNotClearAHostThatOnlyHasNoAdvisory(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	reportTLS(site, "h00", "12", "2")
	site.SetOnline("h00", false)

	// A table with only notices doesn't say what is still unfixed.
	dump := vulntest.Dump(t, vulntest.Record("DSA-1-1", `"aliases": ["CVE-2024-0001"]`, "Debian:12/mail/2"))
	e.expectOutput("vuln update --from "+e.file("all.zip", string(dump)), exitDone, "debian:12")

	// The command fails only because the offline host hasn't refreshed its updates.
	e.expectWhile(site.Settle, "patch -l * --cve CVE-2024-0001", exitTasksFailed,
		"None of these hosts lacks a published fix")
}

func TestListOfOnlyUnfixedVulnerabilitiesDoesNotSayThatThereAreNone(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	reportTLS(site, "h00", "12", "2")
	e.expectOutput("vuln update --from "+e.file("all.zip", string(someAdvisories(t))), exitDone, "debian:12")
	e.expectOutput("vuln list", exitDone, "Found 1 unfixed or unimportant CVE, but no important one that has a fix.")
}

func TestFrozenMirrorOfAdvisoriesClearsNoHost(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	reportTLS(site, "h00", "12", "2")
	modified := fmt.Sprintf(`"modified": %q`, time.Now().Add(-250*time.Hour).Format(time.RFC3339))
	dump := vulntest.Dump(t, vulntest.Record("CVE-2024-0001", modified, "Debian:12/tls/2"))
	e.expectOutput("vuln update --from "+e.file("all.zip", string(dump)), exitDone, "may be outdated")
	e.expectOutput("vuln show CVE-2024-0001", exitDone, "0 not affected, 1 unknown", "Advisories are 10 days old.")
}
