package vuln_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/vuln"
	"github.com/muster-hq/muster/internal/vuln/vulntest"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func decode(t testing.TB, s vuln.Snapshot) *vuln.Table {
	t.Helper()
	table := &vuln.Table{}
	must(t, table.UnmarshalBinary(s.Text))
	return table
}

// tableOf returns the table of the first release in some records.
func tableOf(t testing.TB, records ...string) *vuln.Table {
	t.Helper()
	return decode(t, vulntest.Snapshots(t, time.Now(), records...)[0])
}

func assess(table *vuln.Table, doc patch.Sources) *vuln.Assessment {
	text, _ := json.Marshal(doc)
	return table.Assess(string(text), func() patch.Sources { return doc })
}

// pkg parses "NAME VERSION [SOURCE [SOURCE VERSION]]".
func pkg(text string) patch.Package {
	f := append(strings.Fields(text), "", "", "")
	return patch.Package{Name: f[0], Version: f[1], Source: f[2], SourceVersion: f[3]}
}

func installed(packages ...string) (doc patch.Sources) {
	for _, text := range packages {
		doc.Packages = append(doc.Packages, pkg(text))
	}

	return doc
}

func running(kernel string, packages ...string) patch.Sources {
	doc := installed(append(packages, kernel)...)
	doc.Kernel = &patch.Kernel{Release: "release", Package: pkg(kernel)}
	return doc
}

// cvesOf returns the sorted CVEs of a machine, each after its source package.
func cvesOf(a *vuln.Assessment) (all []string) {
	overview := vuln.Overview{All: true}
	overview.Add(a)
	entries, _ := overview.Entries()
	for _, e := range entries {
		for _, cve := range e.CVEs {
			all = append(all, e.Source+" "+cve)
		}
	}

	slices.Sort(all)
	return all
}

// statesOf describes the findings of a machine with some pending updates.
func statesOf(a *vuln.Assessment, updates ...patch.Update) string {
	var all []string
	for _, f := range a.Findings(nil, func() patch.Updates { return patch.Updates{Packages: updates} }) {
		all = append(all, fmt.Sprintf("%s %s < %s %s", f.Source, f.Installed, f.Fixed, f.Status()))
	}

	return strings.Join(all, "; ")
}

func TestPackagesAreMatchedAsTheirDistributionNamesThem(t *testing.T) {
	t.Parallel()
	const cve = "CVE-2024-0001"
	for _, c := range []struct {
		name       string
		affected   string // separated by commas
		old, fixed string
	}{
		{"source name", "Debian:12/glibc/2.36-9+deb12u7", "libc6 2.36-9+deb12u4 glibc", "libc6 2.36-9+deb12u7 glibc"},
		{"source version", "Debian:12/util-linux/2.38.1-5+deb12u1",
			"bsdutils 1:2.38.1-5+b1 util-linux 2.38.1-5", "bsdutils 1:2.38.1-5+deb12u1 util-linux 2.38.1-5+deb12u1"},
		{"binary with the name of another source", "Debian:12/gcc/2", "cpp 1 gcc", "gcc 1 gcc-defaults"},
		{"own release", "Debian:12/tls/2,Debian:13/tls/5", "tls 1", "tls 2"},
		{"Ubuntu Pro", "Ubuntu:22.04:LTS/tls,Ubuntu:Pro:22.04:LTS/tls/1+esm1", "tls 1", "tls 1+esm1"},
		{"standard fix", "Ubuntu:22.04:LTS/tls/2,Ubuntu:Pro:22.04:LTS/tls/2+esm1", "tls 1", "tls 2"},
		{"FIPS", "Ubuntu:22.04:LTS/tls/2,Ubuntu:Pro:FIPS-updates:22.04:LTS/tls/2+fips1", "tls 1", "tls 2"},
		{"not a kernel", "Alpine:v3.20/linux-pam/1.6.0-r1", "pam 1.6.0-r0 linux-pam", "pam 1.6.0-r1 linux-pam"},
		{"apk's order", "Alpine:v3.20/tls/3.1-r10", "tls 3.1_rc1-r20", "tls 3.1_p1-r0"},
		{"release candidate", "Alpine:v3.20/jq/1.6_rc1-r0", "jq 1.5-r9", "jq 1.6-r0"},
		{"two branches", "Alpine:v3.20/tls/1.1.1q-r0,Alpine:v3.20/tls/3.0.5-r0", "tls 1.1.1p-r0", "tls 1.1.1q-r0"},
		{"binary name", "AlmaLinux:9/tls/3-1,AlmaLinux:9/tls-libs/2-1", "tls-libs 1-1 tls", "tls-libs 2-1 tls"},
		{"missing epoch", "AlmaLinux:9/tls/2-1", "tls 1-1", "tls 1:1-1"},
		{"new epoch", "AlmaLinux:9/tls/1:1-1", "tls 2-1", "tls 1:1-1"},
		{"optional build", "AlmaLinux:9/mail/9-2.el9.alma,AlmaLinux:9/mail/9-2.el9.alma.plus",
			"mail 9-1.el9", "mail 9-2.el9.alma"},
		{"rebuilt module", "AlmaLinux:9/repack/1.4-2.module_el9.5.0+120+4533eb20",
			"repack 1.4-1.module_el9.6.0+130+4533eb20", "repack 1.4-2.module_el9.4.0+119+18833d03"},
		{"source without an epoch", "Rocky Linux:9/perl/4:5.32.1-481.el9",
			"perl-Errno 1.30-480.el9 perl 5.32.1-480.el9", "perl-Errno 1.30-481.el9 perl 5.32.1-481.el9"},
	} {
		table := tableOf(t, vulntest.Record(cve, "", strings.Split(c.affected, ",")...))
		if got := cvesOf(assess(table, installed(c.old))); len(got) != 1 {
			t.Errorf("%s: %s has %q, want one CVE", c.name, c.old, got)
		}

		if got := cvesOf(assess(table, installed(c.fixed))); len(got) != 0 {
			t.Errorf("%s: %s has %q, want none", c.name, c.fixed, got)
		}
	}
}

