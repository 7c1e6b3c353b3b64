package advisory_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/advisory"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/vuln"
	"github.com/muster-hq/muster/internal/vuln/vulntest"
)

const (
	cve    = "CVE-2024-0001"
	debian = `{"os": "debian", "osVersion": "12"}`
)

// site has hosts that run Debian 12, and advisories that fix the source package tls in version 2.
type site struct{ *coretest.Site }

func newSite(t *testing.T, hosts int) site {
	s := site{coretest.NewSite(t, hosts)}
	for host := range s.IDs {
		s.report(host, model.DocumentFacts, debian)
	}

	s.Do(put(s.snapshot(5), false))
	return s
}

// snapshot returns current advisories with a number of rows.
func (s site) snapshot(rows int) vuln.Snapshot {
	records := []string{vulntest.Record(cve, vulntest.Critical, "Debian:12/tls/2")}
	for i := 1; i < rows; i++ {
		records = append(records, vulntest.Record(fmt.Sprint("CVE-2020-", 1000+i), "", "Debian:12/mail"))
	}

	return vulntest.Snapshots(s.T, s.DB.Now(), records...)[0]
}

func put(snapshot vuln.Snapshot, force bool) coretest.Write {
	return func(tx *state.Tx) error { return coretest.Err(advisory.Put(tx, snapshot, force)) }
}

func (s site) report(host, command, value string) {
	s.Do(func(tx *state.Tx) error { return inventory.Put(tx, s.HostRow(s.IDs[host]), command, []byte(value)) })
}

// install reports that a host has a version of tls. more has additional members of the document.
func (s site) install(host, version, more string) {
	s.report(host, model.DocumentSources, fmt.Sprintf(`{"packages": [{"name": "editor", "version": "1"},
		{"name": "libtls", "version": %q, "source": "tls"}, {"name": "tls", "version": %[1]q}]%s}`, version, more))
}

func (s site) offer(host, updates string) {
	s.report(host, model.DocumentUpdates, fmt.Sprintf(`{"refreshed": %q, "restart": ["db.service", "web.service"],
		"packages": [{"name": "editor", "installed": "1", "offered": "2", "security": true}%s]}`,
		s.DB.Now().Format(time.RFC3339), updates))
}

func (s site) orgID() string { return s.HostRow(s.IDs["h00"]).OrgID }

func (s site) selection(query string) (*fleet.Selection, error) {
	return new(fleet.Index).Get(s.DB.Local(), s.orgID()).Select(query, fleet.FullAccess())
}

func (s site) expectSelected(query, want string, wantUnsafe bool) {
	s.T.Helper()
	selection, err := s.selection(query)
	s.Must(err)
	selection.SortByName()
	var names []string
	for _, h := range selection.Hosts {
		names = append(names, h.Summary.Name)
	}

	if got := strings.Join(names, " "); got != want || selection.Unsafe != wantUnsafe {
		s.T.Errorf("%s selects %q, want %q; unsafe: %t %q", query, got, want, selection.Unsafe, selection.Warnings)
	}
}

func TestReleaseAtItsEndOfLifeClearsNoHost(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	s.Do(put(vulntest.Snapshots(t, s.DB.Now(), vulntest.Record(cve, "", "Debian:9/tls/2"))[0], false))
	for host, version := range map[string]string{"h00": "1", "h01": "2"} {
		s.report(host, model.DocumentFacts, `{"os": "debian", "osVersion": "9"}`)
		s.install(host, version, "")
	}

	s.expectSelected("cve:"+cve, "h00", false)
	s.expectSelected("vulns:unknown", "h00 h01", false)
	s.expectSelected("-cve:"+cve, "h01", true)
}

