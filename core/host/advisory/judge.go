package advisory

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/vuln"
)

// Judge assesses the hosts of one organization. It is not safe for concurrent use.
type Judge struct {
	r       state.Reader
	orgID   string
	systems map[[2]string]system // by the facts os and osVersion
}

// system has the advisories for an operating system.
type system struct {
	table   *vuln.Table // nil if there are none
	updated time.Time
	unknown string // why hosts can't be cleared
}

// NewJudge returns a judge that uses the tables in r.
func NewJudge(r state.Reader, orgID string) *Judge {
	return &Judge{r: r, orgID: orgID, systems: map[[2]string]system{}}
}

// Host is what is known about the vulnerabilities of a host.
type Host struct {
	// Assessment is empty if the host couldn't be matched at all.
	*vuln.Assessment
	// Unknown says why the host may have more vulnerabilities than its assessment has, or is "".
	Unknown string
	// Updated is the time up to which the host's advisories are complete, or zero.
	Updated time.Time
}

// Verdict says whether the host has a vulnerability. A host that can't be judged is never cleared.
func (h Host) Verdict(f *vuln.Filter) vuln.Verdict {
	if h.Unknown != "" {
		return max(f.Verdict(h.Assessment), vuln.Unknown)
	}

	return f.Verdict(h.Assessment)
}

// Host judges a host by its latest report.
func (j *Judge) Host(hostID string) Host { return j.hostAt(hostID, time.Time{}) }

// hostAt judges a host by what it had reported at a time. The zero time selects the latest report.
func (j *Judge) hostAt(hostID string, at time.Time) Host {
	system := j.systemOf(inventory.FactsOf(j.r, hostID))
	unassessed := func(reason string) Host {
		return Host{Assessment: &vuln.Assessment{Problem: reason}, Unknown: reason, Updated: system.updated}
	}

	if system.table == nil {
		return unassessed(system.unknown)
	}

	d, reported := inventory.Get(j.r, hostID, model.DocumentSources)
	switch {
	case j.hasOldAgent(hostID):
		return unassessed("its agent is too old to report source packages")
	case !reported:
		return unassessed("its agent has not reported source packages")
	}

	digest, read := j.sourcesAt(d, at)
	if read == nil {
		return unassessed("its source packages from the time of the plan are unknown")
	}

	assessment := system.table.Assess(digest, func() patch.Sources {
		state.Admit(j.r, j.orgID)
		return read()
	})

	h := Host{Assessment: assessment, Unknown: cmp.Or(assessment.Problem, system.unknown), Updated: system.updated}
	if d.Error != "" {
		h.Unknown = "its source packages may be outdated: " + d.Error
	}

	return h
}

// hasOldAgent reports whether a host's agent lacks the command "sources". After a downgrade of the agent, the host
// still has the document, but nothing keeps it current.
func (j *Judge) hasOldAgent(hostID string) bool {
	commands := inventory.Values(j.r, hostID, model.DocumentCommands, "commands.name")
	return len(commands) > 0 && !slices.Contains(commands, model.DocumentSources)
}

// sourcesAt returns the digest of a document's version at a time, and a function that reads that version. The function
// is nil if there is no such version.
func (j *Judge) sourcesAt(d *model.DocumentRow, at time.Time) (digest string, read func() patch.Sources) {
	if at.IsZero() || !d.Latest.At.After(at) {
		return d.Latest.Digest, func() patch.Sources { return inventory.SourcesIn(j.r, d) }
	}

	for v := range inventory.Versions(j.r, d.HostID, d.Command) {
		if v.At.After(at) {
			continue
		}

		content, err := inventory.Content(j.r, d.HostID, d.Command, v.Version)
		if err != nil || content == nil {
			break
		}

		return state.Digest(content), func() patch.Sources {
			doc, _ := patch.ParseSources(content) // it was validated before it was stored
			return doc
		}
	}

	return "", nil
}

func (j *Judge) systemOf(facts inventory.Facts) system {
	key := [2]string{facts["os"], facts["osVersion"]}
	s, ok := j.systems[key]
	if !ok {
		s = j.readSystem(key[0], key[1])
		j.systems[key] = s
	}

	return s
}