func TestRangesFollowTheSchemaOfOSV(t *testing.T) {
	t.Parallel()
	for members, want := range map[string]string{
		`"ranges": [{"type": "ECOSYSTEM", "events": [{"introduced": "0"}]}]`:                         "0~a 1 2 3 4 5",
		`"ranges": [{"type": "ECOSYSTEM", "events": [{"introduced": "0"}, {"fixed": "0"}]}]`:         "",
		`"ranges": [{"type": "ECOSYSTEM", "events": [{"introduced": "2"}, {"last_affected": "3"}]}]`: "2 3",
		`"ranges": [{"type": "ECOSYSTEM", "events": [{"fixed": "5"}, {"introduced": "4"}, {"fixed": "2"},
			{"introduced": "0"}]}]`: "0~a 1 4",
		`"versions": ["1", "3"]`: "1 3",

		// These are invalid, but occur in Alpine's records.
		`"ranges": [{"type": "ECOSYSTEM", "events": [{"introduced": "4"}, {"fixed": "2"}]}]`: "0~a 1",
		`"ranges": [{"type": "ECOSYSTEM", "events": [{"introduced": "4"}, {"fixed": "0"}]}]`: "",

		// These don't say which versions are safe.
		`"ranges": [{"type": "ECOSYSTEM", "events": [{"fixed": "2"}]}]`: "0~a 1",
		`"ranges": [{"type": "ECOSYSTEM", "events": []}]`:               "0~a 1 2 3 4 5",
		`"ranges": [{"type": "GIT", "events": [{"introduced": "0"}]}]`:  "0~a 1 2 3 4 5",
		`"versions": []`: "0~a 1 2 3 4 5",
	} {
		table := tableOf(t, vulntest.Record("CVE-2024-0002", "", "Debian:12/other"),
			`{"id": "CVE-2024-0001", "affected": [{"package": {"ecosystem": "Debian:12", "name": "tls"}, `+members+`}]}`)
		affected := slices.DeleteFunc(strings.Fields("0~a 1 2 3 4 5"), func(version string) bool {
			return cvesOf(assess(table, installed("tls "+version))) == nil
		})
		if got := strings.Join(affected, " "); got != want {
			t.Errorf("%s: the versions %q are affected, want %q", members, got, want)
		}
	}
}