func TestHostThatCannotBeJudgedIsUnknown(t *testing.T) {
	t.Parallel()
	s := newSite(t, 7)
	s.install("h00", "1", "")
	for _, host := range []string{"h01", "h03", "h04", "h05"} {
		s.install(host, "2", "")
	}

	s.report("h03", model.DocumentFacts, `{"os": "arch"}`)
	s.report("h04", model.DocumentFacts, `{"os": "debian", "osVersion": "13"}`)
	s.report("h05", model.DocumentCommands, `{"commands": [{"name": "packages"}]}`)
	s.install("h06", "1~bpo12+1", "")
	judge := advisory.NewJudge(s.DB.Local(), s.orgID())
	for host, want := range map[string]string{
		"h01": "",
		"h02": "its agent has not reported source packages",
		"h03": "no advisories for arch",
		"h04": "no advisories for debian:13 yet",
		"h05": "its agent is too old to report source packages",
	} {
		if got := judge.Host(s.IDs[host]).Unknown; got != want {
			t.Errorf("%s: got %q, want %q", host, got, want)
		}
	}

	s.expectSelected("cve:"+cve, "h00", false)
	s.expectSelected("vulns:critical vulns:fixable", "h00", false)
	s.expectSelected("vulns:low", "", false)
	s.expectSelected("vulns:unknown", "h02 h03 h04 h05", false)
	s.expectSelected("-cve:"+cve+" -vulns:unknown,uncovered", "h01", false)
	s.expectSelected("package:tls package.tls<2", "h00 h06", false) // no host has reported a binary package
	for _, exclusion := range []string{"-cve:" + cve, "-vulns:critical", "-(cve:" + cve + " or name:h00)"} {
		s.expectSelected("name:h00,h01 "+exclusion, "h01", false)
		s.expectSelected("name:h00,h02 "+exclusion, "h02", true)
		s.expectSelected("name:h00,h06 "+exclusion, "h06", true)
	}

	s.Advance(vuln.MaxAge + time.Minute)
	s.expectSelected("name:h00,h01 vulns:unknown", "h00 h01", false)
	s.expectSelected("cve:"+cve, "h00", false)
	s.expectSelected("name:h00,h01 -cve:"+cve, "h01", true)
	_, err := s.selection("-cve:CVE-2024-9999")
	s.ExpectError(err, model.Invalid, "the advisories are 7 days old")
}

func TestRolesAndHostListsCannotSelectByVulnerability(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	for _, query := range []string{"cve:" + cve, "vulns:high"} {
		if _, err := fleet.NewHostList(s.DB.Local(), s.orgID(), query); err == nil {
			t.Errorf("a list of hosts selects by %s", query)
		}

		s.Refused(model.Invalid, "a role cannot select by", func(tx *state.Tx) error {
			role := &model.RoleRow{Object: model.Object{ID: model.NewID(), OrgID: s.orgID(), OwnerID: s.orgID(), Name: "r"}, Selector: query}
			s.Must(state.Put(tx, role))
			return new(fleet.Index).Get(tx, s.orgID()).CheckRoles(tx, fleet.FullAccess())
		})
	}
}

func TestWorseTableNeedsForce(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	older := s.snapshot(5)
	staleDump := older
	future := older
	empty := older
	older.Downloaded = older.Downloaded.Add(-time.Hour)
	staleDump.Modified = staleDump.Modified.Add(-time.Hour)
	future.Downloaded = future.Downloaded.Add(24 * time.Hour)
	empty.Rows = 0
	s.Refused(model.Conflict, "older than the stored ones", put(older, false))
	s.Refused(model.Conflict, "older than the stored ones", put(staleDump, false))
	s.Refused(model.Conflict, "only 4 rows instead of 5", put(s.snapshot(4), false))
	s.Refused(model.Invalid, "in the future", put(future, true))
	s.Refused(model.Invalid, "is empty", put(empty, true))

	// Garbage collection deletes the replaced table, and keeps the current one.
	replaced := advisory.List(s.DB.Local())[0].Digest
	s.Do(put(s.snapshot(1), true))
	for range 2 {
		s.Must(coretest.Err(state.CollectContents(t.Context(), s.DB, s.DB.Local(), time.Minute)))
		s.Advance(time.Hour)
	}

	view := s.DB.Local()
	if state.HasContent(view, state.DomainSite, replaced) || !state.HasContent(view, state.DomainSite, advisory.List(view)[0].Digest) {
		t.Error("the wrong table was collected")
	}
}

func TestLeaderDownloadsOnceADay(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	var requests []string
	var failure error
	download := func(_ context.Context, releases []vuln.Release, etag string) ([]vuln.Snapshot, error) {
		requests = append(requests, fmt.Sprint(releases, etag))
		if etag != "" && failure == nil {
			return nil, vuln.ErrNotModified
		}

		snapshot := s.snapshot(6)
		snapshot.ETag = "tag"
		return []vuln.Snapshot{snapshot}, failure
	}

	updater := &advisory.Updater{Store: s.DB, Download: download}
	expect := func(after time.Duration, want string, wantError bool) {
		t.Helper()
		requests = nil
		s.Advance(after)
		if _, err := updater.Step(t.Context(), s.DB.Local()); strings.Join(requests, ";") != want || (err != nil) != wantError {
			t.Errorf("after %s: the requests are %q, want %q: %v", after, requests, want, err)
		}
	}

	expect(23*time.Hour, "", false)
	expect(2*time.Hour, "[debian:12]", false)
	updater = &advisory.Updater{Store: s.DB, Download: download} // a new leader
	expect(2*time.Hour, "", false)
	expect(23*time.Hour, "[debian:12]tag", false)
	expect(2*time.Hour, "", false)
	failure = errors.New("no network")
	expect(23*time.Hour, "[debian:12]tag", true)
	expect(time.Minute, "", false)
	failure = nil
	expect(time.Hour, "[debian:12]tag", false)

	// A machine can't cause downloads by making up releases.
	s.report("h00", model.DocumentFacts, `{"os": "debian", "osVersion": "98"}`)
	expect(time.Minute, "", false)
	expect(time.Hour, "[debian:12 debian:98]", true)
	expect(2*time.Hour, "", false)
}

