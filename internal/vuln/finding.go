package vuln

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// State says what stands between a machine and the fix for a vulnerability.
type State string

// The states of findings.
const (
	FixAvailable   State = "fix available"   // the machine's package index offers a fixed version
	FixHeld        State = "fix held"        // it does, but patching must not install it
	FixNotOffered  State = "fix not offered" // a fix exists, but not in the machine's repositories
	FixReleased    State = "fix released"    // a fix exists, and what the repositories offer is unknown
	RestartNeeded  State = "restart needed"
	MayNeedRestart State = "may need a restart" // a service runs an unknown earlier version
	RebootNeeded   State = "reboot needed"
	NoFixYet       State = "no fix yet"
	NotCovered     State = "not covered" // the package is not the distribution's, so it may or may not be affected
)

// Finding says that a source package on a machine is affected.
type Finding struct {
	Source     string
	Installed  string
	Fixed      string // "" if there is no fix
	Severity   Severity
	State      State
	Packages   []string // the affected binary packages
	Services   []string // that run old code
	Note       string   // why the fix is held, where an uncovered package comes from, or which kernel runs
	Advisories []string
	IsKernel   bool // it is about the running kernel
}

// Status returns the state with its details, such as "restart needed: ssh.service".
func (f Finding) Status() string {
	if details := cmp.Or(strings.Join(f.Services, ", "), f.Note); details != "" {
		return string(f.State) + ": " + details
	}

	return string(f.State)
}

// Findings returns the findings that a filter selects, one for each source package and state. A nil filter selects all.
// updates returns the machine's pending updates, and is called at most once.
func (a *Assessment) Findings(filter *Filter, updates func() patch.Updates) (findings []Finding) {
	offers := &offers{read: updates}
	for _, e := range a.exposures {
		if filter != nil && filter.verdictOf(e) == NotAffected {
			continue
		}

		start := len(findings)
		for i := range e.members {
			m := &e.members[i]
			units := a.services[oldVersion{m.pkg, m.role}].units
			for match := range filter.matches(a.table, m) {
				f := a.finding(e, m, match, offers)

				// All matches of old code have the same state, so its services are needed only once.
				f.Services = slices.Clone(units)
				units = nil
				if j := slices.IndexFunc(findings[start:], f.hasSameState); j >= 0 {
					findings[start+j].merge(f, a.table)
				} else {
					findings = append(findings, f)
				}
			}
		}
	}

	for i := range findings {
		for _, list := range []*[]string{&findings[i].Packages, &findings[i].Services, &findings[i].Advisories} {
			slices.Sort(*list)
			*list = slices.Compact(*list)
		}
	}

	return findings
}

func (f Finding) hasSameState(other Finding) bool { return f.State == other.State }

func (f *Finding) merge(other Finding, t *Table) {
	if t.distribution.compare(other.Fixed, f.Fixed) > 0 {
		f.Fixed = other.Fixed
	}

	f.Severity = max(f.Severity, other.Severity)
	f.Advisories = append(f.Advisories, other.Advisories...)
	f.Packages = append(f.Packages, other.Packages...)
	f.Services = append(f.Services, other.Services...)
}

// finding returns the finding for one match of a member.
func (a *Assessment) finding(e *exposure, m *member, match match, offers *offers) Finding {
	f := Finding{
		Source:     e.source,
		Installed:  m.subject.version,
		Fixed:      match.fixed,
		Severity:   match.severity,
		Packages:   []string{m.pkg.Name},
		Advisories: slices.Clone(match.advisories),
		IsKernel:   m.role == runningKernel,
	}

	switch {
	case m.role == uncovered:
		f.State = NotCovered
		f.Installed = m.pkg.Version
		f.Note = m.pkg.Origin
	case m.role == oldCode || m.role == possibleOldCode:
		f.State = a.stateOfOldCode(m)
		if current, ok := e.find(m.pkg.Name); ok {
			f.Installed = a.table.subjectOf(current).version
		}
	case match.fixed == "":
		f.State = NoFixYet
	case m.role == installed:
		f.State, f.Note = offers.state(func(_ patch.Package, u patch.Update) bool {
			return a.table.isFixedBy(m, match, u)
		}, m.pkg)
	case e.hasFixedKernel(m, match):
		f.State = RebootNeeded
		f.Installed = e.newestKernel
		f.Note = m.pkg.Version + " is running"
	default:
		f.State, f.Note = offers.state(func(p patch.Package, u patch.Update) bool {
			version, ok := offeredKernel(p, m.pkg, u.Offered)
			return ok && a.table.compare(m.subject, version, match.fixed) >= 0
		}, e.installed...)
	}

	return f
}

// stateOfOldCode returns the state of a member that services run.
func (a *Assessment) stateOfOldCode(m *member) State {
	switch {
	case m.role == possibleOldCode:
		return MayNeedRestart
	case a.services[oldVersion{m.pkg, m.role}].canRestart:
		return RestartNeeded
	}

	return RebootNeeded
}

// hasFixedKernel reports whether an installed kernel has the fix for a match of the running one.
func (e *exposure) hasFixedKernel(running *member, match match) bool {
	return e.newestKernel != "" && e.table.compare(running.subject, e.newestKernel, match.fixed) >= 0
}

var binaryRebuild = regexp.MustCompile(`\+b\d+$`)

// isFixedBy reports whether an update of a member has the fix for a match.
func (t *Table) isFixedBy(m *member, match match, u patch.Update) bool {
	// Package indexes have binary versions, and most tables have source versions. Usually they differ at most by an epoch
	// or a rebuild.
	sourceEpoch, source := cutEpoch(m.subject.version)
	binaryEpoch, binary := cutEpoch(m.pkg.Version)
	if binaryRebuild.ReplaceAllString(binary, "") != source && binary != source {
		return true // any newer version may have the fix, and matching it after the upgrade will tell
	}

	offered := u.Offered
	if sourceEpoch != binaryEpoch {
		_, offered = cutEpoch(offered)
		offered = sourceEpoch + offered
	}

	return t.compare(m.subject, offered, match.fixed) >= 0
}

// maxArchitectures limits the updates that are considered for one package.
const maxArchitectures = 4

// offers reads a machine's pending updates when they are first needed.
type offers struct {
	read      func() patch.Updates
	byName    map[string][]patch.Update
	isUnknown bool
}

// state returns the state of a fix that an update of one of the packages may bring, and why it is held.
func (o *offers) state(
	hasFix func(patch.Package, patch.Update) bool, packages ...patch.Package,
) (state State, note string) {
	if o.byName == nil {
		updates := o.read()
		o.isUnknown = updates.Error != ""
		o.byName = map[string][]patch.Update{}
		for _, u := range updates.Packages {
			if name := u.BaseName(); len(o.byName[name]) < maxArchitectures {
				o.byName[name] = append(o.byName[name], u)
			}
		}
	}

	state = FixNotOffered
	if o.isUnknown {
		state = FixReleased
	}

	for _, p := range packages {
		for _, u := range o.byName[p.Name] {
			switch {
			case !u.IsNewer() || !hasFix(p, u):
			case u.Held == patch.Hold:
				return FixHeld, ""
			case u.Held != "":
				return FixHeld, u.Held
			default:
				state = FixAvailable
			}
		}
	}

	return state, ""
}