func TestNoticesOnlySupplyIDs(t *testing.T) {
	t.Parallel()
	snapshots := vulntest.Snapshots(t, time.Now(),
		vulntest.Record("DEBIAN-CVE-2024-0001", "", "Debian:12/ssh/2", "Debian:12/libssh", "Debian:13/ssh/7"),
		vulntest.Record("DEBIAN-CVE-2024-0002", "", "Debian:13/ssh/8"),
		vulntest.Record("DEBIAN-CVE-2024-0003", `"withdrawn": "2024-01-01T00:00:00Z"`, "Debian:12/ssh"),
		vulntest.Record("DSA-1-1", `"upstream": ["CVE-2024-0001", "DEBIAN-CVE-2024-0002"], "related": ["CVE-2024-0009"]`,
			"Debian:12/ssh/3"),
		vulntest.Record("DSA-2-1", `"aliases": ["CVE-2024-0004"]`, "Debian:12/mail/2"))
	tables := []*vuln.Table{decode(t, snapshots[0]), decode(t, snapshots[1])}
	const affected = vuln.Affected
	const notAffected = vuln.NotAffected
	for _, c := range []struct {
		id      string
		release int
		has     string
		want    vuln.Verdict
	}{
		{"cve-2024-0001", 0, "ssh 1", affected},
		{"DEBIAN-CVE-2024-0001", 0, "ssh 2", notAffected},
		{"CVE-2024-0002", 0, "ssh 1", notAffected},
		{"DSA-1-1", 0, "ssh 1", affected},
		{"DSA-1-1", 0, "ssh 2", notAffected},
		{"DSA-1-1", 0, "libssh 1", notAffected},
		{"DSA-1-1", 1, "ssh 7", affected},
		{"CVE-2024-0004", 0, "mail 1", affected},
	} {
		filter, ok := vuln.NewFilter(c.id, tables)
		if got := filter.Verdict(assess(tables[c.release], installed(c.has))); !ok || got != c.want {
			t.Errorf("%+v: the verdict is %d, and the ID is known: %t", c, got, ok)
		}
	}

	for _, id := range []string{"CVE-2024-0003", "CVE-2024-0009", "DSA-3-1", ""} {
		if _, ok := vuln.NewFilter(id, tables); ok {
			t.Errorf("%q is known", id)
		}
	}
}

func TestSeverityIsTheDistributionsOrElseThatOfCVSS(t *testing.T) {
	t.Parallel()
	const v4 = `"severity": [{"type": "CVSS_V4", "score": "CVSS:4.0/AV:L/AC:H/AT:P/PR:H/UI:A/VC:L/VI:N/VA:N/SC:N/SI:N/SA:N"}]`
	for _, c := range []struct {
		fields, urgency string
		want            vuln.Severity
	}{
		{vulntest.Critical, "not yet assigned", vuln.Critical},
		{vulntest.Critical, "unimportant", vuln.Unimportant},
		{strings.Replace(vulntest.Critical, "]", `, {"type": "Ubuntu", "score": "medium"}]`, 1), "", vuln.Medium},
		{vulntest.Critical + `, "summary": "Important: tls security update"`, "", vuln.High},
		{v4, "", vuln.Low},
		{"", "", vuln.Unrated},
	} {
		record := strings.Replace(vulntest.Record("CVE-2024-0001", c.fields, "Debian:12/tls"), `"ranges"`,
			fmt.Sprintf(`"ecosystem_specific": {"urgency": %q}, "ranges"`, c.urgency), 1)
		if a := assess(tableOf(t, record), installed("tls 1")); !a.Has(c.want) || a.IsFixable {
			t.Errorf("%+v: got %+v", c, a.Totals)
		}
	}
}