func TestPatchInstallsOnlyTheFixAndPassesOverNoAffectedHost(t *testing.T) {
	t.Parallel()
	s := newSite(t, 6)
	const fix = `, {"name": "libtls:i386", "installed": "1", "offered": "2"}, {"name": "tls", "installed": "1", "offered": "3"}`
	s.install("h00", "1", "")
	s.offer("h00", fix)
	s.install("h01", "2", `, "oldCode": [{"package": {"name": "libtls", "version": "1", "source": "tls"}, "units": ["web.service"]}]`)
	s.offer("h01", "")
	s.install("h02", "2", "") // its updates are unknown, but don't matter
	s.install("h03", "1", "")
	s.offer("h03", "")
	s.install("h04", "1", "")
	s.offer("h04", `, {"name": "tls", "installed": "1", "offered": "2", "held": "hold"}`)
	s.Refused(model.Invalid, "no advisory mentions", func(tx *state.Tx) error {
		_, _, err := s.Start(tx, model.Waves{}, `"action": "patch", "cve": "CVE-2024-9999"`)
		return err
	})

	id := s.Act(model.Waves{}, `"action": "patch", "cve": "cve-2024-0001", "restart": true, "reboot": "if-needed"`)
	s.Lead()
	const scope = `"packages":["libtls","tls"]}`
	const rest = scope + ` reboot {"ifNeeded":true,"seconds":900,` + scope + ` verify {"fix":{` + scope + `}`
	for host, want := range map[string]string{
		"h00": `patch [{"name":"libtls:i386","before":"1","after":"2"},{"name":"tls","before":"1","after":"3"}] restart-stale {` + rest,
		"h01": `restart-stale {"known":["web.service"],` + rest,
		"h04": `verify {"open":["tls 1 -> 2 (hold)"],"fix":{"obstacle":"tls: fix held",` + scope + `}`,
	} {
		var tasks []string
		for _, task := range s.Open(s.IDs[host])[0].Tasks {
			tasks = append(tasks, task.Verb+" "+strings.ReplaceAll(string(task.Args), `\u003e`, ">"))
		}

		if got := strings.Join(tasks, " "); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", host, got, want)
		}
	}

	s.Expect(id, model.RolloutSucceeded, model.RolloutCounts{Succeeded: 3, Skipped: 3})
	missed := s.Viewer().Progress(s.Rollout(id)).Missed
	s.ExpectJSON(missed, "it stays affected: tls: fix not offered", "its agent has not reported source packages")
	if len(missed) != 2 {
		t.Errorf("the hosts that lack the change are %+v", missed)
	}

	// The turn of the host with the held package has succeeded, but nobody must take it for fixed.
	conflicts := s.Viewer().Progress(s.Rollout(id)).Conflicts
	if len(conflicts) != 1 || conflicts[0].Host != "h04" || conflicts[0].Error != "not fixed: tls: fix held" {
		t.Errorf("the patched hosts that stay affected are %+v", conflicts)
	}
}

func TestLaterWavesGetThePackagesOfThePlan(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	s.install("h00", "1", "")
	s.offer("h00", `, {"name": "tls", "installed": "1", "offered": "2"}`)
	planned := s.DB.Now().Add(time.Second)
	s.Advance(time.Minute)
	s.report("h00", model.DocumentSources, `{"packages": [{"name": "tls-extra", "version": "1", "source": "tls"}]}`)
	judge := advisory.NewJudge(s.DB.Local(), s.orgID())
	filter, err := judge.Filter(cve)
	s.Must(err)
	s.ExpectJSON(judge.PlanFix(s.IDs["h00"], filter, planned).Upgrade, `["libtls","tls"]`)
}

func TestAbandonedCountOfHostsIsNotTakenForABug(t *testing.T) {
	w := coretest.New(t) // its guard fails the test if it recovers from a panic
	w.Enroll("a", "a")
	w.Enroll("b", "b")

	ctx, leave := context.WithCancel(t.Context())
	defer leave()

	w.DB.Store().OnRead(func(table, _ string, _ int) {
		if table == (*model.Agent)(nil).Table() {
			leave()
		}
	})

	view, release := w.DB.Local().Until(ctx)
	defer release()

	err := state.DryRun(view, "").Try(func(tx *state.Tx) error {
		advisory.HostsByRelease(tx)
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the request's error", err)
	}
}