func (j *Judge) readSystem(id, version string) system {
	release, isSupported := vuln.ReleaseOf(id, version)
	switch {
	case id == "":
		return system{unknown: "no agent has reported its operating system"}
	case !isSupported:
		return system{unknown: fmt.Sprintf("no advisories for %.60s", strings.TrimSpace(id+" "+version))}
	}

	row, ok := state.Get[model.AdvisoryRow](j.r, string(release))
	if !ok {
		return system{unknown: fmt.Sprintf("no advisories for %s yet", release)}
	}

	table, err := tableOf(j.r, row)
	s := system{table: table, updated: updateTime(row)}
	switch {
	case err != nil:
		s.unknown = err.Error()
	case j.r.Now().After(release.EndOfLife()):
		s.unknown = fmt.Sprintf("%s has reached its end of life, and gets no new advisories", release)
	case j.r.Now().Sub(s.updated) > vuln.MaxAge:
		s.unknown = fmt.Sprintf("the advisories for %s are older than 7 days", release)
	}

	return s
}

// updateTime returns the time up to which a table is complete. A recent download may be from a frozen mirror.
func updateTime(row *model.AdvisoryRow) time.Time {
	if row.Modified.IsZero() || row.Modified.After(row.Downloaded) {
		return row.Downloaded
	}

	return row.Modified
}

// Filter returns the filter for the ID of a CVE or an advisory. If no table has that ID, it returns an Invalid error,
// because an empty result would look like good news.
func (j *Judge) Filter(id string) (*vuln.Filter, error) {
	rows := List(j.r)
	if len(rows) == 0 {
		return nil, model.Errorf(model.Invalid,
			"there are no advisories yet: ask a cluster administrator to run muster vuln update")
	}

	var tables []*vuln.Table
	oldest := updateTime(rows[0])
	for _, row := range rows {
		table, err := tableOf(j.r, row)
		if err != nil {
			return nil, err
		}

		tables = append(tables, table)
		if updated := updateTime(row); updated.Before(oldest) {
			oldest = updated
		}
	}

	filter, ok := vuln.NewFilter(id, tables)
	if !ok {
		return nil, model.Errorf(model.Invalid, "no advisory mentions %.60q, and the advisories are %s old: "+
			"check the ID, or get newer advisories with muster vuln update", id, vuln.Age(j.r.Now().Sub(oldest)))
	}

	return filter, nil
}

// Findings returns the findings of a host that a filter selects.
func (j *Judge) Findings(hostID string, h Host, filter *vuln.Filter) []vuln.Finding {
	return h.Findings(filter, func() patch.Updates { return inventory.UpdatesAt(j.r, hostID, j.r.Now()) })
}

// Fix is what patching can do about a vulnerability on a host.
type Fix struct {
	Verdict vuln.Verdict
	Reason  string // why the host is affected or unknown
	// Obstacle says why no upgrade, restart or reboot would clear the host, or is "".
	Obstacle string

	Upgrade     []string // the installed packages of the sources whose fix the host is offered
	Packages    []string // the packages of all affected sources
	Services    []string // that run old code of these packages
	RunsOldCode bool     // a service or the kernel does
	IsKernel    bool     // the running kernel is affected
}

// PlanFix returns what to do about a vulnerability on a host, judging by what the host had reported at a time.
func (j *Judge) PlanFix(hostID string, filter *vuln.Filter, at time.Time) Fix {
	h := j.hostAt(hostID, at)
	fix := Fix{Verdict: h.Verdict(filter), Reason: h.Unknown, Obstacle: h.Unknown}
	for _, f := range h.Findings(filter, func() patch.Updates { return inventory.UpdatesAt(j.r, hostID, at) }) {
		fix.Reason = f.Source + ": " + f.Status()
		fix.IsKernel = fix.IsKernel || f.IsKernel
		switch f.State {
		case vuln.FixHeld:
			fix.Obstacle = fix.Reason
			fallthrough
		case vuln.FixAvailable, vuln.FixReleased:
			fix.Upgrade = append(fix.Upgrade, h.PackagesOf(f.Source)...)
		case vuln.RestartNeeded, vuln.MayNeedRestart, vuln.RebootNeeded:
			fix.RunsOldCode = true
			fix.Services = append(fix.Services, f.Services...)
		default:
			fix.Obstacle = fix.Reason
			continue
		}

		fix.Packages = append(fix.Packages, h.PackagesOf(f.Source)...)
	}

	slices.Sort(fix.Packages)
	fix.Packages = slices.Compact(fix.Packages)
	return fix
}