func TestModuleStreamsAndBranchesAreSeparateProducts(t *testing.T) {
	t.Parallel()
	advisory := func(n int, subject, affected string) string {
		fields := fmt.Sprintf(`"summary": "Low: %s security update", "related": ["CVE-2024-000%d"]`, subject, n%10)
		return vulntest.Record(fmt.Sprint("ALSA-2024:", n), fields, "AlmaLinux:9/"+affected)
	}

	const build = ".module_el9.5.0+1+abc"
	table := tableOf(t, advisory(1, "web", "web/1.20-5.el9"), advisory(2, "web:1.22", "web/1.22-5"+build),
		advisory(3, "web:1.24 and web-devel:1.24", "web/1.24-5"+build), advisory(4, "web", "web/1.24-6"+build),
		advisory(5, "gcc", "lsan/11.5-5"), advisory(15, "gcc-toolset-13", "lsan/13.3-2"),
		vulntest.Record("ALSA-2024:6", `"summary": "Low: web:1.22 update", "related": ["CVE-2024-0006"]`,
			"AlmaLinux:9/gem/2.1-1"+build),
		vulntest.Record("ALSA-2024:7", `"summary": "Low: web update", "related": ["CVE-2024-0007"]`,
			"AlmaLinux:9/gem/2.1-9"+build, "AlmaLinux:9/web/1.24-1"+build, "AlmaLinux:9/docs/1.24-1"+build),
		advisory(8, "web:1.24", "docs/1.24-1"+build), vulntest.Record("ALBA-2024:1", "", "AlmaLinux:9/web/9-1"))
	for _, c := range []struct{ has, module, want string }{
		{"web 1.20-4.el9", "", "1"},
		{"web 1.20-5.el9", "", ""},
		{"web 1.22-4" + build, "web:1.22", "2"},
		{"web 1.22-5" + build, "web:1.22", ""},
		{"web 1.22-5" + build, "", ""},
		{"web 1.24-4" + build, "web:1.24", "34"},
		{"gem 2.1-1" + build, "web:1.22", ""},
		{"gem 2.1-1" + build, "web:1.24", "7"},
		{"lsan 11.4-1", "", "5"},
		{"lsan 11.5-5", "", ""},
		{"lsan 13.2-1", "", "5"},
	} {
		doc := installed(c.has)
		doc.Packages[0].Module = c.module
		got := ""
		for _, cve := range cvesOf(assess(table, doc)) {
			got += cve[len(cve)-1:]
		}

		if got != c.want {
			t.Errorf("%+v: it has the CVEs %q", c, got)
		}
	}

	if got := statesOf(assess(table, installed("lsan 11.4-1"))); !strings.Contains(got, "< 11.5-5 ") {
		t.Errorf("the fix is not the one on the package's own branch: %s", got)
	}
}

func TestHostIsAffectedUntilItRunsTheFixedKernel(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ affected, old, fixed, meta, offered, other string }{
		{
			"Debian:12/linux/6.1.195-1", "linux-image-6.1.0-9-amd64 6.1.190-1 linux-signed-amd64 6.1.190+1",
			"linux-image-6.1.0-10-amd64 6.1.195-1 linux-signed-amd64 6.1.195+1",
			"linux-image-amd64 6.1.190-1 linux-signed-amd64 6.1.190+1", "6.1.195-1", "linux-libc-dev 6.1.1-1 linux",
		},
		{
			"Ubuntu:22.04:LTS/linux-aws/5.15.0-1072.78", "linux-image-5.15.0-1071-aws 5.15.0-1071.77 linux-signed-aws",
			"linux-image-5.15.0-1072-aws 5.15.0-1072.78 linux-signed-aws",
			"linux-image-aws 5.15.0.1071.71 linux-meta-aws", "5.15.0.1072.72", "linux-aws-headers-5.15.0-1 5.15.0-1.1 linux-aws",
		},
		{
			"AlmaLinux:9/kernel-core/5.14.0-503.el9", "kernel-core 5.14.0-427.el9 kernel", "kernel-core 5.14.0-503.el9 kernel",
			"kernel-core 5.14.0-427.el9 kernel", "5.14.0-503.el9", "kernel-core 5.14.0-70.el9 kernel",
		},
		{
			"AlmaLinux:10/kernel-doc/6.12.0-55.el10", "kernel-core 6.12.0-9.el10 kernel", "kernel-core 6.12.0-55.el10 kernel",
			"kernel-core 6.12.0-9.el10 kernel", "6.12.0-55.el10", "kernel-doc 6.12.0-1.el10 kernel",
		},
		{
			"Ubuntu:24.04:LTS/linux-hwe-7.0/7.0.0-31.31~24.04.1",
			"linux-image-7.0.0-9-generic 7.0.0-9.9~24.04.1 linux-signed-hwe-7.0",
			"linux-image-7.0.0-31-generic 7.0.0-31.31~24.04.1 linux-signed-hwe-7.0",
			"linux-image-generic-hwe-24.04 7.0.0-9.9~24.04.1 linux-meta-hwe-7.0", "7.0.0-31.31~24.04.1",
			"linux-libc-dev 6.8.0-1.1 linux",
		},
	} {
		table := tableOf(t, vulntest.Record("CVE-2024-0001", "", c.affected))
		meta := pkg(c.meta)
		update := patch.Update{Name: meta.Name, Installed: meta.Version, Offered: c.offered}
		tooOld := patch.Update{Name: meta.Name, Installed: "0", Offered: meta.Version}
		for _, step := range []struct{ got, want string }{
			{statesOf(assess(table, running(c.old, c.meta, c.other)), tooOld), "fix not offered"},
			{statesOf(assess(table, running(c.old, c.meta, c.other)), update), "fix available"},
			{statesOf(assess(table, running(c.old, c.fixed))), "reboot needed: " + pkg(c.old).Version + " is running"},
			{statesOf(assess(table, running(c.fixed, c.old, c.other))), ""},
			{statesOf(assess(table, installed(c.old, c.other))), ""}, // a container
		} {
			if !strings.HasSuffix(step.got, step.want) || (step.want == "" && step.got != "") {
				t.Errorf("%s: got %q, want %q", c.affected, step.got, step.want)
			}
		}
	}
}

