package vuln_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/vuln"
	"github.com/muster-hq/muster/internal/vuln/vulntest"
)

// verdictsOf returns the verdicts about CVE-2024-0001 on a machine of the first release in affected: with all tables
// stored, and with only its own.
func verdictsOf(t *testing.T, affected string, doc patch.Sources) (*vuln.Assessment, [2]vuln.Verdict) {
	t.Helper()
	const cve = "CVE-2024-0001"
	entries := strings.Split(affected, ",")
	own := tableOf(t, vulntest.Record(cve, "", entries[0]))
	tables := []*vuln.Table{own}
	for _, s := range vulntest.Snapshots(t, time.Now(), vulntest.Record(cve, "", entries...)) {
		if s.Release == own.Release {
			tables[0] = decode(t, s)
		} else {
			tables = append(tables, decode(t, s))
		}
	}

	a := assess(tables[0], doc)
	withAll, _ := vuln.NewFilter(cve, tables)
	withOwn, _ := vuln.NewFilter(cve, tables[:1])
	return a, [2]vuln.Verdict{withAll.Verdict(a), withOwn.Verdict(a)}
}

func TestPackageFromAnotherReleaseIsNotCovered(t *testing.T) {
	t.Parallel()
	thirdParty := installed("postgresql-16 16.1-1.pgdg120+1")
	thirdParty.Packages[0].Origin = "apt.postgresql.org"
	for name, c := range map[string]struct {
		affected string
		doc      patch.Sources
	}{
		"renamed source": {"Debian:12/php8.2/8.2.7-1~deb12u1,Debian:11/php7.4/7.4.33-1+deb11u5",
			installed("php7.4-fpm 7.4.33-1+deb11u1 php7.4")},
		"same source":   {"Debian:12/openssl/3.0.9-1", installed("libssl1.1 1.1.1w-0+deb11u1 openssl")},
		"early fix":     {"Debian:12/openssl/1.1.1a-1", installed("libssl1.1 1.1.1w-0+deb11u1 openssl")},
		"later release": {"Debian:12/curl/7.88.1-10+deb12u5", installed("curl 8.14.1-2+deb13u1")},
		"rebuild":       {"Debian:12/web/2-1", installed("web 1-1~deb10u2+b1 web 1-1~deb10u2")},
		"Ubuntu's mark": {"Ubuntu:24.04:LTS/web/1-1", installed("web 2-0ubuntu0.22.04.1")},
		"rpm's mark":    {"AlmaLinux:9/web/1-1.el9", installed("web 2-1.el8_10")},
		"module":        {"AlmaLinux:9/web/1-1.el9", installed("web 2-1.module_el8.6.0+1+abc")},
		"renamed source without a mark": {"Ubuntu:22.04:LTS/php8.1/8.1.2-1ubuntu2.14",
			installed("php7.4-fpm 7.4.3-4ubuntu2.18 php7.4")},
		"old library without a mark": {"Ubuntu:22.04:LTS/openssl/3.0.2-0ubuntu1.10",
			installed("libssl1.1 1.1.1f-1ubuntu2.20 openssl", "libssl3 3.0.2-0ubuntu1.10 openssl")},
		"third party's name": {"Debian:12/postgresql-15/15.6-0+deb12u1", thirdParty},
		"old kernel":         {"AlmaLinux:9/kernel/5.14.0-1.el9", running("kernel-core 4.18.0-553.el8_10 kernel")},
		"unlisted kernel": {"Ubuntu:22.04:LTS/linux/5.15.0-1.1",
			running("linux-image-5.15.0-9-acme 5.15.0-9.9 linux-signed-acme")},
	} {
		a, verdicts := verdictsOf(t, c.affected, c.doc)
		if verdicts != [2]vuln.Verdict{vuln.Unknown, vuln.Unknown} || !a.IsIncomplete || cvesOf(a) != nil {
			t.Errorf("%s: the verdicts are %d, and the findings %q", name, verdicts, statesOf(a))
		}
	}
}