func TestForeignPackagesAreNotCovered(t *testing.T) {
	t.Parallel()
	table := tableOf(t, vulntest.Record("CVE-2024-0001", "", "Debian:12/web/2", "Debian:12/linux/2"),
		vulntest.Record("CVE-2024-0002", "", "Debian:12/tls/2"))
	about, _ := vuln.NewFilter("CVE-2024-0001", []*vuln.Table{table})
	unrelated, _ := vuln.NewFilter("CVE-2024-0002", []*vuln.Table{table})
	for origin, doc := range map[string]patch.Sources{
		"backports":                         installed("web 3~bpo12+1"),
		"nginx":                             {Packages: []patch.Package{{Name: "web", Version: "1", Origin: "nginx"}}},
		"no package has the running kernel": {Packages: installed("tls 2").Packages, Kernel: &patch.Kernel{Release: "7"}},
	} {
		a := assess(table, doc)
		if got := statesOf(a); !strings.HasSuffix(got, "not covered: "+origin) || cvesOf(a) != nil || !a.IsIncomplete {
			t.Errorf("%s: got %q and %+v", origin, got, a.Totals)
		}

		if about.Verdict(a) != vuln.Unknown || unrelated.Verdict(a) != vuln.NotAffected {
			t.Errorf("%s: the verdicts are %d and %d", origin, about.Verdict(a), unrelated.Verdict(a))
		}
	}
}

func TestForeignPackageIsUnknownIfOnlyAnotherReleaseHasTheCVE(t *testing.T) {
	t.Parallel()
	snapshots := vulntest.Snapshots(t, time.Now(), vulntest.Record("CVE-2024-0001", "", "Debian:13/web/4"),
		vulntest.Record("CVE-2024-0002", "", "Debian:12/tls/2"))
	tables := []*vuln.Table{decode(t, snapshots[0]), decode(t, snapshots[1])}
	filter, _ := vuln.NewFilter("CVE-2024-0001", tables)
	for has, want := range map[string]vuln.Verdict{
		"web 3~bpo12+1": vuln.Unknown,
		"web 1":         vuln.NotAffected,
		"tls 3~bpo12+1": vuln.NotAffected,
	} {
		if got := filter.Verdict(assess(tables[0], installed(has))); got != want {
			t.Errorf("%s has the verdict %d, want %d", has, got, want)
		}
	}
}

func TestStateSaysWhatStandsBetweenTheHostAndTheFix(t *testing.T) {
	t.Parallel()
	table := tableOf(t, vulntest.Record("CVE-2024-0001", "", "Debian:12/tls/3", "Debian:12/mail"))
	offer := func(version, held string) patch.Update {
		return patch.Update{Name: "libtls", Installed: "1:1", Offered: version, Held: held}
	}

	old := assess(table, installed("libtls 1:1 tls 1"))
	stale := func(version string, unsure bool, units ...string) *vuln.Assessment {
		doc := installed("libtls 3 tls")
		doc.OldCode = []patch.OldCode{{Package: patch.Package{Name: "libtls", Version: version, Source: "tls"}, Units: units, Unsure: unsure}}
		if version == "" {
			doc.OldCode[0].Package.Source = "" // the agent knows only the name
		}

		return assess(table, doc)
	}

	for _, c := range []struct{ got, want string }{
		{statesOf(old, offer("1:3", "")), "tls 1 < 3 fix available"},
		{statesOf(old, offer("1:3", patch.Hold)), "tls 1 < 3 fix held"},
		{statesOf(old, offer("1:3", patch.Pinned)), "tls 1 < 3 fix held: pinned"},
		{statesOf(old, offer("1:2", "")), "tls 1 < 3 fix not offered"},
		{statesOf(old), "tls 1 < 3 fix not offered"},
		{statesOf(assess(table, installed("mail 1"))), "mail 1 <  no fix yet"},
		{statesOf(stale("2", false, "dbus.service", "web.service")), "tls 3 < 3 restart needed: dbus.service, web.service"},
		{statesOf(stale("2", false, "systemd-logind.service")), "tls 3 < 3 reboot needed: systemd-logind.service"},
		{statesOf(stale("2", true, "web.service")), "tls 3 < 3 may need a restart: web.service"},
		{statesOf(stale("", false, "web.service")), "tls 3 < 3 may need a restart: web.service"},
		{statesOf(stale("4", false, "web.service")), ""},
		{string(old.Findings(nil, func() patch.Updates { return patch.Updates{Error: "old"} })[0].State), "fix released"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}

func TestOverviewCountsHostsAndHidesWhatNobodyCanActOn(t *testing.T) {
	t.Parallel()
	table := tableOf(t, vulntest.Record("CVE-2024-0001", "", "Debian:12/tls/2", "Debian:12/editor/2"),
		vulntest.Record("CVE-2024-0002", vulntest.Critical, "Debian:12/tls/3"),
		vulntest.Record("CVE-2024-0003", vulntest.Critical, "Debian:12/editor"))
	for want, overview := range map[string]vuln.Overview{
		"tls critical 2 [CVE-2024-0002 CVE-2024-0001]; editor unrated 1 [CVE-2024-0001]; 1 hidden":                {},
		"editor critical 2 [CVE-2024-0003 CVE-2024-0001]; tls critical 2 [CVE-2024-0002 CVE-2024-0001]; 0 hidden": {All: true},
		"tls critical 2 [CVE-2024-0002]; tls unrated 1 [CVE-2024-0001]; 0 hidden":                                 {Source: "tls"},
	} {
		overview.Add(assess(table, installed("editor 1", "libtls 1 tls", "tls 1")))
		overview.Add(assess(table, installed("editor 2", "tls 2")))
		entries, hidden := overview.Entries()
		got := ""
		for _, e := range entries {
			got += fmt.Sprintf("%s %s %d %s; ", e.Source, e.Severity, e.Hosts, e.CVEs)
		}

		if got += fmt.Sprint(hidden, " hidden"); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestMachineThatReportsNothingOrTooMuchIsUnknown(t *testing.T) {
	t.Parallel()
	var records []string
	for i := range 100 {
		records = append(records, vulntest.Record(fmt.Sprint("CVE-2024-", 1000+i), "", "Debian:12/tls/1"))
	}

	var flood patch.Sources
	for i := range 10_000 {
		flood.Packages = append(flood.Packages, pkg(fmt.Sprintf("lib%d 2.%[1]d tls", i)))
	}

	manyVersions := installed("tls 2")
	for i := range 2000 {
		manyVersions.OldCode = append(manyVersions.OldCode, patch.OldCode{Package: pkg(fmt.Sprint("tls 2.", i))})
	}

	table := tableOf(t, records...)
	filter, _ := vuln.NewFilter("CVE-2024-1000", []*vuln.Table{table})
	for _, doc := range []patch.Sources{{}, flood, manyVersions} {
		if got := filter.Verdict(assess(table, doc)); got != vuln.Unknown {
			t.Errorf("a machine with %d packages has the verdict %d", len(doc.Packages), got)
		}
	}
}

func TestRepeatedOldCodeDoesNotMultiplyTheServices(t *testing.T) {
	t.Parallel()
	var records []string
	for i := range 100 {
		records = append(records, vulntest.Record(fmt.Sprint("CVE-2024-", 1000+i), "", "Debian:12/tls/2"))
	}

	doc := installed("tls 2")
	for i := range 200 {
		doc.OldCode = append(doc.OldCode, patch.OldCode{Package: pkg("tls 1"), Units: []string{fmt.Sprint(i, ".service")}})
	}

	services := assess(tableOf(t, records...), doc).Findings(nil, nil)[0].Services
	if len(services) != 200 || cap(services) > 1000 {
		t.Errorf("%d services take the room of %d", len(services), cap(services))
	}
}