func TestPackagesOfTheOwnReleaseStayCovered(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		affected string
		doc      patch.Sources
		want     vuln.Verdict
	}{
		"own mark":         {"Debian:12/web/1-1+deb12u2", installed("web 1-1+deb12u1"), vuln.Affected},
		"two marks":        {"Debian:12/web/1-1", installed("web 1-1+deb11u1+deb12u1"), vuln.NotAffected},
		"repacked":         {"Debian:12/web/1-1", installed("web 2+deb1-1"), vuln.NotAffected},
		"copied by Ubuntu": {"Ubuntu:22.04:LTS/web/2-1", installed("web 1-1+deb11u1"), vuln.Affected},
		"interim Ubuntu":   {"Ubuntu:22.04:LTS/web/2-1", installed("web 1-0ubuntu0.21.10.1"), vuln.Affected},
		"two versions":     {"Debian:12/gcc-12/12.2-1,Debian:12/gcc-11/11.3-1", installed("gcc-11 11.3-1"), vuln.NotAffected},
		"newer sibling":    {"Debian:12/lua5.3/5.3.6-1", installed("lua5.4 5.4.4-3"), vuln.NotAffected},
		"similar name":     {"Debian:12/libssh2/1.10-1", installed("libssh-4 0.10-1 libssh"), vuln.NotAffected},
		"partial upgrade": {"Debian:12/postgresql-15/15.6-1",
			installed("postgresql-15 15.3-1", "libpq5 15.6-1 postgresql-15"), vuln.Affected},
		"unrelated leftover": {"Debian:12/web/1-1", installed("mail 1-1+deb11u1"), vuln.NotAffected},
	} {
		if a, verdicts := verdictsOf(t, c.affected, c.doc); verdicts != [2]vuln.Verdict{c.want, c.want} {
			t.Errorf("%s: the verdicts are %d, and the findings %q", name, verdicts, statesOf(a))
		}
	}
}

func TestOnlyARealTimeWithdrawsARecord(t *testing.T) {
	t.Parallel()
	for value, isKept := range map[string]bool{
		`"2024-01-01T00:00:00Z"`:      false,
		`"2024-01-01T00:00:00.5Z"`:    false,
		`"0001-01-01T00:00:00Z"`:      true,
		`"0001-01-01T00:00:00+00:00"`: true,
		`"1970-01-01T00:00:00Z"`:      true,
		`"2999-01-01T00:00:00Z"`:      true,
		`"never"`:                     true,
		`null`:                        true,
	} {
		table := tableOf(t, vulntest.Record("CVE-2024-0002", "", "Debian:12/other"),
			vulntest.Record("CVE-2024-0001", `"withdrawn": `+value, "Debian:12/tls"))
		if got := cvesOf(assess(table, installed("tls 1"))); (got != nil) != isKept {
			t.Errorf("with %s, the machine has %q", value, got)
		}
	}
}

func TestEndOfLifeFollowsTheSchedules(t *testing.T) {
	t.Parallel()
	for release, want := range map[vuln.Release]string{
		"debian:10": "2024-06", "debian:13": "2030-06", "ubuntu:22.04": "2032-04", "ubuntu:24.10": "2025-07",
		"ubuntu:25.04": "2026-01", "alpine:3.19": "2025-11", "rocky:8": "2029-05", "almalinux:10": "2035-05",
	} {
		if got := release.EndOfLife().Format("2006-01"); got != want {
			t.Errorf("%s ends in %s, want %s", release, got, want)
		}
	}
}

func TestPackageInAptsIndexIsNoLeftoverWhateverItsName(t *testing.T) {
	t.Parallel()
	doc := installed("libx264-164 2 x264")
	doc.HasIndex = true
	doc.OldCode = []patch.OldCode{{Package: pkg("libx264-164 1 x264"), Units: []string{"video.service"}}}
	if a, _ := verdictsOf(t, "Debian:12/x265", doc); a.HasUncovered {
		t.Errorf("the findings are %q", statesOf(a))
	}

	// The index says nothing about a package that still runs after its removal.
	doc.OldCode[0].Package = pkg("php7.4-fpm 7.4.3-4 php7.4")
	if _, verdicts := verdictsOf(t, "Debian:12/php8.2", doc); verdicts[0] != vuln.Unknown {
		t.Errorf("with a removed package, the verdict is %d", verdicts[0])
	}
}

func TestCVEOfAnotherReleaseClearsOnlyTheReleasesOwnPackages(t *testing.T) {
	t.Parallel()
	table := tableOf(t, vulntest.Record("CVE-2024-0001", "", "Debian:12/tls/2"),
		vulntest.Record("CVE-2024-0002", "", "Debian:13/xz/5.6.2-1"))
	for text, want := range map[string]vuln.Verdict{
		"xz 5.4.1-1":         vuln.NotAffected,
		"xz 5.6.0-1~bpo12+1": vuln.Unknown,
		"tls 3-1~bpo12+1":    vuln.NotAffected,
	} {
		if got := verdictOn(t, table, "CVE-2024-0002", installed(text)); got != want {
			t.Errorf("%s: the verdict is %d, want %d", text, got, want)
		}
	}
}
